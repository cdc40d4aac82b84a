//! Keys of the log, which a process uses again and again.

use kula_types::{PartitionKey, Timestamp};

/// New slots that a batch tries. If half of the ranges lack their quorum, one batch in 65,000 finds none.
const TRIES: usize = 16;

/// The slots of one process. `Default` is not offered: two processes with the same id would overwrite each other's
/// records.
#[derive(Debug)]
pub struct Slots {
    process: u128,
    made: u32,
    free: Vec<Slot>,
}

/// A key of the log, for one batch at a time.
#[derive(Debug, PartialEq, Eq)]
pub struct Slot {
    key: PartitionKey,
    /// Date of the batch that uses it, later than those of all before it.
    date: Timestamp,
}

impl Slots {
    /// `process` are random bits.
    pub fn new(process: u128) -> Slots {
        Slots { process, made: 0, free: Vec::new() }
    }

    /// A slot for a batch at `now`. There is one slot for each concurrent batch, so the bound on requests bounds the
    /// slots.
    pub fn take(&mut self, now: Timestamp) -> Slot {
        match self.free.pop() {
            Some(Slot { key, date }) => Slot { key, date: now.max(date.next()) },
            None => {
                self.made += 1;
                Slot { key: self.key(self.made), date: now }
            }
        }
    }

    /// As `take`, preferring a slot whose replicas are up.
    pub fn take_where(&mut self, now: Timestamp, is_served: impl Fn(&PartitionKey) -> bool) -> Slot {
        if let Some(served) = self.free.iter().rposition(|slot| is_served(&slot.key)) {
            let last = self.free.len() - 1;
            self.free.swap(served, last);
            return self.take(now);
        }
        let first = self.made + 1;
        match (first..).take(TRIES).find(|number| is_served(&self.key(*number))) {
            Some(number) => {
                self.made = number;
                Slot { key: self.key(number), date: now }
            }
            None => self.take(now),
        }
    }

    fn key(&self, number: u32) -> PartitionKey {
        PartitionKey([&self.process.to_be_bytes()[..], &number.to_be_bytes()].concat().into())
    }

    /// Takes back a slot whose record was cleared, or was never needed.
    pub fn give_back(&mut self, slot: Slot) {
        self.free.push(slot);
    }
}

impl Slot {
    pub fn key(&self) -> &PartitionKey {
        &self.key
    }

    /// The date of the batch.
    pub fn date(&self) -> Timestamp {
        self.date
    }
}
