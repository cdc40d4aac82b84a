//! The one model of concurrency of this crate: blocking calls on a pool with a bounded number of threads.
//!
//! SSTable readers, folders and the HTTP client all block, so jobs are plain functions. Every call to a store ends within
//! its timeout, or when its task is cancelled. So a dropped handle needs no join.

use crate::BackupError;
use kula_actor::Reply;
use kula_resources::courtesy;
use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::{Pin, pin},
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        mpsc::{Receiver, RecvTimeoutError, sync_channel},
    },
    thread,
    time::Duration,
};

/// Threads that are started when calls need them, and end with the last clone of the pool. Calls begin in their order.
/// A thread has the priority of the one that started it, and a call offers its core as its caller does.
#[derive(Clone)]
pub(crate) struct Pool(Arc<Owner>);

struct Owner(Arc<Shared>);

struct Shared {
    queue: Mutex<Queue>,
    has_changed: Condvar,
}

struct Queue {
    calls: VecDeque<Box<dyn FnOnce() + Send>>,
    idle_threads: usize,
    /// Threads that may still be started.
    spare_threads: usize,
    is_closed: bool,
}

/// A call that was given to a pool. If the handle is dropped before the call begins, it never does.
pub(crate) struct Call<T> {
    result: Receiver<Result<T, BackupError>>,
    _wanted: Arc<()>,
}

/// The means by which blocking code waits for the answers of actors, with their timeouts.
pub(crate) struct Waiting(tokio::runtime::Runtime);

impl Pool {
    pub fn new(threads: usize) -> Pool {
        let queue = Queue { calls: VecDeque::new(), idle_threads: 0, spare_threads: threads, is_closed: false };
        Pool(Arc::new(Owner(Arc::new(Shared { queue: Mutex::new(queue), has_changed: Condvar::new() }))))
    }

    pub fn start<T: Send + 'static>(&self, call: impl FnOnce() -> Result<T, BackupError> + Send + 'static) -> Call<T> {
        let ((sender, result), wanted, shared) = (sync_channel(1), Arc::new(()), &self.0.0);
        let (handle, mut queue) = (Arc::downgrade(&wanted), shared.queue());
        if queue.calls.len() >= queue.idle_threads && queue.spare_threads > 0 {
            if let Err(error) = shared.clone().start_thread() {
                drop(sender.send(Err(error.into())));
                return Call { result, _wanted: wanted };
            }
            queue.spare_threads -= 1;
        }
        let manner = courtesy::manner();
        queue.calls.push_back(Box::new(move || {
            if handle.strong_count() > 0 {
                courtesy::set_manner(manner);
                drop(sender.send(call()));
            }
        }));
        shared.has_changed.notify_one();
        Call { result, _wanted: wanted }
    }
}

impl Shared {
    fn start_thread(self: Arc<Self>) -> std::io::Result<()> {
        thread::Builder::new().name("backup-worker".into()).spawn(move || self.work()).map(drop)
    }

    fn work(&self) {
        let mut queue = self.queue();
        loop {
            if let Some(call) = queue.calls.pop_front() {
                drop(queue);
                // The caller sees a panic as a missing result, and the thread is needed for the other calls.
                drop(catch_unwind(AssertUnwindSafe(call)));
                // The results of earlier calls were freed by their callers.
                kula_resources::freed::collect();
                queue = self.queue();
            } else if queue.is_closed {
                return;
            } else {
                queue.idle_threads += 1;
                queue = self.has_changed.wait(queue).unwrap_or_else(PoisonError::into_inner);
                queue.idle_threads -= 1;
            }
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.queue().is_closed = true;
        self.0.has_changed.notify_all();
    }
}

impl<T> Call<T> {
    pub fn wait(self) -> Result<T, BackupError> {
        self.result.recv().unwrap_or_else(|_| Err(panicked()))
    }

    /// The result; None if the call has not ended after this time.
    pub fn wait_at_most(&self, time: Duration) -> Option<Result<T, BackupError>> {
        match self.result.recv_timeout(time) {
            Ok(result) => Some(result),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => Some(Err(panicked())),
        }
    }
}

fn panicked() -> BackupError {
    BackupError::failed("a thread of the job has panicked")
}

impl Waiting {
    pub fn new() -> Result<Waiting, BackupError> {
        Ok(Waiting(tokio::runtime::Builder::new_current_thread().enable_time().build()?))
    }

    pub fn until<T>(&self, answer: impl Future<Output = T>) -> T {
        // With `dyn`, the runtime's loop is compiled once, and not for each caller's future.
        let mut result = None;
        self.0.block_on(pin!(async { result = Some(answer.await) }) as Pin<&mut dyn Future<Output = ()>>);
        result.unwrap_or_else(|| unreachable!("`block_on` returns after the future"))
    }
}

/// The result of a blocking call, for a caller that must not block.
pub(crate) async fn unblocked<T: Send + 'static>(
    call: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    let (reply, result) = Reply::pair();
    let started = Pool::new(1).start(move || {
        reply.send(call());
        Ok(())
    });
    result
        .await
        .unwrap_or_else(|_| Err(started.wait_at_most(Duration::ZERO).and_then(Result::err).unwrap_or_else(panicked)))
}

/// The results of `call` for each item, in order, with up to `width` calls in flight.
pub(crate) fn in_parallel<I: Send + 'static, T: Send + 'static>(
    items: impl IntoIterator<Item = I>,
    width: usize,
    call: impl Fn(I) -> Result<T, BackupError> + Clone + Send + 'static,
) -> impl Iterator<Item = Result<T, BackupError>> {
    let (pool, mut items, mut in_flight) = (Pool::new(width), items.into_iter(), VecDeque::new());
    std::iter::from_fn(move || {
        for item in items.by_ref().take(width - in_flight.len()) {
            let call = call.clone();
            in_flight.push_back(pool.start(move || call(item)));
        }
        in_flight.pop_front().map(Call::wait)
    })
}
