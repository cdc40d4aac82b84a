//! The restores into a table, from cluster format 5 on (ADR 0035).
//!
//! A record tells every repetition of a restore what the first attempt read, and tells a member that was absent that it
//! lacks the restored rows. Records end with the table's generation.

use crate::{Schema, Table, canonical::Canonical};
use kula_types::{Horizon, NodeId, Seal, TableId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The origin of restored data.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RestoreSource {
    /// The id that the data was stored under.
    pub table: TableId,
    /// A hash of the backup's name; 0 for a snapshot.
    pub backup: u64,
}

/// The latest attempt of a restore. Of two records the greater one counts, so the order of the fields matters.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RestoreRecord {
    /// The generation of the table that takes the data.
    generation: u32,
    pub began: Timestamp,
    /// Whether every member that took part has stored its ranges.
    pub is_finished: bool,
    /// The copies that every repetition must read, in the form of `kula_backup`; None if any copies will do.
    pub sources: Option<String>,
    /// The members that took no part.
    pub absent: BTreeSet<NodeId>,
    /// The absent members that have marked the table as incomplete since. The join unites the sets of one attempt.
    informed: BTreeSet<NodeId>,
    /// The epoch of restored additions, which no watermark of the table covers (ADR 0047). 0 before cluster format 6.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub epoch: u32,
}

pub(crate) fn is_zero(epoch: &u32) -> bool {
    *epoch == 0
}

pub(crate) type Restores = BTreeMap<RestoreSource, RestoreRecord>;

impl RestoreSource {
    pub const fn new(table: TableId, backup: u64) -> RestoreSource {
        RestoreSource { table, backup }
    }
}

impl RestoreRecord {
    fn join(&mut self, theirs: &RestoreRecord) {
        let mut both = [self.clone(), theirs.clone()];
        both.sort();
        let [lower, higher] = both;
        *self = higher;
        if (lower.generation, lower.began) == (self.generation, self.began) {
            self.informed.extend(lower.informed);
        }
    }

    fn is_missed_by(&self, node: NodeId) -> bool {
        self.is_finished && self.absent.contains(&node) && !self.informed.contains(&node)
    }

    fn hashed(&self, hash: Canonical) -> Canonical {
        let hash = hash.number(self.is_finished.into()).number(self.began.micros().cast_unsigned());
        let hash = if self.epoch == 0 { hash } else { hash.text("epoch").number(self.epoch.into()) };
        [&self.absent, &self.informed].into_iter().fold(
            hash.text(self.sources.as_deref().unwrap_or("")),
            |hash, nodes| {
                nodes.iter().fold(hash.number(nodes.len() as u64), |hash, node| hash.bytes(node.0.as_bytes()))
            },
        )
    }
}

impl Table {
    pub fn restores(&self) -> impl Iterator<Item = (RestoreSource, &RestoreRecord)> {
        self.restores.iter().map(|(source, record)| (*source, record))
    }

    pub fn restore(&self, source: RestoreSource) -> Option<&RestoreRecord> {
        self.restores.get(&source)
    }

    /// Whether the node lacks restored rows, and has not marked the table as incomplete yet. It must serve no read then.
    pub fn has_restore_missed_by(&self, node: NodeId) -> bool {
        self.restores.values().any(|record| record.is_missed_by(node))
    }

    /// Joins records, and forgets those of earlier generations.
    pub(crate) fn join_restores(&mut self, theirs: &Restores) {
        for (source, record) in theirs {
            self.restores.entry(*source).and_modify(|own| own.join(record)).or_insert_with(|| record.clone());
        }
        let generation = self.storage_generation();
        self.restores.retain(|_, record| record.generation == generation);
    }

    /// Adds nothing for a table that took no restore.
    pub(crate) fn hashed_restores(&self, hash: Canonical) -> Canonical {
        self.restores.iter().fold(hash, |hash, (source, record)| {
            record.hashed(hash.text("restore").bytes(&source.table.0).number(source.backup))
        })
    }
}

impl Schema {
    /// The delta that must be in force before restored rows enter a table. They may lie below its seal, where the replicas
    /// then differ as after an accepted loss. New writes must lie above the horizon of `source`, the table that had the rows.
    pub fn unseal_for_restore(&self, target: TableId, source: &Table, now: Timestamp) -> Schema {
        let own = self.table(target).map(|table| table.highest_seal()).unwrap_or_default();
        // A round will seal this horizon. Another cluster's horizon must not lower the date, or give an epoch two
        // dates.
        let above_own = |theirs: Horizon| {
            own.next_horizon(theirs.date).map(|next| Horizon { epoch: next.epoch.max(theirs.epoch), ..next })
        };
        let opened =
            source.highest_seal().opened.filter(|theirs| Some(*theirs) > own.opened).and_then(above_own).or(own.opened);
        // No round that has begun may count as a later one, whatever this node's clock shows.
        let given_up = opened.map(|it| it.date).max(Some(now));
        self.advance_seals(&[target], Seal { opened, given_up, ..Seal::default() })
    }

