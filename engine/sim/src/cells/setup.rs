//! What a run does wrong on purpose.

/// The default is the daemon as it is, without the causes of its known faults.
#[derive(Clone, Copy, Debug, Default)]
pub struct Setup {
    /// A promise that is broken.
    pub mutant: Option<Mutant>,
    /// A fault whose cause is left in.
    pub fault: Option<KnownFault>,
    /// Whether each step is printed.
    pub trace: bool,
}

/// A fault that the daemon has. Its mend makes its cause part of every run, and the old behaviour a [`Mutant`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KnownFault {
    /// A schema change carries rows. Its commit arrives late, and the rows lose against the next writer's.
    LateRowsConflict,
    /// An advisory lock is in a branch that has only read. It is lost with its writer or its connection, before the rows that it
    /// guards have committed.
    LockLostWithBranch,
    /// That branch decides. Its commit frees the lock while the guarded rows are only prepared.
    LockFreedBeforePart,
    /// A shard moves to a cell that has not committed its own part of a transfer yet. One statement there reads both rows.
    HalfMeetsMovedHalf,
    /// A member was down when a final part was admitted, or has joined since. It becomes the writer, and cannot redo that part.
    PartNotAdmitted,
    /// Clients have no `lock_timeout`. One waits for a final part, whose late decision waits for that client.
    LateCommitDeadlocks,
    /// A follower stays away while a final part has no endpoint.
    DecisionNeedsEveryNode,
    /// A writer stays away that was lost in an open schema change.
    FenceOutlivesTerm,
}

/// A promise that a host breaks. The mutants are in the hosts, so the protocols have no switch for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A part counts as prepared before a quorum has its rows.
    PreparedWithoutQuorum,
    /// The decider's commit counts before a quorum has it.
    SecondPhaseEarly,
    /// A new writer takes clients before it has ended the stored parts.
    GateOpensFirst,
    /// An endpoint's `COMMIT PREPARED` on a former writer reaches the next one.
    LateCommitStands,
    /// A former writer commits its prepared parts itself, and that reaches the next one.
    OldWriterCommits,
    /// A writer overlooks parts that were stored before the term of its predecessor.
    LastTermOnly,
    /// A former writer tells its decisions.
    AnyWriterAnswers,
    /// A decider that is still open counts as aborted.
    DeciderStillOpen,
    /// A decision is told before a quorum has it.
    UncertainRowAnswers,
    /// A writer that gets no answer rolls back.
    LostAnswerIsAbort,
    /// An endpoint in doubt looks for the decision's row.
    EndpointAsksForRow,
    /// An endpoint that cannot learn the outcome rolls back.
    UnknownIsAbort,
    /// A client is told although its `COMMIT PREPARED` has failed.
    ToldBeforeFinished,
    /// The end of a part is told before a quorum has it.
    ForgottenBeforeCertain,
    /// A former writer says that it stores no part.
    ForgottenOnOldWord,
    /// No endpoint looks for deadlocks.
    DeadlocksUnseen,

    /// A writer looks for a final transaction on its own server only.
    OwnServerOnly,
    /// It hears all members, and does not wait for their commits.
    LateCommitNotAwaited,
    /// It writes a final part from its stored rows without the turn.
    RedoneWithoutTurn,
    /// `main` commits a change of all cells that some cell has not followed.
    OutboxLeft,

    /// A cell tells its stage by a plain read.
    TakenOnVoid,
    /// A source undoes a move after it has given.
    UndoneAfterGiving,
    /// The writer does not wait for its open writes.
    NotDrained,
    /// It does not wait for those of its peers.
    PeerNotDrained,
    /// It does not wait for its prepared parts.
    PartsNotDrained,
    /// It moves shards before it has ended the parts that it has inherited, as version 0.2.0 does.
    MovedBeforeParts,
    /// An old snapshot's placement admits a write.
    OldSnapshotWrites,
    /// The target acknowledges rows before its quorum has them.
    GivenEarly,
    /// The target takes a request for one of its present move.
    StepOfAnotherMove,
    /// The target takes rows while it discards, as it would without that stage.
    WrittenAfterUndo,
    /// All digests of copies are equal.
    NotVerified,
    /// A target that gets no answer discards.
    GivenUpAlone,
    /// A source that gets no answer deletes.
    DeletedBeforeTaken,
    /// Rows come and go under open transactions.
    ReadersNotAwaited,
    /// A table is rewritten while its shards move.
    ChangedUnderMove,
    /// A sequence looks at the rows of its own cell only.
    OwnCellAsked,

    /// A cell is marked although it lacks its part of a decided commit.
    MarkedWithoutPart,
    /// It waits until as many parts have ended, whichever these are.
    AnyPartsAwaited,
    /// A cell decides commits while it is held.
    DecidedWhileHeld,
    /// Its placement changes meanwhile.
    MovedWhileHeld,
    /// A writer releases a hold that has lapsed, or that its predecessor has had.
    LapseUnseen,
    /// It releases without a quorum.
    ReleasedWithoutQuorum,
    /// A point is made while a final part is open.
    FinalPartAtPoint,

    /// A commit in several cells leaves no note for the digests.
    NoDigest,
    /// A digest says how many commits two cells have in common, whichever these are.
    CountForDigest,
    /// A read takes no snapshot after that of its statement.
    NoSecondSnapshot,
    /// A part that is written from its stored rows leaves no note.
    RedoNotesNothing,
    /// The notes of parts leave the digest when they are swept.
    SweepDropsDigest,
    /// Those of decisions leave it when they are forgotten.
    ForgetDropsDigest,
    /// A read accepts a shard that two of its snapshots serve. A move leaves no note either, which would reject that read too.
    OverlapAccepted,
    /// It accepts one that none of them serves.
    GapAccepted,
    /// A move leaves no note.
    MoveNotesNothing,
    /// A read does not ask a cell that serves nothing by its map.
    EmptyCellUnasked,
}
