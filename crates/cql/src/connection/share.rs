//! The memory that the messages of one client may take, over all its connections.

use super::limits::{
    ANSWER_BYTES_MAX, ANSWER_BYTES_PER_CLIENT, REQUEST_BYTES_PER_CLIENT, SMALL_BYTES, UNCOUNTED_BYTES,
};
use kula_actor::Budget;
use tokio::sync::OwnedSemaphorePermit;

/// The memory for the messages of all clients.
pub struct MessageMemory {
    /// Bytes of large answers.
    answers: Budget,
    /// Bytes of large requests. These wait for their permits, so other messages would find none in the same budget.
    requests: Budget,
    /// Bytes of the messages that are not large.
    buffers: Budget,
}

impl MessageMemory {
    /// The memory of a node with so many bytes for large answers, for large requests, and for other messages.
    pub fn within(bytes: usize) -> Self {
        MessageMemory {
            answers: Budget::new(bytes.min(ANSWER_BYTES_MAX)),
            requests: Budget::new(bytes),
            buffers: Budget::new(bytes),
        }
    }
}

pub struct Share {
    requests: Part,
    answers: Part,
    buffers: Part,
}

/// A client's part of one of the node's budgets.
struct Part {
    own: Budget,
    of_all: Budget,
}

/// Memory that a message holds until it is sent or answered.
pub struct Permit {
    own: OwnedSemaphorePermit,
    _of_all: OwnedSemaphorePermit,
}

impl Share {
    pub fn new(all: &MessageMemory) -> Self {
        let half = |of_all: &Budget, bytes_max: usize| Part::new(of_all, bytes_max.min(of_all.bytes_max() / 2));
        Share {
            requests: half(&all.requests, REQUEST_BYTES_PER_CLIENT),
            answers: half(&all.answers, ANSWER_BYTES_PER_CLIENT),
            buffers: half(&all.buffers, usize::MAX),
        }
    }

    /// The share of a proxy, behind which there are many clients.
    pub fn of_many(all: &MessageMemory) -> Self {
        let whole = |of_all: &Budget| Part::new(of_all, of_all.bytes_max());
        Share { requests: whole(&all.requests), answers: whole(&all.answers), buffers: whole(&all.buffers) }
    }

    /// Memory for an answer: `Ok(None)` for a small one, which needs no permit, and an error if there is none left. An
    /// answer larger than the whole share is sent alone.
    pub fn take_for_answer(&self, bytes: usize) -> Result<Option<Permit>, NoMemory> {
        if bytes <= SMALL_BYTES {
            return self.take_buffer(bytes);
        }
        self.answers.take(bytes.min(ANSWER_BYTES_PER_CLIENT)).map(Some)
    }

    /// As `take_for_answer`, for any message that is not large.
    pub fn take_buffer(&self, bytes: usize) -> Result<Option<Permit>, NoMemory> {
        (bytes > UNCOUNTED_BYTES).then(|| self.buffers.take(bytes)).transpose()
    }

    /// Whether half of the client's buffers are taken. The rest is for its answers and its idle connections.
    pub fn is_short(&self) -> bool {
        self.buffers.own.held() > self.buffers.own.bytes_max() / 2
    }

    /// Waits for the memory of a large request.
    pub fn wait_for_request(&self, bytes: usize) -> impl Future<Output = Permit> + use<> {
        let (own, of_all) = (self.requests.own.clone(), self.requests.of_all.clone());
        async move {
            let own = own.wait(bytes).await;
            Permit { _of_all: of_all.wait(own.num_permits()).await, own }
        }
    }

    /// Memory for the growth of a request beyond what it has `held`, when it is decompressed.
    pub fn take_for_request(&self, bytes: usize, held: Option<&Permit>) -> Result<Option<Permit>, NoMemory> {
        let held = held.map_or(0, |permit| permit.own.num_permits());
        let growth = bytes.min(self.requests.own.bytes_max()).saturating_sub(held);
        (growth > 0).then(|| self.requests.take(growth)).transpose()
    }
}

impl Part {
    fn new(of_all: &Budget, bytes: usize) -> Self {
        Part { own: Budget::new(bytes), of_all: of_all.clone() }
    }

    fn take(&self, bytes: usize) -> Result<Permit, NoMemory> {
        let own = self.own.take(bytes).ok_or(NoMemory)?;
        Ok(Permit { _of_all: self.of_all.take(own.num_permits()).ok_or(NoMemory)?, own })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoMemory;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_share_the_buffers_of_a_node_and_none_takes_more_than_half() {
        let all = MessageMemory::within(1 << 20);
        let fill =
            |share: &Share, bytes| -> Vec<_> { (0..99).map_while(|_| share.take_for_answer(bytes).ok()).collect() };
        for (bytes, fitting) in [(SMALL_BYTES, 8), (2 * SMALL_BYTES, 4), (16 << 20, 1)] {
            let held = [(); 3].map(|()| fill(&Share::new(&all), bytes));
            assert_eq!(held.each_ref().map(Vec::len), [fitting, fitting, 0]);
            assert_eq!(fill(&Share::new(&all), UNCOUNTED_BYTES).len(), 99);
        }
    }
}
