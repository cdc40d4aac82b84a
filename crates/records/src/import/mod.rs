//! Imports the records of a file into a table, through every node. An import can be resumed, and can read everything
//! back.
//!
//! ```text
//!  file ─▶ reader ─▶ window ─▶ lane of the key ─▶ batch ─▶ a node (another, if it fails) ─▶ acknowledged
//!            │          └─ checkpoint: where a resumed import goes on ─▶ FILE.kula-import
//!            └─▶ ledger: distinct keys, digest ────────────────────────▶ compared with what each node shows
//! ```
//!
//! The window's records, one part of the ledger and a few requests are in memory; `limits` bounds all of them.

mod dates;
mod failures;
mod input;
mod lanes;
mod ledgers;
mod lifetimes;
mod source;
mod spool;
mod state;
mod state_file;
mod window;

pub(crate) use input::Input;
pub use source::Source;

use crate::{
    Columns, Conventions, Digest, Format, Nodes, Notice, Observer, Progress, ReadBack, Record, RetryCounts, Sibling,
    Table, TransferError,
    ledger::Ledger,
    limits::{LANE_RECORDS_MAX, LANES_MAX, LANES_PER_NODE, STATE_EVERY},
    pages::Scan,
    rows::RowWriter,
    verify,
};
use dates::Dates;
use failures::Failures;
use kula_client::Retry;
use kula_clock::stopwatch::now;
use kula_types::Consistency;
use lanes::{Lanes, QueuedRecord, Target, ValueWriter};
use ledgers::Ledgers;
use lifetimes::Lifetimes;
use state::{EarlierImport, State, Subject};
use state_file::StateFile;
use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::{SyncSender, sync_channel},
    },
    time::Duration,
};
use tokio::runtime::Builder;
use window::{Checkpoint, Window};

/// An import: the file, the table, and the options.
pub struct Import<'a> {
    pub source: Source,
    pub format: Format,
    /// The field that holds the key. If None, the first field must be `_key`, as an export writes it. A
    /// table with columns knows its key.
    pub key: Option<String>,
    pub table: &'a Table,
    pub nodes: &'a Nodes<'a>,
    pub consistency: Consistency,
    /// Whether a record becomes an additional sibling in a bucket, because the key is not read first.
    pub blind: bool,
    /// Whether to begin with the first record, even if an earlier import can be resumed.
    pub restart: bool,
    /// Number of unreadable records that may be skipped.
    pub left_out_max: u64,
    pub observer: &'a dyn Observer,
}

/// An import whose file is open, at the first record that an earlier import has not stored.
pub struct Importing<'a> {
    import: Import<'a>,
    begun: StartedImport<'a>,
    window: Arc<Window>,
    state_file: StateFile<'a>,
}

/// Stops a running import: its state is saved, and [`Importing::run`] returns [`TransferError::Interrupted`].
pub struct Stop(Arc<Window>);

/// An import whose records are all stored.
pub struct Imported<'a> {
    import: Import<'a>,
    ledger: Ledgers,
    pub totals: Totals,
}

/// The counts of an import.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Number of records in the file, including those of an earlier import.
    pub records: u64,
    /// Bytes of the file.
    pub bytes: u64,
    /// Number of distinct keys, and the digest of the last record of each.
    pub digest: Digest,
    /// Number of records that an earlier import had stored.
    pub resumed: u64,
    pub left_out: u64,
    /// Number of records that had expired already and were not stored.
    pub expired: u64,
    /// Number of retries by reason.
    pub retries: RetryCounts,
    pub took: Duration,
}

struct StartedImport<'a> {
    input: Input<'a>,
    ledger: Ledgers,
    /// Number of records before the checkpoint that have expired.
    expired: u64,
    checkpoint: Checkpoint,
    /// Timestamp of the file's first record, in microseconds. A resumed import never uses an earlier one than before.
    begun_at: i64,
    lifetimes: Lifetimes,
}

impl Stop {
    pub fn stop(&self) {
        self.0.interrupt();
    }
}

impl<'a> Importing<'a> {
    /// Whether this import can be resumed after an interruption.
    pub fn is_resumable(&self) -> bool {
        self.import.source.state().is_some()
    }

    pub fn stop(&self) -> Stop {
        Stop(Arc::clone(&self.window))
    }

