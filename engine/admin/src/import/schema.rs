//! Gives the new database the roles and the schema of the first source, and its subscriptions, in one transaction.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, ensure};
use postgres_protocol::escape::escape_literal;
use synapse_engine_setup::Finding;
use synapse_wal_client::Dsn;
use tokio::process::Command;

use super::source::{Facts, STEPS, Source};
use super::{exclude_others, named};
use crate::draft;
use crate::server::connect;

/// The new server may have more key words, and has tablespaces of its own.
const OPTIONS: [&str; 9] = [
    "--schema-only",
    "--no-publications",
    "--no-subscriptions",
    "--no-tablespaces",
    "--exclude-schema=synapse_import",
    "--quote-all-identifiers",
    "--encoding=UTF8",
    "--lock-wait-timeout=60s",
    "--no-password",
];

/// What the plan has found out.
pub(super) struct Schema {
    /// The statement for the database, unless that exists.
    pub(super) create: Option<String>,
    pub(super) roles: Vec<String>,
    /// `None` is an obstacle.
    pub(super) pg_dump: Option<PathBuf>,
    /// Of each source. They are older than the dump, so the switch notices each change that the dump may lack.
    pub(super) facts: Vec<Facts>,
    pub(super) same: Vec<String>,
}

impl Schema {
    pub(super) async fn load(self, admin: &Dsn, sources: &[Source]) -> anyhow::Result<()> {
        let dump = self.dump(&sources[0]).await?;
        if let Some(create) = &self.create {
            let made = connect(&admin.clone().with_database("postgres"))
                .await?
                .batch_execute(create)
                .await;
            made.with_context(|| {
                format!("cannot run {create}; hint: install that locale, or create the database yourself")
            })?;
        }
        let mut client = connect(admin).await?;
        exclude_others(&client).await?;
        let mut conninfos = Vec::new();
        for source in sources {
            conninfos.push(source.conninfo(&client).await?);
        }
        let target = client.transaction().await?;
        for statement in &self.roles {
            let shown = statement.split(" PASSWORD ").next().unwrap_or_default();
            target
                .batch_execute(statement)
                .await
                .with_context(|| format!("cannot run {shown}"))?;
        }
        // Event triggers of the dump do not see our statements.
        target.batch_execute("SET session_replication_role = replica").await?;
        target.batch_execute(include_str!("target.sql")).await?;
        let gate = "INSERT INTO synapse_import.gate VALUES ($1, 'copying', $2)";
        target.execute(gate, &[&draft::secret(), &self.same]).await?;
        let loaded = target.batch_execute(&dump).await;
        loaded.context("cannot create the source's schema on the new server")?;
        // From 16 on a subscription writes as each table's owner, and so could not pass a forced policy.
        let is_forced = "SELECT FROM pg_catalog.pg_class WHERE relforcerowsecurity \
            AND pg_catalog.current_setting('server_version_num')::int >= 160000 LIMIT 1";
        let as_owner = target.query_opt(is_forced, &[]).await?.map(|_| ", run_as_owner = true");
        for ((source, facts), conninfo) in sources.iter().zip(&self.facts).zip(&conninfos) {
            let row = "INSERT INTO synapse_import.sources VALUES ($1, $2::text::jsonb)";
            target
                .execute(row, &[&source.number, &serde_json::to_string(facts)?])
                .await?;
            // It has the connection string before the source is changed, so `cancel` finds all that was.
            let subscribe = format!(
                "CREATE SUBSCRIPTION synapse_import_{} CONNECTION {} PUBLICATION synapse_import \
                 WITH (connect = false, streaming = false, slot_name = {}{})",
                source.number,
                escape_literal(conninfo),
                escape_literal(&source.slot().await?),
                as_owner.unwrap_or_default()
            );
            target
                .batch_execute(&subscribe)
                .await
                .context("cannot create the subscription")?;
        }
        Ok(target.commit().await?)
    }

    async fn dump(&self, source: &Source) -> anyhow::Result<String> {
        let program = self.pg_dump.as_ref().context("there is no pg_dump")?;
        let mut command = Command::new(program);
        command.args(OPTIONS).arg("--dbname").arg(source.dsn.to_string());
        command.envs(source.dsn.password()?.map(|it| ("PGPASSWORD", it.expose().to_owned())));
        let done = command.stdin(Stdio::null()).kill_on_drop(true).output().await;
        let done = done.with_context(|| format!("cannot run {}", program.display()))?;
        ensure!(
            done.status.success(),
            "cannot read the schema of {source}: {}",
            String::from_utf8_lossy(&done.stderr).trim()
        );
        Ok(synapse_engine_setup::without_psql(&String::from_utf8(done.stdout)?))
    }
}

/// That of the new server's version prints what this server understands.
pub(super) fn pg_dump(major: u32, findings: &mut Vec<Finding>) -> Option<PathBuf> {
    let directory = synapse_backup_restore::programs_of(major, "pg_dump");
    let missing = || {
        Finding::unmet(format!(
            "there is no pg_dump of PostgreSQL {major}; hint: install it, or put it into PATH"
        ))
    };
    findings.extend(directory.is_none().then(missing));
    directory.map(|it| it.join("pg_dump"))
}

pub(super) async fn facts_of_all(sources: &[Source], findings: &mut Vec<Finding>) -> anyhow::Result<Vec<Facts>> {
    let (mut all, mut slots) = (Vec::<Facts>::new(), BTreeSet::new());
    for source in sources {
        let facts = source.facts().await?;
        let mut differing = all.first().map(|first| changed(first, &facts)).unwrap_or_default();
        differing.retain(|object| object != "database" && !object.starts_with("role ") && !object.starts_with(STEPS));
        findings.extend((!differing.is_empty()).then(|| {
            Finding::unmet(format!(
                "{source} differs from {} in {}; hint: give all sources the same schema, and the same major version",
                sources[0],
                named(&differing)
            ))
        }));
        let started = source
            .names("SELECT concat(pg_postmaster_start_time(), inet_server_port(), current_database())")
            .await?;
        ensure!(slots.insert(started), "--from names {source} twice");
        all.push(facts);
    }
    Ok(all)
}

/// The objects that only one of them has, or that differ.
pub(super) fn changed(one: &Facts, other: &Facts) -> Vec<String> {
    let objects = BTreeSet::from_iter(one.keys().chain(other.keys()));
    objects
        .into_iter()
        .filter(|it| one.get(*it) != other.get(*it))
        .cloned()
        .collect()
}
