//! Tables without the shard key, with NULLs in it or without a key, and rows that change their tenant.

use futures_util::future::join_all;
use synapse_wal_testing::cases;

use super::ids::{move_org, three_cells};
use super::routes::transcript;
use crate::cluster::Cluster;
use crate::has;
use crate::raw::Raw;

const SHARD: &str = "SELECT synapse.shard_table('org', 'id'), synapse.reference_table('colour'); \
    SELECT synapse.shard_table(it, 'org') FROM unnest('{project, task, login, history, tally}'::regclass[]) AS it; \
    SELECT synapse.shard_child('remark', 'task'), synapse.shard_child('vote', 'remark')";
/// All rows that the cases write, whatever their ids.
const CONTENTS: &str = "SELECT concat_ws(' ', \
    (SELECT md5(string_agg(it::text, '' ORDER BY it::text)) FROM (SELECT task, slug, body, stars FROM remark LEFT JOIN vote ON remark = id) it), \
    (SELECT count(*) FROM vote), (SELECT count(*) FROM history), \
    (SELECT md5(string_agg(it::text, '' ORDER BY it::text)) FROM history it), \
    (SELECT md5(string_agg(it::text, '' ORDER BY it::text)) FROM login it))";

#[tokio::test]
async fn children_nulls_logs_and_new_tenants_are_as_on_one_server() {
    let cluster = three_cells(include_str!("children.sql"), SHARD).await;
    let wrong = transcript(&cluster, include_str!("children.txt")).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    cases!(
        no_update_is_lost_while_its_row_changes_its_tenant(&cluster),
        they_move_under_load(&cluster)
    );
    has(&cluster.ctl("n1", &["cell", "verify"]).await, "exit 0");
}

/// Runs a statement until no conflict fails it.
async fn surely(client: &mut Raw, sql: &str) -> String {
    loop {
        let answer = client.query(sql).await;
        if !answer.contains("E40001") && !answer.contains("E40P01") {
            return answer;
        }
    }
}

/// The law **nobody waits for a row that leaves**.
async fn no_update_is_lost_while_its_row_changes_its_tenant(cluster: &Cluster) {
    let mut mover = cluster.client("n1").await;
    mover.value("INSERT INTO project VALUES (60, 1, 'sixty')").await;
    let hand_over = async {
        for round in 1..=30 {
            let sql = format!("UPDATE project SET org = {} WHERE id = 60", 1 + round % 3);
            has(&surely(&mut mover, &sql).await, "UPDATE 1");
        }
    };
    let count = async |condition: &str| {
        let mut client = cluster.client("n1").await;
        for _ in 0..100 {
            let sql = format!("UPDATE project SET n = n + 1 WHERE {condition}");
            has(&surely(&mut client, &sql).await, "UPDATE 1");
        }
    };
    tokio::join!(
        hand_over,
        join_all(["id = 60", "code = 'sixty'", "id + 0 = 60"].map(count))
    );
    let mut client = cluster.client("n1").await;
    assert_eq!(client.value("SELECT n FROM project WHERE id = 60").await, "300");
}

async fn they_move_under_load(cluster: &Cluster) {
    let (mut twin, is_done) = (
        cluster.routed(cluster.port("n1"), &[]).await,
        std::cell::Cell::new(false),
    );
    let moves = async {
        for (org, cell) in [(1, "c"), (3, "main"), (1, "b"), (2, "c")] {
            move_org(cluster, org, cell).await;
        }
        is_done.set(true);
    };
    let writes = async {
        for round in (0..).take_while(|_| !is_done.get()) {
            let (task, org, id, old) = (1 + round % 4, 1 + round % 3, 1_000_000 + round, 999_995 + round);
            for sql in [
                format!(
                    "WITH r AS (INSERT INTO remark VALUES ({id}, {task}, NULL, repeat('x', 3000)) RETURNING id) \
                     SELECT count(*) FROM r"
                ),
                format!("INSERT INTO vote VALUES ({id}, 1), ({id}, 1), ({id}, 2), (NULL, {round})"),
                format!("UPDATE remark SET slug = 's{round}' WHERE id = {id}"),
                format!("UPDATE vote SET stars = 3 WHERE remark = {old} AND stars = 1"),
                format!("DELETE FROM remark WHERE id = {old} AND id % 2 = 0"),
                format!("INSERT INTO history VALUES ({org}, 'h{}'), ({org}, 'h0')", round % 5),
                format!("DELETE FROM history WHERE org = {org} AND what = 'h{}'", round % 7),
                format!("INSERT INTO login VALUES ('t{round}')"),
                "SELECT count(*) FROM vote JOIN remark ON id = remark".to_owned(),
                "SELECT count(*) FROM vote".to_owned(),
            ] {
                assert_eq!(
                    twin.pooled.query(&sql).await,
                    twin.direct.query(&sql).await,
                    "{sql}: {}",
                    twin.pooled.error
                );
            }
        }
    };
    tokio::join!(moves, writes);
    assert_eq!(twin.pooled.value(CONTENTS).await, twin.direct.value(CONTENTS).await);
}
