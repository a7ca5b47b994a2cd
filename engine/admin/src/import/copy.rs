//! The first copy. It comes before the daemon's first start, so its rows are neither decoded nor written to a journal.

use std::time::Duration;

use anyhow::{Context, ensure};
use postgres_protocol::escape::escape_literal;
use synapse_bin_console::{Progress, narrate};
use tokio::time::{Instant, sleep};
use tokio_postgres::Client;

use super::running::{Gate, Stage};
use super::source::Source;
use super::status::Feed;
use super::{exclude_others, sequences};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A log gets no bar, but a line now and then.
const TELL_INTERVAL: Duration = Duration::from_secs(10);
/// The server tries again every five seconds, and a lost connection may pass.
const ERRORS_MAX: i64 = 3;
const SIZE: &str = "SELECT pg_database_size(current_database())";

pub(super) async fn run(target: &Client, sources: &[Source]) -> anyhow::Result<()> {
    let gate = Gate::read(target).await?.filter(|it| it.stage == Stage::Copying);
    let gate = gate.context("the import was cancelled meanwhile")?;
    let system_id = target
        .query_one("SELECT system_identifier FROM pg_control_system()", &[])
        .await?;
    target.batch_execute("SELECT synapse.defer_constraints()").await?;
    let mut total = 0;
    for source in sources {
        narrate(&format!(
            "publishes the tables of {source}; its slot waits for the transactions that are open there"
        ));
        exclude_others(&source.client).await?;
        let same = (sources.len() > 1).then_some(&gate.same[..]);
        source.publish((&gate.id, system_id.get(0)), same).await?;
        let alter = format!("ALTER SUBSCRIPTION synapse_import_{}", source.number);
        let connection = format!("CONNECTION {}", escape_literal(&source.conninfo(target).await?));
        for change in [&connection, "ENABLE", "REFRESH PUBLICATION"] {
            let done = target.batch_execute(&format!("{alter} {change}")).await;
            done.with_context(|| format!("the new server cannot subscribe to {source}; hint: --from has to work for the server's own user too, with its files"))?;
        }
        total += size(&source.client).await?;
    }
    until_copied(target, sources, total).await?;
    narrate("has all rows; adds statistics");
    target.batch_execute("SELECT synapse.plan_statistics()").await?;
    while target
        .query_one("SELECT synapse.take_steps('late')", &[])
        .await?
        .get::<_, i64>(0)
        > 0
    {}
    // The daemon divides each sequence from where it is.
    sequences::bring(target, sources, &mut sequences::Positions::new()).await?;
    Stage::Following.enter(target).await
}

async fn until_copied(target: &Client, sources: &[Source], total: u64) -> anyhow::Result<()> {
    let (bar, mut told, mut errors_before) = (Progress::new("copying"), Instant::now(), None);
    let copied = async {
        loop {
            let (mut copied, mut tables, mut errors, mut is_copied) = (0, 0, 0, true);
            for source in sources {
                let feed = Feed::read(target, source.number).await?;
                (copied, tables) = (copied + feed.tables_copied, tables + feed.tables);
                errors += feed.errors.unwrap_or(0);
                is_copied &= feed.is_copied;
            }
            if is_copied {
                return Ok(());
            }
            ensure!(
                errors - *errors_before.get_or_insert(errors) < ERRORS_MAX,
                "the copy fails again and again; hint: the new server's log says why. Remove the cause and run this again, or run `synapsectl import cancel`"
            );
            bar.bytes("copying", size(target).await?.min(total), Some(total));
            if told.elapsed() >= TELL_INTERVAL {
                // PostgreSQL 14 counts no errors.
                narrate(&format!(
                    "has copied {copied} of {tables} tables; the new server's log has any errors"
                ));
                told = Instant::now();
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let copied = copied.await;
    bar.end();
    copied
}

async fn size(client: &Client) -> anyhow::Result<u64> {
    Ok(client.query_one(SIZE, &[]).await?.get::<_, i64>(0).unsigned_abs())
}
