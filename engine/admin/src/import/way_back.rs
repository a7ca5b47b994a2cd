//! Keeps the source current after the switch: it subscribes to a feed that begins while no side writes.

use std::time::Duration;

use anyhow::{Context, ensure};
use postgres_protocol::escape::escape_literal;
use synapse_bin_console::narrate;
use synapse_wal_retry::{Schedule, poll};
use synapse_wal_types::Lsn;

use super::passfile::{Passfile, execute_unlogged};
use super::running::Import;
use super::source::{Source, TABLES};
use crate::{Preset, Roles};

/// The feed, its publication, its role, and the source's subscription.
pub const WAY_BACK: &str = "synapse_way_back";
/// A new feed begins after all that has committed in any cell. This one is created to learn that position.
const END: &str = "synapse_way_back_end";
/// Confirmations are stored once a second, and a subscription that has failed tries again after five.
const CATCH_UP_MAX: Duration = Duration::from_secs(15);
const ASK_INTERVAL: Duration = Duration::from_millis(200);
const MAY_SUBSCRIBE: &str = "SELECT FROM pg_roles WHERE pg_has_role(oid, 'USAGE') \
    AND (rolsuper OR rolname ~ '^(pg_create_subscription|rds_superuser|cloudsqlsuperuser|azure_pg_admin)$')";
const IS_SUPERUSER: &str = "SELECT WHERE current_setting('is_superuser')::bool";
const MAY_CREATE_TEMPORARY: &str = "SELECT WHERE has_database_privilege(current_database(), 'TEMPORARY')";
const IS_SUBSCRIBED: &str = "SELECT FROM pg_subscription JOIN pg_database d ON d.oid = subdbid \
    WHERE (subname, datname) = ('synapse_way_back', current_database())";
/// No feed has sequences. For each that numbers a column: the statement that takes it past that column's values.
const PASS_IDS: &str = "SELECT format('SELECT setval(%L, max(%I)) FROM %s HAVING max(%2$I) > (SELECT last_value - (NOT is_called)::int FROM %1$s)', \
        seqrelid::regclass, attname, attrelid::regclass) \
    FROM pg_sequence, LATERAL (SELECT refobjid, refobjsubid FROM pg_depend WHERE (classid, objid, deptype) = ('pg_class'::regclass, seqrelid, 'i') \
        UNION SELECT adrelid, adnum FROM pg_depend JOIN pg_attrdef d ON (d.tableoid, d.oid) = (classid, objid) WHERE refobjid = seqrelid) AS u \
    JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid) JOIN pg_class c ON c.oid = attrelid \
    WHERE seqincrement > 0 AND relkind IN ('r', 'p') AND atttypid = ANY ('{int2, int4, int8}'::regtype[])";

/// What the daemon does for the way back.
pub trait Feed {
    /// Creates a feed of the publication [`WAY_BACK`].
    ///
    /// # Errors
    /// What the daemon says.
    fn create(&self, name: &str) -> anyhow::Result<()>;
    /// Drops it, if it exists.
    ///
    /// # Errors
    /// What the daemon says.
    fn remove(&self, name: &str) -> anyhow::Result<()>;
    /// How far its consumer has confirmed the changes.
    ///
    /// # Errors
    /// Also if it does not exist, or is lost.
    fn confirmed(&self, name: &str) -> anyhow::Result<Lsn>;
}

/// How the source gets the cluster's writes.
#[derive(Clone, Copy)]
pub struct WayBack<'a> {
    /// The hosts and ports of endpoints, as the source reaches them: the start of a connection string.
    pub endpoints: &'a str,
    /// The first node's daemon.
    pub feed: &'a dyn Feed,
}

