//! The requests of earlier releases, which added actors send. Each converts to the coordinator's own and decides nothing.

use crate::{
    Change, ClientDate, CoordinatorError, Coordinators, Counted, IndexSearch, KeyRead, KeyWrite, KeysScan, Monotonic,
    ReadAnswer, ReadForm, RowSelection, RowsAnswer, RowsScan, ScanAnswer, ScanPosition, ScanRowsAnswer, SearchAnswer,
    Tombstones, WriteAnswer,
};
use kula_actor::{Lost, Reply};
use kula_index::Search;
use kula_lattice::{Columns, Context, OpId};
use kula_schema::Table;
use kula_types::{Consistency, DecoratedKey, Mono, PartitionKey, Token};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

/// Change one partition.
#[derive(Debug)]
pub struct Write {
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
    pub consistency: Consistency,
    /// At most `kula_types::limits::DEADLINE_MS_MAX` from now; a later deadline is shortened to that.
    pub deadline: Mono,
    pub reply: Reply<Result<WriteAnswer, CoordinatorError>>,
}

/// Read one partition.
#[derive(Debug)]
pub struct Read {
    pub table: Arc<Table>,
    /// As in `Write`.
    pub key: PartitionKey,
    /// The context of an earlier answer, of a read or a write: this answer shows no less. If the owners that the level
    /// asks for lack something of it, others are asked as well.
    pub context: Option<Context>,
    /// Whether only the newest sibling is shown.
    pub resolve_lww: bool,
    pub consistency: Consistency,
    /// As in `Write`.
    pub deadline: Mono,
    pub reply: Reply<Result<ReadAnswer, CoordinatorError>>,
}

/// Read rows of one partition of an LWW table.
#[derive(Debug)]
pub struct ReadRows {
    pub table: Arc<Table>,
    /// As in `Write`.
    pub key: PartitionKey,
    pub selection: RowSelection,
    pub consistency: Consistency,
    /// As in `Write`. At the deadline the page ends with what was found.
    pub deadline: Mono,
    pub reply: Reply<Result<RowsAnswer, CoordinatorError>>,
}

/// List a table's partitions in the order of (token, key).
#[derive(Debug)]
pub struct Scan {
    pub table: Arc<Table>,
    /// The last key of the previous page, which need not exist any more. None for the first page.
    pub after: Option<PartitionKey>,
    /// Most entries of the page, 1 to `limits::SCAN_ENTRIES_MAX`.
    pub limit: u32,
    /// As in `Read`.
    pub resolve_lww: bool,
    /// Number of owners of each key that must answer.
    pub consistency: Consistency,
    /// As in `Write`. At the deadline the page ends with what was found.
    pub deadline: Mono,
    pub reply: Reply<Result<ScanAnswer, CoordinatorError>>,
}

/// List the rows of an LWW table between two tokens, in the order of (token, key), and of clustering.
#[derive(Debug)]
pub struct ScanRows {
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
    /// As in `Write`. At the deadline the page ends with what was found.
    pub deadline: Mono,
    pub reply: Reply<Result<ScanRowsAnswer, CoordinatorError>>,
}

/// Find the candidates of an index up to a token: the union of those that the owners report. The caller reads their rows.
#[derive(Debug)]
pub struct SearchRows {
    pub table: Arc<Table>,
    pub search: Search,
    /// The key of a `kula_index::Place`. A search for vectors begins with a whole token.
    pub after: DecoratedKey,
    /// Last token.
    pub through: Token,
    /// Most candidates, up to `kula_index::limits::CANDIDATES_MAX`.
    pub count_max: usize,
    /// Number of owners of each key that must answer.
    pub consistency: Consistency,
    /// As in `Write`. At the deadline a search for terms ends with what was found.
    pub deadline: Mono,
    pub reply: Reply<Result<SearchAnswer, CoordinatorError>>,
}

/// A count of tombstones that its clones share. The default counts nothing, and costs nothing.
#[derive(Clone, Debug, Default)]
pub struct TombstoneCount {
    count: Option<Arc<AtomicUsize>>,
    wanted: Tombstones,
}

impl TombstoneCount {
    pub fn counting() -> Self {
        TombstoneCount { count: Some(Arc::default()), wanted: Tombstones::Counted }
    }

    /// No count: the read answers with its tombstones and expired values, for a reader that merges them into a copy.
    pub fn keeping() -> Self {
        TombstoneCount { count: None, wanted: Tombstones::Kept }
    }

    /// The sum over the reads that have answered.
    pub fn get(&self) -> usize {
        self.count.as_ref().map_or(0, |count| count.load(Relaxed))
    }

