use synapse_engine_membership::MemberView;
use synapse_engine_membership::presence::Health;
use synapse_engine_writer::WriterStatus;

use super::*;
use crate::status::PeerStatus;
use crate::status::tests::{peer, sample};

fn members(all: &[(&str, Health)]) -> Vec<MemberView> {
    let member = |(node, state): &(&str, Health)| MemberView {
        node: node.parse().unwrap(),
        incarnation: 1,
        address: None,
        place: None,
        state: *state,
        drained: false,
        region: None,
        round_trip_ms: None,
    };
    all.iter().map(member).collect()
}

/// Each finding as a line, with its effects behind it.
fn lines(status: &Status) -> Vec<String> {
    let line = |it: Finding| format!("{:?}: {} {:?}", it.severity, it.what, it.effects);
    findings(status).into_iter().map(line).collect()
}

#[test]
fn a_cell_that_is_down_comes_first_and_takes_in_only_what_it_explains() {
    let (mut status, [b, c]) = (sample(), ["b", "c"].map(|it| it.parse().unwrap()));
    status.problems = vec!["the clock is ahead; hint: run NTP".to_owned()];
    status.warnings = vec!["a certificate expires".to_owned()];
    for (cause, message) in [
        (Cause::Cell(b), "b1 is down; hint: start it"),
        (Cause::Cell(c), "c1 is down"),
        (Cause::AnyCell, "no restore point"),
    ] {
        status
            .warnings
            .extend(status.causes.explain(cause, [message.to_owned()]));
    }
    assert_eq!(lines(&status).len(), 5, "without an outage each stands by itself");
    status.membership.other_cells = BTreeMap::from([
        (b, members(&[("b1", Health::Failed)])),
        (c, members(&[("c1", Health::Failed), ("c2", Health::Alive)])),
    ]);
    let expected = [
        r#"Problem: cell b is down: b1 does not answer, so statements on its shards fail ["b1 is down", "no restore point"]"#,
        "Problem: the clock is ahead []",
        "Warning: a certificate expires []",
        "Warning: c1 is down []",
    ];
    assert_eq!(lines(&status), expected);
    assert_eq!(findings(&status)[1].hint.as_deref(), Some("run NTP"));
}

#[test]
fn this_nodes_cell_is_down_when_it_has_too_few_nodes_for_a_commit() {
    let mut status = sample();
    status.writer = Some(WriterStatus {
        failover_after_seconds: 1.0,
        node: Some(status.node),
        epoch: 1,
        since: String::new(),
        quorum: Some(2),
        awaits_quorum: true,
        degraded: false,
        deadlocks: 0,
    });
    let with = |second| members(&[("n1", Health::Alive), ("n2", second), ("n3", Health::Failed)]);
    status.membership.members = with(Health::Alive);
    assert_eq!(findings(&status), []);
    status.membership.members = with(Health::Failed);
    assert_eq!(
        lines(&status),
        ["Problem: cell main takes no writes: n2, n3 do not answer []"]
    );
}

#[test]
fn what_several_nodes_report_is_said_once() {
    let mut status = sample();
    let problems = vec!["this node's disk is full".to_owned()];
    let reporting = |node: &str| PeerStatus {
        node: node.to_owned(),
        problems: problems.clone(),
        ..peer()
    };
    status.peers = vec![reporting("n2"), reporting("n3")];
    status.problems = problems;
    let expected = [
        "Problem: this node's disk is full []",
        "Problem: on n2, n3: this node's disk is full []",
    ];
    assert_eq!(lines(&status), expected);
}
