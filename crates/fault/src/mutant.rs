//! The mutants: deliberate bugs, of which a run has at most one. They are listed by the crate that contains them; those
//! of the simulated actors come last.
//!
//! `R` and `P` numbers refer to `docs/internals/promises.md`: bugs of other systems, and guarantees. "Cell" refers to a rule of
//! `docs/mechanism/cell.md`. Each mutant is a statement of its own, `if planted(..) { .. }`, beside the rule that it breaks.

use crate::list::list;

list! {
    /// A deliberate bug.
    Mutant {
        // lattice
        /// Cell: floors are compared by timestamp only, so a replaced collection loses its new elements.
        FloorWithoutMid,
        /// Cell: compaction turns an expired value into a floor.
        ExpiryIntoFloor,
        /// R19: the normal form lacks floors that no seal covers, so a repair restores deleted data.
        EarlyPurgeInNormal,
        /// R9: if a partition's floor and a range floor have the same timestamp, only the range floor is kept.
        RangeHidesPartition,
        /// Cell: a join drops the seen dots that are not live.
        DeadDotsForgotten,
        /// Cell: siblings with equal bodies count as one.
        TwinByValue,
        /// R7: for equal timestamps of the cluster the larger body wins in each cell, so two rows mix.
        EqualTimestampsPerCell,
        /// Cell: of two values to which clients gave one timestamp, that with the higher id wins.
        ClientsTieById,
        /// Cell: a slice lacks the floor of its partition.
        ClipLosesFloor,
        /// Cell: the later of two range floors wins instead of the higher one.
        RangesReplaced,
        /// Cell: seen dots are stored as a version vector.
        SeenIsVersionVector,
        /// R27: digests differ if only one of two replicas was compacted.
        DigestUncompacted,
        /// Cell: digests ignore floors.
        DigestOfVisible,
        /// Cell: a row exists as long as it has a marker, though that has expired.
        ExpiredRowExists,
        /// An owner accepts the delete of a row below a value that it acknowledged earlier.
        LateRowDeleteTaken,
        /// The range deletes of a write keep their date when that of the write is raised.
        RangeKeepsOldDate,
        // clock
        /// R3: timestamps come from each node's own wall clock.
        OwnClockDates,
        /// Cell: a merge drops the bytes of what expired by the node's own clock.
        OwnClockExpires,
        // wire, transport
        /// R42: the checksums of frames are not verified.
        ChecksumIgnored,
        /// A node with a copy of a data directory is accepted while the original runs.
        CopyWelcomed,
        /// P2: a node that returns with an older data directory is accepted.
        OlderDiskWelcomed,
        /// P2: a restarted node has forgotten the ages of its peers' directories.
        PeerAgesForgotten,
        // disk
        /// P1, R39: the log is never synced.
        NoSync,
        /// R31: replay takes the old bytes after the records of a recycled segment for the end of the log.
        ReplayStopsAtRecycled,
        /// A state file is renamed before its bytes are durable.
        StateNotSynced,
        /// A state file's new name is not made durable.
        NameNotSynced,
        // storage
        /// Cell: a flush drops floors that no seal covers.
        EarlyPurgeAtFlush,
        /// Cell: a read skips tables without newer timestamps even if other columns need them.
        SkipsNoNewerTable,
        /// A read ignores the frozen memtable.
        FrozenNotRead,
        /// P14: an owner accepts a new write below the timestamp of one that it acknowledged earlier.
        OutrankedTaken,
        /// A manifest lists tables whose file names are not durable.
        TablesNotSynced,
        /// A snapshot is reported as made before the names of its folder are durable.
        SnapshotNotSynced,
        /// Cell: a merge drops floors that no seal covers.
        EarlyPurgeAtMerge,
        /// The inputs of a merge are deleted before the manifest names its result durably.
        InputsDeletedFirst,
        /// The inputs of a merge are deleted after its first piece.
        HalfMergeIsWhole,
        /// P10: a merge drops what it cannot read.
        DamageMergedAway,
        /// A flush and a merge write the manifest at the same time.
        ManifestOverwritten,
        /// R28, R29: a segment is deleted after the flush of one shard, although others need it.
        LogReleasedEarly,
        /// R28: errors of the replay are ignored, and the log is deleted.
        ReplayErrorsIgnored,
        /// R26: a page lacks its last row, and the next page continues after it.
        PageTooShort,
        /// A slice of a memtable lacks the range deletes over its rows.
        SliceWithoutRanges,
        // ring, catalog
        /// P1: a ring is published before it is durable.
        RingNotStored,
        /// A Paxos acceptor answers before its promise is durable.
        BallotsNotStored,
        /// P1: a schema is published before it is durable.
        SchemaNotStored,
        // replica
        /// R2: a write with a timestamp far in the future is accepted.
        FarFutureTaken,
        /// R16: a request with an older ring version is served.
        StaleRingServed,
        // ring, placement
        /// The node that replaces a lost one copies from only one other owner.
        LostOwnerCopiedFromOne,
        /// If a key gets fewer owners, those that stay do not take what the others hold.
        LeaversNotCopied,
        // streaming
        /// R17: a partition goes to its new owners before they have its data.
        MovedBeforeArrival,
        /// A page that could not be stored counts as stored.
        ArrivalNotDurable,
        /// Data that a new owner fetched before it went down counts when its partition moves again.
        FirstAttemptBelieved,
        /// A new owner gets only the first part of a wide partition.
        WideStreamedInPart,
        // repair
        /// A write leaves the leaf of its hash tree as it was.
        LeafNotMarked,
        /// A range that may lack acknowledged writes is read as if it were whole.
        IncompleteServed,
        /// A comparison fetches what this node lacks, and never sends what the other one lacks.
        RepairOneWay,
        /// Seal: a healing deletes a sealed value on the word of one source, although another one has it.
        OneSourceProvesDelete,
        /// Seal: a copy of sealed data from one source is compared with no other owner.
        CopyNotCompared,
        /// A replica whose restore has not finished is a source.
        UnfinishedRestoreIsSource,
        /// Seal: a round seals although the owners have not compared their data.
        SealWithoutComparison,
        /// Seal: a round seals as soon as it is opened, as a purge by age does.
        SealedByAge,
        /// Seal: a round keeps the ranges of an owner that is out of reach.
        AbsentOwnerSealed,
        /// Seal: a merge purges a tombstone although an SSTable beside its inputs has the value that it hides.
        PurgePastOlderData,
        // handoff
        /// A hint is acknowledged but not stored.
        HintForgotten,
        /// A hint is acknowledged before it is synced.
        HintNotSynced,
        /// A hint for a node that no longer owns the key is delivered there, and nobody else gets the write.
        HintForFormerOwner,
        /// R21: a hint whose delivery failed is deleted.
        HintFailureIsSuccess,
        /// R21: a hint is deleted if the link breaks during its delivery.
        HintDoneBeforeAck,
        // coordinator
        /// P2, R16: a hint counts as an owner's acknowledgement.
        HintIsAck,
        /// Fallbacks count for owners that are away even in strict mode.
        GuestCountsInStrict,
        /// R16: while a key moves, the level is met among its old owners only.
        NewOwnersNotCounted,
        /// R16: while a key moves, the level is met among its new owners only.
        OldOwnersNotCounted,
        /// Owners in other data centres count for `local_quorum`.
        LocalLevelOfAnyDatacentre,
        /// A majority of all owners is enough for `each_quorum`.
        EachQuorumIsQuorum,
        /// An owner that answered two requests counts twice.
        AckCountedTwice,
        /// A lost answer counts as an acknowledgement.
        LostIsAck,
        /// R14: an error says that nothing was applied although this is unknown.
        NotAppliedIsALie,
        /// R35: a retry with the same idempotency key creates a second sibling.
        RetryIsNew,
        /// R35: owners keep no records of operations, so a retry brings back a value that was replaced.
        OperationForgotten,
        /// R5: expiry is decided with a clock that is ahead.
        ExpiredEarly,
        /// A read returns the first owner's data without comparing the others' digests.
        DigestsNotCompared,
        /// After a digest mismatch a read answers with the data of fewer than R owners.
        WidenedReadOfFewer,
        /// R12, P3: a read with blocking repair answers before the repair is acknowledged.
        RepairNotAwaited,
        /// P5: a repair sends only one column of a row.
        RepairOfOneColumn,
        /// R26: a page includes rows past the last position that all owners have read.
        PageBelievedPastLeast,
        /// Cell: the `prev` of a dot is too low, so its interval covers earlier dots.
        PrevTooLow,
        /// The limit of a page counts rows that are deleted.
        LimitCountsDeleted,
        /// A full page is continued after the rows that were read, not after those that it shows.
        PageSkipsRow,
        /// A page that needs several answers of the replicas reads each from their present state.
        PageOfSeveralMoments,
        /// A page is continued at its last row, not after it.
        PageRepeatsRow,
        /// A slice that is read backwards lacks the row at its lower bound.
        ReversedSliceLosesEnd,
        /// Several slices that are read backwards are taken in ascending order.
        SlicesNotReversed,
        /// A scan whose page ends within a partition is continued after that partition.
        ScanSkipsRestOfPartition,
        /// A scan at `ALL` that goes on within a partition does not repair it.
        ScanRepairsFirstPage,
        /// A scan passes over a partition that is too wide for an owner's page.
        ScanSkipsWidePartition,
        /// A search of an index leaves out one SSTable.
        SearchSkipsSstable,
        /// A read of some columns leaves out a row that only its other columns keep alive.
        NarrowedRowVanishes,
        /// A read neither asks its witness first nor waits for it.
        WitnessIgnored,
        /// A shard answers a descending search of a view with its first terms.
        ViewAlwaysAscends,
        /// The replacement of a collection deletes its own new elements.
        ReplacementDeletesItself,
        /// A write of several changes lacks its last one.
        LastChangeLost,
        /// The timestamp that a client gave to a single change is lowered to that of the write.
        OwnTimestampCapped,
        /// A write with an Idempotency-Key takes its timestamp from the clock alone, and is lost to an earlier one.
        KeyedWriteReadsNothing,
        /// A driver's retry is raised like a new write, and brings back a value that was replaced.
        DriverRetryRaised,
        // crdt
        /// P6: a retry is written as if it were the first try.
        RetryIsSole,
        /// P6: a retry counts although the try before it does.
        RetryIgnoresRival,
        /// P6: a fold is committed although another one has begun meanwhile.
        FoldUnchecked,
        /// P6: a fold leaves the additions in its total alive.
        FoldKeepsAdditions,
        /// P6: a fold leaves out the total of the fold before it.
        FoldForgetsTotal,
        /// P6: a removal with a context takes what a read finds.
        RemovalIgnoresContext,
        // cql
        /// Half a batch: its parts are written without a record in the log.
        BatchNotLogged,
        /// Half a batch: its record is cleared before its parts are acknowledged.
        BatchClearedEarly,
        /// Half a batch: of a record that is found in the log only the first part is carried out.
        BatchReplayedInPart,
        /// Half a batch: a finder discards a record that a fence has passed.
        BatchDiscarded,
        /// Seal: a round seals the tokens of an unfinished batch, whose replay then brings a deleted row back.
        BatchesNotListed,
        // The simulated shells
        /// P1: a write is acknowledged before the log is synced.
        AckBeforeSync,
        /// P11: a write is acknowledged although the node was overloaded and refused it.
        RefusalIsAck,
        /// Only the first write of a batch is joined, but all are acknowledged.
        JoinsFirstOnly,
        /// P12: a node continues after its disk failed.
        FenceIgnored,
        /// Cell: a restarted coordinator reuses its old actor id for new dots.
        ReusedActor,
        /// P27: a replica that has just started answers "not found".
        NotFoundAfterStart,
    }
}
