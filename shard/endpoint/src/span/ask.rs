//! Runs queries of the endpoint on the branches of a transaction.

use std::future::poll_fn;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use synapse_shard_pool::Server;
use synapse_shard_relay::{Aside, Problem, Relay, Row};
use tokio::io::empty;

use crate::clients::Client;
use crate::deadlocks::Watch;
use crate::lock;
use crate::pump::{read, write};
use crate::session::Checkout;

/// Why a task has failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// A connection is gone. Another attempt may go better.
    Lost,
    /// The client gets this error.
    Refused(Problem),
    /// The transaction has let go of its connections, and will be repeated.
    GivenWay,
    /// The client has left, or its session is to end.
    Left,
}

/// For what an exchange waits, unless the server has ended it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Until {
    Answered,
    Copying,
    Sent,
    /// Some of its messages have come.
    Rows,
}

/// It can ask several branches at once.
pub(super) struct Asker<'a> {
    client: &'a Client,
    watch: &'a Watch,
    /// Why the queries that can be cancelled are.
    interruption: Mutex<Option<Problem>>,
    /// The same, where another branch has failed.
    failure: Mutex<Option<Problem>>,
    for_client: Mutex<Vec<u8>>,
}

impl Checkout {
    /// It reads while it writes, so a server with much to say is not held up.
    fn poll_aside(&mut self, aside: &mut Aside, until: Until, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Server { socket, backend, .. } = &mut *self.server;
        loop {
            backend.sent(write(socket, context, backend.output())?);
            let heard = read(socket, context, |bytes| backend.hear_aside(aside, bytes))?;
            let is_over = !backend.is_busy()
                || match until {
                    Until::Answered => false,
                    Until::Copying => aside.is_copying,
                    Until::Sent => true,
                    Until::Rows => !aside.messages.is_empty() && aside.error.is_none(),
                };
            if aside.is_lost || is_over && backend.output().is_empty() {
                return Poll::Ready(Ok(()));
            } else if heard == 0 {
                return Poll::Pending;
            }
        }
    }

    /// Sends without reading. That suits a few bytes to a server that owes nothing.
    pub(super) fn poll_sent(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Server { socket, backend, .. } = &mut *self.server;
        backend.sent(write(socket, context, backend.output())?);
        if backend.output().is_empty() {
            Poll::Ready(Ok(()))
        } else {
            Poll::Pending
        }
    }

    /// The server rolls back what is open.
    pub(super) fn close(&mut self) {
        (self.server.socket, self.is_closed) = (Box::new(empty()), true);
        self.server.backend.abandon();
    }
}

impl<'a> Asker<'a> {
    pub(super) fn new(client: &'a Client, watch: &'a Watch) -> Self {
        Asker {
            client,
            watch,
            interruption: Mutex::default(),
            failure: Mutex::default(),
            for_client: Mutex::default(),
        }
    }

    /// Returns the rows of all queries. Each is a transaction of its own unless one is open, and runs also after an error.
    pub(super) async fn ask(&self, branch: &mut Checkout, queries: &[&str]) -> Result<Vec<Row>, Failure> {
        queries.iter().for_each(|sql| branch.server.backend.ask(sql));
        Ok(self.exchange(branch, Until::Answered, false).await?.rows)
    }

    /// The same for queries that commit nothing, and may wait for locks. A cancel request and a deadlock end them.
    pub(super) async fn ask_or_cancel(&self, branch: &mut Checkout, queries: &[&str]) -> Result<Vec<Row>, Failure> {
        queries.iter().for_each(|sql| branch.server.backend.ask(sql));
        Ok(self.exchange(branch, Until::Answered, true).await?.rows)
    }

    /// A step of a `COPY`. Returns how many rows it has taken, once it has ended.
    pub(super) async fn copy(&self, branch: &mut Checkout, until: Until) -> Result<u64, Failure> {
        Ok(self.exchange(branch, until, true).await?.count)
    }

    /// An error has the queries of the other branches cancelled. They then fail with that error.
    pub(super) async fn answer_or_stop_others(
        &self,
        branch: &mut Checkout,
        aside: Aside,
        until: Until,
    ) -> Result<Aside, Failure> {
        let answer = self.go_on(branch, aside, until, true).await;
        if let Err(Failure::Refused(problem)) = &answer {
            lock(&self.failure).get_or_insert_with(|| problem.clone());
            self.client.wake();
        }
        answer
    }

    /// Ends a branch. After an error its connection is closed, so nothing stays open.
    pub(super) async fn end(&self, branch: &mut Checkout, sql: &str) -> Option<Failure> {
        let failure = self.ask(branch, &[sql]).await.err();
        failure.inspect(|_| branch.close())
    }

    pub(super) fn finish(self, relay: &mut Relay) {
        self.watch.waits(false);
        relay.pass_on(&lock(&self.for_client));
        if lock(&self.interruption).is_some() {
            self.client.cancel_done();
        }
    }

    /// Sends what a branch has to send, and takes its answers.
    async fn exchange(&self, branch: &mut Checkout, until: Until, may_cancel: bool) -> Result<Aside, Failure> {
        self.go_on(branch, Aside::default(), until, may_cancel).await
    }

    /// The same, with what has come before.
    pub(super) async fn go_on(
        &self,
        branch: &mut Checkout,
        mut aside: Aside,
        until: Until,
        mut may_cancel: bool,
    ) -> Result<Aside, Failure> {
        let gone = branch.node_pools.gone.clone();
        if may_cancel {
            self.watch.waits(true);
        }
        let answered = async {
            loop {
                tokio::select! {
                    biased;
                    done = poll_fn(|context| branch.poll_aside(&mut aside, until, context)) => return done.ok(),
                    () = poll_fn(|_| self.poll_interruption()), if may_cancel => {}
                    () = self.time_out(), if may_cancel => {}
                }
                may_cancel = false;
                branch.cancel().await.then_some(())?;
            }
        };
        let is_answered = gone.run_until_cancelled(answered).await.flatten().is_some();
        lock(&self.for_client).append(&mut aside.for_client);
        if !is_answered || aside.is_lost {
            branch.close();
            return Err(Failure::Lost);
        } else if aside.has_missed_quorum {
            // The answer says as little as none. The connection stays, because it may have the session.
            return Err(Failure::Lost);
        }
        let cause = lock(&self.interruption).clone().or_else(|| lock(&self.failure).clone());
        match aside.error.take() {
            Some(problem) => Err(Failure::Refused(
                cause.filter(|_| problem.code == "57014").unwrap_or(problem),
            )),
            None => Ok(aside),
        }
    }

    async fn time_out(&self) {
        let Some(deadline) = self.watch.deadline else {
            return std::future::pending().await;
        };
        tokio::time::sleep_until(deadline).await;
        lock(&self.failure)
            .get_or_insert_with(|| Problem::new("57014", "canceling statement due to statement timeout"));
    }

    /// It registers no waker: a cancel request and a deadlock both wake the session's task.
    fn poll_interruption(&self) -> Poll<()> {
        let mut interruption = lock(&self.interruption);
        if interruption.is_none() {
            *interruption = self.watch.take_deadlock().or_else(|| interrupted(self.client));
        }
        if interruption.is_some() || lock(&self.failure).is_some() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

/// The error of a client that has cancelled its statement, or whose session is to end.
pub(super) fn interrupted(client: &Client) -> Option<Problem> {
    let is_over = client.wants_cancel() || client.killed.load(Ordering::Relaxed);
    is_over.then(|| Problem::new("57014", "canceling statement due to user request"))
}
