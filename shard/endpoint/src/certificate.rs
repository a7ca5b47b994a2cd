//! Has the cluster issue the certificate that clients see, unless the configuration names one.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use synapse_engine_context::config::endpoint::EndpointSection;
use synapse_engine_transport::cert::{Request, is_host};
use synapse_shard_control::{Answer, NodeRequest};
use synapse_wal_retry::Failures;
use tokio::time::{sleep, timeout};

use crate::Endpoint;
use crate::cells::Cells;
use crate::contact::Contact;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum NotRenewed {
    #[error("cannot list the names of this machine: {0}")]
    Names(#[from] io::Error),
    #[error(transparent)]
    Files(#[from] synapse_engine_transport::Error),
    #[error("{0}")]
    Node(String),
}

pub(crate) async fn keep(endpoint: Arc<Endpoint>) {
    let mut failures = Failures::to("get a certificate for the endpoint's clients").if_lasting();
    loop {
        let issuer = endpoint.watch(issuer).await;
        failures.note(renew(&endpoint, &issuer).await);
        sleep(POLL_INTERVAL).await;
    }
}

/// A node that has the key of the authority, and if possible the endpoint's own.
fn issuer(cells: &mut Cells) -> Option<Arc<Contact>> {
    let nodes = cells.all().flat_map(|cell| cell.nodes.values());
    let able = nodes.filter(|it| it.report.certifies.0).map(|it| &it.contact);
    able.min_by_key(|contact| contact.address().is_some()).cloned()
}

/// It is renewed with the node's certificate, and when a name comes or goes.
async fn renew(endpoint: &Endpoint, issuer: &Contact) -> Result<(), NotRenewed> {
    let (config, keys) = (endpoint.config(), &endpoint.cluster.keys);
    if config.certificate.is_some() {
        return Ok(());
    }
    let hosts = hosts(&config, endpoint.cluster.advertised.as_deref())?;
    let purpose = format!("For {}, beside {}", hosts.join(" "), keys.current().shown().certificate);
    if keys.issued().serves_clients(&purpose, SystemTime::now())? {
        return Ok(());
    }
    let request = Request::new()?;
    let asked = issuer.ask(NodeRequest::Certify(hosts.clone(), request.der.clone()));
    let certificate = match timeout(POLL_INTERVAL, asked).await {
        Ok(Ok(Answer::Certificate(certificate))) => certificate,
        Ok(Ok(Answer::Refused(why)) | Err(why)) => return Err(NotRenewed::Node(why)),
        Ok(Ok(_)) | Err(_) => return Err(NotRenewed::Node("the node has not answered".to_owned())),
    };
    keys.issued().store_for_clients(&purpose, &request, &certificate)?;
    endpoint.reload_tls();
    tracing::info!(?hosts, "the endpoint has a new certificate for its clients");
    Ok(())
}

/// The names and addresses by which clients may reach it. `advertised` is the address of the node's links.
fn hosts(config: &EndpointSection, advertised: Option<&str>) -> io::Result<Vec<String>> {
    let mut addresses = Vec::from_iter(config.listen.iter().chain(&config.read_listen).map(|it| it.ip()));
    if addresses.iter().any(IpAddr::is_unspecified) {
        let interfaces = if_addrs::get_if_addrs()?.into_iter();
        addresses.extend(interfaces.filter(|it| !it.is_link_local()).map(|it| it.ip()));
    }
    let addresses = addresses.iter().filter(|it| !it.is_unspecified());
    let mut all = BTreeSet::from_iter(addresses.map(IpAddr::to_string));
    all.extend(["localhost".to_owned(), dns_lookup::get_hostname()?]);
    let advertised = advertised.and_then(|it| it.rsplit_once(':'));
    all.extend(advertised.map(|(host, _)| host.trim_matches(['[', ']']).to_owned()));
    all.extend(config.certificate_names.iter().cloned());
    Ok(all.into_iter().filter(|name| is_host(name)).collect())
}
