//! What lets a majority give the turn (decision 34): each node's notes of its peers' turns, in `synapse.ddl_turns`.

use std::collections::BTreeSet;
use std::time::Duration;

use synapse_engine_context::error::Error;
use synapse_engine_context::messages::Request;
use synapse_engine_context::schema::{Question, Reply, Turn};
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{NodeId, Origin, TxnId};
use synapse_engine_links::peer_rpc::ask_one;
use synapse_wal_retry::poll;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use crate::changes::{Changes, PAUSE};
use crate::obstacle;
use crate::turn::UNFIT_MAX;

/// A database that version 0.1.0 has set up lacks the table. Its node vouches for nobody.
const IS_CURRENT: &str = "SELECT WHERE to_regclass('synapse.ddl_turns') IS NOT NULL";
const ASKED: &str =
    "INSERT INTO synapse.ddl_turns AS t (origin) VALUES ($1) ON CONFLICT (origin) DO UPDATE SET asked = t.asked + 1";
const UNSETTLED: &str = "WITH new AS (INSERT INTO synapse.ddl_turns (origin) VALUES ($1) ON CONFLICT DO NOTHING RETURNING asked) \
    TABLE new UNION ALL SELECT asked FROM synapse.ddl_turns WHERE origin = $1 AND asked IS DISTINCT FROM settled";
const SETTLE: &str =
    "UPDATE synapse.ddl_turns SET settled = asked, last = $3 WHERE (origin, asked) = ($1, $2) RETURNING 1";
const VOUCH: &str = "SELECT last FROM synapse.ddl_turns WHERE origin = $1 AND asked = settled";
const LEAVE_OUT: &str = "WITH noted AS (UPDATE synapse.ddl_turns SET missed = CASE WHEN origin = ANY ($2) THEN $1::int8 END \
    WHERE missed IS NOT NULL OR origin = ANY ($2)) SELECT setval('synapse.ddl_missed', CASE WHEN $2 = '{}' THEN 0 ELSE $1 END)";
const LEFT_OUT: &str = "SELECT split_part(origin, ':', 1) FROM synapse.ddl_turns WHERE missed = $1";
/// How soon a new link is noticed.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Changes {
    async fn on_turns(&self, sql: &str, values: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>, Error> {
        let client = self.session().await?;
        if client.query_typed(IS_CURRENT, &[]).await?.is_empty() {
            return Ok(Vec::new());
        }
        Ok(client.query(sql, values).await?)
    }

    /// It is durable before the peer has its answer.
    pub(crate) async fn note_claim(&self, turn: Turn) -> Result<(), Error> {
        self.on_turns(ASKED, &[&turn.holder.to_string()]).await?;
        self.claimed.notify_one();
        Ok(())
    }

    pub(crate) async fn vouch(&self, origin: Origin) -> Result<Reply, Error> {
        let Some(row) = self.on_turns(VOUCH, &[&origin.to_string()]).await?.pop() else {
            let end = self.end_of_turns(origin).await?;
            return Ok(end.map_or_else(
                || Reply::Never(obstacle::unsettled(origin.node)),
                |end| Reply::Done(Some(end)),
            ));
        };
        let lsn = row.try_get::<_, i64>(0)?.cast_unsigned();
        Ok(Reply::Done(Some(TxnId {
            origin,
            lsn: synapse_wal_types::Lsn(lsn),
        })))
    }

    /// Tells the transaction, and a later run of the daemon, whom its turn leaves out.
    pub(crate) async fn leave_out(&self, turn: Turn, absent: &BTreeSet<NodeId>) -> Result<(), Error> {
        let members = self.shared.members();
        let origins = members.origins().filter(|it| absent.contains(&it.node));
        let origins = Vec::from_iter(origins.map(|it| it.to_string()));
        self.on_turns(LEAVE_OUT, &[&turn.xid, &origins]).await.map(drop)
    }

    /// The nodes that take part in a turn.
    pub(crate) async fn present(&self, turn: Turn) -> Result<BTreeSet<NodeId>, Error> {
        let (rows, mut nodes) = (self.on_turns(LEFT_OUT, &[&turn.xid]).await?, self.shared.nodes());
        nodes.retain(|node| rows.iter().all(|row| row.get::<_, &str>(0) != node.as_str()));
        Ok(nodes)
    }

    /// Whether a peer or its server has been down for longer than a restart takes.
    pub(crate) async fn is_away(&self, node: NodeId, since: Instant) -> bool {
        let asked = ask_one(&self.shared, node, Request::SchemaChange(Question::Shards));
        if node == self.shared.me.node || matches!(timeout(POLL_INTERVAL * 2, asked).await, Ok(Ok(_))) {
            return false;
        }
        self.notes().away.entry(node).or_insert(since).elapsed() > UNFIT_MAX
    }

    /// Settles the notes of the peers that answer. Returns when there may be more to do.
    pub(crate) async fn settle_turns(&self) -> Result<(), Error> {
        let (linked, mut is_settled) = (self.linked_members(), true);
        for origin in &linked {
            is_settled &= self.settle(*origin).await?;
        }
        if !is_settled {
            sleep(PAUSE).await;
        }
        while is_settled && timeout(POLL_INTERVAL, self.claimed.notified()).await.is_err() {
            is_settled = self.linked_members() == linked;
        }
        Ok(())
    }

    fn linked_members(&self) -> Vec<Origin> {
        let (members, takes_part) = (
            self.shared.members(),
            self.shared.schema.replicates() && self.is_member(),
        );
        let peers = self.shared.peers();
        let is_linked = |it: &Origin| takes_part && peers.get(&it.node).is_some_and(|peer| peer.link.is_some());
        members.origins().filter(is_linked).collect()
    }

    /// A peer that is still joining names no transaction. So nobody leaves it out while its copy is incomplete.
    async fn settle(&self, origin: Origin) -> Result<bool, Error> {
        let name = origin.to_string();
        let Some(row) = self.on_turns(UNSETTLED, &[&name]).await?.pop() else {
            return Ok(true);
        };
        let Reply::Done(Some(last)) = self.ask(origin.node, Question::Idle(None)).await else {
            return Ok(false);
        };
        let is_applied = || async {
            let kernel = self.shared.stream.kernel();
            kernel.is_some_and(|kernel| lock(&kernel).frontier().covers(last))
        };
        let applied = poll("a peer's last transaction", PAUSE / 10, is_applied);
        if last.origin != origin || timeout(POLL_INTERVAL, applied).await.is_err() {
            return Ok(false);
        }
        let (asked, lsn): (i64, i64) = (row.try_get(0)?, last.lsn.0.cast_signed());
        Ok(!self.on_turns(SETTLE, &[&name, &asked, &lsn]).await?.is_empty())
    }
}
