//! The counts of one node. Pure.

use crate::{Kind, LossesOfNode, LostVersion, TableLosses};
use kula_lattice::Finding;
use kula_storage::{KeyFinding, WritesChecked};
use kula_types::{Key, Set, TableId, Timestamp};
use std::collections::{BTreeMap, VecDeque};

/// Lost writes that are kept with their keys.
pub const LAST_MAX: usize = 100;
/// Versions that are remembered, so that none is counted twice.
const SETTLED_MAX: usize = 10_000;

#[derive(Clone, Debug, Default)]
pub struct Counts {
    tables: BTreeMap<TableId, BTreeMap<Kind, u64>>,
    /// Oldest first.
    last: VecDeque<LostVersion>,
    unchecked: u64,
    settled: Settled,
}

/// A number of lost writes of one table and kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Counted {
    pub table: TableId,
    pub kind: Kind,
}

/// The last versions that were counted, or that a client had read before it replaced them. A version may reach the owner
/// once more, or only after what replaced it.
#[derive(Clone, Debug, Default)]
struct Settled {
    versions: Set<Key>,
    oldest_first: VecDeque<Key>,
}

impl Settled {
    /// Returns false if the version was there.
    fn insert(&mut self, version: Key) -> bool {
        let is_new = self.versions.insert(version);
        if is_new {
            self.oldest_first.push_back(version);
        }
        if self.oldest_first.len() > SETTLED_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.versions.remove(&oldest);
        }
        is_new
    }
}

impl Counts {
    /// Counts what an owner has found. Returns each lost write that is new.
    pub fn take(&mut self, checked: WritesChecked) -> Vec<Counted> {
        self.unchecked += checked.unchecked;
        checked.findings.into_iter().filter_map(|finding| self.count(finding)).collect()
    }

    fn count(&mut self, found: KeyFinding) -> Option<Counted> {
        let KeyFinding { table, key, finding } = found;
        let lost = match finding {
            Finding::Lost(lost) => lost,
            Finding::Read(version) => {
                self.settled.insert(version);
                return None;
            }
        };
        if !self.settled.insert(lost.lost) {
            return None;
        }
        let kind = lost.kind.into();
        *self.tables.entry(table).or_default().entry(kind).or_default() += 1;
        let (winner, lost) = (lost.winner.into(), lost.lost.into());
        self.last.push_back(LostVersion { table, key: key.0.into(), kind, lost, winner });
        if self.last.len() > LAST_MAX {
            self.last.pop_front();
        }
        Some(Counted { table, kind })
    }

    pub fn retain_tables(&mut self, stays: impl Fn(TableId) -> bool) {
        self.tables.retain(|table, _| stays(*table));
    }

    /// The counts in the form that other nodes get.
    pub fn report(&self, since: Timestamp) -> LossesOfNode {
        let tables = self.tables.iter().map(|(table, kinds)| {
            let of = |kind| kinds.get(&kind).copied().unwrap_or(0);
            TableLosses {
                table: *table,
                overwritten: of(Kind::Overwritten),
                outranked: of(Kind::Outranked),
                blind: of(Kind::Blind),
            }
        });
        let last = self.last.iter().cloned().collect();
        LossesOfNode { since, tables: tables.collect(), last, unchecked: self.unchecked }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_lattice::{LossKind, LostWrite};
    use kula_types::{Actor, Dot, PartitionKey};

    const TABLE: TableId = TableId([1; 16]);

    fn version(number: u64) -> Key {
        let written = Timestamp::from_micros(i64::try_from(number).unwrap()).unwrap();
        Key::of(written, Dot::new(Actor(7), 0, number + 1).unwrap())
    }

    fn found(findings: impl IntoIterator<Item = Finding>) -> WritesChecked {
        let key = PartitionKey::copy_from(b"key");
        let findings = findings.into_iter().map(|finding| KeyFinding { table: TABLE, key: key.clone(), finding });
        WritesChecked { findings: findings.collect(), unchecked: 1 }
    }

    fn lost(number: u64) -> Finding {
        Finding::Lost(LostWrite { lost: version(number), winner: version(number + 1), kind: LossKind::Blind })
    }

    #[test]
    fn a_write_is_lost_once() {
        let mut counts = Counts::default();
        assert_eq!(counts.take(found([lost(1), lost(2), lost(1)])), [Counted { table: TABLE, kind: Kind::Blind }; 2]);
        assert_eq!(counts.take(found([lost(2)])), []);
        let report = counts.report(Timestamp::MIN);
        assert_eq!(report.tables, [TableLosses { table: TABLE, overwritten: 0, outranked: 0, blind: 2 }]);
        assert_eq!((report.last.len(), report.unchecked), (2, 2));
    }

    #[test]
    fn a_version_that_was_read_before_it_arrived_is_not_lost() {
        let mut counts = Counts::default();
        assert_eq!(counts.take(found([Finding::Read(version(1)), lost(1)])), []);
    }

    #[test]
    fn memory_is_bounded() {
        let mut counts = Counts::default();
        assert_eq!(counts.take(found((0..20_000).map(lost))).len(), 20_000);
        assert_eq!(counts.settled.versions.len(), SETTLED_MAX);
        assert_eq!(counts.settled.oldest_first.len(), SETTLED_MAX);
        assert_eq!(counts.report(Timestamp::MIN).last.len(), LAST_MAX);
    }
}
