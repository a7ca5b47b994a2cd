//! The law **a value has one row**: unique keys without the shard key hold across cells.

use futures_util::future::join_all;
use synapse_wal_testing::cases;

use super::ids::{move_org, three_cells};
use super::routes::transcript;
use crate::cluster::Cluster;
use crate::has;

const SHARD: &str =
    "SELECT synapse.shard_table(it, 'org') FROM unnest('{person, token, odd, page, visit, secret}'::regclass[]) AS it";
const WAITS: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'transactionid'";

fn insert(org: usize, email: &str) -> String {
    format!("INSERT INTO person (org, email) VALUES ({org}, '{email}')")
}

#[tokio::test]
async fn unique_keys_hold_across_three_cells() {
    let cluster = three_cells(include_str!("keys.sql"), SHARD).await;
    let wrong = transcript(&cluster, include_str!("keys.txt")).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    cases!(
        the_second_waits_for_the_first(&cluster),
        an_old_snapshot_misses_no_value(&cluster),
        of_many_clients_one_gets_each_value(&cluster),
        only_an_endpoint_and_a_role_that_may_write_can_claim(&cluster),
        long_arrays_return_their_rows_in_order(&cluster),
        a_value_is_found_while_its_row_moves(&cluster)
    );
    has(&cluster.ctl("n1", &["cell", "verify"]).await, "exit 0");
    let left = "SELECT (SELECT count(*) FROM synapse.claims) + (SELECT count(*) FROM synapse.claimed)";
    cluster.until_value("b1", left, "0").await;
}

async fn the_second_waits_for_the_first(cluster: &Cluster) {
    let (mut first, mut second) = (cluster.client("n1").await, cluster.client("c1").await);
    for (end, wanted) in [("COMMIT", "E23505"), ("ROLLBACK", "INSERT 0 1")] {
        first.value("BEGIN").await;
        first.value(&insert(1, end)).await;
        second.send(&format!("Q {}", insert(2, end))).await;
        cluster.until_value("b1", WAITS, "1").await;
        first.value(end).await;
        has(&second.read("Z").await, wanted);
    }
}

async fn an_old_snapshot_misses_no_value(cluster: &Cluster) {
    for (read, wanted) in [("person WHERE org = 2", "E23505"), ("person", "E40001")] {
        let mut old = cluster.client("n1").await;
        old.value("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
        old.value(&format!("SELECT count(*) FROM {read}")).await;
        cluster.client("n1").await.value(&insert(1, read)).await;
        has(&old.query(&insert(2, read)).await, wanted);
    }
}

/// They want each value at the same moment, in all forms. The losers of a savepoint find the winner's row at once.
async fn of_many_clients_one_gets_each_value(cluster: &Cluster) {
    let mut clients = join_all((0..6).map(|_| cluster.client("n1"))).await;
    for round in 0..24 {
        let email = &format!("wanted{round}");
        let answers = join_all(clients.iter_mut().enumerate().map(async |(number, client)| {
            let insert = insert(1 + number % 3, email);
            let find = format!("SELECT count(*) FROM person WHERE email = '{email}'");
            let script = match round % 4 {
                0 => format!("Q {insert}"),
                1 => format!("Q BEGIN|Q SAVEPOINT s|Q {insert}"),
                2 => format!("Q {insert} ON CONFLICT DO NOTHING"),
                _ => format!("Q BEGIN|Q {insert} ON CONFLICT (email) DO UPDATE SET n = coalesce(person.n, 1) + 1"),
            };
            let answer = client.run(&script).await;
            if answer.ends_with("ZE") {
                client.value("ROLLBACK TO s").await;
                assert_eq!(client.value(&find).await, "1", "{answer}");
            }
            client.query("COMMIT").await;
            answer
        }))
        .await;
        let count = |part: &str| answers.iter().filter(|it| it.contains(part)).count();
        let wanted = [[1, 5, 0], [1, 5, 0], [1, 0, 5], [6, 0, 0]][round % 4];
        assert_eq!(["INSERT 0 1", "E23505", "INSERT 0 0"].map(count), wanted, "{answers:?}");
    }
    let all = "SELECT concat_ws(' ', count(*), sum(n)) FROM person WHERE email LIKE 'wanted%'";
    assert_eq!(clients[0].value(all).await, "24 36");
}

async fn only_an_endpoint_and_a_role_that_may_write_can_claim(cluster: &Cluster) {
    let mut alone = cluster.cell_client("b1").await;
    has(&alone.query(&insert(1, "alone")).await, "E0A000");
    alone.value("INSERT INTO token VALUES (md5('alone')::uuid, 1)").await;
    let batch = "encode('[[\"public.person\", \"person_email_key\", true, [\"e\"]]]', 'hex')";
    let search = format!("SELECT shard FROM synapse.search_claims({batch}, ~0::bit(256), true, true)");
    assert_eq!(
        alone.value(&search).await,
        alone.value("SELECT synapse.shard_of(1)").await
    );
    alone.value("SET ROLE clerk").await;
    has(&alone.query(&search).await, "E42501");
}

/// They change the cell with each row, and the second half is left out.
async fn long_arrays_return_their_rows_in_order(cluster: &Cluster) {
    let list = |of: fn(usize) -> usize| Vec::from_iter((0..1_004).map(|at| of(at).to_string())).join(",");
    let sql = format!(
        "INSERT INTO person (org, email) SELECT * FROM unnest('{{{}}}'::int[], '{{{}}}'::text[]) \
         ON CONFLICT DO NOTHING RETURNING email",
        list(|at| 1 + at % 2),
        list(|at| at % 502)
    );
    let wanted = Vec::from_iter((0..502).map(|at| format!("({at})"))).join(" ");
    let mut client = cluster.client("n1").await;
    has(&client.query(&sql).await, &wanted);
    let too_many = sql.replace("'{1,", &format!("'{{{}1,", "1,2,".repeat(2_000)));
    has(&client.query(&too_many).await, "E54000");
}

async fn a_value_is_found_while_its_row_moves(cluster: &Cluster) {
    let (mut client, mut tries) = (cluster.client("n1").await, 0);
    let moves = async {
        for cell in ["c", "main", "b"] {
            move_org(cluster, 1, cell).await;
        }
    };
    let inserts = async {
        loop {
            tries += 1;
            has(&client.query(&insert(2 + tries % 2, "e")).await, "E23505");
        }
    };
    tokio::select! {
        () = moves => {}
        () = inserts => {}
    }
    assert!(tries > 3);
}
