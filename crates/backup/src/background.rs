//! Blocking calls on threads of their own, so that many requests to a store are in flight.
//!
//! Every such call ends within the store's timeout, or when its task is cancelled. So a dropped handle needs no join.

use crate::BackupError;
use kula_actor::Reply;
use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, PoisonError,
        mpsc::{Receiver, sync_channel},
    },
    thread,
};

pub(crate) struct Background<T>(std::io::Result<thread::JoinHandle<Result<T, BackupError>>>);

impl<T: Send + 'static> Background<T> {
    pub fn start(call: impl FnOnce() -> Result<T, BackupError> + Send + 'static) -> Self {
        Background(thread::Builder::new().name("backup-request".into()).spawn(call))
    }

    pub fn wait(self) -> Result<T, BackupError> {
        self.0
            .map_err(BackupError::failed)?
            .join()
            .unwrap_or_else(|_| Err(BackupError::failed("a request has panicked")))
    }
}

/// A bound on the threads of calls that are started far ahead of their use. Calls begin in their order.
#[derive(Clone)]
pub(crate) struct Pool(Arc<Mutex<Queue>>);

struct Queue {
    calls: VecDeque<Box<dyn FnOnce() + Send>>,
    /// Threads that may still be started. A thread ends when no call waits.
    spare_threads: usize,
}

pub(crate) struct Queued<T> {
    result: Receiver<Result<T, BackupError>>,
    /// The sign that the result is wanted. A call whose handle is dropped does not begin.
    _wanted: Arc<()>,
}

impl Pool {
    pub fn new(threads: usize) -> Pool {
        Pool(Arc::new(Mutex::new(Queue { calls: VecDeque::new(), spare_threads: threads })))
    }

    pub fn start<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
    ) -> Queued<T> {
        let ((sender, result), wanted, pool) = (sync_channel(1), Arc::new(()), self.clone());
        let (handle, mut queue) = (Arc::downgrade(&wanted), self.0.lock().unwrap_or_else(PoisonError::into_inner));
        if queue.spare_threads > 0 {
            if let Err(error) = thread::Builder::new().name("backup-request".into()).spawn(move || pool.work()) {
                drop(sender.send(Err(BackupError::failed(error))));
                return Queued { result, _wanted: wanted };
            }
            queue.spare_threads -= 1;
        }
        queue.calls.push_back(Box::new(move || {
            if handle.strong_count() > 0 {
                drop(sender.send(call()));
            }
        }));
        Queued { result, _wanted: wanted }
    }

    fn work(&self) {
        loop {
            let mut queue = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(call) = queue.calls.pop_front() else {
                queue.spare_threads += 1;
                return;
            };
            drop(queue);
            // The caller sees a panic as a missing result, and the thread is needed for the other calls.
            drop(std::panic::catch_unwind(std::panic::AssertUnwindSafe(call)));
        }
    }
}

impl<T> Queued<T> {
    pub fn wait(self) -> Result<T, BackupError> {
        self.result.recv().unwrap_or_else(|_| Err(BackupError::failed("a request has panicked")))
    }
}

/// The result of a blocking call, for a caller that must not block.
pub(crate) async fn unblocked<T: Send + 'static>(
    call: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    let (reply, result) = Reply::pair();
    Background::start(move || {
        reply.send(call());
        Ok(())
    });
    result.await.map_err(BackupError::failed)?
}

/// The results of `call` for each item, in order, with up to `width` calls in flight.
pub(crate) fn in_parallel<I: Send + 'static, T: Send + 'static>(
    items: impl IntoIterator<Item = I>,
    width: usize,
    call: impl Fn(I) -> Result<T, BackupError> + Clone + Send + 'static,
) -> impl Iterator<Item = Result<T, BackupError>> {
    let (mut items, mut in_flight) = (items.into_iter(), VecDeque::new());
    std::iter::from_fn(move || {
        for item in items.by_ref().take(width - in_flight.len()) {
            let call = call.clone();
            in_flight.push_back(Background::start(move || call(item)));
        }
        in_flight.pop_front().map(Background::wait)
    })
}
