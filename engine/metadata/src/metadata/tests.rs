use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Mutex;

use futures_util::future::BoxFuture;
use synapse_engine_cluster::Profile;
use synapse_engine_identity::Incarnation;
use synapse_engine_replication::MemberChange;
use tempfile::TempDir;

use super::*;
use crate::go_on_with;

const PATIENCE: Duration = Duration::from_secs(30);

/// The network between the nodes of a test.
#[derive(Debug, Default)]
struct Net {
    nodes: Mutex<BTreeMap<Origin, Arc<Metadata>>>,
    /// Nodes that nobody reaches, and that reach nobody.
    cut: Mutex<BTreeSet<Origin>>,
    round_trip: Mutex<Duration>,
}

#[derive(Debug)]
struct Wire {
    from: Origin,
    net: Arc<Net>,
}

impl Carrier for Wire {
    fn carry(&self, to: Origin, message: Vec<u8>) -> BoxFuture<'_, io::Result<Vec<u8>>> {
        Box::pin(async move {
            let is_cut = |node| self.net.cut.lock().unwrap().contains(node);
            if is_cut(&self.from) || is_cut(&to) {
                return Err(io::Error::other("the network is cut"));
            }
            let round_trip = *self.net.round_trip.lock().unwrap();
            if !round_trip.is_zero() {
                tokio::time::sleep(round_trip).await;
            }
            let node = self.net.nodes.lock().unwrap().get(&to).cloned();
            let node = node.ok_or_else(|| io::Error::other("it does not run"))?;
            Ok(node.answer(&message).await)
        })
    }
}

struct Cluster {
    net: Arc<Net>,
    dirs: BTreeMap<Origin, TempDir>,
    timing: fn(Origin) -> Timing,
}

fn life(number: u16) -> Origin {
    Origin {
        node: format!("n{number}").parse().unwrap(),
        incarnation: Incarnation(1),
    }
}

impl Cluster {
    async fn new(nodes: u16) -> Self {
        Cluster::timed(nodes, |_| Timing::NEAR).await
    }

    async fn timed(nodes: u16, timing: fn(Origin) -> Timing) -> Self {
        let mut cluster = Cluster {
            net: Arc::default(),
            dirs: BTreeMap::new(),
            timing,
        };
        for number in 1..=nodes {
            cluster.start(life(number)).await;
        }
        let profile = Profile {
            address: "a:1".to_owned(),
            commands: 1,
        };
        let founding = Founding {
            members: (1..=nodes)
                .map(|number| (life(number), number, profile.clone()))
                .collect(),
            places: 16,
        };
        assert_eq!(cluster.node(1).found(founding, PATIENCE).await.unwrap(), Reply::Changed);
        cluster
    }

    async fn start(&mut self, node: Origin) {
        let dir = self.dirs.entry(node).or_insert_with(|| tempfile::tempdir().unwrap());
        let net = Arc::clone(&self.net);
        let wire = Arc::new(Wire { from: node, net });
        let opened = Metadata::open(dir.path(), node, (self.timing)(node), wire)
            .await
            .unwrap();
        self.net.nodes.lock().unwrap().insert(node, opened);
    }

    async fn stop(&self, node: Origin) {
        let stopped = self.net.nodes.lock().unwrap().remove(&node).unwrap();
        stopped.close().await;
    }

    fn node(&self, number: u16) -> Arc<Metadata> {
        Arc::clone(&self.net.nodes.lock().unwrap()[&life(number)])
    }

    async fn set(&self, by: u16, value: &str) -> Result<Vec<Reply>, Error> {
        let command = Command::Set {
            name: "x".to_owned(),
            value: Some(value.to_owned()),
        };
        self.node(by).propose(vec![command], PATIENCE).await
    }

    async fn get(&self, by: u16) -> Option<String> {
        let state = self.node(by).read(PATIENCE).await.unwrap();
        state.setting("x").map(str::to_owned)
    }

