//! Takes the writer lease, and holds it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use synapse_engine_cluster::succession::{Seal, half, inheritance, majority};
use synapse_engine_cluster::{Command, Lease};
use synapse_engine_identity::{NodeId, Origin, VersionVector};
use synapse_shard_gate::Gate;
use tokio::time::{Instant, sleep, sleep_until};

use crate::messages::Question;
use crate::writer::GIVE_UP;
use crate::{Standing, Writer};

/// How often a node looks whether the writer has fallen silent.
const LOOK_EVERY: Duration = Duration::from_millis(25);
/// How long a node may take for an answer that needs its disk.
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);

impl Writer {
    pub(crate) async fn follow_lease(&self) {
        let (mut heard, mut resigned) = (Instant::now(), 0);
        loop {
            let mut states = self.membership.states();
            let lease = self.lease();
            let known = self.state().witness.epoch();
            match &lease {
                Some(lease)
                    if lease.holder == Some(self.shared.me)
                        && lease.epoch == known
                        && lease.epoch > resigned
                        && self.unable().is_none() =>
                {
                    // Within a term no id of a transaction is given out twice, so a restart needs a new one.
                    if self.shared.state().term.is_some_and(|term| term.epoch == lease.epoch) {
                        self.take_lease(Some(lease)).await;
                        sleep(LOOK_EVERY).await;
                        continue;
                    }
                    self.hold(lease.epoch).await;
                    // A handover chooses the successor itself.
                    drop(self.moving.lock().await);
                    // The others must not wait for the lease to run out. A later renewal could cross this message, so none follows.
                    resigned = lease.epoch;
                    self.gather::<()>(&Question::Resign, self.tick(), |_| false).await;
                }
                _ if !self.misses_writer() => heard = Instant::now(),
                _ if self.unfit().is_none() => self.campaign(lease.as_ref(), heard).await,
                _ => {}
            }
            tokio::select! {
                Some(Ok(())) = OptionFuture::from(states.as_mut().map(|states| states.changed())) => {}
                () = sleep(LOOK_EVERY) => {}
            }
        }
    }

    /// Logs once when a failover does not come.
    pub(crate) async fn watch_vacancy(&self) {
        let mut looks = 0;
        loop {
            sleep(self.config.failover_after).await;
            let is_vacant = self.lease().is_some() && self.status().is_some_and(|it| it.node.is_none());
            looks = if is_vacant { looks + 1 } else { 0 };
            if looks == GIVE_UP {
                tracing::warn!(
                    "this node hears of no writer; hint: the next one needs a majority of the members, see `synapsectl writer show`"
                );
            }
        }
    }

    pub(crate) fn misses_writer(&self) -> bool {
        let holder = self.lease().and_then(|lease| lease.holder);
        holder.is_none_or(|holder| {
            self.state()
                .witness
                .misses(holder.node, self.shared.stream.clock.monotonic())
        })
    }

    /// Takes the lease if a majority misses the writer too. One broken link moves nothing.
    async fn campaign(&self, lease: Option<&Lease>, heard: Instant) {
        let (me, members) = (self.shared.me, self.shared.members());
        let holder = lease.and_then(|lease| lease.holder);
        let agree = |answers: &BTreeMap<NodeId, Standing>| {
            answers.values().filter(|it| it.misses_writer).count() >= majority(members.count())
        };
        let all_but_holder = |answers: &BTreeMap<_, _>| {
            members
                .origins()
                .all(|it| Some(it) == holder || answers.contains_key(&it.node))
        };
        // A node that does not miss the writer yet may do so in a moment, so nobody waits for a holder that is not needed.
        let enough = |answers: &BTreeMap<_, _>| all_but_holder(answers) && answers.len() >= majority(members.count());
        let answers = self
            .gather(&Question::Standing, self.config.failover_after / 3, enough)
            .await;
        // The best one may not reach a majority itself.
        let is_next = self.best(&answers) == Some(me.node) || heard.elapsed() > self.config.failover_after;
        if agree(&answers) && is_next {
            self.take_lease(lease).await;
        }
    }

    async fn take_lease(&self, seen: Option<&Lease>) {
        if let Err(why) = self.give_lease(seen, self.shared.me).await {
            tracing::debug!(why, "this node has not got the writer lease");
        }
    }

    /// The leader of the metadata log comes last: if it fails as the writer, a failover has to wait for an election.
    pub(crate) fn best(&self, nodes: &BTreeMap<NodeId, Standing>) -> Option<NodeId> {
        let leader = self.membership.leader().map(|leader| leader.node);
        let fit = nodes.iter().filter(|(_, it)| it.unfit.is_none() && !it.writes);
        fit.map(|(node, _)| *node).min_by_key(|node| Some(*node) == leader)
    }

