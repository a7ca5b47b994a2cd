use synapse_backup_catalog::FRAME_BYTES;

use crate::page::PAGE_BYTES;
use crate::plan::Planned;

/// The most of a relation that one call of `pg_read_binary_file` reads. Larger reads are no faster (measured from 128 KiB
/// to 1 MiB), and the driver holds the whole result in memory.
pub(crate) const READ_BYTES: usize = 256 << 10;
const PAGE: u64 = PAGE_BYTES as u64;
/// The most calls in one query. Small files reach this limit.
const READS_MAX: usize = 512;

/// A stretch of a file that is read at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Read {
    /// The index of the file.
    pub(crate) file: u32,
    pub(crate) at: u64,
    /// By the listing. A file that is read whole may turn out to have more.
    pub(crate) bytes: u32,
}

/// Divides what is read of files into batches. Each batch becomes a frame, and small files share one.
#[derive(Clone, Debug)]
pub(crate) struct Batches<F> {
    files: F,
    file: usize,
    range: usize,
    /// Bytes of the range that are in earlier reads.
    within: u64,
}

impl<F: AsRef<[Planned]>> Batches<F> {
    pub(crate) fn of(files: F) -> Batches<F> {
        Batches {
            files,
            file: 0,
            range: 0,
            within: 0,
        }
    }

    /// The next stretch, of at most `room` bytes; `None` at the end, or when there is no room for it. Files are cut
    /// between pages only, so that each is judged whole.
    fn next_read(&mut self, room: u64) -> Option<Read> {
        loop {
            let file = self.files.as_ref().get(self.file)?;
            let index = u32::try_from(self.file).expect("fewer than four billion files");
            if file.is_read_whole() {
                // A file that fits into no frame gets one of its own.
                if file.bytes > room && room < FRAME_BYTES as u64 {
                    return None;
                }
                self.file += 1;
                return Some(Read {
                    file: index,
                    at: 0,
                    bytes: u32::try_from(file.bytes).expect("at most WHOLE_BYTES_MAX"),
                });
            }
            let Some(range) = file.reads.get(self.range) else {
                (self.file, self.range) = (self.file + 1, 0);
                continue;
            };
            let at = range.start + self.within;
            if at == range.end {
                (self.range, self.within) = (self.range + 1, 0);
                continue;
            }
            let (left, most) = (range.end - at, (READ_BYTES as u64).min(room));
            let bytes = match left <= most {
                true => left,
                false => most / PAGE * PAGE,
            };
            if bytes == 0 {
                return None;
            }
            self.within += bytes;
            return Some(Read {
                file: index,
                at,
                bytes: u32::try_from(bytes).expect("at most READ_BYTES"),
            });
        }
    }
}

impl<F: AsRef<[Planned]>> Iterator for Batches<F> {
    type Item = Vec<Read>;

    fn next(&mut self) -> Option<Vec<Read>> {
        let (mut batch, mut room) = (Vec::new(), FRAME_BYTES as u64);
        while room > 0 && batch.len() < READS_MAX {
            let Some(read) = self.next_read(room) else { break };
            room = room.saturating_sub(u64::from(read.bytes));
            batch.push(read);
        }
        (!batch.is_empty()).then_some(batch)
    }
}
