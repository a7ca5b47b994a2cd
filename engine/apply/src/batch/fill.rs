//! Finds values of rows that are written whole and that no journal here holds: asks the nodes that may have them.

use synapse_engine_context::error::AskError;
use synapse_engine_context::messages::{self, Answer, Request, RowBefore};
use synapse_engine_context::stream::lock;
use synapse_engine_identity::{ColumnId, NodeId, RowId, TxnId, VersionVector};
use synapse_engine_links::peer_rpc::ask_one;
use synapse_engine_plan::search::{Before, KeyChanges, Next, Question, Reply, Search, seen_by};
use synapse_engine_plan::{MissingValues, Row, Table};
use synapse_engine_statements::{Texts, texts_of};
use tokio::sync::OnceCell;

use super::exact::ExactRound;
use super::failure::Failure;
use super::values::FromJournals;
use crate::applier::{Applier, Fitting};
use crate::columns::{key_texts, names, shape};

/// Columns of a row.
#[derive(Clone, Copy)]
struct Wanted<'w> {
    row: RowId,
    table: &'w Table,
    key: &'w Row<'w>,
    columns: &'w [ColumnId],
}

/// The key changes of the batch's first transaction. It may be large, so it is read only when they are needed.
#[derive(Clone, Copy)]
struct FirstOfBatch<'k, 'j> {
    journal: &'j OnceCell<FromJournals>,
    key_changes: &'k OnceCell<KeyChanges<'j>>,
}

impl<'k, 'j> FirstOfBatch<'k, 'j> {
    async fn read(self, applier: &Applier, txn: TxnId) -> Result<&'k KeyChanges<'j>, Failure> {
        let journal = self.journal.get_or_try_init(|| async {
            let mut journal = FromJournals::new(&applier.shared);
            journal.read(&applier.shared, txn).await.map(|()| journal)
        });
        let journal = journal.await?;
        let follow = || {
            let mut key_changes = KeyChanges::default();
            for (block, at) in journal.pieces(txn) {
                for change in block.changes_of(*at) {
                    key_changes.take(&Fitting(journal.tables()), change)?;
                }
            }
            Ok(key_changes)
        };
        self.key_changes.get_or_try_init(|| async { follow() }).await
    }
}

/// Values, or the answer that has none.
type Told = Result<Texts, Reply>;

