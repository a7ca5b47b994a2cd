//! Reads a text of SQL: its tokens, what its names mean, which of its tables are co-located, and which shards it needs.
//!
//! *What it is.* A [`Route`] names the shard keys of a text, or says why it needs all shards. PostgreSQL's own grammar reads the
//! text, and [`Tables`] says what its names can mean. The planner resolves names by the same [`Scope`], and proves joins by the
//! same [`are_colocated`].
//!
//! *The picture.* `tree -> restrictions (tables with a shard key) -> names (all other names) -> route`. Floor 0.
//!
//! *The laws.* **Only what is proven**: a sharded table needs all shards unless a condition *restricts it to a shard key*, so that
//! no row with another key can change the result. A name that can have several meanings is not resolved. **No unseen reader**:
//! code that may use a sharded table needs all shards, unless it says otherwise.
//!
//! *What it is not.* It hashes no key, and knows no cell. It prints no tree: a [`Split`] divides the client's own text.
//!
//! *Where to start.* [`Route::of`].
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "PostgreSQL has hundreds of kinds of nodes"
)]

mod broadcast;
mod claims;
mod colocation;
mod events;
mod forwarded;
mod inserted;
mod keys;
mod lexer;
mod located;
mod names;
mod new_keys;
mod obstacle;
mod pieces;
mod redirects;
mod restrictions;
mod route;
mod scope;
mod script;
mod seed;
mod split;
mod statements;
mod tables;
pub mod tree;
mod upsert;

pub use broadcast::Broadcast;
pub use claims::{ByName, CheckedKey, CheckedKeys, Claims, Generated, Upsert};
pub use colocation::{JoinOperand, JoinSide, are_colocated};
pub use events::Events;
pub use forwarded::{Forwarded, ForwardedTriggers};
pub use keys::{Key, Origin, Text, Value, Variables};
pub use lexer::{Token, TokenKind, tokens};
pub use located::{By, Located, Locator, Locators, Sought, Usage};
pub use names::{SIZE_COLUMNS, SIZE_FUNCTIONS};
pub use new_keys::NewKeys;
pub use obstacle::{CHANGED, IMPLICIT, Obstacle, POLICY};
pub use postgres_protocol::escape::{escape_identifier as quoted, escape_literal as literal};
pub use redirects::{
    Defaults, Moments, Redirected, Redirects, Target, Timed, TimedColumns, TimedTable, TimedTables, hidden_widths,
};
pub use route::{Crossing, Route, Tenants};
pub use scope::{Candidates, Lookup, Scope};
pub use script::{STAGE_ROWS, Script, ScriptNeed, ScriptStep, StepRole, StepTag};
pub use seed::{Seed, Seeds};
pub use split::{Child, Drawn, Filled, Ids, InsertRows, RowSource, Split, Spool, names_last_value};
pub use tables::{
    Argument, Distribution, Footprint, ForeignKey, KeyType, Loans, LooseKey, Numbered, Relation, Sharded, Shards,
    Tables, UniqueKey,
};
