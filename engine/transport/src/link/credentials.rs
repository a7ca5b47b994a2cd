//! Ends links when the certificate of the peer is not accepted any more.

use std::sync::Arc;

use super::shared::Shared;
use crate::hello::Refusal;
use crate::tls::{Credentials, Keys};

/// Runs as long as the link.
pub(super) async fn check(shared: Arc<Shared>, keys: Arc<Keys>, shown: Credentials) {
    tokio::select! {
        () = keys.until_rejected(shown) => shared.refuse(Refusal::Revoked),
        () = shared.ended.cancelled() => {}
    }
}
