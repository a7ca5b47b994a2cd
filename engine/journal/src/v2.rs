//! Version 2 of the payload. Only blocks with a provisional commit have it.

use rkyv::{Archive, Serialize};
use synapse_engine_change::Block;
use synapse_engine_identity::Origin;

use crate::error::Result;
use crate::header::{BlockHeader, malformed};
use crate::v1;

/// A block of transactions, and the term of each.
#[derive(Archive, Serialize)]
pub(crate) struct Transactions<'a> {
    plain: v1::Transactions<'a>,
    terms: Vec<Option<u64>>,
}

impl<'a> Transactions<'a> {
    pub(crate) fn of(block: &'a Block) -> Result<Self> {
        Ok(Transactions {
            plain: v1::Transactions::of(block)?,
            terms: block.transactions.iter().map(|txn| txn.term).collect(),
        })
    }
}

impl ArchivedTransactions<'_> {
    pub(crate) fn to_block(&self, origin: Origin) -> Result<Block> {
        let mut block = self.plain.to_block(origin)?;
        if self.terms.len() != block.transactions.len() {
            return Err(malformed(
                BlockHeader::LENGTH,
                "terms and transactions differ in number",
            ));
        }
        for (txn, term) in block.transactions.iter_mut().zip(self.terms.iter()) {
            txn.term = term.as_ref().map(|term| term.to_native());
        }
        Ok(block)
    }
}
