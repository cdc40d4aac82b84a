//! Bytes that messages may hold together, on all threads. A mailbox bounds only their number.

use kula_types::{Load, Overload};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Clones share the bytes. A message that is larger than all of them goes alone.
#[derive(Clone, Debug)]
pub struct Budget {
    left: Arc<Semaphore>,
    bytes_max: usize,
}

impl Budget {
    pub fn new(bytes: usize) -> Self {
        let bytes_max = bytes.min(Semaphore::MAX_PERMITS);
        Budget { left: Arc::new(Semaphore::new(bytes_max)), bytes_max }
    }

    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    pub fn held(&self) -> usize {
        self.bytes_max - self.left.available_permits()
    }

    /// The bytes for a message until the permit is dropped; None if they are not free.
    pub fn take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.left.clone().try_acquire_many_owned(self.permits(bytes)).ok()
    }

    /// As `take`, after those who waited before.
    pub async fn wait(self, bytes: usize) -> OwnedSemaphorePermit {
        let permits = self.permits(bytes);
        self.left.acquire_many_owned(permits).await.unwrap_or_else(|_| unreachable!("the semaphore is never closed"))
    }

    /// The refusal for a message that found no room, under the name `path`.
    pub fn overload(&self, path: &str) -> Overload {
        Overload { what: path.into(), load: Load::Bytes { held: self.held(), max: self.bytes_max } }
    }

    /// A message has far less than 4 GiB.
    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.bytes_max)).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn messages_share_the_bytes_and_a_larger_one_goes_alone() {
        let budget = Budget::new(100);
        let first = budget.take(60);
        assert!(first.is_some() && budget.take(41).is_none() && budget.take(40).is_some());
        assert_eq!(budget.overload("x").load, Load::Bytes { held: 60, max: 100 });
        let mut larger = Box::pin(budget.clone().wait(1_000));
        assert!(larger.as_mut().now_or_never().is_none());
        drop(first);
        assert_eq!(larger.now_or_never().map(|_permit| budget.held()), Some(100));
    }
}
