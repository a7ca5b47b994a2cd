//! Certificates, authorities, and tokens for new nodes.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, Fingerprint, NodeId};
use synapse_engine_membership::{CertificatesView, Revoked};
use synapse_engine_transport::cert::Authority;

use super::failure::Failure;
use crate::daemon::Daemon;

/// For how long a token is valid unless something else is asked for: an hour.
const VALID: u64 = 3600;
/// The longest time that a token may be valid: a month.
const VALID_MAX: u64 = 30 * 24 * 3600;

/// The cluster's certificates; `null` as long as the members are not agreed.
pub(crate) async fn list(daemon: Arc<Daemon>) -> Json<Option<CertificatesView>> {
    Json(daemon.membership.certificates())
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Authorities {
    /// Those that this node trusts, as PEM.
    certificates: String,
}

pub(crate) async fn authorities(daemon: Arc<Daemon>) -> Json<Authorities> {
    let certificates = daemon.keys.current().authorities_pem();
    Json(Authorities { certificates })
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct AddRequest {
    node: Option<NodeId>,
    /// The cell that it joins. Without one, that of the member that it replaces, or what its configuration says.
    #[serde(default)]
    cell: Option<CellName>,
    #[serde(default = "valid")]
    valid_seconds: u64,
}

const fn valid() -> u64 {
    VALID
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Added {
    node: Option<NodeId>,
    token: String,
    expires: String,
}

/// Makes a token with which one node can join.
pub(crate) async fn add(
    daemon: Arc<Daemon>,
    AddRequest {
        node,
        cell,
        valid_seconds,
    }: AddRequest,
) -> Result<Json<Added>, Failure> {
    if !(1..=VALID_MAX).contains(&valid_seconds) {
        return Err(Failure::usage("valid_seconds: expected 1 second to 30 days"));
    }
    // A node of another cell asks the members of that cell when it joins.
    let joined = cell.or_else(|| daemon.membership.state()?.cell_of(node?));
    if joined.is_none_or(|cell| cell == daemon.shared.cell()) {
        super::only_here::refuse(&daemon, daemon.shared.nodes(), "a new node would lack something").await?;
    }
    let adding = Arc::clone(&daemon.membership).add_node(node, cell, Duration::from_secs(valid_seconds));
    let (token, expires) = adding.await?;
    Ok(Json(Added {
        node,
        token: token.to_string(),
        expires: humantime::format_rfc3339_seconds(expires).to_string(),
    }))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct AdoptRequest {
    certificate: String,
    key: String,
}

/// Gives the members the key of their authority.
pub(crate) async fn adopt(
    daemon: Arc<Daemon>,
    AdoptRequest { certificate, key }: AdoptRequest,
) -> Result<Json<CertificatesView>, Failure> {
    let authority = Authority { certificate, key };
    Arc::clone(&daemon.membership).adopt(authority).await?;
    now(&daemon)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RotateRequest {}

/// Begins to replace the authority.
pub(crate) async fn rotate(daemon: Arc<Daemon>, _: RotateRequest) -> Result<Json<CertificatesView>, Failure> {
    Arc::clone(&daemon.membership).rotate().await?;
    now(&daemon)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RenewRequest {
    node: NodeId,
}

/// Has a member issue itself a new certificate.
pub(crate) async fn renew(
    daemon: Arc<Daemon>,
    RenewRequest { node }: RenewRequest,
) -> Result<Json<CertificatesView>, Failure> {
    Arc::clone(&daemon.membership).renew(node).await?;
    now(&daemon)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
pub(crate) enum RevokeRequest {
    Node(NodeId),
    Certificate(Fingerprint),
}

/// Has no member accept a certificate any more.
pub(crate) async fn revoke(daemon: Arc<Daemon>, request: RevokeRequest) -> Result<Json<CertificatesView>, Failure> {
    let what = match request {
        RevokeRequest::Node(node) => Revoked::Node(node),
        RevokeRequest::Certificate(certificate) => Revoked::Certificate(certificate),
    };
    Arc::clone(&daemon.membership).revoke(what).await?;
    now(&daemon)
}

fn now(daemon: &Daemon) -> Result<Json<CertificatesView>, Failure> {
    let view = daemon.membership.certificates();
    view.map(Json).ok_or_else(|| Failure::unreachable("the daemon stops"))
}
