use synapse_wal_types::{Lsn, SystemId, TimelineId};

use super::Noted;
use crate::{Compressed, Footer, Frame, FrameNotes, Heard, Notes};

/// Puts an object of archived WAL together, frame by frame.
#[derive(Debug)]
pub struct Sealer {
    notes: Notes,
    digest: blake3::Hasher,
}

/// Describes the WAL in an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contents {
    /// The cluster that wrote the WAL.
    pub system: SystemId,
    /// The major version of the server that wrote it.
    pub major: u32,
    /// The timeline in the segment's file name.
    pub timeline: TimelineId,
    /// The position of the first byte.
    pub start: Lsn,
}

impl Sealer {
    /// Begins an object.
    #[must_use]
    pub fn new(contents: Contents) -> Sealer {
        Sealer {
            notes: Notes {
                system: contents.system,
                major: contents.major,
                timeline: contents.timeline,
                start: contents.start,
                end: contents.start,
                digest: [0; 32],
                source: None,
                frames: Vec::new(),
                points: Vec::new(),
                heard: None,
                blocks: crate::ChangedBlocks::new(),
                minimal: false,
                crossing: None,
            },
            digest: blake3::Hasher::new(),
        }
    }

    /// Adds the next bytes to the digest. Their frames may be compressed at the same time, and added later.
    pub fn digest(&mut self, raw: &[u8]) {
        self.digest.update(raw);
    }

    /// Adds the next frame. The caller writes its compressed bytes to the object in the same order.
    pub fn add(&mut self, frame: &Compressed, notes: FrameNotes) {
        self.notes.end = Lsn(self.notes.end.0 + u64::from(frame.bytes));
        self.notes.frames.push(Frame {
            bytes: frame.bytes,
            stored: u32::try_from(frame.stored.len()).expect("a frame is small"),
            crc: frame.crc,
            notes,
        });
    }

    /// Records the state of the file from which the bytes are read.
    pub fn source(&mut self, state: Option<[u8; 32]>) {
        self.notes.source = state;
    }

    /// Records the server's last report of its WAL position.
    pub fn heard(&mut self, heard: Heard) {
        self.notes.heard = Some(heard);
    }

    /// Ends the object. Returns its last bytes, and the notes that are encoded in them.
    #[must_use]
    pub fn finish(mut self, noted: Noted, crossing: Option<Lsn>) -> (Vec<u8>, Notes) {
        self.notes.digest = self.digest.finalize().into();
        self.notes.points = noted.points;
        self.notes.blocks = noted.blocks;
        self.notes.minimal = noted.minimal;
        self.notes.crossing = crossing;
        let mut footer = Vec::new();
        Footer::write(&self.notes, &mut footer);
        (footer, self.notes)
    }
}
