//! Which node gets a reader, and when a failing node is left alone.

use std::time::Duration;

use synapse_engine_context::config::endpoint::Balance;
use synapse_engine_identity::NodeId;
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
        Balance::LeastConnections => in_turn().min_by_key(|candidate| candidate.readers),
        Balance::RoundRobin => in_turn().next(),
        Balance::Weighted => {
            let shares = || {
                candidates
                    .iter()
                    .flat_map(|candidate| std::iter::repeat_n(candidate, candidate.weight.into()))
            };
            // A large prime as the stride mixes the nodes, and still visits every share.
            shares().nth(turn.wrapping_mul(1_000_003).checked_rem(shares().count())?)
        }
        // Rendezvous hashing: only the clients of a node that leaves move.
        Balance::ConsistentHash => candidates
            .iter()
            .max_by_key(|candidate| *blake3::hash(format!("{} {key}", candidate.node).as_bytes()).as_bytes()),
    };
    chosen.map(|candidate| candidate.node)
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
mod tests;
