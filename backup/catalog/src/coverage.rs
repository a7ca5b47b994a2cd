use std::collections::BTreeMap;

use synapse_wal_types::{Lsn, TimelineId};
use synapse_wal_xlog::{SegmentName, SegmentNumber, SegmentSize, TimelineHistory};

use crate::{Object, Piece};

/// The WAL that an archive holds, by timeline.
///
/// Whether WAL is continuous is decided by positions, not by file names. After a promotion, the old timeline's
/// last segment may be archived only under the new timeline's name, and the last bytes of a timeline may be
/// archived only as pieces of a segment.
#[derive(Clone, Debug)]
pub struct Coverage {
    size: SegmentSize,
    timelines: BTreeMap<TimelineId, Files>,
}

#[derive(Clone, Debug, Default)]
struct Files {
    segments: BTreeMap<SegmentNumber, u64>,
    /// The pieces by the position of their first byte. If several begin there, it is the longest.
    pieces: BTreeMap<Lsn, Piece>,
}

/// A stretch of consecutive WAL of one timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// The position of the first byte.
    pub start: Lsn,
    /// The position after the last byte.
    pub end: Lsn,
}

impl Coverage {
    /// Takes the objects of an archive with their sizes in bytes. Objects that are not WAL are ignored.
    pub fn new(size: SegmentSize, objects: impl IntoIterator<Item = (Object, u64)>) -> Coverage {
        let mut timelines: BTreeMap<TimelineId, Files> = BTreeMap::new();
        for (object, bytes) in objects {
            match object {
                Object::Segment(segment) => {
                    let files = timelines.entry(segment.timeline).or_default();
                    files.segments.insert(segment.number, bytes);
                }
                Object::Piece(piece) => {
                    let pieces = &mut timelines.entry(piece.segment.timeline).or_default().pieces;
                    let longest = pieces.entry(piece.start()).or_insert(piece);
                    if longest.to < piece.to {
                        *longest = piece;
                    }
                }
                Object::Identity
                | Object::Heard(_)
                | Object::Retired(_)
                | Object::Refused(_)
                | Object::History(_)
                | Object::Manifest(_)
                | Object::Unfinished(_)
                | Object::Kept(_)
                | Object::Point { .. }
                | Object::Databases(_)
                | Object::Pack { .. } => {}
            }
        }
        Coverage { size, timelines }
    }

    /// The timelines of which the archive has WAL, in order.
    pub fn timelines(&self) -> impl Iterator<Item = TimelineId> {
        self.timelines.keys().copied()
    }

    /// The WAL in one timeline's own files.
    #[must_use]
    pub fn only(&self, timeline: TimelineId) -> Coverage {
        let files = self.timelines.get(&timeline).map(|files| (timeline, files.clone()));
        Coverage {
            size: self.size,
            timelines: files.into_iter().collect(),
        }
    }

    /// The stretches of consecutive WAL in a timeline's own files, in order. WAL is missing between each two of them.
    #[must_use]
    pub fn stretches(&self, timeline: TimelineId) -> Vec<Stretch> {
        let Some(files) = self.timelines.get(&timeline) else {
            return Vec::new();
        };
        let segments = files.segments.keys().map(|number| Stretch {
            start: number.start(self.size),
            end: number.end(self.size),
        });
        let pieces = files.pieces.values().map(|piece| Stretch {
            start: piece.start(),
            end: piece.end(),
        });
        let mut all: Vec<Stretch> = segments.chain(pieces).collect();
        all.sort_unstable_by_key(|stretch| (stretch.start, stretch.end));
        let mut joined: Vec<Stretch> = Vec::new();
        for stretch in all {
            match joined.last_mut() {
                Some(last) if stretch.start <= last.end => last.end = last.end.max(stretch.end),
                Some(_) | None => joined.push(stretch),
            }
        }
        joined
    }

    /// The object that holds the byte at `lsn` for a recovery along `history`; `None` when it is missing. Like
    /// a server, it looks in the files of the youngest timeline first. It never looks in those of timelines
    /// that had been left before `lsn`.
    #[must_use]
    pub fn find(&self, history: &TimelineHistory, lsn: Lsn) -> Option<Held> {
        let ancestors = history.ancestors().iter().rev().map(|branch| branch.timeline);
        std::iter::once(history.timeline())
            .chain(ancestors)
            .take_while(|timeline| history.timeline_at(lsn) <= *timeline)
            .find_map(|timeline| self.find_in(timeline, lsn))
    }

    fn find_in(&self, timeline: TimelineId, lsn: Lsn) -> Option<Held> {
        let files = self.timelines.get(&timeline)?;
        let segment = SegmentName::at(lsn, timeline, self.size);
        if let Some(bytes) = files.segments.get(&segment.number) {
            return Some(Held::Segment(segment, *bytes));
        }
        // Pieces may overlap: the one that is pushed from a stopped server's file reaches past those of a receiver.
        let mut pieces = files.pieces.range(segment.start()..=lsn).rev();
        let (_, piece) = pieces.find(|(_, piece)| lsn < piece.end())?;
        Some(Held::Piece(*piece))
    }

    /// The position up to which a recovery along `history` that begins at `from` finds all WAL.
    #[must_use]
    pub fn reach(&self, history: &TimelineHistory, from: Lsn) -> Lsn {
        let mut reached = from;
        while let Some(held) = self.find(history, reached) {
            // WAL in an ancestor's file after the branch point does not belong to this history.
            let left = history.left_at(held.timeline()).unwrap_or(Lsn::MAX);
            reached = held.end().min(left);
        }
        reached
    }
}

/// An object that holds WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Held {
    /// A whole segment, and its size in the archive in bytes.
    Segment(SegmentName, u64),
    /// A piece of a segment.
    Piece(Piece),
}

impl Held {
    /// The object.
    #[must_use]
    pub fn object(&self) -> Object {
        match self {
            Held::Segment(segment, _) => Object::Segment(*segment),
            Held::Piece(piece) => Object::Piece(*piece),
        }
    }

    /// The position of its first byte.
    #[must_use]
    pub fn start(&self) -> Lsn {
        match self {
            Held::Segment(segment, _) => segment.start(),
            Held::Piece(piece) => piece.start(),
        }
    }

    /// The position after its last byte.
    #[must_use]
    pub fn end(&self) -> Lsn {
        match self {
            Held::Segment(segment, _) => segment.end(),
            Held::Piece(piece) => piece.end(),
        }
    }

    /// The timeline in its file name.
    #[must_use]
    pub fn timeline(&self) -> TimelineId {
        match self {
            Held::Segment(segment, _) => segment.timeline,
            Held::Piece(piece) => piece.segment.timeline,
        }
    }
}
