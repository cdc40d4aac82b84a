//! Bounds the expensive requests of each client, so that a client that sends many of them delays only itself.
//!
//! Small requests need a bound only where they are pipelined: HTTP has one under way on each connection. One batch, one
//! page of a scan or one large value costs as much as hundreds of small requests, so a client may have only few of
//! these under way.

use crate::{
    limits,
    problem::{Applied, Problem},
    translate,
};
use kula_actor::Budget;
use kula_clock::Clock;
use kula_types::{Load, Mono, Overload, limits::VALUE_BYTES_MAX};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// Name of the share in a problem, in place of a full mailbox.
const PATH: &str = "http/client";
const BODIES_PATH: &str = "http/bodies";

pub struct Share {
    pipelined: Semaphore,
    bulk: Semaphore,
    upload_bytes: Semaphore,
    write_bytes: Semaphore,
    answer_bytes: Budget,
    /// Bytes of the large request bodies of all clients.
    bodies: Budget,
}

/// The memory of a large request body, which is returned on drop.
pub struct BodyMemory<'a> {
    of_client: Option<SemaphorePermit<'a>>,
    of_all: OwnedSemaphorePermit,
}

impl BodyMemory<'_> {
    /// Returns the memory that a body without a length did not need.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        drop(self.of_client.as_mut().and_then(|permit| permit.split(permit.num_permits().saturating_sub(bytes))));
        drop(self.of_all.split(self.of_all.num_permits().saturating_sub(bytes)));
    }
}

impl Share {
    #[cfg(test)]
    pub(crate) fn new() -> Self {
        Share::within(&Budget::new(usize::MAX))
    }

    /// A share with at most half of the node's `bodies`, and as many bytes for responses.
    pub(crate) fn within(bodies: &Budget) -> Self {
        let half = bodies.bytes_max() / 2;
        Share {
            pipelined: Semaphore::new(limits::PIPELINED_PER_CLIENT),
            bulk: Semaphore::new(limits::BULK_PER_CLIENT),
            upload_bytes: Semaphore::new(half.clamp(VALUE_BYTES_MAX, limits::UPLOAD_BYTES_PER_CLIENT)),
            write_bytes: Semaphore::new(limits::WRITE_BYTES_PER_CLIENT as usize),
            answer_bytes: Budget::new(half.min(limits::ANSWERS_BYTES_PER_CLIENT as usize)),
            bodies: bodies.clone(),
        }
    }

    /// The share behind a proxy, where many clients have one address.
    pub fn unbounded() -> Self {
        Share::of_many(&Budget::new(usize::MAX))
    }

    /// As `unbounded`, within the node's `bodies`.
    pub(crate) fn of_many(bodies: &Budget) -> Self {
        let all = || Semaphore::new(Semaphore::MAX_PERMITS);
        let (answer_bytes, bodies) = (Budget::new(usize::MAX), bodies.clone());
        Share { pipelined: all(), bulk: all(), upload_bytes: all(), write_bytes: all(), answer_bytes, bodies }
    }

    /// Waits until a further request of the binary protocol may go to the coordinators.
    pub async fn pipelined(&self, clock: &dyn Clock, deadline: Mono) -> Result<SemaphorePermit<'_>, Problem> {
        match self.pipelined.try_acquire() {
            Ok(permit) => Ok(permit),
            // The box keeps the timer out of the state of every request.
            Err(_) => Box::pin(within(clock, deadline, self.pipelined.acquire())).await,
        }
    }

    /// Waits until the client may start a further batch or page.
    pub async fn bulk(&self, clock: &dyn Clock, deadline: Mono) -> Result<SemaphorePermit<'_>, Problem> {
        within(clock, deadline, self.bulk.acquire()).await
    }

    /// Waits until a value of this length may be received, because it takes memory until it is written. Small values,
    /// and values that will be refused for their length, do not wait. The wait may last as long as another upload.
    pub async fn upload(
        &self,
        announced: Option<u64>,
        clock: &dyn Clock,
    ) -> Result<Option<SemaphorePermit<'_>>, Problem> {
        let is_large = |bytes: &usize| (limits::SMALL_WRITE_BYTES + 1..=VALUE_BYTES_MAX).contains(bytes);
        let bytes = announced.and_then(|bytes| usize::try_from(bytes).ok()).filter(is_large);
        let Some(bytes) = bytes.and_then(|bytes| u32::try_from(bytes).ok()) else { return Ok(None) };
        let deadline = clock.mono().after(limits::BODY_TIME_MAX);
        within(clock, deadline, self.upload_bytes.acquire_many(bytes)).await.map(Some)
    }

    /// As `upload`, and until the node has room for the body too. A batch counts at most as the largest value.
    pub(crate) async fn body(&self, bytes: usize, clock: &dyn Clock) -> Result<BodyMemory<'_>, Problem> {
        let (deadline, bytes) = (clock.mono().after(limits::BODY_TIME_MAX), bytes.min(VALUE_BYTES_MAX));
        let of_client = self.upload(Some(bytes as u64), clock).await?;
        let of_all = tokio::time::timeout(deadline.since(clock.mono()), self.bodies.clone().wait(bytes)).await;
        let of_all = of_all.map_err(|_| translate::overloaded(&self.bodies.overload(BODIES_PATH), Applied::No))?;
        Ok(BodyMemory { of_client, of_all })
    }

    /// Waits until a write of this size may go to the coordinators. Small writes do not wait.
    pub async fn write(
        &self,
        bytes: usize,
        clock: &dyn Clock,
        deadline: Mono,
    ) -> Result<Option<SemaphorePermit<'_>>, Problem> {
        if bytes <= limits::SMALL_WRITE_BYTES {
            return Ok(None);
        }
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(limits::WRITE_BYTES_PER_CLIENT);
        within(clock, deadline, self.write_bytes.acquire_many(bytes)).await.map(Some)
    }

    /// Bytes of values that one batch may gather. Its response needs several copies of them.
    pub(crate) fn batch_answer_bytes(&self) -> usize {
        (self.bodies.bytes_max() / 2).min(limits::BATCH_ANSWER_BYTES_MAX)
    }

    /// The part of a response that counts in the node's budget.
    pub(crate) fn counted(&self, bytes: usize) -> usize {
        bytes.min(self.answer_bytes.bytes_max())
    }

    /// Takes the permit for a large response, which holds it until it is sent.
    pub fn answer(&self, bytes: u32) -> Result<OwnedSemaphorePermit, Overload> {
        let bytes = bytes.min(limits::ANSWERS_BYTES_PER_CLIENT) as usize;
        self.answer_bytes.take(bytes).ok_or_else(|| self.answer_bytes.overload(PATH))
    }
}

