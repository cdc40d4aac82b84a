//! Lanes: each sends the records of some keys in batches, and retries until the cluster has acknowledged them.
//!
//! Records with the same key take the same lane, so they are stored in the file's order: within a batch the later one
//! replaces the earlier, and a batch begins only after the previous one is acknowledged. The client chooses the nodes,
//! and sends a batch again when no answer came, which is safe. In an LWW table the record's timestamp makes both the
//! same write. In a bucket the Idempotency-Key does so, with the same context. At levels that take no such key the
//! client sends a batch once, and the lane reads the context again, which covers the first write.
//!
//! A request that the client gives up on is repeated by the lane after a pause: an import waits for a cluster that is
//! down.
//!
//! A record with siblings is put in steps, the newest value last: the first one replaces what is there, as any record's,
//! and then the others are put beside it, without a context. The record is acknowledged after the last step, so a resumed
//! import begins with the first one again.

use super::{dates::Dates, failures::Failures, lifetimes::Lifetimes, window::Window};
use crate::{
    Record, Sibling, TransferError,
    limits::{BATCH_BYTES_MAX, BATCH_CAUSAL_MAX, BATCH_RECORDS_MAX, BATCH_TIMEOUT, RETRY_FIRST, RETRY_MOST},
    rows::{Link, RowPut, RowWriter},
};
use bytes::Bytes;
use futures::{StreamExt, stream};
use kula_client::{ClientError, Context, Put, Table, Write};
use kula_clock::stopwatch::now;
use kula_types::{Consistency, Map, Timestamp};
use std::{
    borrow::Cow,
    sync::{Mutex, PoisonError, mpsc::Receiver},
    time::Duration,
};
use tokio::runtime::Runtime;

/// A record that waits for its lane.
#[derive(Debug)]
pub struct QueuedRecord {
    /// The record's number in the file, from 0.
    pub number: u64,
    /// The line of the file on which the record begins.
    pub line: u64,
    pub key: Bytes,
    /// The value, or several to be put beside each other, the newest last.
    pub values: Vec<QueuedValue>,
}

#[derive(Debug)]
pub struct QueuedValue {
    pub value: Bytes,
    pub content_type: Cow<'static, str>,
    /// Seconds until the value expires. Fixed here, because a repetition with another lifetime would be another write.
    pub ttl: Option<u64>,
}

impl QueuedRecord {
    pub fn new(number: u64, record: Record, lifetimes: &Lifetimes) -> Self {
        let Record { line, key, value, content_type, expires, siblings } = record;
        let queued = |Sibling { value, content_type, expires }| QueuedValue {
            value: value.into(),
            content_type,
            ttl: expires.map(|expires| lifetimes.left(expires)),
        };
        let newest = Sibling { value, content_type, expires };
        let values = siblings.into_iter().chain([newest]).map(queued).collect();
        QueuedRecord { number, line, key: key.into(), values }
    }

    fn bytes(&self) -> usize {
        self.values.iter().map(|value| value.value.len()).sum()
    }
}

/// The code of a write whose timestamp lies below the table's seal.
const BELOW_SEAL: &str = "K0127";

/// The way of records into their table.
pub enum Target<'a> {
    Values(Box<ValueWriter>),
    Rows(Box<RowWriter<'a>>),
}

/// Puts values over HTTP.
pub struct ValueWriter {
    /// Drives the connections on the thread of a lane that waits.
    pub runtime: Runtime,
    pub table: Table,
    /// As in `crate::Table`.
    pub typed: Option<String>,
}

impl ValueWriter {
    /// Replaces typed values, a few at a time. A record that is sent again replaces its first try.
    fn replace_many(&self, kind: &str, records: Vec<&QueuedRecord>) -> Vec<Result<(), ClientError>> {
        const AT_ONCE: usize = 16;
        let replace = async |record: &QueuedRecord| {
            let value = crate::typed::value_of(&record.values[0].value, kind).unwrap_or_default();
            self.table.typed::<()>(&record.key).replace(&value).await
        };
        self.runtime.block_on(stream::iter(records).map(replace).buffered(AT_ONCE).collect())
    }
}

