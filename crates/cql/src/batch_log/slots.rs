//! Keys of the log, which a process uses again and again.

use crate::limits::BATCH_CLEAR_AFTER;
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
    /// The leftovers in slots that are no longer used.
    stranded: Vec<Leftover>,
}

/// A key of the log, for one batch at a time.
#[derive(Debug, PartialEq, Eq)]
pub struct Slot {
    key: PartitionKey,
    /// Date of the batch that uses it, later than those of all before it.
    date: Timestamp,
    /// Whether the batch leaves its record to the next one, which is expected soon.
    pub(super) is_busy: bool,
    /// Date of a finished batch whose record is not cleared yet.
    pub(super) finished: Option<Timestamp>,
    /// Whether that batch has met a truncate or a drop, whose snapshots may have only some of its parts and need its record.
    pub is_awaited: bool,
}

/// The record of a finished batch, which no later batch has cleared.
#[derive(Debug)]
pub struct Leftover {
    /// The slot, with the record's date.
    pub(super) slot: Slot,
    /// False if the slot may also have a later record.
    pub(super) is_reusable: bool,
}

impl Slots {
    /// `process` are random bits.
    pub fn new(process: u128) -> Slots {
        Slots { process, made: 0, free: Vec::new(), stranded: Vec::new() }
    }

    /// A slot for a batch at `now`. There is one slot for each concurrent batch, so the bound on requests bounds the
    /// slots.
    pub fn take(&mut self, now: Timestamp) -> Slot {
        match self.free.pop() {
            Some(last) => Slot {
                date: now.max(last.date.next()),
                is_busy: now < last.date.saturating_add(BATCH_CLEAR_AFTER),
                ..last
            },
            None => {
                self.made += 1;
                Slot::new(self.key(self.made), now)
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
                Slot::new(self.key(number), now)
            }
            // Rounds may not see a record without a quorum, so it must not outlast its batch.
            None => Slot { is_busy: false, ..self.take(now) },
        }
    }

    fn key(&self, number: u32) -> PartitionKey {
        PartitionKey([&self.process.to_be_bytes()[..], &number.to_be_bytes()].concat().into())
    }

    /// Takes back a slot whose batch is finished, or never began.
    pub fn give_back(&mut self, slot: Slot) {
        self.free.push(slot);
    }

    /// Notes the leftover of a slot whose next batch has failed.
    pub fn strand(&mut self, leftover: Leftover) {
        self.stranded.push(leftover);
    }

    /// Removes all leftovers with their slots.
    pub fn take_leftovers(&mut self) -> Vec<Leftover> {
        let free = self.free.extract_if(.., |slot| slot.finished.is_some()).filter_map(|slot| slot.leftover());
        free.map(|leftover| Leftover { is_reusable: true, ..leftover }).chain(self.stranded.drain(..)).collect()
    }

    /// Takes back the slots of leftovers. They are used last, because a batch saves a write only in a slot with a record.
    pub fn give_back_cleared(&mut self, cleared: impl IntoIterator<Item = Slot>) {
        self.free.splice(..0, cleared);
    }
}

impl Slot {
    fn new(key: PartitionKey, date: Timestamp) -> Slot {
        Slot { key, date, is_busy: false, finished: None, is_awaited: false }
    }

    /// The record that must be cleared if no batch stores another one here.
    pub fn leftover(&self) -> Option<Leftover> {
        self.finished.map(|date| Leftover { slot: Slot::new(self.key.clone(), date), is_reusable: false })
    }

    pub fn key(&self) -> &PartitionKey {
        &self.key
    }

    /// The date of the batch.
    pub fn date(&self) -> Timestamp {
        self.date
    }
}