    /// The delta that records an attempt of a restore.
    pub fn begin_restore(
        &self,
        target: TableId,
        source: RestoreSource,
        sources: Option<&str>,
        absent: &BTreeSet<NodeId>,
        now: Timestamp,
    ) -> Schema {
        self.begin_restore_in(0, target, source, sources, absent, now)
    }

    /// As `begin_restore`. A first attempt records `epoch`, and repetitions keep that one, so that they make the same dots.
    pub fn begin_restore_in(
        &self,
        epoch: u32,
        target: TableId,
        source: RestoreSource,
        sources: Option<&str>,
        absent: &BTreeSet<NodeId>,
        now: Timestamp,
    ) -> Schema {
        self.changing(&[target], |table| {
            let record = RestoreRecord {
                generation: table.storage_generation(),
                is_finished: false,
                began: table.restore(source).map_or(now, |earlier| now.max(earlier.began.next())),
                sources: sources.map(Into::into),
                absent: absent.clone(),
                informed: BTreeSet::new(),
                epoch: table.restore(source).map_or(epoch, |earlier| earlier.epoch),
            };
            table.join_restores(&[(source, record)].into());
        })
    }

    /// The delta that records that all members but the absent ones have stored their ranges.
    pub fn finish_restore(&self, target: TableId, source: RestoreSource) -> Schema {
        self.changing(&[target], |table| {
            table.restores.entry(source).and_modify(|record| (record.is_finished, record.sources) = (true, None));
        })
    }

    /// The delta that records that an absent member has marked the table as incomplete.
    pub fn inform_of_restores(&self, target: TableId, node: NodeId) -> Schema {
        self.changing(&[target], |table| {
            let missed = table.restores.values_mut().filter(|record| record.is_missed_by(node));
            missed.for_each(|record| _ = record.informed.insert(node));
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{TableDefinition, TableKind, TableOptions, form, table::built_in};
    use kula_lattice::Join;
    use kula_types::Name;

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    /// The join, which must be the same in both orders and survive its stored form.
    fn joined(one: &Schema, other: Schema) -> Schema {
        let (mut both, mut reversed) = (one.clone(), other.clone());
        both.join(other);
        reversed.join(one.clone());
        assert_eq!((&both, both.digest()), (&reversed, reversed.digest()));
        assert_eq!(form::decode(&form::encode(&both).unwrap()).unwrap(), both);
        both
    }

    #[test]
    fn an_absent_member_misses_a_restore_from_its_end_until_it_is_informed_or_the_table_is_truncated() {
        let (kv, name): (Name, Name) = (built_in("kv"), built_in("t"));
        let definition = TableDefinition::simple(name.clone(), TableKind::Lww, TableOptions::default());
        let (created, table) = Schema::first().create_table(&kv, &definition, at(1)).unwrap();
        let (source, [n1, n2]) =
            (RestoreSource::new(TableId([1; 16]), 0), [1, 2].map(|id| NodeId(uuid::Uuid::from_u128(id))));
        let missed =
            |schema: &Schema| [n1, n2].map(|node| schema.resolve("kv", "t").unwrap().has_restore_missed_by(node));

        let before = joined(&Schema::first(), created);
        let first = joined(&before, before.begin_restore(table.id, source, Some("all"), &[n1].into(), at(9)));
        // The second attempt counts although its clock is behind.
        let second = joined(&first, first.begin_restore(table.id, source, Some("all"), &[n1, n2].into(), at(5)));
        assert!(missed(&second) == [false; 2] && second.digest() != first.digest());
        let finished = joined(&second, second.finish_restore(table.id, source));
        assert_eq!(missed(&joined(&finished, first)), [true; 2]);

        let [one, other] = [n1, n2].map(|node| joined(&finished, finished.inform_of_restores(table.id, node)));
        assert_eq!((missed(&one), missed(&joined(&one, other))), ([false, true], [false; 2]));
        let truncated = joined(&finished, before.truncate_table(&kv, &name, at(10)).unwrap().0);
        assert_eq!(truncated.resolve("kv", "t").unwrap().restores().count(), 0);
        let truncated = joined(&finished, finished.truncate_table(&kv, &name, at(10)).unwrap().0);
        assert_eq!(truncated.resolve("kv", "t").unwrap().restores().count(), 0);
    }
}
