//! Transactions that write in two cells.

use std::time::{Duration, Instant};

use anyhow::Context;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::{Bench, endpoint, server};
use crate::measure::{Metric, Outcome, Side, millis};
use crate::sql;
use crate::statistics::percentile;

const COMMIT: Metric = Metric::lower("p50 of COMMIT", "ms").at_most(2.0);
const WHOLE: Metric = Metric::lower("p50 of the transaction", "ms");
const BROKEN: Metric = Metric::lower("p50 until the victim's error", "ms");
const LATEST: Metric = Metric::lower("longest until the victim's error", "ms");
const FALSE: Metric = Metric::lower("victims of waits without a cycle", "transactions");
/// Transfers in one turn.
const TRANSFERS: usize = 100;
/// Long enough for several looks of the endpoint at who waits for whom.
const HOLD: Duration = Duration::from_millis(400);

fn update(account: &str) -> String {
    format!("UPDATE accounts SET balance = balance + 1 WHERE id = {account}")
}

/// Two accounts of `main`, and one of `b`.
async fn accounts(bench: &Bench<'_>) -> anyhow::Result<[String; 3]> {
    let of = async |cell, which| {
        let client = server(&bench.sharded, cell).await?;
        sql::value(&client, &format!("SELECT {which}(id)::text FROM accounts")).await
    };
    Ok([of(0, "min").await?, of(0, "max").await?, of(1, "min").await?])
}

pub(super) async fn commits(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    let ([first, near, far], client) = (accounts(bench).await?, endpoint(&bench.sharded).await?);
    for _ in 0..bench.session.options.rounds() {
        let mut sides = [(Side::Ours, &far), (Side::Peer, &near)].map(|(side, to)| (side, to, vec![], vec![]));
        for _ in 0..bench.session.options.full_or_quick(10, 1) {
            for (_, second, commits, wholes) in &mut sides {
                for _ in 0..TRANSFERS {
                    let began = Instant::now();
                    sql::run(&client, &["BEGIN", &update(&first), &update(second)]).await?;
                    let written = Instant::now();
                    client.batch_execute("COMMIT").await?;
                    commits.push(written.elapsed());
                    wholes.push(began.elapsed());
                }
            }
        }
        for (side, _, commits, wholes) in sides {
            for (metric, times) in [(COMMIT, commits), (WHOLE, wholes)] {
                let median = percentile(&times, 50).context("transfers were made")?;
                outcome.add(
                    "a transfer over 2 cells, against 1 of them",
                    metric,
                    side,
                    millis(median),
                );
            }
        }
    }
    Ok(())
}

pub(super) async fn deadlocks(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    let ([near, other, far], cycles) = (accounts(bench).await?, bench.session.options.full_or_quick(20, 3));
    outcome.note(format!(
        "There are {cycles} deadlocks, and as many waits of {HOLD:?} without a cycle."
    ));
    let (one, two) = (endpoint(&bench.sharded).await?, endpoint(&bench.sharded).await?);
    let (mut times, mut victims) = (Vec::new(), 0);
    for _ in 0..cycles {
        sql::run(&one, &["BEGIN", &update(&near)]).await?;
        sql::run(&two, &["BEGIN", &update(&far)]).await?;
        match tokio::try_join!(finish(&one, &far), finish(&two, &near))? {
            (Some(time), None) | (None, Some(time)) => times.push(time),
            both => anyhow::bail!("a deadlock has not one victim: {both:?}"),
        }
        sql::run(&one, &["BEGIN", &update(&near), &update(&far)]).await?;
        sql::run(&two, &["BEGIN", &update(&other)]).await?;
        let hold = async {
            tokio::time::sleep(HOLD).await;
            sql::run(&one, &["ROLLBACK"]).await
        };
        victims += u32::from(tokio::try_join!(finish(&two, &far), hold)?.0.is_some());
    }
    for (metric, percent) in [(BROKEN, 50), (LATEST, 100)] {
        let time = percentile(&times, percent).context("there were deadlocks")?;
        outcome.add("a deadlock over 2 cells", metric, Side::Ours, millis(time));
    }
    outcome.add("a deadlock over 2 cells", FALSE, Side::Ours, victims.into());
    Ok(())
}

/// Updates one more account and rolls back. Returns how long a victim has waited.
async fn finish(client: &Client, account: &str) -> anyhow::Result<Option<Duration>> {
    let began = Instant::now();
    let waited = match client.batch_execute(&update(account)).await {
        Ok(()) => None,
        Err(error) if error.code() == Some(&SqlState::T_R_DEADLOCK_DETECTED) => Some(began.elapsed()),
        Err(error) => return Err(error.into()),
    };
    client.batch_execute("ROLLBACK").await?;
    Ok(waited)
}
