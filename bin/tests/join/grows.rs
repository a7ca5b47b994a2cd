//! A cluster that grows and shrinks while applications write to all of its nodes.

use crate::add;
use crate::cluster::pgbench::{NAMES, Pgbench, ROWS, TABLES};
use crate::cluster::{Cluster, Server, What};
use crate::members::{done, until_members, until_nothing_is_left};

const FIVE: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

/// What all members know must be the same: contents, members and places.
async fn until_same(cluster: &Cluster, nodes: &[&str]) {
    for table in NAMES {
        let same = async || {
            let first = cluster.digest(nodes[0], table).await;
            for node in &nodes[1..] {
                if cluster.digest(node, table).await != first {
                    return None;
                }
            }
            Some(())
        };
        cluster.until(&format!("{nodes:?} have the same {table}"), same).await;
    }
    let known = async |node: &str| {
        let mut members = cluster.get(node, "/v1/members").await.unwrap().json()["members"].take();
        for member in members.as_array_mut().unwrap() {
            // Who is alive is what each node sees for itself.
            member.as_object_mut().unwrap().remove("state");
        }
        members
    };
    let first = known(nodes[0]).await;
    for node in nodes {
        assert_eq!(known(node).await, first, "{node}");
    }
}

/// Each of the two commands ends only when the other one has begun.
fn upgrade_two_at_once(cluster: &Cluster) {
    let meet = format!(
        "cd {} && touch $NODE.began && timeout 60 sh -c 'until [ -e n4.began ] && [ -e n5.began ]; do sleep 0.1; done'",
        cluster.dir().display()
    );
    let run = "upgrade run --confirm --batch 2 --node n4 --node n5 --command".split(' ');
    done(cluster, "n1", &Vec::from_iter(run.chain([meet.as_str()])));
}

#[tokio::test(flavor = "multi_thread")]
async fn from_one_node_to_three_to_five_to_three_no_transaction_fails() {
    let mut cluster = Cluster::start(&[Server::Own]).await;
    cluster.sql("n1", TABLES).await;
    cluster.sql("n1", ROWS).await;
    let mut load = vec![Pgbench::start(&cluster, "n1")];
    for count in 2..=5 {
        let node = FIVE[count - 1];
        add(&mut cluster, node).await;
        cluster.sql(node, TABLES).await;
        cluster.until_ready().await;
        load.push(Pgbench::start(&cluster, node));
        cluster.pgbench_goes_on(&FIVE[..count]).await;
    }
    until_members(&cluster, "n1", &FIVE).await;
    load.drain(3..).for_each(Pgbench::stop);
    upgrade_two_at_once(&cluster);
    load.extend(Pgbench::on(&cluster, &FIVE[3..]));
    cluster.pgbench_goes_on(&FIVE).await;

    // One that runs leaves: its application has gone before.
    load.remove(3).stop();
    done(&cluster, "n1", &["node", "remove", "n4", "--confirm"]);
    // The leader dies, with what runs on it, and is removed.
    let known = async || {
        let members = cluster.get("n1", "/v1/members").await.ok()?.json();
        // The node that has just left may still lead for a moment.
        members["leader"]
            .as_str()
            .filter(|leader| *leader != "n4")
            .map(str::to_owned)
    };
    let leader = cluster.until("n1 knows the leader", known).await;
    let rest: Vec<&str> = FIVE
        .into_iter()
        .filter(|node| *node != "n4" && *node != leader)
        .collect();
    let place = ["n1", "n2", "n3", "n5"]
        .iter()
        .position(|node| *node == leader)
        .unwrap();
    drop(load.remove(place));
    cluster.kill(&leader, What::Both).await;
    cluster.pgbench_goes_on(&rest).await;
    let removing = async || {
        let removed = cluster.synapsectl(rest[0], &["node", "remove", &leader, "--confirm"]);
        removed.status.success().then_some(())
    };
    cluster.until("the dead leader is removed", removing).await;
    until_members(&cluster, rest[0], &rest).await;
    cluster.pgbench_goes_on(&rest).await;
    load.into_iter().for_each(Pgbench::stop);
    until_same(&cluster, &rest).await;
    until_nothing_is_left(&cluster, &rest).await;
}