impl Applier {
    /// Finds the values that no journal here holds. Returns the rows that exist nowhere any more.
    pub(super) async fn fill(
        &self,
        round: &ExactRound<'_, '_>,
        missing: &[MissingValues],
        fetched: &mut FromJournals,
    ) -> Result<Vec<RowId>, Failure> {
        let (journal, key_changes) = (OnceCell::new(), OnceCell::new());
        let first = FirstOfBatch {
            journal: &journal,
            key_changes: &key_changes,
        };
        let mut gone = Vec::new();
        for lack in missing {
            let mut columns = lack.unknown.clone();
            for (txn, more) in &lack.authors {
                if !fetched.has(*txn, lack.row)? {
                    columns.extend(more);
                }
            }
            let Some((table, key)) = round.batch.rows.get(&lack.row) else {
                continue;
            };
            if columns.is_empty() {
                continue;
            }
            let wanted = Wanted {
                row: lack.row,
                table,
                key,
                columns: &columns,
            };
            let texts = match self.search(round, wanted, first).await? {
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

    /// Asks nodes until one has the values. Later changes to them arrive by themselves.
    async fn search(
        &self,
        round: &ExactRound<'_, '_>,
        wanted: Wanted<'_>,
        first: FirstOfBatch<'_, '_>,
    ) -> Result<Option<Texts>, Failure> {
        let moved = round.batch.left_behind.get(&wanted.row);
        let nodes: Vec<NodeId> = self.shared.nodes().into_iter().collect();
        let (mut search, seen, seen_before) = {
            let mut kernel = lock(&self.kernel);
            let mut seen = kernel.frontier().clone();
            seen.advance(round.span.origin, round.span.last);
            seen.advance(self.shared.me, kernel.stamper().state().captured);
            let search = Search::new(&mut kernel, &nodes, wanted.row, moved.map(|stamp| stamp.txn));
            (
                search,
                seen,
                round.txns.first().map(|first| seen_by(&kernel, &first.stamp())),
            )
        };
        let mut silent = None;
        loop {
            let (node, question) = match search.next() {
                Next::Ask(node, question) => (node, question),
                Next::Unanswered => {
                    let why = silent.unwrap_or_else(|| "earlier transactions have to be applied first".to_owned());
                    return Err(Failure::Unanswered(why));
                }
                end @ (Next::Gone | Next::Lost) => {
                    warn_of(end, wanted, round, silent);
                    return Ok(None);
                }
            };
            let told = match (question, &seen_before) {
                (Question::Row, _) => self.texts(node, wanted.request(&seen)).await,
                (Question::RowAfter(moved), _) => self.after(node, moved, wanted.request(&seen)).await,
                // Rows from before a schema change have other columns, and their table is locked here.
                (Question::RowBefore(_), _) if self.unchanged_keys.is_some() => Ok(Err(Reply::No)),
                (Question::RowBefore(write), Some(seen)) if write.lsn == round.span.first => {
                    match first.read(self, write).await?.before(wanted.row) {
                        Some(before) => self.before(node, wanted, before, (write, seen)).await,
                        None => Ok(Err(Reply::No)),
                    }
                }
                (Question::RowBefore(_), _) => Ok(Err(Reply::Silent)),
                (Question::InDoubt, _) => self.texts(node, Request::InDoubt).await,
            };
            match told {
                Ok(Ok(texts)) => return Ok(Some(texts)),
                Ok(Err(reply)) => search.reply(reply),
                Err(error) => {
                    silent.get_or_insert(error.to_string());
                    search.reply(Reply::Silent);
                }
            }
        }
    }

    async fn after(&self, node: NodeId, moved: TxnId, request: Request) -> Result<Told, AskError> {
        let wanted = VersionVector::from_iter([(moved.origin, moved.lsn)]);
        let answer = ask_one(&self.shared, node, Request::Applied { wanted, patience_ms: 0 }).await?;
        let Answer::Applied { applied, .. } = answer else {
            return Err(AskError::unexpected_answer(node));
        };
        // It is asked in any case, because a node that is starting knows no position yet, and then refuses.
        let told = self.texts(node, request).await?;
        let counts = node == moved.origin.node || applied.covers(moved);
        Ok(if counts { told } else { Err(Reply::No) })
    }

    async fn before(
        &self,
        node: NodeId,
        wanted: Wanted<'_>,
        before: &Before<'_>,
        (moved, seen): (TxnId, &VersionVector),
    ) -> Result<Told, AskError> {
        let (table, untouched) = (wanted.table, before.untouched(wanted.columns));
        if untouched.is_empty() {
            return Ok(Ok(before.after(wanted.columns, Vec::new())));
        }
        let request = Request::RowBefore(RowBefore {
            table: shape(table, &untouched),
            key: key_texts(table, &before.key),
            origin: moved.origin,
            seen: seen.clone(),
        });
        let told = self.texts(node, request).await?;
        Ok(told.map(|found| before.after(wanted.columns, found)))
    }

    async fn texts(&self, node: NodeId, request: Request) -> Result<Told, AskError> {
        match ask_one(&self.shared, node, request).await {
            Ok(Answer::RowTexts(texts)) => Ok(texts.ok_or(Reply::No)),
            Ok(Answer::InDoubt(is)) => Ok(Err(if is { Reply::Yes } else { Reply::No })),
            Ok(_) => Err(AskError::unexpected_answer(node)),
            Err(AskError::Failed { why, .. }) if why.starts_with(messages::UNKNOWN_REQUEST) => Ok(Err(Reply::No)),
            Err(error) => Err(error),
        }
    }

    /// The values of a row before the last of its known writes that has them, where whole old rows are sent. A changed
    /// policy may bring back a row that no longer exists anywhere.
    async fn found(&self, row: RowId, columns: &[ColumnId]) -> Result<Option<Texts>, Failure> {
        let known = lock(&self.kernel).registers_mut().known(row);
        let mut journals = FromJournals::new(&self.shared);
        for txn in known {
            journals.want(&self.shared, txn, row).await?;
            if let Some(found) = journals.written(txn, row)?.found {
                return Ok(Some(texts_of(&found, columns)));
            }
        }
        Ok(None)
    }
}

impl Wanted<'_> {
    fn request(self, seen: &VersionVector) -> Request {
        let table = self.table;
        let key = names(table, &table.key).into_iter().zip(key_texts(table, self.key));
        Request::RowTexts {
            schema: table.schema.clone(),
            table: table.name.clone(),
            key: key.collect(),
            columns: names(table, self.columns),
            known: Some((self.row.key, seen.clone())),
        }
    }
}

fn warn_of(end: Next, wanted: Wanted<'_>, round: &ExactRound<'_, '_>, silent: Option<String>) {
    if let Some(error) = silent {
        tracing::warn!(%error, "cannot find all values of a row that comes back");
    }
    if end == Next::Lost {
        let key = key_texts(wanted.table, wanted.key).join(&b", "[..]);
        tracing::warn!(
            table = %format_args!("{}.{}", wanted.table.schema, wanted.table.name),
            key = %String::from_utf8_lossy(&key),
            from = %round.span.origin.node,
            hint = "unless it was deleted since, insert it again, and run `synapsectl verify`",
            "no node has the large values of an updated row, so the row is gone"
        );
    }
}
