//! The 22 queries of TPC-H on three sides, whose answers must be equal.

use std::time::{Duration, Instant};

use anyhow::Context;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::cost::{Cost, PATH, Processes};
use super::foreign::{self, Foreign};
use super::workload::{self, Query, REFERENCE, SHARDED, Table};
use super::{Bench, run_on};
use crate::measure::{Metric, Outcome, Side};
use crate::run::say;
use crate::sql;
use crate::statistics::median;

const MEDIAN: Metric =
    Metric::lower("median longest path of pushed and spread queries", "times the peer's").at_most(0.7);
const WORST: Metric = Metric::lower("longest path of the worst query", "times the peer's").at_most(10.0);
const MEAN: Metric = Metric::lower("geometric mean of the longest paths", "times the peer's").at_most(0.5);
/// A query is repeated for so long.
const TURN: Duration = Duration::from_millis(300);
/// Cold caches hardly matter to a first run that takes so long, so it is not repeated.
const SLOW: Duration = Duration::from_secs(1);
/// Ends a query of `postgres_fdw`, which then counts with what it has spent.
const FOREIGN_MAX: Duration = Duration::from_secs(8);
/// Ends a query of ours, and the benchmark with it.
const OURS_MAX: Duration = Duration::from_secs(60);

type Rows = Vec<Vec<Option<String>>>;

/// One side, and a session of it.
struct Contender {
    client: Client,
    processes: Processes,
}

/// The longest path of a query of ours, divided by those of the others.
struct Ratios {
    is_pushed: bool,
    to_plain: f64,
    to_foreign: f64,
}

pub(super) async fn measure(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    let scale: f64 = bench.session.options.full_or_quick(0.1, 0.01);
    outcome.note(format!("The queries are derived from TPC-H, at scale {scale}. `orders` and `lineitem` are sharded by the order's key, and the others are reference tables. All answers are equal. After a first run, a query is repeated for {TURN:?}. A first run of more than {SLOW:?} counts itself."));
    outcome.note(format!("`postgres_fdw` has these two tables as hash partitions on three servers, with partitionwise joins and aggregates, statistics, and `{}`.", foreign::OPTIONS));
    say("    loading TPC-H");
    workload::generate(bench.session, scale)?;
    let queries = workload::all_queries(scale)?;
    let views: Vec<&str> = queries.iter().filter_map(|query| query.view.as_deref()).collect();
    let foreign = Foreign::up(bench.session).await?;
    run_on(foreign.coordinator.port, &views).await?;
    fill(bench, &views).await?;

    let [ours, plain] = bench.clients().await?;
    let coordinator = sql::connect(foreign.coordinator.port, sql::DATABASE).await?;
    for (client, limit) in [(&ours, OURS_MAX), (&coordinator, FOREIGN_MAX)] {
        sql::run(client, &[format!("SET statement_timeout = {}", limit.as_millis())]).await?;
    }
    let sides = [
        (ours, Processes::of_cells(&bench.ours)?),
        (plain, Processes::of_plain(&bench.plain, &[])),
        (coordinator, Processes::of_plain(&foreign.coordinator, &foreign.remotes)),
    ];
    let sides = sides.map(|(client, processes)| Contender { client, processes });
    for _ in 0..bench.session.options.rounds() {
        let mut ratios = Vec::new();
        for query in &queries {
            let compared = compare(&sides, query, outcome).await;
            ratios.push(compared.with_context(|| format!("query {}", query.number))?);
        }
        summarize(&ratios, outcome)?;
    }
    Ok(())
}

async fn fill(bench: &Bench<'_>, views: &[&str]) -> anyhow::Result<()> {
    let tables = || REFERENCE.iter().chain(SHARDED);
    bench.run_on_both(&Vec::from_iter(tables().map(Table::create))).await?;
    let reference = |table: &Table| format!("SELECT synapse.reference_table('{}')", table.name);
    let shard = |table: &Table| format!("SELECT synapse.shard_table('{}', '{}')", table.name, table.shard_key());
    let kinds = REFERENCE.iter().map(reference).chain(SHARDED.iter().map(shard));
    run_on(bench.endpoint_port()?, &Vec::from_iter(kinds)).await?;
    bench.spread().await?;
    for table in tables() {
        bench.load(table.name).await?;
        bench.run_on_both(&table.create_indexes()).await?;
    }
    bench.run_on_both(views).await?;
    bench.settle().await
}

