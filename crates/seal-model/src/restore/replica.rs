//! One replica: its rows, its copy of the schema, its ledger, and what the command and the round know about it.

use super::scenario::{Rule, Setup};
use std::fmt;

pub(super) const REPLICA_COUNT: usize = 3;

pub(super) fn others(replica: usize) -> [usize; 2] {
    [(replica + 1) % REPLICA_COUNT, (replica + 2) % REPLICA_COUNT]
}

/// The join of two copies is the greater one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub(super) enum Row {
    #[default]
    Nothing,
    Value,
    Tombstone,
}

/// Rounds are numbered in the order of their dates. Round 0 was sealed before the scenario.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(super) struct Seal {
    pub fenced: u8,
    pub sealed: u8,
    /// The last round whose date is not after the mark.
    pub given_up: Option<u8>,
}

impl Seal {
    pub fn is_agreed(self) -> bool {
        Some(self.sealed) > self.given_up
    }

    /// Whether the deleted row's tombstone is below the seal. The model of `epochs` checks the further round before a purge.
    pub fn covers_delete(self) -> bool {
        self.sealed > 0
    }

    pub fn matches(self, setup: &Setup, other: Seal) -> bool {
        (self.fenced, self.sealed) == (other.fenced, other.sealed)
            && (self.given_up == other.given_up || !setup.obeys(Rule::SameGivenUp))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(super) struct Schema {
    pub seal: Seal,
    /// The attempt that the restore's record names; 0 without a record.
    pub attempt: u8,
    pub is_finished: bool,
}

/// An unfinished record in a replica's ledger. A record that is done has no effect, so it counts as none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Unfinished {
    pub attempt: u8,
    pub has_written: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub(super) enum Health {
    #[default]
    Whole,
    Incomplete,
    /// A disk that went back takes no write and pulls nothing until the others have confirmed its schema.
    Unconfirmed,
}

/// The last answer that the running command has from a replica. A fault of the disk does not take an answer back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(super) enum Part {
    #[default]
    Absent,
    Asked,
    Recorded,
    HasSchema,
    Done,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(super) struct Replica {
    pub restored: Row,
    pub deleted: Row,
    pub schema: Schema,
    pub ledger: Option<Unfinished>,
    pub health: Health,
    pub part: Part,
    /// Whether the published record lists this replica as absent.
    pub is_listed: bool,
    /// Whether the round's current step is done here. In the comparison it stands for the pair of the other two.
    pub has_done_step: bool,
}

impl Replica {
    pub fn is_whole(&self) -> bool {
        self.health == Health::Whole
    }

    pub fn purge(&mut self) {
        if self.deleted == Row::Tombstone && self.schema.seal.covers_delete() {
            self.deleted = Row::Nothing;
        }
    }
}

impl fmt::Display for Seal {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{0}/{0}/{1}", self.fenced, self.sealed)?;
        self.given_up.map_or(Ok(()), |round| write!(f, " given_up@{round}"))
    }
}

impl fmt::Display for Replica {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{}", self.schema.seal)?;
        let words = [
            (self.schema.is_finished, "finished"),
            (self.ledger.is_some(), "ledger"),
            (self.health == Health::Incomplete, "incomplete"),
            (self.health == Health::Unconfirmed, "unconfirmed"),
            (self.restored == Row::Value, "ROW"),
            (self.restored == Row::Tombstone, "ROW-TOMBSTONE"),
            (self.deleted == Row::Value, "old"),
            (self.deleted == Row::Tombstone, "old-tombstone"),
        ];
        words.iter().filter(|(is_so, _)| *is_so).try_for_each(|(_, word)| write!(f, " {word}"))
    }
}
