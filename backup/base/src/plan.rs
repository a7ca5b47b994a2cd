//! Which bytes of a file are read, and which are taken over from an earlier backup. Pure.

use std::collections::HashMap;
use std::ops::Range;

use synapse_backup_catalog::{BlocksOf, ChangedBlocks, Extent, Manifest};
use synapse_wal_xlog::{BlockNumber, Fork};

use crate::frames::Frames;
use crate::listing::Listed;
use crate::page::PAGE_BYTES;
use crate::selection::Segment;

/// A frame of an earlier backup is used again only if at least this part of it (one in so many) is still needed.
/// Otherwise the needed bytes are read from the server again. So a restore reads at most this many times what it
/// writes.
const NEEDED_ONE_IN: u64 = 4;

/// The longest file that is read in one piece. The server replaces no longer one: those are logs, which only grow.
pub(crate) const WHOLE_BYTES_MAX: u64 = 4 << 20;

const PAGE: u64 = PAGE_BYTES as u64;

/// An earlier backup from which blocks are taken over.
#[derive(Debug)]
pub(crate) struct Source {
    /// The length and the extents of each file. An extent gives its frame as an index into [`Frames`].
    files: HashMap<String, (u64, Vec<Extent>)>,
    /// The pages of each file that the backup holds with a wrong checksum. They are read again.
    damaged: HashMap<String, Vec<u32>>,
    /// The blocks that changed between the start of this backup and that of the new one.
    changed: ChangedBlocks,
}

impl Source {
    pub(crate) fn new(manifest: Manifest, changed: ChangedBlocks, frames: &mut Frames) -> Source {
        let adopted = frames.adopt(&manifest);
        let files = manifest.files.into_iter().map(|mut file| {
            for extent in &mut file.extents {
                extent.frame = adopted[extent.frame as usize];
            }
            (file.path, (file.bytes, file.extents))
        });
        let mut damaged: HashMap<String, Vec<u32>> = HashMap::new();
        for page in manifest.damaged {
            damaged.entry(page.path).or_default().push(page.page);
        }
        Source {
            files: files.collect(),
            damaged,
            changed,
        }
    }
}

/// A file of the new backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Planned {
    pub(crate) path: String,
    pub(crate) bytes: u64,
    /// The part of a relation that the file is; `None` if it belongs to none.
    pub(crate) segment: Option<Segment>,
    /// The parts that are taken over from an earlier backup, in order.
    pub(crate) kept: Vec<Extent>,
    /// The ranges that are read from the server, in order and without overlap.
    pub(crate) reads: Vec<Range<u64>>,
}

impl Planned {
    /// A file that belongs to no relation.
    pub(crate) fn plain(path: &str, bytes: u64) -> Planned {
        Planned {
            path: path.to_owned(),
            bytes,
            segment: None,
            kept: Vec::new(),
            reads: whole(bytes),
        }
    }

    /// Whether the file is opened once and read to its end, whatever its listed length. Replay of the WAL gives a
    /// relation its length and its pages. Any other file may have been replaced by a longer or a shorter one.
    pub(crate) fn is_read_whole(&self) -> bool {
        self.segment.is_none() && self.bytes <= WHOLE_BYTES_MAX
    }

    /// Bytes that are to be read.
    pub(crate) fn left(&self) -> u64 {
        self.reads.iter().map(|range| range.end - range.start).sum()
    }
}

/// Plans all files. What a file takes over comes from the first source that has the file.
pub(crate) fn plan(files: Vec<Listed>, sources: &[Source], segment_blocks: u32, frames: &Frames) -> Vec<Planned> {
    let mut planned: Vec<Planned> = files
        .into_iter()
        .map(|Listed { path, bytes }| {
            let segment = Segment::parse(&path);
            let (kept, reads) = match segment {
                // Changes of free space maps are not in the WAL.
                Some(segment) if segment.of.fork != Fork::FreeSpaceMap => sources
                    .iter()
                    .find_map(|source| take_over(source, &path, bytes, segment, segment_blocks)),
                Some(_) | None => None,
            }
            .unwrap_or_else(|| (Vec::new(), whole(bytes)));
            Planned {
                path,
                bytes,
                segment,
                kept,
                reads,
            }
        })
        .collect();
    leave_mostly_dead(&mut planned, frames);
    planned
}

fn whole(bytes: u64) -> Vec<Range<u64>> {
    (bytes > 0).then_some(0..bytes).into_iter().collect()
}

