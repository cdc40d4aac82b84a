//! The bound on the requests that an actor holds, and on their bytes.

use crate::limits::HELD_MAX;
use kula_resources::{Account, Grant};
use kula_types::Overload;
use kula_wire::verbs::paxos::Refusal;
use std::{cell::Cell, rc::Rc};

pub struct Budget {
    count: Cell<usize>,
    memory: Account,
}

/// One request's part of a budget, until it is dropped.
pub struct Share {
    budget: Rc<Budget>,
    pub memory: Grant,
}

impl Budget {
    pub fn new(memory: &Account) -> Rc<Budget> {
        Rc::new(Budget { count: Cell::new(0), memory: memory.clone() })
    }

    pub fn take(self: &Rc<Self>, bytes: usize) -> Result<Share, Overload> {
        let count = self.count.get() + 1;
        if count > HELD_MAX {
            return Err(Overload::count(&"paxos".into(), count, HELD_MAX));
        }
        let memory = self.memory.take(bytes)?;
        self.count.set(count);
        Ok(Share { budget: self.clone(), memory })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.budget.count.update(|count| count - 1);
    }
}

pub fn refusal(overload: &Overload) -> Refusal {
    let (waiting, max) = overload.counts();
    Refusal::Overloaded { waiting, max }
}
