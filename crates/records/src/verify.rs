//! The read-back: reads every record through every node and compares it with the imported one.
//!
//! The whole table is read through each node, page by page, at the import's consistency. The records that a node shows
//! are entered in a ledger, like the imported ones, and both ledgers are compared key by key. Keys that the import did
//! not bring do not matter.

use crate::{
    Comparison, Digest, Nodes, Observer, Progress, RequestError, TransferError,
    digest::key_hash,
    ledger::Ledger,
    pages::{Pages, Scan},
    retries::Retries,
};
use kula_clock::stopwatch::now;
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Number of nodes read at the same time, each of which needs the memory of one ledger.
const AT_ONCE_MAX: usize = 8;

/// The result of the read-back through one node.
#[derive(Debug)]
pub struct ReadBack {
    pub node: String,
    pub took: Duration,
    /// The comparison, or why the table could not be read through this node.
    pub outcome: Result<Comparison, String>,
}

/// The read-back through all nodes, and how far it is.
struct Reading<'a> {
    scan: Scan<'a>,
    nodes: &'a Nodes<'a>,
    /// Whether the ledgers have an entry for each value, as `Columns::cell_hashes` makes them.
    is_by_cell: bool,
    retries: Retries,
    records: AtomicU64,
    bytes: AtomicU64,
    nodes_done: AtomicU64,
}

/// Reads the table through every node and compares it with what was imported, whose records have this digest.
pub(crate) fn read_back(
    scan: Scan<'_>,
    (imported, is_by_cell): (&Ledger, bool),
    digest: Digest,
    nodes: &Nodes<'_>,
    observer: &dyn Observer,
) -> Result<Vec<ReadBack>, TransferError> {
    let reading = Reading {
        scan,
        nodes,
        is_by_cell,
        retries: Retries::default(),
        records: AtomicU64::new(0),
        bytes: AtomicU64::new(0),
        nodes_done: AtomicU64::new(0),
    };
    let each: Vec<_> = (0..nodes.all.len()).collect();
    let mut all = Vec::new();
    std::thread::scope(|scope| {
        let watch = scope.spawn(|| reading.watch(digest.records, observer));
        for some in each.chunks(AT_ONCE_MAX) {
            let reading = &reading;
            let started: Vec<_> = some.iter().map(|&index| scope.spawn(move || reading.through(index))).collect();
            for thread in started {
                all.push(thread.join().unwrap_or(Err(TransferError::Panicked("the reader failed"))));
                reading.nodes_done.fetch_add(1, Ordering::Relaxed);
            }
        }
        watch.join().ok();
    });
    let mut read_backs = Vec::new();
    for (read, node) in all.into_iter().zip(&nodes.all) {
        let (ledger, took) = read?;
        let outcome = match ledger {
            Ok(ledger) => {
                let found = imported.compare(&ledger).map_err(TransferError::file("read the ledger"))?;
                Ok(if is_by_cell { Comparison { digest, others: 0, ..found } } else { found })
            }
            Err(why) => Err(why),
        };
        read_backs.push(ReadBack { node: node.name.clone(), took, outcome });
    }
    Ok(read_backs)
}

/// A node's records, or why there are none; and the duration of the read.
type NodeRead = (Result<Ledger, String>, Duration);

impl Reading<'_> {
    /// Reads the whole table through the node at this index.
    fn through(&self, index: usize) -> Result<NodeRead, TransferError> {
        let began = now();
        if !self.nodes.probe(&self.nodes.all[index]) {
            return Ok((Err("it does not answer".into()), began.elapsed()));
        }
        let mut ledger = Ledger::new();
        let mut pages = Pages::new(self.scan, self.nodes, Some(index), &self.retries)?;
        loop {
            let page = match pages.next() {
                Ok(Some(page)) => page,
                Ok(None) => return Ok((Ok(ledger), began.elapsed())),
                Err(error @ RequestError::Strange { .. }) => return Err(error.into()),
                Err(error) => return Ok((Err(described(&error)), began.elapsed())),
            };
            for entry in page {
                let stored = entry.stored();
                let added = match self.scan.table.columns.as_ref().filter(|_| self.is_by_cell) {
                    Some(columns) => {
                        columns.cell_hashes(stored.value, true).into_iter().try_for_each(|it| ledger.add(it.0, it.1, 0))
                    }
                    None => ledger.add(key_hash(&entry.key), self.scan.table.hash_of(stored), 0),
                };
                added.map_err(TransferError::file("write a temporary file"))?;
                self.records.fetch_add(1, Ordering::Relaxed);
                self.bytes.fetch_add(u64::try_from(stored.bytes()).unwrap_or(u64::MAX), Ordering::Relaxed);
            }
        }
    }

    /// Reports progress until every node is done.
    fn watch(&self, keys: u64, observer: &dyn Observer) {
        let nodes = u64::try_from(self.nodes.all.len()).unwrap_or(u64::MAX);
        while self.nodes_done.load(Ordering::Relaxed) < nodes {
            observer.progress(&Progress {
                records: self.records.load(Ordering::Relaxed),
                bytes: self.bytes.load(Ordering::Relaxed),
                records_total: Some(keys.saturating_mul(nodes)),
                retries: self.retries.count(),
                last_failure: self.retries.last(),
                ..Progress::default()
            });
            std::thread::sleep(Duration::from_millis(20));
        }
        observer.finished();
    }
}

/// The code and title of a problem, or the error's own words.
fn described(error: &RequestError) -> String {
    match error {
        RequestError::Problem(problem) => {
            let text = |key: &str| problem[key].as_str().unwrap_or_default().to_string();
            format!("{} {}", text("code"), text("title"))
        }
        other => other.to_string(),
    }
}

/// The most serious finding of a read-back of `keys` keys. A difference is more serious than a node that could not be
/// read.
pub fn judge(all: &[ReadBack], keys: u64) -> Result<(), TransferError> {
    for read in all {
        if let Ok(Comparison { missing, different, .. }) = read.outcome
            && missing + different > 0
        {
            return Err(TransferError::Differs { node: read.node.clone(), keys, missing, different });
        }
    }
    let unread: Vec<(&str, &str)> =
        all.iter().filter_map(|read| Some((read.node.as_str(), read.outcome.as_ref().err()?.as_str()))).collect();
    let Some((_, why)) = unread.first() else { return Ok(()) };
    let nodes = unread.iter().map(|(node, _)| node.to_string()).collect();
    Err(TransferError::Unread { nodes, why: why.to_string() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_weighs_more_than_a_node_that_was_not_read() {
        let same = Comparison { digest: Digest { records: 5, sum: 0xabc }, ..Comparison::default() };
        let read = |node: &str, outcome| ReadBack { node: node.into(), took: Duration::ZERO, outcome };
        let unread = || read("n2", Err("it does not answer".into()));
        assert!(judge(&[], 5).is_ok());
        assert!(judge(&[read("n1", Ok(Comparison { others: 9, ..same }))], 5).is_ok());
        assert!(matches!(judge(&[unread(), read("n1", Ok(same))], 5), Err(TransferError::Unread { .. })));
        let missing = read("n1", Ok(Comparison { missing: 1, ..same }));
        assert!(matches!(judge(&[unread(), missing], 5), Err(TransferError::Differs { .. })));
    }
}
