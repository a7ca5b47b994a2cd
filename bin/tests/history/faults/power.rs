//! What a loss of power takes from a journal: all after the last fsync. The journal writes a mark after each.
//!
//! The server and the metadata log lose only what they had in memory. That includes the applier's last commits.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};

use synapse_engine_journal::{BlockHeader, Kind};

const SEGMENT_HEADER_BYTES: usize = 64;

/// How far each segment may be durable without a mark: a daemon syncs at its start, and a full disk takes no mark.
#[derive(Default)]
pub(super) struct Journals(BTreeMap<PathBuf, u64>);

impl Journals {
    /// Takes all that is written by now for durable.
    pub(super) fn keep(&mut self, data_dir: &Path) {
        for path in last_segments(data_dir) {
            let (end, _) = walk(&path);
            self.0.insert(path, end);
        }
    }

    /// Cuts each log of a daemon that is down. Returns how many bytes of blocks are gone.
    pub(super) fn lose_unsynced(&self, data_dir: &Path) -> u64 {
        let mut lost = 0;
        for path in last_segments(data_dir) {
            let (end, Some(synced)) = walk(&path) else { continue };
            let durable = synced.max(self.0.get(&path).copied().unwrap_or(0));
            if durable < end {
                OpenOptions::new()
                    .write(true)
                    .open(&path)
                    .unwrap()
                    .set_len(durable)
                    .unwrap();
                lost += end - durable;
            }
        }
        lost
    }
}

/// A running daemon may remove a log or a segment at any time. Nothing is to be kept of it then.
fn last_segments(data_dir: &Path) -> Vec<PathBuf> {
    let entries = |dir: PathBuf| {
        fs::read_dir(dir)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
    };
    let last = |log| {
        entries(log)
            .filter(|path| path.extension().is_some_and(|it| it == "log"))
            .max()
    };
    entries(data_dir.join("journal")).filter_map(last).collect()
}

/// Where the blocks of a segment end, and how far its marks prove it synced.
fn walk(path: &Path) -> (u64, Option<u64>) {
    let bytes = fs::read(path).unwrap_or_default();
    let (mut at, mut synced) = (SEGMENT_HEADER_BYTES, None);
    while let Some(header) = bytes.get(at..).and_then(|rest| BlockHeader::parse(rest).ok()) {
        if header.kind == Kind::Mark {
            synced = synced.max(Some(header.last_hlc.0));
        }
        at += header.block_bytes();
    }
    (at.min(bytes.len()) as u64, synced)
}