/// What can be taken over of a file, and what must be read; `None` when the source does not have it.
fn take_over(
    source: &Source,
    path: &str,
    bytes: u64,
    segment: Segment,
    segment_blocks: u32,
) -> Option<(Vec<Extent>, Vec<Range<u64>>)> {
    let (had, extents) = source.files.get(path)?;
    let first = segment.number.saturating_mul(segment_blocks);
    let mut reads = match source.changed.of(segment.of) {
        Some(blocks) => changed(&blocks, first, segment_blocks),
        None => Vec::new(),
    };
    // Pages that the source lacks, or has only in part.
    reads.push(had / PAGE * PAGE..u64::MAX);
    let damaged = source.damaged.get(path).into_iter().flatten();
    reads.extend(damaged.map(|page| u64::from(*page) * PAGE..(u64::from(*page) + 1) * PAGE));
    let reads = joined(reads, bytes);
    Some((without(extents, &reads, bytes), reads))
}

/// The changed bytes of a relation's file whose first block is `first`: each block that was written, and every block
/// from the limit on. The limit is the least length of the relation since the earlier backup. No block from there on
/// may come from that backup, or deleted rows would come back.
fn changed(blocks: &BlocksOf, first: u32, segment_blocks: u32) -> Vec<Range<u64>> {
    let end = first.saturating_add(segment_blocks);
    let mut ranges: Vec<Range<u64>> = Vec::new();
    for block in blocks.changed.range(first..end) {
        let at = u64::from(block - first) * PAGE;
        match ranges.last_mut() {
            Some(last) if last.end == at => last.end += PAGE,
            Some(_) | None => ranges.push(at..at + PAGE),
        }
    }
    if let Some(BlockNumber(limit)) = blocks.limit
        && limit < end
    {
        ranges.push(u64::from(limit.saturating_sub(first)) * PAGE..u64::MAX);
    }
    ranges
}

/// Sorts and merges ranges, and cuts them off at the end of the file.
fn joined(mut ranges: Vec<Range<u64>>, bytes: u64) -> Vec<Range<u64>> {
    ranges.sort_unstable_by_key(|range| range.start);
    let mut joined: Vec<Range<u64>> = Vec::new();
    for range in ranges {
        let range = range.start..range.end.min(bytes);
        match joined.last_mut() {
            _ if range.start >= range.end => {}
            Some(last) if range.start <= last.end => last.end = last.end.max(range.end),
            Some(_) | None => joined.push(range),
        }
    }
    joined
}

/// The parts of extents that lie inside of the file and in none of the ranges.
fn without(extents: &[Extent], ranges: &[Range<u64>], bytes: u64) -> Vec<Extent> {
    let mut kept = Vec::with_capacity(extents.len());
    let mut ranges = ranges.iter().peekable();
    for extent in extents {
        let end = (extent.at + u64::from(extent.bytes)).min(bytes);
        let mut at = extent.at;
        while at < end {
            while ranges.next_if(|range| range.end <= at).is_some() {}
            let upto = match ranges.peek() {
                Some(range) if range.start <= at => {
                    at = range.end;
                    continue;
                }
                Some(range) => range.start.min(end),
                None => end,
            };
            let within = |length: u64| u32::try_from(length).expect("an extent has less than four gigabytes");
            kept.push(Extent {
                at,
                bytes: within(upto - at),
                frame: extent.frame,
                from: extent.from + within(at - extent.at),
            });
            at = upto;
        }
    }
    kept
}

/// Plans to read from the server what would be taken over from frames that are hardly needed any more.
fn leave_mostly_dead(files: &mut [Planned], frames: &Frames) {
    let mut needed = vec![0_u64; frames.len()];
    for extent in files.iter().flat_map(|file| &file.kept) {
        needed[extent.frame as usize] += u64::from(extent.bytes);
    }
    let is_dead =
        |extent: &Extent| needed[extent.frame as usize] * NEEDED_ONE_IN < u64::from(frames.bytes(extent.frame));
    for file in files {
        let dead: Vec<Extent> = file.kept.extract_if(.., |extent| is_dead(extent)).collect();
        if !dead.is_empty() {
            let again = dead.iter().map(|extent| extent.at..extent.at + u64::from(extent.bytes));
            file.reads = joined(file.reads.drain(..).chain(again).collect(), file.bytes);
        }
    }
}
