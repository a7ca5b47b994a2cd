//! Runs queries of the coordinator on the branches of a transaction.

use std::future::{pending, poll_fn};
use std::sync::Mutex;
use std::task::{Context, Poll};
use std::time::Duration;

use synapse_engine_identity::CellName;
use synapse_shard_relay::wire::Response;
use synapse_shard_relay::{InternalExchange, InternalSql, Problem, Relay, Row};

use crate::lock;
use crate::port::{Connection, Host, Lost, Node, unless};

/// Why a task has failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// A connection is gone. Another attempt may go better.
    Lost,
    /// The client gets this error.
    Refused(Problem),
    /// The transaction has let go of its connections, and will be repeated.
    ReleasedForRetry,
    /// The client has left, or its session is to end.
    Left,
}

impl Failure {
    /// Says in which cell a statement has failed. The server's own context would show the functions of `synapse`, and all their rows.
    pub(crate) fn in_cell(self, cell: CellName) -> Self {
        match self {
            Failure::Refused(problem) => Failure::Refused(problem.in_context(&format!("cell {cell}"))),
            Failure::Lost | Failure::ReleasedForRetry | Failure::Left => self,
        }
    }
}

/// Takes out the failure after which a transaction goes on as after any error.
pub(crate) fn refusal(outcome: Result<(), Failure>) -> Result<Option<Problem>, Failure> {
    match outcome {
        Err(Failure::Refused(problem)) => Ok(Some(problem)),
        outcome => outcome.map(|()| None),
    }
}

/// The answers of all branches. A lost connection counts before an error: a rollback to a savepoint would go on without its branch.
pub(crate) fn all_or_worst<T>(outcomes: Vec<Result<T, Failure>>) -> Result<Vec<T>, Failure> {
    match outcomes.iter().any(|outcome| matches!(outcome, Err(Failure::Lost))) {
        true => Err(Failure::Lost),
        false => outcomes.into_iter().collect(),
    }
}

/// For what an exchange waits, unless the server has ended it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Until {
    Answered,
    Copying,
    Sent,
    /// Some of its messages have come.
    Rows,
}

/// Whether a cancel request, a deadlock and a timeout end a query. They must not end one that commits or cleans up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cancel {
    Allowed,
    Never,
}

/// Asks one branch, or several at once.
pub(crate) struct Asker<'a, H> {
    host: &'a H,
    deadline: Option<Duration>,
    /// The error for the queries that are cancelled because of the client or a deadlock.
    interruption: Mutex<Option<Problem>>,
    /// The error for the queries that are cancelled because another branch has failed, or the time is up.
    failure: Mutex<Option<Problem>>,
    for_client: Mutex<Vec<u8>>,
}

/// Reads while it writes, so a server with much to say is not held up.
fn poll_exchange(
    branch: &mut impl Connection,
    exchange: &mut InternalExchange,
    until: Until,
    context: &mut Context<'_>,
) -> Poll<Result<(), Lost>> {
    loop {
        branch.send(context)?;
        let heard = branch.receive(exchange, context)?;
        let is_over = !branch.backend().is_busy()
            || match until {
                Until::Answered => false,
                Until::Copying => exchange.is_copying,
                Until::Sent => true,
                Until::Rows => !exchange.messages.is_empty() && exchange.error.is_none(),
            };
        if exchange.is_lost || is_over && branch.backend().output().is_empty() {
            return Poll::Ready(Ok(()));
        } else if heard == 0 {
            return Poll::Pending;
        }
    }
}

impl<'a, H: Host> Asker<'a, H> {
    pub(crate) fn new(host: &'a H, deadline: Option<Duration>) -> Self {
        Asker {
            host,
            deadline,
            interruption: Mutex::default(),
            failure: Mutex::default(),
            for_client: Mutex::default(),
        }
    }

    /// Returns the rows of all queries. Each is a transaction of its own unless one is open, and runs also after an error.
    pub(crate) async fn ask(&self, branch: &mut impl Connection, queries: &[&str]) -> Result<Vec<Row>, Failure> {
        self.rows(branch, queries, Cancel::Never).await
    }

    /// [`Asker::ask`] for queries that commit nothing, and may wait for locks.
    pub(crate) async fn ask_or_cancel(
        &self,
        branch: &mut impl Connection,
        queries: &[&str],
    ) -> Result<Vec<Row>, Failure> {
        self.rows(branch, queries, Cancel::Allowed).await
    }