    /// A reply that adds an answer's tombstones to this count, and then passes the page on.
    fn before<T: Send + 'static>(
        self,
        reply: Reply<Result<T, CoordinatorError>>,
    ) -> Reply<Result<Counted<T>, CoordinatorError>> {
        Reply::new(move |answer: Result<Result<Counted<T>, CoordinatorError>, Lost>| match answer {
            Ok(answer) => reply.send(answer.inspect(|it| self.add(it.tombstones)).map(|it| it.page)),
            Err(Lost) => drop(reply),
        })
    }

    pub fn add(&self, tombstones: usize) {
        if let Some(count) = self.count.as_ref().filter(|_| tombstones > 0) {
            count.fetch_add(tombstones, Relaxed);
        }
    }
}

impl Read {
    fn into_inner(self) -> KeyRead {
        let Read { table, key, context, resolve_lww, consistency, deadline, reply } = self;
        KeyRead { context, resolve_lww, ..KeyRead::new(table, key, ReadForm::Whole(reply), consistency, deadline) }
    }
}

impl ReadRows {
    fn into_inner(self, count: TombstoneCount) -> KeyRead {
        let ReadRows { table, key, selection, consistency, deadline, reply } = self;
        let (tombstones, form) = (count.wanted, ReadForm::Rows(selection, count.before(reply)));
        KeyRead { tombstones, ..KeyRead::new(table, key, form, consistency, deadline) }
    }
}

impl Coordinators {
    /// Hands a write to the coordinator of its key. The write's reply carries the answer or the refusal.
    pub fn write(&self, write: Write) {
        let Write { table, key, change, context, timestamp, ttl, op_id, consistency, deadline, reply } = write;
        let write = KeyWrite::new(table, key, change, consistency, deadline, reply);
        self.write_key(KeyWrite { context, timestamp, ttl, op_id, ..write });
    }

    /// As `write`.
    pub fn read(&self, read: Read) {
        self.read_key(read.into_inner());
    }

    /// As `write`.
    pub fn read_rows(&self, read: ReadRows) {
        self.read_key(read.into_inner(TombstoneCount::default()));
    }

    /// As `read_rows`. The count has the tombstones that the read has passed by the time of its answer.
    pub fn read_rows_counting(&self, read: ReadRows, tombstones: TombstoneCount) {
        self.read_key(read.into_inner(tombstones));
    }

    /// As `read_rows_counting`, for a reader that needs only these columns. Large rows of the answer lack the others.
    pub fn read_columns(&self, read: ReadRows, columns: Option<Columns>, tombstones: TombstoneCount) {
        self.read_key(KeyRead { columns, ..read.into_inner(tombstones) });
    }

    /// As `read`, on these terms.
    pub fn read_monotonic(&self, read: Read, terms: Monotonic) {
        self.read_key(KeyRead { monotonic: Some(terms), is_metered: false, ..read.into_inner() });
    }

    /// As `read_rows`, on these terms.
    pub fn read_rows_monotonic(&self, read: ReadRows, terms: Monotonic) {
        let read = read.into_inner(TombstoneCount::default());
        self.read_key(KeyRead { monotonic: Some(terms), is_metered: false, ..read });
    }

    /// As `write`. First pages of a table are spread over the coordinators by submission time.
    pub fn scan(&self, scan: Scan) {
        let Scan { table, after, limit, resolve_lww, consistency, deadline, reply } = scan;
        self.list_keys(KeysScan { resolve_lww, ..KeysScan::new(table, after, limit, consistency, deadline, reply) });
    }

    /// As `scan`.
    pub fn scan_rows(&self, scan: ScanRows) {
        self.scan_rows_counting(scan, TombstoneCount::default());
    }

    /// As `read_rows_counting`, for a scan.
    pub fn scan_rows_counting(&self, scan: ScanRows, tombstones: TombstoneCount) {
        let ScanRows { table, from, through, rows_max, rows_of_partition_max, bytes_max, has_statics, .. } = scan;
        let (tombstones, reply) = (tombstones.wanted, tombstones.before(scan.reply));
        let scan = RowsScan::new(table, from, through, scan.consistency, scan.deadline, reply);
        self.list_rows(RowsScan { rows_max, rows_of_partition_max, bytes_max, has_statics, tombstones, ..scan });
    }

    /// As `scan`.
    pub fn search_rows(&self, search: SearchRows) {
        let SearchRows { table, search, after, through, count_max, consistency, deadline, reply } = search;
        let search = IndexSearch::new(table, search.into(), count_max, consistency, deadline, reply);
        self.search(IndexSearch { after, through, ..search });
    }
}
