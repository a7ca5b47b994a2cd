//! Raises fences for a peer's turn. The replay of its change lowers them. If none comes, that is done here.

use std::time::Duration;

use synapse_engine_context::error::Error;
use synapse_engine_context::parts;
use synapse_engine_context::schema::{Fenced, Question, Reply, Turn};
use synapse_engine_context::stream::lock;
use synapse_engine_identity::TxnId;
use synapse_wal_retry::poll;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::changes::{Changes, PAUSE, is_installed};
use crate::gates::{Gates, Spare};
use crate::obstacle;

/// For how long applications wait at the gates for a change that does not come.
const STALLED_MAX: Duration = Duration::from_secs(3);
/// How often a disabled fence is dropped while a long reader is in the way. Each attempt holds others up for a moment.
const DROP_INTERVAL: Duration = Duration::from_secs(5);
/// The oldest transaction that uses one of some tables.
const USER: &str = "SELECT l.relation::regclass::text, coalesce('process ' || l.pid, 'a prepared transaction') \
     FROM pg_locks l JOIN pg_database d ON d.oid = l.database AND d.datname = current_database() LEFT JOIN pg_stat_activity a USING (pid) \
    WHERE l.relation = ANY ($1) AND l.granted AND a.application_name IS DISTINCT FROM 'synapsed gate' ORDER BY a.xact_start NULLS FIRST LIMIT 1";

/// The fences of this node. All belong to one turn.
#[derive(Debug, Default)]
pub(crate) struct Fences {
    /// Locked while fences are raised or lowered.
    raised: Mutex<Option<(Turn, Gates)>>,
    spare: Spare,
}

impl Fences {
    /// Applications stop waiting. Those that read go on, and those that write meet the fence.
    pub(crate) async fn open_gates(&self) {
        if let Some((_, gates)) = &mut *self.raised.lock().await {
            *gates = Gates::default();
        }
    }
}

async fn stored_turn(client: &Client) -> Result<Option<Turn>, Error> {
    let row = client
        .query_opt("SELECT turn FROM synapse.fences() WHERE raised LIMIT 1", &[])
        .await?;
    row.map(|row| row.try_get::<_, &str>(0)?.parse()).transpose()
}