impl WayBack<'_> {
    /// Tries all that it can before the writes are stopped.
    pub(super) async fn prepare(&self, import: &Import) -> anyhow::Result<()> {
        let [source] = &import.sources[..] else {
            anyhow::bail!("--way-back needs a single source, because each would get the rows of all");
        };
        ensure!(
            !source.client.query_typed(MAY_SUBSCRIBE, &[]).await?.is_empty(),
            "your role may not create a subscription on {source}; hint: GRANT pg_create_subscription, from PostgreSQL 16 on"
        );
        ensure!(
            !source.client.query_typed(MAY_CREATE_TEMPORARY, &[]).await?.is_empty(),
            "your role may not create the temporary table that keeps a password out of the log of {source}; hint: GRANT TEMPORARY on its database"
        );
        self.feed.remove(WAY_BACK)?;
        let tables = source
            .names(&format!(
                "SELECT 'ONLY ' || name FROM ({TABLES}) AS t WHERE is_published"
            ))
            .await?;
        let tables = if tables.is_empty() {
            String::new()
        } else {
            format!("FOR TABLE {}", tables.join(", "))
        };
        let publish = format!("DROP PUBLICATION IF EXISTS {WAY_BACK}; CREATE PUBLICATION {WAY_BACK} {tables}");
        import.target.batch_execute(&publish).await?;
        self.feed.create(WAY_BACK).and_then(|()| self.feed.remove(WAY_BACK))
    }

    /// Roles can be made only after the switch. The feed keeps the changes meanwhile.
    pub(super) async fn subscribe(&self, import: &Import, source: &Source) -> anyhow::Result<()> {
        if !source.client.query_typed(IS_SUBSCRIBED, &[]).await?.is_empty() {
            return Ok(());
        }
        let has_feed = format!("SELECT FROM synapse.feeds WHERE name = '{WAY_BACK}'");
        ensure!(
            !import.target.query_typed(&has_feed, &[]).await?.is_empty(),
            "the endpoints were opened without --way-back, so the source has missed writes; hint: leave that option out"
        );
        let (password, roles) = (format!("{:032x}", rand::random::<u128>()), async || {
            Roles::connect(&import.admin).await
        });
        if roles().await?.list().await?.iter().all(|it| it.name != WAY_BACK) {
            roles().await?.create(WAY_BACK, &Preset::Feed, &password).await?;
        }
        roles().await?.show_all_rows(WAY_BACK).await?;
        roles().await?.rotate(WAY_BACK, &password).await?;
        let database = import.admin.database().replace('\\', r"\\").replace('\'', r"\'");
        source
            .client
            .batch_execute("SET default_transaction_read_only = off")
            .await?;
        let secret = match passfile(source).await? {
            Some(file) => file.write(&password).await.map(|()| file.keyword())?,
            None => format!("password={password}"),
        };
        let dsn = format!("{} dbname='{database}' user={WAY_BACK} {secret}", self.endpoints);
        let subscribe = format!(
            "CREATE SUBSCRIPTION {WAY_BACK} CONNECTION {} PUBLICATION {WAY_BACK} WITH (create_slot = false, copy_data = false)",
            escape_literal(&dsn)
        );
        let subscribed = execute_unlogged(&source.client, &subscribe).await;
        subscribed.with_context(|| format!("{source} cannot subscribe; hint: correct --way-back"))?;
        narrate(&format!("{source} gets the cluster's writes"));
        Ok(())
    }
}

/// `None` unless our role is a superuser there. The subscription of any other must have its password in its connection string.
async fn passfile(source: &Source) -> anyhow::Result<Option<Passfile<'_>>> {
    match source.client.query_typed(IS_SUPERUSER, &[]).await?.is_empty() {
        true => Ok(None),
        false => Passfile::of(&source.client, "way_back").await.map(Some),
    }
}

/// Returns when the source has confirmed all that the cluster has committed so far.
async fn catch_up(feed: &dyn Feed) -> anyhow::Result<()> {
    feed.remove(END)
        .context("the cluster must run, and this command needs a node's configuration")?;
    feed.confirmed(WAY_BACK)?;
    feed.create(END)?;
    let end = feed.confirmed(END);
    feed.remove(END)?;
    let end = end?;
    let has_all = || async { anyhow::Ok(feed.confirmed(WAY_BACK)? >= end) };
    let schedule = Schedule::every(ASK_INTERVAL).within(CATCH_UP_MAX);
    ensure!(
        poll("the source's confirmation", schedule, has_all).await?,
        "its subscription is behind; hint: run this again when `synapsectl feed list` shows no lag. If that grows, the source's log says why"
    );
    Ok(())
}

/// Before a source takes writes again. With a `feed` it must have the cluster's writes. The feed stays, because the
/// cluster may be stopped.
pub(super) async fn end(source: &Source, feed: Option<&dyn Feed>) -> anyhow::Result<()> {
    if source.client.query_typed(IS_SUBSCRIBED, &[]).await?.is_empty() {
        return Ok(());
    }
    if let Some(feed) = feed {
        catch_up(feed).await.with_context(|| {
            format!("{source} stays read-only, because it may lack writes of the cluster (--accept-loss gives them up)")
        })?;
        narrate(&format!(
            "{source} has all that the cluster has written to the published tables, and gets no more. Stop the daemons now"
        ));
    }
    source
        .client
        .batch_execute("SET default_transaction_read_only = off")
        .await?;
    let alter = format!("ALTER SUBSCRIPTION {WAY_BACK}");
    source.client.batch_execute(&format!("{alter} DISABLE")).await?;
    for statement in source.names(PASS_IDS).await? {
        source.client.batch_execute(&statement).await?;
    }
    let drop = format!("{alter} SET (slot_name = NONE); DROP SUBSCRIPTION {WAY_BACK}");
    source.client.batch_execute(&drop).await?;
    match passfile(source).await? {
        Some(file) => file.remove().await,
        None => Ok(()),
    }
}
