//! One branch in a commit: the statements and the requests to its writer for each step. Nothing is decided here.

use std::time::Duration;

use synapse_engine_identity::{CellName, advisory};
use synapse_shard_relay::{CommitId, InternalSql, Problem};
use synapse_shard_twophase::{Branch, CommitKind, Id, Outcome, PreparedBranch, Vote, WriterRequest, deciding_cell};

use crate::branches::ask::{Cancel, Failure};
use crate::commit::Commit;
use crate::lock;
use crate::port::{Connection, Host, Node, WriterAnswer, unless};

/// No restore point is made while a final branch is prepared (`synapse.hold_for_point`).
const BARS_POINTS: &str = concat!(
    ", pg_catalog.pg_advisory_xact_lock_shared(",
    advisory!(lock decision),
    ")"
);
/// By this message capture knows to look for the carrier.
const HAS_CARRIER: &str = ", pg_catalog.pg_logical_emit_message(true, 'synapse-carried', '')";

/// The pause before a writer is asked again.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Participant<'a, H, T> {
    pub(super) commit: &'a Commit<'a, H>,
    pub(super) connection: &'a mut T,
    vote: Vec<InternalSql>,
    pub(super) commit_id: Option<CommitId>,
    /// The writer's stream of prepared branches.
    stream: Option<Result<u64, Failure>>,
    pub(super) state: State,
}

#[derive(Clone, Copy)]
pub(super) enum State {
    Open,
    Prepared(PreparedBranch),
    /// Its commit has got no answer, and does not stand.
    Void,
    Ended,
}

impl<'a, H: Host, T: Connection<Node = H::Node>> Participant<'a, H, T> {
    pub(super) fn new(commit: &'a Commit<'a, H>, connection: &'a mut T, vote: Vec<InternalSql>) -> Self {
        Participant {
            commit,
            connection,
            vote,
            commit_id: None,
            stream: None,
            state: State::Open,
        }
    }

    fn refused(&self, code: &str, why: &str) -> Problem {
        let what = format!(
            "cell {} cannot commit its part of a transaction in several cells",
            self.cell()
        );
        Problem::new(code, what).detail(why)
    }

    /// A final commit makes a failover wait for the lost node. Only a change of all cells is worth that.
    pub(super) fn require_provisional(&self) -> Result<(), Failure> {
        let why = "The transaction has truncated a table there. Or the cell's commits do not wait for a quorum.";
        let problem = || {
            self.refused("0A000", why)
                .hint("Give that cell's statements a transaction of their own.")
        };
        let is_allowed = self.commit_id.is_some_and(|id| id.provisional) || !self.commit.batches.is_empty();
        is_allowed.then_some(()).ok_or_else(|| Failure::Refused(problem()))
    }

    fn stream_of(&self, answer: Option<WriterAnswer>) -> Result<u64, Failure> {
        match answer {
            Some(WriterAnswer::Stream(number)) => Ok(number),
            Some(WriterAnswer::Refused(why)) => Err(Failure::Refused(
                self.refused("55000", &format!("Its writer says: {why}.")),
            )),
            Some(_) | None => Err(Failure::Lost),
        }
    }

    pub(super) async fn send_prepare(&mut self, branch: PreparedBranch, note: InternalSql) -> Result<(), Failure> {
        // The store waits for the quorum instead.
        let sql = format!(
            "SELECT pg_catalog.set_config('synchronous_commit', 'local', true){}{}, pg_catalog.set_config('role', {}, true)",
            if branch.kind.is_final() { BARS_POINTS } else { "" },
            if branch.kind == CommitKind::Carried {
                HAS_CARRIER
            } else {
                ""
            },
            self.commit.role.as_deref().unwrap_or("NULL")
        );
        let settings = match self.commit.role {
            None => InternalSql::kept(&sql),
            Some(_) => InternalSql::Text(sql),
        };
        // The first error leaves a failed transaction, which PREPARE rolls back. It does so after an error of its own too.
        let queries = [
            note,
            settings,
            InternalSql::Text(format!("PREPARE TRANSACTION '{branch}'")),
        ];
        self.state = State::Ended;
        self.commit
            .asker
            .ask_all(self.connection, &queries, Cancel::Never)
            .await?;
        self.state = State::Prepared(branch);
        Ok(())
    }

