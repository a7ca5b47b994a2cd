use std::ops::Range;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::task::JoinSet;

use crate::{Created, Error, ErrorClass, Store};

/// Object sizes at which a store that splits objects into pieces may make mistakes.
const SIZES: [usize; 9] = [0, 1, 1000, 65_535, 65_536, 65_537, 131_072, 200_000, 1_000_000];

fn length(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap()
}

/// Random bytes that depend on the seed.
fn sample(size: usize, seed: u64) -> Bytes {
    let mut bytes = vec![0; size];
    SmallRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes.into()
}

async fn create_new(store: &Store, path: &str, bytes: &Bytes) {
    assert_eq!(store.create(path, bytes.clone()).await.unwrap(), Created::New, "{path}");
}

async fn paths(store: &Store, prefix: &str) -> Vec<String> {
    let entries = store.list(prefix).await.unwrap();
    entries.into_iter().map(|entry| entry.path).collect()
}

pub(super) async fn what_is_created_is_read_back(store: &Store) {
    for size in SIZES {
        let (path, bytes) = (format!("a/{size}"), sample(size, 1));
        create_new(store, &path, &bytes).await;
        assert!(store.get(&path).await.unwrap() == bytes, "{size}");
    }
    let listed = store.list("a/").await.unwrap();
    assert_eq!(listed.len(), SIZES.len());
    for entry in listed {
        assert_eq!(entry.path, format!("a/{}", entry.bytes));
        assert!(
            entry.modified.elapsed().is_ok_and(|age| age.as_secs() < 3600),
            "{entry:?}"
        );
    }
}

pub(super) async fn a_second_create_changes_nothing(store: &Store) {
    create_new(store, "a", &sample(100, 1)).await;
    assert_eq!(store.create("a", sample(200, 2)).await.unwrap(), Created::Existed);
    assert_eq!(store.create("a", sample(100, 1)).await.unwrap(), Created::Existed);
    assert_eq!(store.get("a").await.unwrap(), sample(100, 1));
}

pub(super) async fn of_many_creators_of_one_path_exactly_one_is_new(store: &Store) {
    for round in 0..5 {
        let path = format!("races/{round}/object");
        let mut creators = JoinSet::new();
        for creator in 0..8 {
            let (store, path) = (store.clone(), path.clone());
            creators.spawn(async move { (store.create(&path, sample(5000, creator)).await.unwrap(), creator) });
        }
        let outcomes = creators.join_all().await;
        let new: Vec<u64> = outcomes
            .into_iter()
            .filter_map(|(created, creator)| (created == Created::New).then_some(creator))
            .collect();
        assert_eq!(new.len(), 1, "round {round}: {new:?}");
        assert!(store.get(&path).await.unwrap() == sample(5000, new[0]));
    }
}

pub(super) async fn a_replaced_object_is_never_seen_in_part(store: &Store) {
    store.replace("a/latest", sample(70_000, 0)).await.unwrap();
    let writer = {
        let store = store.clone();
        tokio::spawn(async move {
            for version in 1..30 {
                store.replace("a/latest", sample(70_000, version)).await.unwrap();
            }
        })
    };
    while !writer.is_finished() {
        let seen = store.get("a/latest").await.unwrap();
        assert!((0..30).any(|version| seen == sample(70_000, version)));
    }
    writer.await.unwrap();
    assert!(store.get("a/latest").await.unwrap() == sample(70_000, 29));
}

pub(super) async fn ranges_and_tails_are_exact(store: &Store) {
    for size in SIZES {
        let (path, bytes, all) = (format!("a/{size}"), sample(size, 3), size as u64);
        create_new(store, &path, &bytes).await;
        let edges = [
            0,
            1,
            65_535,
            65_536,
            65_537,
            131_072,
            all / 2,
            all.saturating_sub(1),
            all,
        ];
        for (start, end) in edges.iter().flat_map(|start| edges.map(|end| (*start, end))) {
            if start <= end && end <= all {
                let read = store.get_range(&path, start..end).await.unwrap();
                assert!(read == bytes[length(start)..length(end)], "{start}..{end} of {size}");
            }
        }
        for wanted in edges.into_iter().chain([all + 1, u64::MAX]) {
            let tail = store.get_tail(&path, wanted).await.unwrap();
            assert_eq!(tail.size, all);
            let start = size - length(wanted.min(all));
            assert!(tail.bytes == bytes[start..], "the last {wanted} of {size}");
        }
        for range in [all..all + 1, 0..all + 1, all + 1..all + 2, all + 100_000..all + 100_001] {
            let error = store.get_range(&path, range.clone()).await.unwrap_err();
            let Error::TooShort { range: asked, size, .. } = &error else {
                panic!("{range:?}: {error}")
            };
            assert_eq!((asked, *size), (&range, all));
        }
    }
}

