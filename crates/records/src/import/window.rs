//! The records that were read and are not acknowledged yet, in the file's order, bounded in number and bytes.
//!
//! Acknowledgements arrive in any order. All records before the checkpoint are acknowledged, so a resumed import begins
//! there. It may store some later records a second time, which changes nothing.

use crate::{
    Digest,
    limits::{WINDOW_BYTES_MAX, WINDOW_RECORDS_MAX},
};
use std::{
    collections::VecDeque,
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
};

/// An offset in the file before which all records are acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// The offset in bytes.
    pub offset: u64,
    /// Digest of all records before the offset, including earlier ones with the same key.
    pub digest: Digest,
}

/// The progress of an import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Done {
    pub records: u64,
    /// Bytes of the file that these records take.
    pub bytes: u64,
}

pub struct Window {
    inner: Mutex<Inner>,
    moved: Condvar,
}

struct Inner {
    /// Number of the record in the first entry.
    first: u64,
    entries: VecDeque<Entry>,
    /// Bytes of values that are not acknowledged.
    bytes: usize,
    checkpoint: Checkpoint,
    done: Done,
    stopped: bool,
    /// Whether the caller stopped the import, rather than a failure.
    interrupted: bool,
}

struct Entry {
    end: u64,
    file_bytes: u64,
    value_bytes: usize,
    record_hash: u128,
    acknowledged: bool,
}

impl Window {
    /// Begins at a checkpoint, before which all records are acknowledged.
    pub fn new(checkpoint: Checkpoint) -> Self {
        let done = Done { records: checkpoint.digest.records, bytes: checkpoint.offset };
        let inner = Inner {
            first: checkpoint.digest.records,
            entries: VecDeque::new(),
            bytes: 0,
            checkpoint,
            done,
            stopped: false,
            interrupted: false,
        };
        Window { inner: Mutex::new(inner), moved: Condvar::new() }
    }

    /// Adds a record that ends at the offset `end` of the file, after waiting for room. Returns its number; None if the
    /// import was stopped.
    pub fn enter(&self, end: u64, file_bytes: u64, value_bytes: usize, record_hash: u128) -> Option<u64> {
        let is_full = |inner: &mut Inner| {
            let full = inner.entries.len() >= WINDOW_RECORDS_MAX || inner.bytes >= WINDOW_BYTES_MAX;
            full && !inner.stopped
        };
        let waited = self.moved.wait_while(self.lock(), is_full);
        let mut inner = waited.unwrap_or_else(PoisonError::into_inner);
        if inner.stopped {
            return None;
        }
        inner.bytes += value_bytes;
        inner.entries.push_back(Entry { end, file_bytes, value_bytes, record_hash, acknowledged: false });
        Some(inner.first + u64::try_from(inner.entries.len()).unwrap_or(u64::MAX) - 1)
    }

    pub fn acknowledge(&self, numbers: &[u64]) {
        let mut inner = self.lock();
        for &number in numbers {
            let index = number.checked_sub(inner.first).and_then(|index| usize::try_from(index).ok());
            let entry = index.and_then(|index| inner.entries.get_mut(index)).filter(|entry| !entry.acknowledged);
            let Some(entry) = entry else { continue };
            entry.acknowledged = true;
            let (value_bytes, file_bytes) = (entry.value_bytes, entry.file_bytes);
            inner.bytes -= value_bytes;
            inner.done.records += 1;
            inner.done.bytes += file_bytes;
        }
        while inner.entries.front().is_some_and(|entry| entry.acknowledged) {
            if let Some(entry) = inner.entries.pop_front() {
                inner.first += 1;
                inner.checkpoint.offset = entry.end;
                inner.checkpoint.digest.add(entry.record_hash);
            }
        }
        drop(inner);
        self.moved.notify_all();
    }

    /// Stops the import after a failure. No further record is added.
    pub fn stop(&self) {
        self.lock().stopped = true;
        self.moved.notify_all();
    }

    /// Stops the import at the caller's request.
    pub fn interrupt(&self) {
        self.lock().interrupted = true;
        self.stop();
    }

    pub fn is_interrupted(&self) -> bool {
        self.lock().interrupted
    }

    /// Whether every record is acknowledged.
    pub fn is_empty(&self) -> bool {
        self.lock().entries.is_empty()
    }

    pub fn is_stopped(&self) -> bool {
        self.lock().stopped
    }

    pub fn checkpoint(&self) -> Checkpoint {
        self.lock().checkpoint
    }

    pub fn done(&self) -> Done {
        self.lock().done
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checkpoint_follows_the_oldest_that_is_not_acknowledged() {
        let window = Window::new(Checkpoint::default());
        let numbers: Vec<u64> = (1..=4).map(|end| window.enter(end * 10, 10, 5, u128::from(end)).unwrap()).collect();
        assert_eq!(numbers, [0, 1, 2, 3]);
        window.acknowledge(&[1, 3]);
        assert_eq!((window.checkpoint(), window.done()), (Checkpoint::default(), Done { records: 2, bytes: 20 }));
        window.acknowledge(&[0, 0, 1]);
        assert_eq!(window.checkpoint(), Checkpoint { offset: 20, digest: Digest { records: 2, sum: 3 } });
        assert!(!window.is_empty());
        window.acknowledge(&[2]);
        assert!(window.is_empty());
        assert_eq!(window.checkpoint(), Checkpoint { offset: 40, digest: Digest { records: 4, sum: 10 } });
        assert_eq!(window.enter(50, 10, 5, 1), Some(4));
    }

    #[test]
    fn a_resumed_window_counts_on() {
        let checkpoint = Checkpoint { offset: 70, digest: Digest { records: 7, sum: 9 } };
        let window = Window::new(checkpoint);
        assert_eq!(window.enter(80, 10, 1, 1), Some(7));
        window.acknowledge(&[7]);
        assert_eq!(window.done(), Done { records: 8, bytes: 80 });
        assert_eq!(window.checkpoint().digest, Digest { records: 8, sum: 10 });
    }

    #[test]
    fn a_full_window_waits_for_room_and_a_stopped_one_takes_nothing() {
        let window = Window::new(Checkpoint::default());
        window.enter(1, 1, WINDOW_BYTES_MAX, 0).unwrap();
        std::thread::scope(|scope| {
            let waits = scope.spawn(|| window.enter(2, 1, 1, 0));
            std::thread::sleep(std::time::Duration::from_millis(20));
            assert!(!waits.is_finished());
            window.acknowledge(&[0]);
            assert_eq!(waits.join().unwrap(), Some(1));
        });
        window.stop();
        assert_eq!(window.enter(3, 1, 1, 0), None);
    }
}
