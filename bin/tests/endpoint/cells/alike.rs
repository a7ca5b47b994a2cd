//! The law **cells compute alike**.

use super::start_cells;
use crate::cluster::{Cluster, Server, What};
use crate::has;
use crate::raw::Raw;

const TABLE: &str = "CREATE TABLE s (k int, id int, at timestamptz, day date, PRIMARY KEY (k, id));
    SELECT synapse.shard_table('s', 'k')";
/// The key 1 is in `b`, and 2 in `main`.
const STORED: &str = "SELECT string_agg(DISTINCT concat(at AT TIME ZONE 'UTC', ' ', day), ', ') FROM s WHERE id = ";
const OTHER_DEFAULTS: [&str; 2] = ["SET timezone = 'Asia/Tokyo'", "SET datestyle = 'ISO, DMY'"];
/// As if the database had been created so. It has no index on a text.
const COLLATE_C: &str = "UPDATE pg_database SET datcollate = 'C', datctype = 'C' WHERE datname = 'app'";
const COLLATE_BACK: &str = "UPDATE pg_database SET datcollate = 'C.UTF-8', datctype = 'C.UTF-8' WHERE datname = 'app'";

#[tokio::test]
async fn a_cell_that_computes_otherwise_is_not_added_and_later_gets_the_defaults_of_main() {
    let mut cluster = start_cells(&[Server::Own], &[Server::Eighteen], "failover-after = '1m'").await;
    // The other settings follow those of `main`.
    let declared = |text: &str| format!("{text}\n[replication]\nlocal-settings = ['timezone', 'datestyle']\n");
    cluster.reconfigure("b1", declared).await;
    cluster.reload_with("n1", &["SET lock_timeout = '7min'"]).await;
    cluster.until_value("b1", "SHOW lock_timeout", "7min").await;
    cluster.writer_of(&["b1"]).await;
    is_refused_until_it_is_alike(&cluster).await;
    cluster.add_cell("b1").await;
    let mut client = cluster.client("n1").await;
    client.value(TABLE).await;
    let shard = cluster.value("n1", "SELECT synapse.shard_of(1)").await.unwrap();
    has(&cluster.shard_move("n1", &shard, "b").await, "exit 0");

    cluster.reload_with("b1", &OTHER_DEFAULTS).await;
    let warning = "timezone is 'UTC' here and 'Asia/Tokyo' on b1";
    cluster.until_status("n1", "warnings", warning).await;
    assert_eq!(stores(&mut client, 1).await, "2026-05-01 12:00:00 2026-01-02");
    // A startup message may have only half of `datestyle`.
    let of_driver = [("datestyle", "ISO"), ("options", "-c synapse.pool=session")];
    let mut session = Raw::connect(cluster.port("b1"), &of_driver).await;
    assert_eq!(stores(&mut session, 2).await, "2026-05-01 12:00:00 2026-01-02");
    client.value("ALTER ROLE app SET timezone = 'Etc/GMT-2'").await;
    let mut client = cluster.client("n1").await;
    assert_eq!(stores(&mut client, 3).await, "2026-05-01 10:00:00 2026-01-02");

    // A cell that has shards already serves statements that name their key, and can give them away.
    cluster.sql_alone("b1", COLLATE_C).await;
    cluster.reload_with("b1", &[]).await;
    let problem = "the collation is C.UTF-8 (libc) here and C (libc) on b1";
    cluster.until_status("n1", "problems", problem).await;
    has(
        &cluster.shard_move("n1", "0-9", "b").await,
        "the collation is C (libc) on b1",
    );
    let is_refused = async || {
        client
            .query("SELECT count(*) FROM s")
            .await
            .contains("E55000")
            .then_some(())
    };
    cluster.until("a statement of both cells is refused", is_refused).await;
    has(&client.error, "cell b compares texts otherwise");
    assert_eq!(client.value("SELECT count(*) FROM s WHERE k = 1").await, "6");
    has(&cluster.shard_move("n1", &shard, "main").await, "exit 0");

    // Without its server the daemon has not opened the metadata log.
    cluster.stop("n1", What::Both).await;
    cluster.start_again("n1", What::Engine).await;
    has(
        &cluster.shard_move("n1", &shard, "b").await,
        "does not know the cells yet",
    );
}

async fn is_refused_until_it_is_alike(cluster: &Cluster) {
    cluster.reload_with("b1", &OTHER_DEFAULTS).await;
    cluster.sql_alone("b1", COLLATE_C).await;
    cluster.sql_all("CREATE ROLE clerk LOGIN PASSWORD 'the same'").await;
    let refused = cluster.ctl("n1", &["cell", "add", "b", "--confirm"]).await;
    for wanted in [
        "cell b was not added",
        "the collation is C (libc) on b1 and C.UTF-8 (libc) on n1",
        "datestyle is 'ISO, DMY' on b1 and 'ISO, MDY' on n1, timezone is 'Asia/Tokyo' on b1 and 'UTC' on n1",
        "could not sign in through an endpoint: clerk",
    ] {
        has(&refused, wanted);
    }
    cluster.reload_with("b1", &["RESET timezone", "RESET datestyle"]).await;
    cluster.sql_alone("b1", COLLATE_BACK).await;
    cluster.sql_all("DROP ROLE clerk").await;
}

/// Writes the same texts in both cells, by one statement and by one each. Returns the different things that they have stored.
async fn stores(client: &mut Raw, id: u32) -> String {
    let row = |k, id| format!("({k}, {id}, '2026-05-01 12:00', '01/02/2026')");
    let (own, both) = (id + 100, format!("{}, {}", row(1, id), row(2, id)));
    for rows in [both, row(1, own), row(2, own)] {
        client.value(&format!("INSERT INTO s VALUES {rows}")).await;
    }
    let stored = client.value(&format!("{STORED}{id}")).await;
    assert_eq!(client.value(&format!("{STORED}{own}")).await, stored);
    stored
}

impl Cluster {
    /// Returns when new sessions have the changes.
    pub(crate) async fn reload_with(&self, node: &str, changes: &[&str]) {
        let session = self.session(node).await;
        for change in changes {
            session.batch_execute(&format!("ALTER SYSTEM {change}")).await.unwrap();
        }
        let now = self.value(node, "SELECT now()").await.unwrap();
        session.batch_execute("SELECT pg_reload_conf()").await.unwrap();
        let is_loaded = format!("SELECT pg_conf_load_time() > '{now}'");
        self.until_value(node, &is_loaded, "t").await;
    }
}