pub(super) async fn what_is_not_there_is_not_found(store: &Store) {
    create_new(store, "a/b", &sample(10, 1)).await;
    for path in ["c", "a", "a/c", "a/b/c", "a/b/c/d"] {
        let errors = [
            store.get(path).await.unwrap_err(),
            store.get_range(path, 0..1).await.unwrap_err(),
            store.get_tail(path, 1).await.unwrap_err(),
        ];
        for error in errors {
            assert_eq!(error.class(), ErrorClass::Definite);
            assert!(
                matches!(&error, Error::NotFound { path: named } if named == path),
                "{path}: {error}"
            );
        }
        store.delete(path).await.unwrap();
    }
    assert_eq!(paths(store, "").await, ["a/b"]);
    assert!(paths(store, "a/b/").await.is_empty());
    assert!(paths(store, "c/").await.is_empty());
}

async fn write(store: &Store, path: &str, bytes: &Bytes, piece: usize) -> Created {
    let mut writer = store.writer(path).await.unwrap();
    for start in (0..bytes.len()).step_by(piece) {
        let piece = bytes.slice(start..bytes.len().min(start + piece));
        writer.write(piece).await.unwrap();
    }
    writer.finish().await.unwrap()
}

pub(super) async fn a_large_object_is_written_in_pieces(store: &Store) {
    for (size, piece) in [
        (0, 1),
        (1, 1),
        (65_536, 65_536),
        (200_000, 999),
        (20_000_000, 3_000_000),
    ] {
        let (path, bytes) = (format!("a/{size}"), sample(size, 4));
        assert_eq!(write(store, &path, &bytes, piece).await, Created::New);
        assert!(store.get(&path).await.unwrap() == bytes, "{size}");
        assert_eq!(
            write(store, &path, &sample(size + 1, 5), size + 1).await,
            Created::Existed
        );
        assert!(store.get(&path).await.unwrap() == bytes, "{size}");
    }
}

pub(super) async fn of_many_writers_of_one_path_exactly_one_is_new(store: &Store) {
    let mut writers = JoinSet::new();
    for seed in 0..4 {
        let store = store.clone();
        writers.spawn(async move { write(&store, "races/large", &sample(300_000, seed), 100_000).await });
    }
    let outcomes = writers.join_all().await;
    assert_eq!(outcomes.iter().filter(|created| **created == Created::New).count(), 1);
}

pub(super) async fn an_abandoned_writer_leaves_nothing(store: &Store) {
    let mut writer = store.writer("a/b").await.unwrap();
    writer.write(sample(100_000, 1)).await.unwrap();
    assert!(paths(store, "").await.is_empty());
    drop(writer);
    assert!(paths(store, "").await.is_empty());
    create_new(store, "a/b", &sample(10, 1)).await;
}

pub(super) async fn what_is_deleted_is_gone(store: &Store) {
    let all: Vec<String> = (0..40).map(|n| format!("a/{}/{n}", n % 4)).collect();
    for path in &all {
        create_new(store, path, &sample(10, 1)).await;
    }
    create_new(store, "a/kept", &sample(10, 1)).await;
    store.delete(&all[7]).await.unwrap();
    assert!(matches!(store.get(&all[7]).await.unwrap_err(), Error::NotFound { .. }));
    assert_eq!(paths(store, "a/").await.len(), 40);
    store.delete_all(all.clone()).await.unwrap();
    store.delete_all(all.clone()).await.unwrap();
    store.delete_all(Vec::new()).await.unwrap();
    assert_eq!(paths(store, "").await, ["a/kept"]);
    create_new(store, &all[7], &sample(20, 2)).await;
}

pub(super) async fn a_listing_is_sorted_and_keeps_to_its_prefix(store: &Store) {
    let sorted = ["a-b", "a.b", "a/b", "a/b-c", "a/b.d/e", "a/c", "a0", "aa/b", "b"];
    for path in sorted.iter().rev() {
        create_new(store, path, &sample(10, 1)).await;
    }
    assert_eq!(paths(store, "").await, sorted);
    assert_eq!(paths(store, "a/").await, ["a/b", "a/b-c", "a/b.d/e", "a/c"]);
    assert_eq!(paths(store, "a/b.d/").await, ["a/b.d/e"]);
}

pub(super) async fn no_path_leads_out_of_the_store(store: &Store) {
    let long = "a".repeat(256);
    for path in [
        "",
        "/",
        "/etc/passwd",
        "..",
        "../a",
        "a/../../b",
        "a//b",
        "a/",
        ".a",
        "a b",
        "ä",
        "a\0",
        "a\\b",
        &long,
    ] {
        let errors = [
            store.get(path).await.unwrap_err(),
            store.create(path, Bytes::new()).await.unwrap_err(),
            store.replace(path, Bytes::new()).await.unwrap_err(),
            store.writer(path).await.unwrap_err(),
            store.delete(path).await.unwrap_err(),
        ];
        for error in errors {
            assert!(matches!(error, Error::Path { .. }), "{path:?}: {error}");
            assert_eq!(error.class(), ErrorClass::Bug);
        }
    }
    for prefix in ["/", "a", "../", "a//", "./"] {
        assert!(
            matches!(store.list(prefix).await.unwrap_err(), Error::Path { .. }),
            "{prefix:?}"
        );
    }
    let empty: Range<u64> = 0..0;
    assert!(store.get_range("..", empty).await.is_err());
}

pub(super) async fn what_an_archive_relies_on_is_there(store: &Store) {
    store.check().await.unwrap();
    assert!(paths(store, "").await.is_empty());
}
