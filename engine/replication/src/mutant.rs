//! Known wrong kernels, to prove that the simulator's laws notice them. Compiled for that test alone.

use std::cell::Cell;

use strum::{EnumCount, VariantArray};

/// One deliberate error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumCount, VariantArray)]
pub enum Mutant {
    /// The least write wins.
    FlippedComparison,
    /// No marker asks for a re-check.
    RecheckDropped,
    /// What was applied is read from the server, not from the stream.
    AppliedFromServer,
    /// Deletes leave no tombstone.
    TombstoneForgotten,
    /// Locked rows are written before capture has read the barrier.
    BarrierNotAwaited,
    /// At the start the server is not asked what it has committed.
    FrontierForgotten,
    /// Transactions are applied before those that they saw.
    CausalCheckDropped,
    /// Positions are confirmed without a durable progress item.
    ProgressSkipped,
    /// The set-based statements carry no guard.
    GuardDropped,
    /// The guard's horizon is read when a statement runs, and not frozen with the verdicts.
    HorizonNotFrozen,
    /// What a single member has applied counts as stable.
    StableTooEarly,
    /// Writes of a transaction that was rolled back stay in the registers.
    NotGivenUp,
    /// A row that is not found is left alone, although a committed transaction may have inserted it and not be visible
    /// yet.
    LateNotAwaited,
    /// First-write-wins lets the last write win.
    FirstIsLast,
    /// The priorities of nodes are ignored.
    PriorityIgnored,
    /// Of two writes the one of the greater node name wins, whatever their times.
    TimeIgnored,
    /// The option delete-wins is ignored.
    DeletesNeverWin,
    /// The option update-wins is ignored.
    UpdatesNeverWin,
    /// A set of writes is decided by the policy of its least epoch.
    LeastEpoch,
    /// A conflict that waits for an operator's decision never gets it.
    AnswerIgnored,
    /// A conflict that an operator should decide is decided by time.
    NobodyAsked,
    /// A transaction that sets a policy is stamped with the epoch before it.
    PolicyNotRaised,
    /// What this node writes after it has applied a peer's transaction is not under that transaction's policies.
    MarkerEpochForgotten,
    /// What was added to a counter is not kept.
    AdditionForgotten,
    /// An update carries the values that its counters had where it was made.
    AdditionCarried,
    /// Additions that a counter's base value already contains are added to it again.
    AdditionSeen,
    /// The counter values of a deleted row are forgotten.
    BaseForgotten,
    /// An update carries all columns although the policy merges columns.
    MergeIgnored,
    /// The function of a custom policy is never called.
    FoldIgnored,
    /// Values that other writes won are not written to a row that exists.
    WinnerStays,
    /// Writes that are decided together are dropped from the register one by one.
    DroppedApart,
    /// Rows that a TRUNCATE brings back stay absent.
    TruncateRevivesNone,
    /// A TRUNCATE leaves no tombstones.
    TruncateForgotten,
    /// An insert leaves the values of an earlier life of its row in the register.
    InsertKeepsValues,
    /// An update clears the values that it did not touch.
    UpdateClears,
    /// Every write is treated as if it had seen all others.
    NothingContested,
    /// Registers that are rebuilt at a start keep what had been dropped from them.
    NotDroppedAgain,
    /// Registers that do not fit in memory are forgotten.
    OverflowForgotten,
    /// Of rows that exclude each other, the one written first stays in the table.
    EarlierRowStands,
    /// A displaced row does not come back when a local transaction removes the row that excluded it.
    RivalsForgotten,
    /// Rows of a table with displaced rows are applied without a look at the displaced ones.
    DisplacedNotAsked,
    /// The recorded time of a displaced row's last write is ignored.
    TimesForgotten,
    /// Only the last version of a row tells which node wrote it.
    AuthorForgotten,
    /// Re-checks do not look for rows that become orphans.
    BlindRechecks,
    /// An existing entry for an orphan is not locked: it may be mended and deleted while its row goes again.
    EntryNotHeld,
    /// A transaction commits without a check that its statements were made for the present definition of each table.
    TablesUnchecked,
    /// Only the row that goes is kept, not the rows that it refers to.
    KeptAlone,
    /// A joining node counts only once it has been heard from.
    JoinerUncounted,
    /// A node takes its copy while some members do not count it yet.
    CopiedTooEarly,
    /// A removed node no longer counts, although its last transactions are still to come.
    RemovedForgotten,
    /// Members still accept what a removed node writes after its removal.
    RemovedStillHeard,
    /// Members are asked only once how much they hold of a removed node, even when the one that held the most is
    /// removed too.
    AskedOnce,
    /// A removed node is past as soon as one member has all that it wrote.
    PastTooEarly,
    /// The share of a removed node is free while its transactions may still arrive.
    ShareFreedEarly,
    /// A journal is pruned of what others have applied, although their journals may still lose it.
    PrunedBeforeDurable,
    /// The holder of a lease counts from the answer instead of from its request.
    TenureFromGrant,
    /// A transaction is forgotten while one that it saw is not dropped.
    ForgottenFirst,
}

impl Mutant {
    /// All of them.
    pub const ALL: [Mutant; Self::COUNT] = *Self::VARIANTS.first_chunk().expect("the count is theirs");

    /// Makes this thread's kernels make this error; `None` makes them correct again.
    pub fn choose(mutant: Option<Mutant>) {
        CHOSEN.set(mutant);
    }

    /// Whether this thread's kernels make this error.
    #[must_use]
    pub fn is_chosen(self) -> bool {
        CHOSEN.get() == Some(self)
    }
}

thread_local! {
    static CHOSEN: Cell<Option<Mutant>> = const { Cell::new(None) };
}
