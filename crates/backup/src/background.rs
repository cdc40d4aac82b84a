//! Blocking calls on threads of their own, so that many requests to a store are in flight.
//!
//! Every such call ends within the store's timeout, or when its task is cancelled. So a dropped handle needs no join.

use crate::BackupError;
use kula_actor::Reply;
use std::{collections::VecDeque, thread};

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
