//! The control connection of an endpoint: its requests come in, and answers, signals and reports go out.

use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use synapse_engine_context::idle::next_tick;
use synapse_engine_failover::{DISK_TIMEOUT, GIVE_UP};
use synapse_shard_control::{FromNode, NodeRequest, receive, send};
use synapse_wal_client::Duplex;
use tokio::io::split;
use tokio::time::timeout;

use crate::endpoints::Endpoints;
use crate::endpoints::audit::Log;
use crate::endpoints::report::report;
use crate::error::Error;

/// Questions of one endpoint that are answered at once.
const ANSWERING_MAX: usize = 256;

impl Endpoints {
    /// `peer` is the endpoint's address, unless it runs in this process.
    pub(super) async fn converse(&self, connection: Box<dyn Duplex>, peer: Option<IpAddr>) -> io::Result<()> {
        let (host, local) = (&*self.host, &*self.host.local);
        let ((from, mut to), silence) = (split(connection), local.config.failover_after * GIVE_UP);
        let questions = stream::try_unfold(from, |mut from| async move {
            let question: (u64, NodeRequest) = timeout(silence, receive(&mut from)).await??;
            io::Result::Ok(Some((question, from)))
        });
        let (is_subscribed, mut signals) = (&AtomicBool::new(false), self.signals.subscribe());
        let heard = &host.announcements.listener();
        let listener = &host.cell.new_listener();
        let (log, mut lists) = Log::new();
        let log = &log;
        let answer = |(number, question)| async move {
            if let NodeRequest::Entries(list, entries) = question {
                log.hear(list, entries);
                return Ok(None);
            }
            if let NodeRequest::KeepsLog(name, process) = question {
                host.endpoint_logs.note((name, process), log);
            }
            if let NodeRequest::Routes = question {
                listener.begins_to_route();
                local.gates.announce();
            }
            if let NodeRequest::Heard(announcement) = question {
                heard.send_replace(announcement);
            }
            is_subscribed.fetch_or(matches!(question, NodeRequest::Subscribe), Ordering::Relaxed);
            let answer = timeout(DISK_TIMEOUT, self.answer(question, peer)).await;
            let answer = answer.unwrap_or(Err(Error::Silent));
            Ok(answer
                .map_err(|error| error.to_string())
                .transpose()
                .map(|answer| FromNode::Answer(number, answer)))
        };
        let mut answers = questions.map_ok(answer).try_buffer_unordered(ANSWERING_MAX).boxed();
        let mut changed = local.gates.changed.subscribe();
        let mut tick = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            let message = tokio::select! {
                Some(answer) = answers.next() => answer?,
                signal = signals.recv() => signal.ok().filter(|_| is_subscribed.load(Ordering::Relaxed)).map(FromNode::Signal),
                list = lists.recv() => list,
                _ = changed.changed() => Some(report(host, listener)),
                () = &mut tick => {
                    tick.set(next_tick(local.tick()));
                    Some(report(host, listener))
                }
            };
            // An answer that was made after this node's term has ended must not pass the report of that.
            if matches!(message, Some(FromNode::Answer(..))) && changed.borrow_and_update().has_changed() {
                timeout(silence, send(&mut to, &report(host, listener))).await??;
            }
            if let Some(message) = message {
                timeout(silence, send(&mut to, &message)).await??;
            }
        }
    }
}
