//! What a quorum adds to a commit.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context;
use tokio_postgres::Client;

use crate::measure::{Metric, Outcome, Side, millis};
use crate::ours::Ours;
use crate::plain::PlainServer;
use crate::run::Session;
use crate::sql;
use crate::statistics::percentile;

const ADDED: Metric = Metric::lower("added to p50 of a server alone", "ms").at_most(1.5);
/// Standbys sync each commit also when nobody waits, on the same disk. So this hides a part of what they cost.
const WAIT: Metric = Metric::lower("added to p50 of its own local commit", "ms");
const P50: Metric = Metric::lower("p50", "ms");
const P99: Metric = Metric::lower("p99", "ms");
/// Commits in one turn.
const COMMITS: usize = 400;
const TABLE: &str = "CREATE TABLE t (id bigserial PRIMARY KEY)";
/// Each with its `synchronous_commit` for us and for standbys.
const CASES: [(&str, &str, &str); 3] = [
    ("local", "local", "local"),
    ("durable", "remote_write", "on"),
    ("applied", "remote_apply", "remote_apply"),
];

pub(super) async fn measure(session: &Session<'_>) -> anyhow::Result<Outcome> {
    let (mut outcome, bin) = (Outcome::default(), &session.server.bin);
    let turns = session.options.full_or_quick(10, 1);
    outcome.note(format!("One client commits rows one after the other, directly on the server. In a round each case has {turns} turns of {COMMITS} commits. Ours: three nodes, of which two make a quorum. Native: a primary that waits for any one of two physical standbys. Alone: a server without replication. All share one disk."));
    let ours = Ours::up_with(session, &session.place("quorum"), 3, Some("")).await?;
    let waits = [
        ("synchronous_commit", "local"),
        ("synchronous_standby_names", "ANY 1 (*)"),
    ];
    let primary = PlainServer::start_with(&session.place("primary"), bin, &waits).await?;
    let _standbys = (
        primary.standby(&session.place("standby1"), bin).await?,
        primary.standby(&session.place("standby2"), bin).await?,
    );
    let alone = PlainServer::start(&session.place("alone"), bin).await?;
    let connect = async |port| sql::connect(port, sql::DATABASE).await;
    let clients = [
        connect(ours.nodes()[0].port).await?,
        connect(primary.port).await?,
        connect(alone.port).await?,
    ];
    for client in &clients {
        sql::run(client, &[TABLE]).await?;
    }
    ours.wait_schema(session, "quorum").await?;
    for _ in 0..session.options.rounds() {
        let round = take_turns(session, &clients, turns).await?;
        let at = |side, case, percent| {
            let times = round.get(&(side, case)).and_then(|times| percentile(times, percent));
            times.map(millis).context("commits were made")
        };
        let unreplicated = at(Side::Alone, "local", 50)?;
        outcome.add("local", P50, Side::Alone, unreplicated);
        for (case, ..) in CASES {
            for side in session.options.sides(0) {
                let median = at(side, case, 50)?;
                outcome.add(case, P50, side, median);
                outcome.add(case, P99, side, at(side, case, 99)?);
                if case != "local" {
                    outcome.add(case, ADDED, side, median - unreplicated);
                    outcome.add(case, WAIT, side, median - at(side, "local", 50)?);
                }
            }
        }
    }
    ours.down(&session.raw, "quorum").await?;
    Ok(outcome)
}

/// The machine's speed changes within seconds. Short turns let all sides feel the same changes.
async fn take_turns(
    session: &Session<'_>,
    [ours, native, alone]: &[Client; 3],
    turns: u32,
) -> anyhow::Result<BTreeMap<(Side, &'static str), Vec<Duration>>> {
    let mut round = BTreeMap::<_, Vec<_>>::new();
    for turn in 0..turns {
        let unreplicated = times(alone, "on", COMMITS).await?;
        round.entry((Side::Alone, "local")).or_default().extend(unreplicated);
        for (case, our_level, their_level) in CASES {
            for side in session.options.sides(turn) {
                let (client, level) = if side == Side::Ours {
                    (ours, our_level)
                } else {
                    (native, their_level)
                };
                let measured = times(client, level, COMMITS).await?;
                round.entry((side, case)).or_default().extend(measured);
                // The next turn begins without a backlog.
                times(client, "remote_apply", 20).await?;
            }
        }
    }
    Ok(round)
}

async fn times(client: &Client, level: &str, commits: usize) -> anyhow::Result<Vec<Duration>> {
    client
        .batch_execute(&format!("SET synchronous_commit = {level}"))
        .await?;
    let (insert, mut times) = (client.prepare("INSERT INTO t DEFAULT VALUES").await?, Vec::new());
    for _ in 0..commits {
        let began = Instant::now();
        client.execute(&insert, &[]).await?;
        times.push(began.elapsed());
    }
    Ok(times)
}
