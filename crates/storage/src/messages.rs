//! The messages to storage. If a `Reply` is dropped without an answer, the outcome is *unknown*.

use crate::{
    Identity, Progress, SnapshotId, StorageError,
    engine::{
        BlockId, ClaimId, DamagedBlock, DamagedRange, Incoming, Incomplete, IncompleteReads, KeyFinding, Leaf, Offer,
        OfferedSstable, OwnedTokens, SearchSpan, Staged, StagingTerms, TreeRead, TreeStep,
        sstable::{Component, FileId, SstableMeta, TokenSpan},
    },
    snapshot::SnapshotAbout,
};
use bytes::Bytes;
use kula_actor::{MailboxError, Reply};
use kula_disk::Disk;
use kula_index::{CandidatePage, IndexId, IndexQuery};
use kula_lattice::{Basis, Columns, Mutation, Partition, Slice, SliceLimit, SlicePage};
use kula_types::{ClusterId, ClusteringKey, DecoratedKey, Mono, TableId, Timestamp, Token};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

/// Joins mutations, all of which must belong to this shard. Each is answered when it is as durable as the log's mode
/// promises.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
#[non_exhaustive]
pub struct ShardWrites {
    pub writes: Vec<ShardWrite>,
}

impl ShardWrites {
    pub fn new(writes: Vec<ShardWrite>) -> Self {
        ShardWrites { writes }
    }

    /// Answers all writes after a mailbox refused the message.
    pub fn refuse(self, error: &MailboxError) {
        self.writes.into_iter().for_each(|write| write.reply.send(Err(error.into())));
    }
}

#[derive(Debug)]
#[non_exhaustive]
pub struct ShardWrite {
    pub mutation: Mutation,
    /// The encoded mutation, for the log.
    pub encoded: Bytes,
    /// Whether the write is refused if it adds a sibling to a cell that has too many. Set for clients' writes.
    pub sibling_cap: bool,
    /// Start of a new write, by this process's clock. The write is refused as `Outranked` if data that had arrived by
    /// then would hide it. None if the write may already be on other replicas; it is then always joined.
    pub began: Option<Mono>,
    /// The version that the client had read. Set if this owner checks whether the write destroys an unseen one.
    pub basis: Option<Basis>,
    /// Whether the mutation is a read repair. Its values may use part of `storage.reserve`, because a read waits for
    /// it.
    pub is_repair: bool,
    /// Whether the mutation is a hint, which no owner refuses for its date.
    pub is_hint: bool,
    /// Set if the write is refused while a purged tombstone from the future would hide it.
    pub must_show: Option<MustShow>,
    /// Whether the change log gets the mutation too.
    pub is_change: bool,
    /// Whether the change log keeps it apart from clients' writes.
    pub is_bulk: bool,
    /// The encoded part of the mutation that the change log gets in its place. The box keeps the usual write small.
    pub logged_part: Option<Box<Bytes>>,
    pub reply: Reply<Result<(), StorageError>>,
}

/// The kinds of writes whose senders take an acknowledgement as proof that the replica shows them (ADR 0077).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MustShow {
    /// The commit of a conditional write.
    Decision,
    /// The rows that a comparison has found missing here.
    Compared,
}

impl ShardWrite {
    /// A write that is joined whatever else is there.
    #[inline]
    pub fn new(mutation: Mutation, encoded: Bytes, reply: Reply<Result<(), StorageError>>) -> Self {
        ShardWrite {
            mutation,
            encoded,
            sibling_cap: false,
            began: None,
            basis: None,
            is_repair: false,
            is_hint: false,
            must_show: None,
            is_change: false,
            is_bulk: false,
            logged_part: None,
            reply,
        }
    }

    /// Removes the record of its operation from the write.
    #[must_use]
    pub fn without_operation(self) -> Self {
        let mutation = self.mutation.without_operation();
        ShardWrite { encoded: mutation.encode(), mutation, logged_part: None, ..self }
    }

    pub fn incoming(&self) -> Incoming<'_> {
        Incoming { mutation: &self.mutation, bytes: self.encoded.len(), began: self.began }
    }
}

/// Asks which part of each copy the shard lacks. The reply is dropped if the shard's readers are busy.
#[derive(kula_actor::Message)]
#[rtype(result = "()")]
pub struct CompareCopies {
    pub copies: Vec<Mutation>,
    pub reply: Reply<Vec<crate::engine::Lacking>>,
}

