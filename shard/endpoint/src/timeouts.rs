//! `idle-timeout`, `idle-in-transaction-timeout` and `query-timeout`. No session can change them, unlike the server's own.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use synapse_engine_context::config::endpoint::EndpointSection;
use synapse_shard_relay::{Problem, Relay};
use tokio::time::{Instant, Sleep, sleep};

/// What a session waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    Transaction,
    Statement,
    Server,
}

pub(crate) struct Timer {
    /// By [`Wait`].
    limits: [Option<Duration>; 3],
    running: Option<Wait>,
    sleep: Pin<Box<Sleep>>,
}

impl Timer {
    pub(crate) fn of(config: &EndpointSection) -> Option<Box<Self>> {
        let limits = [
            config.idle_timeout,
            config.idle_in_transaction_timeout,
            config.query_timeout,
        ];
        let sleep = Box::pin(sleep(*limits.iter().flatten().next()?));
        Some(Box::new(Timer {
            limits,
            running: None,
            sleep,
        }))
    }

    pub(crate) fn restart(&mut self) {
        self.running = None;
    }

    pub(crate) fn of_queries(&self) -> Option<Duration> {
        self.limits[Wait::Server as usize]
    }

    fn poll(&mut self, wait: Wait, context: &mut Context<'_>) -> Poll<Duration> {
        let is_new = self.running.replace(wait) != Some(wait);
        let Some(limit) = self.limits[wait as usize] else {
            return Poll::Pending;
        };
        if is_new {
            self.sleep.as_mut().reset(Instant::now() + limit);
        }
        ready!(self.sleep.as_mut().poll(context));
        self.restart();
        Poll::Ready(limit)
    }

    /// The error that ends the session of a client that has been silent for too long.
    pub(crate) fn poll_silence(&mut self, relay: &Relay, context: &mut Context<'_>) -> Poll<Problem> {
        let (wait, code, what, key) = match relay.is_idle() {
            true => (Wait::Transaction, "57P05", "idle-session", "idle-timeout"),
            false => (
                Wait::Statement,
                "25P03",
                "idle-in-transaction",
                "idle-in-transaction-timeout",
            ),
        };
        let limit = ready!(self.poll(wait, context));
        let problem = Problem::new(code, format!("terminating connection due to {what} timeout"));
        Poll::Ready(problem.detail(&format!("[endpoint] {key} is {limit:?}.")))
    }

    /// The error of a statement that has run for too long.
    pub(crate) fn poll_statement(&mut self, context: &mut Context<'_>) -> Poll<Problem> {
        let limit = ready!(self.poll(Wait::Server, context));
        let problem = Problem::new("57014", "canceling statement due to statement timeout");
        Poll::Ready(problem.detail(&format!("[endpoint] query-timeout is {limit:?}.")))
    }
}
