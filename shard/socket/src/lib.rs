//! The sockets of a pool: many connections with small messages on one thread.
//!
//! *What it is.* A busy thread serves its [`Socket`]s in *rounds*. It reads all that are readable, lets their owners run, and sends
//! what they have written. The owners run with warm caches, and no receiver takes the core from them in between. With `io_uring`
//! all reads of a round are one system call, and so are all writes.
//!
//! *The picture.* Floor 1.
//!
//! ```text
//! runtime -> doorbell -> round -> ring -> inbox -> owner -> outbox -> round -> ring
//!                 \------- few are readable -------/   \-- no round under way: at once
//! ```
//!
//! *The laws.* An outbox behaves like the kernel's buffer: what was written is sent in order, also if the owner never polls
//! again. Inbox and outbox are bounded. A round waits for nothing but tasks that are ready.
//!
//! *What it is not.* It is no runtime: tokio says when a socket is readable. A runtime with several threads has no rounds.
//!
//! *Where to start.* `round`. `ring` and `slice` have one `unsafe` call each.

mod connection;
mod inbox;
mod outbox;
mod ring;
mod round;
mod slice;
mod socket;

pub use round::now;
pub use slice::ask_for_short_slices;
pub use socket::Socket;

#[cfg(test)]
mod tests;
