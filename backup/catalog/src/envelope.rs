use std::cell::RefCell;

use serde::Serialize;
use serde::de::DeserializeOwned;
use zstd::zstd_safe::CParameter;

use crate::Error;

/// The uncompressed size of a frame; the last frame of an object may be smaller, and one with a whole file of a backup
/// larger. It is small enough that one record can be read without the whole segment, and large enough that compression
/// loses nothing.
pub const FRAME_BYTES: usize = 1 << 20;

/// The default compression level of zstd. On WAL of pgbench and of bulk loads, and on their tables, level 3 takes 1.7
/// times the processor time of this one. Its output is no smaller, and larger for WAL.
pub const LEVEL_DEFAULT: i32 = 1;

/// The match parameters for [`LEVEL_DEFAULT`]. Zstd's own would be a minimum match of 7 bytes and a hash table of
/// 2^14 entries. Repetitions in WAL and in tables are short and close together. These parameters make the output a
/// third smaller for tables and 3 % smaller for WAL, in no more time.
const MATCHES: [CParameter; 2] = [CParameter::MinMatch(5), CParameter::HashLog(12)];
/// For other levels: 0 leaves the match parameters to zstd.
const MATCHES_OF_LEVEL: [CParameter; 2] = [CParameter::MinMatch(0), CParameter::HashLog(0)];

/// The magic number of a skippable frame (RFC 8878, 3.1.2). Notes are stored in such a frame,
/// so that `zstd -d` ignores them.
const SKIPPABLE: u32 = 0x184D_2A5A;
/// The last bytes of every object with notes.
const MAGIC: [u8; 8] = *b"SynWAL\r\n";
/// The format version of the notes.
const FORMAT: u16 = 1;
const TRAILER_BYTES: usize = 4 + 4 + 4 + 2 + 2 + MAGIC.len();
/// The largest valid size of notes. Notes of WAL take some kilobytes, the manifest of a base backup some 30 bytes for
/// each mebibyte of the cluster. A greater length means that the object is damaged, and no memory is reserved for it.
const NOTES_BYTES_MAX: usize = 2 << 30;

/// A compressed frame, as it is stored in an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compressed {
    /// The compressed bytes.
    pub stored: Vec<u8>,
    /// Their CRC-32.
    pub crc: u32,
    /// The uncompressed size in bytes.
    pub bytes: u32,
}

/// A compression context with its output buffer. Each thread keeps its own. When they were allocated for each frame
/// anew, the kernel had to map and unmap megabytes each time, which took a third of the processor time.
struct Compressor {
    context: zstd::bulk::Compressor<'static>,
    level: i32,
    out: Vec<u8>,
}

thread_local! {
    static COMPRESSOR: RefCell<Compressor> = RefCell::new(Compressor {
        context: zstd::bulk::Compressor::default(),
        level: zstd::DEFAULT_COMPRESSION_LEVEL,
        out: Vec::new(),
    });
}

impl Compressor {
    fn compress(&mut self, raw: &[u8], level: i32) -> Vec<u8> {
        if self.level != level {
            self.context
                .set_compression_level(level)
                .expect("levels are checked where they are given");
            let matches = if level == LEVEL_DEFAULT {
                MATCHES
            } else {
                MATCHES_OF_LEVEL
            };
            for parameter in matches {
                self.context.set_parameter(parameter).expect("within zstd's bounds");
            }
            self.level = level;
        }
        self.out.clear();
        self.out.reserve(zstd::zstd_safe::compress_bound(raw.len()));
        let stored = self.context.compress_to_buffer(raw, &mut self.out);
        stored.expect("there is room for the worst case");
        self.out.clone()
    }
}

/// Compresses a frame.
#[must_use]
pub fn compress(raw: &[u8], level: i32) -> Compressed {
    let stored = COMPRESSOR.with_borrow_mut(|compressor| compressor.compress(raw, level));
    Compressed {
        crc: crc32fast::hash(&stored),
        stored,
        bytes: u32::try_from(raw.len()).expect("a frame is small"),
    }
}

/// Decompresses a frame and checks it.
///
/// # Errors
/// [`Error::Damaged`] when the bytes are not those that were written.
pub fn decompress(stored: &[u8], crc: u32, bytes: usize) -> Result<Vec<u8>, Error> {
    let found = crc32fast::hash(stored);
    if found != crc {
        return Err(Error::damaged(
            "frame",
            format_args!("checksum {crc:08x}"),
            format_args!("{found:08x}"),
        ));
    }
    let raw = zstd::bulk::decompress(stored, bytes)
        .map_err(|error| Error::damaged("frame", format_args!("{bytes} bytes"), error))?;
    if raw.len() != bytes {
        return Err(Error::damaged("frame", format_args!("{bytes} bytes"), raw.len()));
    }
    Ok(raw)
}

/// The notes at the end of an object, after its frames.
#[derive(Clone, Debug, PartialEq)]
pub enum Footer<T> {
    /// The notes were read.
    Notes(T),
    /// The bytes that were given do not hold all of the notes. This many of the object's last bytes do.
    Needs(u64),
}

impl<T: Serialize + DeserializeOwned> Footer<T> {
    /// Appends notes to an object's frames.
    pub fn write(notes: &T, out: &mut Vec<u8>) {
        let plain = postcard::to_vec(notes).expect("notes are plain data");
        let Compressed { stored, crc, .. } = compress(&plain, LEVEL_DEFAULT);
        let length = |bytes: usize| u32::try_from(bytes).expect("notes are bounded by the segment that they tell of");
        out.extend(SKIPPABLE.to_le_bytes());
        out.extend(length(stored.len() + TRAILER_BYTES).to_le_bytes());
        out.extend(&stored);
        out.extend(length(stored.len()).to_le_bytes());
        out.extend(length(plain.len()).to_le_bytes());
        out.extend(crc.to_le_bytes());
        out.extend(FORMAT.to_le_bytes());
        out.extend([0; 2]);
        out.extend(MAGIC);
    }

    /// Reads notes from the last bytes of an object; any number of bytes may be given.
    ///
    /// # Errors
    /// [`Error::Damaged`], [`Error::Format`].
    pub fn read(tail: &[u8]) -> Result<Footer<T>, Error> {
        let damaged =
            |expected: &str| Error::damaged("end of an object", expected, format_args!("{} bytes", tail.len()));
        let (rest, trailer) = tail
            .split_last_chunk::<TRAILER_BYTES>()
            .ok_or_else(|| damaged("a trailer"))?;
        let [s0, s1, s2, s3, p0, p1, p2, p3, c0, c1, c2, c3, f0, f1, _, _, magic @ ..] = *trailer;
        if magic != MAGIC {
            return Err(damaged("the mark of archived WAL"));
        }
        let format = u16::from_le_bytes([f0, f1]);
        if format != FORMAT {
            return Err(Error::Format {
                found: format,
                known: FORMAT,
            });
        }
        let [stored, plain] = [[s0, s1, s2, s3], [p0, p1, p2, p3]].map(|bytes| u32::from_le_bytes(bytes) as usize);
        if stored.max(plain) > NOTES_BYTES_MAX {
            return Err(damaged("notes of at most 2 GiB"));
        }
        let Some(start) = rest.len().checked_sub(stored) else {
            return Ok(Footer::Needs((stored + TRAILER_BYTES) as u64));
        };
        let bytes = decompress(&rest[start..], u32::from_le_bytes([c0, c1, c2, c3]), plain)?;
        let notes = postcard::from_bytes(&bytes).map_err(|error| Error::damaged("notes", "their form", error))?;
        Ok(Footer::Notes(notes))
    }
}
