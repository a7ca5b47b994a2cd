//! Runs one client's statements and transactions on several cells.
//!
//! *What it is.* A [`Dispatcher`] drives a session's relay. It has the router decide on each statement, and one `match` runs that
//! decision (`decide`). A statement for the present cell goes on to the relay at once. For all else the dispatcher stops the relay, and
//! the [`Coordinator`] works on the transaction's connections, its *branches*, through the port [`Cells`].
//!
//! *The picture.* Floor 4. It is pure. Each arm of the `match` has a file, with its steps before and after the stop.
//!
//! ```text
//!                                    one_cell, refusal ------------------------------> relay
//! message -> requests -> decide -> { split, multi_cell, broadcast, each_cell } -> task -> branches -> Cells
//!                     `-> COMMIT ------------------------------------------------> task -> commit --^
//! ```
//!
//! *The laws.*
//! - **The cell checks the route.** `synapse.enter` precedes a transaction's first use of a shard.
//! - **Our locks come first.** A statement that changes all cells waits for the broadcast lock before a server parses it,
//!   and locks its tables.
//! - **The first branch keeps the session.** Statements that change settings or leave state run there. The others get its settings.
//! - **One at a time.** The coordinator works only while the relay is stopped, and then no branch owes the relay an answer.
//!
//! *What it is not.* It chooses no node, owns no pool, and has no clock. The steps of a commit are those of `shard/twophase`, and the
//! plan of a multi-cell query is that of `shard/planner`.
//!
//! *Where to start.* `decide`, then `coordinator`. The transcripts in `tests` show whole transactions.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "most kinds of messages are passed on unread"
)]

mod admission;
mod answers;
mod branches;
mod broadcast;
mod checks;
mod claims;
mod commit;
mod constraints;
mod coordinator;
mod decide;
mod defaults;
mod departures;
mod dispatcher;
mod distributed;
mod each_cell;
mod first_cell;
mod forwarding;
mod locate;
mod multi_cell;
mod near;
mod one_cell;
mod others;
mod port;
mod requests;
mod routing;
mod savepoints;
mod script;
mod search_path;
mod seed;
mod split;

pub use coordinator::{Coordinator, Next};
pub use dispatcher::{Dispatcher, Server};
pub use locate::Guesses;
pub use multi_cell::plans::Plans;
pub use multi_cell::short::looks::LastLook;
pub use port::{Access, Cells, Connection, Counted, Freshness, Host, Limits, Lost, Node, WriterAnswer, YIELDED};

/// Locks for a moment.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
