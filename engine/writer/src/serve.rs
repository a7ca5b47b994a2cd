//! Serves endpoints: reports, answers, and the way to the server.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use synapse_engine_audit::Seal;
use synapse_engine_failover::{DISK_TIMEOUT, GIVE_UP, Journal, Server, quorum};
use synapse_engine_local::config::endpoint::Writes;
use synapse_engine_local::error::Error;
use synapse_engine_local::sql;
use synapse_engine_transport::Tunnel;
use synapse_shard_gate::{
    Answer, Appended, FromNode, Gate, GateState, Node, NodeRequest, Opening, Report, connect, receive, send,
};
use synapse_wal_client::Duplex;
use tokio::io::{copy_bidirectional, duplex, split};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::Writer;
use crate::audit::Log;
use crate::cells::Listener;

/// Questions of one endpoint that are answered at once.
const ANSWERING_MAX: usize = 256;
/// How long a read waits for this node to catch up, before it goes to the writer.
const CATCH_UP_MAX: Duration = Duration::from_millis(50);
const NO_GATE: &str = "the node takes no clients at the moment";

impl Node for Writer {
    fn control(self: Arc<Self>) -> Box<dyn Duplex> {
        let (near, far) = duplex(64 << 10);
        self.runtime
            .clone()
            .spawn(async move { self.converse(Box::new(far)).await });
        Box::new(near)
    }

    fn enter(&self, gate: Option<u64>) -> BoxFuture<'_, Result<Box<dyn Duplex>, String>> {
        Box::pin(async move {
            if self.shared.config.endpoint.is_none() {
                return Err(NO_GATE.to_owned());
            }
            self.entered.notify_one();
            let server = connect(&self.shared.config.postgres.dsn)
                .await
                .map_err(|error| error.to_string())?;
            match gate {
                Some(id) => self
                    .gate(id)
                    .and_then(|gate| gate.admit(server))
                    .ok_or_else(|| NO_GATE.to_owned()),
                None => Ok(server),
            }
        })
    }
}

impl Writer {
    /// Serves a tunnel of an endpoint until it ends.
    pub fn serve(self: Arc<Self>, tunnel: Tunnel) {
        tokio::spawn(async move {
            tokio::select! {
                () = self.shared.shutdown.cancelled() => {}
                () = tunnel.revoked() => {}
                ended = self.open(Box::new(tunnel.stream)) => tracing::debug!(?ended, "a tunnel has ended"),
            }
        });
    }

    fn gate(&self, id: u64) -> Option<Arc<Gate>> {
        self.gates()
            .into_iter()
            .find(|gate| gate.state().is_some_and(|state| state.id == id))
    }

    async fn open(&self, mut tunnel: Box<dyn Duplex>) -> io::Result<()> {
        match timeout(DISK_TIMEOUT, receive(&mut tunnel)).await?? {
            Opening::Control(number) => {
                self.state().controls.insert(number, watch::Sender::default());
                let ended = self.converse(tunnel).await;
                self.state().controls.remove(&number);
                ended
            }
            Opening::Cancel => timeout(DISK_TIMEOUT, self.pass(tunnel, None)).await?,
            Opening::Session { control, gate: id } => {
                let control = self.state().controls.get(&control).map(watch::Sender::subscribe);
                let (Some(mut control), Some(gate)) = (control, self.gate(id)) else {
                    return send(&mut tunnel, &Err::<(), _>(NO_GATE)).await;
                };
                tokio::select! {
                    passed = self.pass(tunnel, Some(id)) => passed,
                    _ = control.changed() => Ok(()),
                    () = gate.until_shut() => Ok(()),
                }
            }
        }
    }

    async fn pass(&self, mut tunnel: Box<dyn Duplex>, gate: Option<u64>) -> io::Result<()> {
        let server = self.enter(gate).await;
        let outcome = server.as_ref().map(drop).map_err(String::clone);
        send(&mut tunnel, &outcome).await?;
        copy_bidirectional(&mut tunnel, &mut server.map_err(io::Error::other)?)
            .await
            .map(drop)
    }

