//! The sockets of a pool: many connections with small messages on one thread.
//!
//! *What it is.* A thread can serve its [`Socket`]s in *rounds*. It reads all that are readable, lets their owners run, and sends
//! what they have written. The owners run with warm caches, and no receiver takes the core from them in between. With `io_uring`
//! all reads of a round are one system call, and so are all writes.
//!
//! *The picture.* Floor 1.
//!
//! ```text
//! runtime -> bell -> round -> ring -> inbox -> owner -> outbox -> round -> ring
//!                                                    \-- no round gathers: stream, at once
//! ```
//!
//! *The laws.* An outbox behaves like the kernel's buffer: what was written is sent in order, also if the owner never polls
//! again. Inbox and outbox are bounded. A round waits for nothing but tasks that are ready. A socket of the rounds is read and
//! written on their thread only, and any thread may drop it.
//!
//! *What it is not.* It is no runtime: tokio says when a socket is readable. Without [`hold_rounds`] a socket is a plain `stream`.
//!
//! *Where to start.* `round`, then `table`. `bell`, `ring` and `slice` have one `unsafe` call each.

mod bell;
mod inbox;
mod outbox;
mod ring;
mod round;
mod slice;
mod socket;
mod stream;
mod table;

pub use round::{hold_rounds, now};
pub use slice::ask_for_short_slices;
pub use socket::Socket;

#[cfg(test)]
mod tests;
