//! The data of the key: the cell of `docs/mechanism/cell.md`, as four sets whose join is their union.

use std::{fmt, ops};

const WRITES_MAX: usize = 4;

/// The number of a round, and so its horizon; 0 before the first. The model has no separate date τ: see `Stamp`.
pub type Epoch = u8;

/// A write's date and its dot in one: the epoch that its coordinator knew, then its place in the scenario.
///
/// A write is below horizon k if its epoch is less than k. Within an epoch the dates follow the scenario's order,
/// whichever write begins first, as they may when clocks differ.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Stamp {
    pub epoch: Epoch,
    pub write: u8,
}

/// A set of stamps; a higher bit is a later date.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Stamps(u16);

impl Stamps {
    pub fn of(stamp: Stamp) -> Stamps {
        Stamps(1 << (usize::from(stamp.epoch) * WRITES_MAX + usize::from(stamp.write)))
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn below(self, horizon: Epoch) -> Stamps {
        Stamps(self.0 & ((1 << (usize::from(horizon) * WRITES_MAX)) - 1))
    }

    fn latest(self) -> Stamps {
        Stamps(self.0.checked_ilog2().map_or(0, |bit| 1 << bit))
    }

    /// The latest stamp, if it is later than all of `other`.
    fn latest_above(self, other: Stamps) -> Stamps {
        if self.latest().0 > other.latest().0 { self.latest() } else { Stamps(0) }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Cell {
    /// Last-writer-wins values.
    pub puts: Stamps,
    /// Each floor hides the puts at or before its date.
    pub floors: Stamps,
    /// Dots of causal puts.
    pub siblings: Stamps,
    /// Dots that a context has named, and those of causal deletes.
    pub dead: Stamps,
}

impl Cell {
    pub fn join(self, other: Cell) -> Cell {
        Cell {
            puts: self.puts | other.puts,
            floors: self.floors | other.floors,
            siblings: self.siblings | other.siblings,
            dead: self.dead | other.dead,
        }
    }

    /// The cell without all that is hidden: what a compaction may do at any time.
    pub fn compacted(self) -> Cell {
        let puts = self.puts.latest_above(self.floors);
        Cell { puts, floors: self.floors.latest(), siblings: self.siblings - self.dead, dead: self.dead }
    }

    /// The values that a reader sees.
    pub fn shown(self) -> Stamps {
        let compacted = self.compacted();
        compacted.puts | compacted.siblings
    }

    /// The values that this cell shows and `other` hides.
    pub fn shown_despite(self, other: Cell) -> Stamps {
        self.shown() - self.join(other).shown()
    }

    /// Whether a causal write at or above the horizon has touched the cell. Such a write names old dots and sets a floor
    /// with an old date, and it may not have reached all owners.
    pub fn has_later_dots(self, horizon: Epoch) -> bool {
        let dots = self.siblings | self.dead;
        dots != dots.below(horizon)
    }

    /// Whether some part could be hidden by a tombstone below the horizon, or is one.
    pub fn reaches_below(self, horizon: Epoch) -> bool {
        let has_old_value = !(self.puts | self.siblings).below(horizon).is_empty();
        let has_old_tombstone = !(self.floors | self.dead).below(horizon).is_empty();
        has_old_value || (has_old_tombstone && !self.has_later_dots(horizon))
    }

    /// The parts that are not below the horizon. Dots stay together.
    pub fn unsealed(self, horizon: Epoch) -> Cell {
        if self.has_later_dots(horizon) {
            return self;
        }
        let (puts, floors) = (self.puts - self.puts.below(horizon), self.floors - self.floors.below(horizon));
        Cell { puts, floors, ..Cell::default() }
    }

    pub fn tombstones_below(self, horizon: Epoch) -> Cell {
        Cell { floors: self.floors.below(horizon), dead: self.dead.below(horizon), ..Cell::default() }
    }

    pub fn without_tombstones(self, tombstones: Cell) -> Cell {
        Cell { floors: self.floors - tombstones.floors, dead: self.dead - tombstones.dead, ..self }
    }

    /// Tombstones for the values below the seal that this cell has and `whole` lacks. Both are compacted.
    pub fn tombstones_for_stale(self, whole: Cell, sealed: Epoch) -> Cell {
        let floors = self.puts.latest_above(whole.puts).below(sealed);
        Cell { floors, dead: (self.siblings - whole.siblings).below(sealed), ..Cell::default() }
    }
}

impl ops::BitOr for Stamps {
    type Output = Stamps;
    fn bitor(self, other: Stamps) -> Stamps {
        Stamps(self.0 | other.0)
    }
}

impl ops::BitAnd for Stamps {
    type Output = Stamps;
    fn bitand(self, other: Stamps) -> Stamps {
        Stamps(self.0 & other.0)
    }
}

impl ops::Sub for Stamps {
    type Output = Stamps;
    fn sub(self, other: Stamps) -> Stamps {
        Stamps(self.0 & !other.0)
    }
}

/// For example `[put 0@0, floor 1@0]`: the number of the write, then its epoch.
impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let kinds = [("put", self.puts), ("floor", self.floors), ("sibling", self.siblings), ("dead", self.dead)];
        let mut parts = Vec::new();
        for (kind, stamps) in kinds {
            let bits = (0..u16::BITS as usize).filter(|bit| stamps.0 & (1 << bit) != 0);
            parts.extend(bits.map(|bit| format!("{kind} {}@{}", bit % WRITES_MAX, bit / WRITES_MAX)));
        }
        write!(f, "[{}]", parts.join(", "))
    }
}