/// The results of checking clients' writes to last-writer-wins tables for lost writes. Published to the subscribers of
/// `Losses`.
#[derive(Clone, Debug, Default, PartialEq, Eq, kula_actor::Message)]
#[rtype(result = "()")]
pub struct WritesChecked {
    pub findings: Vec<KeyFinding>,
    /// Number of writes whose older versions were not looked at, because that would have cost too many reads.
    pub unchecked: u64,
}

/// Answered once every write that the shard accepted before is in its tables, or refused.
#[derive(Debug)]
pub struct Settle {
    pub reply: Reply<()>,
}

/// Reads a slice of each of these partitions, or a page of it.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
#[non_exhaustive]
pub struct ShardReads {
    pub reads: Vec<ShardRead>,
    /// Whether one request needs all pages at once. They then count as one message in `storage/reads`.
    pub are_together: bool,
}

impl ShardReads {
    pub fn new(reads: Vec<ShardRead>) -> Self {
        ShardReads { reads, are_together: false }
    }

    /// Answers all reads after a mailbox refused the message.
    pub fn refuse(self, error: &MailboxError) {
        self.reads.into_iter().for_each(|read| read.reply.send(Err(error.into())));
    }
}

#[derive(Debug)]
#[non_exhaustive]
pub struct ShardRead {
    pub table: TableId,
    pub key: DecoratedKey,
    pub slice: Slice,
    pub limit: SliceLimit,
    /// The columns to which large rows are narrowed; None for all.
    pub columns: Option<Columns>,
    /// Whether rows that one more mutation could make too large stay whole, so that its writer can measure them.
    pub is_before_write: bool,
    /// The parts of `slice` that are read; None for all of it.
    pub slices: Option<kula_lattice::Slices>,
    /// The snapshot to begin or to read; None reads the present state and keeps nothing.
    pub as_of: Option<crate::engine::AsOf>,
    /// Gets the age of the partition's last write before the reply, if its table has an index or a view.
    pub age: Option<std::sync::Arc<std::sync::OnceLock<std::time::Duration>>>,
    pub reply: Reply<Result<SlicePage, StorageError>>,
}

impl ShardRead {
    #[inline]
    pub fn new(
        table: TableId,
        key: DecoratedKey,
        slice: Slice,
        limit: SliceLimit,
        reply: Reply<Result<SlicePage, StorageError>>,
    ) -> Self {
        ShardRead {
            table,
            key,
            slice,
            limit,
            columns: None,
            is_before_write: false,
            slices: None,
            as_of: None,
            age: None,
            reply,
        }
    }
}

/// Reads a page of whole partitions of a table in this shard, in the order of tokens and keys, or the next part of a wide
/// one. Deleted partitions are included, because other replicas may lack the delete, unless it is sealed.
#[derive(Debug)]
pub struct ReadRange {
    pub table: TableId,
    /// The page begins right after this key. `DecoratedKey::before` includes the whole token.
    pub after: DecoratedKey,
    /// `rest` of the page before. If set, the page is the part of the partition `after` that begins at this position.
    pub within: Option<ClusteringKey>,
    /// The last token of the range.
    pub through: Token,
    /// Most partitions in the page, up to `limits::RANGE_PARTITIONS_MAX`.
    pub partitions_max: usize,
    /// Most bytes of memory for the page, up to `limits::RANGE_BYTES_MAX`. The first partition may exceed it.
    pub bytes_max: usize,
    pub reply: Reply<Result<RangePage, StorageError>>,
}

