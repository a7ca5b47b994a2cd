use super::*;

async fn written(disk: &Disk, changes: Vec<Change>) {
    disk.persist(changes).await.unwrap();
}

fn entry(number: u64, length: usize) -> Change {
    Change::Set(Item::Entry(number), vec![b'x'; length])
}

async fn reopened(dir: &Path, disk: Disk) -> (Disk, Stored) {
    disk.close().await;
    Disk::open(dir).await.unwrap()
}

#[tokio::test]
async fn what_is_durable_is_there_again() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, stored) = Disk::open(dir.path()).await.unwrap();
    assert_eq!(stored, Stored::default());
    written(&disk, (1..=5).map(|number| entry(number, 10_000)).collect()).await;
    written(
        &disk,
        vec![Change::Set(Item::Vote, b"n1".to_vec()), Change::Truncate(4)],
    )
    .await;
    written(&disk, vec![Change::Purge(1), entry(4, 5)]).await;
    let (_, stored) = reopened(dir.path(), disk).await;
    let lengths: Vec<(Item, usize)> = stored.iter().map(|(item, bytes)| (*item, bytes.len())).collect();
    let entries = [(2, 10_000), (3, 10_000), (4, 5)].map(|(number, length)| (Item::Entry(number), length));
    assert_eq!(lengths, [&[(Item::Vote, 2)], &entries[..]].concat());
}

/// The end of a log is replaced in one batch, as a follower does that had entries of a leader that was deposed.
#[tokio::test]
async fn the_later_of_two_changes_in_a_batch_counts() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, _) = Disk::open(dir.path()).await.unwrap();
    written(
        &disk,
        vec![entry(1, 1), entry(2, 9_000), Change::Truncate(2), entry(2, 4)],
    )
    .await;
    let (_, stored) = reopened(dir.path(), disk).await;
    assert_eq!(stored[&Item::Entry(2)].len(), 4);
}

#[tokio::test]
async fn the_files_stay_small_however_much_goes_through_them() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, _) = Disk::open(dir.path()).await.unwrap();
    let mut largest = 0;
    for number in 1..=30_000u64 {
        let mut changes = vec![entry(number, 2_000)];
        if number % 500 == 0 {
            changes.push(Change::Purge(number - 500));
            written(&disk, changes).await;
            largest = largest.max(size(dir.path()));
        } else {
            disk.write(changes, None).await.unwrap();
        }
    }
    assert!(largest < 100 << 20, "{largest}");
    let (_, stored) = reopened(dir.path(), disk).await;
    assert_eq!(stored.len(), 500);
}

fn size(dir: &Path) -> u64 {
    let files = std::fs::read_dir(dir).unwrap().map(|file| file.unwrap());
    files
        .map(|file| match file.metadata() {
            Ok(data) if data.is_dir() => size(&file.path()),
            Ok(data) => data.len(),
            // It was removed since the directory was read.
            Err(_) => 0,
        })
        .sum()
}

#[tokio::test]
async fn a_snapshot_that_sled_could_not_finish_does_not_keep_the_log_from_opening() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, _) = Disk::open(dir.path()).await.unwrap();
    written(&disk, vec![entry(1, 5)]).await;
    std::fs::write(dir.path().join("log-1/snap.00000000000FFFFF.generating"), b"").unwrap();
    let (_, stored) = reopened(dir.path(), disk).await;
    assert_eq!(stored, Stored::from([(Item::Entry(1), b"xxxxx".to_vec())]));
}
