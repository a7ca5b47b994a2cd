use std::borrow::Borrow;

use bytes::Bytes;
use rkyv::rancor;
use synapse_engine_change::{Block, Part};
use synapse_engine_identity::{Hlc, Origin};
use synapse_wal_types::Lsn;

use crate::compress::{pack, unpack};
use crate::error::{Error, Result};
use crate::header::{ALIGNMENT, BlockHeader, Kind, RAW_BYTES_MAX, malformed, seal, verify};
use crate::{v1, v2};

/// One block as it is stored on disk and sent to peers: checked bytes and their header. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedBlock {
    header: BlockHeader,
    bytes: Bytes,
}

impl EncodedBlock {
    /// Checks bytes that came from elsewhere and wraps them.
    ///
    /// # Errors
    /// As [`verify`].
    pub fn from_bytes(bytes: Bytes) -> Result<Self> {
        let header = verify(&bytes)?;
        Ok(EncodedBlock { header, bytes })
    }

    /// The header.
    #[must_use]
    pub const fn header(&self) -> &BlockHeader {
        &self.header
    }

    /// Header, payload and padding.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The transactions in it.
    ///
    /// # Errors
    /// [`Error::Malformed`].
    pub fn decode(&self) -> Result<Block> {
        let payload = unpack(
            stored(&self.header, &self.bytes),
            self.header.raw_bytes,
            self.header.compressed,
        )?;
        match self.header.kind {
            Kind::Transactions => {}
            Kind::Progress | Kind::Mark | Kind::Blank => return Err(malformed(6, "a block without transactions")),
        }
        let unreadable = |_: rancor::Error| malformed(BlockHeader::LENGTH, "the payload is no archive of transactions");
        let block = match self.header.version {
            1 => rkyv::access::<v1::ArchivedTransactions<'_>, _>(&payload)
                .map_err(unreadable)?
                .to_block(self.header.origin)?,
            _ => rkyv::access::<v2::ArchivedTransactions<'_>, _>(&payload)
                .map_err(unreadable)?
                .to_block(self.header.origin)?,
        };
        if describing(&block, self.header) == Some(self.header) {
            Ok(block)
        } else {
            Err(malformed(40, "the header does not describe the payload"))
        }
    }
}

/// Encodes, compresses and checksums a block, once for disk and all peers. One that is given is freed before the
/// compression.
///
/// # Errors
/// [`Error::TooLarge`] over [`crate::RAW_BYTES_MAX`]; [`Error::Invalid`] when transactions or changes are out of order.
pub fn encode_block(given: impl Borrow<Block>) -> Result<EncodedBlock> {
    let block = given.borrow();
    let (version, payload) = if block.transactions.iter().any(|txn| txn.term.is_some()) {
        (2, archive(&v2::Transactions::of(block)?)?)
    } else {
        (1, archive(&v1::Transactions::of(block)?)?)
    };
    let header = BlockHeader {
        version,
        ..local(Kind::Transactions, block.origin, Lsn::ZERO, 0)
    };
    let header = describing(block, header).ok_or(Error::invalid("it has no transaction"))?;
    drop(given);
    frame(header, &payload)
}

/// A progress item: opaque bytes at a position.
pub(crate) fn encode_progress(origin: Origin, lsn: Lsn, payload: &[u8]) -> Result<EncodedBlock> {
    frame(local(Kind::Progress, origin, lsn, 0), payload)
}

/// A mark: it proves that the first `synced` bytes of a segment had reached the disk.
pub(crate) fn encode_mark(origin: Origin, end: Lsn, synced: u64) -> Result<EncodedBlock> {
    frame(local(Kind::Mark, origin, end, synced), &[])
}

/// A blank block of `bytes` in all. `bytes` is at least a header's size and a multiple of the alignment.
pub(crate) fn encode_blank(origin: Origin, end: Lsn, bytes: usize) -> Result<EncodedBlock> {
    debug_assert!(
        bytes >= BlockHeader::LENGTH && bytes.is_multiple_of(ALIGNMENT),
        "a block is as long"
    );
    let payload = bytes - BlockHeader::LENGTH;
    let length = u32::try_from(payload).unwrap_or(u32::MAX);
    if length > RAW_BYTES_MAX {
        return Err(Error::too_large(payload, RAW_BYTES_MAX));
    }
    let header = BlockHeader {
        raw_bytes: length,
        stored_bytes: length,
        ..local(Kind::Blank, origin, end, 0)
    };
    let mut filler = header.to_bytes().to_vec();
    filler.resize(bytes, 0);
    seal(&mut filler);
    Ok(EncodedBlock {
        header,
        bytes: Bytes::from(filler),
    })
}

/// The bytes that a progress item was made from.
pub(crate) fn decode_progress(block: &EncodedBlock) -> Result<Vec<u8>> {
    let header = &block.header;
    unpack(stored(header, &block.bytes), header.raw_bytes, header.compressed).map(|payload| payload.to_vec())
}

/// Serializes one of the flat types of [`v1`].
pub(crate) fn archive(
    twin: &impl for<'a> rkyv::Serialize<
        rkyv::api::high::HighSerializer<rkyv::util::AlignedVec, rkyv::ser::allocator::ArenaHandle<'a>, rancor::Error>,
    >,
) -> Result<rkyv::util::AlignedVec> {
    rkyv::to_bytes::<rancor::Error>(twin).map_err(|_| Error::too_large(u32::MAX as usize, RAW_BYTES_MAX))
}

fn frame(header: BlockHeader, payload: &[u8]) -> Result<EncodedBlock> {
    let mut bytes = vec![0; BlockHeader::LENGTH];
    let packed = pack(payload, &mut bytes)?;
    let header = BlockHeader {
        raw_bytes: packed.raw_bytes,
        stored_bytes: packed.stored_bytes,
        compressed: packed.compressed,
        ..header
    };
    bytes[..BlockHeader::LENGTH].copy_from_slice(&header.to_bytes());
    bytes.resize(header.block_bytes(), 0);
    seal(&mut bytes);
    Ok(EncodedBlock {
        header,
        bytes: Bytes::from(bytes),
    })
}

const fn local(kind: Kind, origin: Origin, lsn: Lsn, number: u64) -> BlockHeader {
    BlockHeader {
        version: 1,
        kind,
        origin,
        first: lsn,
        last: lsn,
        last_hlc: Hlc(number),
        part: Part::Whole,
        transactions: 0,
        raw_bytes: 0,
        stored_bytes: 0,
        compressed: false,
    }
}

fn stored<'a>(header: &BlockHeader, bytes: &'a [u8]) -> &'a [u8] {
    &bytes[BlockHeader::LENGTH..][..header.stored_bytes as usize]
}

/// `header` with what it has to say about the transactions of `block`; `None` when there are none.
fn describing(block: &Block, header: BlockHeader) -> Option<BlockHeader> {
    let (first, last) = (block.transactions.first()?, block.transactions.last()?);
    Some(BlockHeader {
        first: first.lsn,
        last: last.lsn,
        last_hlc: last.hlc,
        part: last.part,
        transactions: u32::try_from(block.transactions.len()).ok()?,
        ..header
    })
}

#[cfg(test)]
mod tests;