impl Changes {
    pub(crate) async fn fence(&self, turn: Turn, tables: &[Fenced]) -> Result<Reply, Error> {
        let (me, client) = (self.shared.me.node, self.session().await?);
        let mut raised = self.fences.raised.lock().await;
        let earlier = stored_turn(&client).await?.or(raised.as_ref().map(|(turn, _)| *turn));
        self.shared.schema.fenced.notify_one();
        if let Some(earlier) = earlier.filter(|earlier| *earlier != turn) {
            return Ok(Reply::Later(obstacle::taken(Some(earlier.holder.node))));
        }
        let mut found = Vec::new();
        for table in tables {
            match client
                .query_one("SELECT to_regclass($1)::oid", &[&table.name])
                .await?
                .try_get(0)?
            {
                Some(oid) => found.push((oid, table.readers)),
                None => return Ok(Reply::Never(obstacle::no_table(me, &table.name))),
            }
        }
        let oids: Vec<u32> = found.iter().map(|(oid, _)| *oid).collect();
        let (_, gates) = raised.get_or_insert_with(|| (turn, Gates::default()));
        if gates.shut(&self.shared, &self.fences.spare, &found).await? {
            let sql = "SELECT synapse.raise_fences($1, $2, $3)";
            match client
                .execute(sql, &[&oids, &turn.holder.node.as_str(), &turn.to_string()])
                .await
            {
                Ok(_) => return self.last_transaction().await,
                Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(match client.query_opt(USER, &[&oids]).await? {
            Some(row) => Reply::Never(obstacle::busy(me, row.try_get(0)?, row.try_get(1)?)),
            None => Reply::Later(obstacle::behind(me)),
        })
    }

    /// Sees one turn's fences to their end, or waits for the next ones.
    pub(crate) async fn lower_fences(&self) -> Result<(), Error> {
        if let Some(turn) = self.fenced_turn().await? {
            let ended = self.await_outcome(turn).await;
            let mut raised = self.fences.raised.lock().await;
            // The gates open after the fences are down, or after a failure.
            let _gates = raised.take();
            ended?;
            self.drop_fences().await?;
            let mut notes = self.notes();
            (notes.fenced, notes.stuck) = (None, None);
            return Ok(());
        }
        let raised = self.fences.raised.lock().await;
        let again = raised.is_none() && self.drop_fences().await?;
        drop(raised);
        while timeout(DROP_INTERVAL, self.shared.schema.fenced.notified())
            .await
            .is_err()
        {
            self.fences.spare.close();
            if again {
                break;
            }
        }
        Ok(())
    }

    async fn fenced_turn(&self) -> Result<Option<Turn>, Error> {
        let (client, mut raised) = (self.session().await?, self.fences.raised.lock().await);
        if raised.is_none() && is_installed(&client).await? {
            *raised = stored_turn(&client).await?.map(|turn| (turn, Gates::default()));
        }
        let Some((turn, _)) = &*raised else {
            self.notes().fenced = None;
            return Ok(None);
        };
        let sql = "SELECT coalesce(min(relation::text), 'a table') FROM synapse.fences() WHERE raised";
        let table: String = client.query_one(sql, &[]).await?.try_get(0)?;
        let what = format!("{table} is fenced for a schema change of {}", turn.holder.node);
        self.notes().fenced = Some((Instant::now(), what));
        Ok(Some(*turn))
    }

    /// Returns whether there were any.
    async fn drop_fences(&self) -> Result<bool, Error> {
        let client = self.session().await?;
        let any = is_installed(&client).await?
            && client
                .query_opt("SELECT FROM synapse.fences() LIMIT 1", &[])
                .await?
                .is_some();
        if any {
            client.batch_execute("SELECT synapse.lower_fences()").await?;
        }
        Ok(any)
    }

    /// The holder's last transaction, once that of the turn has ended. A former writer's record may tell that without it.
    async fn ask_for_end(&self, turn: Turn) -> Result<Option<TxnId>, Error> {
        let node = turn.holder.node;
        let told = async {
            loop {
                match self.ask_patiently(node, Question::Over(turn)).await {
                    Reply::Done(last) => return last,
                    Reply::Later(obstacle) if obstacle == obstacle::behind(node) => {}
                    Reply::Later(_) | Reply::Never(_) | Reply::Working | Reply::Joining | Reply::Able { .. } => {
                        sleep(PAUSE).await;
                        return None;
                    }
                }
            }
        };
        let recorded = poll("the end of a peer's schema change", PAUSE, || self.recorded_end(turn));
        tokio::select! {
            last = told => Ok(last),
            recorded = recorded => recorded.map(|_| None),
        }
    }

    /// Returns when the turn's transaction has ended, and is applied here if it has committed. No timeout ends this: a
    /// silent node may have committed.
    async fn await_outcome(&self, turn: Turn) -> Result<(), Error> {
        let (node, mut last, mut stalled) = (turn.holder.node, None::<TxnId>, None::<Instant>);
        let mut wakeup = self.shared.applier_wakeup.subscribe();
        loop {
            wakeup.mark_unchanged();
            if last.is_none() && turn.holder != self.shared.me {
                last = self.ask_for_end(turn).await?;
            }
            let recorded = self.recorded_end(turn).await?;
            let is_removed = self.shared.stream.kernel().is_some_and(|kernel| {
                let kernel = lock(&kernel);
                let removed = self.shared.members_are_agreed() && !kernel.stability().members().contains(turn.holder);
                removed && kernel.stability().is_complete()
            });
            let is_applied = last.into_iter().chain(recorded).any(|it| self.shared.has_applied(it));
            if is_applied || is_removed || turn.holder == self.shared.me {
                if !parts::stores_carried(&*self.session().await?).await? {
                    return Ok(());
                }
                // The writer may make that change again, and must not queue at a gate.
                self.fences.open_gates().await;
                self.notes().stuck = (stalled.get_or_insert_with(Instant::now).elapsed() > STALLED_MAX)
                    .then(|| "a change of all cells has not ended; hint: `synapsectl cell settle` shows it".to_owned());
                sleep(PAUSE / 5).await;
                continue;
            }
            let comes = self.shared.peers().get(&node).is_some_and(|peer| {
                peer.link.is_some()
                    && peer.stop.is_none()
                    && peer.waits_for.is_none()
                    && !peer.beat.as_ref().is_some_and(|(beat, _)| beat.held)
            });
            if last.is_some() && comes {
                (stalled, self.notes().stuck) = (None, None);
            } else if stalled.get_or_insert_with(Instant::now).elapsed() > STALLED_MAX {
                self.fences.open_gates().await;
                // A peer may have passed the change on, or an operator has lowered the fences.
                if stored_turn(&*self.session().await?).await?.is_none() {
                    return Ok(());
                }
                self.notes().stuck = Some(match last.or(recorded) {
                    Some(_) => format!("the change is not applied here yet; hint: fix or resume the link from {node}"),
                    None => format!(
                        "{node} does not say whether it has committed; hint: bring {node} back, or `synapsectl node remove {node}`"
                    ),
                });
                sleep(PAUSE).await;
            }
            // Woken or not, the loop looks again.
            let _ = timeout(PAUSE, wakeup.changed()).await;
        }
    }
}
