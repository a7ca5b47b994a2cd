//! What a member with an archive does for a restore point.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, Origin, VersionVector};
use synapse_wal_types::Lsn;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::members;
use crate::messages::{Question, Response};
use crate::node::Node;
use crate::points::RestorePoint;
use crate::writers::{ASK_TIMEOUT, in_cell};

const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(90);
/// Behind the point, a message tells a restore in which files it finds the later [notes](crate::WalNotes). Only a commit has it
/// flushed soon.
const FILES: &str = "SELECT pg_logical_emit_message(false, $1, json_build_object('serves', serves, \
        'commits', pg_relation_filenode('synapse.commits')::int8, 'past_commits', pg_relation_filenode('synapse.past_commits')::int8, \
        'parts', pg_relation_filenode('synapse.parts')::int8, 'placement', pg_relation_filenode('synapse.placement')::int8, \
        'voided', pg_relation_filenode('synapse.voided')::int8)::text)::text \
    FROM pg_current_xact_id(), synapse.present_placement";

/// Why an archive has failed.
pub type ArchiveError = Box<dyn std::error::Error + Send + Sync>;

/// This node's archive.
pub trait Archiver: Send + Sync {
    /// Whether it has a backup, and gets the WAL.
    fn can_restore(&self) -> bool;
    /// Waits until it has the WAL up to here.
    fn until_archived(self: Arc<Self>, end: Lsn) -> BoxFuture<'static, Result<(), ArchiveError>>;
    /// Lists a point.
    fn note(self: Arc<Self>, point: RestorePoint) -> BoxFuture<'static, Result<(), ArchiveError>>;
}

/// What a member does.
#[derive(Serialize, Deserialize)]
pub(crate) enum MemberStep {
    /// `bool`.
    HasArchive,
    /// `bool`: whether its archive can restore it, and it has applied this.
    CatchUp(VersionVector),
    /// `u64`: where its WAL has this name, after it has applied this.
    Mark(VersionVector, String),
    /// `()`, once its archive has that.
    Archive(u64),
    /// `()`.
    Note(RestorePoint),
}

pub(crate) async fn step(node: &Node, step: MemberStep) -> Result<Response, Error> {
    let archiver = node.archiver.get().and_then(Weak::upgrade);
    let archiver = archiver.ok_or(Error::Stopping)?;
    Ok(match step {
        MemberStep::HasArchive => Response::of(&node.shared.config.archive.is_some()),
        MemberStep::CatchUp(position) => {
            Response::of(&(archiver.can_restore() && members::catch_up(node, position).await.is_ok()))
        }
        MemberStep::Mark(position, target) => {
            members::catch_up(node, position).await?;
            node.rows("SELECT FROM synapse.mark_point($1)", &[(&target, Type::TEXT)])
                .await?;
            let end: String = node.value(FILES, &[(&target, Type::TEXT)]).await?;
            Response::of(&end.parse::<Lsn>().map_err(Error::value)?.0)
        }
        MemberStep::Archive(end) => Response::of(&archiver.until_archived(Lsn(end)).await.map_err(Error::Archive)?),
        MemberStep::Note(point) => Response::of(&archiver.note(point).await.map_err(Error::Archive)?),
    })
}

/// The answers of those members that succeed. One has to.
pub(super) async fn on_some<T: DeserializeOwned>(
    node: &Node,
    cell: CellName,
    steps: Vec<(Origin, MemberStep)>,
) -> Result<(CellName, Vec<(Origin, T)>), Error> {
    let outcomes = steps.into_iter().map(|(member, step)| async move {
        let patience = match step {
            MemberStep::HasArchive | MemberStep::CatchUp(_) | MemberStep::Mark(..) => ASK_TIMEOUT,
            MemberStep::Archive(_) | MemberStep::Note(_) => ARCHIVE_TIMEOUT,
        };
        let answer = match member == node.shared.me {
            true => self::step(node, step)
                .await
                .and_then(|response| response.read().map_err(Error::Malformed)),
            false => node.ask(member, &Question::OfPoint(step), patience).await,
        };
        (member, answer)
    });
    let (mut answers, mut errors) = (Vec::new(), Vec::new());
    for (member, outcome) in join_all(outcomes).await {
        match outcome {
            Ok(answer) => answers.push((member, answer)),
            Err(error) => errors.push((member.node, error)),
        }
    }
    if answers.is_empty() {
        return in_cell(cell, Err(Error::NoMember(errors)));
    }
    Ok((cell, answers))
}