async fn within<T>(
    clock: &dyn Clock,
    deadline: Mono,
    turn: impl Future<Output = Result<T, AcquireError>>,
) -> Result<T, Problem> {
    match tokio::time::timeout(deadline.since(clock.mono()), turn).await {
        Ok(Ok(permit)) => Ok(permit),
        // These semaphores are never closed, so the time has run out.
        Ok(Err(_)) | Err(_) => {
            Err(translate::overloaded(&Overload { what: PATH.into(), load: Load::Late }, Applied::No))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use kula_clock::SystemClock;
    use std::time::Duration;

    #[test]
    fn a_batch_gathers_less_on_a_small_node() {
        let bytes = [20 << 20, usize::MAX].map(|bytes| Share::of_many(&Budget::new(bytes)).batch_answer_bytes());
        assert_eq!(bytes, [10 << 20, limits::BATCH_ANSWER_BYTES_MAX]);
    }

    // Promise: P24
    #[actix_rt::test]
    async fn a_clients_batches_wait_for_each_other_until_their_deadline() {
        let clock = SystemClock::new();
        let soon = || clock.mono().after(Duration::from_millis(20));
        let (share, other) = (Share::new(), Share::new());
        let mut turns = Vec::new();
        for _ in 0..limits::BULK_PER_CLIENT {
            turns.push(share.bulk(&clock, soon()).await.unwrap());
        }
        let late = share.bulk(&clock, soon()).await.unwrap_err();
        assert_eq!((late.code.code, late.applied), ("K0303", Applied::No));
        assert!(other.bulk(&clock, soon()).await.is_ok() && Share::unbounded().bulk(&clock, soon()).await.is_ok());
        turns.pop();
        assert!(share.bulk(&clock, soon()).await.is_ok());
    }

    // Promise: P24
    #[actix_rt::test]
    async fn a_clients_large_values_take_a_bounded_part_of_the_memory() {
        let (clock, share) = (SystemClock::new(), Share::new());
        let largest = Some(VALUE_BYTES_MAX as u64);
        let mut held = Vec::new();
        for _ in 0..limits::UPLOAD_BYTES_PER_CLIENT / VALUE_BYTES_MAX {
            held.push(share.upload(largest, &clock).await.unwrap());
        }
        assert!(share.upload(largest, &clock).now_or_never().is_none(), "it waits");
        for at_once in [None, Some(1), largest.map(|bytes| bytes + 1)] {
            assert!(matches!(share.upload(at_once, &clock).now_or_never(), Some(Ok(None))));
        }
        held.pop();
        assert!(share.upload(largest, &clock).await.is_ok());
    }

    #[actix_rt::test]
    async fn a_clients_pipelines_share_one_bound() {
        let (clock, share) = (SystemClock::new(), Share::new());
        let take = || share.pipelined(&clock, clock.mono().after(Duration::from_millis(20)));
        let mut held = futures::future::try_join_all((0..limits::PIPELINED_PER_CLIENT).map(|_| take())).await.unwrap();
        assert_eq!(take().await.unwrap_err().applied, Applied::No);
        held.pop();
        assert!(take().await.is_ok());
    }

    #[actix_rt::test]
    async fn the_largest_write_goes_alone_and_small_ones_pass_it() {
        let (clock, share) = (SystemClock::new(), Share::new());
        let soon = || clock.mono().after(Duration::from_millis(20));
        let largest = share.write(usize::MAX, &clock, soon()).await.unwrap();
        assert!(share.write(limits::SMALL_WRITE_BYTES + 1, &clock, soon()).await.is_err());
        assert!(share.write(limits::SMALL_WRITE_BYTES, &clock, soon()).await.is_ok());
        drop(largest);
        assert!(share.write(limits::SMALL_WRITE_BYTES + 1, &clock, soon()).await.is_ok());
    }
}