/// The target as one lane uses it.
enum Sender<'a> {
    Values(&'a ValueWriter),
    Rows(&'a RowWriter<'a>, Box<Link<'a>>),
}

/// The state that all lanes share.
pub struct Lanes<'a> {
    pub target: Target<'a>,
    pub window: &'a Window,
    pub failures: &'a Failures,
    pub consistency: Consistency,
    /// Whether present values are read first and then replaced, as in a bucket.
    pub reads_first: bool,
    /// Whether a record adds to its row, so that a later one with its key cannot stand for it.
    pub is_partial: bool,
    /// The timestamps of the records, for an LWW table.
    pub dates: Option<Dates>,
    /// A random text for this run, so that its idempotency keys are unique.
    pub run: String,
    pub file: &'a str,
    pub can_resume: bool,
    pub state_file: &'a super::state_file::StateFile<'a>,
    /// The first failure that ended the import.
    pub failed: Mutex<Option<TransferError>>,
}

/// The records of one request, each key once.
#[derive(Default)]
struct Batch {
    records: Vec<QueuedRecord>,
    /// By record: its number, and the numbers of records with the same key that it replaced.
    numbers: Vec<Vec<u64>>,
    indices: Map<Bytes, usize>,
    bytes: usize,
    /// Index of the value that is put of each record.
    step: usize,
}

