//! The initial state that a seed determines: the nodes, and the rule for rows that refer to a missing row.

use std::collections::BTreeMap;
use std::sync::Arc;

use synapse_engine_identity::{Incarnation, Origin};

use crate::app::App;
use crate::disk::Disk;
use crate::joined::{DownUntil, Process, Terms};
use crate::node::{Node, Rule};
use crate::postgres::{Server, Temper};
use crate::rng::Rng;

/// The number of nodes: mostly two or three, and seven at most.
pub(super) fn nodes(rng: &mut Rng) -> usize {
    match rng.below(10) {
        0..=2 => 2,
        3..=8 => 3,
        _ => 4 + rng.index(4),
    }
}

/// Creates a node that has not started. Statements of an unruly one may fail.
pub(super) fn node(index: usize, unruly: bool, rng: &mut Rng) -> Node {
    let skew = i64::try_from(rng.below(200_000)).expect("small") - 100_000;
    let temper = Temper {
        failures_per_mille: if unruly { rng.below(12) } else { 0 },
        late_percent: if rng.one_in(3) {
            rng.between(20, 80)
        } else {
            rng.below(8)
        },
    };
    let apps = (0..rng.between(2, 3)).map(|_| App {
        session: None,
        script: std::collections::VecDeque::new(),
        remaining: 0,
        fence: None,
        idle_typical: rng.between(200, 15_000),
    });
    let apps = apps.collect();
    Node {
        origin: Origin {
            node: format!("n{}", index + 1).parse().expect("a letter and a digit"),
            incarnation: Incarnation(1),
        },
        server: Server::new(temper, skew),
        server_up: true,
        life: 0,
        run: 0,
        daemon: None,
        disk: Disk::default(),
        owners: BTreeMap::new(),
        orphans: Vec::new(),
        statements: 0,
        unsafe_to_send: std::collections::BTreeSet::new(),
        barrier_script: std::collections::VecDeque::new(),
        capture_lag: rng.between(20, 20_000),
        apply_typical: if rng.one_in(3) { rng.between(200, 3_000) } else { 40 },
        apps,
        told: std::collections::BTreeSet::new(),
        members: Arc::default(),
        agreed: synapse_engine_cluster::State::default(),
        place: None,
        learned: 0,
        drained: false,
        gone: false,
        answers: BTreeMap::new(),
        terms: Terms::default(),
        process: Process::default(),
        down_until: DownUntil::default(),
    }
}

/// The rule for orphans. Mostly it restores parents.
pub(super) fn rule(rng: &mut Rng) -> Rule {
    match rng.below(10) {
        0..=4 => Rule::RestoreParent,
        5..=6 => Rule::DeleteChild,
        _ => Rule::Report,
    }
}
