//! Why the daemon cannot do something with its archive.

use synapse_engine_context::error::Error;

/// The status and the log show only its text, so that has the causes.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the texts say it")]
pub enum ArchiveError {
    #[error(transparent)]
    Daemon(#[from] Error),
    #[error(transparent)]
    Store(#[from] synapse_backup_store::Error),
    #[error("{}", .0.with_causes())]
    Archive(#[from] synapse_backup_archive::Error),
    #[error("{}", with_causes(.0))]
    Backup(#[from] synapse_backup_base::Error),
    #[error("{}", with_causes(.0))]
    Restore(#[from] synapse_backup_restore::Error),
    #[error("it is the archive of another server; hint: give this one a new folder")]
    OtherServer,
    #[error("{0} is damaged: {1}")]
    Nameplate(String, #[source] serde_json::Error),
    #[error("this node is being copied; hint: take the backup when that has ended")]
    BeingCopied,
    #[error("a backup needs its WAL, and none is being archived: {}", .0.as_deref().unwrap_or("the server sends none"))]
    NotArchiving(Option<String>),
    #[error("the archive lacks WAL of backup {0}; hint: take another one")]
    LacksWal(String),
    #[error(
        "backup {id} has {pages} page(s) with a wrong checksum, the first is {first}; hint: look at the server's disk"
    )]
    Checksums { id: String, pages: usize, first: String },
    #[error("backup {0} is complete, and old ones cannot be deleted: {why}", why = with_causes(.1))]
    NotPruned(String, #[source] Box<synapse_backup_restore::Error>),
}

fn with_causes(error: &impl std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |text, cause| {
        match text.contains(&cause.to_string()) {
            true => text,
            false => format!("{text}: {cause}"),
        }
    })
}
