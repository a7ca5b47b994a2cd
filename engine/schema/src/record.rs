//! Keeps this node's [`TurnRecord`] in the metadata log, by which its turn can end without it. `setup/sql/ddl/term.sql` is the
//! server's side.

use std::sync::Arc;

use synapse_engine_cluster::{State, TurnCommit, TurnRecord};
use synapse_engine_context::captured;
use synapse_engine_context::error::Error;
use synapse_engine_context::schema::{Obstacle, Turn};
use synapse_engine_identity::{Origin, TxnId};
use tokio::time::sleep;
use tokio_postgres::types::Type;

use crate::answer::until_ended;
use crate::changes::{Changes, PAUSE};
use crate::obstacle;
use crate::serve::Wanted;

/// The schema of version 0.2.0 lacks the sequence. Its transactions would not ask to commit.
const ASKS: &str = "SELECT WHERE to_regclass('synapse.ddl_recorded') IS NOT NULL";
const RECORDED: &str = "SELECT setval('synapse.ddl_recorded', $1)";

impl Changes {
    fn own_record(&self) -> Option<TurnRecord> {
        self.membership.state()?.turn_of(self.shared.me)
    }

    async fn put(&self, record: Option<&TurnRecord>) -> Result<Arc<State>, Error> {
        let (name, text) = (TurnRecord::name(self.shared.me.node), record.map(TurnRecord::text));
        self.membership.put(&name, text.as_deref()).await?;
        self.membership.latest().await
    }

    /// The term in which a new turn is to be recorded. A node that has none first withdraws its last record, because peers take
    /// that for its last turn.
    pub(crate) async fn term_for_turn(&self) -> Result<Option<u64>, Error> {
        let agreed = self.membership.state().unwrap_or_default();
        let term = agreed
            .terms(self.shared.cell())
            .open()
            .filter(|it| it.writer == self.shared.me);
        if let Some(term) = term
            && !self.session().await?.query_typed(ASKS, &[]).await?.is_empty()
        {
            return Ok(Some(term.epoch));
        }
        if self.own_record().is_some() {
            self.end_record().await?;
            let _recording = self.recording.lock().await;
            self.put(None).await?;
        }
        Ok(None)
    }

    /// A majority has applied this node's earlier turns by now.
    pub(crate) async fn record(&self, Turn { holder, xid }: Turn, epoch: u64) -> Result<(), Error> {
        let _recording = self.recording.lock().await;
        self.session()
            .await?
            .execute_typed(RECORDED, &[(&xid, Type::INT8)])
            .await?;
        let record = TurnRecord {
            holder,
            xid,
            epoch,
            commit: None,
        };
        self.put(Some(&record)).await.map(drop)
    }

    pub(crate) async fn ask_to_commit(&self, wanted: &Wanted) -> Result<(), Obstacle> {
        let (me, cell) = (self.shared.me, self.shared.cell());
        let asked = async {
            let (_recording, agreed) = (self.recording.lock().await, self.membership.latest().await?);
            let is_open = |it: &TurnRecord| it.xid == wanted.turn.xid && it.may_commit(agreed.terms(cell));
            let Some(mut record) = agreed.turn_of(me).filter(is_open) else {
                return Ok(false);
            };
            record.commit = Some(TurnCommit {
                tables: wanted.tables.iter().map(|it| it.name.clone()).collect(),
                after: self.shared.logs.own()?.end(),
                last: None,
            });
            let agreed = self.put(Some(&record)).await?;
            Ok::<_, Error>(record.may_commit(agreed.terms(cell)))
        };
        let may_commit = asked.await;
        self.asked_to_commit.notify_one();
        match may_commit {
            Ok(true) => Ok(()),
            Ok(false) => Err(obstacle::term_ended(me.node)),
            Err(error) => Err(obstacle::unfit(me.node, &error.to_string())),
        }
    }

    /// Notes the end of each turn that has asked to commit. Returns when there may be more to do.
    pub(crate) async fn end_records(&self) -> Result<(), Error> {
        self.end_record().await?;
        tokio::select! {
            () = self.asked_to_commit.notified() => {}
            () = sleep(PAUSE * 4) => {}
        }
        Ok(())
    }

    async fn end_record(&self) -> Result<(), Error> {
        let is_due = |it: &TurnRecord| it.commit.as_ref().is_some_and(|it| it.last.is_none());
        let Some(TurnRecord { xid, .. }) = self.own_record().filter(is_due) else {
            return Ok(());
        };
        let client = self.session().await?;
        until_ended(&client, xid).await?;
        let last = captured::last(&self.shared, &client).await?;
        if self.shared.config.endpoint.is_some() {
            let mut quorum = self.shared.stream.quorum.subscribe();
            let durable = quorum.wait_for(|it| it.durable >= last).await.map(drop);
            durable.map_err(|_| Error::Stopping)?;
        }
        let _recording = self.recording.lock().await;
        let record = self.membership.latest().await?.turn_of(self.shared.me);
        if let Some(mut record) = record.filter(|it| it.xid == xid && is_due(it)) {
            record.commit.iter_mut().for_each(|it| it.last = Some(last));
            self.put(Some(&record)).await?;
        }
        Ok(())
    }

    /// The transaction after which a former writer's turn is over, as far as this node has heard.
    pub(crate) async fn recorded_end(&self, turn: Turn) -> Result<Option<TxnId>, Error> {
        let agreed = self.membership.state().unwrap_or_default();
        match agreed.turn_of(turn.holder).filter(|it| it.xid == turn.xid) {
            Some(record) => self.shared.end_of_turn(&agreed, &record).await,
            None => Ok(None),
        }
    }

    /// The same for all turns of a former writer.
    pub(crate) async fn end_of_turns(&self, holder: Origin) -> Result<Option<TxnId>, Error> {
        if self.membership.state().and_then(|it| it.turn_of(holder)).is_none() {
            return Ok(None);
        }
        let agreed = self.membership.latest().await?;
        match agreed.turn_of(holder) {
            Some(record) => self.shared.end_of_turn(&agreed, &record).await,
            None => Ok(None),
        }
    }
}
