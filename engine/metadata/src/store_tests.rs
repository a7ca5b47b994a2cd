//! openraft's own tests of a store, on ours, and what they leave out.

use std::sync::Arc;

use openraft::storage::RaftStateMachine;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, RaftSnapshotBuilder, StorageError};
use synapse_engine_identity::{Incarnation, Origin};
use tempfile::TempDir;

use crate::disk::Disk;
use crate::log::Log;
use crate::machine::Machine;
use crate::types::{Entry, Types, Voter};

impl From<u64> for Voter {
    fn from(number: u64) -> Self {
        Voter(Origin {
            node: format!("n{number}").parse().unwrap(),
            incarnation: Incarnation(1),
        })
    }
}

struct Stores;

impl StoreBuilder<Types, Log, Machine, TempDir> for Stores {
    async fn build(&self) -> Result<(TempDir, Log, Machine), StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        let (disk, stored) = Disk::open(dir.path()).await.unwrap();
        let disk = Arc::new(disk);
        let log = Log::new(Arc::clone(&disk), &stored).unwrap();
        Ok((dir, log, Machine::new(disk, &stored).unwrap()))
    }
}

#[tokio::test]
async fn the_store_is_what_openraft_expects() {
    Suite::test_all(Stores).await.unwrap();
}

#[tokio::test]
async fn a_state_that_is_remembered_does_not_replace_a_newer_one_that_is_being_installed() {
    let (_dir, _, mut leader) = Stores.build().await.unwrap();
    let log_id = openraft::testing::log_id::<Types>(1, Voter::from(1), 600);
    let payload = EntryPayload::Blank;
    let entries = futures_util::stream::iter([Ok((Entry { log_id, payload }, None))]);
    leader.apply(entries).await.unwrap();
    let newer = leader.build_snapshot().await.unwrap();

    let dir = tempfile::tempdir().unwrap();
    let (disk, stored) = Disk::open(dir.path()).await.unwrap();
    let disk = Arc::new(disk);
    let behind = Machine::new(Arc::clone(&disk), &stored).unwrap();
    let mut installing = behind.clone();
    let installed = installing.install_snapshot(&newer.meta, newer.snapshot);
    tokio::try_join!(installed, behind.remember()).unwrap();
    disk.close().await;

    let (disk, stored) = Disk::open(dir.path()).await.unwrap();
    let mut restarted = Machine::new(Arc::new(disk), &stored).unwrap();
    assert_eq!(restarted.applied_state().await.unwrap().0, Some(log_id));
}
