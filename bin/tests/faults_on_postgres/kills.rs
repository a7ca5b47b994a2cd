//! Random faults under load. Nodes are killed while the network is partitioned and both sides write the same rows.
//! After each round all nodes are equal, and no acknowledged transaction is lost or applied twice.
//!
//! `SYNAPSE_FAULT_SEED=n` repeats the choices of a run. `SYNAPSE_FAULT_ROUNDS=n` sets the number of rounds, and
//! `SYNAPSE_FAULT_MINUTES=n` lets the test run for that long (`make soak`).

use std::env;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use synapse_wal_testing::volume;
use tokio::time::Instant;

use crate::bank::{self, Load, Tally};
use crate::cluster::{Cluster, Server, What};
use crate::network::Network;

/// The most transactions that are committed before a fault, while a node is down, and after that.
const TRANSACTIONS_MAX: u64 = 400;
const WHATS: [What; 3] = [What::Engine, What::Postgres, What::Both];

/// Each of the three has a round. The later ones meet nodes that have recovered before.
#[tokio::test(flavor = "multi_thread")]
async fn killed_daemons_servers_and_nodes_lose_and_double_nothing() {
    let mut whats = WHATS.into_iter().cycle();
    rounds(volume(3, 6), 1, |_| whats.next().unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn faults_on_two_nodes_at_once_lose_and_double_nothing() {
    rounds(2, 2, |rng| *WHATS.choose(rng).unwrap()).await;
}

/// In each round this separates a node from one or all others, kills what `choose` says on each of `victims` nodes,
/// starts them again, and compares the nodes.
async fn rounds(rounds: u64, victims: usize, mut choose: impl FnMut(&mut SmallRng) -> What) {
    let number = |name| {
        env::var(name)
            .ok()
            .map(|text| text.parse::<u64>().unwrap_or_else(|_| panic!("{name}={text}")))
    };
    let seed = number("SYNAPSE_FAULT_SEED").unwrap_or_else(rand::random);
    let rounds = number("SYNAPSE_FAULT_ROUNDS").unwrap_or(rounds);
    let minutes = number("SYNAPSE_FAULT_MINUTES");
    println!("replay with SYNAPSE_FAULT_SEED={seed}");
    let mut rng = SmallRng::seed_from_u64(seed);
    let until = minutes.map(|minutes| Instant::now() + Duration::from_secs(60 * minutes));
    let mut cluster = Cluster::start(&[Server::Own; 3]).await;
    let network = Network::of(&mut cluster).await;
    bank::create(&cluster).await;
    bank::count(&cluster).await;
    let mut tally = Tally::default();
    let mut round = 0;
    while until.map_or(round < rounds, |until| Instant::now() < until) {
        round += 1;
        let mut names = cluster.names();
        let nodes: Vec<String> = names.sample(&mut rng, victims).cloned().collect();
        let mut fault = |node| (node, choose(&mut rng));
        let faults: Vec<(String, What)> = nodes.into_iter().map(&mut fault).collect();
        names.shuffle(&mut rng);
        let (alone, others) = names.split_first().expect("a cluster has nodes");
        let parted = &others[..rng.random_range(1..=others.len())];
        let heals_early = rng.random();
        let load = Load::start(&cluster, rng.random(), round);
        network.part(alone, parted);
        load.goes_on(&cluster, rng.random_range(0..TRANSACTIONS_MAX)).await;
        for (node, what) in &faults {
            cluster.kill(node, *what).await;
        }
        load.goes_on(&cluster, rng.random_range(0..TRANSACTIONS_MAX)).await;
        if heals_early {
            network.heal();
        }
        for (node, what) in &faults {
            cluster.start_again(node, *what).await;
        }
        load.goes_on(&cluster, rng.random_range(0..TRANSACTIONS_MAX)).await;
        network.heal();
        tally.merge(load.stop().await);
        let what = format!("seed {seed}, round {round}: {alone} parted from {parted:?}, killed {faults:?}");
        tally.check(&cluster, &what).await;
        bank::adds_up(&cluster).await;
    }
}
