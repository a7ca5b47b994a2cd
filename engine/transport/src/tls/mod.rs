//! Mutual TLS 1.3 between the nodes of one cluster.
//!
//! Sessions are never resumed, because a resumed session would not check the peer's certificate chain again.

mod keys;
mod material;
mod verify;

pub use keys::{Keys, TlsFiles, Trust};
pub(crate) use material::{APPLYING, RENEWING, TUNNEL, applying_client};
pub use material::{Credentials, Expiry, TlsMaterial};
