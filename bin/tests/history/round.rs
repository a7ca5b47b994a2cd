//! One round: a new cluster, load under faults, recovery without an operator, and the checks.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::pin::pin;
use std::time::{Instant, SystemTime};

use crate::cells::{self, Cell, Mover};
use crate::checks::ending::{self, Ending};
use crate::checks::{Kind, Violation};
use crate::cluster::Server;
use crate::faults::Faults;
use crate::paths::{Logs, Paths};
use crate::points;
use crate::settings::Settings;
use crate::stage::{Diary, PATIENCE, Stage, patiently};
use crate::subscriber::Subscriber;
use crate::workloads::load::Load;

/// How many violations of one kind are printed for each workload.
const SHOWN: usize = 3;

pub(crate) struct Counts {
    /// Those that were acknowledged.
    pub(crate) transactions: u64,
    pub(crate) faults: u32,
    pub(crate) paths: Paths,
    pub(crate) violations: usize,
}

pub(crate) async fn run(settings: &Settings) -> Counts {
    let mut stage = Stage::new(settings).await;
    let (load, endpoints) = (Load::new(&stage.schema, settings), stage.endpoints());
    if let Err(why) = stage.create(&load.tables()).await {
        panic!("the tables are not made {why}\n{}", stage.cluster.report().await);
    }
    let subscriber = Subscriber::new(&stage).await;
    let (diary, mover) = (Diary { start: Instant::now() }, Mover::new(&stage));
    let began = SystemTime::now();
    let mut faults = Faults::new(&mut stage, diary);
    let clients = load.run(settings, &endpoints, diary.start);
    let mut stuck = tokio::select! {
        disturbed = disturb(settings, &load, clients, (&mover, diary), &mut faults) => disturbed.err(),
        never = subscriber.follow_schema() => never,
    };
    let (took, (struck, ended)) = (diary.start.elapsed(), faults.finish());
    if stuck.is_none() {
        stuck = cells::until_clean(&stage).await.err();
    }

    let mut ending = Ending {
        stuck,
        ended,
        ..Ending::default()
    };
    let mut found = Vec::new();
    // A cluster that is stuck has no last state to check a history against.
    if ending.stuck.is_none() {
        for cell in &stage.cells {
            compare(&stage, cell, &mut ending).await;
        }
        for (workload, _) in &load.workloads {
            found.push((workload.name(), workload.check(&stage).await));
        }
        found.push(("the feed", subscriber.check(&stage).await));
    }
    for (_, tally) in &load.workloads {
        ending.errors.extend(tally.borrow().errors.keys().cloned());
    }
    found.push(("the end", ending::check(&ending)));

    let mut transactions = 0;
    for (workload, tally) in &load.workloads {
        println!("{:20}{:?}", workload.name(), tally.borrow());
        transactions += tally.borrow().committed;
    }
    let count = |fault: &_| struck.get(fault).copied().unwrap_or(0);
    let counts: Vec<_> = settings
        .faults
        .iter()
        .map(|fault| format!("{} {}", fault.name(), count(fault)))
        .collect();
    println!("faults: {}", counts.join(", "));
    println!(
        "{transactions} transactions in {took:.0?}, {} a second",
        transactions / took.as_secs().max(1)
    );
    mover.print();
    let paths = Paths::of(&Logs::of(&stage), mover.met_parts.get());
    let mut violations = found.iter().map(|(name, violations)| show(name, violations)).sum();
    // A restore point is checked with the rows of several workloads.
    if violations == 0 && settings.cells > 1 && settings.workloads.is_empty() {
        violations = show("restore points", &points::check(&mut stage, settings, began).await);
    }
    if violations > 0 {
        keep_logs(&stage, settings).await;
    }
    Counts {
        transactions,
        faults: struck.values().sum(),
        paths,
        violations,
    }
}

/// Faults begin when each workload has committed something and shards have moved, so that no check is empty.
async fn disturb(
    settings: &Settings,
    load: &Load,
    clients: impl Future<Output = ()>,
    (mover, diary): (&Mover, Diary),
    faults: &mut Faults<'_>,
) -> Result<(), String> {
    let mut clients = pin!(clients);
    let strikes = async {
        patiently(async || load.idle().map_or(Ok(()), Err)).await?;
        patiently(async || mover.has_moved().then_some(()).ok_or("no shard moves".to_owned())).await?;
        faults.run(settings).await
    };
    tokio::select! {
        recovered = strikes => recovered?,
        never = mover.run(settings.seed, diary) => never,
        () = &mut clients => unreachable!("clients go on until they are stopped"),
    }
    load.stop();
    let answered = tokio::time::timeout(PATIENCE, clients).await;
    answered.map_err(|_| {
        format!(
            "a client of {} gets no answer from a cluster that is well",
            load.waiting()
        )
    })?;
    faults.recover().await
}