async fn compare(sides: &[Contender; 3], query: &Query, outcome: &mut Outcome) -> anyhow::Result<Ratios> {
    let ([ours, plain, foreign], number) = (sides, query.number);
    let route = ours.route(&query.text).await?;
    let (wanted, of_plain) = plain.turn(&query.text).await.context("on the plain server")?;
    let (answer, of_ours) = ours.turn(&query.text).await.context("on the cells")?;
    let (wanted, answer) = wanted
        .zip(answer)
        .with_context(|| format!("no answer within {OURS_MAX:?}"))?;
    ensure_equal(&answer, &wanted).context("the cells answer otherwise than one server")?;
    let (answer, of_foreign) = foreign.turn(&query.text).await.context("on postgres_fdw")?;
    match answer {
        Some(answer) => ensure_equal(&answer, &wanted).context("postgres_fdw answers otherwise than one server")?,
        None => outcome.note(format!("`postgres_fdw` timed out on query {number} after {FOREIGN_MAX:?}. Its figures are what it had spent by then, so the true ratio is lower.")),
    }
    say(&format!(
        "    query {number}, {route}: {:.1?}, one server {:.1?}, postgres_fdw {:.1?}",
        of_ours.path, of_plain.path, of_foreign.path
    ));
    // The report keeps the names of its cases until the program ends.
    for (case, peer) in [
        (format!("query {number}, {route}"), of_plain),
        (format!("query {number}, against postgres_fdw"), of_foreign),
    ] {
        let case: &'static str = case.leak();
        of_ours.report(outcome, case, PATH, Side::Ours);
        peer.report(outcome, case, PATH, Side::Peer);
    }
    Ok(Ratios {
        is_pushed: matches!(route.as_str(), "pushed" | "spread"),
        to_plain: of_ours.path.div_duration_f64(of_plain.path),
        to_foreign: of_ours.path.div_duration_f64(of_foreign.path),
    })
}

fn ensure_equal(answer: &Rows, wanted: &Rows) -> anyhow::Result<()> {
    if let Some((row, wanted)) = answer.iter().zip(wanted).find(|(row, wanted)| row != wanted) {
        anyhow::bail!("{row:?}, and not {wanted:?}");
    }
    anyhow::ensure!(
        answer.len() == wanted.len(),
        "{} rows, and not {}",
        answer.len(),
        wanted.len()
    );
    Ok(())
}

fn summarize(ratios: &[Ratios], outcome: &mut Outcome) -> anyhow::Result<()> {
    let pushed: Vec<f64> = ratios.iter().filter(|it| it.is_pushed).map(|it| it.to_plain).collect();
    let worst = ratios.iter().map(|it| it.to_plain).fold(0.0, f64::max);
    let logarithms: f64 = ratios.iter().map(|it| it.to_foreign.ln()).sum();
    let mean = (logarithms / f64::from(workload::QUERIES)).exp();
    outcome.note(format!("{} queries are pushed or spread.", pushed.len()));
    for (case, metric, ratio) in [
        ("TPC-H", MEDIAN, median(&pushed).context("no query is pushed")?),
        ("TPC-H", WORST, worst),
        ("TPC-H, against postgres_fdw", MEAN, mean),
    ] {
        outcome.add(case, metric, Side::Ours, ratio);
        outcome.add(case, metric, Side::Peer, 1.0);
    }
    Ok(())
}

impl Contender {
    /// The plan of a statement of one cell is the server's own, and names no route.
    async fn route(&self, text: &str) -> anyhow::Result<String> {
        let plan = self
            .rows(&format!("EXPLAIN {text}"))
            .await?
            .context("EXPLAIN timed out")?;
        let mut lines = plan.iter().flatten().flatten();
        let route = lines.find_map(|line| line.strip_prefix("Route: "));
        Ok(route.unwrap_or("one cell").to_owned())
    }

    /// The answer, unless the query timed out, and what one run costs.
    async fn turn(&self, text: &str) -> anyhow::Result<(Option<Rows>, Cost)> {
        let before = self.processes.read()?;
        let answer = self.rows(text).await?;
        let first = self.processes.cost(&before, 1)?;
        if first.wall > SLOW {
            return Ok((answer, first));
        }
        let (before, began, mut runs) = (self.processes.read()?, Instant::now(), 0);
        while runs == 0 || began.elapsed() < TURN {
            self.client.simple_query(text).await?;
            runs += 1;
        }
        Ok((answer, self.processes.cost(&before, runs)?))
    }

    /// `None` after a timeout.
    async fn rows(&self, text: &str) -> anyhow::Result<Option<Rows>> {
        let messages = match self.client.simple_query(text).await {
            Err(error) if error.code() == Some(&SqlState::QUERY_CANCELED) => return Ok(None),
            answer => answer?,
        };
        let mut rows = Rows::new();
        for message in messages {
            if let SimpleQueryMessage::Row(row) = message {
                rows.push(
                    (0..row.len())
                        .map(|column| row.get(column).map(str::to_owned))
                        .collect(),
                );
            }
        }
        Ok(Some(rows))
    }
}