    /// Stores every record that is not stored yet.
    pub fn run(self) -> Result<Imported<'a>, TransferError> {
        let Importing { import, begun, window, state_file } = self;
        let (began, resumed, left_out) = (now(), begun.checkpoint.digest.records, Arc::clone(&begun.input.left_out));
        let put = import.put_all(begun, &window, &state_file);
        state_file.keep(&window.checkpoint());
        if window.is_interrupted() {
            let (records, can_resume) = (window.done().records, state_file.works());
            return Err(TransferError::Interrupted { records, can_resume });
        }
        let ((ledger, expired), retries) = put?;
        state_file.forget();
        let done = window.done();
        let digest = ledger.records.digest().map_err(TransferError::file("read a temporary file"))?;
        let totals = Totals {
            records: done.records,
            bytes: done.bytes,
            digest,
            resumed,
            left_out: left_out.load(Ordering::Relaxed),
            expired,
            retries,
            took: began.elapsed(),
        };
        Ok(Imported { import, ledger, totals })
    }
}

impl Imported<'_> {
    /// Names of the nodes that received records.
    pub fn nodes(&self) -> Vec<&str> {
        self.import.nodes.all.iter().map(|node| node.name.as_str()).collect()
    }

    /// Reads the table through every node and compares it with the file. [`judge`](crate::judge) turns the result into
    /// an error.
    pub fn read_back(&self, observer: &dyn Observer) -> Result<Vec<ReadBack>, TransferError> {
        let Import { table, consistency, nodes, .. } = self.import;
        let scan = Scan { table, consistency, newest: false, has_stamps: false };
        let read =
            |ledger, is_by_cell| verify::read_back(scan, (ledger, is_by_cell), self.totals.digest, nodes, observer);
        let by_record = read(&self.ledger.records, false)?;
        let differs = by_record.iter().flat_map(|it| &it.outcome).any(|it| it.missing + it.different > 0);
        let keeps_values = |columns: &&Columns| self.import.is_partial() || columns.has_statics();
        let Some(columns) =
            table.columns.as_ref().filter(keeps_values).filter(|_| differs && self.import.source.can_repeat())
        else {
            return Ok(by_record);
        };
        // A row may have more columns than its record, so only the values that the file sets or clears are compared now.
        let (mut input, mut cells, now) = (self.import.input()?, Ledger::new(), nodes.time_us()?);
        while let Some(record) = input.next(None)? {
            let object = |it: Record| if self.import.is_partial() { it.value } else { columns.with_nulls(&it.value) };
            let objects = columns.unexpired(record, now).into_iter().map(object);
            let mut entries = objects.flat_map(|it| columns.cell_hashes(&it, true));
            entries
                .try_for_each(|it| cells.add(it.0, it.1, 0))
                .map_err(TransferError::file("write a temporary file"))?;
        }
        read(&cells, true)
    }
}

