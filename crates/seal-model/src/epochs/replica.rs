//! A replica: its memtable and SSTables, compaction, anti-entropy and healing.

use super::{
    round::Seal,
    row::Entries,
    scenario::{Rule, Setup},
    world::World,
};
use crate::search::require;
use std::fmt;

pub(super) const REPLICA_COUNT: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(super) struct Replica {
    /// The join of all SSTables. Hidden entries matter only after damage, and `World::fail` brings them back.
    disk: Entries,
    pub memtable: Entries,
    pub has_memtable: bool,
    seal: Seal,
    /// Whether the memtable has entries from before the replica had its seal.
    is_memtable_old: bool,
    /// Whether the memtable has entries from before the end of the round's comparisons.
    pub awaits_confirm: bool,
    /// Whether the other two replicas have compared in the running round.
    pub have_others_compared: bool,
    pub is_incomplete: bool,
    /// Whether the incomplete replica has pulled from this one.
    was_source: bool,
}

impl Replica {
    pub fn learn(&mut self, seal: Seal) {
        self.is_memtable_old |= self.seal != seal && !self.memtable.is_empty();
        self.seal = seal;
    }
}

pub(super) fn others(replica: usize) -> [usize; 2] {
    [1, 2].map(|step| (replica + step) % REPLICA_COUNT)
}

impl World {
    pub(super) fn store(&mut self, replica: usize, entries: Entries) {
        let Replica { disk, memtable, has_memtable, .. } = self.replicas[replica];
        if has_memtable {
            self.replicas[replica].memtable = self.join(memtable, entries);
        } else {
            self.replicas[replica].disk = self.join(disk, entries);
        }
    }

    pub(super) fn unpurged(&self, replica: usize) -> Entries {
        self.join(self.replicas[replica].disk, self.replicas[replica].memtable)
    }

    fn purgeable(&self, setup: &Setup, replica: usize) -> Entries {
        let Seal { purge_horizon, purged, .. } = self.replicas[replica].seal;
        if setup.obeys(Rule::GraceFromExpiry) {
            purged
        } else {
            purged | (self.expired & self.writes_below(purge_horizon))
        }
    }

    /// The row as reads and hashes get it. The join comes first, so a purged tombstone hides as long as it is stored.
    pub(super) fn view(&self, setup: &Setup, replica: usize) -> Entries {
        self.unpurged(replica) - self.purgeable(setup, replica)
    }

    pub(super) fn flush(&mut self, replica: usize) {
        let (disk, old) = (self.unpurged(replica), self.replicas[replica]);
        self.replicas[replica] =
            Replica { disk, memtable: Entries::NONE, is_memtable_old: false, awaits_confirm: false, ..old };
    }

    /// A compaction has all SSTables but not the memtable, so a write that is there outlives the tombstone.
    pub(super) fn compact(&mut self, setup: &Setup, replica: usize) -> Option<()> {
        require(!self.replicas[replica].is_memtable_old || !setup.obeys(Rule::FlushBeforePurge))?;
        self.replicas[replica].disk = self.replicas[replica].disk - self.purgeable(setup, replica);
        Some(())
    }

    fn sent(&self, setup: &Setup, replica: usize) -> Entries {
        if setup.obeys(Rule::ExchangeUnpurged) { self.unpurged(replica) } else { self.view(setup, replica) }
    }

    /// A repair is the whole joined row, and goes only to a replica that lacks a part of it.
    fn repair(&mut self, setup: &Setup, replica: usize, theirs: Entries) {
        let own = self.sent(setup, replica);
        let joined = self.join(own, theirs);
        if joined != own {
            self.store(replica, joined);
        }
    }

    pub(super) fn are_whole(&self, pair: [usize; 2]) -> bool {
        pair.iter().all(|replica| !self.replicas[*replica].is_incomplete)
    }

    pub(super) fn exchange(&mut self, setup: &Setup, [one, other]: [usize; 2]) -> Option<()> {
        require(self.are_whole([one, other]) && self.replicas[one].seal == self.replicas[other].seal)?;
        if self.view(setup, one) != self.view(setup, other) {
            let (of_one, of_other) = (self.sent(setup, one), self.sent(setup, other));
            self.repair(setup, one, of_other);
            self.repair(setup, other, of_one);
        }
        Some(())
    }

    /// The disk is left with any of the writes so far, which covers a loss, a restore and damage. The replica takes part again
    /// only with a confirmed schema, so it has the published seal.
    pub(super) fn fail(&mut self, replica: usize, left: Entries) -> Option<()> {
        require(!self.has_had_fault && (left - self.begun).is_empty())?;
        self.has_had_fault = true;
        self.end_round();
        self.replicas[replica] = Replica {
            disk: self.join(left, Entries::NONE),
            has_memtable: self.replicas[replica].has_memtable,
            seal: self.rounds.published,
            is_incomplete: true,
            ..Replica::default()
        };
        Some(())
    }

    /// The incomplete replica pulls the row from `source`, and is whole after both sources.
    pub(super) fn pull(&mut self, setup: &Setup, source: usize) -> Option<()> {
        let replica = others(source).into_iter().find(|other| self.replicas[*other].is_incomplete)?;
        let seal = self.replicas[replica].seal;
        require(seal == self.replicas[source].seal)?;
        if self.view(setup, replica) != self.view(setup, source) {
            let whole = self.sent(setup, source);
            let below =
                self.writes_below(if setup.obeys(Rule::HealBySealed) { seal.sealed } else { seal.purge_horizon });
            let stale = (self.sent(setup, replica) & self.values & below) - whole - self.hidden_by(whole & self.values);
            self.repair(setup, replica, whole | stale.healing_tombstones());
        }
        self.replicas[source].was_source = true;
        if others(replica).iter().all(|other| self.replicas[*other].was_source) {
            self.replicas.iter_mut().for_each(|it| (it.is_incomplete, it.was_source) = (false, false));
        }
        Some(())
    }
}

impl fmt::Display for Replica {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "sealed {} {:?}", self.seal.sealed, self.disk)?;
        if !self.memtable.is_empty() {
            write!(f, " memtable {:?}", self.memtable)?;
        }
        f.write_str(if self.is_incomplete { " incomplete" } else { "" })
    }
}