impl Lanes<'_> {
    /// Sends records until no more come or the import is stopped.
    pub fn lane(&self, number: usize, records: &Receiver<QueuedRecord>) {
        let mut sender = match &self.target {
            Target::Values(writer) => Sender::Values(writer),
            Target::Rows(writer) => Sender::Rows(writer, Box::new(writer.link(number))),
        };
        let mut kept = None;
        while let Some(first) = kept.take().or_else(|| records.recv().ok()) {
            let mut batch = Batch::default();
            batch.take(first);
            while batch.has_room(self.reads_first) {
                match records.try_recv() {
                    Ok(record)
                        if batch.bytes + record.bytes() > BATCH_BYTES_MAX
                            || (self.is_partial && batch.indices.contains_key(&record.key)) =>
                    {
                        kept = Some(record);
                        break;
                    }
                    Ok(record) => batch.take(record),
                    Err(_) => break,
                }
            }
            while batch.has_values() {
                if let Err(error) = self.deliver(&mut sender, &batch) {
                    self.fail(error);
                }
                if self.window.is_stopped() {
                    return;
                }
                batch.step += 1;
            }
        }
    }

    fn fail(&self, error: TransferError) {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(error);
        self.window.stop();
    }

    /// Sends one value of each record, until every one is acknowledged.
    fn deliver(&self, sender: &mut Sender<'_>, batch: &Batch) -> Result<(), TransferError> {
        let mut left = batch.indices_of_values();
        let mut contexts = Map::default();
        let (mut tries, mut since) = (0, now());
        while !self.window.is_stopped() {
            let before = left.len();
            let Some(error) = self.attempt(sender, batch, &mut left, &mut contexts)? else { return Ok(()) };
            self.failures.add(left.len(), &error);
            if left.len() < before {
                (tries, since) = (0, now());
            }
            if since.elapsed() > BATCH_TIMEOUT {
                let (records, can_resume) = (self.window.done().records, self.can_resume);
                let (waited, why) = (since.elapsed(), self.failures.describe(&error));
                return Err(TransferError::GaveUp { records, waited, why, can_resume });
            }
            std::thread::sleep(wait(tries).max(retry_after(&error)));
            tries += 1;
        }
        Ok(())
    }

    /// Sends the remaining records, and removes those that the cluster acknowledged from `left`. Returns the last error
    /// of the others. `contexts` has what earlier attempts read, by record.
    fn attempt(
        &self,
        sender: &mut Sender<'_>,
        batch: &Batch,
        left: &mut Vec<usize>,
        contexts: &mut Map<usize, Context>,
    ) -> Result<Option<ClientError>, TransferError> {
        let needs_contexts = batch.step == 0 && (contexts.is_empty() || !self.consistency.is_majority());
        if let Sender::Values(writer) = sender
            && self.reads_first
            && needs_contexts
        {
            let keys: Vec<Bytes> = left.iter().map(|&index| batch.records[index].key.clone()).collect();
            let seen = writer.runtime.block_on(writer.table.contexts(&keys));
            let mut read = Vec::with_capacity(left.len());
            for (&index, context) in left.iter().zip(seen) {
                match context {
                    Ok(context) => read.push((index, context)),
                    Err(error) => return self.temporary(error, &batch.records[index]).map(Some),
                }
            }
            contexts.extend(read);
        }
        let outcomes = match sender {
            Sender::Values(writer) if let Some(kind) = &writer.typed => {
                writer.replace_many(kind, left.iter().map(|&index| &batch.records[index]).collect())
            }
            Sender::Values(writer) => {
                let put = |&index: &usize| self.put(&batch.records[index], batch.step, contexts.get(&index));
                let puts: Vec<Put> = left.iter().map(put).collect();
                let outcomes = writer.runtime.block_on(writer.table.put_many(&puts));
                outcomes.into_iter().map(|outcome| outcome.map(drop)).collect()
            }
            Sender::Rows(writer, link) => {
                let puts: Vec<RowPut<'_>> = left.iter().map(|&index| self.row_put(&batch.records[index])).collect();
                writer.put_many(link, &puts)
            }
        };
        let (mut rest, mut last) = (Vec::new(), None);
        for (&index, outcome) in left.iter().zip(outcomes) {
            match outcome {
                Ok(()) if batch.records[index].values.len() > batch.step + 1 => {}
                Ok(()) => self.window.acknowledge(&batch.numbers[index]),
                Err(error) => {
                    last = Some(self.temporary(error, &batch.records[index])?);
                    rest.push(index);
                }
            }
        }
        *left = rest;
        Ok(last)
    }

    fn put(&self, record: &QueuedRecord, step: usize, context: Option<&Context>) -> Put {
        let QueuedValue { value, content_type, ttl } = &record.values[step];
        let timestamp = self.dates.as_ref().map(|dates| dates.of(record.number));
        let takes_key = timestamp.is_none() && self.consistency.is_majority();
        let write = Write {
            context: context.cloned().unwrap_or_default(),
            content_type: Some(content_type.to_string()),
            ttl: ttl.map(Duration::from_secs),
            timestamp,
            idempotency_key: takes_key.then(|| format!("import-{}-{}-{step}", self.run, record.number)),
        };
        Put { key: record.key.clone(), value: value.clone(), write }
    }

    /// A row takes two dates: one for its delete, one for its insert.
    fn row_put<'r>(&self, record: &'r QueuedRecord) -> RowPut<'r> {
        let deleted = self.dates.as_ref().map_or(Timestamp::MIN, |dates| dates.of(record.number.saturating_mul(2)));
        RowPut { json: &record.values[0].value, micros: deleted.micros() }
    }

    /// Returns the error if another attempt may succeed. Any other one ends the import.
    fn temporary(&self, error: ClientError, record: &QueuedRecord) -> Result<ClientError, TransferError> {
        match error {
            error if is_temporary(&error) => Ok(error),
            ClientError::Problem(problem)
                if let Some(dates) = self.dates.as_ref().filter(|_| problem.code == BELOW_SEAL) =>
            {
                let dates_per_record = if matches!(self.target, Target::Rows(_)) { 2 } else { 1 };
                dates.raise(record.number.saturating_mul(dates_per_record), |first_us| self.state_file.raise(first_us));
                Ok(ClientError::Problem(problem))
            }
            ClientError::Problem(problem) => {
                Err(TransferError::Refused { file: self.file.to_string(), line: record.line, problem })
            }
            error => Err(error.into()),
        }
    }
}

impl Batch {
    /// Adds a record. An earlier record with the same key is replaced.
    fn take(&mut self, record: QueuedRecord) {
        self.bytes += record.bytes();
        match self.indices.get(&record.key) {
            Some(&index) => {
                self.numbers[index].push(record.number);
                self.records[index] = record;
            }
            None => {
                self.indices.insert(record.key.clone(), self.records.len());
                self.numbers.push(vec![record.number]);
                self.records.push(record);
            }
        }
    }

