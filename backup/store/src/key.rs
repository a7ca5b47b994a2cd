//! The key of an encrypted archive, and its key file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use ring::hkdf;
use ring::rand::{SecureRandom, SystemRandom};

use crate::Error;

#[cfg(test)]
mod tests;

/// The word before the key on its line. Another kind of key would get another word.
const NAME: &str = "synapse-archive-key-1";
/// The comment in a key file, for a person who finds it.
const COMMENT: &str =
    "# The key of a SynapseDB archive. Without it nobody can restore from that archive, and whoever has it can read
# everything in it. Keep a copy in another place than the archive.";
/// The most bytes that are read. A key file has a few lines, and a device file given by
/// mistake must not fill the memory.
const FILE_BYTES_MAX: u64 = 4096;

/// The key with which a store's objects are encrypted. It comes from a file that other users may not read.
/// `Debug` does not print the key.
#[derive(Clone, derive_more::Debug)]
#[debug("KeyFile({id})")]
pub struct KeyFile {
    secret: [u8; 32],
    id: KeyId,
}

/// Identifies a key without revealing anything about it. Each encrypted object has the ID of its key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, derive_more::Debug, derive_more::Display)]
#[debug("KeyId({})", hexadecimal(_0))]
#[display("{}", hexadecimal(_0))]
pub struct KeyId(pub(crate) [u8; 8]);

impl KeyFile {
    /// Reads a key file. It is an error if other users than its owner may read it; a file of root's
    /// may also be readable by its group.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let failed = |source| Error::io("read the key file", path)(source);
        let file = File::open(path).map_err(failed)?;
        let metadata = file.metadata().map_err(failed)?;
        let others_max = if metadata.uid() == 0 { 0o040 } else { 0 };
        if metadata.mode() & 0o077 & !others_max != 0 {
            return Err(Error::KeyExposed {
                path: path.to_owned(),
                mode: metadata.mode() & 0o777,
            });
        }
        let mut text = String::new();
        file.take(FILE_BYTES_MAX).read_to_string(&mut text).map_err(failed)?;
        let secret = text.lines().find_map(secret_of_line);
        secret
            .map(KeyFile::new)
            .ok_or_else(|| Error::NoKey { path: path.to_owned() })
    }

    /// Creates a new key and its file, which must not exist yet. The file is durable on return.
    pub fn create(path: &Path) -> Result<Self, Error> {
        let failed = |source| Error::io("create the key file", path)(source);
        let mut secret = [0; 32];
        SystemRandom::new()
            .fill(&mut secret)
            .map_err(|_| failed(io::Error::other("the system gives no random bytes")))?;
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)
            .map_err(failed)?;
        let text = format!("{COMMENT}\n{NAME} {}\n", hexadecimal(&secret));
        let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
        if let Err(error) = written.and_then(|()| sync_parent(path)) {
            // The file can be removed, because nothing is encrypted with this key yet.
            fs::remove_file(path).map_err(failed)?;
            return Err(failed(error));
        }
        Ok(KeyFile::new(secret))
    }

    fn new(secret: [u8; 32]) -> Self {
        let mut id = [0; 8];
        derive(&secret, b"the name of a key", &[], &mut id);
        KeyFile { secret, id: KeyId(id) }
    }

    /// The key's ID.
    #[must_use]
    pub fn id(&self) -> KeyId {
        self.id
    }

    /// Fills `out` with bytes that are derived from this key, a salt and a purpose.
    pub(crate) fn derive(&self, salt: &[u8], purpose: &[&[u8]], out: &mut [u8]) {
        derive(&self.secret, salt, purpose, out);
    }
}

/// HKDF with SHA-256 (RFC 5869).
fn derive(secret: &[u8], salt: &[u8], purpose: &[&[u8]], out: &mut [u8]) {
    struct Length(usize);
    impl hkdf::KeyType for Length {
        fn len(&self) -> usize {
            self.0
        }
    }
    hkdf::Salt::new(hkdf::HKDF_SHA256, salt)
        .extract(secret)
        .expand(purpose, Length(out.len()))
        .and_then(|derived| derived.fill(out))
        .expect("it fails only for more than 255 times 32 bytes");
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn secret_of_line(line: &str) -> Option<[u8; 32]> {
    let digits = line.strip_prefix(NAME)?.trim();
    if digits.len() != 64 || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    let mut secret = [0; 32];
    for (at, byte) in secret.iter_mut().enumerate() {
        *byte = u8::from_str_radix(digits.get(2 * at..2 * at + 2)?, 16).ok()?;
    }
    Some(secret)
}
