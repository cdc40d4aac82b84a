//! The end of state that lies outside of the schema and belongs to a definition: Paxos votes, and claims of fields.
//!
//! Both tests answer no for a definition that may be newer than this schema.

use crate::{
    Schema,
    eras::era_of,
    fact_map::FactId,
    facts::Fact,
    schema::TableFact,
    truncation::{Truncation, in_generation},
};
use kula_types::TableId;

impl Schema {
    /// As `is_dropped`, for an id whose first five bytes are lost. It compares the rest with the id of every definition.
    pub fn is_dropped_by_tail(&self, tail: TableId) -> bool {
        // The last four bytes differ between the generations of a table.
        let fits = |identity: &FactId| identity[5..12] == tail.0[5..12];
        let mut candidates =
            self.facts.tables.iter().filter(|(identity, _)| fits(&identity.0)).map(|(identity, fact)| {
                let mut id = tail;
                id.0[..5].copy_from_slice(&identity.0[..5]);
                (id, *identity, fact)
            });
        if self.has_closed_era_of(tail) {
            return candidates.all(|(id, ..)| self.is_dropped(id));
        }
        // An era takes four of the seven compared bytes, so an unknown table of an open era may fit too. Its generation tells it apart.
        let is_certain = |id, identity, fact: &TableFact| {
            let mut generations = fact.truncation().into_iter().flat_map(Truncation::generations).chain([0]);
            era_of(Fact::Table(fact).generation()) == 0 || generations.any(|it| in_generation(identity, it) == id)
        };
        candidates.any(|(id, identity, fact)| self.is_dropped(id) && is_certain(id, identity, fact))
            || self.facts.retired.keys().any(fits)
    }

    /// Whether a `FieldClaim::key` is that of a dropped type.
    pub fn is_claim_of_dropped_type(&self, key: &[u8]) -> bool {
        let Some((id, &[a, b, c, d, _, _, _, _])) = key.split_first_chunk() else { return false };
        match self.facts.get(*id) {
            Some(fact) => !fact.is_alive(),
            None => self.facts.eras.is_some_and(|eras| eras.forgets(u32::from_be_bytes([a, b, c, d]))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_lattice::Join;
    use kula_types::Timestamp;
    use kula_values::{Field, Type};

    #[test]
    fn a_claim_ends_with_its_type_in_any_era_and_that_of_a_newer_type_stays() {
        let kv = "kv".parse().unwrap();
        let field = |name: &str| Field::new(name.parse().unwrap(), Type::TEXT);
        let claim = |schema: &mut Schema, name: &str| {
            let name = name.parse().unwrap();
            schema.join(schema.create_type(&kv, &name, vec![field("a")], Timestamp::MIN).unwrap().0);
            schema.claim_field(&kv, &name, field("b")).unwrap().key()
        };
        for steps in [1, 3] {
            let mut schema = (0..steps).fold(Schema::first(), |it, _| it.forget(1));
            let (gone, live) = (claim(&mut schema, "gone"), claim(&mut schema, "live"));
            assert_eq!(gone.ends_with(&1u64.to_be_bytes()), steps == 1, "era 0 has the keys of earlier releases");
            schema.join(schema.drop_type(&kv, &"gone".parse().unwrap()).unwrap());
            for schema in [schema.clone(), schema.forget(1).forget(1)] {
                let newer = claim(&mut schema.clone(), "gone");
                let ended = [&gone, &live, &newer, &vec![1]].map(|key| schema.is_claim_of_dropped_type(key));
                assert_eq!(ended, [true, false, false, false]);
            }
        }
    }
}
