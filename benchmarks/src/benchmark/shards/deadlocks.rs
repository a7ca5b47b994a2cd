//! How soon a deadlock over two cells ends, and whether a long wait is taken for one.

use std::time::{Duration, Instant};

use anyhow::Context;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::Bench;
use crate::measure::{Metric, Outcome, Side, millis};
use crate::statistics::percentile;
use crate::{report, sql};

const CASE: &str = "a deadlock over 2 cells";
const BROKEN: Metric = Metric::lower("p50 until the victim's error", "ms");
const LATEST: Metric = Metric::lower("longest until the victim's error", "ms");
const FALSE: Metric = Metric::lower("victims of waits without a cycle", "transactions");
/// Long enough for several looks of the endpoint at who waits for whom.
const HOLD: Duration = Duration::from_millis(400);

fn update(account: &str) -> String {
    format!("UPDATE accounts SET balance = balance + 1 WHERE id = {account}")
}

/// Two accounts of `main`, and one of `b`.
async fn accounts(bench: &Bench<'_>) -> anyhow::Result<[String; 3]> {
    let of = async |cell, which| {
        let client = bench.ours.server(cell).await?;
        sql::value(&client, &format!("SELECT {which}(id)::text FROM accounts")).await
    };
    Ok([of(0, "min").await?, of(0, "max").await?, of(1, "min").await?])
}

pub(super) async fn measure(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    let ([near, other, far], cycles) = (accounts(bench).await?, bench.session.options.full_or_quick(20, 3));
    outcome.note(format!(
        "There are {cycles} deadlocks, and as many waits of {HOLD:?} without a cycle."
    ));
    let (one, two) = (bench.ours.connect().await?, bench.ours.connect().await?);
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
        outcome.add(CASE, metric, Side::Ours, millis(time));
    }
    outcome.add(CASE, FALSE, Side::Ours, victims.into());
    report::tell(outcome, CASE);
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
