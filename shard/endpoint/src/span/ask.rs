//! Runs queries of the endpoint on the branches of a transaction.

use std::future::poll_fn;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::task::Poll;

use synapse_shard_pool::write_all;
use synapse_shard_relay::{Aside, Problem, Relay, Row};
use tokio::io::{AsyncReadExt, empty};

use crate::clients::Client;
use crate::deadlocks::Watch;
use crate::lock;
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
}

/// It can ask several branches at once.
pub(super) struct Asker<'a> {
    client: &'a Client,
    watch: &'a Watch,
    /// Why the queries that can be cancelled are.
    interruption: Mutex<Option<Problem>>,
    for_client: Mutex<Vec<u8>>,
}

impl Checkout {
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
            for_client: Mutex::default(),
        }
    }

    /// Returns the rows of all queries. Each is a transaction of its own unless one is open, and runs also after an error.
    pub(super) async fn ask(&self, branch: &mut Checkout, queries: &[&str]) -> Result<Vec<Row>, Failure> {
        self.exchange(branch, queries, false).await
    }

    /// The same for queries that commit nothing, and may wait for locks. A cancel request and a deadlock end them.
    pub(super) async fn ask_or_cancel(&self, branch: &mut Checkout, queries: &[&str]) -> Result<Vec<Row>, Failure> {
        self.watch.waits(true);
        match self.exchange(branch, queries, true).await {
            Err(Failure::Refused(problem)) if problem.code == "57014" => {
                Err(Failure::Refused(lock(&self.interruption).clone().unwrap_or(problem)))
            }
            answer => answer,
        }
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

    async fn exchange(
        &self,
        branch: &mut Checkout,
        queries: &[&str],
        mut may_cancel: bool,
    ) -> Result<Vec<Row>, Failure> {
        queries.iter().for_each(|sql| branch.server.backend.ask(sql));
        let (mut aside, mut buffer, gone) = (Aside::default(), vec![0; 1024], branch.node_pools.gone.clone());
        let answered = async {
            let server = &mut *branch.server;
            let count = server.backend.output().len();
            write_all(&mut server.socket, server.backend.output()).await.ok()?;
            server.backend.sent(count);
            while branch.server.backend.is_busy() && !aside.is_lost {
                tokio::select! {
                    biased;
                    read = branch.server.socket.read(&mut buffer) => {
                        let count = read.ok().filter(|count| *count > 0)?;
                        branch.server.backend.hear_aside(&mut aside, &buffer[..count]);
                    }
                    () = poll_fn(|_| self.poll_interruption()), if may_cancel => {
                        may_cancel = false;
                        branch.cancel().await.then_some(())?;
                    }
                }
            }
            Some(())
        };
        let is_answered = gone.run_until_cancelled(answered).await.flatten().is_some();
        lock(&self.for_client).extend(aside.for_client);
        if !is_answered || aside.is_lost {
            branch.close();
            return Err(Failure::Lost);
        }
        aside.error.map_or(Ok(aside.rows), |it| Err(Failure::Refused(it)))
    }

    /// Whoever interrupts wakes the session's task.
    fn poll_interruption(&self) -> Poll<()> {
        let mut interruption = lock(&self.interruption);
        if interruption.is_none() {
            *interruption = self.watch.take_deadlock().or_else(|| interrupted(self.client));
        }
        if interruption.is_some() {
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
