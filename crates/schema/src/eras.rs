//! Eras, which let a schema forget its tombstones from cluster format 6 on (ADR 0045).
//!
//! Each definition belongs to the era that was open at its creation. Once all members have the same schema with a new
//! era open, none can add to an earlier one, and those are *closed*. A definition of a closed era that a schema lacks was
//! therefore dropped, and needs no tombstone. The ids of tables and columns contain their era, so stored data can be
//! judged in the same way.

use crate::{
    Schema,
    fact_map::FactId,
    facts::{Fact, Facts},
    schema::TableFact,
};
use kula_types::TableId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The offset of an era within an id. It keeps ids that a program has chosen, which are mostly zeros or text, out of all eras.
const ERA_OFFSET: u32 = 0x9e00_0000;
/// The last era whose number fits into an id. At one era a second, each with dozens of drops, it comes after 50 years.
const ERA_LAST: u32 = u32::MAX - ERA_OFFSET;

/// Invariant: `opened` is `closed` or one more, so the join is the maximum.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Eras {
    /// The era of new definitions.
    pub(crate) opened: u32,
    /// The first era that is not closed.
    pub(crate) closed: u32,
}

impl Eras {
    /// Whether some member may not know the open era yet.
    pub fn is_turning(self) -> bool {
        self.opened > self.closed
    }

    /// Whether a missing definition of this era was dropped. Era 0 keeps its ids instead, in `Facts::retired`.
    pub(crate) fn forgets(self, era: u32) -> bool {
        (1..self.closed).contains(&era)
    }

    pub(crate) fn is_valid(self) -> bool {
        self.opened <= ERA_LAST && matches!(self.opened.checked_sub(self.closed), Some(0 | 1))
    }
}

/// The era is the upper half of a generation.
pub(crate) const fn era_of(generation: u64) -> u32 {
    (generation >> 32) as u32
}

/// The generation of a new definition in `era`, after the highest one that its name has had.
pub(crate) fn generation_after(highest: Option<u64>, era: u32) -> u64 {
    highest.map_or(0, |it| it.saturating_add(1)).max(u64::from(era) << 32)
}

/// The last 64 bits of an id, with the era in place of their upper half. Ids of era 0 are plain hashes.
pub(crate) fn with_era(bits: u64, era: u32) -> u64 {
    if era == 0 { bits } else { u64::from(era.wrapping_add(ERA_OFFSET)) << 32 | bits & u64::from(u32::MAX) }
}

/// The reverse of `with_era`; an arbitrary number for an id of era 0.
pub(crate) fn era_in(bits: u64) -> u32 {
    era_of(bits).wrapping_sub(ERA_OFFSET)
}

pub(crate) fn last_bits(TableId([.., a, b, c, d, e, f, g, h]): TableId) -> u64 {
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}

impl Schema {
    /// The delta that takes a schema to cluster format 6.
    pub fn with_eras() -> Schema {
        Schema::of(Facts { eras: Some(Eras::default()), ..Facts::default() })
    }

    pub fn eras(&self) -> Option<Eras> {
        self.facts.eras
    }

    /// Number of dropped keyspaces, tables and types that are not forgotten yet.
    pub fn tombstones(&self) -> usize {
        self.facts.count() - self.derived.defined.len()
    }

    /// Whether `forget` has a step to take. A new era is worth its two changes from `threshold` tombstones on, in the
    /// schema or within one table.
    pub fn wants_to_forget(&self, threshold: usize) -> bool {
        let has_enough = match self.facts.eras {
            None if self.tombstones() > 0 => true,
            // The ids of era 0 stay for good, so it ends early.
            None | Some(Eras { opened: 0, .. }) => {
                self.facts.count() >= threshold
                    || self.tables().any(|table| table.tombstones() + table.dropped_columns.len() >= threshold)
            }
            Some(eras) if eras.is_turning() => return true,
            Some(_) => {
                self.tombstones() >= threshold || self.derived.table_tombstones.values().any(|it| *it >= threshold)
            }
        };
        has_enough && self.era() < ERA_LAST
    }

    /// The schema after the next step: it opens an era, or closes the earlier ones and forgets their tombstones.
    /// **Every member must have stored exactly this schema.**
    pub fn forget(&self, threshold: usize) -> Schema {
        let mut next = self.clone();
        next.change(|facts| match facts.eras {
            None => facts.eras = Some(Eras::default()),
            Some(eras) if !eras.is_turning() => facts.eras = Some(Eras { opened: eras.opened + 1, ..eras }),
            Some(Eras { opened, .. }) => {
                for (id, fact) in self.facts.definitions() {
                    match (fact, era_of(fact.generation())) {
                        (Fact::Table(TableFact::Alive(table)), _) if table.tombstones() >= threshold => {
                            facts
                                .tables
                                .insert(TableId(id), TableFact::Alive(Arc::new(table.forget(opened, threshold))));
                        }
                        (_, era) if fact.is_alive() || era >= opened => {}
                        (_, 0) => facts.add(id, Fact::Retired),
                        _ => facts.remove(id),
                    }
                }
                facts.eras = Some(Eras { opened, closed: opened });
            }
        });
        next
    }

    /// Whether an id has a closed era in it. Its table is then in this schema, or was dropped.
    pub fn has_closed_era_of(&self, id: TableId) -> bool {
        self.facts.eras.is_some_and(|eras| eras.forgets(era_in(last_bits(id))))
    }

    /// Whether the join with this schema would end a definition of `other` without a tombstone for it.
    pub fn lacks_closed_definition_of(&self, other: &Schema) -> bool {
        let is_lacking = |id: &FactId| {
            self.facts.get(*id).is_none() && other.facts.get(*id).is_some_and(|it| self.facts.has_forgotten(*id, it))
        };
        other.derived.defined.keys().any(is_lacking)
    }

    /// The era of new definitions.
    pub fn era(&self) -> u32 {
        self.facts.eras.map_or(0, |eras| eras.opened)
    }

    /// The generation of a new definition whose name has this `facts::name_key`.
    pub(crate) fn generation_for(&self, name: FactId) -> u64 {
        generation_after(self.derived.generations.get(&name).copied(), self.era())
    }
}
