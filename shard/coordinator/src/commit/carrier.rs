//! The deciding branch of a broadcast commits through a carrier if it can be prepared, and asks to commit otherwise (decision 38).

use std::sync::atomic::Ordering::Relaxed;

use synapse_engine_identity::CellName;
use synapse_shard_relay::{CommitId, InternalSql};
use synapse_shard_twophase::{CommitKind, Outcome, PreparedBranch, WriterRequest};

use crate::branches::ask::Failure;
use crate::commit::participant::{Participant, RETRY_DELAY, State};
use crate::port::{Connection, Host, Node, WriterAnswer};

/// The change has no carrier after all, and asks to commit.
const HAS_NO_CARRIER: &str =
    "SELECT pg_catalog.set_config('synapse.ddl_carried', '', true); SELECT synapse.provisional(true)";
/// Why the server would not prepare a branch: `feature_not_supported`, and `out_of_memory` for want of a free place.
const UNPREPARABLE: [&str; 2] = ["0A000", "53200"];

impl<H: Host, T: Connection<Node = H::Node>> Participant<'_, H, T> {
    /// Returns the stream that will write its carrier, if it is to have one.
    pub(super) async fn make_ready(
        &mut self,
        branch: PreparedBranch,
        others: &[CellName],
    ) -> Result<Option<u64>, Failure> {
        if !others.is_empty() {
            self.require_provisional()?;
            self.commit.has_two_phases.store(true, Relaxed);
        }
        if branch.kind != CommitKind::Carried || others.is_empty() {
            return self.go_without_carrier().await.map(|()| None);
        } else if self.commit_id.is_some_and(|id| id.provisional) {
            return Ok(None);
        }
        if !self.commit.is_unpreparable.load(Relaxed) && self.is_true("SELECT synapse.may_prepare()").await? {
            match self.connection.node().ask(WriterRequest::ReadyToCarry(branch.id)).await {
                Some(WriterAnswer::Stream(stream)) => return Ok(Some(stream)),
                Some(WriterAnswer::Refused(why)) => {
                    tracing::warn!(why, "a change of all cells commits without a carrier")
                }
                Some(_) | None => return Err(Failure::Lost),
            }
        }
        let provisional = self.is_true("SELECT synapse.decide_unprepared()").await?;
        self.commit_id = self.commit_id.map(|id| CommitId { provisional, ..id });
        Ok(None)
    }

    pub(super) async fn go_without_carrier(&mut self) -> Result<(), Failure> {
        if !self.commit.batches.is_empty() && self.commit_id.is_some_and(|id| !id.provisional) {
            self.commit
                .asker
                .ask_or_cancel(self.connection, &[HAS_NO_CARRIER])
                .await?;
        }
        Ok(())
    }

    async fn is_true(&mut self, sql: &str) -> Result<bool, Failure> {
        let rows = self.commit.asker.ask_or_cancel(self.connection, &[sql]).await?;
        Ok(rows.last().and_then(|row| row.first()?.as_deref()) == Some("t"))
    }

    /// Takes as long as a commit of that size would wait for its quorum. `None` if the writer is gone.
    async fn ask_until_carried(&mut self, own: PreparedBranch, stream: u64) -> Option<WriterAnswer> {
        let read = self.ask_until_read(stream, own.id).await;
        tracing::debug!(%own, ?read, "the decider's carrier is to commit");
        while !self.connection.node().is_gone() {
            if let answer @ Some(_) = self.connection.node().ask(WriterRequest::Carry(own)).await {
                return answer;
            }
            self.commit.host.sleep(RETRY_DELAY).await;
        }
        None
    }

    /// Once the branch is prepared, its writer commits it if it can. So only the writer's word ends it.
    pub(super) async fn decide_with_carrier(
        &mut self,
        own: PreparedBranch,
        note: InternalSql,
        stream: u64,
    ) -> Outcome<Failure> {
        let answer = match self.send_prepare(own, note).await {
            Ok(()) => self.ask_until_carried(own, stream).await,
            Err(Failure::Refused(problem)) if UNPREPARABLE.contains(&&*problem.code) => {
                // The next attempt goes the other way.
                self.commit.is_unpreparable.store(true, Relaxed);
                return Outcome::Aborted(Failure::Lost);
            }
            Err(Failure::Lost) => None,
            Err(failure) => return Outcome::Aborted(failure),
        };
        match (answer, self.commit_id) {
            (Some(WriterAnswer::Whether(true)), _) => {
                self.commit_prepared(own, true).await;
                Outcome::Committed
            }
            (Some(WriterAnswer::Whether(false)), _) | (_, None) => {
                self.commit.is_unpreparable.store(true, Relaxed);
                Outcome::Aborted(Failure::Lost)
            }
            (Some(_) | None, Some(commit_id)) => {
                self.state = State::Ended;
                let provisional = true;
                self.ask_outcome(CommitId {
                    provisional,
                    ..commit_id
                })
                .await
            }
        }
    }
}
