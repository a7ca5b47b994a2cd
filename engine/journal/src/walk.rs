use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::error::{Error, Result};
use crate::header::{ALIGNMENT, BlockHeader, RAW_BYTES_MAX, begins_like_a_block, is_intact, verify};
use crate::segment::{Segment, SegmentHeader};

/// Size of the read buffer, in bytes. Small blocks are read many at a time, large ones are skipped with a seek.
const READ_AHEAD: usize = 256 << 10;

/// Walks over the blocks of a segment from the beginning.
pub(crate) struct Walk<'a> {
    path: &'a Path,
    reader: BufReader<&'a File>,
    length: u64,
    offset: u64,
    block: Vec<u8>,
}

/// What the walk finds at an offset of a segment.
pub(crate) enum Step {
    /// A block that ends at the next offset.
    Block(BlockHeader),
    /// A damaged mark. Nothing but its proof is lost.
    LostMark,
    /// The end of the file.
    End,
    /// Not a valid block, and why.
    Bad(&'static str),
}

impl<'a> Walk<'a> {
    /// Starts at the first block.
    pub(crate) fn new(segment: &'a Segment) -> Result<Self> {
        let (path, file, offset) = (&segment.path, &segment.file, SegmentHeader::LENGTH);
        let length = file.metadata().map_err(Error::io("look at", path))?.len();
        let mut reader = BufReader::with_capacity(READ_AHEAD, file);
        reader.seek(SeekFrom::Start(offset)).map_err(Error::io("read", path))?;
        Ok(Walk {
            path,
            reader,
            length,
            offset,
            block: Vec::new(),
        })
    }

    /// Walks over the first `length` bytes of the file only.
    pub(crate) fn within(segment: &'a Segment, length: u64) -> Result<Self> {
        Ok(Walk {
            length,
            ..Self::new(segment)?
        })
    }

    /// Continues at `offset`.
    pub(crate) fn go_to(&mut self, offset: u64) -> Result<()> {
        self.reader
            .seek(SeekFrom::Start(offset))
            .map_err(Error::io("read", self.path))?;
        self.offset = offset;
        Ok(())
    }

    /// Skips the damaged blocks that begin here, up to the next valid one or the end. Returns their size in bytes.
    pub(crate) fn skip_damage(&mut self) -> Result<u64> {
        let from = self.offset;
        let next = next_sound_block(self.reader.get_ref(), from, self.length).map_err(Error::io("read", self.path))?;
        self.go_to(next)?;
        Ok(next - from)
    }

    /// Where the next block begins.
    pub(crate) const fn offset(&self) -> u64 {
        self.offset
    }

    /// Size of the file, in bytes.
    pub(crate) const fn length(&self) -> u64 {
        self.length
    }

    /// The bytes of the block that [`Self::next_block`] returned last.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.block
    }

    /// Reads the next header without checking a CRC. After `Bad` the walk does not move.
    pub(crate) fn next_header(&mut self) -> Result<Step> {
        let left = self.length - self.offset;
        if left == 0 {
            return Ok(Step::End);
        }
        self.block.clear();
        let wanted = BlockHeader::LENGTH as u64;
        (&mut self.reader)
            .take(wanted.min(left))
            .read_to_end(&mut self.block)
            .map_err(Error::io("read", self.path))?;
        let header = match BlockHeader::parse(&self.block) {
            Ok(header) => header,
            Err(Error::Malformed { what, .. }) => return self.bad(what),
            Err(error) => return Err(error),
        };
        let bytes = header.block_bytes() as u64;
        if bytes > left {
            return self.bad("the block is cut short");
        }
        let payload = i64::try_from(bytes - wanted).expect("blocks are small");
        self.reader
            .seek_relative(payload)
            .map_err(Error::io("read", self.path))?;
        self.offset += bytes;
        Ok(Step::Block(header))
    }

