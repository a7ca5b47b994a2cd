//! Fetches the roles and the schema of `main` for another cell. No stream leaves a cell, so they come in messages.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synapse_engine_context::error::{AskError, Error};
use synapse_engine_identity::{CellName, Origin};
use synapse_engine_membership::{Membership, Request, Subject, Unanswered};

use super::dump::Dump;

/// The first piece comes when `pg_dump` has ended.
const PIECE_TIMEOUT: Duration = Duration::from_secs(600);

/// Asks for a [`SchemaPiece`] of what `pg_dump` has printed. The offset 0 begins a new dump.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct SchemaRequest {
    /// How many bytes the asker has.
    pub offset: usize,
}

/// The next bytes of a dump.
#[derive(Debug, Serialize, Deserialize)]
pub struct SchemaPiece {
    /// Of `pg_dump`.
    pub text: Bytes,
    /// What `synapse.all_roles` returns. The last piece has it, and no other.
    pub roles: Option<String>,
}

impl Request for SchemaRequest {
    const SUBJECT: Subject = Subject::Schema;
}

/// The writer of `main`, which has each change first, or else another of its members.
pub(super) fn source(membership: &Membership) -> Result<Origin, Error> {
    let (agreed, linked) = (membership.state().unwrap_or_default(), membership.post.linked());
    let members = agreed
        .members(CellName::MAIN)
        .origins()
        .filter(|it| linked.contains(it));
    let source = members.max_by_key(|it| Some(*it) == membership.writer_of(CellName::MAIN));
    source.ok_or_else(|| Error::TryAgain("no node of main answers, and this cell needs its schema".to_owned()))
}

/// `None` from a node of version 0.2.0.
pub(super) async fn fetch(membership: &Membership, from: Origin) -> Result<Option<Dump>, Error> {
    let mut dump = Dump::of(from.node);
    loop {
        let request = SchemaRequest { offset: dump.bytes() };
        let response = match membership.request(from, &request, PIECE_TIMEOUT).await {
            Err(Unanswered::Unknown(_)) => return Ok(None),
            response => response.map_err(|why| AskError::failed(from.node, why))?,
        };
        let SchemaPiece { text, roles } = response.read().map_err(|why| AskError::failed(from.node, why))?;
        dump.extend(&text)?;
        if let Some(roles) = roles {
            dump.roles = roles;
            return Ok(Some(dump));
        }
    }
}
