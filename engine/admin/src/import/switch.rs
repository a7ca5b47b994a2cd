//! Moves the writes from the sources to the cluster. All that can be done beforehand is, because applications wait for the rest.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use futures_util::future::{try_join, try_join_all};
use serde::Serialize;
use synapse_bin_console::columns::seconds;
use synapse_bin_console::narrate;
use tokio::time::{Instant, timeout};
use tokio_postgres::Client;

use super::running::{Import, Stage};
use super::schema::changed;
use super::sequences::{self, Positions};
use super::source::{Facts, Source, TABLES};
use super::way_back::{WAY_BACK, WayBack};
use super::{merging, named, views};

/// The writes are stopped once a mark takes no longer than this. After so many tries they are anyway.
const NEAR: Duration = Duration::from_millis(200);
const TRIES_MAX: usize = 10;
const BEGIN_AGAIN: &str = "hint: undo that, or run `synapsectl import cancel` and begin again";
/// A first node that was copied again has lost what its peers lacked. An incarnation is the time at which it has begun.
const RESYNCED: &str = "SELECT FROM synapse.node WHERE incarnation > extract(epoch FROM installed_at)";

/// How to switch.
#[derive(Clone, Copy, Debug)]
pub struct Switch {
    /// Whether all rows are compared first. They are anyway after a resync of the first node.
    pub verifies: bool,
    /// If the cluster cannot open within this time, the sources take writes again.
    pub pause_max: Duration,
}

/// A switch that is complete.
#[derive(Debug, Serialize)]
pub struct Switched {
    /// How long this command has kept the writes stopped. Null if an earlier one has opened the endpoints.
    paused_seconds: Option<f64>,
}

impl Import {
    /// # Errors
    /// If it is refused, or a step fails. The text says which side takes writes. It can be run again.
    pub async fn switch(mut self, how: Switch, way_back: Option<WayBack<'_>>) -> anyhow::Result<Switched> {
        let mut paused_seconds = None;
        if self.exclude_others().await? != Stage::Switched {
            self.require_following()?;
            let mut brought = Positions::new();
            let prepared = async {
                if let Some(way_back) = way_back {
                    way_back.prepare(&self).await?;
                }
                self.prepare(how, &mut brought).await
            };
            self.resume_after(prepared.await).await?;
            narrate("stops the writes");
            let began = Instant::now();
            let drained = timeout(how.pause_max, self.drain(&mut brought)).await.unwrap_or_else(|_| {
                Err(anyhow!("the cluster was not ready within --timeout; hint: look for lag in `synapsectl import status`, for a missing quorum in `synapsectl status`, and for a superuser's or a prepared transaction on the source"))
            });
            let drained = drained.and_then(|()| way_back.map_or(Ok(()), |it| it.feed.create(WAY_BACK)));
            self.resume_after(drained).await?;
            let opened = Stage::Switched.enter(&self.target).await;
            opened.context("the sources are stopped, and the endpoints may be open; hint: run this again")?;
            paused_seconds = Some(began.elapsed().as_secs_f64());
        }
        narrate("the endpoints are open");
        let tidied = async {
            self.target.batch_execute("RESET synchronous_commit").await?;
            if let Some((way_back, source)) = way_back.zip(self.sources.first()) {
                way_back.subscribe(&self, source).await?;
            }
            self.unsubscribe(Source::unpublish).await?;
            let drop = "BEGIN; SET LOCAL synapse.ddl = 'replicate'; DROP SCHEMA synapse_import CASCADE; COMMIT";
            anyhow::Ok(self.target.batch_execute(drop).await?)
        };
        let tidied = tidied.await;
        tidied.context("the cluster takes the writes, and only the tidying has failed; run this again")?;
        Ok(Switched { paused_seconds })
    }

    /// A source that is stopped was verified by the command that has stopped it.
    async fn prepare(&self, how: Switch, brought: &mut Positions) -> anyhow::Result<()> {
        require_writer(&self.target).await?;
        require_fit(self).await?;
        let stopped = try_join_all(self.sources.iter().map(Source::is_stopped)).await?;
        if (how.verifies || !self.target.query(RESYNCED, &[]).await?.is_empty()) && !stopped.contains(&true) {
            narrate("compares the rows");
            let verified = self.compare().await?;
            ensure!(
                verified.is_equal(),
                "{verified}; hint: run `synapsectl import cancel`, and begin again"
            );
            narrate(&verified.to_string());
        }
        // A view that cannot be refreshed must not stop the writes first.
        if !stopped.contains(&true) {
            views::refresh(&self.target, &self.sources[0]).await?;
        }
        self.bring_sequences(brought).await?;
        for _ in 0..TRIES_MAX {
            let began = Instant::now();
            self.catch_up().await?;
            if began.elapsed() <= NEAR {
                break;
            }
        }
        Ok(())
    }