impl ReadRange {
    /// Answers in place of the shard, whose mailbox did not take the message.
    pub fn refuse(self, error: &MailboxError) {
        self.reply.send(Err(error.into()));
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct RangePage {
    /// Ascending, each key once.
    pub rows: Vec<(DecoratedKey, Partition)>,
    /// Last key that the page covers; there may be more partitions after it. Above `after`, and not below the last row.
    /// None if the range was read to its end. A part of a wide partition has that partition's key here.
    pub resume: Option<DecoratedKey>,
    /// Set if the partition `resume` is wide (`limits::WIDE_BYTES`): the page lacks its rows from this position on. A page of
    /// whole partitions has nothing of a wide one. Each part has the partition's floor and its static row.
    pub rest: Option<ClusteringKey>,
}

impl RangePage {
    /// The page with a part of a wide partition. `slice` was read, and `read` has its beginning.
    pub fn of_part(key: DecoratedKey, slice: &Slice, read: SlicePage) -> RangePage {
        let rest = slice.after(&read.covers, false).map(|rest| rest.start());
        let rows = if read.partition.is_empty() { Vec::new() } else { vec![(key.clone(), read.partition)] };
        RangePage { rows, resume: Some(key), rest }
    }
}

/// The requests of anti-entropy to a shard (`docs/mechanism/repair.md`).
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub enum RepairRequest {
    Read {
        read: ReadRange,
        incomplete: IncompleteReads,
    },
    /// As `Read`, with the purged tombstones that are still on disk. A late write that they hide here must be hidden everywhere.
    ReadUnpurged {
        read: ReadRange,
        incomplete: IncompleteReads,
    },
    /// Reads all that is stored: also in incomplete ranges, and with sealed tombstones. Streaming finds leftovers so.
    ReadStored(ReadRange),
    /// Says what the table's hash tree knows about the beginning of a range.
    ReadTree {
        read: TreeRead,
        reply: Reply<TreeStep>,
    },
    /// Adds the leaves of a claimed range, except those that were written to since the claim.
    KeepLeaves {
        claim: ClaimId,
        leaves: Vec<Leaf>,
    },
    /// Replaces the ranges that count for no read.
    SetIncomplete(Arc<Incomplete>),
    Inspect {
        inspect: Inspect,
        reply: Reply<Inspected>,
    },
    /// Removes damaged ranges from the manifest, because their data is in other SSTables again.
    Restored {
        blocks: Vec<BlockId>,
    },
    Flush(Flush),
    Unsealed(UnsealedRequest),
}

/// The requests with which a seal round compares only the data that is not below a table's seal.
#[derive(Debug)]
pub enum UnsealedRequest {
    /// Reads all but the SSTables that are wholly below `sealed`. The answer may still have some older data.
    Read {
        read: ReadRange,
        sealed: kula_types::Horizon,
    },
    /// Says whether the first tokens are unknown or must be read. The answer has no claim, so `KeepLeaves` keeps nothing.
    ReadTree {
        read: TreeRead,
        reply: Reply<TreeStep>,
    },
    KeepLeaves {
        claim: ClaimId,
        leaves: Vec<Leaf>,
    },
    /// Asks for the tables of which much is in SSTables that no such read can leave out, because of their format.
    FindTablesWithoutEpochs {
        reply: Reply<BTreeSet<TableId>>,
    },
    /// Sets the horizons by which merges keep sealed SSTables apart.
    SetSeals(Arc<crate::engine::Seals>),
}

/// The reads of comparisons: of all data, of its recent part, or of [a closed set](ClosedRequest::Pin).
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
#[non_exhaustive]
pub enum ClosedRequest {
    /// Keeps the SSTables of these tables readable. A flush must come first.
    Pin(Arc<crate::engine::ClosedTables>),
    Read {
        range: crate::engine::ComparedRange,
        reply: Reply<Result<crate::engine::Counted<RangePage>, StorageError>>,
    },
    /// Hashes the first partitions of a range, which must not name rows.
    Hash {
        range: crate::engine::ComparedRange,
        terms: crate::engine::HashTerms,
        reply: Reply<Result<crate::engine::Counted<crate::engine::HashedPage>, StorageError>>,
    },
    /// As `RepairRequest::ReadTree`, for the tree of a part of the data.
    ReadTree {
        read: TreeRead,
        recent: Option<crate::engine::Recent>,
        reply: Reply<TreeStep>,
    },
    /// Marks these tokens in all tables' trees of all data.
    ForgetLeaves(kula_types::TokenSpan),
}

/// A step in moving SSTables between nodes (`docs/mechanism/moving-sstables.md`). A dropped reply means that the shard was too
/// busy, or is stopping.
#[derive(kula_actor::Message)]
#[rtype(result = "()")]
pub enum MoveRequest {
    /// Asks for the manifest's entries.
    List {
        reply: Reply<Vec<SstableMeta>>,
    },
    /// Keeps a table's SSTables in these ascending spans readable. A flush must come first.
    Offer {
        table: TableId,
        spans: Arc<[TokenSpan]>,
        disk: Arc<dyn Disk>,
        reply: Reply<Offer>,
    },
    /// Reads bytes as they are stored. The answer is None if they cannot be read.
    Read {
        sstable: Arc<OfferedSstable>,
        component: Component,
        extent: Range<u64>,
        reply: Reply<Option<Bytes>>,
    },
    /// Ends an offer. The SSTable that the other node has found `damaged` is scrubbed.
    Release {
        sstables: Vec<Arc<OfferedSstable>>,
        damaged: Option<FileId>,
    },
    GetTerms {
        table: TableId,
        reply: Reply<Result<StagingTerms, StorageError>>,
    },
    /// Makes staged SSTables live, all or none. After an error none is. Only the shard's replica sends this.
    Adopt {
        staged: Staged,
        reply: Reply<Result<(), StorageError>>,
    },
}

/// Asks a shard for its damage, and lets it verify the SSTables that are due.
#[derive(Clone, Debug)]
pub struct Inspect {
    /// The tables that have other owners. Their damaged blocks are isolated, so that repair can restore them.
    pub replicated: Arc<BTreeSet<TableId>>,
    /// The cluster's time, by which SSTables become due (`limits::SCRUB_EVERY`).
    pub now: Timestamp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inspected {
    pub damaged: Vec<DamagedRange>,
    /// The tables with damaged ranges, or with SSTables in which damage is known.
    pub damaged_tables: BTreeSet<TableId>,
    /// Whether further damaged blocks are known and will be isolated, or `damaged` is about to change.
    pub is_changing: bool,
    /// Bytes in memtables and SSTables.
    pub data_bytes: u64,
    pub tree_leaves: usize,
}

/// Flushes the memtable. Answered when all earlier writes are in tables.
#[derive(Debug)]
pub struct Flush {
    pub reply: Reply<Result<FlushReport, StorageError>>,
}

/// Runs a long command of an operator in this shard, one at a time. Other work of the shard goes on.
#[derive(Debug)]
pub struct RunCommand {
    pub command: Command,
    /// The table; None for all tables.
    pub table: Option<TableId>,
    /// Progress of the command, updated by the shard.
    pub progress: Progress,
    pub reply: Reply<Result<CommandEnd, StorageError>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Merges all current SSTables of each table of the schema into one run.
    Compact,
    /// Reads every byte of the SSTables, and rewrites those that this repairs. `accept_loss` gives up the damaged
    /// blocks that the last scrub reported, and no others.
    Scrub { accept_loss: bool },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandEnd {
    Done,
    Scrubbed(ScrubReport),
    /// Pieces that were finished before the command was cancelled stay.
    Cancelled,
}

/// Result of a scrub.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubReport {
    /// Number of tables that were written anew.
    pub written_anew: usize,
    /// Number of damaged blocks that the new SSTables lack.
    pub given_up: usize,
    /// Blocks that are still damaged. Other replicas have their data.
    pub damaged: Vec<DamagedBlock>,
}

/// Pauses, resumes or cancels the shard's running command between two of its steps. Has no effect if none is running.
#[derive(Debug)]
pub struct SteerCommand {
    pub steer: Steer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Steer {
    Pause,
    Resume,
    Cancel,
}

/// Adds the shard's SSTables to a snapshot as hard links. Data in memory is left out, so a flush should come first.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub struct SnapshotTables {
    pub id: SnapshotId,
    /// The tables; None for all.
    pub tables: Option<Arc<BTreeSet<TableId>>>,
    pub reply: Reply<Result<SnapshotPart, StorageError>>,
}

/// Size of the part that one shard added to a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotPart {
    pub tables: usize,
    pub bytes: u64,
}

/// Completes a snapshot after all shards have added their part. Sent to the identity actor.
#[derive(Debug)]
pub struct SealSnapshot {
    pub id: SnapshotId,
    pub about: SnapshotAbout,
    /// Files in the root of the data directory that belong to other parts of the node.
    pub state_files: Vec<&'static str>,
    pub reply: Reply<Result<(), StorageError>>,
}

/// Sets how the files of the schema's tables are merged and stored from now on. Tables that are missing have the default.
/// A seal must follow every write that was checked without it, so only `replica` sends this message.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
#[non_exhaustive]
pub struct ConfigureTables {
    pub settings: crate::engine::SchemaSettings,
}

impl ConfigureTables {
    pub fn new(settings: crate::engine::SchemaSettings) -> ConfigureTables {
        ConfigureTables { settings }
    }
}

/// Deletes the data of tables that were dropped from the schema. Their ids are never reused.
#[derive(Debug)]
pub struct DropTables {
    pub tables: Vec<TableId>,
}

/// Deletes the tables and columns that a schema has dropped. A schema forgets their ids, so the shard asks it about
/// those that it holds.
#[derive(Clone, kula_actor::Message)]
#[rtype(result = "()")]
pub struct SetDropped {
    pub is_dropped: IsDropped,
    pub columns: Arc<crate::engine::ColumnsByTable>,
}

pub type IsDropped = Arc<dyn Fn(TableId) -> bool + Send + Sync>;

/// Drops the data of ranges that this node gave up, from SSTables of before: with the merges to come, and by rewriting
/// those of which it is a good part. Takes the place of the last one.
#[derive(Debug)]
pub struct CleanUp {
    pub owned: OwnedTokens,
}

/// The result of a flush.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushReport {
    pub tables: usize,
    pub bytes: u64,
    /// SSTables of this generation and below hold only what was written before the answer.
    pub generation: u64,
}

/// Returns the highest timestamp that a shard has stored in a table; None if it has nothing of the table.
#[derive(Debug)]
pub struct GetNewest {
    pub table: TableId,
    pub reply: Reply<Option<Timestamp>>,
}

/// Returns the SSTables whose filters say that they may have a key.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub struct FindSstables {
    pub table: TableId,
    pub key: DecoratedKey,
    pub reply: Reply<Vec<crate::engine::sstable::FileId>>,
}

