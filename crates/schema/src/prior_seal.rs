//! The seal that a table had when its latest round was opened, which bounds the watermarks of its counters (ADR 0047).
//!
//! Epochs cannot tell it, because rounds fail and a new table skips the earlier ones. It travels with `opened`, so every node
//! that mints a dot in that round knows it.

use crate::{seal_state::SealState, seals::SealRules};
use kula_types::Seal;

impl SealState {
    /// Joins a phase before `sealed`, from cluster format 6 on. Only a rising epoch, which opens a round, moves the prior seal.
    pub fn open_round(&mut self, seal: Seal, rules: SealRules) {
        if rules.has_entries && seal.epoch() > self.seal.epoch() {
            self.prior_seal = self.prior_seal.max(self.seal.agreed().map(|sealed| sealed.epoch));
        }
        self.seal.join(seal);
    }
}

/// Whether a stored value names a round that is sealed and is not the latest.
pub(crate) fn is_within(prior_seal: Option<u32>, seal: Seal) -> bool {
    prior_seal <= seal.sealed.map(|sealed| sealed.epoch) && prior_seal < Some(seal.epoch())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Schema, TableDefinition, TableKind, TableOptions, form};
    use kula_lattice::Join;
    use kula_types::{Horizon, TableRanges, Timestamp};

    #[test]
    fn only_the_opening_of_a_round_moves_the_prior_seal_and_both_travel_together() {
        let (mut schema, date) = (Schema::first(), Timestamp::from_micros(1).unwrap());
        let definition = TableDefinition::simple("hits".parse().unwrap(), TableKind::Counter, TableOptions::default());
        let (delta, table) = schema.create_table(&"kv".parse().unwrap(), &definition, date).unwrap();
        schema.join(delta);
        // Round 8 is repeated by a leader that has restarted.
        for (epoch, succeeds, prior) in [
            (7, false, None),
            (8, true, None),
            (8, true, None),
            (9, false, Some(8)),
            (10, true, Some(8)),
            (11, true, Some(10)),
        ] {
            let (mut peer, horizon) = (schema.clone(), Some(Horizon { epoch, date }));
            let scope = [TableRanges::whole(vec![table.id])];
            schema.join(schema.advance_ranges(&scope, Seal { opened: horizon, ..Seal::default() }, None, date));
            let touched = schema.touched_since(&peer);
            peer.apply([form::decode_patch(&form::encode_patch(&schema.patch([&touched])).unwrap()).unwrap()]);
            let sealed = horizon.filter(|_| succeeds);
            schema.join(schema.advance_seals_at(&[table.id], Seal { sealed, ..Seal::default() }, date));
            for copy in [peer, form::decode(&form::encode(&schema).unwrap()).unwrap()] {
                assert_eq!(copy.table(table.id).unwrap().prior_seal, prior, "round {epoch}");
            }
        }
    }
}
