//! What a schema change costs its own transaction, and the writers of the other nodes.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::Context;
use tokio::time::sleep;
use tokio_postgres::Client;

use crate::measure::{Metric, Outcome, Side, millis};
use crate::ours::Ours;
use crate::run::Session;
use crate::sql;
use crate::statistics::percentile;

const P50: Metric = Metric::lower("p50", "ms");
const LONGEST: Metric = Metric::lower("longest", "ms");
const EACH: Metric = Metric::lower("for each statement", "ms");
/// The pause of a writer between two rows.
const THINK: Duration = Duration::from_millis(5);
/// The pause between two changes.
const REST: Duration = Duration::from_millis(300);
/// It returns when all nodes have all earlier changes.
const TURN: &str = "SELECT synapse.fence()";

pub(super) async fn measure(session: &Session<'_>) -> anyhow::Result<Outcome> {
    let mut outcome = Outcome::default();
    let (changes, tables) = session.options.full_or_quick((50, 100), (5, 10));
    outcome.note(format!(
        "Three nodes. One adds {changes} columns to a table, while a client on each other node inserts a row into it every \
         5 ms. A failed insert fails the benchmark. Then one string creates many tables, without writers."
    ));
    let ours = Ours::up(session, &session.place("schema"), 3).await?;
    let nodes = ours.nodes();
    let client = sql::connect(nodes[0].port, sql::DATABASE).await?;
    sql::run(&client, &["CREATE TABLE t (id bigserial PRIMARY KEY)", TURN]).await?;
    let longest = Cell::new(Duration::ZERO);
    let times = tokio::select! {
        times = change(&client, changes, &longest) => times?,
        Err(error) = write(nodes[1].port, &longest) => return Err(error),
        Err(error) = write(nodes[2].port, &longest) => return Err(error),
    };
    for (case, times) in [
        "lease and turn",
        "fence",
        "statement and commit",
        "a writer's longest wait",
    ]
    .into_iter()
    .zip(times)
    {
        for (metric, percent) in [(P50, 50), (LONGEST, 100)] {
            outcome.add(
                case,
                metric,
                Side::Ours,
                millis(percentile(&times, percent).context("changes were made")?),
            );
        }
    }
    for (cases, count) in [
        (
            ["some tables, alone", "some tables, origin", "some tables, peers"],
            tables,
        ),
        (
            [
                "ten times as many, alone",
                "ten times as many, origin",
                "ten times as many, peers",
            ],
            10 * tables,
        ),
    ] {
        let create = |n| format!("CREATE TABLE t{count}_{n} (id int PRIMARY KEY, v int)");
        let string = (0..count).map(create).collect::<Vec<_>>().join(";");
        let alone = format!("BEGIN; SET LOCAL synapse.ddl = 'alone'; {string}; ROLLBACK");
        for (case, sql) in cases.into_iter().zip([&alone, &string, TURN]) {
            outcome.add(case, EACH, Side::Ours, millis(timed(&client, sql).await? / count));
        }
    }
    ours.down(&session.raw, "schema").await?;
    Ok(outcome)
}

async fn change(client: &Client, changes: u32, longest: &Cell<Duration>) -> anyhow::Result<[Vec<Duration>; 4]> {
    let mut times: [Vec<Duration>; 4] = Default::default();
    for n in 0..changes {
        times[0].push(timed(client, &format!("BEGIN; {TURN}")).await?);
        times[1].push(timed(client, "SELECT synapse.fence('t')").await?);
        times[2].push(timed(client, &format!("ALTER TABLE t ADD c{n} int; COMMIT")).await?);
        sleep(REST).await;
        times[3].push(longest.take());
    }
    Ok(times)
}

async fn write(port: u16, longest: &Cell<Duration>) -> anyhow::Result<()> {
    let client = sql::connect(port, sql::DATABASE).await?;
    loop {
        let took = timed(&client, "INSERT INTO t DEFAULT VALUES").await?;
        longest.set(took.max(longest.get()));
        sleep(THINK).await;
    }
}

async fn timed(client: &Client, sql: &str) -> anyhow::Result<Duration> {
    let began = Instant::now();
    client.batch_execute(sql).await?;
    Ok(began.elapsed())
}
