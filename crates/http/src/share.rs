//! Bounds the expensive requests of each client, so that a client that sends many of them delays only itself.
//!
//! Small requests need a bound only where they are pipelined: HTTP has one under way on each connection. A batch or a large
//! value takes much memory, which turns (`admission`) hardly bound while a client is alone, so it may have only few of them under way.

use crate::{
    limits,
    problem::{Applied, Problem},
    translate,
};
use kula_clock::Clock;
use kula_resources::{ClientMemory, Grant};
use kula_types::{Load, Mono, Overload};
use tokio::sync::{AcquireError, Semaphore, SemaphorePermit};

/// Name of the share in a problem, in place of a full mailbox.
const PATH: &str = "http/client";

pub struct Share {
    pipelined: Semaphore,
    bulk: Semaphore,
    write_bytes: Semaphore,
    memory: ClientMemory,
    /// Bytes of values that one batch may gather. Its response needs several copies of them.
    batch_answer_bytes: usize,
}

impl Share {
    /// The share of one client in the memory of all.
    pub(crate) fn within(of_all: &ClientMemory) -> Self {
        Share {
            pipelined: Semaphore::new(limits::PIPELINED_PER_CLIENT),
            bulk: Semaphore::new(limits::BULK_PER_CLIENT),
            write_bytes: Semaphore::new(limits::WRITE_BYTES_PER_CLIENT as usize),
            memory: of_all.share(PATH),
            ..Share::of_many(of_all)
        }
    }

    /// The share behind a proxy, where many clients have one address.
    pub(crate) fn of_many(of_all: &ClientMemory) -> Self {
        let all = || Semaphore::new(Semaphore::MAX_PERMITS);
        let batch_answer_bytes = (of_all.answers.large_max() / 2).min(limits::BATCH_ANSWER_BYTES_MAX);
        Share { pipelined: all(), bulk: all(), write_bytes: all(), memory: of_all.clone(), batch_answer_bytes }
    }

    /// Waits until a further request of the binary protocol may go to the coordinators.
    pub async fn pipelined(&self, clock: &dyn Clock, deadline: Mono) -> Result<SemaphorePermit<'_>, Problem> {
        match self.pipelined.try_acquire() {
            Ok(permit) => Ok(permit),
            // The box keeps the timer out of the state of every request.
            Err(_) => Box::pin(within(clock, deadline, self.pipelined.acquire())).await,
        }
    }

    /// Waits until the client may start a further batch.
    pub async fn bulk(&self, clock: &dyn Clock, deadline: Mono) -> Result<SemaphorePermit<'_>, Problem> {
        within(clock, deadline, self.bulk.acquire()).await
    }

    /// Waits until a large body may be received, because it takes memory until it is written. The wait may last as long as
    /// another upload.
    pub(crate) async fn body(&self, bytes: usize) -> Result<Grant, Problem> {
        let grant = tokio::time::timeout(limits::BODY_TIME_MAX, self.memory.requests.clone().wait(bytes)).await;
        grant.map_err(|_| translate::overloaded(&self.memory.requests.refuse(), Applied::No))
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

    pub(crate) fn batch_answer_bytes(&self) -> usize {
        self.batch_answer_bytes
    }

    pub fn memory(&self) -> &ClientMemory {
        &self.memory
    }

    /// Takes the memory of a large response, which holds it until it is sent.
    pub fn answer(&self, bytes: usize) -> Result<Grant, Overload> {
        self.memory.answers.take(bytes)
    }
}

/// The memory of a port in a test, with so many bytes for large bodies and for large responses.
#[cfg(test)]
pub(crate) fn port_memory(large_max: usize) -> ClientMemory {
    let memory = kula_resources::Memory::with_each(large_max);
    ClientMemory { requests: memory.http_bodies.clone(), answers: memory.http_answers.clone() }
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
        let bytes = [20 << 20, usize::MAX].map(|bytes| Share::of_many(&port_memory(bytes)).batch_answer_bytes());
        assert_eq!(bytes, [10 << 20, limits::BATCH_ANSWER_BYTES_MAX]);
    }

    // Promise: P24
    #[actix_rt::test]
    async fn a_clients_batches_wait_for_each_other_until_their_deadline() {
        let clock = SystemClock::new();
        let soon = || clock.mono().after(Duration::from_millis(20));
        let (share, other) = (Share::within(&port_memory(usize::MAX)), Share::within(&port_memory(usize::MAX)));
        let mut turns = Vec::new();
        for _ in 0..limits::BULK_PER_CLIENT {
            turns.push(share.bulk(&clock, soon()).await.unwrap());
        }
        let late = share.bulk(&clock, soon()).await.unwrap_err();
        assert_eq!((late.code.code, late.applied), ("K0303", Applied::No));
        assert!(
            other.bulk(&clock, soon()).await.is_ok()
                && Share::of_many(&port_memory(usize::MAX)).bulk(&clock, soon()).await.is_ok()
        );
        turns.pop();
        assert!(share.bulk(&clock, soon()).await.is_ok());
    }

    // Promise: P24
    #[actix_rt::test]
    async fn a_clients_large_values_take_a_bounded_part_of_the_memory() {
        let (share, largest) = (Share::within(&port_memory(usize::MAX)), kula_types::limits::VALUE_BYTES_MAX);
        let mut held = Vec::new();
        for _ in 0..kula_resources::limits::SENDER_BYTES_MAX / largest {
            held.push(share.body(largest).await.unwrap());
        }
        assert!(share.body(largest).now_or_never().is_none(), "it waits");
        held.pop();
        assert!(share.body(largest).await.is_ok());
    }

    #[actix_rt::test]
    async fn a_clients_pipelines_share_one_bound() {
        let (clock, share) = (SystemClock::new(), Share::within(&port_memory(usize::MAX)));
        let take = || share.pipelined(&clock, clock.mono().after(Duration::from_millis(20)));
        let mut held = futures::future::try_join_all((0..limits::PIPELINED_PER_CLIENT).map(|_| take())).await.unwrap();
        assert_eq!(take().await.unwrap_err().applied, Applied::No);
        held.pop();
        assert!(take().await.is_ok());
    }

    #[actix_rt::test]
    async fn the_largest_write_goes_alone_and_small_ones_pass_it() {
        let (clock, share) = (SystemClock::new(), Share::within(&port_memory(usize::MAX)));
        let soon = || clock.mono().after(Duration::from_millis(20));
        let largest = share.write(usize::MAX, &clock, soon()).await.unwrap();
        assert!(share.write(limits::SMALL_WRITE_BYTES + 1, &clock, soon()).await.is_err());
        assert!(share.write(limits::SMALL_WRITE_BYTES, &clock, soon()).await.is_ok());
        drop(largest);
        assert!(share.write(limits::SMALL_WRITE_BYTES + 1, &clock, soon()).await.is_ok());
    }
}
