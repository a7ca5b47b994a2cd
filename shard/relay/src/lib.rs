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
//!
//! *What it is not.* It knows no cell and chooses no server: a [`Driver`] does. It does not find out what became of a commit.
//!
//! *Where to start.* [`Binding::advance`], then [`Binding::hear`], then [`Binding::lose`].
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "most kinds of messages are passed on unread"
)]

mod answers;
mod backend;
mod begin;
mod binding;
mod bound;
pub mod commit;
mod defaults;
mod driver;
pub mod effects;
pub mod handover;
mod idle;
pub mod inspect;
pub mod internal;
mod kept;
mod loss;
mod memory;
mod names;
pub mod one_node;
mod output;
mod own;
mod relay;
mod requests;
mod rules;
pub mod script;
pub mod sequences;
pub mod settings;
mod settle;
mod spliced;
mod state;
pub mod statements;
mod types;
mod unset;
mod vouch;
pub mod wire;

pub use backend::{Backend, FindPrepared};
pub use binding::{Binding, Sent, Stalled};
pub use bound::{Arguments, Bound, Results};
pub use commit::CommitId;
pub use driver::{Direct, Driver};
pub use idle::cancelled;
pub use internal::{InternalExchange, InternalSql, Keep, Row};
pub use loss::{DIVERGED, Loss, rolled_back};
pub use memory::Room;
pub use names::{Description, Named, Names, Shape};
pub use own::{Columns, End};
pub use relay::{Need, Pooling, Relay, Step};
pub use requests::{Ensured, NO_ARGUMENTS, Tag};
pub use settings::Settings;
pub use spliced::Guard;
pub use state::{Ended, Exchange, Flow, Phase, Status, Transaction};
pub use unset::{Fit, fit};
pub use vouch::Vouch;
pub use wire::Problem;

#[cfg(test)]
mod tests;
