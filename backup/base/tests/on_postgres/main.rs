//! Backs up real servers, and compares what is restored with what the server had.
#![cfg(test)]

mod restoring;

mod damaged;
mod full;
mod incremental;
mod interrupted;
mod load;
mod privileges;
mod replaced;
mod standby;

use std::path::Path;

use synapse_backup_archive::Archive;
use synapse_backup_base::{Kind, Options, Report, take};
use synapse_backup_catalog::Identity;
use synapse_backup_store::{Options as StoreOptions, Store};
use synapse_wal_client::{Connection, Session};
use synapse_wal_testing::Server;
use tempfile::TempDir;

/// The archive of one test. It is deleted when the value is dropped.
struct Kept {
    archive: Archive,
    _directory: TempDir,
}

/// An empty archive for a server.
async fn archive(server: &Server) -> Kept {
    let directory = tempfile::tempdir().unwrap();
    let archive = open(server, directory.path()).await;
    Kept {
        archive,
        _directory: directory,
    }
}

async fn open(server: &Server, directory: &Path) -> Archive {
    let url = directory.to_str().unwrap().parse().unwrap();
    let store = Store::open(&url, StoreOptions::default()).await.unwrap();
    let dsn = server.dsn().parse().unwrap();
    let mut session = Connection::connect(&dsn, synapse_wal_client::Kind::Physical, &Session::default())
        .await
        .unwrap();
    let ours = Identity {
        format: Identity::FORMAT,
        system: session.identify_system().await.unwrap().system,
        major: server.version.major(),
        segment_bytes: server.size.bytes(),
    };
    Archive::of(store, &ours).await.unwrap()
}

fn of_kind(kind: Kind) -> Options {
    Options {
        kind,
        ..Options::default()
    }
}

async fn back_up(server: &Server, archive: &Archive, options: &Options) -> Report {
    let dsn = server.dsn().parse().unwrap();
    let report = sent(take(archive, &dsn, options, &|_| {})).await.unwrap();
    println!("{report:?}");
    report
}

/// Checks that the future is `Send`, because a command may run it as a task.
fn sent<F: Future + Send>(future: F) -> F {
    future
}
