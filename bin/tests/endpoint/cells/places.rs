//! The law **ids never meet**, for cells and nodes beyond `max-nodes`.

use super::ids::move_org;
use super::start_cells;
use crate::cluster::Server;
use crate::has;

const TABLES: &str = "CREATE TABLE task (id serial PRIMARY KEY, org int NOT NULL);
    ALTER SEQUENCE task_id_seq CACHE 5; SELECT synapse.shard_table('task', 'org')";
const INSERT: &str = "INSERT INTO task (org) VALUES (1) RETURNING id";

#[tokio::test]
async fn a_cell_beyond_max_nodes_draws_only_what_main_lends() {
    let mut cluster = start_cells(&[Server::Own], &[Server::Own], "failover-after = '1m'").await;
    // The first eight cells take all 16 places.
    for node in ["c1", "d1", "e1", "f1", "g1", "h1", "i1", "i2"] {
        cluster.add_to(&node[..1], node, Server::Own).await;
    }
    cluster.until_mode("replicate").await;
    let (writer, _) = cluster.writer_of(&["i1", "i2"]).await;
    let follower = if writer == "i1" { "i2" } else { "i1" };
    cluster.add_cell("i1").await;
    let mut client = cluster.client("n1").await;
    client.value(TABLES).await;
    has(&cluster.shard_move("n1", "0", "i").await, "cell i has no range");
    client.value("ALTER SEQUENCE task_id_seq CACHE 1").await;
    move_org(&cluster, 1, "i").await;
    let first: u32 = client.value(INSERT).await.parse().unwrap();
    // The cells that were not added have no such table.
    client.value("INSERT INTO task VALUES (900000, 1), (900001, 2)").await;
    let repair = format!("SET synapse.ddl = 'alone'; {INSERT}");
    let refused = cluster.try_sql(follower, &repair).await.unwrap_err();
    has(&format!("{refused:?}"), "has no range");
    has(
        &cluster.ctl(follower, &["writer", "move", "--to", follower]).await,
        "exit 0",
    );
    let second: u32 = client.value(INSERT).await.parse().unwrap();
    assert!(first < second && second < 100_000, "{first} {second}");

    client.value("ALTER SEQUENCE task_id_seq CACHE 5").await;
    for sql in [
        INSERT,
        "SELECT nextval('task_id_seq') FROM task WHERE org = 1",
        "ALTER TABLE task ADD n int DEFAULT nextval('task_id_seq')",
    ] {
        has(&client.query(sql).await, "E0A000");
        has(&client.error, "has no range");
    }
    client.value("ALTER SEQUENCE task_id_seq CACHE 1").await;
    let third: u32 = client.value(INSERT).await.parse().unwrap();
    assert!(second < third && third < 100_000, "{second} {third}");
}
