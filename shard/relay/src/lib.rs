//! One client's session on changing server connections, without IO.
//!
//! *What it is.* A [`Relay`] is what a client believes of its session. A [`Backend`] is what one server connection really has. A
//! [`Binding`] joins the two for a transaction, and rewrites the messages between them.
//!
//! *The picture.* An *exchange* is what a client sends up to `Sync` or `Query`, and the answers up to `ReadyForQuery`. One exchange
//! runs at a time.
//!
//! ```text
//! client -> input -> requests -> Backend::outgoing -> server
//!             | kept for a repeat     | expected answers
//! client <- output <- answers <-------+-------------- server
//! ```
//!
//! *The laws.*
//! - **Clean release.** A connection is given back only after `ReadyForQuery` outside of a transaction, with nothing sent since.
//! - **Clean or cleaned.** A connection that may have run the application's code is cleaned before another client's statement.
//! - **State is kept.** Before such a connection is given back, the server is asked for what the code may have left. What cannot
//!   move pins the session.
//! - **Id first.** A commit that the grammar sees is sent only after the transaction's id has come back.
//! - **Same answers.** A repeated transaction commits only if it has given every answer that the client has seen.
//! - **No message without end.** A message can ask for something and then wait for it only a limited number of times.
//! - **Our locks come first.** A statement that changes all cells waits for its turn before a server parses it, and locks its tables.
//! - **The cell checks the route.** With several cells, `synapse.enter` precedes a transaction's first use of a shard.
//!
//! *What it is not.* It chooses cells and no server, does not commit in several of them, and does not find out what became of a commit.
//!
//! *Where to start.* [`Binding::advance`], then [`Binding::hear`], then [`Binding::lose`].
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "most kinds of messages are passed on unread"
)]

mod across;
mod answers;
mod aside;
mod backend;
mod bound;
mod broadcast;
mod checks;
mod commit;
mod defaults;
mod first_cell;
mod handover;
mod inspect;
mod keys;
mod loss;
mod marks;
mod memory;
mod misrouted;
mod names;
mod one_node;
mod output;
mod relay;
mod requests;
mod routing;
mod settings;
mod settle;
mod span;
mod split;
mod state;
mod statements;
mod tenants;
mod types;
mod unroutable;
mod vouch;
mod waiting;
pub mod wire;

pub use across::{Across, Outcome, PLAN_FOR_ROWS, Rest};
pub use aside::{Aside, Keep, Room, Row};
pub use backend::{Backend, FindPrepared};
pub use bound::{Bound, Results};
pub use broadcast::{EachCell, LOCK_BROADCASTS, locks_when_parsed};
pub use commit::CommitId;
pub use loss::{Loss, rolled_back};
pub use relay::{Binding, Need, Pooling, Relay, Step};
pub use settings::Settings;
pub use span::{End, Isolation, Task};
pub use unroutable::too_late_for_cell;
pub use vouch::Vouch;
pub use wire::Problem;

#[cfg(test)]
mod tests;
