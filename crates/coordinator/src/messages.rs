//! The requests that a coordinator takes, and its answers.

use crate::{error::CoordinatorError, plan::Monotonic, report::ReplicaReport, row_change::RowChange};
use bytes::Bytes;
use kula_actor::Reply;
use kula_index::IndexQuery;
use kula_lattice::{Columns, Context, OpId, Partition, Slice};
use kula_schema::Table;
use kula_types::{ClusteringKey, Consistency, DecoratedKey, Key, Mono, PartitionKey, SealVersion, Timestamp, Token};
use std::{ops::Bound, sync::Arc, time::Duration};

/// Change one partition.
#[derive(Debug)]
#[non_exhaustive]
pub struct KeyWrite {
    pub table: Arc<Table>,
    /// 1 to `kula_types::limits::KEY_BYTES_MAX` bytes.
    pub key: PartitionKey,
    pub change: Change,
    /// The context of an earlier read: the write replaces exactly the versions that the read showed.
    pub context: Option<Context>,
    /// The client's own date, for LWW tables only. None for the cluster's time.
    pub timestamp: Option<ClientDate>,
    /// Lifetime of the written values, unless a change has its own.
    pub ttl: Option<Duration>,
    /// Identifies the write, so that a retry through any node makes the same sibling.
    pub op_id: Option<OpId>,
    /// The epoch of the mutation, if the caller has fixed it; None for the key's. Such a write never gets a later one.
    /// Below the fence it fails, once this node knows that fence.
    pub epoch: Option<u32>,
    /// The timestamp that a logged batch has taken from the cluster for its changes. It does not count as a client's in a tie.
    pub batch_timestamp: Option<Timestamp>,
    /// The ring's version from before the delta's state was read, if the delta has state.
    pub read_under: Option<u64>,
    /// Whether the answer needs its `replicas`. An error always has them.
    pub wants_reports: bool,
    pub consistency: Consistency,
    /// At most `kula_types::limits::DEADLINE_MS_MAX` from now; a later deadline is shortened to that.
    pub deadline: Mono,
    pub reply: Reply<Result<WriteAnswer, CoordinatorError>>,
}

impl KeyWrite {
    /// A write without a context, at the cluster's time.
    #[inline]
    pub fn new(
        table: Arc<Table>,
        key: PartitionKey,
        change: Change,
        consistency: Consistency,
        deadline: Mono,
        reply: Reply<Result<WriteAnswer, CoordinatorError>>,
    ) -> Self {
        KeyWrite {
            table,
            key,
            change,
            context: None,
            timestamp: None,
            ttl: None,
            op_id: None,
            epoch: None,
            batch_timestamp: None,
            read_under: None,
            wants_reports: true,
            consistency,
            deadline,
            reply,
        }
    }
}

/// A change of one partition. The coordinator adds the id and the date, which makes it a mutation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Changes the rows of an LWW table's partition. Readers see all changes or none.
    Rows(Vec<RowChange>),
    /// Puts a sibling into the cell of a causal table.
    PutSibling { body: Bytes },
    /// Deletes the siblings that the context covers, or without a context those that a read finds.
    DeleteSiblings,
    /// Joins a delta whose dots and dates the caller has made.
    Delta(Box<Delta>),
}