    pub(crate) async fn give_lease(&self, seen: Option<&Lease>, to: Origin) -> Result<(), String> {
        let take = Command::TakeLease {
            lease: self.lease_name.clone(),
            by: to,
            seen: seen.map(|lease| (lease.epoch, lease.renewals)),
            valid_ms: u32::try_from(self.config.failover_after.as_millis()).unwrap_or(u32::MAX),
        };
        self.membership.agree(take).await
    }

    /// Is the writer for as long as it can.
    async fn hold(&self, epoch: u64) {
        let gate = Gate::new(rand::random(), self.server_run());
        gate.hold_until(Instant::now());
        let why = tokio::select! {
            why = self.renew(epoch, &gate) => why,
            why = self.write(epoch, &gate) => why,
        };
        gate.shut();
        let mut state = self.state();
        (state.term, state.delayed) = (None, None);
        self.notify();
        let why = if state.witness.epoch() > epoch {
            "another node has the lease"
        } else {
            &why
        };
        tracing::info!(epoch, why, "this node is no longer the writer");
    }

    async fn renew(&self, epoch: u64, gate: &Gate) -> String {
        let (valid, mut renewed) = (self.config.failover_after, Instant::now());
        loop {
            let (asked, needed) = (Instant::now(), half(self.shared.members().count()));
            if let Some(why) = self.unable() {
                return why;
            }
            if self.state().witness.epoch() > epoch || renewed.elapsed() > valid * GIVE_UP {
                return "it could not renew the lease".to_owned();
            }
            // Each peer has to hear it, also where this node alone would be enough.
            let enough = |granted: &BTreeMap<_, ()>| granted.len() >= needed.max(2);
            let patience = if needed > 1 { valid / 2 } else { self.tick() };
            if !self.is_silent()
                && self
                    .gather(&Question::Renew { epoch, valid }, patience, enough)
                    .await
                    .len()
                    >= needed
            {
                gate.hold_until(asked + valid * 2 / 3);
                renewed = asked;
            }
            sleep_until(asked + self.tick()).await;
        }
    }

    async fn write(&self, epoch: u64, gate: &Arc<Gate>) -> String {
        let began = Instant::now();
        let inherited = loop {
            match self.inherit(epoch).await {
                Ok(inherited) => break inherited,
                Err(why) if began.elapsed() > PATIENCE && self.unfit().is_some() => return why,
                Err(why) => self.state().delayed = Some(why),
            }
            sleep(LOOK_EVERY).await;
        };
        let applied = self.applied();
        {
            let mut state = self.state();
            let server_run = |gate: &Arc<Gate>| gate.state().map(|it| it.server_run);
            // A crash of the server may have taken back what was applied.
            if state.witness.epoch() != epoch
                || state.general.as_ref().and_then(server_run) != server_run(gate)
                || !applied.covers_all(&inherited)
            {
                return "its server was lost".to_owned();
            }
            (state.term, state.inherited, state.delayed) = (Some(Arc::clone(gate)), applied, None);
        }
        self.notify();
        tracing::info!(
            epoch,
            caught_up_ms = began.elapsed().as_millis(),
            "this node is the writer"
        );
        // The others cannot apply what follows without it, and would ask for it only seconds later.
        let tell = async {
            self.gather::<()>(&Question::CatchUp(inherited), PATIENCE, |_| false)
                .await;
            std::future::pending().await
        };
        tokio::select! {
            () = tell => {}
            () = gate.until_shut() => {}
        }
        self.unable().unwrap_or_else(|| "it is drained".to_owned())
    }

    /// Seals a majority, and applies all that they hold.
    async fn inherit(&self, epoch: u64) -> Result<VersionVector, String> {
        let members = self.shared.members().count();
        let enough = |seals: &BTreeMap<NodeId, Seal>| inheritance(seals, members).is_some();
        let seal = Question::Seal { epoch };
        let mut seals = self
            .gather(&seal, PATIENCE, |seals| seals.len() >= majority(members))
            .await;
        if !enough(&seals) {
            // A grant still runs. Its holder may answer sooner than it ends.
            seals.extend(self.gather(&seal, self.config.failover_after / 5, enough).await);
        }
        let mut wanted = inheritance(&seals, members).ok_or("it waits for a majority to leave the last writer")?;
        for peer in self
            .shared
            .members()
            .origins()
            .filter(|peer| *peer != self.shared.me && seals.contains_key(&peer.node))
        {
            if let Err(error) = self.inherit_passwords(peer).await {
                tracing::debug!(%peer, %error, "cannot look for newer passwords");
            }
        }
        for (node, seal) in &seals {
            self.catch_up(*node, &seal.holds).await?;
        }
        wanted.join(&self.holds());
        let has_term = self.begin_term(epoch, &wanted).await?;
        if !self.has_applied(&wanted, PATIENCE).await {
            return Err("it has not applied all that the others hold".to_owned());
        }
        if has_term {
            self.mark_commits(epoch).await.map_err(|error| error.to_string())?;
        }
        Ok(wanted)
    }
}
