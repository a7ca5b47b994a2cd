//! Fills files with the contents of a backup's frames. Each frame is read and decompressed
//! once, even if several files use it.

use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use synapse_backup_catalog::{Manifest, decompress};
use synapse_backup_store::Store;

use crate::tree::Tree;
use crate::{Error, Result};

/// Compressed bytes that one request reads at most: enough that the store's latency does not matter, few enough that
/// many requests fit into memory.
pub(crate) const BATCH_BYTES: u64 = 4 << 20;

/// A part of a frame, and the extent of a file to which it belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Use {
    frame: u32,
    file: u32,
    extent: u32,
}

/// Consecutive frames of a pack, which are read with one request.
#[derive(Debug)]
struct Batch {
    pack: u32,
    range: Range<u64>,
    frames: Vec<u32>,
}

/// The frames that are to be read, and the files to which their contents go.
#[derive(Debug)]
pub(crate) struct Work {
    manifest: Arc<Manifest>,
    uses: Vec<Use>,
    batches: Vec<Batch>,
}

impl Work {
    pub(crate) fn of(manifest: Arc<Manifest>) -> Work {
        let index = |index: usize| u32::try_from(index).expect("a manifest has fewer than 2^32 of anything");
        let mut uses: Vec<Use> = Vec::new();
        for (file, entry) in manifest.files.iter().enumerate() {
            uses.extend(entry.extents.iter().enumerate().map(|(extent, part)| Use {
                frame: part.frame,
                file: index(file),
                extent: index(extent),
            }));
        }
        uses.sort_unstable();
        let mut frames: Vec<u32> = uses.iter().map(|part| part.frame).collect();
        frames.dedup();
        frames.sort_by_key(|index| {
            let frame = manifest.frames[*index as usize];
            (frame.pack, frame.offset)
        });
        let batches = batches(&manifest, &frames);
        Work {
            manifest,
            uses,
            batches,
        }
    }

    /// How many compressed bytes are read.
    pub(crate) fn read_bytes(&self) -> u64 {
        self.batches
            .iter()
            .map(|batch| batch.range.end - batch.range.start)
            .sum()
    }

    /// How many bytes are written to files.
    pub(crate) fn write_bytes(&self) -> u64 {
        let extents = self.manifest.files.iter().flat_map(|file| &file.extents);
        extents.map(|extent| u64::from(extent.bytes)).sum()
    }

    /// Reads all frames and writes the files, `jobs` batches at a time. After each batch `told` is called with the
    /// number of compressed bytes in it.
    pub(crate) async fn run(
        self: &Arc<Self>,
        store: &Store,
        tree: &Arc<Tree>,
        jobs: usize,
        mut told: impl FnMut(u64),
    ) -> Result<()> {
        let batches = stream::iter(0..self.batches.len()).map(|batch| self.batch(store, tree, batch));
        let mut done = batches.buffer_unordered(jobs.max(1));
        while let Some(bytes) = done.try_next().await? {
            told(bytes);
        }
        Ok(())
    }

    async fn batch(self: &Arc<Self>, store: &Store, tree: &Arc<Tree>, index: usize) -> Result<u64> {
        let Some(Batch { pack, range, .. }) = self.batches.get(index) else {
            return Ok(0);
        };
        let object = self.manifest.packs[*pack as usize].object();
        let stored = store.get_range(&object.to_string(), range.clone()).await;
        let stored = stored.map_err(synapse_backup_archive::Error::from)?;
        let (work, tree) = (Arc::clone(self), Arc::clone(tree));
        let written = tokio::task::spawn_blocking(move || work.write(&tree, index, &stored));
        written.await.expect("writing does not panic, and nobody aborts it")?;
        Ok(range.end - range.start)
    }

    fn write(&self, tree: &Tree, index: usize, stored: &[u8]) -> Result<()> {
        let Some(batch) = self.batches.get(index) else {
            return Ok(());
        };
        let mut rest = stored;
        for index in &batch.frames {
            let frame = self.manifest.frames[*index as usize];
            let (now, later) = rest.split_at((frame.stored as usize).min(rest.len()));
            rest = later;
            let raw = decompress(now, frame.crc, frame.bytes as usize).map_err(|source| Error::Frame {
                backup: self.manifest.packs[frame.pack as usize].backup,
                source,
            })?;
            let first = self.uses.partition_point(|part| part.frame < *index);
            for part in self.uses[first..].iter().take_while(|part| part.frame == *index) {
                let extent = self.manifest.files[part.file as usize].extents[part.extent as usize];
                let from = extent.from as usize;
                tree.write(part.file, extent.at, &raw[from..from + extent.bytes as usize])?;
            }
        }
        Ok(())
    }
}

/// Joins frames that are consecutive in their pack to batches. `frames` must be sorted by pack and offset.
fn batches(manifest: &Manifest, frames: &[u32]) -> Vec<Batch> {
    let mut batches: Vec<Batch> = Vec::new();
    for index in frames {
        let frame = manifest.frames[*index as usize];
        let end = frame.offset + u64::from(frame.stored);
        match batches.last_mut() {
            Some(last)
                if last.pack == frame.pack
                    && last.range.end == frame.offset
                    && end - last.range.start <= BATCH_BYTES =>
            {
                last.range.end = end;
                last.frames.push(*index);
            }
            Some(_) | None => batches.push(Batch {
                pack: frame.pack,
                range: frame.offset..end,
                frames: vec![*index],
            }),
        }
    }
    batches
}
