//! Which node gets a reader, and when a failing node is left alone.

use std::time::Duration;

use synapse_engine_identity::NodeId;
use synapse_engine_local::config::endpoint::Balance;
use tokio::time::Instant;

/// After so many failures in a row a node gets no readers for a while.
const FAILURES_MAX: u32 = 3;
/// That while doubles with each further failure, from one second to 2^4.
const DOUBLINGS_MAX: u32 = 4;

/// A node that can take a reader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) node: NodeId,
    pub(crate) readers: usize,
    pub(crate) weight: u16,
}

/// `turn` counts the choices, and `key` names the client.
pub(crate) fn choose(balance: Balance, candidates: &[Candidate], turn: usize, key: &str) -> Option<NodeId> {
    let in_turn = || {
        candidates
            .iter()
            .cycle()
            .skip(turn % candidates.len().max(1))
            .take(candidates.len())
    };
    let chosen = match balance {
        Balance::LeastConnections => in_turn().min_by_key(|it| it.readers),
        Balance::RoundRobin => in_turn().next(),
        Balance::Weighted => {
            let shares = || {
                candidates
                    .iter()
                    .flat_map(|it| std::iter::repeat_n(it, it.weight.into()))
            };
            // A large prime as the stride mixes the nodes, and still visits every share.
            shares().nth(turn.wrapping_mul(1_000_003).checked_rem(shares().count())?)
        }
        // Rendezvous hashing: only the clients of a node that leaves move.
        Balance::ConsistentHash => candidates
            .iter()
            .max_by_key(|it| *blake3::hash(format!("{} {key}", it.node).as_bytes()).as_bytes()),
    };
    chosen.map(|it| it.node)
}

/// A circuit breaker.
#[derive(Debug, Default)]
pub(crate) struct Breaker {
    failures: u32,
    open_until: Option<Instant>,
}

impl Breaker {
    pub(crate) fn is_open(&self, now: Instant) -> bool {
        self.open_until.is_some_and(|until| now < until)
    }

    pub(crate) fn failed(&mut self, now: Instant) {
        if !self.is_open(now) {
            self.failures += 1;
            self.open_until = self
                .failures
                .checked_sub(FAILURES_MAX)
                .map(|more| now + Duration::from_secs(1 << more.min(DOUBLINGS_MAX)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> [Candidate; 3] {
        [("a", 5, 1), ("b", 2, 2), ("c", 2, 3)].map(|(node, readers, weight)| Candidate {
            node: node.parse().unwrap(),
            readers,
            weight,
        })
    }

    #[test]
    fn each_way_gives_its_shares() {
        for (balance, shares) in [
            (Balance::LeastConnections, [0, 40, 20]),
            (Balance::RoundRobin, [20; 3]),
            (Balance::Weighted, [10, 20, 30]),
        ] {
            let share = |it: Candidate| {
                (0..60)
                    .filter(|turn| choose(balance, &nodes(), *turn, "") == Some(it.node))
                    .count()
            };
            assert_eq!(nodes().map(share), shares, "{balance:?}");
            assert_eq!(choose(balance, &[], 1, ""), None);
        }
    }

    #[test]
    fn a_node_that_leaves_moves_only_its_own_clients() {
        let of = |nodes: &[Candidate], key: usize| choose(Balance::ConsistentHash, nodes, key, &key.to_string());
        let moved: Vec<usize> = (0..300)
            .filter(|key| of(&nodes(), *key) != of(&nodes()[1..], *key))
            .collect();
        assert!(
            (70..130).contains(&moved.len()) && moved.iter().all(|key| of(&nodes(), *key) == Some(nodes()[0].node))
        );
    }

    #[test]
    fn a_breaker_opens_for_longer_each_time() {
        let (mut breaker, start) = (Breaker::default(), Instant::now());
        let open = [0, 0, 0, 0, 1, 2, 3, 6, 7].map(|second| {
            let now = start + Duration::from_secs(second);
            let was_open = breaker.is_open(now);
            breaker.failed(now);
            u8::from(was_open)
        });
        assert_eq!(open, [0, 0, 0, 1, 0, 1, 0, 1, 0]);
    }
}
