//! The bound on the requests that an actor holds, and on their bytes.

use crate::limits::{HELD_BYTES_MAX, HELD_MAX};
use kula_types::Overload;
use kula_wire::verbs::paxos::Refusal;
use std::{cell::Cell, rc::Rc};

#[derive(Default)]
pub struct Budget {
    count: Cell<usize>,
    bytes: Cell<usize>,
}

/// One request's part of a budget, until it is dropped.
pub struct Share {
    budget: Rc<Budget>,
    pub bytes: usize,
}

impl Budget {
    pub fn take(self: &Rc<Self>, bytes: usize) -> Result<Share, Overload> {
        let (count, total) = (self.count.get() + 1, self.bytes.get() + bytes);
        if count > HELD_MAX {
            return Err(Overload::count(&"paxos".into(), count, HELD_MAX));
        }
        if total > HELD_BYTES_MAX {
            return Err(Overload::bytes(&"paxos".into(), total, HELD_BYTES_MAX));
        }
        self.count.set(count);
        self.bytes.set(total);
        Ok(Share { budget: self.clone(), bytes })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.budget.count.update(|count| count - 1);
        self.budget.bytes.update(|bytes| bytes - self.bytes);
    }
}

pub fn refusal(overload: &Overload) -> Refusal {
    let (waiting, max) = overload.counts();
    Refusal::Overloaded { waiting, max }
}