impl Change {
    /// Bytes of the values, which are nearly all of a large change.
    pub(crate) fn value_bytes(&self) -> usize {
        use crate::{CellChange, RowAction};
        let of_cell =
            |cell: &CellChange| if let CellChange::Put { id, value } = cell { id.path.len() + value.len() } else { 0 };
        let of_row = |row: &RowChange| match &row.action {
            RowAction::Insert { cells, .. } | RowAction::Update { cells, .. } | RowAction::UpdateStatics { cells } => {
                cells.iter().map(of_cell).sum()
            }
            RowAction::DeleteRow { .. } | RowAction::DeleteRange { .. } | RowAction::DeletePartition => 0,
        };
        match self {
            Change::Rows(rows) => rows.iter().map(of_row).sum(),
            Change::PutSibling { body } => body.len(),
            Change::DeleteSiblings => 0,
            Change::Delta(delta) => delta.partition.heap_bytes(),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delta {
    pub partition: Partition,
    pub kind: DeltaKind,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeltaKind {
    /// All of the delta is new, so it is refused below the key's fence, and past the bounds of a cell.
    New,
    /// The delta also has state that was read under this version of the key's seal. Owners take it as they take a repair.
    WithState(SealVersion),
    /// As `WithState`, and fallbacks do not count, whatever the keyspace allows.
    Strict(SealVersion),
    /// The delta leaves a record of a try of this operation. Once enough owners have it, the record is read at the same
    /// level, and the answer names all tries. At least one of two tries thus learns of the other.
    Announcement(OpId),
}

/// A client's timestamp. It is stored as given, even if the write is never seen because of it. Only a context raises it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientDate {
    /// `Kula-Timestamp`, which is refused in another unit, or more than `CLIENT_AHEAD_MAX` ahead of the cluster's time.
    Fixed(Timestamp),
    /// The timestamp that a CQL driver sends with a request, and again with each retry.
    OfRequest(Timestamp),
    /// The timestamp of a logged batch that must be completed. Replicas take its changes as a repair, past the bound of a row.
    OfReplay(Timestamp),
}

/// A write that enough owners made durable.
#[derive(Debug, Default)]
pub struct WriteAnswer {
    /// Owners that had acknowledged when the client was answered.
    pub acked: u32,
    /// The key's number of owners: the replication factor, or the number of nodes if that is less.
    pub rf: u32,
    /// Hints kept for owners. They never count in `acked`.
    pub hinted: u32,
    /// Fallbacks that keep the write for an owner. In sloppy mode they count for the level.
    pub guests: u32,
    /// The context of this write and of what it replaced: dots, or in an LWW table the key of what it wrote or deleted.
    /// A delete that finds that nothing was ever written has no context.
    pub context: Option<Context>,
    /// After `DeltaKind::Announcement`: date and dot of each try of the operation that was found, this one included.
    pub tries: Vec<Key>,
    pub replicas: Vec<ReplicaReport>,
    pub timing: Timing,
}

/// Read one partition, or some of its rows.
#[derive(Debug)]
#[non_exhaustive]
pub struct KeyRead {
    pub table: Arc<Table>,
    /// As in `KeyWrite`.
    pub key: PartitionKey,
    pub form: ReadForm,
    pub consistency: Consistency,
    /// As in `KeyWrite`. At the deadline a page of rows ends with what was found.
    pub deadline: Mono,
    /// Set for a read that must be monotonic, whatever the keyspace allows.
    pub monotonic: Option<Monotonic>,
    /// Whether the read counts in the table's usage, as those of clients do.
    pub is_metered: bool,
    /// For a whole partition: the context of an earlier answer, of a read or a write. This answer shows no less. If the owners
    /// that the level asks for lack something of it, others are asked as well.
    pub context: Option<Context>,
    /// For a whole partition: whether only the newest sibling is shown.
    pub resolve_lww: bool,
    /// For rows: the columns that the reader needs; None for all. Large rows of the answer may lack the others.
    pub columns: Option<Columns>,
    /// For rows. A whole partition keeps its tombstones.
    pub tombstones: Tombstones,
    /// Whether the read of a large row may wait for memory. A caller that keeps many answers would wait for its own memory.
    pub takes_turns: bool,
    /// For rows: as in `KeyWrite`.
    pub wants_reports: bool,
    /// For rows, which may take many pages of the replicas.
    pub cancellation: crate::Cancellation,
    /// For rows.
    pub isolation: crate::Isolation,
}

/// The part of a partition that a read wants, with the reply for an answer of that form.
#[derive(Debug)]
pub enum ReadForm {
    Whole(Reply<Result<ReadAnswer, CoordinatorError>>),
    /// A page of the rows of an LWW table.
    Rows(RowSelection, Reply<Result<Counted<RowsAnswer>, CoordinatorError>>),
}

impl KeyRead {
    #[inline]
    pub fn new(table: Arc<Table>, key: PartitionKey, form: ReadForm, consistency: Consistency, deadline: Mono) -> Self {
        KeyRead {
            table,
            key,
            form,
            consistency,
            deadline,
            monotonic: None,
            is_metered: true,
            context: None,
            resolve_lww: false,
            columns: None,
            takes_turns: true,
            cancellation: Default::default(),
            isolation: Default::default(),
            wants_reports: true,
            tombstones: Tombstones::Dropped,
        }
    }

    /// Answers a read that no coordinator took.
    pub fn refuse(self, error: CoordinatorError) {
        match self.form {
            ReadForm::Whole(reply) => reply.send(Err(error)),
            ReadForm::Rows(_, reply) => reply.send(Err(error)),
        }
    }
}

/// The treatment of the tombstones that a read of rows passes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Tombstones {
    #[default]
    Dropped,
    /// The answer has only their number. An expired row counts as one.
    Counted,
    /// The answer has them, and expired values too, for a reader that merges it into a copy.
    Kept,
    /// The answer also has the tombstone of the partition and its first range tombstones, which do not shorten the page.
    OfRanges,
}

/// A page of rows, with the figures of its read.
#[derive(Debug)]
#[non_exhaustive]
pub struct Counted<T> {
    pub page: T,
    /// The tombstones that the read has passed; 0 without `Tombstones::Counted`.
    pub tombstones: usize,
    /// The snapshot for the rest of the last partition, if the read's `Isolation` asks for one. From cluster format 8 on.
    pub snapshot: Option<Arc<crate::Snapshot>>,
    /// For `Isolation::wants_last_write`: a time of this node after which the replicas that answered took no write of the
    /// partition. Replicas that differ count as just written. From cluster format 8 on.
    pub last_write: Option<Mono>,
}

impl<T> Counted<T> {
    pub fn new(page: T, tombstones: usize) -> Self {
        Counted { page, tombstones, snapshot: None, last_write: None }
    }
}

#[derive(Debug)]
pub struct ReadAnswer {
    /// The join of the owners' states, with the bodies of all siblings that are shown (`shown_siblings`).
    pub partition: Partition,
    /// The time at which values are visible or have expired.
    pub visible_at: Timestamp,
    /// Owners that answered, at most as many as the level asks for.
    pub acked: u32,
    /// Fallbacks that answered in place of owners.
    pub guests: u32,
    pub rf: u32,
    pub replicas: Vec<ReplicaReport>,
    pub timing: Timing,
}

/// The rows of a partition that a page may have, and their number.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RowSelection {
    /// Ranges of rows in clustering order that have no row in common. They are read one after the other. Without any, only
    /// the static cells are read.
    pub slices: Vec<Slice>,
    /// Whether the page begins with the last row.
    pub is_reverse: bool,
    /// Start of the page: `next` of the page before, or `Excluded` of any row after which to go on. It is the lower
    /// bound of the rows, or with `is_reverse` the upper one. None for the first page.
    pub from: Option<Bound<ClusteringKey>>,
    /// Most rows of the page, at least 1. Rows that do not exist do not count.
    pub rows_max: usize,
    /// Most bytes that the rows take in memory, up to `limits::ROWS_ANSWER_BYTES_MAX`. One row may exceed it.
    pub bytes_max: usize,
    /// Whether the static cells are wanted.
    pub has_statics: bool,
}

#[derive(Debug)]
pub struct RowsAnswer {
    /// The rows that exist, in clustering order even if they were read backwards, and the static cells. `Partition::view`
    /// shows their values.
    pub partition: Partition,
    /// As in `ReadAnswer`, the same for all rows.
    pub visible_at: Timestamp,
    /// `from` of the next page, which may turn out to be empty. None if there are no more rows.
    pub next: Option<Bound<ClusteringKey>>,
    /// Owners that answered, and how many there are.
    pub acked: u32,
    pub rf: u32,
    /// Whether fallbacks answered in place of owners.
    pub has_guests: bool,
    pub replicas: Vec<ReplicaReport>,
    pub timing: Timing,
}

/// List a table's partitions in the order of (token, key).
#[derive(Debug)]
#[non_exhaustive]
pub struct KeysScan {
    pub table: Arc<Table>,
    /// The last key of the previous page, which need not exist any more. None for the first page.
    pub after: Option<PartitionKey>,
    /// Most entries of the page, 1 to `limits::SCAN_ENTRIES_MAX`.
    pub limit: u32,
    /// As in `KeyRead`.
    pub resolve_lww: bool,
    /// Number of owners of each key that must answer.
    pub consistency: Consistency,
    /// As in `KeyWrite`. At the deadline the page ends with what was found.
    pub deadline: Mono,
    pub cancellation: crate::Cancellation,
    pub reply: Reply<Result<ScanAnswer, CoordinatorError>>,
}

impl KeysScan {
    /// A page with all siblings.
    #[inline]
    pub fn new(
        table: Arc<Table>,
        after: Option<PartitionKey>,
        limit: u32,
        consistency: Consistency,
        deadline: Mono,
        reply: Reply<Result<ScanAnswer, CoordinatorError>>,
    ) -> Self {
        KeysScan {
            table,
            after,
            limit,
            resolve_lww: false,
            consistency,
            deadline,
            cancellation: Default::default(),
            reply,
        }
    }
}

#[derive(Debug)]
pub struct ScanAnswer {
    /// Entries in the order of (token, key), without partitions that show nothing.
    pub entries: Vec<ScanEntry>,
    /// As in `ReadAnswer`, the same for all entries.
    pub visible_at: Timestamp,
    /// The value of `after` for the next page: the last key that was read, even if it is deleted. None at the end of
    /// the table.
    pub next: Option<PartitionKey>,
    pub timing: Timing,
}

#[derive(Debug, PartialEq, Eq)]
pub struct ScanEntry {
    pub key: PartitionKey,
    pub token: Token,
    /// As in `ReadAnswer`.
    pub partition: Partition,
}

/// List the rows of an LWW table between two tokens, in the order of (token, key), and of clustering.
#[derive(Debug)]
#[non_exhaustive]
pub struct RowsScan {
    pub table: Arc<Table>,
    pub from: ScanPosition,
    /// Last token.
    pub through: Token,
    /// Most rows of the page, at least 1. Rows that do not exist do not count. A partition that has only static cells counts
    /// as one row.
    pub rows_max: usize,
    /// Most rows of one partition; the rest of it is passed over.
    pub rows_of_partition_max: usize,
    /// As in `RowSelection`.
    pub bytes_max: usize,
    pub has_statics: bool,
    /// Number of owners of each key that must answer.
    pub consistency: Consistency,
    /// As in `KeyWrite`. At the deadline the page ends with what was found.
    pub deadline: Mono,
    pub tombstones: Tombstones,
    /// Whether this node's data is listed as it is, leftovers included. The level then holds only for wide partitions.
    pub is_of_own_copy: bool,
    /// As in `KeyRead`, for the rows of wide partitions.
    pub columns: Option<kula_lattice::Columns>,
    /// A reader that wants more than `rows_max` may get more, because a narrow partition is not cut for it.
    pub isolation: crate::Isolation,
    pub cancellation: crate::Cancellation,
    pub reply: Reply<Result<Counted<ScanRowsAnswer>, CoordinatorError>>,
}

impl RowsScan {
    /// A page of the largest size, without static cells.
    #[inline]
    pub fn new(
        table: Arc<Table>,
        from: ScanPosition,
        through: Token,
        consistency: Consistency,
        deadline: Mono,
        reply: Reply<Result<Counted<ScanRowsAnswer>, CoordinatorError>>,
    ) -> Self {
        RowsScan {
            table,
            from,
            through,
            rows_max: usize::MAX,
            rows_of_partition_max: usize::MAX,
            bytes_max: usize::MAX,
            has_statics: false,
            is_of_own_copy: false,
            isolation: Default::default(),
            columns: None,
            cancellation: Default::default(),
            consistency,
            deadline,
            tombstones: Tombstones::Dropped,
            reply,
        }
    }
}

/// The start of a page of rows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ScanPosition {
    /// With this token.
    From(Token),
    /// After all rows of this key, which need not exist any more.
    After(PartitionKey),
    /// At a lower bound of the rows of this key.
    Within { key: PartitionKey, from: Bound<ClusteringKey> },
}

