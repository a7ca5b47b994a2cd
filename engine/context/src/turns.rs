//! What this node can tell of a former writer's turn without that node. [`TurnRecord`] has the laws.

use synapse_engine_cluster::{State, TurnRecord};
use synapse_engine_identity::TxnId;
use synapse_engine_journal::Log;
use synapse_wal_types::Lsn;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::schema::Turn;
use crate::shared::Shared;
use crate::stream::lock;

const RAISE: &str = "SELECT synapse.raise_fences(ARRAY(SELECT to_regclass(unnest($1))::oid), $2, $3)";

impl Shared {
    /// Once a turn's term has ended: the transaction of its node after which it is over.
    pub async fn end_of_turn(&self, agreed: &State, record: &TurnRecord) -> Result<Option<TxnId>, Error> {
        let (origin, terms) = (record.holder, agreed.terms(self.cell()));
        let lsn = match (record.end(terms), &record.commit, self.logs.journal.existing(origin)) {
            // Its node was lost after the commit, and before it could say so.
            (None, Some(commit), Some(log)) if !record.may_commit(terms) => {
                let (xid, after) = (record.xid, commit.after);
                let found = tokio::task::spawn_blocking(move || find(&log, xid, after)).await;
                found.map_err(|_| Error::Stopping)??
            }
            (end, ..) => end,
        };
        Ok(lsn.map(|lsn| TxnId { origin, lsn }))
    }

    /// The turns of other members that have asked to commit, and whose outcome is not applied here.
    pub async fn late_turns(&self, agreed: &State) -> Result<Vec<TurnRecord>, Error> {
        let (members, mut late) = (self.members(), Vec::new());
        let others = members.origins().chain(members.removed()).filter(|it| *it != self.me);
        for record in Vec::from_iter(others.filter_map(|it| agreed.turn_of(it))) {
            if record.commit.is_some()
                && !self
                    .end_of_turn(agreed, &record)
                    .await?
                    .is_some_and(|it| self.has_applied(it))
            {
                late.push(record);
            }
        }
        Ok(late)
    }

    /// Whether a query here sees this transaction of a peer.
    pub fn has_applied(&self, txn: TxnId) -> bool {
        self.stream.kernel().is_some_and(|it| lock(&it).frontier().covers(txn))
    }

    /// Refuses the writes of applications to these tables until the turn is over.
    pub async fn fence(&self, client: &Client, turn: Turn, tables: &[String]) -> Result<(), Error> {
        let (node, name) = (turn.holder.node, turn.to_string());
        let node = node.as_str();
        let parameters = [
            (&tables as _, Type::TEXT_ARRAY),
            (&node as _, Type::TEXT),
            (&name as _, Type::TEXT),
        ];
        client.execute_typed(RAISE, &parameters).await?;
        self.schema.fenced.notify_one();
        Ok(())
    }
}

fn find(log: &Log, xid: i64, after: Lsn) -> Result<Option<Lsn>, Error> {
    let mut reader = log.read_after(after.max(log.begin()))?;
    while let Some(block) = reader.next_block()? {
        let mut transactions = block.decode()?.transactions.into_iter();
        if let Some(found) = transactions.find(|it| it.lsn > after && i64::from(it.xid.0) == xid) {
            return Ok(Some(found.lsn));
        }
    }
    Ok(None)
}
