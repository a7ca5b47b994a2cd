//! A server that ends long transactions.

use synapse_wal_client::{Connection, Kind, Session};

use crate::cluster::{Cluster, MIXED};

/// The server decodes a transaction within one of its own. If that were ended, capture would never get past it.
#[tokio::test(flavor = "multi_thread")]
async fn a_session_of_capture_has_no_transaction_timeout() {
    let cluster = Cluster::start(&MIXED).await;
    let administrator = cluster.session("n2").await;
    let limit = "ALTER ROLE ALL SET transaction_timeout = '1h'";
    administrator.batch_execute(limit).await.unwrap();
    let show = "SHOW transaction_timeout";
    assert_eq!(cluster.value("n2", show).await.as_deref(), Some("1h"));

    let config = std::fs::read_to_string(&cluster.node("n2").config).unwrap();
    let config: toml::Table = config.parse().unwrap();
    let dsn = config["postgres"]["dsn"].as_str().unwrap().parse().unwrap();
    let mut capture = Connection::connect(&dsn, Kind::Logical, &Session::default())
        .await
        .unwrap();
    assert_eq!(capture.rows(show).await.unwrap(), [[Some("0".to_owned())]]);
}
