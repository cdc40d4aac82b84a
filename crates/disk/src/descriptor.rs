//! An open file whose close does not hold up its thread.
//!
//! The last close of a deleted file frees its blocks, which takes tens of milliseconds for an SSTable. Shards close such
//! files after each merge, on threads that serve requests (ADR 0021).

use crate::{gradual, limits};
use rustix::fd::{AsFd, BorrowedFd, OwnedFd};
use std::{
    collections::VecDeque,
    sync::{LazyLock, mpsc},
    thread,
};

/// The queue of the thread that closes deleted files; disconnected if the system had no thread to spare.
static CLOSER: LazyLock<mpsc::SyncSender<OwnedFd>> = LazyLock::new(|| {
    let (queue, files) = mpsc::sync_channel(limits::CLOSES_QUEUED_MAX);
    drop(thread::Builder::new().name("close".into()).spawn(move || close_all(&files)));
    queue
});

fn close_all(queue: &mpsc::Receiver<OwnedFd>) {
    let mut waiting = VecDeque::new();
    while let Some(file) = waiting.pop_front().or_else(|| queue.recv().ok()) {
        let goes_on = || {
            thread::sleep(limits::FREED_STEP_PAUSE);
            waiting.extend(queue.try_iter().take(limits::CLOSES_HURRIED_FROM - waiting.len()));
            waiting.len() < limits::CLOSES_HURRIED_FROM
        };
        // After an error the close frees the whole file.
        gradual::free(file, goes_on).unwrap_or_default();
    }
}

/// Invariant: `Some` until it is dropped.
#[derive(Debug)]
pub struct Descriptor(Option<OwnedFd>);

impl From<OwnedFd> for Descriptor {
    fn from(file: OwnedFd) -> Descriptor {
        Descriptor(Some(file))
    }
}

impl AsFd for Descriptor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        let Some(file) = &self.0 else { unreachable!("only the drop takes the file") };
        file.as_fd()
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        if let Some(file) = self.0.take().filter(is_slow_to_close) {
            // A file for which the queue has no room is closed here.
            drop(CLOSER.try_send(file));
        }
    }
}

fn is_slow_to_close(file: &OwnedFd) -> bool {
    rustix::fs::fstat(file).is_ok_and(|stat| stat.st_nlink == 0 && stat.st_size >= limits::CLOSED_ELSEWHERE_BYTES)
}
