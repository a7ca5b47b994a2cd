//! What a run does wrong on purpose.

/// The default is the daemon as it is.
#[derive(Clone, Copy, Debug, Default)]
pub struct Setup {
    /// A promise that is broken.
    pub mutant: Option<Mutant>,
    /// Whether each step is printed.
    pub trace: bool,
}

/// A promise that a host breaks. The mutants are in the hosts, so the protocols have no switch for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A branch counts as prepared before a quorum has its rows.
    PreparedWithoutQuorum,
    /// The deciding branch's commit counts before a quorum has it.
    SecondPhaseEarly,
    /// A new writer takes clients before it has ended the stored branches.
    GateOpensFirst,
    /// An endpoint's `COMMIT PREPARED` on a former writer reaches the next one.
    LateCommitStands,
    /// A former writer commits its prepared branches itself, and that reaches the next one.
    OldWriterCommits,
    /// A writer overlooks branches that were stored before the term of its predecessor.
    LastTermOnly,
    /// A former writer tells its decisions.
    AnyWriterAnswers,
    /// A deciding branch that is still open counts as aborted.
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
    /// The end of a prepared branch is told before a quorum has it.
    ForgottenBeforeCertain,
    /// A former writer says that it stores no prepared branch.
    ForgottenOnOldWord,
    /// No endpoint looks for deadlocks.
    DeadlocksUnseen,
    /// A branch that has only taken an advisory lock votes as a reader, as in version 0.2.0.
    LockLostWithBranch,
    /// No statement waits for a prepared branch, as in that version. The deciding branch's commit frees a lock before
    /// the branch is visible.
    LockFreedBeforePart,

    /// A prepared schema change commits before its carrier stands.
    CommittedBeforeCarrier,
    /// A former writer rolls it back before it knows the fate of that carrier.
    RolledBackInDoubt,
    /// A former writer rolls such a branch back when the deciding cell no longer knows the commit.
    RolledBackWithCarrier,
    /// The holder of the DDL lock may ask to commit after its term has ended.
    AskedAfterTerm,
    /// The next writer does not fence the tables of a holder that has asked. Its late rows lose against newer ones.
    LateRowsConflict,
    /// A writer says that a commit has not happened, although the holder of the DDL lock has asked.
    LateCommitDenied,
    /// Only the members that were up can write a stored schema change, as in version 0.2.0.
    PartNotAdmitted,
    /// A stored schema change is not written before a move is undone, which needs every member.
    RedoWaitsForMove,
    /// No edge leads from a prepared branch to the applier of its late decision, as in that version.
    LateCommitDeadlocks,
    /// A writer hears every member before it says that a schema change has not committed, as in that version.
    DecisionNeedsEveryNode,
    /// A fence stays until its node is back, as in that version.
    FenceOutlivesTerm,
    /// A writer looks for a final transaction on its own server only.
    OwnServerOnly,
    /// A writer hears all members, and does not wait for their commits.
    LateCommitNotAwaited,
    /// A writer writes a final branch from its stored rows without the DDL lock.
    RedoneWithoutTurn,
    /// `main` commits a change of all cells that some cell has not followed.
    OutboxLeft,

    /// A cell tells its stage by a plain read.
    TakenOnVoid,
    /// A source undoes a move after it has given.
    UndoneAfterGiving,
    /// The writer does not wait for its open writes.
    NotDrained,
    /// A writer does not wait for the open writes of its peers.
    PeerNotDrained,
    /// A writer does not wait for its prepared branches.
    PartsNotDrained,
    /// A writer moves shards before it has ended the prepared branches that it has inherited, as version 0.2.0 does.
    MovedBeforeParts,
    /// A target serves rows with half of a transaction, while its own half is only prepared, as in that version.
    HalfMeetsMovedHalf,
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

    /// `main` lends numbers before they are reserved.
    LentUnreserved,
    /// Its reservation leaves out the spare numbers.
    SparesUnreserved,
    /// It takes a cell that does not answer for one that has used no spare number.
    SilenceIsUnused,
    /// A statement commits although its number lies among spare ones that were not returned.
    OverrunStands,
    /// A cell gives spare numbers before a quorum knows that.
    SpareUsedEarly,
    /// A writer answers a recall without a quorum.
    ReturnedWithoutQuorum,
    /// A cell keeps spare numbers that lie below its block.
    PassedSpareKept,
    /// A source gives shards although `main` has not heard of its spare numbers.
    SpareUnreported,
    /// A target goes on in the block that it had before.
    BlockOutlivesMove,
    /// A row's id is drawn elsewhere although `main` has not heard of the spare numbers of its cell.
    DrawnBeforeReport,
    /// It is drawn from the block that the drawing cell has.
    DrawnFromOldBlock,
    /// It is a spare number of which `main` has not heard.
    SpareGivenAway,
    /// The row's cell goes on with the numbers that it had.
    GivenIdUnpassed,

    /// The search for an explicit id does not wait for the transactions that generate ids.
    GeneratorNotAwaited,
    /// A cell keeps the block that has the id.
    BlockKeepsId,
    /// It keeps such spare numbers.
    SpareKeepsId,
    /// A statement commits although it has outrun an id that the sequence has to skip.
    SkipOutrun,
    /// A reservation leaves out those ids.
    SkipsUnreserved,
    /// Each cell searches for an explicit id only once.
    SearchedOnce,
    /// The row's cell looks into its block only before `main` has heard of the id.
    OwnCellSettledEarly,

    /// A statement searches for its unique value before it has claimed that.
    SearchedBeforeClaim,
    /// A search does not wait for open claims.
    ClaimNotAwaited,
    /// It ends when it has asked the cells, whichever shards these have served.
    MovedShardUnsearched,

    /// A row that no cell shows to a lookup counts as missing.
    MissingRowBelieved,
    /// A statement runs where its lookup has seen the row.
    LookupUnguarded,
    /// A write by id does not share the lock of departures.
    LookupWaitsForLeavingRow,
    /// Nor does a write in all cells.
    SpreadWaitsForLeavingRow,

    /// A cell is marked although it lacks its branch of a decided commit.
    MarkedWithoutPart,
    /// A writer waits until as many prepared branches have ended, whichever these are.
    AnyPartsAwaited,
    /// A cell decides commits while it is held.
    DecidedWhileHeld,
    /// A held cell's placement changes meanwhile.
    MovedWhileHeld,
    /// A writer releases a hold that has lapsed, or that its predecessor has had.
    LapseUnseen,
    /// A writer releases a hold without a quorum.
    ReleasedWithoutQuorum,
    /// A point is made while a final branch is open.
    FinalPartAtPoint,
    /// Each cell is restored to the end of its archive.
    ArchivesTakenWhole,
    /// A restore rolls back every open branch, as it does at a point.
    DecidedRolledBack,
    /// It does not see that a branch was dropped.
    DroppedUnseen,
    /// It does not see that shards have moved.
    MoveUnseen,
    /// After a void decision the endpoint rolls the prepared branches back, whose rows are still stored.
    UnlockedBeforeDropped,

    /// A commit in several cells leaves no note for the digests.
    NoDigest,
    /// A digest says how many commits two cells have in common, whichever these are.
    CountForDigest,
    /// A read takes no snapshot after that of its statement.
    NoSecondSnapshot,
    /// A branch that is written from its stored rows leaves no note.
    RedoNotesNothing,
    /// The notes of prepared branches leave the digest when they are swept.
    SweepDropsDigest,
    /// The notes of decisions leave the digest when they are forgotten.
    ForgetDropsDigest,
    /// A read accepts a shard that two of its snapshots serve. A move leaves no note either, which would reject that read too.
    OverlapAccepted,
    /// A read accepts a shard that none of its snapshots serves.
    GapAccepted,
    /// A move leaves no note.
    MoveNotesNothing,
    /// A read does not ask a cell that serves nothing by its map.
    EmptyCellUnasked,
    /// A read does not ask whether a cell has missed a commit, as in version 0.2.0.
    OrderUnproven,
    /// Each cell is marked just before its own snapshot, and not before all of them.
    MarkedLate,

    /// A round of the feed is sent before a quorum has it.
    SentBeforeStored,
    /// A round has commits that no quorum has yet.
    UncertainCommitSent,
    /// A round has a void commit.
    VoidCommitSent,
    /// A target's writes of a shard do not wait for those of its source.
    TakenBeforeGiven,
    /// A round has the copy and the deletes of a move.
    MoveSent,
    /// A decision does not wait for a branch that is still prepared.
    OpenBranchUnseen,
    /// A branch comes with its decision, before what it has waited for in its own cell.
    BranchOvertakes,
    /// A branch that is written again comes before an earlier write on a server's own port.
    RedoOvertakes,
}
