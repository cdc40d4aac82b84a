//! The data: values and tombstones, the order of their keys, and which of them hides which.

use super::{
    scenario::{Column, Rule, Setup},
    world::World,
};
use crate::cell::Epoch;
use std::{
    fmt,
    ops::{BitAnd, BitOr, Sub},
};

pub(super) const WRITES_MAX: usize = 4;
pub(super) const ENTRIES_MAX: usize = 2 * WRITES_MAX;

/// A set of values and tombstones. Entry `n` is write `n`; entry `WRITES_MAX + n` is the tombstone that healing gives it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Entries(u8);

impl Entries {
    pub(super) const NONE: Entries = Entries(0);

    pub(super) fn of(entry: usize) -> Entries {
        Entries(1 << entry)
    }

    pub(super) fn subsets(write_count: usize) -> impl Iterator<Item = Entries> {
        (0..1 << write_count).map(Entries)
    }

    pub(super) fn is_empty(self) -> bool {
        self == Entries::NONE
    }

    pub(super) fn contains(self, entry: usize) -> bool {
        !(self & Entries::of(entry)).is_empty()
    }

    pub(super) fn iter(mut self) -> impl Iterator<Item = usize> {
        std::iter::from_fn(move || {
            let entry = (!self.is_empty()).then_some(self.0.trailing_zeros() as usize)?;
            self = self - Entries::of(entry);
            Some(entry)
        })
    }

    pub(super) fn flat_map(self, entries_of: impl Fn(usize) -> Entries) -> Entries {
        self.iter().map(entries_of).fold(Entries::NONE, BitOr::bitor)
    }

    pub(super) fn filter(self, is_kept: impl Fn(usize) -> bool) -> Entries {
        self.flat_map(|entry| if is_kept(entry) { Entries::of(entry) } else { Entries::NONE })
    }

    pub(super) fn healing_tombstones(self) -> Entries {
        Entries(self.0 << WRITES_MAX)
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    timestamp: u8,
    /// A delete has the highest id, so it wins against the values of its timestamp.
    id: usize,
    epoch: Epoch,
}

struct Entry {
    key: Key,
    /// `None` for the row's tombstone.
    column: Option<Column>,
    is_tombstone: bool,
}

impl Entry {
    /// A value hides no tombstone, and a cell's tombstone not the row's: each is a maximum of its own.
    fn hides(&self, other: &Entry) -> bool {
        let covers = self.column.is_none() || self.column == other.column;
        let is_same_kind = self.column == other.column && self.is_tombstone == other.is_tombstone;
        if is_same_kind { self.key > other.key } else { covers && self.is_tombstone && self.key >= other.key }
    }
}

impl World {
    fn entry(&self, setup: &Setup, entry: usize) -> Entry {
        let (write, is_healing) = (entry % WRITES_MAX, entry >= WRITES_MAX);
        let plan = setup.scenario.writes[write];
        let is_delete = plan.change.is_delete() || (is_healing && !setup.obeys(Rule::HealWithOwnKey));
        let id = if is_delete { usize::MAX } else { write };
        let key = Key { timestamp: plan.timestamp, id, epoch: self.epochs[write] };
        Entry { key, column: plan.change.column(), is_tombstone: is_delete || is_healing }
    }

    /// Fills `hides` once for each new write, so that a join is a few bit operations.
    pub(super) fn rank_entries(&mut self, setup: &Setup) {
        let all = self.begun | self.values.healing_tombstones();
        for one in all.iter() {
            self.hides[one] = all.filter(|other| self.entry(setup, one).hides(&self.entry(setup, other)));
        }
    }

    pub(super) fn hidden_by(&self, entries: Entries) -> Entries {
        entries.flat_map(|entry| self.hides[entry])
    }

    pub(super) fn join(&self, one: Entries, other: Entries) -> Entries {
        (one | other) - self.hidden_by(one | other)
    }

    pub(super) fn writes_below(&self, round: Epoch) -> Entries {
        self.begun.filter(|write| self.epochs[write] < round)
    }
}

impl BitOr for Entries {
    type Output = Entries;

    fn bitor(self, other: Entries) -> Entries {
        Entries(self.0 | other.0)
    }
}

impl BitAnd for Entries {
    type Output = Entries;

    fn bitand(self, other: Entries) -> Entries {
        Entries(self.0 & other.0)
    }
}

impl Sub for Entries {
    type Output = Entries;

    fn sub(self, other: Entries) -> Entries {
        Entries(self.0 & !other.0)
    }
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let name = |entry| format!("{}{}", if entry < WRITES_MAX { 'w' } else { 'h' }, entry % WRITES_MAX);
        write!(f, "[{}]", self.iter().map(name).collect::<Vec<_>>().join(" "))
    }
}