    /// Returns the rows of queries that connections may keep prepared.
    pub(crate) async fn ask_all(
        &self,
        branch: &mut impl Connection,
        queries: &[InternalSql],
        cancel: Cancel,
    ) -> Result<Vec<Row>, Failure> {
        branch.backend().ask_all(queries);
        self.rows(branch, &[], cancel).await
    }

    async fn rows(&self, branch: &mut impl Connection, queries: &[&str], cancel: Cancel) -> Result<Vec<Row>, Failure> {
        for sql in queries {
            branch.backend().ask(sql);
        }
        Ok(self
            .go_on(branch, InternalExchange::default(), Until::Answered, cancel)
            .await?
            .rows)
    }

    /// An error has the queries of the other branches cancelled. They then fail with that error.
    pub(crate) async fn answer_or_stop_others(
        &self,
        branch: &mut impl Connection,
        exchange: InternalExchange,
    ) -> Result<InternalExchange, Failure> {
        let answer = self.go_on(branch, exchange, Until::Answered, Cancel::Allowed).await;
        if let Err(Failure::Refused(problem)) = &answer {
            lock(&self.failure).get_or_insert_with(|| problem.clone());
            self.host.wake();
        }
        answer
    }

    /// Ends a branch. After an error its connection is closed, so nothing stays open.
    pub(crate) async fn end(&self, branch: &mut impl Connection, sql: &str) -> Option<Failure> {
        let failure = self.ask(branch, &[sql]).await.err()?;
        branch.close();
        Some(failure)
    }

    /// The client gets the notices and notifications that have come.
    pub(crate) fn finish(self, relay: &mut Relay) {
        self.host.waits(false);
        for message in Response::all(&lock(&self.for_client)) {
            relay.show(message.tag, message.body);
        }
        if lock(&self.interruption).is_some() {
            self.host.cancel_done();
        }
    }

    /// Sends what a branch has to send, and adds its answers to those that have come before.
    pub(crate) async fn go_on(
        &self,
        branch: &mut impl Connection,
        mut exchange: InternalExchange,
        until: Until,
        mut cancel: Cancel,
    ) -> Result<InternalExchange, Failure> {
        let node = branch.node().clone();
        if cancel == Cancel::Allowed {
            self.host.waits(true);
        }
        let answered = async {
            if node.is_gone() {
                return false;
            }
            loop {
                let answer = poll_fn(|context| poll_exchange(branch, &mut exchange, until, context));
                match unless(self.stopped(cancel), answer).await {
                    Some(done) => return done.is_ok(),
                    None if branch.cancel().await => cancel = Cancel::Never,
                    None => return false,
                }
            }
        };
        let is_answered = unless(node.gone(), answered).await == Some(true);
        lock(&self.for_client).append(&mut exchange.for_client);
        if !is_answered || exchange.is_lost {
            branch.close();
            return Err(Failure::Lost);
        } else if exchange.has_missed_quorum {
            // The answer says as little as none. The connection stays, because it may have the session.
            return Err(Failure::Lost);
        }
        let cause = lock(&self.interruption).clone().or_else(|| lock(&self.failure).clone());
        match exchange.error.take() {
            Some(problem) => Err(Failure::Refused(
                cause.filter(|_| problem.code == "57014").unwrap_or(problem),
            )),
            None => Ok(exchange),
        }
    }

    /// Returns when a query has to be cancelled.
    async fn stopped(&self, cancel: Cancel) {
        let interrupted = poll_fn(|_| self.poll_interruption());
        match (cancel, self.deadline) {
            (Cancel::Never, _) => pending().await,
            (Cancel::Allowed, None) => interrupted.await,
            (Cancel::Allowed, Some(deadline)) => {
                let time_is_up = self.host.sleep(deadline.saturating_sub(self.host.now()));
                if unless(time_is_up, interrupted).await.is_none() {
                    let problem = || Problem::new("57014", "canceling statement due to statement timeout");
                    lock(&self.failure).get_or_insert_with(problem);
                }
            }
        }
    }

    /// Registers no waker: a cancel request and a deadlock both wake the session's task.
    fn poll_interruption(&self) -> Poll<()> {
        let mut interruption = lock(&self.interruption);
        if interruption.is_none() {
            *interruption = self.host.take_deadlock().or_else(|| self.host.interruption());
        }
        if interruption.is_some() || lock(&self.failure).is_some() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}
