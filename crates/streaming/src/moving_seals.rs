//! The digest by which old and new owners tell that they know the same seals of the ranges that move. Pure.
//!
//! Rounds hold those ranges, so the digest stands still while other ranges are sealed, or tables are created, altered and
//! truncated. That of the whole schema may never be equal on two nodes at the moments at which they are asked.
//!
//! Once all partitions have moved, the digest covers all ranges, because the next voters must know their fences.

use crate::leftovers::{ByKeyspace, tokens_of};
use kula_placement::Ring;
use kula_schema::{Schema, SchemaDigest};
use kula_types::{ByToken, Horizon, Map, Seal, Timestamp, TokenSet};
use xxhash_rust::xxh3::Xxh3;

/// A cache, which is valid for one ring.
#[derive(Default)]
pub(crate) struct MovingSeals {
    moving: Option<ByKeyspace>,
    known: Option<(SchemaDigest, u128)>,
}

impl MovingSeals {
    pub fn digest(&mut self, ring: &Ring, schema: &Schema) -> u128 {
        let moving = self.moving.get_or_insert_with(|| tokens_of(&ring.arrivals_left()));
        self.known.take_if(|(of, _)| *of != schema.digest());
        let digest = || match ring.transfer.as_ref().filter(|transfer| transfer.is_moved()) {
            None => digest_of(schema, moving),
            Some(transfer) => {
                let all = schema.tables().map(|table| (table.keyspace.clone(), TokenSet::all())).collect();
                // The version keeps a report from before the last move from counting.
                digest_of(schema, &all).wrapping_add(transfer.begun.into())
            }
        };
        self.known.get_or_insert_with(|| (schema.digest(), digest())).1
    }
}

/// Restores count too, because a source must know that it has missed one.
fn digest_of(schema: &Schema, moving: &ByKeyspace) -> u128 {
    let (mut sum, mut shared) = (0, Map::default());
    for table in schema.tables() {
        let Some(tokens) = moving.get(&table.keyspace) else { continue };
        let opened = shared.entry((&table.keyspace, table.seals()));
        let opened = *opened.or_insert_with_key(|(_, seals)| hash_of_opened(seals, tokens));
        if opened.is_none() && table.restores().next().is_none() {
            continue;
        }
        let mut hash = Xxh3::new();
        hash.update(&table.identity().0);
        hash.update(&opened.unwrap_or(0).to_le_bytes());
        table.restores().for_each(|(_, it)| add(&mut hash, [it.began.micros(), it.is_finished.into()]));
        // A sum does not depend on the order of the tables.
        sum = hash.digest128().wrapping_add(sum);
    }
    sum
}

/// The result is None if none of the tokens has had a round. A new owner needs `opened` in case it loses data.
fn hash_of_opened(seals: &ByToken<Seal>, tokens: &TokenSet) -> Option<u128> {
    let mut hash = None;
    let epoch = |horizon: Option<Horizon>| horizon.map_or(0, |horizon| horizon.epoch.into());
    for (span, seal) in tokens.spans().iter().flat_map(|span| seals.over(*span)).filter(|(_, it)| it.opened.is_some()) {
        let given_up = seal.given_up.map_or(i64::MIN, Timestamp::micros);
        let numbers = [span.first.0, span.last.0, epoch(seal.opened), epoch(seal.fenced), epoch(seal.sealed), given_up];
        add(hash.get_or_insert_with(Xxh3::new), numbers);
    }
    hash.as_ref().map(Xxh3::digest128)
}

fn add(hash: &mut Xxh3, numbers: impl IntoIterator<Item = i64>) {
    numbers.into_iter().for_each(|number| hash.update(&number.to_le_bytes()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{joining, key_at, node};
    use kula_lattice::Join;
    use kula_schema::{RestoreSource, TableDefinition, TableKind, TableOptions};
    use kula_types::{Name, TableRanges, TokenSpan};

    #[test]
    fn after_the_last_move_the_digest_is_a_new_one_and_covers_every_fence() {
        let (moving, mut schema) = (joining(5, 6), Schema::first());
        let moved = moving.with_abort().unwrap();
        let digest = |ring: &Ring, schema: &Schema| MovingSeals::default().digest(ring, schema);
        let before = digest(&moved, &schema);
        assert_ne!(digest(&moving, &schema), before);
        let seal = Seal { fenced: Some(Horizon { epoch: 1, date: key_at(9).ts() }), ..Seal::default() };
        schema.join(schema.advance_seals(&[schema.resolve("kv", "default").unwrap().id], seal));
        assert_ne!(digest(&moved, &schema), before);
    }

    #[test]
    fn only_rounds_losses_and_restores_of_moving_ranges_change_the_digest() {
        let (ring, now, name) = (joining(5, 6), key_at(9).ts(), |text: &str| text.parse::<Name>().unwrap());
        let moving = tokens_of(&ring.arrivals_left()).remove(&name("kv")).unwrap();
        let (resting, token) = (TokenSet::all().without(&moving), moving.spans()[0].last);
        let one = TokenSet::from(TokenSpan { first: token, last: token });
        let (mut schema, mut cache) = (Schema::first(), MovingSeals::default());
        let mut changes = |delta: &dyn Fn(&Schema) -> Schema| {
            let (whole, before) = (schema.digest(), cache.digest(&ring, &schema));
            schema.join(delta(&schema));
            assert_ne!(schema.digest(), whole);
            cache.digest(&ring, &schema) != before
        };
        let advance = |schema: &Schema, tokens: &TokenSet, seal| {
            let scope = [TableRanges { tables: schema.tables().map(|it| it.id).collect(), tokens: tokens.clone() }];
            schema.advance_ranges(&scope, seal, None, now)
        };
        for epoch in 1..=3 {
            let (horizon, none) = (Some(Horizon { epoch, date: now }), Seal::default());
            let table = TableDefinition::simple(name(&format!("t{epoch}")), TableKind::Lww, TableOptions::default());
            assert!(!changes(&|it| it.create_table(&name("kv"), &table, now).unwrap().0));
            assert!(!changes(&|it| it.truncate_table(&name("kv"), &name("t1"), now).unwrap().0));
            for seal in
                [Seal { opened: horizon, ..none }, Seal { fenced: horizon, ..none }, Seal { sealed: horizon, ..none }]
            {
                assert!(!changes(&|it| advance(it, &resting, seal)));
                assert!(changes(&|it| advance(it, &one, seal)));
            }
        }
        assert!(changes(&|it| advance(it, &TokenSet::all(), Seal { given_up: Some(now), ..Seal::default() })));
        let table = Schema::first().resolve("kv", "default").unwrap().id;
        let source = RestoreSource::new(table, 0);
        assert!(changes(&|it| it.begin_restore(table, source, None, &[node(1).id].into(), now)));
        assert!(changes(&|it| it.finish_restore(table, source)));
    }
}
