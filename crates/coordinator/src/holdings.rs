//! The memory that a coordinator's open requests hold of the node's account `coordinator`.

use kula_resources::{Account, Grant, Size};

/// Bytes of small requests by which the account is told of a change, so that most requests touch no shared counter.
const STEP_BYTES_MAX: usize = 32 << 10;

pub(crate) struct Holdings {
    /// By `Size`: the bytes of the requests, and the grant that stands for them.
    bytes: [usize; 2],
    grants: [Grant; 2],
    /// The step less one; the step is a power of two.
    step_mask: usize,
}

impl Holdings {
    pub fn new(account: &Account) -> Self {
        let step = (account.bytes_max() / 256).next_power_of_two().min(STEP_BYTES_MAX);
        Holdings {
            bytes: [0; 2],
            grants: [Size::Small, Size::Large].map(|size| account.empty_grant(size)),
            step_mask: step - 1,
        }
    }

    pub fn account(&self) -> &Account {
        self.grants[0].account()
    }

    pub fn add(&mut self, request_bytes: usize) {
        self.bytes[Size::of(request_bytes) as usize] += request_bytes;
    }

    pub fn remove(&mut self, request_bytes: usize) {
        self.bytes[Size::of(request_bytes) as usize] -= request_bytes;
    }

    /// Tells the account, once an event is handled. Until then it counts a request as it was before the event.
    pub fn publish(&mut self) {
        for (grant, bytes) in self.grants.iter_mut().zip([self.bytes[0] & !self.step_mask, self.bytes[1]]) {
            if grant.bytes() != bytes {
                grant.set(bytes);
            }
        }
    }
}
