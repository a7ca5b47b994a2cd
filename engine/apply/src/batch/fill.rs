//! Finds values of rows that are written whole and that no journal here holds: asks the nodes that may have them.

use synapse_engine_change::Value;
use synapse_engine_identity::{ColumnId, NodeId, RowId, TxnId, VersionVector};
use synapse_engine_links::peer_rpc::ask_one;
use synapse_engine_local::error::AskError;
use synapse_engine_local::messages::{Answer, Request};
use synapse_engine_local::stream::lock;
use synapse_engine_plan::{MissingValues, Row, Table};
use synapse_engine_session::Texts;

use super::exact::ExactRound;
use super::failure::Failure;
use super::values::FromJournals;
use crate::applier::Applier;

impl Applier {
    /// Finds the values that no journal here holds. After a key change they are not taken from the row that this node
    /// has under the old key: it may be another one, from a local write that the key change had not seen. Returns the
    /// rows that exist nowhere any more. Whoever deleted such a row had seen the write because of which it exists here,
    /// and that delete is on its way.
    pub(super) async fn fill(
        &self,
        round: &ExactRound<'_, '_>,
        missing: &[MissingValues],
        fetched: &mut FromJournals,
    ) -> Result<Vec<RowId>, Failure> {
        let mut gone = Vec::new();
        for lack in missing {
            let mut columns = lack.unknown.clone();
            for (txn, more) in &lack.authors {
                if !fetched.has(*txn, lack.row)? {
                    columns.extend(more);
                }
            }
            let Some((table, row)) = round.batch.rows.get(&lack.row) else {
                continue;
            };
            if columns.is_empty() {
                continue;
            }
            let texts = match self.ask((lack.row, round), table, row, &columns).await? {
                Some(texts) => Some(texts),
                None => self.found(lack.row, &columns).await?,
            };
            match texts {
                Some(texts) => fetched.fill(lack.row, table.columns.len(), &columns, texts),
                None => gone.push(lack.row),
            }
        }
        Ok(gone)
    }

    /// Asks other nodes for the present values of a row. Later changes to them arrive by themselves. The first node
    /// that may have the row must answer; any other node that cannot be reached counts as not having it.
    async fn ask(
        &self,
        (id, round): (RowId, &ExactRound<'_, '_>),
        table: &Table,
        row: &Row<'_>,
        columns: &[ColumnId],
    ) -> Result<Option<Texts>, Failure> {
        let (holders, seen) = {
            let mut kernel = lock(&self.kernel);
            let mut seen = kernel.frontier().clone();
            seen.advance(round.span.origin, round.span.last);
            seen.advance(self.shared.me, kernel.stamper().state().captured);
            (kernel.holders(id), seen)
        };
        let me = self.shared.me.node;
        let first = holders.first.map(|origin| origin.node);
        let request = request((id, seen), table, row, columns);
        let moved = round.batch.left_behind.get(&id).map(|stamp| stamp.txn);
        if let Some(node) = first {
            let texts = self.texts(node, request.clone()).await;
            let texts = texts.map_err(|error| Failure::Unanswered(error.to_string()))?;
            if texts.is_some() || !holders.others && moved.is_none() {
                return Ok(texts);
            }
        }
        let others = self
            .shared
            .nodes()
            .into_iter()
            .filter(|node| *node != me && Some(*node) != first);
        if let Some(moved) = moved {
            return self
                .ask_for_moved(others, moved, request)
                .await
                .map_err(|error| Failure::Unanswered(error.to_string()));
        }
        for node in others {
            match self.texts(node, request.clone()).await {
                Ok(None) => {}
                Ok(texts) => return Ok(texts),
                Err(error) => tracing::warn!(%error, "cannot find all values of a row that comes back"),
            }
        }
        Ok(None)
    }

    /// Asks for a row that a key change has brought. On a node that has not applied it, the key belongs to another row. A
    /// node that cannot be reached may be the only one with the values.
    async fn ask_for_moved(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        moved: TxnId,
        request: Request,
    ) -> Result<Option<Texts>, AskError> {
        let mut outcome = Ok(None);
        for node in nodes {
            let asked = async {
                let wanted = VersionVector::from_iter([(moved.origin, moved.lsn)]);
                let answer = ask_one(&self.shared, node, Request::Applied { wanted, patience_ms: 0 }).await?;
                let Answer::Applied { applied, .. } = answer else {
                    return Err(AskError::unexpected_answer(node));
                };
                // It is asked in any case, because a node that is starting knows no position yet, and then refuses.
                let texts = self.texts(node, request.clone()).await?;
                Ok(texts.filter(|_| node == moved.origin.node || applied.covers(moved)))
            };
            match asked.await {
                Ok(None) => {}
                Ok(texts) => return Ok(texts),
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    async fn texts(&self, node: NodeId, request: Request) -> Result<Option<Texts>, AskError> {
        let Answer::RowTexts(texts) = ask_one(&self.shared, node, request).await? else {
            return Err(AskError::unexpected_answer(node));
        };
        Ok(texts)
    }

    /// The values of a row before the last of its known writes that has them, where whole old rows are sent. A changed
    /// policy may bring back a row that no longer exists anywhere.
    async fn found(&self, row: RowId, columns: &[ColumnId]) -> Result<Option<Texts>, Failure> {
        let known = lock(&self.kernel).registers_mut().known(row);
        let mut journals = FromJournals::new(&self.shared);
        for txn in known {
            journals.want(&self.shared, txn, row).await?;
            if let Some(found) = journals.written(txn, row)?.found {
                let text = |id: &ColumnId| match found[usize::from(id.0)] {
                    Value::Text(text) | Value::Binary(text) => Some(text.to_vec()),
                    Value::Null | Value::Unchanged => None,
                };
                return Ok(Some(columns.iter().map(text).collect()));
            }
        }
        Ok(None)
    }
}

fn request((id, seen): (RowId, VersionVector), table: &Table, row: &Row<'_>, columns: &[ColumnId]) -> Request {
    let text = |id: &ColumnId| match row[usize::from(id.0)] {
        Value::Text(bytes) => Some((table.at(*id).name.clone(), bytes.to_vec())),
        Value::Null | Value::Unchanged | Value::Binary(_) => None,
    };
    Request::RowTexts {
        schema: table.schema.clone(),
        table: table.name.clone(),
        key: table.key.iter().filter_map(text).collect(),
        columns: columns.iter().map(|id| table.at(*id).name.clone()).collect(),
        known: Some((id.key, seen)),
    }
}