/// Sizes of a shard.
#[derive(Debug)]
pub struct Statistics {
    pub reply: Reply<ShardStatistics>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardStatistics {
    /// Bytes of the active memtable.
    pub memtable_bytes: u64,
    /// Bytes of the memtable that is being flushed.
    pub frozen_bytes: u64,
    /// Bytes of mutations that wait for the log.
    pub pending_bytes: u64,
    pub sstables: usize,
    pub sstable_bytes: u64,
    /// Number of the schema's tables with data in this shard.
    pub tables: usize,
    /// Number of SSTables with a known damaged block, including files that are gone. Only a scrub finds all damage.
    pub damaged_sstables: usize,
}

/// Extends the clock's lease now, because it ended.
#[derive(Debug)]
pub struct ExtendLease {
    pub reply: Reply<Result<(), StorageError>>,
}

/// Binds the directory to a cluster. Does nothing if it is bound to the same one.
#[derive(Debug)]
pub struct BindCluster {
    pub cluster: ClusterId,
    pub reply: Reply<Result<Identity, StorageError>>,
}

/// As `IdentityFile::record_shards`.
#[derive(Debug)]
pub struct RecordShards;

/// Returns the identity on disk.
#[derive(Debug)]
pub struct GetIdentity {
    pub reply: Reply<Identity>,
}

/// Makes a shard refuse new writes. Answered when all accepted writes are durable and answered. Sent before the node
/// stops.
#[derive(Debug)]
pub struct Drain {
    pub reply: Reply<()>,
}

/// Asks for the very large rows and partitions of a shard.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub struct GetLarge {
    pub reply: Reply<crate::engine::Sizes>,
}