impl<'a> Import<'a> {
    /// Opens the file, and skips the records that an earlier run of the same import has stored.
    pub fn start(self) -> Result<Importing<'a>, TransferError> {
        self.table.check_key(self.key.as_deref())?;
        let Table { name, id, .. } = self.table;
        let mut subject = Subject::new(&self.nodes.identity.cluster_id, name, id, self.format, self.key.as_deref());
        subject.format +=
            &format!(" {:?}", Conventions { allows_duplicates: false, ..self.source.conventions.clone() });
        if self.source.length().is_some() {
            self.input()?.survey()?;
        }
        let begun = self.begin(&subject)?;
        let records = begun.checkpoint.digest.records;
        if records > 0 {
            self.observer.notice(Notice::Resumes { source: self.source.name(), records });
        }
        let window = Arc::new(Window::new(begun.checkpoint));
        let state_file = StateFile::new(&self.source, subject, begun.begun_at, self.observer);
        Ok(Importing { import: self, begun, window, state_file })
    }

    fn input(&self) -> Result<Input<'a>, TransferError> {
        Input::new(&self.source, self.format, self.key.as_deref(), self.table, self.left_out_max)
    }

    /// Whether a record changes only its own columns.
    fn is_partial(&self) -> bool {
        self.table.columns.is_some() && self.source.conventions.replaces != Some(true)
    }

    fn begin(&self, subject: &Subject) -> Result<StartedImport<'a>, TransferError> {
        let begun_at = self.nodes.time_us()?;
        let earlier = match self.source.state() {
            Some(path) if !self.restart => {
                state::load(&path, subject).map_err(TransferError::file(format!("read {}", path.display())))?
            }
            _ => EarlierImport::Nothing,
        };
        let why = match earlier {
            EarlierImport::Nothing => None,
            EarlierImport::Other(what) => Some(format!("what an earlier import left is of {what}")),
            EarlierImport::State(state) => match self.resume(&state, begun_at)? {
                Some(begun) => return Ok(begun),
                None => Some("the file is not the one of which an earlier import has put a part".to_string()),
            },
        };
        if let Some(why) = why {
            self.observer.notice(Notice::StartsOver { why });
        }
        self.beginning(begun_at)
    }

    fn beginning(&self, begun_at: i64) -> Result<StartedImport<'a>, TransferError> {
        let (input, ledger) = (self.input()?, Ledgers::new(&self.source));
        let (checkpoint, lifetimes) = (Checkpoint::default(), Lifetimes::new(begun_at));
        Ok(StartedImport { input, ledger, expired: 0, checkpoint, begun_at, lifetimes })
    }

    /// Reads the records that an earlier import has stored; None if the file has changed since.
    fn resume(&self, state: &State, begun_at: i64) -> Result<Option<StartedImport<'a>>, TransferError> {
        let mut begun = self.beginning(begun_at.max(state.begun_at))?;
        // An edited file needs new timestamps, because its former records may be stored past the checkpoint.
        if state.modified.is_some() && state.modified == self.source.modified() {
            begun.begun_at = state.begun_at;
        }
        while begun.checkpoint.digest.records < state.records {
            let Ok(Some(record)) = begun.input.next(None) else { return Ok(None) };
            begun.checkpoint.digest.add(record.stored().hash());
            if let Some(record) = self.unexpired(record, &begun.lifetimes) {
                begun.ledger.enter(self.table, &record)?;
            } else {
                begun.expired += 1;
            }
        }
        begun.checkpoint.offset = if state.records == 0 { 0 } else { begun.input.offset() };
        Ok(state.is_at(&begun.checkpoint).then_some(begun))
    }

    /// The part of a record that is to be stored: what has not expired, and in a last-writer-wins table the newest
    /// value alone. None if all of it has expired.
    fn unexpired(&self, mut record: Record, lifetimes: &Lifetimes) -> Option<Record> {
        if let Some(columns) = &self.table.columns {
            return columns.unexpired(record, lifetimes.now_us());
        }
        record.siblings.retain(|sibling| !lifetimes.is_over(sibling.expires));
        if lifetimes.is_over(record.expires) {
            let Sibling { value, content_type, expires } = record.siblings.pop()?;
            record = Record { value, content_type, expires, ..record };
        }
        if !self.table.is_causal {
            record.siblings.clear();
        }
        Some(record)
    }

    /// Stores every record that is not stored yet, and enters all records in the ledger.
    fn put_all(
        &self,
        begun: StartedImport<'_>,
        window: &Window,
        state_file: &StateFile<'_>,
    ) -> Result<((Ledgers, u64), RetryCounts), TransferError> {
        let lane_count = (LANES_PER_NODE * self.nodes.all.len()).min(LANES_MAX);
        let (failures, is_over, left_out) =
            (Arc::new(Failures::new(&self.nodes.all)), AtomicBool::new(false), Arc::clone(&begun.input.left_out));
        let is_causal = self.table.is_causal;
        let lanes = Lanes {
            target: self.target(&failures)?,
            window,
            failures: &failures,
            consistency: self.consistency,
            reads_first: is_causal && !self.blind,
            is_partial: self.is_partial(),
            dates: (!is_causal).then(|| Dates::new(begun.begun_at, begun.lifetimes.now_us())),
            run: format!("{:016x}", rand::random::<u64>()),
            file: self.source.name(),
            can_resume: state_file.works(),
            state_file,
            failed: Mutex::new(None),
        };
        let progress = Watch { window, failures: &failures, left_out: &left_out, bytes_total: self.source.length() };
        let read = std::thread::scope(|scope| {
            let (senders, receivers): (Vec<_>, Vec<_>) =
                (0..lane_count).map(|_| sync_channel::<QueuedRecord>(LANE_RECORDS_MAX)).unzip();
            let (lanes, is_over, progress, observer) = (&lanes, &is_over, &progress, self.observer);
            let mut started = Vec::new();
            for (number, records) in receivers.into_iter().enumerate() {
                started.push(scope.spawn(move || lanes.lane(number, &records)));
            }
            let watch = scope.spawn(move || progress.until(is_over, state_file, observer));
            let read = self.read_all(begun, window, senders);
            // The lanes finish all records that were read, even if the next record is unreadable.
            for lane in started {
                lane.join().ok();
            }
            is_over.store(true, Ordering::Relaxed);
            watch.join().ok();
            read
        });
        if let Some(error) = lanes.failed.into_inner().unwrap_or_else(PoisonError::into_inner) {
            return Err(error);
        }
        let read = read?;
        if !window.is_empty() && !window.is_stopped() {
            return Err(TransferError::Panicked("a part of the import failed; the same command again goes on"));
        }
        Ok((read, failures.counts()))
    }

    fn target(&self, failures: &Arc<Failures>) -> Result<Target<'a>, TransferError> {
        let Import { table, nodes, consistency, .. } = *self;
        if let Some(columns) = &table.columns {
            let writer = RowWriter::prepare(&table.name, columns, consistency, nodes, self.is_partial())?;
            return Ok(Target::Rows(Box::new(writer)));
        }
        let counted = Arc::clone(failures);
        let on_retry = Arc::new(move |retry: &Retry| counted.add(retry.keys, &retry.error));
        let runtime = Builder::new_current_thread().enable_all().build();
        Ok(Target::Values(Box::new(ValueWriter {
            runtime: runtime.map_err(TransferError::file("open connections"))?,
            table: nodes.target(&table.name, on_retry)?.at(consistency),
            typed: table.typed.clone(),
        })))
    }

    /// Reads the file and gives each record to the lane of its key. Ends early if the import is stopped. Also counts the expired.
    fn read_all(
        &self,
        begun: StartedImport<'_>,
        window: &Window,
        lanes: Vec<SyncSender<QueuedRecord>>,
    ) -> Result<(Ledgers, u64), TransferError> {
        let StartedImport { mut input, mut ledger, mut expired, checkpoint, begun_at: _, lifetimes } = begun;
        let lane_count = u128::try_from(lanes.len()).unwrap_or(1);
        let mut before = checkpoint.offset;
        while let Some(record) = input.next(Some(self.observer))? {
            let (hash, bytes, end) = (record.stored().hash(), record.stored().bytes(), input.offset());
            let record = self.unexpired(record, &lifetimes);
            let key_hash = record.as_ref().map(|record| ledger.enter(self.table, record)).transpose()?;
            let Some(number) = window.enter(end, end - before, bytes, hash) else { break };
            before = end;
            let Some((record, key_hash)) = record.zip(key_hash) else {
                window.acknowledge(&[number]);
                expired += 1;
                continue;
            };
            let lane = usize::try_from(key_hash % lane_count).unwrap_or(0);
            if lanes[lane].send(QueuedRecord::new(number, record, &lifetimes)).is_err() {
                break;
            }
        }
        ledger.check_rest(self.table).map(|()| (ledger, expired))
    }
}

/// Reports the progress of a running import.
struct Watch<'a> {
    window: &'a Window,
    failures: &'a Failures,
    left_out: &'a AtomicU64,
    bytes_total: Option<u64>,
}

impl Watch<'_> {
    /// Reports progress and saves the state until `is_over`.
    fn until(&self, is_over: &AtomicBool, state_file: &StateFile<'_>, observer: &dyn Observer) {
        let mut kept = None;
        while !is_over.load(Ordering::Relaxed) {
            let done = self.window.done();
            observer.progress(&Progress {
                records: done.records,
                bytes: done.bytes,
                // The text of a compressed file is longer than the file.
                bytes_total: self.bytes_total.filter(|total| *total >= done.bytes),
                records_total: None,
                retries: self.failures.count(),
                left_out: self.left_out.load(Ordering::Relaxed),
                last_failure: self.failures.last(),
            });
            if kept.is_none_or(|kept| now() - kept >= STATE_EVERY) && state_file.keep(&self.window.checkpoint()) {
                kept = Some(now());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        observer.finished();
    }
}
