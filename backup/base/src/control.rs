use std::time::Duration;

use synapse_wal_crc::crc32c;

use crate::Error;
use crate::plan::Planned;
use crate::reading::{Done, Reader};
use crate::selection::CONTROL;

/// The length of `pg_control` (`PG_CONTROL_FILE_SIZE`).
const BYTES: u32 = 8192;
/// The contents and their checksum always fit into these bytes (`PG_CONTROL_MAX_SAFE_SIZE`), so that a disk writes them
/// at once.
const CONTENTS_BYTES: usize = 512;
/// How often it is read until it is whole: a reader can meet the server while it writes the file.
const READS_MAX: u32 = 50;
const REREAD_DELAY: Duration = Duration::from_millis(5);

/// `pg_control` as a file to be read.
pub(crate) fn planned() -> Planned {
    Planned::plain(CONTROL, u64::from(BYTES))
}

/// Reads `pg_control`, which is the file with this index.
pub(crate) async fn read(reader: &Reader, file: u32, level: i32) -> Result<Done, Error> {
    for _ in 0..READS_MAX {
        let rows = reader.rows([(CONTROL, 0, u64::from(BYTES))].into_iter()).await?;
        let bytes = rows.first().and_then(|row| row.get::<_, Option<&[u8]>>(0));
        if let Some(bytes) = bytes.filter(|bytes| bytes.len() == BYTES as usize && is_whole(bytes)) {
            return Ok(Done::of(file, bytes, level));
        }
        tokio::time::sleep(REREAD_DELAY).await;
    }
    Err(Error::Control)
}

/// Whether the checksum at the end of the contents is right. Its place differs between versions, so that each one is
/// tried.
fn is_whole(bytes: &[u8]) -> bool {
    let (words, _) = bytes[..bytes.len().min(CONTENTS_BYTES)].as_chunks::<4>();
    let mut places = words.iter().enumerate().skip(1);
    places.any(|(index, word)| crc32c([&bytes[..index * 4]]) == u32::from_le_bytes(*word))
}
