//! The laws, and the report of a run that broke one.

use std::fmt;

/// The laws, named as in the description of the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Law {
    /// All nodes hold the same rows, and these are the ones that the policies define.
    Convergence,
    /// Every transaction is applied once at every node.
    ExactlyOnce,
    /// A transaction is applied after all that it saw.
    CausalOrder,
    /// Applied transactions are not published as the node's own.
    NoEcho,
    /// A stamp never changes, and contains what its node had applied.
    AStampNeverChanges,
    /// A local value is not overwritten by a write that neither saw it nor outranks it.
    NoLocalValueVanishes,
    /// A guarded statement replaces no local value that capture had not read when its verdict was taken.
    NoUnreadValueIsReplaced,
    /// A value that a node sent to a peer that lacked it survives every crash of the node's server.
    WhatIsToldStays,
    /// Confirmed positions never pass durable ones, and durable positions never pass captured ones.
    ConfirmedDurableCaptured,
    /// In a table without a key every insert is applied, and every update or delete changes one equal row or none.
    AKeylessChangeTakesOneRow,
    /// No row refers to a missing row, unless the rule for orphans leaves it so. In that case a node reports it.
    NoOrphanIsSilent,
    /// A row that is deleted while others refer to it is kept with all rows that it refers to and that are deleted with
    /// it.
    WhatIsKeptIsKeptWhole,
    /// All remaining nodes hold a removed node's transactions up to the same position, and all of them if it left in an
    /// orderly way.
    ARemovedNodeIsCutOnce,
    /// No member prunes a transaction that another member does not hold durably.
    NothingNeededIsPruned,
    /// Two nodes never draw from the same share of a sequence.
    AShareHasOneOwner,
    /// One node at a time acts under a lease, and an epoch belongs to one node.
    ALeaseHasOneHolder,
    /// The memory used is bounded by configuration.
    MemoryIsBounded,
    /// A cluster without writes forgets every register.
    AnIdleClusterBecomesStable,
    /// When faults end, everything arrives everywhere in bounded time.
    NothingWaitsForEver,
    /// An update that saw the other write is not in conflict with it.
    AnUpdateThatSawTheOtherIsNoConflict,
    /// No row meets another definition of its table than the one that it was written under.
    RowsFit,
    /// A law of the writer protocol.
    Writer(crate::failover::Law),
    /// The engine stopped with an error that must not occur in the simulation.
    NoError,
}

impl fmt::Display for Law {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Law::Convergence => "convergence",
            Law::ExactlyOnce => "exactly once",
            Law::CausalOrder => "causal order",
            Law::NoEcho => "no echo",
            Law::AStampNeverChanges => "a stamp never changes",
            Law::NoLocalValueVanishes => "no local value vanishes unresolved",
            Law::NoUnreadValueIsReplaced => "no unread local value is replaced",
            Law::WhatIsToldStays => "what is told stays",
            Law::ConfirmedDurableCaptured => "confirmed <= durable <= captured",
            Law::AKeylessChangeTakesOneRow => "a change without a key takes one equal row or none",
            Law::NoOrphanIsSilent => "no orphan is silent",
            Law::WhatIsKeptIsKeptWhole => "what is kept is kept whole",
            Law::ARemovedNodeIsCutOnce => "a removed node is cut once",
            Law::NothingNeededIsPruned => "nothing needed is pruned",
            Law::AShareHasOneOwner => "a share of a sequence has one owner",
            Law::ALeaseHasOneHolder => "a lease has one holder",
            Law::MemoryIsBounded => "memory is bounded",
            Law::AnIdleClusterBecomesStable => "an idle cluster becomes stable",
            Law::NothingWaitsForEver => "nothing waits for ever",
            Law::AnUpdateThatSawTheOtherIsNoConflict => "an update that saw the other is no conflict",
            Law::RowsFit => "rows fit",
            Law::Writer(law) => return write!(f, "{law}"),
            Law::NoError => "no error",
        })
    }
}

/// A run broke a law.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "law broken: {law}\n  seed {seed}, virtual time {}.{:06} s\n  {what}\n  replay: make sim SEEDS=1 FROM={seed}{}",
    at_micros / 1_000_000,
    at_micros % 1_000_000,
    if flags.is_empty() { String::new() } else { format!(" FLAGS='{flags}'") }
)]
pub struct Violation {
    /// The seed of the run.
    pub seed: u64,
    /// The options that differ from the default.
    pub flags: String,
    /// Which law.
    pub law: Law,
    /// Virtual microseconds since the run began.
    pub at_micros: u64,
    /// What happened.
    pub what: String,
    /// The events before the violation, if they were recorded.
    pub trace: Vec<String>,
}