#[derive(Debug)]
pub struct ScanRowsAnswer {
    /// Partitions with their rows that exist, as in `RowsAnswer`. The last may lack rows, which the next page has.
    pub entries: Vec<ScanEntry>,
    /// As in `ReadAnswer`, the same for all rows.
    pub visible_at: Timestamp,
    /// `from` of the next page, which may turn out to be empty. None at the end of the range.
    pub next: Option<ScanPosition>,
    pub timing: Timing,
}

/// Find the candidates of an index up to a token: the union of those that the owners report. The caller reads their rows.
#[derive(Debug)]
#[non_exhaustive]
pub struct IndexSearch {
    pub table: Arc<Table>,
    pub query: IndexQuery,
    /// The key of a `kula_index::Place`. A search for vectors begins with a whole token.
    pub after: DecoratedKey,
    /// Last token.
    pub through: Token,
    /// Most candidates, up to `kula_index::limits::CANDIDATES_MAX`.
    pub count_max: usize,
    /// Number of owners of each key that must answer.
    pub consistency: Consistency,
    /// As in `KeyWrite`. At the deadline a search for terms ends with what was found.
    pub deadline: Mono,
    pub cancellation: crate::Cancellation,
    pub reply: Reply<Result<SearchAnswer, CoordinatorError>>,
}

