//! The daemon: the one crate in which all parts meet.
//!
//! *What it is.* [`run`] takes a configuration and runs a node until it is told to stop. [`check`] reports what a
//! server lacks. [`Config`] is the configuration file.
//!
//! *The picture.* The stages, in the order in which data passes them. Each is in a crate below this one:
//!
//! ```text
//! capture (stamp) -> journal -> sync (confirm) | ship  ==>  receive -> journal -> feed (deliver) -> applier (resolve,
//! apply)
//! ```
//!
//! A *generation* lasts as long as capture's connection to the server. After it the kernel is rebuilt from the journal
//! and the server. Links and journals outlive generations.
//!
//! *The laws.* The kernel decides, the planner turns decisions into steps, and this crate runs the tasks that carry them out. No lock is held across an
//! await. Capture never waits for a peer or for the applier.
//!
//! *What it is not.* No protocol and no format is defined here.
//!
//! *Where to start.* [`run`], then `generation`.

mod admin;
mod answer;
mod archive;
mod audit;
mod backups;
mod checks;
mod daemon;
mod detach;
mod drained;
mod endpoint_check;
mod generation;
mod http;
mod identity;
mod invited;
mod members_table;
mod nameplate;
mod points;
mod prepare;
mod reload;
mod removed;
mod run;
mod source;
mod standalone;
mod status;
mod tokens;
mod writers;

pub use admin::{admin_script, run_admin_script};
pub use archive::{ArchiveError, store_misfit};
pub use detach::{Detached, Discard, detach, restore_cells};
pub use endpoint_check::endpoint_findings;
pub use identity::{
    ONLY_RESTORES, begin_cluster, certificate_finding, fetch_identity, has_identity, issue_identity, outline,
};
pub use invited::invite;
pub use nameplate::{Nameplate, folder_of};
pub use run::run;
pub use standalone::run_endpoint;
pub use synapse_engine_context::check::{Checked, check};
pub use synapse_engine_context::config::endpoint::Standalone;
pub use synapse_engine_context::config::{Config, ConfigError};
pub use synapse_engine_context::error::Error;
pub use synapse_engine_membership::{Introduction, JoinToken, Secret};
pub use synapse_engine_policies::PolicyChange;
pub use synapse_engine_writer::{hba_finding, restore_hba};
pub use synapse_shard_endpoint::Endpoint;
pub use synapse_wal_client::Dsn;
pub use synapse_wal_types::ErrorClass;
