//! Measures the round trip to the members of other regions. A node without a region measures nothing.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::{NodeId, Origin};
use tokio::time::Instant;

use crate::Membership;

const MEASURE_EVERY: Duration = Duration::from_secs(1);
/// The least of so many times counts. The others include waits for a busy node or link.
const SAMPLES: usize = 16;
/// No longer round trip is supported. So a slow node cannot stretch a time limit further.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);

/// The latest times that a question to each member of another region has taken.
#[derive(Debug, Default)]
pub struct RoundTrips(Mutex<BTreeMap<NodeId, VecDeque<Duration>>>);

impl RoundTrips {
    /// `None` for a node of the same region, one without a region, and one that has not answered yet.
    #[must_use]
    pub fn to(&self, node: NodeId) -> Option<Duration> {
        self.0.lock().expect(UNPOISONED).get(&node)?.iter().min().copied()
    }

    /// To the farthest member. It is zero without regions.
    #[must_use]
    pub fn longest(&self) -> Duration {
        let all = self.0.lock().expect(UNPOISONED);
        let each = all.values().filter_map(|times| times.iter().min());
        each.max().copied().unwrap_or_default()
    }

    /// A member that has not answered keeps its times. Those that are not named lose them.
    fn note(&self, measured: Vec<(NodeId, Option<Duration>)>) {
        let mut all = self.0.lock().expect(UNPOISONED);
        all.retain(|node, _| measured.iter().any(|(named, _)| named == node));
        for (node, time) in measured {
            let times = all.entry(node).or_default();
            time.into_iter()
                .for_each(|time| times.push_front(time.min(ROUND_TRIP_MAX)));
            times.truncate(SAMPLES);
        }
    }
}

/// Runs until it is dropped.
pub(crate) async fn measure(membership: &Membership) {
    let Some(own) = &membership.shared.config.node.region else {
        return std::future::pending().await;
    };
    let ask = |member: Origin| async move {
        let began = Instant::now();
        (
            member.node,
            membership.ask_standing(member).await.map(|_| began.elapsed()),
        )
    };
    loop {
        next_tick(MEASURE_EVERY).await;
        let state = membership.state().unwrap_or_default();
        let locations = state.locations();
        let is_far = |member: &Origin| locations.get(&member.node).is_some_and(|it| it.region != *own);
        let far = Vec::from_iter(state.origins().filter(is_far));
        membership.round_trips.note(join_all(far.into_iter().map(ask)).await);
    }
}

#[cfg(test)]
mod tests;