impl IndexSearch {
    /// A search of the whole table.
    #[inline]
    pub fn new(
        table: Arc<Table>,
        query: IndexQuery,
        count_max: usize,
        consistency: Consistency,
        deadline: Mono,
        reply: Reply<Result<SearchAnswer, CoordinatorError>>,
    ) -> Self {
        IndexSearch {
            table,
            query,
            after: DecoratedKey::before(Token::MIN),
            through: Token::MAX,
            count_max,
            cancellation: Default::default(),
            consistency,
            deadline,
            reply,
        }
    }
}

#[derive(Debug)]
pub struct SearchAnswer {
    /// Ascending keys, as `kula_index::Sought` describes them.
    pub candidates: Vec<DecoratedKey>,
    /// `after` of the next page, which may turn out to be empty. None at the end of the range, and for vectors.
    pub next: Option<DecoratedKey>,
    pub timing: Timing,
}

/// The parts of a request's time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Timing {
    /// In the coordinator's mailbox.
    pub queue: Duration,
    /// Waiting for replicas.
    pub replicas: Duration,
    /// From the front end's call to this answer.
    pub total: Duration,
}

impl Change {
    pub fn is_delete(&self) -> bool {
        match self {
            Change::Rows(changes) => changes.iter().all(|change| change.action.is_delete()),
            Change::DeleteSiblings => true,
            Change::PutSibling { .. } | Change::Delta(_) => false,
        }
    }

    /// The date of the first change, if the client gave each its own. Nothing in the write is then dated by the cluster.
    pub(crate) fn own_date(&self) -> Option<Timestamp> {
        match self {
            Change::Rows(changes) if changes.iter().all(|change| change.timestamp.is_some()) => {
                changes.first()?.timestamp
            }
            Change::Rows(_) | Change::PutSibling { .. } | Change::DeleteSiblings | Change::Delta(_) => None,
        }
    }
}
