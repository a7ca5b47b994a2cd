//! A transaction in several cells behaves as one on one server.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use synapse_wal_testing::cases;

use super::routes::transcript;
use super::{bank, start_cells};
use crate::cluster::{Cluster, Server};
use crate::has;
use crate::raw::Raw;
use crate::twin::Twin;

const WAITS: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND usename = 'app'";
const POOL: usize = 3;

fn update(k: u32) -> String {
    format!("UPDATE accounts SET balance = 0 WHERE k = {k}")
}

#[tokio::test]
async fn a_transaction_in_three_cells_gives_the_answers_of_one_server() {
    let keys = format!("failover-after = '1m', pool-size = {POOL}");
    let mut cluster = start_cells(&[Server::Own], &[Server::Eighteen], &keys).await;
    cluster.add_to("c", "c1", Server::Own).await;
    cluster.until_mode("replicate").await;
    cluster
        .sql_all("CREATE ROLE clerk; GRANT pg_read_all_data, pg_write_all_data TO clerk; GRANT clerk TO app")
        .await;
    bank::open(&cluster, &["n1", "b1", "c1"]).await;
    cluster.create_plain("n1").await;
    let mut twin = cluster.routed(cluster.port("b1"), &[]).await;
    twin.direct.value(&format!("{}; {}", bank::SCHEMA, bank::ROWS)).await;

    let mut wrong = transcript(&cluster, include_str!("transactions.txt")).await;
    wrong.extend(transcript(&cluster, include_str!("splits.txt")).await);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    wrong.extend(copies(&mut twin).await);
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..synapse_wal_testing::volume(150, 3_000) {
        let scripts = generated(&mut random);
        for script in &scripts {
            wrong.extend(twin.run(script).await.err().map(|how| format!("{scripts:#?}\n{how}")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong[..wrong.len().min(8)].join("\n"));
    assert!(
        cluster
            .metric("b1", "synapse_endpoint_distributed_commits_total", "")
            .await
            > 10.0
    );
    cases!(
        the_youngest_of_a_deadlock_fails(&cluster),
        undone_work_keeps_no_lock(&cluster),
        full_pools_do_not_wait_for_each_other(&cluster)
    );
}

/// Each has several pieces of data, and all but the first fail somewhere. Returns what has differed.
async fn copies(twin: &mut Twin) -> Vec<String> {
    let mut wrong = Vec::new();
    let rows = |first: usize| String::from_iter((first..first + 12_000).map(|n| format!("|d {},{n},0\n", n % 9 + 1)));
    for (at, (start, bad, end)) in [
        ("Q {}", "", "c"),
        ("P {}|B|E|S", "", "c|S"),
        ("Q {}", "|d 1,100008,0\n", "c"),
        ("Q {}", "|d 2,100009,0\n", "c"),
        ("P {}|B|E|S", "|d 3,100001,0\n", "c|S"),
        ("Q {}", "|d ,0,0\n", "c"),
        ("Q {}", "|d x\n", "c"),
        ("Q {}", "", "f no\0"),
    ]
    .into_iter()
    .enumerate()
    {
        let start = start.replace(
            "{}",
            "COPY entries (k, transfer, amount) FROM STDIN (FORMAT csv) WHERE k < 8 OR k IS NULL OR k = 9; -- all",
        );
        let is_block = at % 2 == 1;
        let mut answers = Vec::new();
        for client in [&mut twin.direct, &mut twin.pooled] {
            client
                .query(if is_block { "BEGIN; SAVEPOINT x" } else { "SELECT" })
                .await;
            client.send(&start).await;
            let mut answer = client.read("G").await;
            client
                .send(&format!("{}{bad}|{end}", &rows(100_000 * (at + 1))[1..]))
                .await;
            answer += &client.read("Z").await;
            if is_block {
                answer += &client.query(if at == 1 { "COMMIT" } else { "ROLLBACK TO x" }).await;
                answer += &client.query("COMMIT").await;
            }
            for k in 1..=3 {
                answer += &client
                    .query(&format!("SELECT count(*) FROM entries WHERE k = {k}"))
                    .await;
            }
            answers.push((
                answer,
                client
                    .error
                    .split('\0')
                    .find(|it| it.starts_with("WCOPY"))
                    // A server adds the line's text if the table has a row trigger, as it has for borrowed ids.
                    .and_then(|context| context.split(':').next())
                    .map(String::from),
            ));
        }
        wrong.extend((answers[0] != answers[1]).then(|| format!("{start} {bad}: {answers:#?}")));
    }
    wrong
}

/// The exchanges of one transaction.
fn generated(random: &mut StdRng) -> Vec<String> {
    let is_block = random.random_bool(0.8);
    let mut statements = Vec::from_iter((0..random.random_range(2..12)).map(|_| {
        let (k, n, name) = (
            random.random_range(1..=6),
            random.random_range(0..9),
            ["x", "y"].choose(random).unwrap(),
        );
        match random.random_range(0..if is_block { 17 } else { 10 }) {
            0..=2 => format!("UPDATE accounts SET balance = balance + {n} WHERE k = {k} RETURNING balance"),
            3 => format!("INSERT INTO entries VALUES ({k}, {n}, 0)"),
            4 => {
                format!("INSERT INTO entries VALUES ({k}, {n}, 0), ({n} + 1, 10 + {k}, 0), (7, {k}{n}, 0) RETURNING k")
            }
            5 | 6 => format!("DELETE FROM entries WHERE k = {k}"),
            7 => format!("INSERT INTO jobs VALUES ({n}) ON CONFLICT DO NOTHING"),
            8 => format!("SELECT balance, current_setting('app.n', true) FROM accounts WHERE k = {k} FOR UPDATE"),
            9 => "SELECT current_setting('app.n', true)".to_owned(),
            10..=12 => format!("SAVEPOINT {name}"),
            13 | 14 => format!("ROLLBACK TO {name}"),
            15 => format!("RELEASE {name}"),
            _ => format!("SET LOCAL app.n = {n}"),
        }
    }));
    if is_block {
        statements.insert(0, "BEGIN".to_owned());
        statements.push((*["COMMIT", "COMMIT", "COMMIT", "ROLLBACK"].choose(random).unwrap()).to_owned());
    }
    let (mut exchanges, mut rest) = (Vec::new(), &statements[..]);
    while let [first, ..] = rest {
        let pipeline;
        (pipeline, rest) = rest.split_at(if is_block {
            random.random_range(1..=rest.len().min(3))
        } else {
            rest.len()
        });
        exchanges.push(match pipeline.len() == 1 && random.random() {
            true => format!("Q {first}"),
            false => String::from_iter(pipeline.iter().map(|sql| format!("P {sql}|B|E|"))) + "S",
        });
    }
    // An error makes the server skip the rest of a pipeline.
    exchanges.push("Q ROLLBACK".to_owned());
    exchanges
}

/// Three endpoints have one transaction each, and the one that closes the cycle is not the youngest.
async fn the_youngest_of_a_deadlock_fails(cluster: &Cluster) {
    // `accounts` is older than the first sequence, so each daemon gives it a trigger later. An attempt at that would be
    // listed too: it waits 50 ms for both transactions of its cell.
    for node in cluster.names() {
        cluster
            .until_value(&node, "SELECT count(*) FROM synapse.unguarded", "0")
            .await;
    }
    let mut clients = Vec::new();
    for (node, k) in [("n1", 1), ("b1", 2), ("c1", 3)] {
        let mut client = cluster.client(node).await;
        client.run(&format!("Q BEGIN|Q {}", update(k))).await;
        clients.push(client);
    }
    let [oldest, second, youngest] = &mut clients[..] else {
        unreachable!()
    };
    youngest.send(&format!("Q {}", update(1))).await;
    second.send(&format!("Q {}", update(3))).await;
    for node in ["b1", "c1"] {
        cluster.until_value(node, WAITS, "1").await;
    }
    let waits = cluster.ctl("n1", &["cell", "waits"]).await;
    assert_eq!(waits.lines().count(), 3, "{waits}");
    for node in ["b1", "c1"] {
        let waiter = cluster.value(node, &WAITS.replace("count(*)", "pid")).await.unwrap();
        let is_its = |line: &&str| line.split_whitespace().take(2).eq([&node[..1], &waiter]);
        assert_eq!(waits.lines().filter(is_its).count(), 1, "{waits}");
    }
    oldest.send(&format!("Q {}", update(2))).await;
    assert_eq!(youngest.read("Z").await, "E40P01 ZE");
    assert_eq!(
        youngest.error.matches("waits for process").count(),
        3,
        "{}",
        youngest.error
    );
    // As on one server, the victim's locks are free before it rolls back.
    for client in [second, oldest] {
        assert_eq!(client.read("Z").await, "UPDATE 1 ZT");
        assert_eq!(client.query("COMMIT").await, "COMMIT ZI");
    }
    assert_eq!(youngest.query("COMMIT").await, "ROLLBACK ZI");
    has(&cluster.ctl("n1", &["cell", "waits"]).await, "A deadlock");
}

async fn undone_work_keeps_no_lock(cluster: &Cluster) {
    let (mut client, mut other) = (cluster.client("n1").await, cluster.client("n1").await);
    let script = format!("Q BEGIN|Q SAVEPOINT x|Q {}|Q {}|Q ROLLBACK TO x", update(1), update(2));
    has(&client.run(&script).await, "ROLLBACK ZT");
    other.run(&format!("Q BEGIN|Q {}", update(1))).await;
    // A cancel request finds the branch that waits.
    client.send(&format!("Q {}", update(1))).await;
    cluster.until_value("b1", WAITS, "1").await;
    client.cancel().await;
    assert_eq!(client.read("Z").await, "E57014 ZE");
}

async fn full_pools_do_not_wait_for_each_other(cluster: &Cluster) {
    let mut clients: Vec<(Raw, u32)> = Vec::new();
    for (at, (first, second)) in [(1, 2), (2, 1)].into_iter().cycle().take(2 * POOL).enumerate() {
        let mut client = cluster.client("n1").await;
        client
            .run(&format!(
                "Q BEGIN|Q INSERT INTO entries VALUES ({first}, {}, 0)",
                100 + at
            ))
            .await;
        clients.push((client, second));
    }
    for (at, (client, second)) in clients.iter_mut().enumerate() {
        client
            .send(&format!(
                "Q INSERT INTO entries VALUES ({second}, {}, 0)|Q COMMIT",
                100 + at
            ))
            .await;
    }
    for (client, _) in &mut clients {
        assert_eq!(client.read("ZZ").await, "INSERT 0 1 ZT COMMIT ZI");
    }
}
