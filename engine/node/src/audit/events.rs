//! What the cluster does by itself. It is seen from outside, so no failover waits for the log.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use synapse_engine_audit::Act;
use synapse_engine_context::idle::next_tick;

use crate::daemon::Daemon;

/// A state that is over sooner can be missed.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Something that holds: the entries for its beginning and its end, and their detail.
type Fact = (&'static str, Option<&'static str>, String);

/// Each node records the members and the trust as it learns of them, and of the rest what concerns itself.
pub(super) async fn watch(daemon: &Daemon) {
    let (mut agreed, mut own) = (None, BTreeSet::new());
    let note = |before: &BTreeSet<Fact>, now: &BTreeSet<Fact>| {
        let ended = before.difference(now).filter_map(|it| Some((it.1?, &it.2)));
        for (what, detail) in ended.chain(now.difference(before).map(|it| (it.0, &it.2))) {
            let detail = detail.parse().expect("it was printed from JSON");
            daemon.auditor.log.note(Act::of_cluster(what, detail));
        }
    };
    loop {
        if let Some(now) = of_members(daemon) {
            note(agreed.as_ref().unwrap_or(&now), &now);
            agreed = Some(now);
        }
        let now = of_writer(daemon);
        note(&own, &now);
        own = now;
        next_tick(POLL_INTERVAL).await;
    }
}

fn fact(begins: &'static str, ends: Option<&'static str>, detail: &Value) -> Fact {
    (begins, ends, detail.to_string())
}

fn of_members(daemon: &Daemon) -> Option<BTreeSet<Fact>> {
    let (state, mut facts) = (daemon.membership.state()?, BTreeSet::new());
    for origin in state.origins() {
        let detail = json!({ "node": origin.to_string(), "cell": state.cell_of(origin.node) });
        facts.insert(fact("member.add", Some("member.remove"), &detail));
        facts.extend(
            state
                .is_drained(origin.node)
                .then(|| fact("member.drain", Some("member.resume"), &detail)),
        );
    }
    let trust = state.trust();
    for authority in trust.authorities() {
        facts.insert(fact(
            "authority.add",
            Some("authority.retire"),
            &json!({ "authority": authority.id }),
        ));
    }
    let of_nodes = trust.nodes().iter().map(|(node, it)| (*node, it.now.certificate));
    let of_endpoints = state
        .endpoints()
        .all
        .into_iter()
        .map(|it| (it.endpoint, it.certificate));
    for (name, certificate) in of_nodes.chain(of_endpoints) {
        facts.insert(fact(
            "certificate.issue",
            None,
            &json!({ "node": name, "certificate": certificate }),
        ));
    }
    for certificate in trust.revoked().keys() {
        facts.insert(fact("certificate.revoke", None, &json!({ "certificate": certificate })));
    }
    Some(facts)
}

fn of_writer(daemon: &Daemon) -> BTreeSet<Fact> {
    let (cell, mut facts) = (daemon.shared.cell(), BTreeSet::new());
    if !daemon.writer.is_writer() {
        return facts;
    }
    facts.insert(fact("writer.begin", Some("writer.end"), &json!({ "cell": cell })));
    let cells = daemon.moves.overview().into_iter().flat_map(|it| it.cells);
    for own in cells.filter(|it| it.name == cell) {
        facts.extend(own.moving.map(|moving| fact("shards.move", None, &json!(moving))));
        facts.extend(
            own.shards
                .map(|shards| fact("shards.serve", None, &json!({ "cell": cell, "shards": shards }))),
        );
    }
    facts
}
