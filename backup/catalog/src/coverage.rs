use std::collections::{BTreeMap, BTreeSet};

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
    segments: BTreeSet<SegmentNumber>,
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
    /// Takes the objects of an archive. Objects that are not WAL are ignored.
    pub fn new(size: SegmentSize, objects: impl IntoIterator<Item = Object>) -> Coverage {
        let mut timelines: BTreeMap<TimelineId, Files> = BTreeMap::new();
        for object in objects {
            if let Object::Segment(segment) = object {
                let files = timelines.entry(segment.timeline).or_default();
                files.segments.insert(segment.number);
            } else if let Object::Piece(piece) = object {
                let pieces = &mut timelines.entry(piece.segment.timeline).or_default().pieces;
                let longest = pieces.entry(piece.start()).or_insert(piece);
                if longest.to < piece.to {
                    *longest = piece;
                }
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
        let segments = files.segments.iter().map(|number| Stretch {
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

    /// The end of the WAL in a timeline's own files; `None` when it has none.
    #[must_use]
    pub fn end(&self, timeline: TimelineId) -> Option<Lsn> {
        self.stretches(timeline).last().map(|stretch| stretch.end)
    }

    /// The object that holds the byte at `lsn` for a recovery along `history`; `None` when it is missing. Like
    /// a server, it looks in the files of the youngest timeline first. It never looks in those of timelines
    /// that had been left before `lsn`.
    #[must_use]
    pub fn find(&self, history: &TimelineHistory, lsn: Lsn) -> Option<Held> {
        let ancestors = history.ancestors().iter().rev().map(|branch| branch.timeline);
        let held = std::iter::once(history.timeline())
            .chain(ancestors)
            .take_while(|timeline| history.timeline_at(lsn) <= *timeline)
            .find_map(|timeline| self.find_in(timeline, lsn))?;
        // WAL in an ancestor's file after the branch point does not belong to this history.
        let end = held.end.min(history.left_at(held.timeline).unwrap_or(Lsn::MAX));
        Some(Held { end, ..held })
    }

    fn find_in(&self, timeline: TimelineId, lsn: Lsn) -> Option<Held> {
        let files = self.timelines.get(&timeline)?;
        let segment = SegmentName::at(lsn, timeline, self.size);
        if files.segments.contains(&segment.number) {
            return Held::of(Object::Segment(segment));
        }
        // Pieces may overlap: the one that is pushed from a stopped server's file reaches past those of a receiver.
        let mut pieces = files.pieces.range(segment.start()..=lsn).rev();
        let (_, piece) = pieces.find(|(_, piece)| lsn < piece.end())?;
        Held::of(Object::Piece(*piece))
    }

    /// The objects that a recovery along `history` reads from `from` on, until it reaches `to` or a gap.
    pub fn walk(&self, history: &TimelineHistory, from: Lsn, to: Lsn) -> impl Iterator<Item = Held> {
        let at = move |lsn| self.find(history, lsn).filter(|_| lsn < to);
        std::iter::successors(at(from), move |held| at(held.end))
    }

    /// The position up to which a recovery along `history` that begins at `from` finds all WAL.
    #[must_use]
    pub fn reach(&self, history: &TimelineHistory, from: Lsn) -> Lsn {
        self.walk(history, from, Lsn::MAX).last().map_or(from, |held| held.end)
    }
}

/// An object that holds WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// A whole segment, or a piece of one.
    pub object: Object,
    /// The timeline in its file name.
    pub timeline: TimelineId,
    /// The position of its first byte.
    pub start: Lsn,
    /// The position after its last byte. [`Coverage::find`] counts only the bytes that belong to the history.
    pub end: Lsn,
}

impl Held {
    /// The WAL that an object holds according to its name; `None` if it holds none.
    #[must_use]
    pub fn of(object: Object) -> Option<Held> {
        let (timeline, start, end) = match object {
            Object::Segment(segment) => (segment.timeline, segment.start(), segment.end()),
            Object::Piece(piece) => (piece.segment.timeline, piece.start(), piece.end()),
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
            | Object::Pack { .. } => return None,
        };
        Some(Held {
            object,
            timeline,
            start,
            end,
        })
    }
}
