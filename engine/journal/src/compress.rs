use std::cell::RefCell;
use std::io::Cursor;

use rkyv::util::AlignedVec;
use zstd::bulk::{Compressor, Decompressor};

use crate::error::{Error, Result};
use crate::header::{ALIGNMENT, RAW_BYTES_MAX, malformed};

/// Higher levels gain little on rows and cost much: level 3 halves the speed.
const LEVEL: i32 = 1;

/// A smaller payload is stored uncompressed. The tables of a zstd frame cost the writer and every reader more time than
/// the few hundred saved bytes are worth. Under load, blocks hold many transactions and exceed this size.
const WORTH_COMPRESSING: usize = 1_024;

/// The size of a payload before and after compression, and whether it was compressed.
pub(crate) struct Packed {
    pub(crate) raw_bytes: u32,
    pub(crate) stored_bytes: u32,
    pub(crate) compressed: bool,
}

thread_local! {
    /// A context holds half a megabyte of tables, so it is made once per thread and not once per block.
    static COMPRESSOR: RefCell<Compressor<'static>> =
        RefCell::new(Compressor::new(LEVEL).expect("level 1 is a level of zstd"));
    static DECOMPRESSOR: RefCell<Decompressor<'static>> =
        RefCell::new(Decompressor::new().expect("a decompressor needs memory only"));
}

/// Appends `raw` to `out`, compressed if it is large enough to be worth it and becomes smaller.
pub(crate) fn pack(raw: &[u8], out: &mut Vec<u8>) -> Result<Packed> {
    let raw_bytes = u32::try_from(raw.len())
        .ok()
        .filter(|bytes| *bytes <= RAW_BYTES_MAX)
        .ok_or_else(|| Error::too_large(raw.len(), RAW_BYTES_MAX))?;
    let start = out.len();
    out.reserve_exact(zstd::zstd_safe::compress_bound(raw.len()) + ALIGNMENT);
    if raw.len() >= WORTH_COMPRESSING {
        let mut end = Cursor::new(&mut *out);
        end.set_position(start as u64);
        let length = COMPRESSOR
            .with_borrow_mut(|compressor| compressor.compress_to_buffer(raw, &mut end))
            .expect("the buffer has the size that zstd asks for");
        if let Some(stored_bytes) = u32::try_from(length).ok().filter(|bytes| *bytes < raw_bytes) {
            return Ok(Packed {
                raw_bytes,
                stored_bytes,
                compressed: true,
            });
        }
        out.truncate(start);
    }
    out.extend_from_slice(raw);
    Ok(Packed {
        raw_bytes,
        stored_bytes: raw_bytes,
        compressed: false,
    })
}

/// Restores the original payload, aligned for reading in place. The caller has checked `raw_bytes` against the limit.
pub(crate) fn unpack(stored: &[u8], raw_bytes: u32, compressed: bool) -> Result<AlignedVec<ALIGNMENT>> {
    let raw_bytes = raw_bytes as usize;
    let mut raw = AlignedVec::with_capacity(raw_bytes);
    if compressed {
        raw.resize(raw_bytes, 0);
        let length = DECOMPRESSOR
            .with_borrow_mut(|decompressor| decompressor.decompress_to_buffer(stored, &mut raw[..]))
            .map_err(|_| malformed(crate::BlockHeader::LENGTH, "the payload does not decompress"))?;
        if length != raw_bytes {
            return Err(malformed(
                crate::BlockHeader::LENGTH,
                "the payload's size differs from its header",
            ));
        }
    } else {
        raw.extend_from_slice(stored);
    }
    Ok(raw)
}
