//! Links that are cut, that stall, or that are paused, under load.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::bank::{self, Load};
use crate::cluster::{Cluster, Server};
use crate::network::Network;

/// How often links are cut.
const CUTS: usize = 12;
/// The most transactions that are committed between two cuts.
const TRANSACTIONS_MAX: u64 = 200;

#[tokio::test(flavor = "multi_thread")]
async fn links_cut_at_any_moment_lose_and_double_nothing() {
    let seed = rand::random();
    println!("seed {seed}");
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(&[Server::Own; 3]).await;
    let network = Network::of(&mut cluster).await;
    let links = network.links();
    bank::create(&cluster).await;
    let load = Load::start(&cluster, seed, 0);
    for _ in 0..CUTS {
        load.goes_on(&cluster, rng.random_range(0..TRANSACTIONS_MAX)).await;
        links[rng.random_range(0..links.len())].cut();
    }
    load.stop().await.check(&cluster, "after cuts").await;
    let linked: u64 = cluster.names().iter().map(|name| links_made(&cluster, name)).sum();
    assert!(linked > 6, "no link was made again: the cuts cut nothing");
}

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_of_a_partition_write_the_same_rows_and_agree_when_it_is_over() {
    let mut cluster = Cluster::start(&[Server::Own; 3]).await;
    let network = Network::of(&mut cluster).await;
    bank::create(&cluster).await;
    bank::count(&cluster).await;
    network.part("n1", &["n2".to_owned(), "n3".to_owned()]);
    let load = Load::start(&cluster, rand::random(), 0);
    let of = |node: &str| format!("SELECT count(*) FROM pgbench_history WHERE filler LIKE '{node}.%'");
    for node in cluster.names() {
        let written = format!("SELECT ({}) >= 100", of(&node));
        cluster.until_value(&node, &written, "t").await;
    }
    // The wait begins after the load has ended, because the applier gives way to applications that write the same rows
    // all the time.
    let tally = load.stop().await;
    cluster
        .until_value("n3", &format!("SELECT ({}) >= 100", of("n2")), "t")
        .await;
    for (node, other) in [("n1", "n2"), ("n1", "n3"), ("n2", "n1"), ("n3", "n1")] {
        assert_eq!(cluster.number(node, &of(other)).await, 0, "{other} reaches {node}");
    }
    network.heal();
    tally.check(&cluster, "after a partition").await;
    bank::adds_up(&cluster).await;
    for node in cluster.names() {
        let branches = "SELECT count(*) FROM synapse.conflict_log WHERE table_name = 'public.pgbench_branches'";
        assert!(cluster.number(&node, branches).await > 0, "{node} found no conflict");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_held_links_kept_back_arrives_once_they_are_resumed() {
    let cluster = Cluster::start(&[Server::Own; 3]).await;
    bank::create(&cluster).await;
    cluster.hold("n1", "n2").await;
    cluster.hold("n1", "n3").await;
    cluster.hold("n3", "n2").await;
    let load = Load::start(&cluster, rand::random(), 0);
    load.goes_on(&cluster, 900).await;
    let written = "SELECT count(*) >= 300 FROM pgbench_history WHERE filler LIKE 'n1.%'";
    cluster.until_value("n1", written, "t").await;
    let tally = load.stop().await;
    let arrived = "SELECT count(*) FROM pgbench_history WHERE filler LIKE 'n1.%'";
    assert_eq!(cluster.number("n2", arrived).await, 0, "what is held does not arrive");
    cluster
        .until_peer("n2", "n1", "the link is held", |peer| peer["state"] == "held")
        .await;
    cluster.resume_all().await;
    tally.check(&cluster, "after holds").await;
}

/// How often a node has connected to a peer, according to its log.
fn links_made(cluster: &Cluster, node: &str) -> u64 {
    let log = std::fs::read_to_string(&cluster.node(node).log).unwrap();
    log.matches("linked peer=").count() as u64
}
