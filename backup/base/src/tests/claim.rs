use std::fs::File;
use std::time::{Duration, SystemTime};

use synapse_backup_archive::Archive;
use synapse_backup_catalog::{BackupId, Identity, Manifest, Object, Pack};
use synapse_backup_store::{Options, Store};
use synapse_wal_types::SystemId;

use super::plan::earlier;
use crate::claim::{claim, complete, tidy};

async fn archive(directory: &std::path::Path) -> Archive {
    let url = directory.to_str().unwrap().parse().unwrap();
    let store = Store::open(&url, Options::default()).await.unwrap();
    let ours = Identity {
        format: Identity::FORMAT,
        system: SystemId(7),
        major: 15,
        segment_bytes: 16 << 20,
    };
    Archive::of(store, &ours).await.unwrap()
}

/// A backup that refers to these packs. Those of its own are stored.
async fn naming(archive: &Archive, id: BackupId, packs: &[Pack]) -> Manifest {
    for pack in packs.iter().filter(|pack| pack.backup == id) {
        let path = pack.object().to_string();
        let _ = archive.store().create(&path, vec![0].into()).await.unwrap();
    }
    Manifest {
        id,
        packs: packs.to_vec(),
        ..earlier("base/5/16384", 4)
    }
}

async fn put(archive: &Archive, object: Object, manifest: &Manifest) {
    let path = object.to_string();
    archive.store().replace(&path, manifest.encode().into()).await.unwrap();
}

#[tokio::test]
async fn what_was_interrupted_long_ago_goes_but_for_packs_that_others_name() {
    let directory = tempfile::tempdir().unwrap();
    let archive = archive(directory.path()).await;
    let [old, young, whole] =
        ["20261215T000000Z", "20261216T000000Z", "20261217T000000Z"].map(|id| id.parse().unwrap());
    let pack = |backup, number| Pack { backup, number };
    let interrupted = naming(&archive, old, &[pack(old, 1), pack(old, 2), pack(old, 3)]).await;
    put(&archive, Object::Unfinished(old), &interrupted).await;
    let runs = naming(&archive, young, &[pack(old, 2), pack(young, 1)]).await;
    put(&archive, Object::Unfinished(young), &runs).await;
    let newest = naming(&archive, whole, &[pack(old, 1), pack(whole, 1)]).await;
    complete(&archive, &newest).await.unwrap();

    let objects = async || -> Vec<String> {
        let objects = archive.objects(Object::BASE_FOLDER).await.unwrap();
        objects.into_iter().map(|(object, _)| object.to_string()).collect()
    };
    let before = objects().await;
    tidy(&archive, whole).await.unwrap();
    assert_eq!(objects().await, before, "an interrupted backup is kept for a day");

    let days = SystemTime::now() - Duration::from_secs(2 * 24 * 60 * 60);
    let noted = directory.path().join(Object::Unfinished(old).to_string());
    File::options()
        .write(true)
        .open(noted)
        .unwrap()
        .set_modified(days)
        .unwrap();
    tidy(&archive, whole).await.unwrap();
    let gone = [pack(old, 3).object(), Object::Unfinished(old)].map(|object| object.to_string());
    let left: Vec<String> = before.into_iter().filter(|path| !gone.contains(path)).collect();
    assert_eq!(objects().await, left);
}

#[tokio::test]
async fn a_backup_that_names_a_missing_pack_never_stands() {
    let directory = tempfile::tempdir().unwrap();
    let archive = archive(directory.path()).await;
    let [other, id] = ["20261215T000000Z", "20261216T000000Z"].map(|id| id.parse().unwrap());
    let manifest = naming(
        &archive,
        id,
        &[Pack {
            backup: other,
            number: 1,
        }],
    )
    .await;
    let error = complete(&archive, &manifest).await.unwrap_err().to_string();
    assert!(
        error.starts_with("base/20261215T000000Z/00000001.pack went away"),
        "{error}"
    );
    assert_eq!(archive.backups().await.unwrap(), []);
}

#[tokio::test]
async fn backups_of_one_second_have_names_of_their_own() {
    let directory = tempfile::tempdir().unwrap();
    let archive = archive(directory.path()).await;
    let draft = Manifest {
        packs: Vec::new(),
        frames: Vec::new(),
        files: Vec::new(),
        ..earlier("base/5/16384", 4)
    };
    let first = claim(&archive, draft.clone()).await.unwrap();
    complete(&archive, &first).await.unwrap();
    let second = claim(&archive, draft.clone()).await.unwrap();
    let third = claim(&archive, draft).await.unwrap();
    assert!(first.id < second.id && second.id < third.id);
}