    pub(super) async fn commit_prepared(&mut self, branch: PreparedBranch, may_commit: bool) {
        let sql = format!("COMMIT PREPARED '{branch}'");
        let queries = match self.commit.is_quick && branch.kind != CommitKind::Final {
            true => &["SET synchronous_commit = local", &sql, "RESET synchronous_commit"][..],
            false => &[&*sql],
        };
        // Its writer may have been faster, or the session may have another role now.
        let is_done = may_commit && self.commit.asker.ask(self.connection, queries).await.is_ok();
        if !is_done && !self.until_settled(branch.id).await {
            *lock(&self.commit.warning) = Some(unfinished());
        }
    }

    pub(super) async fn ask_outcome(&mut self, commit_id: CommitId) -> Outcome<Failure> {
        match self.commit.host.ask_outcome(self.connection.node(), commit_id).await {
            Ok(Some(late)) => {
                *lock(&self.commit.warning) = late;
                Outcome::Committed
            }
            Ok(None) => {
                self.state = State::Void;
                Outcome::Aborted(Failure::Lost)
            }
            Err(problem) => Outcome::Unknown(Failure::Refused(problem)),
        }
    }

    /// The writer's answer, once that stream has read a prepared branch.
    pub(super) async fn ask_until_read(&mut self, stream: u64, id: Id) -> Option<WriterAnswer> {
        loop {
            match self.connection.node().ask(WriterRequest::Stored(stream, id)).await {
                Some(WriterAnswer::Whether(false)) => {}
                answer => return answer,
            }
        }
    }

    async fn until_stored(&mut self, stream: u64, id: Id) -> Result<(), Failure> {
        let (host, limit) = (self.commit.host, self.commit.host.limits().wait);
        let problem = match unless(host.sleep(limit), self.ask_until_read(stream, id)).await {
            Some(Some(WriterAnswer::Whether(true))) => return Ok(()),
            Some(Some(WriterAnswer::Refused(why))) => self.refused("0A000", &format!("There {why}.")),
            Some(_) => return Err(Failure::Lost),
            None => self.refused("40001", &format!("No quorum has got its rows within {limit:?}.")),
        };
        Err(Failure::Refused(problem))
    }

    /// Waits until the cell's present writer has ended a prepared branch. Returns whether it has.
    async fn until_settled(&mut self, id: Id) -> bool {
        let (host, cell) = (self.commit.host, self.cell());
        let settled = async {
            while host.await_writer(cell).await.ask(WriterRequest::Settle(id)).await
                != Some(WriterAnswer::Whether(true))
            {
                host.sleep(RETRY_DELAY).await;
            }
        };
        unless(host.sleep(host.limits().wait), settled).await.is_some()
    }
}