    /// Whether a record has a value for this step.
    fn has_values(&self) -> bool {
        self.records.iter().any(|record| record.values.len() > self.step)
    }

    fn indices_of_values(&self) -> Vec<usize> {
        (0..self.records.len()).filter(|&index| self.records[index].values.len() > self.step).collect()
    }

    fn has_room(&self, reads_first: bool) -> bool {
        let most = if reads_first { BATCH_CAUSAL_MAX } else { BATCH_RECORDS_MAX };
        self.records.len() < most && self.bytes < BATCH_BYTES_MAX
    }
}

/// Whether another attempt may succeed: there were too few replicas, a full mailbox, a deadline, or a node that does not
/// know the table yet.
fn is_temporary(error: &ClientError) -> bool {
    match error {
        ClientError::Problem(problem) => match problem.status {
            408 | 429 | 500 | 502..=504 | 507 => true,
            404 => problem.code == "K0401" || problem.code == "K0402",
            _ => false,
        },
        ClientError::Unanswered { .. } | ClientError::Foreign { .. } => true,
        ClientError::Ring(_) | ClientError::Argument(_) => false,
    }
}

fn retry_after(error: &ClientError) -> Duration {
    match error {
        ClientError::Problem(problem) => problem.retry_after.min(RETRY_MOST),
        _ => Duration::ZERO,
    }
}

/// The wait before a retry: doubled each time, plus up to a half at random, so that lanes do not all come back at once.
fn wait(tries: u32) -> Duration {
    use rand::RngExt as _;
    let wait = RETRY_FIRST.saturating_mul(1 << tries.min(16)).min(RETRY_MOST);
    wait.mul_f64(rand::rng().random_range(1.0..1.5))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn record(number: u64, key: &[u8], value: &str) -> QueuedRecord {
        let record = Record::new(number + 1, key.to_vec(), value.into(), Cow::Borrowed("application/json"));
        QueuedRecord::new(number, record, &Lifetimes::new(0))
    }

    #[test]
    fn in_a_batch_the_later_of_two_equal_keys_stands_for_both() {
        let mut batch = Batch::default();
        for (number, key, value) in [(0, "a", "1"), (1, "b", "2"), (2, "a", "3")] {
            batch.take(record(number, key.as_bytes(), value));
        }
        let values: Vec<&[u8]> = batch.records.iter().map(|record| &record.values[0].value[..]).collect();
        assert_eq!(values, [b"3", b"2"]);
        assert_eq!(batch.numbers, [vec![0, 2], vec![1]]);
    }

    #[test]
    fn a_batch_has_an_end() {
        let mut batch = Batch::default();
        let big = "x".repeat(BATCH_BYTES_MAX);
        assert!(batch.has_room(true));
        batch.take(record(0, b"a", &big));
        assert!(!batch.has_room(false));
        let mut batch = Batch::default();
        (0..BATCH_CAUSAL_MAX).for_each(|number| batch.take(record(0, &[u8::try_from(number).unwrap()], "")));
        assert!(!batch.has_room(true) && batch.has_room(false));
    }

    #[test]
    fn what_passes_is_tried_again_and_what_does_not_is_refused() {
        let is_retried = |status: u16, code: &str| {
            let problem = serde_json::from_value(json!({ "status": status, "code": code, "title": "" })).unwrap();
            is_temporary(&ClientError::Problem(problem))
        };
        for status in [408, 429, 500, 503, 504] {
            assert!(is_retried(status, ""), "{status}");
        }
        assert!(is_retried(404, "K0402"));
        for status in [400, 404, 409, 413, 501] {
            assert!(!is_retried(status, ""), "{status}");
        }
        assert!(wait(0) >= RETRY_FIRST && wait(0) < RETRY_FIRST * 2);
        assert!(wait(u32::MAX) < RETRY_MOST * 2);
    }

    #[test]
    fn timestamps_rise_with_the_file() {
        assert_eq!(Dates::new(5, 9).of(2).micros(), 7);
        assert_eq!(Dates::new(i64::MAX, 9).of(1), Timestamp::MAX);
    }
}
