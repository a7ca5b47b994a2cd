//! Raft's time limits, which follow from how long an answer may take.

use std::time::Duration;

use openraft::Config;

use crate::types::Raft;

/// How long the log waits for another node's answer: a round trip, and an fsync there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    answer: Duration,
}

impl Timing {
    /// For nodes that are near each other. A follower begins an election 0.9 to 1.2 s after it has last heard from the
    /// leader.
    pub const NEAR: Timing = Timing {
        answer: Duration::from_millis(200),
    };
    /// Enough for any two places on earth. A longer limit would only keep the log without a leader for longer.
    const ANSWER_MAX: Duration = Duration::from_millis(600);

    /// For a cluster that replaces a writer which was silent for this long. From 2 s on, an election takes less than
    /// that, so the loss of the leader does not delay a failover.
    #[must_use]
    pub fn following(failover_after: Duration) -> Timing {
        Timing {
            answer: (failover_after / 10).clamp(Timing::NEAR.answer, Timing::ANSWER_MAX),
        }
    }

    /// How much longer an answer may take than between near nodes.
    #[must_use]
    pub fn slack(self) -> Duration {
        self.answer.saturating_sub(Timing::NEAR.answer)
    }

    /// How long to wait for an agreement that would take `near` at most between near nodes. An election may come first.
    pub(crate) fn patience(self, near: Duration) -> Duration {
        near + self.slack() * 10
    }

    /// openraft's `heartbeat_interval` is also the time limit of each `AppendEntries`, and `election_timeout_min` is
    /// that of a vote.
    pub(crate) fn config(self) -> Config {
        let answer = u64::try_from(self.answer.as_millis()).expect("it is less than a second");
        Config {
            heartbeat_interval: answer,
            election_timeout_min: answer * 3 / 2,
            election_timeout_max: answer * 3,
            // A node that comes back hears from the leader before it begins an election.
            backoff: Some("200ms ...500ms".to_owned()),
            ..Config::default()
        }
    }

    /// Sends heartbeats as often as near nodes do, until the log stops. Else a follower with other settings, or of an
    /// earlier version, would begin elections between them.
    pub(crate) async fn keep_pace(self, raft: Raft) {
        if self == Timing::NEAR {
            return;
        }
        // It does nothing on a node that does not lead.
        while raft.trigger().heartbeat().await.is_ok() {
            tokio::time::sleep(Timing::NEAR.answer * 3 / 2).await;
        }
    }
}
