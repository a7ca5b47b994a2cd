//! When the certificates of this node expire. Nobody links to it after that.

use std::time::{Duration, SystemTime};

use schemars::JsonSchema;
use serde::Serialize;
use synapse_engine_transport::Expiry;

const DAY: u64 = 24 * 3600;

/// Certificates, by when they expire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) struct Certificates {
    /// That of this node.
    pub(crate) node_expires: String,
    /// That of the cluster's authority.
    pub(crate) authority_expires: String,
    #[serde(skip)]
    pub(crate) seconds_left: [(&'static str, i64); 2],
    /// Below how many seconds there is a warning.
    #[serde(skip)]
    pub(crate) warning_seconds: [(&'static str, u64); 2],
}

impl Certificates {
    pub(crate) fn of(expiry: Expiry, now: SystemTime) -> Self {
        let date = |time| humantime::format_rfc3339_seconds(time).to_string();
        let both = [("node", expiry.node), ("authority", expiry.authority)];
        Certificates {
            node_expires: date(expiry.node.expires),
            authority_expires: date(expiry.authority.expires),
            seconds_left: both.map(|(whose, it)| (whose, seconds_left(it.expires, now))),
            warning_seconds: both.map(|(whose, it)| (whose, it.warning().as_secs())),
        }
    }
}

/// Seconds until `end`; negative after it.
pub(crate) fn seconds_left(end: SystemTime, now: SystemTime) -> i64 {
    let seconds = |time: Duration| i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    match end.duration_since(now) {
        Ok(left) => seconds(left),
        Err(since) => -seconds(since.duration()),
    }
}

/// What is wrong with the certificates now, and what soon will be.
pub(super) fn trouble(expiry: Expiry, now: SystemTime) -> (Option<String>, Option<String>) {
    let by_hand = "synapsectl cert issue, move the files into place, and send the daemon SIGHUP";
    let issue = "`synapsectl cert list` shows whether the nodes renew it themselves; if not, `synapsectl cert adopt` has them do so";
    let whose = [
        (expiry.node, "the certificate of this node", issue),
        (
            expiry.authority,
            "the certificate of the cluster's authority",
            "`synapsectl cert rotate` replaces it without interrupting links",
        ),
    ];
    let (mut problem, mut warning) = (None, None);
    for (lifetime, what, hint) in whose {
        let end = lifetime.expires;
        let left = match seconds_left(end, now).unsigned_abs() / DAY {
            0 => "less than a day".to_owned(),
            days => format!("{days} days"),
        };
        let date = humantime::format_rfc3339_seconds(end);
        if end <= now {
            problem = problem.or(Some(format!(
                "{what} expired on {date}: no node links to this one any more; hint: {by_hand}"
            )));
        } else if end <= now + lifetime.warning() {
            warning = warning.or(Some(format!("{what} expires in {left}, on {date}; hint: {hint}")));
        }
    }
    (problem, warning)
}

#[cfg(test)]
mod tests;
