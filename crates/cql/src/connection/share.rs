//! The memory that the large messages of one client may take, over all its connections.

use super::limits::{ANSWER_BYTES_MAX, ANSWER_BYTES_PER_CLIENT, REQUEST_BYTES_PER_CLIENT, SMALL_BYTES};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The memory of all clients' large answers.
pub struct AnswerMemory(Arc<Semaphore>);

impl AnswerMemory {
    pub fn new() -> Self {
        AnswerMemory(Arc::new(Semaphore::new(ANSWER_BYTES_MAX)))
    }
}

pub struct Share {
    pub requests: Arc<Semaphore>,
    answers: Arc<Semaphore>,
    answers_of_all: Arc<Semaphore>,
}

/// Memory that a large answer holds until it is sent.
pub struct AnswerPermit {
    _of_client: OwnedSemaphorePermit,
    _of_all: OwnedSemaphorePermit,
}

impl Share {
    pub fn new(answers: &AnswerMemory) -> Self {
        Self::with(answers, REQUEST_BYTES_PER_CLIENT, ANSWER_BYTES_PER_CLIENT)
    }

    /// The share of a proxy, behind which there are many clients.
    pub fn of_many(answers: &AnswerMemory) -> Self {
        Self::with(answers, Semaphore::MAX_PERMITS, ANSWER_BYTES_MAX)
    }

    fn with(answers: &AnswerMemory, request_bytes: usize, answer_bytes: usize) -> Self {
        Share {
            requests: Arc::new(Semaphore::new(request_bytes)),
            answers: Arc::new(Semaphore::new(answer_bytes)),
            answers_of_all: answers.0.clone(),
        }
    }

    /// Memory for an answer: `Ok(None)` for a small one, which needs no permit, and an error if there is none left. An
    /// answer larger than the whole share is sent alone.
    pub fn take_for_answer(&self, bytes: usize) -> Result<Option<AnswerPermit>, NoMemory> {
        if bytes <= SMALL_BYTES {
            return Ok(None);
        }
        let permits = permits(bytes.min(ANSWER_BYTES_PER_CLIENT));
        let take = |semaphore: &Arc<Semaphore>| semaphore.clone().try_acquire_many_owned(permits).map_err(|_| NoMemory);
        Ok(Some(AnswerPermit { _of_client: take(&self.answers)?, _of_all: take(&self.answers_of_all)? }))
    }

    /// Memory for the growth of a request when it is decompressed.
    pub fn take_for_request(&self, bytes: usize) -> Result<OwnedSemaphorePermit, NoMemory> {
        self.requests.clone().try_acquire_many_owned(permits(bytes)).map_err(|_| NoMemory)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoMemory;

/// A message has far less than 4 GiB.
pub fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}
