use futures_util::future::BoxFuture;
use synapse_engine_context::config::endpoint::EndpointSection;
use synapse_engine_identity::VersionVector;
use synapse_shard_control::{GateState, Report};

use tokio::time::Instant;

use super::*;
use crate::directory::Directory;

struct Unused;

impl Node for Unused {
    fn control(self: Arc<Self>) -> Box<dyn Duplex> {
        unreachable!("the tests bring the reports")
    }

    fn feed(self: Arc<Self>, _: u64) -> BoxFuture<'static, Result<Box<dyn Duplex>, String>> {
        unreachable!("the tests have no consumers")
    }

    fn enter(&self, _: Option<u64>) -> BoxFuture<'_, Result<Box<dyn Duplex>, String>> {
        unreachable!("the tests have no clients")
    }
}

/// Lets the writer answer. Returns the number of the contact that writes go through.
fn hear(directory: &mut Directory, contact: &Arc<Contact>, at: Instant) -> Option<u64> {
    let gate = Some(GateState {
        id: 1,
        server_run: 1,
        closing: false,
    });
    let report = Report {
        origin: "n1:1".parse().unwrap(),
        database: "app".to_owned(),
        peers: Vec::new(),
        epoch: 1,
        writer: gate,
        general: gate,
        unfit: None,
        in_doubt: false,
        provisional: false,
        leaving: false,
        synchronous: true,
        quorum: 1,
        weight: 1,
        applied: VersionVector::new(),
        durable: VersionVector::new(),
        inherited: VersionVector::new(),
        catalog: 0,
        code: synapse_shard_control::Appended(0),
        reserves: synapse_shard_control::Appended(false),
        announcement: synapse_shard_control::Appended(None),
        passes_signals: synapse_shard_control::Appended(true),
        prepared: synapse_shard_control::Appended(None),
        removed: synapse_shard_control::Appended(Vec::new()),
        cell: synapse_shard_control::Appended::default(),
        cells: synapse_shard_control::Appended(None),
        seal: synapse_shard_control::Appended(None),
        carries: synapse_shard_control::Appended(false),
        defaults: synapse_shard_control::Appended::default(),
        proves_order: synapse_shard_control::Appended(false),
        other_locale: synapse_shard_control::Appended(None),
        imports: synapse_shard_control::Appended(false),
        region: synapse_shard_control::Appended(None),
        round_trip: synapse_shard_control::Appended::default(),
        hba: synapse_shard_control::Appended::default(),
        certifies: synapse_shard_control::Appended::default(),
    };
    directory.hear(contact, report, at);
    directory.review();
    directory.writer.as_ref().map(|node_pools| node_pools.contact.number)
}

/// A node that has answered at two addresses. `failover-after` is five pauses.
fn two_ways(now: Instant) -> (Directory, [Arc<Contact>; 2]) {
    let config = EndpointSection {
        failover_after: 5 * PAUSE,
        ..EndpointSection::default()
    };
    let mut directory = Directory::new(config, None);
    let [first, second] = [(); 2].map(|()| Contact::new(Way::Own(Arc::new(Unused)), false).0);
    for contact in [&first, &second, &first] {
        assert_eq!(hear(&mut directory, contact, now), Some(first.number));
    }
    (directory, [first, second])
}

#[test]
fn a_silent_address_gives_way_to_one_that_answers() {
    let now = Instant::now();
    let (mut directory, [first, second]) = two_ways(now);
    let node_pools = directory.writer.clone().unwrap();
    for pauses in 1..=5 {
        assert_eq!(hear(&mut directory, &second, now + pauses * PAUSE), Some(first.number));
    }
    assert_eq!(hear(&mut directory, &second, now + 6 * PAUSE), Some(second.number));
    assert!(node_pools.is_shut() && first.ended.is_cancelled());
    directory.forget(&first);
    assert_eq!(directory.nodes.len(), 1);
}

#[test]
fn a_node_that_was_frozen_keeps_its_connections() {
    let now = Instant::now();
    let (mut directory, [first, second]) = two_ways(now);
    for pauses in [10, 20, 30] {
        for contact in [&second, &second, &first] {
            assert_eq!(hear(&mut directory, contact, now + pauses * PAUSE), Some(first.number));
        }
    }
    assert!(!first.ended.is_cancelled());
}