impl<H: Host, T: Connection<Node = H::Node>> Branch for Participant<'_, H, T> {
    type Error = Failure;

    fn cell(&self) -> CellName {
        self.connection.node().cell()
    }

    /// A branch that has only read is asked too if another has written: its locks must have held until now.
    async fn vote(&mut self, _: Id) -> Result<Vote, Failure> {
        let (writers, node) = (&self.commit.writers, self.connection.node().clone());
        if writers.is_empty() {
            return Ok(Vote::Nothing);
        }
        let may_have_written = writers.contains(&node.cell());
        let may_prepare = may_have_written && deciding_cell(writers.iter().copied()) != Some(node.cell());
        let ready = async { Some(may_prepare.then(|| node.ask(WriterRequest::Ready))?.await) };
        let voted = self.commit.asker.ask_all(self.connection, &self.vote, Cancel::Allowed);
        let (rows, ready) = futures_util::future::join(voted, ready).await;
        self.stream = ready.map(|answer| self.stream_of(answer));
        let last = rows?.pop().filter(|_| may_have_written);
        self.commit_id = last.and_then(|row| CommitId::read(row.iter().map(Option::as_deref)));
        Ok(match self.commit_id {
            None => Vote::Nothing,
            Some(id) if id.provisional => Vote::Provisional,
            Some(_) => Vote::Final,
        })
    }

    fn carries(&self) -> bool {
        self.connection.node().carries()
    }

    async fn prepare(&mut self, branch: PreparedBranch) -> Result<(), Failure> {
        let mut stream = self.stream.take().unwrap_or(Err(Failure::Lost))?;
        self.require_provisional()?;
        if branch.kind.is_final() {
            let admitted = self
                .connection
                .node()
                .ask(WriterRequest::AdmitStored(self.commit.batches.clone()));
            admitted.await.ok_or(Failure::Lost)?;
        }
        match branch.kind {
            CommitKind::Rows => {}
            CommitKind::Carried => {
                let ready = self.connection.node().ask(WriterRequest::ReadyToCarry(branch.id)).await;
                stream = self.stream_of(ready)?;
            }
            CommitKind::Final => self.go_without_carrier().await?,
        }
        self.send_prepare(branch, self.commit.note(&[branch.deciding_cell], false))
            .await?;
        self.until_stored(stream, branch.id).await
    }

    async fn decide(&mut self, branch: PreparedBranch, others: &[CellName]) -> Outcome<Failure> {
        let note = self.commit.note(others, true);
        match self.make_ready(branch, others).await {
            Ok(Some(stream)) => return self.decide_with_carrier(branch, note, stream).await,
            Ok(None) => {}
            Err(failure) => return Outcome::Aborted(failure),
        }
        // After an error of the note, COMMIT rolls back.
        let note = (!others.is_empty()).then_some(note);
        let queries = Vec::from_iter(note.into_iter().chain([InternalSql::Text("COMMIT".to_owned())]));
        self.state = State::Ended;
        let answer = self
            .commit
            .asker
            .ask_all(self.connection, &queries, Cancel::Never)
            .await;
        match (answer, self.commit_id) {
            (Ok(_), _) => Outcome::Committed,
            (Err(Failure::Lost), Some(commit_id)) => self.ask_outcome(commit_id).await,
            (Err(failure), _) => Outcome::Aborted(failure),
        }
    }

    async fn finish(&mut self, branch: PreparedBranch) {
        let may_commit = match branch.kind {
            CommitKind::Carried => matches!(
                self.connection.node().ask(WriterRequest::Carry(branch)).await,
                Some(WriterAnswer::Whether(true))
            ),
            CommitKind::Rows | CommitKind::Final => true,
        };
        self.commit_prepared(branch, may_commit).await;
    }

    fn may_be_void(&self) -> bool {
        matches!(self.state, State::Void)
    }

    async fn leave_to_writer(&mut self, branch: PreparedBranch) {
        self.state = State::Ended;
        let is_settled = self.until_settled(branch.id).await;
        tracing::debug!(%branch, is_settled, "the decision of a prepared branch is void");
        if !self.commit.is_quick {
            self.connection.close();
        }
    }

    async fn release(&mut self) {
        if let Some(failure) = self.commit.asker.end(self.connection, "COMMIT").await {
            tracing::debug!(?failure, "a branch that has only read has not committed");
        }
    }

    async fn roll_back(&mut self) {
        match self.state {
            State::Open => drop(self.commit.asker.end(self.connection, "ROLLBACK").await),
            State::Prepared(branch) => {
                // It would wait for the quorum, which may be the reason. If it fails, the writer ends the branch.
                let sql = format!("ROLLBACK PREPARED '{branch}'");
                let queries = ["SET synchronous_commit = local", &sql, "RESET synchronous_commit"];
                let failure = self.commit.asker.ask(self.connection, &queries).await.err();
                tracing::debug!(%branch, ?failure, "a prepared branch is rolled back");
                if !self.commit.is_quick {
                    self.connection.close();
                }
            }
            State::Void | State::Ended => {}
        }
    }
}

fn unfinished() -> Problem {
    Problem::new(
        "01000",
        "the transaction has committed, and one of its cells does not show that yet",
    )
    .hint("That cell's writer will complete it. `synapsectl status` says more.")
}