    /// Afterwards a quorum has all that the sources have.
    async fn drain(&self, brought: &mut Positions) -> anyhow::Result<()> {
        try_join_all(self.sources.iter().map(Source::stop)).await?;
        let lacking = try_join_all(self.sources.iter().map(|it| left_behind(&self.target, it)));
        // A change of the schema may keep the mark from arriving.
        let is_whole = async { refuse(&lacking.await?.concat()) };
        try_join(self.catch_up(), is_whole).await?;
        merging::require_same(&self.sources, &self.gate.same).await?;
        self.bring_sequences(brought).await?;
        views::refresh(&self.target, &self.sources[0]).await?;
        // The quorum takes this node's commits in their order.
        self.target.batch_execute("SET synchronous_commit = on").await?;
        Stage::Following.enter(&self.target).await?;
        require_writer(&self.target).await
    }

    /// Any later writer goes on from there too.
    async fn bring_sequences(&self, brought: &mut Positions) -> anyhow::Result<()> {
        sequences::bring(&self.target, &self.sources, brought).await?;
        Ok(self.target.batch_execute("SELECT synapse.reserve_drawn(true)").await?)
    }

    /// The endpoints are closed for certain, so after a failure the sources go on.
    async fn resume_after(&self, step: anyhow::Result<()>) -> anyhow::Result<()> {
        let Err(error) = step else { return Ok(()) };
        // The same session runs nothing of the failed step after this.
        let resume = async |it: &Source| match it.client.batch_execute("ROLLBACK").await {
            Ok(()) => it.resume().await,
            Err(_) => Source::connect(it.number, it.dsn.clone()).await?.resume().await,
        };
        Err(match try_join_all(self.sources.iter().map(resume)).await {
            Ok(_) => error.context("nothing was switched, and the source takes writes"),
            Err(why) => error.context(format!(
                "nothing was switched, and the source may be stopped ({why:#}), so run this again, or run `synapsectl import cancel`"
            )),
        })
    }
}

/// Only the writer's sequences count for the cluster, and only its commits wait for a quorum. A node that has never
/// had a peer counts by itself.
async fn require_writer(target: &Client) -> anyhow::Result<()> {
    let sql = "SELECT node, synapse.is_writer() OR writer_place IS NULL FROM synapse.node";
    let row = target.query_opt(sql, &[]).await?;
    let row = row.context("the first node has not started; hint: start its daemon")?;
    let node: &str = row.get(0);
    ensure!(
        row.get::<_, bool>(1),
        "{node} is not the writer; hint: see that its daemon runs, and run `synapsectl writer move --to {node}`"
    );
    Ok(())
}

/// Refuses an import that could not catch up, or would lack something.
pub(super) async fn require_fit(import: &Import) -> anyhow::Result<()> {
    refuse(&import.status().await?.problems)
}

fn refuse(problems: &[String]) -> anyhow::Result<()> {
    match problems {
        [] => Ok(()),
        _ => bail!("{}", problems.join("\n")),
    }
}

/// What a source has got since the beginning, and no subscription carries.
pub(super) async fn left_behind(target: &Client, source: &Source) -> anyhow::Result<Vec<String>> {
    let sql = "SELECT facts::text FROM synapse_import.sources WHERE source = $1";
    let before: Facts = serde_json::from_str(target.query_one(sql, &[&source.number]).await?.get(0))?;
    let mut objects = changed(&before, &source.facts().await?);
    // One that was dropped and made again is not published.
    let unguarded = format!(
        "SELECT 'table ' || name FROM ({TABLES}) AS t \
          WHERE NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = t.oid AND tgname = 'synapse_import' AND tgenabled IN ('O', 'A')) \
          UNION ALL SELECT 'large objects' WHERE EXISTS (SELECT FROM pg_largeobject_metadata)"
    );
    objects.extend(source.names(&unguarded).await?);
    objects.sort();
    objects.dedup();
    let problem = || {
        format!(
            "these have changed on {source} since the import began: {}; {BEGIN_AGAIN}",
            named(&objects)
        )
    };
    Ok(Vec::from_iter((!objects.is_empty()).then(problem)))
}

impl fmt::Display for Switched {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the cluster takes the writes, and the source stays read-only")?;
        self.paused_seconds
            .map_or(Ok(()), |it| write!(f, "; writes were stopped for {}", seconds(it)))
    }
}
