//! Plans a statement that needs several cells: what PostgreSQL can run in each, and in one.
//!
//! *What it is.* A [`Plan`] has *fragments*, which the cells answer, and a *final query*, which gets their rows. Both are
//! pieces of the client's own text.
//!
//! *The picture.* Floor 1. It is pure.
//!
//! ```text
//! text -> Wanted -> (server) -> Facts -> expand views -> resolve columns -> place -> rules -> Plan -> (server) -> Forms
//! ```
//!
//! *The laws.*
//! - **The server resolves relations and functions**, in the client's session. A plan is used only while that answer holds.
//! - **Push down only what is proven.** `place` lists what a cell may answer alone. All else stays in the final query, which is
//!   slower and right.
//! - **Pieces, not prints.** No tree is printed. A piece of the text is used only if it parses to the node that it stands for.
//! - **One snapshot for each cell.** A cell answers all its fragments in one statement, and the final query of a read has no
//!   table.
//! - **One moment.** A write reads either all in its cells, or all by fragments. No function reads tables later than the
//!   fragments.
//! - **No unseen reader.** Code that may use a sharded table is refused.
//!
//! *What it is not.* It computes no value, and knows no cell.
//!
//! *Where to start.* [`Plan::of`], then the table in `rules`. `tests/plans` shows what each rule makes.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "PostgreSQL has hundreds of kinds of nodes"
)]

mod admission;
mod expand;
mod explain;
mod facts;
mod literals;
mod model;
mod options;
mod place;
mod plan;
mod planner;
mod planning;
mod print;
mod refusal;
mod resolve;
mod rows;
mod rules;
mod shape;
mod sql;
mod text;
mod views;

pub use explain::CellPlans;
pub use facts::{Facts, Wanted};
pub use literals::{Parameterised, may_name_time};
pub use place::Site;
pub use plan::{Depth, Ending, Explain, Fragment, Header, Limit, Plan, Reading, Spreads, Strategy, Work};
pub use print::{Form, Printed, Strays};
pub use refusal::Refusal;
pub use rows::{FragmentColumn, Gathered};

#[cfg(test)]
mod tests;
