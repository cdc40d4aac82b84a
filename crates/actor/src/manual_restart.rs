//! The restart of one actor by an operator.
//!
//! The order goes to the actor's runner and not to its supervisor, because it is no failure: it restarts no sibling,
//! and no number of such restarts ends the node.

use crate::{
    child::{OnPanic, Order, Orders},
    reply::Reply,
    stats::Stats,
};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc::WeakUnboundedSender};

/// The reason why an actor was not restarted. The text continues a sentence that begins with the actor's path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestartError {
    #[error("owns data, so it is restarted only with its node")]
    OwnsData,
    #[error("serves one connection, and cannot be made again")]
    ServesOneConnection,
    #[error("is not running now, or is being restarted already")]
    NotRunning,
}

/// The way from the registry to an actor's runner.
pub(crate) struct Restarter {
    on_panic: OnPanic,
    /// The sender is weak, because a runner must end when its supervisor drops the channel.
    orders: WeakUnboundedSender<Order>,
    /// One permit, so that orders cannot pile up for an actor that hangs.
    pending: Arc<Semaphore>,
}

/// `done` is answered once the new actor has been started, and dropped if none was.
pub(crate) struct RestartOrder {
    pub done: Reply<()>,
    _permit: OwnedSemaphorePermit,
}

impl Restarter {
    pub fn new(on_panic: OnPanic, orders: &Orders) -> Self {
        Restarter { on_panic, orders: orders.downgrade(), pending: Arc::new(Semaphore::new(1)) }
    }
}

impl Stats {
    /// Stops the actor between two messages, with its stop hooks, and starts a new one behind the same mailbox. Waits as
    /// long as the current handler runs; the restart still happens if the caller stops waiting.
    pub async fn restart(&self) -> Result<(), RestartError> {
        let restarter = self.restarter.get().ok_or(RestartError::NotRunning)?;
        match restarter.on_panic {
            OnPanic::Fence => return Err(RestartError::OwnsData),
            OnPanic::End => return Err(RestartError::ServesOneConnection),
            OnPanic::Restart => {}
        }
        let permit = Arc::clone(&restarter.pending).try_acquire_owned().map_err(|_| RestartError::NotRunning)?;
        let (done, started) = Reply::pair();
        let order = Order::Restart(RestartOrder { done, _permit: permit });
        restarter.orders.upgrade().and_then(|orders| orders.send(order).ok()).ok_or(RestartError::NotRunning)?;
        started.await.map_err(|_| RestartError::NotRunning)
    }
}
