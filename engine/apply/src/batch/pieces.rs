//! Cuts a transaction at its schema changes. These are rows of the origin's `synapse.ddl_outbox` (docs/internals/formats.md).

use std::ops::Range;
use std::sync::{Arc, Mutex};

use synapse_engine_change::{Block, Change, ChangeSet, Part, Relation, Transaction, Value};
use synapse_engine_context::error::Error;
use synapse_engine_context::schema;
use synapse_engine_context::tables::TableIds;
use synapse_engine_identity::TableId;
use synapse_engine_setup::{OUTBOX, SCHEMA};
use synapse_engine_statements::Replayed;

use crate::feed::Next;

/// What is applied next.
pub(super) enum Piece {
    /// Rows between two statements, as if they were the whole transaction.
    Rows(Next),
    /// The earlier writes of a table count as stable.
    Settle(TableId),
    /// A statement.
    Statement(Replayed),
    /// Changes of roles. They need neither the DDL lock nor fences.
    Roles(Replayed),
    /// A statement that runs beside the link.
    Job(Replayed),
    /// A statement if its transaction has others, or changes what it has read. Else a job.
    Refresh(Replayed),
    /// The rows of CREATE TABLE AS follow. Its statement comes behind them, and has to run now.
    Ahead,
    /// That statement in its own place. `None` if it has made no table.
    Behind(Option<Replayed>),
}

/// What the rows up to the next schema change are. It lasts from one part of a transaction to the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Cutter {
    #[default]
    Plain,
    /// Those of CREATE TABLE AS.
    Ahead,
    /// Those of an extension's script, which writes them here too.
    Script,
    /// A table's rows, deleted and inserted again. The table is emptied here, so only the inserts count.
    Refill,
}

fn is_outbox(relation: &Relation) -> bool {
    relation.name == OUTBOX && relation.schema == SCHEMA
}

/// Whether a transaction, or this part of it, changes the schema.
pub(crate) fn changes_schema(next: &Next) -> bool {
    next.block.changes.parts().0.iter().any(|relation| is_outbox(relation))
        && next
            .block
            .changes_of(next.at)
            .any(|change| is_outbox(change.relation()))
}

/// Whether a transaction may have rows, and not only schema changes.
pub(crate) fn has_rows(next: &Next) -> bool {
    next.part() != Part::Whole
        || next.block.transactions[next.at].resends()
        || next
            .block
            .changes_of(next.at)
            .any(|change| !is_outbox(change.relation()))
}

impl Cutter {
    /// The pieces of a transaction's next part.
    pub(super) fn cut(&mut self, part: &Next, numbers: &Mutex<TableIds>) -> Result<Vec<Piece>, Error> {
        if matches!(self, Cutter::Plain | Cutter::Ahead) && !changes_schema(part) {
            return Ok(vec![Piece::Rows(part.clone())]);
        }
        let mut pieces = Vec::new();
        let all = part.block.transactions[part.at].changes.clone();
        let Range { mut start, end } = all;
        for at in all {
            let change = part.block.changes.get(at);
            if is_outbox(change.relation()) {
                pieces.extend(self.rows(part, start..at)?);
                let settled = schema::settled(&change, numbers).map(Piece::Settle);
                pieces.extend(settled.or_else(|| self.pass(read(&change)?)));
                start = at + 1;
            }
        }
        pieces.extend(self.rows(part, start..end)?);
        Ok(pieces)
    }

    fn pass(&mut self, change: Replayed) -> Option<Piece> {
        let (next, piece) = match (change.kind.as_str(), *self == Cutter::Ahead) {
            ("ahead", _) => (Cutter::Ahead, Some(Piece::Ahead)),
            ("script", _) => (Cutter::Script, None),
            ("refill", _) => (Cutter::Refill, Some(Piece::Statement(change))),
            ("later", _) => (Cutter::Plain, Some(Piece::Job(change))),
            ("refresh", _) => (Cutter::Plain, Some(Piece::Refresh(change))),
            ("end", _) if !change.body.is_empty() => (*self, Some(Piece::Roles(change))),
            ("end", ahead) => (Cutter::Plain, ahead.then_some(Piece::Behind(None))),
            (_, true) => (Cutter::Plain, Some(Piece::Behind(Some(change)))),
            // The server refuses a kind that it does not know.
            (_, false) => (Cutter::Plain, Some(Piece::Statement(change))),
        };
        *self = next;
        piece
    }

    fn rows(self, part: &Next, range: Range<usize>) -> Result<Option<Piece>, Error> {
        let all = &part.block.changes;
        let counts = |at: &usize| match self {
            Cutter::Plain | Cutter::Ahead => true,
            Cutter::Script => false,
            Cutter::Refill => matches!(all.get(*at), Change::Insert { .. }),
        };
        let mut changes = ChangeSet::new();
        for at in range.filter(counts) {
            changes.extend_from(all, at..at + 1, |_| true)?;
        }
        let transaction = Transaction {
            changes: 0..changes.len(),
            ..part.block.transactions[part.at].clone()
        };
        let block = Arc::new(Block {
            origin: part.block.origin,
            transactions: vec![transaction],
            changes,
        });
        Ok((!block.changes.is_empty()).then_some(Piece::Rows(Next { block, at: 0 })))
    }
}

fn read(change: &Change<'_>) -> Option<Replayed> {
    let Change::Insert { relation, new } = *change else {
        return None;
    };
    let bytes = |name: &str| {
        let at = relation.columns.iter().position(|column| column.name == name);
        at.map_or(Value::Null, |at| new.get(at)).flat().1
    };
    Some(Replayed {
        kind: String::from_utf8_lossy(bytes("kind")).into_owned(),
        summary: String::from_utf8_lossy(bytes("summary")).trim().to_owned(),
        body: bytes("body").to_vec(),
    })
}