/// The indexes and materialized views of all tables. Those that are missing are dropped.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
#[non_exhaustive]
pub struct SetSecondaries {
    pub secondaries: Arc<crate::engine::SecondariesByTable>,
}

impl SetSecondaries {
    pub fn new(secondaries: Arc<crate::engine::SecondariesByTable>) -> Self {
        SetSecondaries { secondaries }
    }
}

/// Finds candidates by an index or a view in this shard.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
#[non_exhaustive]
pub struct ShardSearch {
    pub query: IndexQuery,
    pub span: SearchSpan,
    /// The time at which the search stops.
    pub deadline: Option<Mono>,
    pub reply: Reply<Result<CandidatePage, StorageError>>,
    pub(crate) rounds: crate::engine::Rounds,
}

impl ShardSearch {
    pub fn new(query: IndexQuery, span: SearchSpan, reply: Reply<Result<CandidatePage, StorageError>>) -> Self {
        ShardSearch { query, span, deadline: None, reply, rounds: Default::default() }
    }
}

/// Asks for the sizes of the tables that have data or indexes in a shard.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub struct GetTableSizes {
    pub reply: Reply<BTreeMap<TableId, TableSize>>,
}

/// Asks for the room and the pending work of each table.
#[derive(Debug)]
pub struct GetFootprints {
    pub reply: Reply<BTreeMap<TableId, crate::engine::TableFootprint>>,
}

/// Estimates, in which a partition counts once for each memtable and SSTable that has a part of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableSize {
    pub partitions: u64,
    /// Bytes before compression.
    pub plain_bytes: u64,
    pub indexes: BTreeMap<IndexId, IndexSize>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexSize {
    pub disk_bytes: u64,
    pub memory_bytes: u64,
    /// Uncompressed bytes of the SSTables that lack the index, and of all.
    pub left_bytes: u64,
    pub total_bytes: u64,
}

impl TableSize {
    /// Adds the same table's size in another shard.
    pub fn add(&mut self, other: &TableSize) {
        self.partitions += other.partitions;
        self.plain_bytes += other.plain_bytes;
        for (id, theirs) in &other.indexes {
            let own = self.indexes.entry(*id).or_default();
            own.disk_bytes += theirs.disk_bytes;
            own.memory_bytes += theirs.memory_bytes;
            own.left_bytes += theirs.left_bytes;
            own.total_bytes += theirs.total_bytes;
        }
    }
}
