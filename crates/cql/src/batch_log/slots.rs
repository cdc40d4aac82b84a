//! Keys of the log, which a process uses again and again.

use kula_types::{PartitionKey, Timestamp};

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
                let key = [&self.process.to_be_bytes()[..], &self.made.to_be_bytes()].concat();
                Slot { key: PartitionKey(key.into()), date: now }
            }
        }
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
