//! `ActorThread`: the thread of an actor. A simulation runs all actors on one thread.

use actix::prelude::ArbiterHandle;
use std::future::Future;

/// The thread on which an actor runs.
#[derive(Clone, Debug)]
pub enum ActorThread {
    /// On the thread of its supervisor.
    Local,
    /// On the thread of this arbiter.
    Arbiter(ArbiterHandle),
}

impl ActorThread {
    /// Makes a future on the thread and runs it there. False if the thread has ended; `make` is dropped then.
    pub fn spawn<F: Future<Output = ()> + 'static>(&self, make: impl FnOnce() -> F + Send + 'static) -> bool {
        let start = move || drop(tokio::task::spawn_local(make()));
        match self {
            ActorThread::Local => {
                start();
                true
            }
            ActorThread::Arbiter(arbiter) => arbiter.spawn_fn(start),
        }
    }
}
