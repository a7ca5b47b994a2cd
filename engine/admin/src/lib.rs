//! What one command does for an operator: a server becomes a node, a cluster comes back, or rows do (decision 35).
//!
//! *What it is.* [`Provision`] looks at a server as a superuser, says what it would change, and changes it. [`Recovery`] brings a
//! server back from the archives of its cluster, together with the other cells or beside them. [`Rows`] puts a table's rows back as they were at a moment. [`Intake`] and
//! [`Import`] take over a database from a server that cannot be a node. [`Roles`] makes
//! roles from presets. [`change_all_cells`] signs in at an endpoint for what the daemon cannot do by itself.
//!
//! *The picture.*
//!
//! ```text
//! archives -> Recovery ----+
//! other servers -> Intake -+
//! a database with rows ----+--> Provision: look -> Plan -> apply -> a configuration, which the daemon runs
//! an empty server ---------+
//! ```
//!
//! *The laws.* Nothing is changed before the plan is free of obstacles. Each command can be run again after an interruption. No
//! plan shows a password.
//!
//! *What it is not.* It copies neither schema nor rows to a new node: the daemon does, in `engine/join`. It restarts no server.
//!
//! *Where to start.* [`Provision::look`].

mod all_cells;
mod apply;
mod archives;
mod archiving;
mod cells;
mod draft;
mod import;
mod look;
mod meeting;
mod partial;
mod plan;
mod recovery;
mod rejoin;
mod roles;
mod rows;
mod scratch;
mod server;
mod survey;
mod wanted;

pub use all_cells::change_all_cells;
pub use archives::Archives;
pub use import::{
    Feed, Import, ImportStatus, Intake, Sources, Switch, Switched, Verified, WAY_BACK, WayBack, release_sources,
};
pub use look::Provision;
pub use plan::Plan;
pub use recovery::{Recovery, Whom};
pub use roles::{Preset, PresetRole, Roles};
pub use rows::{ChangedRows, Rows, RowsPlan, Source};
pub use survey::Until;
pub use synapse_backup_catalog::target::Moment;
pub use synapse_backup_store::StoreUrl;
pub use wanted::{Origin, Setting, Wanted};