    async fn leader(&self) -> Origin {
        let mut metrics = self.net.nodes.lock().unwrap().values().next().unwrap().raft.metrics();
        let led = metrics
            .wait_until(|metrics| metrics.current_leader.is_some())
            .await
            .unwrap();
        led.current_leader.unwrap().0
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_read_what_any_of_them_has_proposed() {
    let cluster = Cluster::new(3).await;
    for by in 1..=3 {
        let value = format!("by n{by}");
        assert_eq!(cluster.set(by, &value).await.unwrap(), [Reply::Changed]);
        for reader in 1..=3 {
            assert_eq!(cluster.get(reader).await.as_ref(), Some(&value));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_agreed_outlives_all_nodes() {
    let mut cluster = Cluster::new(3).await;
    cluster.set(2, "kept").await.unwrap();
    for number in 1..=3 {
        cluster.stop(life(number)).await;
    }
    for number in 1..=3 {
        cluster.start(life(number)).await;
    }
    assert_eq!(cluster.get(1).await.as_deref(), Some("kept"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rest_goes_on_without_the_leader_and_it_learns_what_it_missed() {
    let cluster = Cluster::new(3).await;
    let leader = cluster.leader().await;
    let other = (1..=3).find(|number| life(*number) != leader).unwrap();
    let cut = |node| cluster.net.cut.lock().unwrap().insert(node);
    cut(leader);
    assert_eq!(cluster.set(other, "without it").await.unwrap(), [Reply::Changed]);
    let alone = Arc::clone(&cluster.net.nodes.lock().unwrap()[&leader]);
    let proposed = alone.propose(vec![], Duration::from_millis(500)).await;
    assert_matches!(proposed, Err(Error::NoMajority { why, .. }) if why.ends_with(NO_QUORUM));
    cluster.net.cut.lock().unwrap().clear();
    let state = alone.read(PATIENCE).await.unwrap();
    assert_eq!(state.setting("x"), Some("without it"));
}

#[tokio::test(flavor = "multi_thread")]
async fn voters_follow_the_members() {
    let mut cluster = Cluster::new(1).await;
    let change = async |cluster: &Cluster, change| {
        let commands = vec![Command::Member(change)];
        assert_eq!(
            cluster.node(1).propose(commands, PATIENCE).await.unwrap(),
            [Reply::Changed]
        );
    };
    let voters = async |cluster: &Cluster, expected: &[u16]| {
        let expected: BTreeSet<Voter> = expected.iter().map(|number| Voter(life(*number))).collect();
        let mut metrics = cluster.node(1).raft.metrics();
        let reached = metrics.wait_until(|metrics| {
            let group = metrics.membership_config.membership();
            group.voter_ids().collect::<BTreeSet<_>>() == expected && group.get_joint_config().len() == 1
        });
        timeout(PATIENCE, reached).await.expect("voters follow").unwrap();
    };
    for number in 2..=3 {
        cluster.start(life(number)).await;
        change(&cluster, MemberChange::Join(life(number))).await;
    }
    voters(&cluster, &[1, 2, 3]).await;
    cluster.stop(life(3)).await;
    change(&cluster, MemberChange::Remove(life(3))).await;
    voters(&cluster, &[1, 2]).await;
    assert_eq!(cluster.get(2).await, None);
}

/// A node that comes late takes the state, because the entries that have led to it are gone.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_node_gets_the_state_in_place_of_the_log() {
    let mut cluster = Cluster::new(1).await;
    for number in 0..3 * ENTRIES {
        cluster.set(1, &number.to_string()).await.unwrap();
    }
    let purged = cluster.node(1).raft.metrics().borrow_watched().purged;
    assert!(purged.is_some_and(|purged| purged.index > ENTRIES), "{purged:?}");
    cluster.start(life(2)).await;
    let commands = vec![Command::Member(MemberChange::Join(life(2)))];
    cluster.node(1).propose(commands, PATIENCE).await.unwrap();
    assert_eq!(cluster.get(2).await, Some((3 * ENTRIES - 1).to_string()));
}

/// A cluster of two loses a node: the other is no majority, and must be able to remove it all the same.
#[tokio::test(flavor = "multi_thread")]
async fn the_rest_of_a_cluster_goes_on_without_nodes_that_are_lost_for_good() {
    let mut cluster = Cluster::new(4).await;
    cluster.set(1, "kept").await.unwrap();
    for lost in [1, 2] {
        cluster.stop(life(lost)).await;
    }
    let rest: BTreeSet<Origin> = [3, 4].map(life).into();
    let refused = cluster.node(3).propose(vec![], Duration::from_millis(500)).await;
    assert!(matches!(refused, Err(Error::NoMajority { .. })), "{refused:?}");
    let furthest = cluster.node(3).furthest(&rest, PATIENCE).await.unwrap();
    cluster.stop(furthest).await;
    let dir = cluster.dirs[&furthest].path().to_owned();
    while let Err(error) = go_on_with(&dir, furthest, &rest).await {
        // The thread of the stopped one still closes its files.
        assert!(error.to_string().contains("lock"), "{error}");
    }
    cluster.start(furthest).await;
    assert_eq!(cluster.get(4).await.as_deref(), Some("kept"));
    let removed = [1, 2].map(|lost| Command::Member(MemberChange::Remove(life(lost))));
    let replies = cluster.node(4).propose(removed.into(), PATIENCE).await.unwrap();
    assert_eq!(replies, [Reply::Changed, Reply::Changed]);
}

#[tokio::test(flavor = "multi_thread")]
async fn distant_nodes_agree_read_and_choose_another_leader() {
    let cluster = Cluster::timed(3, |_| Timing::following(Duration::from_secs(6))).await;
    *cluster.net.round_trip.lock().unwrap() = Duration::from_millis(300);
    let leader = cluster.leader().await;
    let other = (1..=3).find(|number| life(*number) != leader).unwrap();
    cluster.set(other, "with it").await.unwrap();
    cluster.stop(leader).await;
    cluster.set(other, "without it").await.unwrap();
    assert_eq!(cluster.get(other).await.as_deref(), Some("without it"));
}

#[test]
fn a_failover_after_a_second_waits_for_no_longer_election_than_near_nodes_need() {
    assert_eq!(Timing::following(Duration::from_secs(1)), Timing::NEAR);
    for (failover_after, answer_ms) in [(1, 200), (4, 400), (6, 600), (60, 600)] {
        let config = config(Timing::following(Duration::from_secs(failover_after)));
        assert_eq!(config.validate().unwrap().heartbeat_interval, answer_ms);
    }
}
