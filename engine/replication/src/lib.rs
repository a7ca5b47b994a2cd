//! The replication kernel: what one node knows about who wrote what, and what it decides. **Read this first.**
//!
//! *What it is.* A pure state: [`Kernel`] is told what the node's own WAL stream said, what came from peers and what
//! was committed, and answers with stamps, verdicts and targets. The daemon and the simulator run the same code.
//!
//! *The picture.* [`Stamper`] (stream → stamps) · [`Registers`] (row → unstable writes → verdict, target) · frontier
//! and [`Delivery`] (causal order) · [`Members`] and [`Stability`] (who counts, and what may be forgotten) ·
//! [`Recheck`] (what must be looked at again) · [`standing`] (which of the rows that exclude each other stay in the
//! table) · [`ExactPath`] (one transaction of the applier, step by step) · [`Clocks`] (whose time is believed).
//!
//! *The laws.* A stamp is a function of the stream. A transaction is delivered after all that it saw. Two writes
//! conflict when neither saw the other, and then a fixed total order over *all* of them decides, never the order of
//! arrival. A write is forgotten only when each member's own stream shows that the
//! member has applied it.
//!
//! *What it is not.* It does no IO, has no clock, and knows no rows or values: those are `engine/change` and
//! `engine/plan`.
//!
//! *Where to start.* [`Kernel`], then [`Register::observe`].

/// Whether this thread's kernels make the error of a mutant. Always false where mutants are not compiled in.
macro_rules! mutant {
    ($name:ident) => {{
        #[cfg(feature = "mutants")]
        let chosen = crate::Mutant::$name.is_chosen();
        #[cfg(not(feature = "mutants"))]
        let chosen = false;
        chosen
    }};
}

mod clock;
mod conflict;
mod contenders;
mod encoding;
mod entry;
mod exact_path;
mod exclusion;
mod kernel;
mod late;
mod marker;
mod members;
#[cfg(feature = "mutants")]
mod mutant;
mod overdraft;
mod policy;
mod recheck;
mod register;
mod registers;
mod row_hash;
mod rules;
mod stability;
mod stamper;

pub use clock::{Believed, Clocks, Monotonic};
pub use conflict::{Kind, Met, Outcome, RowState};
pub use contenders::DisplacementChange;
pub use exact_path::{Action, Event, ExactPath};
pub use exclusion::{Contender, LastWrite, standing};
pub use kernel::{Decided, Delivery, Holders, Kernel, Limits};
pub use late::InProgress;
pub use marker::{Barrier, Marker, MarkerKind, Message, PREFIX, UnreadableMessage};
pub use members::{Duty, Member, MemberChange, Members};
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
pub use overdraft::{JournalBytes, Overdraft, Report};
pub use policy::{Deletes, InvalidPolicy, Order, Policy};
pub use recheck::Recheck;
pub use register::{Author, Carried, OriginIndex, Register, Target};
pub use registers::{Counted, MemoryOverflow, Overflow, Registers, Verdict};
pub use rules::{Policies, Rules};
pub use stability::{Heartbeat, Stability};
pub use stamper::{Progress, Stamped, Stamper};
