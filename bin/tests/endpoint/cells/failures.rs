//! The law **moves end**: a writer is lost at each step of a move, and the clients lose nothing.

use tokio_postgres::Client;

use super::shop::Shop;
use super::{B, FAILS_OVER, MAIN, without};
use crate::cluster::{Cluster, Server, What};
use crate::has;

const READ: &str = "SELECT synapse.enter('{}')";
const STAGE: &str = "SELECT stage FROM synapse.present_placement";
/// No client writes this table.
const GATES: [&str; 2] = [
    "CREATE TABLE gates (k int PRIMARY KEY); SELECT synapse.shard_table('gates', 'k')",
    "INSERT INTO gates SELECT generate_series(1, 1000)",
];

/// Where a move is held while a writer is killed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Begin,
    Copy,
    /// The source takes no writes. It has not given the shards, or has just done so.
    Switch,
    /// No cell serves the shards.
    Take,
    Delete,
}

/// Holds a move from `source` to `target`, which are the writers, and has rows of `table`. It goes on when the sessions are dropped.
///
/// Nothing else may write that table in the target. It would wait for the lock, and the move for it, before the copy has begun.
pub(super) async fn hold(
    cluster: &Cluster,
    step: Step,
    [source, target, table]: [&str; 3],
    moving: impl AsyncFnOnce(),
) -> Vec<Client> {
    let waits = "SELECT count(*) > 0 FROM pg_stat_activity WHERE application_name = 'synapsed move' AND wait_event = 'relation'";
    let reader = cluster.open(target, READ).await;
    moving().await;
    cluster.until_value(target, STAGE, "receiving").await;
    if matches!(step, Step::Begin) {
        return vec![reader];
    }
    let table = cluster.open(target, &format!("LOCK TABLE {table} IN SHARE MODE")).await;
    drop(reader);
    cluster.until_value(target, waits, "t").await;
    match step {
        Step::Begin | Step::Copy => vec![table],
        Step::Switch | Step::Take => {
            // Rows pass this lock on the target's placement, and its next version does not.
            let row = cluster.open(target, "SELECT FROM synapse.placement FOR SHARE").await;
            drop(table);
            let first = if matches!(step, Step::Switch) {
                "closed"
            } else {
                "given"
            };
            let has_come = format!("SELECT stage IN ('{first}', 'given') FROM synapse.placement");
            cluster.until_value(source, &has_come, "t").await;
            vec![row]
        }
        Step::Delete => {
            let reader = cluster.open(source, READ).await;
            drop(table);
            cluster
                .until_value(target, "SELECT stage IS NULL FROM synapse.placement", "t")
                .await;
            vec![reader]
        }
    }
}

/// A node that has just started is fit to write before it has its links to the other cell, and a move is refused until then.
async fn until_movable(cluster: &Cluster, node: &str, shards: &str) {
    let has_plan = async || {
        let plan = cluster.ctl(node, &["shard", "move", shards, "--to", "b"]).await;
        println!("{plan}");
        plan.contains("add --confirm").then_some(())
    };
    cluster.until("nothing is in the way of the move", has_plan).await;
}

async fn lose_writers(loses_source: bool) {
    let mut cluster = Shop::cluster(&[Server::Own; 3], &[Server::Own; 3], FAILS_OVER).await;
    let mut shop = Shop::open(&cluster, [&MAIN, &B]).await;
    let mut client = cluster.client("n1").await;
    for sql in GATES {
        client.value(sql).await;
    }
    for (step, shards, outcome) in [
        (Step::Begin, "1-64", "was undone"),
        (Step::Copy, "1-64", "was undone"),
        (Step::Switch, "1-64", "exit "),
        (Step::Take, "65-100", "exit 0"),
        (Step::Delete, "101-150", "exit 0"),
    ] {
        let writers = [cluster.writer_of(&MAIN).await.0, cluster.writer_of(&B).await.0];
        let (lost, asked) = (&writers[usize::from(!loses_source)], without(&MAIN, &writers[0])[0]);
        until_movable(&cluster, asked, shards).await;
        let mut moving = None;
        let begin = async || moving = Some(tokio::spawn(cluster.shard_move(asked, shards, "b")));
        let holders = hold(&cluster, step, [&writers[0], &writers[1], "gates"], begin).await;
        cluster.kill(lost, What::Both).await;
        drop(holders);
        cluster
            .writer_of(&without(if loses_source { &MAIN } else { &B }, lost))
            .await;
        shop.goes_on(&cluster).await;
        cluster.start_again(lost, What::Both).await;
        let ended = async || moving.as_ref()?.is_finished().then_some(());
        cluster.until(&format!("the move ends after {step:?}"), ended).await;
        let said = moving.unwrap().await.unwrap();
        println!("{step:?}: {said}");
        has(&said, outcome);
    }
    loses_a_void_step(&mut cluster, loses_source).await;
    shop.goes_on(&cluster).await;
    shop.close(&cluster).await;
}

/// The lost writer has committed a step of an undo that no peer has. It takes that back without a new copy.
async fn loses_a_void_step(cluster: &mut Cluster, loses_source: bool) {
    let (source, target) = (cluster.writer_of(&MAIN).await.0, cluster.writer_of(&B).await.0);
    let (lost, peers) = match loses_source {
        true => (&source, without(&MAIN, &source)),
        false => (&target, without(&B, &target)),
    };
    let asked = if loses_source { &target } else { &source };
    until_movable(cluster, asked, "200").await;
    let reader = cluster.open(&target, READ).await;
    let moving = tokio::spawn(cluster.shard_move(asked, "200", "b"));
    cluster.until_cells(&target, "the transaction of process").await;
    for peer in &peers {
        cluster.kill(peer, What::Engine).await;
    }
    has(&cluster.ctl(&source, &["shard", "cancel"]).await, "exit 0");
    let commits =
        "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'synapsed move' AND wait_event = 'SyncRep'";
    cluster.until_value(lost, commits, "1").await;
    cluster.kill(lost, What::Both).await;
    drop(reader);
    for peer in &peers {
        cluster.start_again(peer, What::Engine).await;
    }
    cluster.writer_of(&peers).await;
    cluster.start_again(lost, What::Both).await;
    let voided = "SELECT count(*) FROM synapse.voided WHERE changes::text LIKE '%placement%'";
    cluster.until_value(lost, &format!("SELECT ({voided}) > 0"), "t").await;
    let ended = async || moving.is_finished().then_some(());
    cluster.until("the move is undone", ended).await;
    has(&moving.await.unwrap(), "was undone");
}

#[tokio::test]
async fn a_move_ends_when_its_source_loses_its_writer_at_any_step() {
    lose_writers(true).await;
}

#[tokio::test]
async fn a_move_ends_when_its_target_loses_its_writer_at_any_step() {
    lose_writers(false).await;
}
