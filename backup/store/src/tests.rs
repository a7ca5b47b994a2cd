//! Tests each kind of store against the same laws.

use tempfile::TempDir;

use crate::{Error, KeyFile, Options, Store, StoreUrl};

mod azurite;
mod google;
mod https;
mod laws;
mod server;

use azurite::Azurite;
use server::{Dialect, Faults, GOOD, Server, Setting};
use synapse_backup_testing::Conditions;

/// Passes the names of all laws to another macro.
macro_rules! all_laws {
    ($for:ident($open:expr)) => {
        $for!($open =>
            what_is_created_is_read_back
            a_second_create_changes_nothing
            of_many_creators_of_one_path_exactly_one_is_new
            a_replaced_object_is_never_seen_in_part
            ranges_and_tails_are_exact
            what_is_not_there_is_not_found
            a_large_object_is_written_in_pieces
            of_many_writers_of_one_path_exactly_one_is_new
            an_abandoned_writer_leaves_nothing
            what_is_deleted_is_gone
            a_listing_is_sorted_and_keeps_to_its_prefix
            no_path_leads_out_of_the_store
            what_an_archive_relies_on_is_there
        );
    };
}

/// Makes one test for each law.
macro_rules! a_test_for_each {
    ($open:expr => $($law:ident)*) => {
        $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $law() {
            let (store, _kept) = $open().await;
            super::laws::$law(&store).await;
        })*
    };
}

/// Tests all laws one after the other on one server, because that server takes a while to start.
macro_rules! each_in_turn {
    ($open:expr => $($law:ident)*) => {
        synapse_wal_testing::cases!($(laws::$law(&$open(stringify!($law)).await)),*)
    };
}

/// A store in a new directory. The directory is removed when the second value is dropped.
async fn in_directory(options: Options) -> (Store, TempDir) {
    let root = tempfile::tempdir().unwrap();
    let url: StoreUrl = root.path().to_str().unwrap().parse().unwrap();
    (Store::open(&url, options).await.unwrap(), root)
}

async fn in_s3(options: Options, setting: Setting) -> (Store, Server) {
    let server = Server::start(setting).await;
    (server.open(options).await, server)
}

fn encrypted() -> Options {
    let directory = tempfile::tempdir().unwrap();
    Options {
        key: Some(KeyFile::create(&directory.path().join("key")).unwrap()),
        ..Options::default()
    }
}

mod a_directory {
    async fn new() -> (crate::Store, tempfile::TempDir) {
        super::in_directory(crate::Options::default()).await
    }

    all_laws!(a_test_for_each(new));
}

mod an_encrypted_directory {
    async fn new() -> (crate::Store, tempfile::TempDir) {
        super::in_directory(super::encrypted()).await
    }

    all_laws!(a_test_for_each(new));
}

mod s3 {
    async fn new() -> (crate::Store, super::Server) {
        super::in_s3(crate::Options::default(), super::GOOD).await
    }

    all_laws!(a_test_for_each(new));
}

mod encrypted_s3 {
    async fn new() -> (crate::Store, super::Server) {
        super::in_s3(super::encrypted(), super::GOOD).await
    }

    all_laws!(a_test_for_each(new));
}

mod google_cloud {
    use super::{Dialect, GOOD, Server, Setting};

    async fn new() -> (crate::Store, Server) {
        let dialect = Dialect::Google;
        super::in_s3(crate::Options::default(), Setting { dialect, ..GOOD }).await
    }

    all_laws!(a_test_for_each(new));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn azure_keeps_the_laws() {
    let azurite = Azurite::start().await;
    all_laws!(each_in_turn(|law| azurite.open(law)));
}

mod s3_on_a_bad_day {
    use std::time::Duration;

    use bytes::Bytes;

    use super::{Dialect, Faults, GOOD, Server, Setting};
    use crate::{Created, Options, Store};

    async fn with(dialect: Dialect, faults: Faults) -> (Store, Server) {
        let options = Options {
            silence: Duration::from_millis(300),
            ..Options::default()
        };
        let faults = Some(faults);
        let setting = Setting {
            dialect,
            faults,
            ..GOOD
        };
        super::in_s3(options, setting).await
    }

    async fn new() -> (Store, Server) {
        let (seed, one_in) = (1, 8);
        let among = |_: &_| true;
        with(Dialect::Amazon, Faults { seed, one_in, among }).await
    }

    all_laws!(a_test_for_each(new));

    /// Half of all writes fail or seem to fail. They are repeated, and find the object that the first attempt made.
    #[tokio::test]
    async fn who_lost_the_reply_is_still_the_maker() {
        for (seed, dialect) in (0..3).flat_map(|seed| [(seed, Dialect::Amazon), (seed, Dialect::Google)]) {
            let (one_in, among) = (2, |request: &http::Request<_>| {
                let query = request.uri().query().unwrap_or_default();
                request.method() == "PUT" && query.is_empty() || query.starts_with("uploadId")
            });
            let (store, _server) = with(dialect, Faults { seed, one_in, among }).await;
            for number in 0..8 {
                let path = number.to_string();
                assert_eq!(store.create(&path, Bytes::new()).await.unwrap(), Created::New, "{seed}");
                assert_eq!(
                    store.create(&path, Bytes::new()).await.unwrap(),
                    Created::Existed,
                    "{seed}"
                );
            }
            for expected in [Created::New, Created::Existed] {
                let mut writer = store.writer("large").await.unwrap();
                writer.write(vec![0; 9_000_000].into()).await.unwrap();
                assert_eq!(writer.finish().await.unwrap(), expected, "{seed}");
            }
        }
    }
}

#[tokio::test]
async fn a_server_that_overwrites_is_found_out() {
    let conditions = Conditions::Ignored;
    let (store, _server) = in_s3(Options::default(), Setting { conditions, ..GOOD }).await;
    let error = store.check().await.unwrap_err();
    assert!(matches!(error, Error::Overwrites { .. }), "{error}");
    assert!(store.list("").await.unwrap().is_empty());
}
