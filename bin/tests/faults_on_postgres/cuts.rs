//! Cuts of the network between members, while applications write to all nodes.

use serde_json::Value;

use crate::cluster::pgbench::{NAMES, Pgbench, ROWS, TABLES};
use crate::cluster::{Cluster, Server};
use crate::network::Network;

const ALL: [&str; 3] = ["n1", "n2", "n3"];

async fn members(cluster: &Cluster, node: &str) -> Value {
    cluster.get(node, "/v1/members").await.unwrap().json()
}

async fn state(cluster: &Cluster, node: &str, of: &str) -> String {
    let members = members(cluster, node).await;
    let member = members["members"]
        .as_array()
        .unwrap()
        .iter()
        .find(|one| one["node"] == of);
    member.unwrap()["state"].as_str().unwrap().to_owned()
}

async fn until_state(cluster: &Cluster, node: &str, of: &str, wanted: &str) {
    let look = async || (state(cluster, node, of).await == wanted).then_some(());
    cluster.until(&format!("{node} says that {of} is {wanted}"), look).await;
}

/// Whether the members can decide something, as this node sees it.
fn can_decide(cluster: &Cluster, node: &str) -> bool {
    cluster.synapsectl(node, &["node", "resume", node]).status.success()
}

/// The leader, once these nodes agree on one among them.
async fn leader(cluster: &Cluster, of: &[&str]) -> String {
    let look = async || {
        let leader = members(cluster, of[0]).await["leader"].as_str()?.to_owned();
        for node in of {
            if members(cluster, node).await["leader"] != leader.as_str() {
                return None;
            }
        }
        of.contains(&leader.as_str()).then_some(leader)
    };
    cluster.until(&format!("{of:?} have a leader"), look).await
}

#[tokio::test(flavor = "multi_thread")]
async fn whoever_is_cut_off_no_transaction_fails_and_a_majority_decides() {
    let mut cluster = Cluster::start(&[Server::Own; 3]).await;
    cluster.ddl(TABLES).await;
    cluster.sql("n1", ROWS).await;
    cluster.settle().await;
    let old = leader(&cluster, &ALL).await;
    let network = Network::of(&mut cluster).await;
    let load = Pgbench::on(&cluster, &ALL);

    // The leader alone is a minority.
    let others: Vec<&str> = ALL.into_iter().filter(|node| *node != old).collect();
    let parted: Vec<String> = others.iter().map(|node| (*node).to_owned()).collect();
    network.part(&old, &parted);
    until_state(&cluster, others[0], &old, "failed").await;
    until_state(&cluster, &old, others[0], "failed").await;
    leader(&cluster, &others).await;
    assert!(can_decide(&cluster, others[0]));
    assert!(!can_decide(&cluster, &old), "one of three is no majority");
    cluster.pgbench_goes_on(&ALL).await;
    network.heal();
    leader(&cluster, &ALL).await;
    for node in ["n2", "n3"] {
        until_state(&cluster, node, "n1", "alive").await;
    }

    // What one node sends does not reach another. The third one knows that both are alive.
    network.lose("n1", "n2");
    let dead = async || (cluster.peer("n2", "n1").await["state"] == "connecting").then_some(());
    cluster.until("n2 hears nothing from n1", dead).await;
    cluster.pgbench_goes_on(&ALL).await;
    assert_ne!(state(&cluster, "n2", "n1").await, "failed");
    assert_ne!(state(&cluster, "n3", "n1").await, "failed");
    network.heal();

    // Nobody reaches anybody: nothing can be decided, and all go on.
    for (node, others) in [("n1", ["n2", "n3"]), ("n2", ["n1", "n3"])] {
        network.part(node, &others.map(str::to_owned));
    }
    until_state(&cluster, "n3", "n1", "failed").await;
    cluster.pgbench_goes_on(&ALL).await;
    // Each attempt lasts until it times out, so they are made at once.
    std::thread::scope(|scope| {
        for node in ALL {
            let cluster = &cluster;
            scope.spawn(move || assert!(!can_decide(cluster, node), "{node}"));
        }
    });
    network.heal();
    leader(&cluster, &ALL).await;
    assert!(can_decide(&cluster, "n2"));

    load.into_iter().for_each(Pgbench::stop);
    cluster.until_ready().await;
    cluster.equal(&NAMES).await;
    let known = async |node: &str| cluster.get(node, "/v1/raft").await.unwrap().json()["applied"].clone();
    let same = async || {
        let first = known("n1").await;
        (first == known("n2").await && first == known("n3").await).then_some(())
    };
    cluster.until("all know the same decisions", same).await;
}
