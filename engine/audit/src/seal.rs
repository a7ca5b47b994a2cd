//! How an endpoint vouches for its client's address. The address travels in a setting, which the client could change too.

use ring::hmac::{HMAC_SHA256, Key, sign};

use crate::entry::hex;

/// A secret of a node and its endpoints.
#[derive(Clone, Copy, derive_more::Debug)]
#[debug("Seal {{ .. }}")]
pub struct Seal(pub [u8; 32]);

impl Seal {
    /// That of the node with this key. It tells nothing of the key.
    #[must_use]
    pub fn of(key: &[u8; 32]) -> Seal {
        Seal(Seal(*key).digest("the addresses of clients"))
    }

    /// The address with its proof, which holds in this server process only.
    #[must_use]
    pub fn stamp(&self, address: &str, process: u32) -> String {
        let digest = self.digest(&format!("{process} {address}"));
        format!("{address} {}", hex(&digest))
    }

    /// The address of a stamp that was made with this seal.
    #[must_use]
    pub fn address<'a>(&self, stamp: &'a str, process: u32) -> Option<&'a str> {
        let (address, _) = stamp.split_once(' ')?;
        (self.stamp(address, process) == stamp).then_some(address)
    }

    fn digest(&self, text: &str) -> [u8; 32] {
        let tag = sign(&Key::new(HMAC_SHA256, &self.0), text.as_bytes());
        tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}