    /// Reads the next block and checks its CRC. After `Bad` the walk does not move.
    pub(crate) fn next_block(&mut self) -> Result<Step> {
        let before = self.offset;
        let header = match self.next_header() {
            Ok(Step::Block(header)) => header,
            Ok(other @ (Step::LostMark | Step::End | Step::Bad(_))) => return Ok(other),
            Err(error @ Error::UnknownVersion { .. }) => {
                return if self.newer_block()? {
                    Err(error)
                } else {
                    self.bad("unknown format version")
                };
            }
            Err(error) => return Err(error),
        };
        let payload = header.block_bytes() - BlockHeader::LENGTH;
        let back = -i64::try_from(payload).expect("blocks are small");
        self.reader.seek_relative(back).map_err(Error::io("read", self.path))?;
        (&mut self.reader)
            .take(payload as u64)
            .read_to_end(&mut self.block)
            .map_err(Error::io("read", self.path))?;
        if verify(&self.block).is_ok() {
            return Ok(Step::Block(header));
        }
        self.offset = before;
        self.bad("the checksum does not match")
    }

    /// Whether the rest of the file has exactly the length of a mark. No block of transactions is that short.
    pub(crate) const fn only_a_mark_left(&self) -> bool {
        self.length - self.offset == BlockHeader::LENGTH as u64
    }

    fn bad(&mut self, what: &'static str) -> Result<Step> {
        let next = self.offset + BlockHeader::LENGTH as u64;
        if !sound_block_at(self.reader.get_ref(), next, self.length).map_err(Error::io("read", self.path))? {
            return Ok(Step::Bad(what));
        }
        self.go_to(next)?;
        Ok(Step::LostMark)
    }

    /// Whether the header just read begins a valid block of another version. If not, its version field is damaged.
    fn newer_block(&mut self) -> Result<bool> {
        let limit = u64::from(RAW_BYTES_MAX);
        (&mut self.reader)
            .take(limit)
            .read_to_end(&mut self.block)
            .map_err(Error::io("read", self.path))?;
        Ok(is_intact(&self.block))
    }
}

/// Whether a valid block begins at `offset` of `file` and ends before `end`. Damage of 80 bytes that a valid block
/// follows was a mark, because every other block is longer.
pub(crate) fn sound_block_at(file: &File, offset: u64, end: u64) -> io::Result<bool> {
    let mut header = [0; BlockHeader::LENGTH];
    if offset + BlockHeader::LENGTH as u64 > end {
        return Ok(false);
    }
    file.read_exact_at(&mut header, offset)?;
    let Ok(header) = BlockHeader::parse(&header) else {
        return Ok(false);
    };
    if offset + header.block_bytes() as u64 > end {
        return Ok(false);
    }
    let mut block = vec![0; header.block_bytes()];
    file.read_exact_at(&mut block, offset)?;
    Ok(verify(&block).is_ok())
}

/// The offset of the next valid block after the damage at `offset`; `end` if there is none. The damaged block's own
/// header is tried first, so that data in its payload that looks like a block is not taken for one.
fn next_sound_block(file: &File, offset: u64, end: u64) -> io::Result<u64> {
    const CHUNK: usize = 1 << 20;
    let mut header = [0; BlockHeader::LENGTH];
    if offset + BlockHeader::LENGTH as u64 <= end {
        file.read_exact_at(&mut header, offset)?;
        if let Ok(header) = BlockHeader::parse(&header) {
            let next = offset + header.block_bytes() as u64;
            if next == end || sound_block_at(file, next, end)? {
                return Ok(next);
            }
        }
    }
    let mut chunk = vec![0; CHUNK];
    let mut from = offset + ALIGNMENT as u64;
    while from < end {
        let wanted = usize::try_from(end - from).map_or(CHUNK, |left| left.min(CHUNK));
        file.read_exact_at(&mut chunk[..wanted], from)?;
        for at in (0..wanted).step_by(ALIGNMENT) {
            let place = from + at as u64;
            if begins_like_a_block(&chunk[at..wanted]) && sound_block_at(file, place, end)? {
                return Ok(place);
            }
        }
        from += CHUNK as u64;
    }
    Ok(end)
}
