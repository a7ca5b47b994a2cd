//! `table restore`.

use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use clap::Args;
use serde::de::IgnoredAny;
use serde_json::json;
use synapse_bin_console::{Output, explain, narrate};
use synapse_engine_admin::{Archives, ChangedRows, Moment, Rows, Source, StoreUrl};
use synapse_engine_audit::Outcome;
use synapse_engine_identity::CellName;
use synapse_engine_node::{Dsn, folder_of};
use synapse_shard_map::ShardSet;

use crate::api::Reach;
use crate::exit::{Exit, Failure};

/// Put rows back as they were at a moment, in the running cluster; without --confirm only print the plan
///
/// It restores a server from the archives into a scratch directory, reads the old rows there, and removes it. For a sharded table
/// it does so for each cell in turn. Rows that were inserted since stay. Triggers fire, and constraints hold, as for any write.
///
/// Rows that have changed since may have good changes too. They are updated only with --columns, --changed-until or --overwrite.
#[derive(Args)]
pub(crate) struct Restore {
    /// The table, with or without its schema. One that others inherit from is named as 'ONLY parent'
    table: String,
    /// The moment, like '2026-12-17 15:18:00+01'
    #[arg(long, value_name = "TIME", required_unless_present = "from")]
    at: Option<Moment>,
    /// A condition in SQL on the rows as they were then; `true` for all
    #[arg(long = "where", value_name = "CONDITION")]
    condition: String,
    /// The connection string of a role that may read and write the table, best through an endpoint
    #[arg(long, env = "SYNAPSE_DSN", hide_env_values = true)]
    dsn: String,
    /// Set only these columns, and bring no deleted row back
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    columns: Vec<String>,
    /// Leave rows alone that were written after this time, and those that are deleted
    #[arg(long, value_name = "TIME")]
    changed_until: Option<Moment>,
    /// Bring deleted rows back all the same, whenever they were deleted
    #[arg(long, requires = "changed_until", conflicts_with = "columns")]
    with_deleted: bool,
    /// Give changed rows all their old values, and so undo good changes too
    #[arg(long, conflicts_with_all = ["columns", "changed_until"])]
    overwrite: bool,
    /// Bring deleted rows back, and leave all other rows alone
    #[arg(long, conflicts_with_all = ["columns", "changed_until", "overwrite"])]
    only_deleted: bool,
    /// Read the old rows from this server, which you have restored yourself
    #[arg(long, value_name = "DSN", conflicts_with_all = ["at", "store", "folder"])]
    from: Option<String>,
    /// The archives [default: those of --config]
    #[arg(long, value_name = "URL")]
    store: Option<StoreUrl>,
    /// The file with the key that they are encrypted with [default: that of --config]
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Use the archive in this folder of the store [default: that of the writer at that time]. Repeat it for several cells
    #[arg(long, value_name = "NAME")]
    folder: Vec<String>,
    /// Read only this cell's archive. It may lack its part of a transaction that was committing in several cells
    #[arg(long, value_name = "NAME", requires = "shards", conflicts_with = "from")]
    cell: Option<CellName>,
    /// With --cell: only the rows of these shards, like 8-15,32
    #[arg(long, value_name = "LIST", requires = "cell")]
    shards: Option<ShardSet>,
    /// A directory with room for the whole server
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    scratch: PathBuf,
    /// The directory of postgres and pg_ctl [default: where Debian, Red Hat, pg_config or $PATH have the archive's version]
    #[arg(long, value_name = "DIR")]
    pg_bin: Option<PathBuf>,
    /// Write the rows
    #[arg(long)]
    confirm: bool,
}

impl Restore {
    pub(super) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let (live, source) = (parsed("--dsn", &self.dsn)?, self.source(reach)?);
        let at = self.at.map(|it| it.to_string());
        let table = self.table.clone();
        let record = |stage: Outcome, rows: Option<u64>| {
            let step = json!({ "table": table, "at": at, "stage": stage, "rows": rows });
            let recorded = self
                .confirm
                .then(|| reach.change::<IgnoredAny>("/v1/audit/restore", &step));
            recorded.transpose().map(drop)
        };
        record(Outcome::Begun, None).context("no row was written, because a daemon has to record the restore")?;
        let rows = Rows {
            table: self.table,
            condition: self.condition,
            columns: self.columns,
            changed_until: self.changed_until,
            with_deleted: self.with_deleted,
            changed: match (self.overwrite, self.only_deleted) {
                (true, _) => ChangedRows::Overwrite,
                (false, true) => ChangedRows::Keep,
                (false, false) => ChangedRows::Refuse,
            },
        };
        // The scratch server is removed after a signal, too.
        let mut terminated = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
        let plan = tokio::select! {
            plan = rows.restore(&live, &source, self.confirm) => Some(plan),
            _ = tokio::signal::ctrl_c() => None,
            _ = terminated.recv() => None,
        };
        let recorded = match &plan {
            Some(Ok(plan)) if plan.refusal.is_none() => record(Outcome::Done, Some(plan.updated + plan.inserted)),
            Some(_) => record(Outcome::Failed, None),
            None => record(Outcome::Unknown, None),
        };
        if let Err(error) = recorded {
            narrate(&format!("warning: the end of the restore is not recorded: {error:#}"));
        }
        let Some(plan) = plan else {
            return Ok(Exit::Interrupted);
        };
        // The hints of a restore name the options of `pitr-restore`.
        let own_words = |error| {
            explain(&error)
                .replace("--target-time", "--at")
                .replace(" or --latest", "")
        };
        let plan = plan.map_err(|error| Failure::new(Exit::No, own_words(error)))?;
        output.print(&plan, || plan.to_string())?;
        if let Some(refusal) = plan.refusal {
            bail!(Failure::new(Exit::Refused, refusal));
        }
        let is_done = plan.done || plan.updated + plan.inserted == 0;
        ensure!(is_done, Failure::unconfirmed("no row was written"));
        Ok(Exit::Done)
    }

    fn source(&self, reach: &Reach) -> anyhow::Result<Source> {
        let Some(at) = self.at else {
            return Ok(Source::Server(
                parsed("--from", self.from.as_deref().unwrap_or_default())?.into(),
            ));
        };
        let config = reach.config()?;
        let cluster = config.as_ref().map(|it| it.cluster.name.to_string());
        let own = config.and_then(|it| Some((it.archive?, it.node.name)));
        let store = match (&self.store, &own) {
            (Some(store), _) => store.clone(),
            (None, Some((archive, node))) => {
                let own = archive.store.to_string();
                folder_of(&own, node.as_str()).map_or(own, |it| it.0).parse()?
            }
            (None, None) => {
                let hint = "give --store, or --config of a node that archives";
                bail!(Failure::new(Exit::Usage, "no archive was named").hint(hint));
            }
        };
        let archives = Archives {
            key_file: self.key_file.clone().or(own.and_then(|it| it.0.key_file)),
            folders: self.folder.clone(),
            programs: self.pg_bin.clone(),
            cluster,
            store,
        };
        Ok(Source::Archives {
            archives: archives.into(),
            at,
            only: self.cell.zip(self.shards),
            scratch: self.scratch.clone(),
        })
    }
}

/// The error of clap would repeat a password.
fn parsed(option: &str, text: &str) -> Result<Dsn, Failure> {
    text.parse()
        .map_err(|error| Failure::new(Exit::Usage, format!("{option}: {error}")))
}
