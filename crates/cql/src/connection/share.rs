//! The memory that the messages of one client may take, over all its connections.

use super::limits::{
    ANSWER_BYTES_MAX, ANSWER_BYTES_PER_CLIENT, REQUEST_BYTES_PER_CLIENT, SMALL_BYTES, UNCOUNTED_BYTES,
};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The memory for the messages of all clients.
pub struct AnswerMemory {
    /// Bytes of large answers.
    answers: Budget,
    /// Bytes of large requests. These wait for their permits, so other messages would find none in the same budget.
    requests: Budget,
    /// Bytes of the messages that are not large.
    buffers: Budget,
}

#[derive(Clone)]
pub struct Budget {
    pub left: Arc<Semaphore>,
    bytes_max: usize,
}

impl AnswerMemory {
    pub fn new() -> Self {
        Self::within(Semaphore::MAX_PERMITS)
    }

    /// The memory of a node with so many bytes for large answers, for large requests, and for other messages.
    pub fn within(bytes: usize) -> Self {
        AnswerMemory {
            answers: Budget::new(bytes.min(ANSWER_BYTES_MAX)),
            requests: Budget::new(bytes),
            buffers: Budget::new(bytes),
        }
    }
}

impl Budget {
    fn new(bytes: usize) -> Self {
        let bytes_max = bytes.min(Semaphore::MAX_PERMITS);
        Budget { left: Arc::new(Semaphore::new(bytes_max)), bytes_max }
    }

    /// The permits for a message. One that is larger than the whole budget goes alone.
    pub fn permits(&self, bytes: usize) -> u32 {
        permits(bytes.min(self.bytes_max))
    }

    fn take(&self, permits: u32) -> Result<OwnedSemaphorePermit, NoMemory> {
        self.left.clone().try_acquire_many_owned(permits).map_err(|_| NoMemory)
    }
}

pub struct Share {
    pub requests: Budget,
    pub requests_of_all: Budget,
    answers: Budget,
    answers_of_all: Budget,
    buffers: Budget,
    buffers_of_all: Budget,
}

/// Memory that a message holds until it is sent or answered.
pub struct AnswerPermit {
    _of_client: OwnedSemaphorePermit,
    _of_all: OwnedSemaphorePermit,
}

impl Share {
    pub fn new(all: &AnswerMemory) -> Self {
        let (answers, buffers) = (all.answers.bytes_max / 2, all.buffers.bytes_max / 2);
        Self::with(all, REQUEST_BYTES_PER_CLIENT.min(buffers), answers.min(ANSWER_BYTES_PER_CLIENT), buffers)
    }

    /// The share of a proxy, behind which there are many clients.
    pub fn of_many(all: &AnswerMemory) -> Self {
        Self::with(all, all.buffers.bytes_max, all.answers.bytes_max, all.buffers.bytes_max)
    }

    fn with(all: &AnswerMemory, request_bytes: usize, answer_bytes: usize, buffer_bytes: usize) -> Self {
        Share {
            requests: Budget::new(request_bytes),
            requests_of_all: all.requests.clone(),
            answers: Budget::new(answer_bytes),
            answers_of_all: all.answers.clone(),
            buffers: Budget::new(buffer_bytes),
            buffers_of_all: all.buffers.clone(),
        }
    }

    /// Memory for an answer: `Ok(None)` for a small one, which needs no permit, and an error if there is none left. An
    /// answer larger than the whole share is sent alone.
    pub fn take_for_answer(&self, bytes: usize) -> Result<Option<AnswerPermit>, NoMemory> {
        if bytes <= SMALL_BYTES {
            return self.take_buffer(bytes);
        }
        Self::take(&self.answers, &self.answers_of_all, bytes.min(ANSWER_BYTES_PER_CLIENT)).map(Some)
    }

    /// As `take_for_answer`, for any message that is not large.
    pub fn take_buffer(&self, bytes: usize) -> Result<Option<AnswerPermit>, NoMemory> {
        (bytes > UNCOUNTED_BYTES).then(|| Self::take(&self.buffers, &self.buffers_of_all, bytes)).transpose()
    }

    /// Whether half of the client's buffers are taken. The rest is for its answers and its idle connections.
    pub fn is_short(&self) -> bool {
        self.buffers.left.available_permits() < self.buffers.bytes_max / 2
    }

    /// Memory for the growth of a request from `held` bytes when it is decompressed.
    pub fn take_for_request(&self, bytes: usize, held: usize) -> Result<Option<AnswerPermit>, NoMemory> {
        let growth = bytes.min(self.requests.bytes_max).saturating_sub(held);
        (growth > 0).then(|| Self::take(&self.requests, &self.requests_of_all, growth)).transpose()
    }

    fn take(of_client: &Budget, of_all: &Budget, bytes: usize) -> Result<AnswerPermit, NoMemory> {
        let permits = of_client.permits(bytes);
        Ok(AnswerPermit { _of_client: of_client.take(permits)?, _of_all: of_all.take(permits)? })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoMemory;

/// A message has far less than 4 GiB.
fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_share_the_buffers_of_a_node_and_none_takes_more_than_half() {
        let all = AnswerMemory::within(1 << 20);
        let fill =
            |share: &Share, bytes| -> Vec<_> { (0..99).map_while(|_| share.take_for_answer(bytes).ok()).collect() };
        for (bytes, fitting) in [(SMALL_BYTES, 8), (2 * SMALL_BYTES, 4), (16 << 20, 1)] {
            let held = [(); 3].map(|()| fill(&Share::new(&all), bytes));
            assert_eq!(held.each_ref().map(Vec::len), [fitting, fitting, 0]);
            assert_eq!(fill(&Share::new(&all), UNCOUNTED_BYTES).len(), 99);
        }
    }
}
