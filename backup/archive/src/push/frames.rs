//! Reads the files of segments, and compresses them in frames.

use std::collections::VecDeque;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use synapse_backup_catalog::{Compressed, FRAME_BYTES, compress};
use synapse_wal_xlog::SegmentName;
use tokio::task::JoinHandle;

use super::Pushing;
use super::state::state;
use crate::{Buffer, Error, Result};

/// The size of a frame. A segment has a whole number of frames.
#[expect(clippy::cast_possible_truncation, reason = "a mebibyte")]
const FRAME: u32 = FRAME_BYTES as u32;

/// The bytes of a frame, raw and compressed.
type Frame = (Buffer, Compressed);

/// A segment that is being read.
#[derive(Clone, Copy)]
pub(super) struct Segment {
    pub(super) name: SegmentName,
    /// The state of its file before it was read.
    pub(super) state: Option<[u8; 32]>,
}

/// The frames of consecutive segments, in order. While one frame is processed, others are read and compressed, also
/// those of the next segment.
pub(super) struct Frames {
    folder: PathBuf,
    pushing: Pushing,
    /// The segment and the offset of the frame that is read next.
    segment: Segment,
    at: u32,
    /// How many segments after the first one were begun.
    ahead: usize,
    coming: VecDeque<(Segment, JoinHandle<Result<Frame>>)>,
    /// Buffers that were given back.
    free: Vec<Buffer>,
}

impl Frames {
    /// Begins with `first`. The following segments come as far as the server has them ready and `pushing` permits.
    pub(super) fn begin(folder: &Path, first: SegmentName, pushing: Pushing) -> Frames {
        Frames {
            folder: folder.to_owned(),
            pushing,
            segment: Segment {
                name: first,
                state: None,
            },
            at: 0,
            ahead: 0,
            coming: VecDeque::new(),
            free: Vec::new(),
        }
    }

    /// The next frame of `segment`, raw and compressed; `None` at its end.
    pub(super) async fn next(&mut self, segment: SegmentName) -> Result<Option<Frame>> {
        self.fill().await;
        let Some((_, frame)) = self.coming.pop_front_if(|(of, _)| of.name == segment) else {
            return Ok(None);
        };
        let frame = frame.await.expect("compression does not panic, and nobody aborts it");
        frame.map(Some)
    }

    /// The segment of the next frame; `None` after the last segment.
    pub(super) async fn segment(&mut self) -> Option<Segment> {
        self.fill().await;
        self.coming.front().map(|(segment, _)| *segment)
    }

    /// Takes a buffer back, so that another frame can be read into it.
    pub(super) fn give_back(&mut self, raw: Buffer) {
        self.free.push(raw);
    }

    /// Begins to read and compress as many frames as may be in progress at the same time.
    async fn fill(&mut self) {
        while self.coming.len() < self.pushing.compression.jobs.max(1) && (self.is_within() || self.follow().await) {
            let path = self.folder.join(self.segment.name.to_string());
            if self.at == 0 {
                self.segment.state = state(&path).await;
            }
            let (at, level) = (self.at, self.pushing.compression.level);
            self.at += FRAME;
            let mut raw = self.free.pop().unwrap_or_else(|| Buffer::new(FRAME_BYTES));
            let frame = tokio::task::spawn_blocking(move || {
                read(&path, &mut raw, at)?;
                let compressed = compress(&raw, level);
                Ok((raw, compressed))
            });
            self.coming.push_back((self.segment, frame));
        }
    }

    fn is_within(&self) -> bool {
        self.at < self.segment.name.size.bytes()
    }

    /// Goes on to the next segment, if the server has it ready.
    async fn follow(&mut self) -> bool {
        let next = self.segment.name.next();
        let ready = self.folder.join("archive_status").join(format!("{next}.ready"));
        let follows = self.ahead < self.pushing.ahead && tokio::fs::try_exists(&ready).await.unwrap_or(false);
        if follows {
            (self.segment.name, self.at) = (next, 0);
            self.ahead += 1;
        }
        follows
    }
}

fn read(path: &Path, raw: &mut [u8], at: u32) -> Result<()> {
    let file = File::open(path).map_err(Error::file("open", path))?;
    match file.read_exact_at(raw, u64::from(at)) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
            Err(Error::no_wal_file(path, "it is shorter than a whole segment"))
        }
        read => read.map_err(Error::file("read", path)),
    }
}
