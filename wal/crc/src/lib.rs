//! CRC-32C, the checksum of PostgreSQL's WAL (`port/pg_crc32c.h`).
//!
//! Most records have some hundred bytes. For them the processor's own CRC instruction in a plain loop takes a third of
//! the time of `crc-fast`, which is made for long inputs and spends that time before it begins. With `crc-fast` the
//! checksum was half of the time of a record.
//!
//! Most bytes, however, are in whole pages and bulk loads. For these `crc-fast` multiplies 64 bytes at once, or 16.
//! Processors between the two, with AVX2 and without AVX-512, can do 32.
//!
//! This crate has `unsafe` code. A function that uses an instruction may be called only on a processor
//! that has it, and the compiler cannot see that this was checked before. `fold` also moves 32 bytes between memory and
//! a vector.

#[cfg(target_arch = "x86_64")]
mod fold;

use crc_fast::{CrcAlgorithm, Digest};

/// From this length on multiplication is faster.
#[cfg(target_arch = "x86_64")]
const LONG_BYTES: usize = 256;

/// The checksum of these parts, one after the other.
#[inline]
#[must_use]
pub fn crc32c<const PARTS: usize>(parts: [&[u8]; PARTS]) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("sse4.2") {
        if parts.iter().all(|part| part.len() < LONG_BYTES) {
            #[expect(unsafe_code, reason = "the processor was asked for SSE 4.2 right before")]
            // SAFETY: `short` needs SSE 4.2, which is there.
            return unsafe { short(parts) };
        }
        if is_x86_feature_detected!("vpclmulqdq")
            && is_x86_feature_detected!("avx2")
            && !is_x86_feature_detected!("avx512vl")
        {
            #[expect(unsafe_code, reason = "the processor was asked for each of them right before")]
            // SAFETY: `folded` needs SSE 4.2, AVX2 and VPCLMULQDQ, which are there.
            return unsafe { folded(parts) };
        }
    }
    long(parts)
}

fn long<const PARTS: usize>(parts: [&[u8]; PARTS]) -> u32 {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    for part in parts {
        digest.update(part);
    }
    #[expect(
        clippy::cast_possible_truncation,
        reason = "a 32-bit checksum in a 64-bit return value"
    )]
    let crc = digest.finalize() as u32;
    crc
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "sse4.2")]
fn short<const PARTS: usize>(parts: [&[u8]; PARTS]) -> u32 {
    let mut crc = u32::MAX;
    for part in parts {
        crc = step(crc, part);
    }
    !crc
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "sse4.2,avx2,vpclmulqdq")]
fn folded<const PARTS: usize>(parts: [&[u8]; PARTS]) -> u32 {
    let mut crc = u32::MAX;
    for part in parts {
        crc = match fold::fold(crc, part) {
            Some((block, rest)) => step(step(0, &block), rest),
            None => step(crc, part),
        };
    }
    !crc
}

/// Continues from `crc`, 8 bytes at a time, and then 4, 2 and 1. Fewer steps are faster, because each one waits for the
/// one before.
#[cfg(target_arch = "x86_64")]
#[inline]
#[target_feature(enable = "sse4.2")]
fn step(crc: u32, bytes: &[u8]) -> u32 {
    use std::arch::x86_64::{_mm_crc32_u8, _mm_crc32_u16, _mm_crc32_u32, _mm_crc32_u64};

    let (words, mut rest) = bytes.as_chunks();
    let mut wide = u64::from(crc);
    for word in words {
        wide = _mm_crc32_u64(wide, u64::from_le_bytes(*word));
    }
    #[expect(clippy::cast_possible_truncation, reason = "the instruction leaves the upper half 0")]
    let mut crc = wide as u32;
    if let Some((four, behind)) = rest.split_first_chunk() {
        (crc, rest) = (_mm_crc32_u32(crc, u32::from_le_bytes(*four)), behind);
    }
    if let Some((two, behind)) = rest.split_first_chunk() {
        (crc, rest) = (_mm_crc32_u16(crc, u16::from_le_bytes(*two)), behind);
    }
    match rest {
        [last] => _mm_crc32_u8(crc, *last),
        _ => crc,
    }
}

#[cfg(test)]
mod tests;
