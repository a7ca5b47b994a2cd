//! An import that has begun, as its first node knows it.

use anyhow::{Context, bail, ensure};
use futures_util::future::try_join_all;
use serde::Serialize;
use synapse_engine_context::sql;
use synapse_wal_client::Dsn;
use synapse_wal_retry::poll;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::source::{Source, passfile};
use super::way_back::{self, Feed};
use super::{POLL_INTERVAL, exclude_others};

const SUBSCRIPTIONS: &str = "SELECT source, subconninfo FROM synapse_import.sources \
    JOIN pg_subscription ON subname = 'synapse_import_' || source JOIN pg_database d ON d.oid = subdbid \
    WHERE datname = current_database() ORDER BY 1";

/// How far an import is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, strum::Display, strum::EnumString)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub(super) enum Stage {
    Copying,
    Following,
    /// The endpoints are open. Only the tidying may be left.
    Switched,
    /// They never open.
    Cancelled,
}

impl Stage {
    pub(super) async fn enter(self, target: &Client) -> anyhow::Result<()> {
        let update = format!("UPDATE synapse_import.gate SET stage = '{self}'");
        Ok(target.batch_execute(&update).await?)
    }
}

/// The row of `synapse_import.gate`.
pub(super) struct Gate {
    pub(super) id: String,
    pub(super) stage: Stage,
    pub(super) same: Vec<String>,
    /// How many there are.
    pub(super) sources: usize,
}

impl Gate {
    pub(super) async fn read(target: &Client) -> anyhow::Result<Option<Gate>> {
        if !sql::has_table(target, "synapse_import.gate").await? {
            return Ok(None);
        }
        let sql = "SELECT id, stage, same, (SELECT count(*)::oid FROM synapse_import.sources) FROM synapse_import.gate";
        let row = target.query_one(sql, &[]).await?;
        Ok(Some(Gate {
            id: row.get(0),
            stage: row.get::<_, &str>(1).parse()?,
            same: row.get(2),
            sources: row.get::<_, u32>(3) as usize,
        }))
    }
}

/// Sessions on the first node, and on the sources that it still subscribes to.
pub struct Import {
    pub(super) admin: Dsn,
    pub(super) target: Client,
    pub(super) gate: Gate,
    pub(super) sources: Vec<Source>,
}

impl Import {
    /// `admin` is a superuser in the first node's database.
    ///
    /// # Errors
    /// If there is no import, or a server cannot be reached.
    pub async fn open(admin: Dsn) -> anyhow::Result<Import> {
        let target = crate::server::connect(&admin).await?;
        let gate = Gate::read(&target).await?.with_context(|| {
            format!(
                "the database {} has no import: none has begun, or it is complete; hint: name the imported one with dbname in --admin-dsn",
                admin.database()
            )
        })?;
        let mut sources = Vec::new();
        for row in target.query(SUBSCRIPTIONS, &[]).await? {
            sources.push(Source::of_subscription(&target, row.get(0), row.get(1)).await?);
        }
        ensure!(
            sources.len() == gate.sources || matches!(gate.stage, Stage::Switched | Stage::Cancelled),
            "this server has no subscription to the source; hint: name the node on which `adopt --from` has run. If that is lost, \
             free the source with `synapsectl import cancel --from DSN`, and begin again"
        );
        Ok(Import {
            admin,
            target,
            gate,
            sources,
        })
    }

    /// The sources, for people.
    #[must_use]
    pub fn sources(&self) -> Vec<String> {
        self.sources.iter().map(ToString::to_string).collect()
    }

    /// Keeps other commands out, and reads the stage that they have left.
    pub(super) async fn exclude_others(&mut self) -> anyhow::Result<Stage> {
        exclude_others(&self.target).await?;
        self.gate = Gate::read(&self.target).await?.context("the import has just ended")?;
        for source in &self.sources {
            exclude_others(&source.client).await?;
            ensure!(
                source
                    .claimed_by()
                    .await?
                    .is_none_or(|it| it == (self.gate.id.clone(), source.number)),
                "{source} belongs to another import by now; hint: drop this database"
            );
        }
        Ok(self.gate.stage)
    }

    pub(super) fn require_following(&self) -> anyhow::Result<()> {
        match self.gate.stage {
            Stage::Following => Ok(()),
            Stage::Copying => {
                bail!("the first copy is not complete; hint: wait for `synapsed adopt --from`, or run it again")
            }
            Stage::Switched => bail!("the cluster takes writes already"),
            Stage::Cancelled => bail!("the import was cancelled"),
        }
    }

    /// Returns when the first node has all that the sources have committed so far.
    pub(super) async fn catch_up(&self) -> anyhow::Result<()> {
        let marks = try_join_all(self.sources.iter().map(Source::mark)).await?;
        let sql = "SELECT FROM synapse_import.marks WHERE source = $1 AND mark >= $2";
        for (source, mark) in self.sources.iter().zip(marks) {
            let values = [(&source.number as _, Type::INT4), (&mark as _, Type::INT8)];
            let has_arrived = || async { anyhow::Ok(!self.target.query_typed(sql, &values).await?.is_empty()) };
            poll("the source's changes", POLL_INTERVAL, has_arrived).await?;
        }
        Ok(())
    }

    /// Leaves the sources as they were. The cluster stays closed for good.
    ///
    /// # Errors
    /// After the switch, or if a step fails. It can then be run again.
    pub async fn cancel(mut self) -> anyhow::Result<()> {
        ensure!(
            self.exclude_others().await? != Stage::Switched,
            "the cluster takes writes already; hint: `synapsectl import switch --confirm` completes that"
        );
        Stage::Cancelled.enter(&self.target).await?;
        self.unsubscribe(Source::release).await
    }

    /// A subscription goes last, because only it knows its source.
    pub(super) async fn unsubscribe(&self, tidy: impl AsyncFn(&Source) -> anyhow::Result<()>) -> anyhow::Result<()> {
        for source in &self.sources {
            let name = format!("SUBSCRIPTION synapse_import_{}", source.number);
            self.target.batch_execute(&format!("ALTER {name} DISABLE")).await?;
            tidy(source).await?;
            self.target
                .batch_execute(&format!("ALTER {name} SET (slot_name = NONE)"))
                .await?;
            self.target.batch_execute(&format!("DROP {name}")).await?;
        }
        // Also those that an interrupted command has left.
        for number in (1..).take(self.gate.sources) {
            passfile(&self.target, number).await?.remove().await?;
        }
        Ok(())
    }
}

/// Leaves sources as they were, without asking the first node. One whose writes are stopped needs `reopen`.
/// One with a way back must have all that `feed` has, if that is given.
///
/// # Errors
/// If it is refused, or a step fails. It can then be run again.
pub async fn release_sources(dsns: Vec<Dsn>, reopen: bool, feed: Option<&dyn Feed>) -> anyhow::Result<()> {
    for (number, dsn) in (1..).zip(dsns) {
        let source = Source::connect(number, dsn).await?;
        exclude_others(&source.client).await?;
        ensure!(
            source.claimed_by().await?.is_some(),
            "{source} has nothing of an import"
        );
        ensure!(
            reopen || !source.is_stopped().await?,
            "a switch has stopped the writes of {source}, and the cluster may have taken some since; hint: if no application is to \
             use that cluster any more, add --reopen"
        );
        way_back::end(&source, feed).await?;
        source.release().await?;
    }
    Ok(())
}