    async fn converse(&self, connection: Box<dyn Duplex>) -> io::Result<()> {
        let ((from, mut to), silence) = (split(connection), self.config.failover_after * GIVE_UP);
        let questions = stream::try_unfold(from, |mut from| async move {
            let question: (u64, NodeRequest) = timeout(silence, receive(&mut from)).await??;
            io::Result::Ok(Some((question, from)))
        });
        let (is_subscribed, mut signals) = (&AtomicBool::new(false), self.signals.subscribe());
        let heard = &self.state().announcements.listener();
        let listener = &self.new_listener();
        let (log, mut lists) = Log::new();
        let log = &log;
        let answer = |(number, question)| async move {
            if let NodeRequest::Entries(list, entries) = question {
                log.hear(list, entries);
                return Ok(None);
            }
            if let NodeRequest::KeepsLog(name, process) = question {
                self.note_log((name, process), log);
            }
            if let NodeRequest::Routes = question {
                listener.begins_to_route();
                self.changed.send_replace(());
            }
            if let NodeRequest::Heard(announcement) = question {
                heard.send_replace(announcement);
            }
            is_subscribed.fetch_or(matches!(question, NodeRequest::Subscribe), Ordering::Relaxed);
            let answer = timeout(DISK_TIMEOUT, self.answer_endpoint(question)).await;
            let answer = answer.unwrap_or_else(|_| Err(Error::TryAgain("its server does not answer".to_owned())));
            Ok(answer
                .map_err(|error| error.to_string())
                .transpose()
                .map(|answer| FromNode::Answer(number, answer)))
        };
        let mut answers = questions.map_ok(answer).try_buffer_unordered(ANSWERING_MAX).boxed();
        let (mut changed, mut ticks) = (self.changed.subscribe(), tokio::time::interval(self.tick()));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let message = tokio::select! {
                Some(answer) = answers.next() => answer?,
                signal = signals.recv() => signal.ok().filter(|_| is_subscribed.load(Ordering::Relaxed)).map(FromNode::Signal),
                list = lists.recv() => list,
                _ = changed.changed() => Some(self.report(listener)),
                _ = ticks.tick() => Some(self.report(listener)),
            };
            // An answer that was made after this node's term has ended must not pass the report of that.
            if matches!(message, Some(FromNode::Answer(..))) && changed.borrow_and_update().has_changed() {
                timeout(silence, send(&mut to, &self.report(listener))).await??;
            }
            if let Some(message) = message {
                timeout(silence, send(&mut to, &message)).await??;
            }
        }
    }

    fn report(&self, listener: &Listener) -> FromNode {
        let (shared, cells) = (&self.shared, self.cells_report());
        let (members, has_cells) = (shared.members(), self.knows_other_cells());
        let (unfit, quorum) = (self.fitness().why(), quorum::size(self));
        let applied = self.without_past(self.applied().iter());
        let durable = shared.logs.durable.borrow().clone();
        let agreed = has_cells.then(|| self.membership.state()).flatten();
        let memory = self.memory.lock();
        let state = self.state();
        let writer = memory.fence().and_then(|fence| fence.gate.state());
        let mut report = Box::new(Report {
            origin: shared.me,
            database: shared.config.postgres.dsn.database().to_owned(),
            peers: members
                .iter()
                .filter_map(|(node, member)| Some((node, member.address.clone()?)))
                .collect(),
            epoch: memory.epoch(),
            writer: writer.map(|gate| GateState {
                closing: gate.closing || *self.exposed.borrow() > 0 || has_cells && state.parts.are_unsettled(gate),
                ..gate
            }),
            general: state.general.as_ref().and_then(|gate| gate.state()),
            unfit: unfit.or_else(|| memory.delayed().map(ToString::to_string)),
            in_doubt: shared.is_in_doubt(),
            provisional: self.wants_marks(),
            leaving: state.leaving,
            synchronous: shared.stream.synchronous.load(Ordering::Relaxed),
            quorum: if memory.count().is_degraded() { 1 } else { quorum },
            weight: self.config.weight.get(),
            inherited: memory.inherited().clone(),
            catalog: state.catalog,
            code: Appended(state.code),
            passes_signals: Appended(true),
            reserves: Appended(state.reserves),
            announcement: Appended(Some(state.announcements.open())),
            cell: Appended(shared.cell()),
            cells: Appended(cells),
            seal: Appended(Some(Seal::of(&shared.schema.key).0)),
            carries: Appended(agreed.as_ref().is_some_and(|it| it.carries(shared.cell()))),
            defaults: Appended(self.membership.defaults()),
            // Both have come with the same version of the schema.
            proves_order: Appended(agreed.is_some_and(|it| it.knows_carriers(shared.me))),
            other_locale: Appended(self.membership.other_locale()),
            applied,
            durable,
            prepared: Appended(
                state
                    .prepared
                    .clone()
                    .filter(|_| state.general.is_some() || state.leaving),
            ),
            removed: Appended(
                members
                    .removed()
                    .chain(members.past().map(|(origin, _)| origin))
                    .collect(),
            ),
        });
        listener.admit(&mut report);
        FromNode::Report(report)
    }

    async fn answer_endpoint(&self, question: NodeRequest) -> Result<Option<Answer>, Error> {
        Ok(Some(match question {
            NodeRequest::Ping
            | NodeRequest::Subscribe
            | NodeRequest::Heard(_)
            | NodeRequest::Routes
            | NodeRequest::KeepsLog(..)
            | NodeRequest::Entries(..) => {
                return Ok(None);
            }
            NodeRequest::Placement => {
                self.look_at_placement(&*self.session().await?).await?;
                Answer::Whether(true)
            }
            NodeRequest::Signal(signal) => {
                self.signals
                    .send(signal)
                    .expect("the connection that has brought it listens");
                return Ok(None);
            }
            NodeRequest::Role(name) => Answer::Role(self.role(&name).await?),
            NodeRequest::Catalog => Answer::Catalog(Box::new(self.catalog().await?)),
            NodeRequest::Types => Answer::Types(self.types().await?),
            NodeRequest::Position => {
                let position = self.committed().await?;
                if self.config.writes == Writes::One && self.memory.lock().has_lapsed() {
                    return Err(Error::TryAgain("it could not renew the writer lease".to_owned()));
                }
                Answer::Position(position)
            }
            NodeRequest::Applied(wanted) => {
                self.shared.applier_awaited.send_replace(());
                Answer::Whether(self.has_applied(&wanted, CATCH_UP_MAX).await)
            }
            NodeRequest::Lives(server_run) => {
                Answer::Whether(server_run == sql::server_run(&sql::connect(&self.shared, "probe").await?).await?)
            }
            NodeRequest::Part(request) => self.answer_about_part(request).await?,
            NodeRequest::Waits(named) => Answer::Waits(self.waits(named).await?),
            NodeRequest::Deadlock(cycle) => {
                self.note_deadlock(cycle);
                return Ok(None);
            }
            NodeRequest::Load(counts) => {
                self.note_load(&counts);
                return Ok(None);
            }
            NodeRequest::Outcome(doubt) => Answer::Outcome(self.outcome(doubt).await?),
        }))
    }
}
