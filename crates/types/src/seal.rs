//! A table's seal: the horizons that decide which tombstones may be dropped (`docs/mechanism/seal.md`).

use crate::{ByToken, Dot, TableId, Timestamp, TokenSet, TokenSpan};
use serde::{Deserialize, Serialize};

/// The line that one round draws through a table's history. Data is *below* the line if its epoch is less than `epoch`;
/// a value or tombstone without an epoch, if its timestamp is at most `date`. Later rounds have higher horizons.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Horizon {
    /// Number of the round, 1 to `Dot::EPOCH_MAX`.
    pub epoch: u32,
    pub date: Timestamp,
}

impl Horizon {
    /// Whether all data below `other` is below this horizon too.
    pub fn covers(self, other: Horizon) -> bool {
        other.epoch <= self.epoch && other.date <= self.date
    }
}

/// The latest round that reached each phase. Invariant: `sealed` ≤ `fenced` ≤ `opened`, and none of them ever falls.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seal {
    /// Coordinators date their writes above this horizon.
    pub opened: Option<Horizon>,
    /// Replicas take no client's write and no hint below this horizon.
    pub fenced: Option<Horizon>,
    /// All owners hold the same below this horizon, so tombstones there may be dropped.
    pub sealed: Option<Horizon>,
    /// Time at which an operator last accepted a loss. Owners may differ below a seal whose round began before.
    pub given_up: Option<Timestamp>,
}

/// The version of a table's seal that a node knew when it began a read. The version rises with each fence and seal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct SealVersion(pub u32);

/// A horizon for each token that has one.
pub type Horizons = ByToken<Option<Horizon>>;

/// Tables of which a round covers the same tokens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TableRanges {
    pub tables: Vec<TableId>,
    pub tokens: TokenSet,
}

impl TableRanges {
    pub fn whole(tables: Vec<TableId>) -> TableRanges {
        TableRanges { tables, tokens: TokenSet::all() }
    }
}

impl Horizons {
    /// The lowest epoch and the earliest date at these tokens; None if one of them has no horizon.
    pub fn lowest(&self, tokens: TokenSpan) -> Option<Horizon> {
        let lower = |a: Horizon, b: Horizon| Horizon { epoch: a.epoch.min(b.epoch), date: a.date.min(b.date) };
        self.over(tokens).map(|(_, it)| *it).reduce(|a, b| Some(lower(a?, b?)))?
    }

    /// The highest epoch and the latest date at these tokens.
    pub fn highest(&self, tokens: TokenSpan) -> Option<Horizon> {
        let higher = |a: Horizon, b: Horizon| Horizon { epoch: a.epoch.max(b.epoch), date: a.date.max(b.date) };
        self.over(tokens).filter_map(|(_, it)| *it).reduce(higher)
    }
}

impl Seal {
    /// The epoch of new dots; 0 before the first round.
    pub fn epoch(&self) -> u32 {
        self.opened.map_or(0, |opened| opened.epoch)
    }

    pub fn version(&self) -> SealVersion {
        let epoch = |horizon: Option<Horizon>| horizon.map_or(0, |horizon| horizon.epoch);
        SealVersion(epoch(self.fenced) + epoch(self.sealed))
    }

    /// The horizon of the next round, dated no earlier than the last. None once the epochs are used up.
    pub fn next_horizon(&self, date: Timestamp) -> Option<Horizon> {
        let date = self.opened.map_or(date, |opened| date.max(opened.date));
        (self.epoch() < Dot::EPOCH_MAX).then(|| Horizon { epoch: self.epoch() + 1, date })
    }

    /// The horizon below which all whole owners are known to hold the same.
    pub fn agreed(&self) -> Option<Horizon> {
        self.sealed.filter(|sealed| Some(sealed.date) > self.given_up)
    }

    pub fn join(&mut self, other: Seal) {
        self.given_up = self.given_up.max(other.given_up);
        self.sealed = self.sealed.max(other.sealed);
        self.fenced = self.fenced.max(other.fenced).max(self.sealed);
        self.opened = self.opened.max(other.opened).max(self.fenced);
    }

    /// The seal that holds for the tokens of both: the lower horizon of each phase, and the later loss.
    #[must_use]
    pub fn meet(self, other: Seal) -> Seal {
        Seal {
            opened: self.opened.min(other.opened),
            fenced: self.fenced.min(other.fenced),
            sealed: self.sealed.min(other.sealed),
            given_up: self.given_up.max(other.given_up),
        }
    }

    /// Whether the invariant holds, for a seal that was read from a disk or a peer.
    pub fn is_valid(&self) -> bool {
        self.sealed <= self.fenced && self.fenced <= self.opened && self.epoch() <= Dot::EPOCH_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    #[test]
    fn a_later_phase_implies_the_earlier_ones_and_raises_the_version() {
        let mut seal = Seal::default();
        let first = seal.next_horizon(at(10));
        seal.join(Seal { opened: first, ..Seal::default() });
        assert_eq!((seal.epoch(), seal.version()), (1, SealVersion(0)));
        seal.join(Seal { sealed: first, ..Seal::default() });
        assert_eq!(seal, Seal { opened: first, fenced: first, sealed: first, given_up: None });
        assert_eq!(seal.version(), SealVersion(2));
    }

    #[test]
    fn a_clock_that_went_back_does_not_lower_the_horizon() {
        let seal = Seal { opened: Some(Horizon { epoch: 4, date: at(10) }), ..Seal::default() };
        assert_eq!(seal.next_horizon(at(7)), Some(Horizon { epoch: 5, date: at(10) }));
        let last = Seal { opened: Some(Horizon { epoch: Dot::EPOCH_MAX, date: at(10) }), ..Seal::default() };
        assert_eq!(last.next_horizon(at(11)), None);
    }
}
