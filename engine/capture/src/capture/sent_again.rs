//! Transactions in which the daemon sends values again: they carry no other column, and count as no write.

use synapse_engine_change::Transaction;
use synapse_engine_context::sent_again::SentAgain;
use synapse_engine_context::shared::Shared;
use synapse_wal_pgoutput::{Change, Committed, First, Value};
use synapse_wal_types::Xid;

/// Leaves out the columns that the transaction with this first item does not send.
pub(super) fn narrow<'a>(shared: &Shared, first: Option<&First>, mut change: Change<'a>) -> Change<'a> {
    if let Change::Update { relation, new, .. } = &mut change
        && let Some(sent) = first.and_then(|first| announced(shared, first))
    {
        for (column, value) in relation.columns.iter().zip(&mut new.values) {
            if !sent.columns.contains(&column.name) {
                *value = Value::UnchangedToast;
            }
        }
    }
    change
}

/// The xid that stands for a transaction in the journal.
pub(super) fn xid(shared: &Shared, committed: &Committed) -> Xid {
    announced(shared, &committed.first).map_or(committed.xid, |_| Transaction::RESENDS)
}

fn announced(shared: &Shared, first: &First) -> Option<SentAgain> {
    let First::Message { prefix, content } = first else {
        return None;
    };
    SentAgain::read(shared, prefix, content)
}
