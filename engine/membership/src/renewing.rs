//! How an endpoint without a server keeps its certificate valid, and learns which authorities to trust.
//!
//! It has no key of an authority. So it shows its certificate to a member every few seconds, with a request for the next
//! one, and the member decides whether it is time for that.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_transport::cert::Request;
use synapse_engine_transport::{Error, Keys, Trust, apply_again};
use synapse_wal_retry::{Failures, Schedule};

use crate::admitting::ANSWER_MAX;
use crate::endpoints::Renewal;
use crate::messages::decode;

/// The pause between two questions. A new authority waits for so long.
const ASK_INTERVAL: Duration = Duration::from_secs(5);

/// Why no member has checked the certificate.
#[derive(Debug, thiserror::Error)]
enum NotChecked {
    #[error(transparent)]
    Request(#[from] Error),
    #[error("{address}: {why}")]
    Member { address: String, why: String },
    #[error("no address of a member is known")]
    NoAddress,
}

/// Renews the certificate of an endpoint for as long as it is polled. `join` are link addresses of members.
pub fn keep_certificate(keys: Arc<Keys>, join: Vec<String>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (mut addresses, mut schedule) = (join.clone(), Schedule::every(ASK_INTERVAL));
        let mut failures = Failures::to("have this endpoint's certificate checked or renewed");
        loop {
            if let Some((address, request, renewal)) = failures.note(ask(&keys, &addresses).await) {
                // Asking again would have the cluster issue one certificate after the other.
                while failures.note(store(&keys, &request, &renewal)).is_none() && schedule.wait().await {}
                addresses = vec![address];
                for other in join.iter().chain(&renewal.peers) {
                    if !addresses.contains(other) {
                        addresses.push(other.clone());
                    }
                }
                if renewal.certificate.is_some() {
                    tracing::info!("this endpoint has got a new certificate");
                    // The members wait until they have seen it.
                    continue;
                }
            }
            if !schedule.wait().await {
                return;
            }
        }
    })
}

/// Asks one member after the other. Returns the address of the first that answers, or what the first has failed with.
async fn ask(keys: &Keys, addresses: &[String]) -> Result<(String, Request, Renewal), NotChecked> {
    let request = Request::new()?;
    let (shown, mut failure) = (keys.current(), None);
    for address in addresses {
        let answer = apply_again(address, &shown, request.der.clone().into(), ANSWER_MAX).await;
        let why = match answer.map(|answer| decode::<Result<Renewal, String>>(&answer)) {
            Ok(Some(Ok(renewal))) => return Ok((address.clone(), request, renewal)),
            Ok(Some(Err(why))) => why,
            Ok(None) => "its answer is of a later version".to_owned(),
            Err(error @ Error::Tls(_)) => format!(
                "{error}; hint: upgrade nodes that run 0.1.0; if this certificate has expired or is revoked, give the \
                 endpoint an empty data-dir and a new token"
            ),
            Err(error) => error.to_string(),
        };
        let address = address.clone();
        failure.get_or_insert(NotChecked::Member { address, why });
    }
    Err(failure.unwrap_or(NotChecked::NoAddress))
}

/// The authorities come first: the new certificate may be of a new one.
fn store(keys: &Keys, request: &Request, renewal: &Renewal) -> Result<(), Error> {
    keys.follow(Trust {
        authorities: renewal.authorities.clone(),
        retired: renewal.retired.iter().copied().collect(),
        revoked: renewal.revoked.iter().copied().collect(),
        ..Trust::default()
    })?;
    if let Some(certificate) = &renewal.certificate {
        keys.issued().store(request, certificate)?;
        keys.reload()?;
    }
    Ok(())
}
