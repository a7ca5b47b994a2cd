//! The control connection of an endpoint: its requests come in, and answers, signals and reports go out.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::{StreamExt, TryStreamExt, stream};
use synapse_engine_failover::{DISK_TIMEOUT, GIVE_UP};
use synapse_shard_control::{FromNode, NodeRequest, receive, send};
use synapse_wal_client::Duplex;
use tokio::io::split;
use tokio::time::timeout;

use crate::catalog::announce::Announcements;
use crate::cells::CellView;
use crate::endpoints::answers::Answers;
use crate::endpoints::audit::{EndpointLogs, Log};
use crate::endpoints::report::Reporter;
use crate::error::Error;
use crate::gates::Gates;
use crate::local::Local;

/// Questions of one endpoint that are answered at once.
const ANSWERING_MAX: usize = 256;

/// Serves control connections.
#[derive(Debug)]
pub(crate) struct Control {
    pub(crate) local: Arc<Local>,
    pub(crate) gates: Arc<Gates>,
    pub(crate) cell: Arc<CellView>,
    pub(crate) announcements: Arc<Announcements>,
    pub(crate) logs: Arc<EndpointLogs>,
    pub(crate) reporter: Reporter,
    pub(crate) answers: Answers,
}

impl Control {
    pub(super) async fn converse(&self, connection: Box<dyn Duplex>) -> io::Result<()> {
        let ((from, mut to), silence) = (split(connection), self.local.config.failover_after * GIVE_UP);
        let questions = stream::try_unfold(from, |mut from| async move {
            let question: (u64, NodeRequest) = timeout(silence, receive(&mut from)).await??;
            io::Result::Ok(Some((question, from)))
        });
        let (is_subscribed, mut signals) = (&AtomicBool::new(false), self.answers.signals.subscribe());
        let heard = &self.announcements.listener();
        let listener = &self.cell.new_listener();
        let (log, mut lists) = Log::new();
        let log = &log;
        let answer = |(number, question)| async move {
            if let NodeRequest::Entries(list, entries) = question {
                log.hear(list, entries);
                return Ok(None);
            }
            if let NodeRequest::KeepsLog(name, process) = question {
                self.logs.note((name, process), log);
            }
            if let NodeRequest::Routes = question {
                listener.begins_to_route();
                self.gates.announce();
            }
            if let NodeRequest::Heard(announcement) = question {
                heard.send_replace(announcement);
            }
            is_subscribed.fetch_or(matches!(question, NodeRequest::Subscribe), Ordering::Relaxed);
            let answer = timeout(DISK_TIMEOUT, self.answers.answer(question)).await;
            let answer = answer.unwrap_or(Err(Error::Silent));
            Ok(answer
                .map_err(|error| error.to_string())
                .transpose()
                .map(|answer| FromNode::Answer(number, answer)))
        };
        let mut answers = questions.map_ok(answer).try_buffer_unordered(ANSWERING_MAX).boxed();
        let (mut changed, mut ticks) = (self.gates.changed.subscribe(), tokio::time::interval(self.local.tick()));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let message = tokio::select! {
                Some(answer) = answers.next() => answer?,
                signal = signals.recv() => signal.ok().filter(|_| is_subscribed.load(Ordering::Relaxed)).map(FromNode::Signal),
                list = lists.recv() => list,
                _ = changed.changed() => Some(self.reporter.report(listener)),
                _ = ticks.tick() => Some(self.reporter.report(listener)),
            };
            // An answer that was made after this node's term has ended must not pass the report of that.
            if matches!(message, Some(FromNode::Answer(..))) && changed.borrow_and_update().has_changed() {
                timeout(silence, send(&mut to, &self.reporter.report(listener))).await??;
            }
            if let Some(message) = message {
                timeout(silence, send(&mut to, &message)).await??;
            }
        }
    }
}
