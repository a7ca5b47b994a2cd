//! `schema`: compares the nodes, and runs versioned migrations.

mod diff;
mod migrations;

use clap::Subcommand;
use synapse_bin_console::Output;
use synapse_engine_migrate::{Error, Version};

use crate::api::Reach;
use crate::exit::{Exit, Failure};
use migrations::Migrations;

/// Compare the schemas and roles of the nodes, and run versioned migrations
#[derive(Subcommand)]
pub(crate) enum Schema {
    /// Show what differs: tables, columns, indexes, constraints, functions, types, grants, roles. Exit 1 if anything does
    Diff {
        /// Only objects whose kind and name contain this, like public.orders or role
        object: Option<String>,
    },
    /// Run the pending migrations on one node. They are replicated from there
    Apply {
        #[command(flatten)]
        migrations: Migrations,
        /// Stop after this number
        #[arg(long, value_name = "NUMBER")]
        to: Option<i64>,
    },
    /// List the migrations: applied, pending, changed or missing
    Status(Migrations),
    /// Check that the applied files are unchanged, and that the pending ones can run. Exit 1 if not
    Verify(Migrations),
    /// Run the down file of the last migration
    Rollback {
        #[command(flatten)]
        migrations: Migrations,
        /// Roll back all that ran after this number; 0 for all
        #[arg(long, value_name = "NUMBER")]
        to: Option<i64>,
        /// Really roll back. Without this, only print the plan
        #[arg(long)]
        confirm: bool,
    },
}

impl Schema {
    pub(crate) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let done = match self {
            Schema::Diff { object } => return diff::run(object, reach, output),
            Schema::Apply { migrations, to } => migrations.apply(to.map(Version), output).await,
            Schema::Status(migrations) => migrations.status(output).await,
            Schema::Verify(migrations) => migrations.verify(output).await,
            Schema::Rollback {
                migrations,
                to,
                confirm,
            } => migrations.roll_back(to.map(Version), confirm, output).await,
        };
        done.map_err(|error| {
            let exit = match error.downcast_ref() {
                Some(Error::File { .. }) | None => Exit::Usage,
                Some(Error::Refused(_)) => Exit::Refused,
                Some(Error::Unreachable(_)) => Exit::Unreachable,
                Some(Error::Failed { .. }) => Exit::No,
            };
            Failure::new(exit, format!("{error:#}")).into()
        })
    }
}
