//! Answers the questions of other nodes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::Serialize;
use synapse_engine_cluster::succession::Seal;
use synapse_engine_identity::{Origin, TxnId, VersionVector};
use synapse_engine_journal::Log;
use synapse_engine_local::error::Error;
use synapse_engine_local::messages::{decode, encode};
use synapse_engine_local::server::Phase;
use synapse_engine_local::shared::UNPOISONED;
use synapse_engine_membership::WriterAnswers;
use synapse_wal_types::Lsn;
use tokio::time::timeout;

use crate::lease::PATIENCE;
use crate::messages::Question;
use crate::writer::after;
use crate::{Standing, Writer};

/// How long an answer waits for a position. The asker asks again.
const POLL: Duration = Duration::from_secs(1);

impl WriterAnswers for Writer {
    fn answer(self: Arc<Self>, from: Origin, question: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>> {
        Box::pin(async move {
            self.witness(from, decode(&question).map_err(|_| "it runs an older program")?)
                .await
        })
    }
}

impl Writer {
    /// The future is boxed because some answers ask other nodes.
    pub(crate) fn witness(&self, from: Origin, question: Question) -> BoxFuture<'_, Result<Vec<u8>, String>> {
        Box::pin(async move {
            if !self.shared.members().contains(from) {
                return Err(format!("{from} is no member"));
            }
            self.lease();
            Ok(match question {
                Question::Standing => self.with_epoch(self.standing()),
                Question::Renew { epoch, valid } => {
                    self.learn(epoch);
                    self.state().witness.renew(from.node, epoch, after(&self.shared, valid));
                    self.with_epoch(())
                }
                Question::Resign => {
                    self.state().witness.resign(from.node);
                    self.with_epoch(())
                }
                Question::Seal { epoch } => self.with_epoch(self.seal(epoch).await?),
                Question::Hold { server_run, until } => {
                    self.vouch(from, server_run, until);
                    self.with_epoch(
                        self.make_durable(from, until)
                            .await
                            .map_err(|error| error.to_string())?,
                    )
                }
                Question::Certain(writer) => self.with_epoch(self.certain(writer)),
                Question::Keep(txn) => self.with_epoch(self.keep(from, txn).await?),
                Question::Applied(until, certain) => {
                    self.shared.hear_certain(from, certain);
                    self.has_applied(&VersionVector::from_iter([(from, until)]), POLL).await;
                    self.with_epoch(self.applied().get(from))
                }
                Question::CatchUp(wanted) => {
                    self.catch_up(from.node, &wanted).await?;
                    self.take_passwords(from).await;
                    if !self.has_applied(&wanted, PATIENCE).await {
                        return Err(format!("{} is too far behind", self.shared.me.node));
                    }
                    self.with_epoch(())
                }
                Question::Move(wanted) => self.with_epoch(self.hand_over(wanted).await?),
                Question::DatedPasswords if self.is_silent() || self.shared.config.endpoint.is_none() => {
                    return Err("it has no passwords to give".to_owned());
                }
                Question::DatedPasswords => self.with_epoch(self.passwords().await.map_err(|error| error.to_string())?),
                Question::Profile(known) => {
                    self.with_epoch(self.profile_unless(known).await.map_err(|error| error.to_string())?)
                }
                Question::Passwords(known) => {
                    self.with_epoch(self.passwords_unless(known).await.map_err(|error| error.to_string())?)
                }
            })
        })
    }

    /// The epoch is read last: a position that came after a seal travels with the seal's epoch.
    fn with_epoch(&self, answer: impl Serialize) -> Vec<u8> {
        encode(&(self.state().witness.epoch(), answer)).into()
    }

    pub(crate) fn standing(&self) -> Standing {
        let writes = self.state().term.is_some();
        Standing {
            writes,
            unfit: self.unfit(),
            misses_writer: self.misses_writer(),
            connections: self.gates().iter().map(|gate| *gate.connections().borrow()).sum(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pg_version: self.shared.server.version.lock().expect(UNPOISONED).clone(),
        }
    }

    async fn seal(&self, epoch: u64) -> Result<Seal, String> {
        self.learn(epoch);
        // A node that is still being copied has shipped nothing of its own.
        let has_stream = self.shared.state().join.streams();
        if has_stream && self.shared.server.phase() != Phase::Streaming && !self.state().has_streamed {
            return Err("it has not read its own stream yet".to_owned());
        }
        let mut states = self.membership.states().ok_or("its metadata log is not open")?;
        let knows = states.wait_for(|state| state.lease(&self.lease_name).is_some_and(|lease| lease.epoch >= epoch));
        if !matches!(timeout(POLL, knows).await, Ok(Ok(_))) {
            return Err("its metadata log is behind".to_owned());
        }
        self.membership.remember().await?;
        let holds = self.holds();
        Ok(self.state().witness.seal(holds, self.shared.stream.clock.monotonic()))
    }

    fn vouch(&self, origin: Origin, server_run: u64, until: Lsn) {
        let mut state = self.state();
        let vouched = state.vouched.entry(origin).or_default();
        if until >= vouched.1 {
            *vouched = (server_run, until);
        }
    }

    async fn keep(&self, from: Origin, TxnId { origin, lsn }: TxnId) -> Result<(), String> {
        self.catch_up(from.node, &VersionVector::from_iter([(origin, lsn)]))
            .await?;
        // This node's own server has flushed all that a peer can have of it.
        let kept = origin == self.shared.me
            || self
                .make_durable(origin, lsn)
                .await
                .map_err(|error| error.to_string())?
                >= lsn;
        kept.then_some(())
            .ok_or_else(|| format!("it lacks transactions of {}", origin.node))
    }

    async fn make_durable(&self, origin: Origin, until: Lsn) -> Result<Lsn, Error> {
        let logs = &self.shared.logs;
        let (log, mut grown) = (logs.journal.log(origin)?, logs.growth.of(origin));
        let arrived = timeout(POLL, async {
            while log.end() < until && grown.changed().await.is_ok() {}
        })
        .await;
        let _syncing = self.syncing.lock().await;
        if arrived.is_err() || log.durable() >= until {
            return Ok(log.durable());
        }
        // The syncer tells the other tasks in its next round. They would delay the answer.
        let sync = if self.is_synchronous() {
            Log::sync_often
        } else {
            Log::sync
        };
        Ok(tokio::task::block_in_place(|| sync(&log))?)
    }
}
