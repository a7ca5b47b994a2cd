//! Version 1 of the payload: flat copies of the domain types, archived with rkyv. Never change a type here: add a version.

mod changes;
mod transactions;

use rkyv::{Archive, Serialize};
use synapse_engine_change::Block;
use synapse_engine_identity::Origin;

pub(crate) use changes::{ArchivedChanges, Changes};
use transactions::{ContextEntry, Transaction};

use crate::error::Result;

/// A block of transactions.
#[derive(Archive, Serialize)]
pub(crate) struct Transactions<'a> {
    /// The entries of all contexts, one context after the other.
    context_entries: Vec<ContextEntry>,
    /// Where each context ends in `context_entries`. Transactions refer to their context by its index here.
    context_ends: Vec<u32>,
    transactions: Vec<Transaction>,
    changes: Changes<'a>,
}

impl<'a> Transactions<'a> {
    /// Flattens `block`.
    pub(crate) fn of(block: &'a Block) -> Result<Self> {
        let (context_entries, context_ends, transactions) = transactions::flatten(block)?;
        Ok(Transactions {
            context_entries,
            context_ends,
            transactions,
            changes: Changes::of(&block.changes),
        })
    }
}

impl ArchivedTransactions<'_> {
    /// Restores the block.
    pub(crate) fn to_block(&self, origin: Origin) -> Result<Block> {
        let changes = self.changes.to_set()?;
        let contexts = transactions::contexts(&self.context_entries, &self.context_ends)?;
        let transactions = transactions::restore(&self.transactions, &contexts, changes.len())?;
        Ok(Block {
            origin,
            transactions,
            changes,
        })
    }
}