async fn compare(stage: &Stage, cell: &Cell, ending: &mut Ending) {
    let (cluster, names) = (&stage.cluster, &cell.nodes);
    // The tables that schema changes make are empty, and have a check of their own.
    let tables = "SELECT 'app.' || tablename FROM pg_tables WHERE schemaname = 'app' AND tablename !~ '^(made|paid)_'";
    for table in cluster.query(&names[0], tables).await.into_iter().flatten().flatten() {
        for node in names {
            let digest = format!("{:?}", cluster.digest(node, &table).await);
            ending
                .digests
                .entry(format!("{table} in {}", cell.name))
                .or_default()
                .push(digest);
        }
    }
    for node in names {
        let logged = "SELECT table_name, count(*) FROM synapse.conflict_log GROUP BY 1";
        for row in cluster.query(node, logged).await {
            let [table, count] = [&row[0], &row[1]].map(|value| value.as_deref().unwrap());
            ending
                .conflicts
                .insert(format!("{table} on {node}"), count.parse().unwrap());
        }
    }
    let of_cells = (stage.cells.len() > 1).then_some(&["cell", "verify"][..]);
    for command in [&["verify"][..], &["schema", "diff"]].into_iter().chain(of_cells) {
        // On a busy machine a node may fail to answer in time. A difference stays.
        let run = async || stage.ctl(&names[0]).run(command).await;
        if run().await.is_err() && run().await.is_err() {
            ending.complaints.extend(run().await.err());
        }
    }
}

/// Prints violations, and returns their number.
fn show(name: &str, violations: &[Violation]) -> usize {
    let mut by_kind: BTreeMap<Kind, Vec<&str>> = BTreeMap::new();
    for Violation { kind, detail } in violations {
        by_kind.entry(*kind).or_default().push(detail);
    }
    for (kind, details) in by_kind {
        println!("VIOLATION in {name}: {kind:?}, {} times", details.len());
        details.iter().take(SHOWN).for_each(|detail| println!("    {detail}"));
    }
    violations.len()
}

/// What a client that is stuck may wait for.
const SESSIONS: &str = "SELECT pid, state, state_change, backend_xid, wait_event, pg_blocking_pids(pid), left(query, 200) \
    FROM pg_stat_activity WHERE usename = 'app'";

async fn keep_logs(stage: &Stage, settings: &Settings) {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("history-{}", settings.seed));
    fs::create_dir_all(&dir).unwrap();
    let mut report = stage.cluster.report().await;
    for name in stage.cluster.names() {
        let node = stage.cluster.node(&name);
        fs::copy(&node.log, dir.join(format!("{name}-synapsed.log"))).unwrap();
        fs::copy(&node.postgres_log, dir.join(format!("{name}-postgres.log"))).unwrap();
        let conflicts = "SELECT left(c::text, 1000) FROM synapse.conflict_log c LIMIT 20";
        report += &format!(
            "--- conflicts of {name}: {:#?}\n",
            stage.cluster.try_sql(&name, conflicts).await
        );
        let port = node.endpoint_ports()[0];
        let console = format!("host=127.0.0.1 port={port} user=postgres dbname=pgbouncer");
        for (dsn, sql) in [
            (&console, "SHOW CLIENTS"),
            (&console, "SHOW SERVERS"),
            (&node.dsn, SESSIONS),
        ] {
            let mut psql = tokio::process::Command::new(Server::Major(settings.major).bin().join("psql"));
            psql.args(["-X", dsn, "-c", sql]).env("PGCONNECT_TIMEOUT", "5");
            let shown = psql.output().await.unwrap();
            let [rows, error] = [&shown.stdout, &shown.stderr].map(|it| String::from_utf8_lossy(it));
            report += &format!("--- sessions of {name}:\n{rows}{error}");
        }
    }
    fs::write(dir.join("report.txt"), report).unwrap();
    println!("the logs are in {}", dir.display());
}
