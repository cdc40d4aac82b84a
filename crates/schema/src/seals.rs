//! A table's seal as a function of the token (`docs/mechanism/seal.md`): its accessors, and the deltas of a round.

use crate::{
    Schema, Table,
    seal_state::{SealPool, SealState, digest_of},
};
use kula_types::{ByToken, Horizon, Horizons, Map, Seal, TableId, TableRanges, Timestamp, Token, TokenSpan};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The properties of a table that a round needs beside its seal's state.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct SealRules {
    pub has_entries: bool,
    pub takes_timestamps: bool,
    pub grace: Duration,
}

impl Table {
    #[inline]
    pub fn seal_at(&self, token: Token) -> Seal {
        self.divided_seal.as_ref().map_or(self.seal, |it| *it.seals.at(token))
    }

    #[inline]
    pub fn prior_seal_at(&self, token: Token) -> Option<u32> {
        self.divided_seal.as_ref().map_or(self.prior_seal, |it| it.states.at(token).prior_seal)
    }

    pub fn purged_at(&self, token: Token) -> Option<Horizon> {
        self.divided_seal.as_ref().map_or(self.purged(), |it| *it.purged.at(token))
    }

    /// As `round_ended`, for one token.
    #[cfg(test)]
    pub(crate) fn round_ended_at(&self, token: Token) -> Option<Timestamp> {
        self.divided_seal.as_ref().map_or(&self.retention, |it| &it.states.at(token).retention).as_ref()?.round_ended()
    }

    /// The parts of these tokens that have one seal each, in ascending order. Purge horizons may have further borders.
    pub fn seals_over(&self, tokens: TokenSpan) -> impl Iterator<Item = (TokenSpan, Seal)> {
        let pieces = self.divided_seal.iter().flat_map(move |it| it.seals.over(tokens));
        pieces.map(|(span, seal)| (span, *seal)).chain(self.divided_seal.is_none().then_some((tokens, self.seal)))
    }

    pub fn lowest_seal_over(&self, tokens: TokenSpan) -> Seal {
        self.seals_over(tokens).map(|(_, seal)| seal).reduce(Seal::meet).unwrap_or_default()
    }

    /// The highest horizon of each phase at any token.
    #[inline]
    pub fn highest_seal(&self) -> Seal {
        self.divided_seal.as_ref().map_or(self.seal, |it| it.highest)
    }

    pub fn seals(&self) -> ByToken<Seal> {
        self.divided_seal.as_ref().map_or(self.seal.into(), |it| it.seals.clone())
    }

    pub fn fences(&self) -> Horizons {
        self.divided_seal.as_ref().map_or(self.seal.fenced.into(), |it| it.fenced.clone())
    }

    pub fn purge_horizons(&self) -> Horizons {
        self.divided_seal.as_ref().map_or(self.purged().into(), |it| it.purged.clone())
    }

    /// A hash of `sealed` at all tokens, which is the same on all nodes; 0 if no token is sealed.
    pub fn sealed_digest(&self) -> u64 {
        self.divided_seal.as_ref().map_or_else(|| digest_of(&self.seal.sealed.into()), |it| it.sealed_digest)
    }
}

impl Schema {
    /// The delta that joins `seal` into that of each table. Tables that were dropped meanwhile are left out.
    pub fn advance_seals(&self, tables: &[TableId], seal: Seal) -> Schema {
        self.changing_seals(&[TableRanges::whole(tables.to_vec())], |state, _| state.seal.join(seal))
    }

    /// As `advance_seals`, but a round that is sealed `now` also moves the purge horizons.
    pub fn advance_seals_at(&self, tables: &[TableId], seal: Seal, now: Timestamp) -> Schema {
        let remembers = seal.sealed.map(|sealed| sealed.epoch);
        self.changing_seals(&[TableRanges::whole(tables.to_vec())], |state, rules| {
            state.end_round(seal, remembers, rules, now);
        })
    }

    /// The delta that publishes a phase of a round for its scope, from cluster format 6 on. At the tokens that it seals, the
    /// grace of the epochs below `remembers` begins `now`. A fence must have every member's word.
    pub fn advance_ranges(&self, scope: &[TableRanges], seal: Seal, remembers: Option<u32>, now: Timestamp) -> Schema {
        self.changing_seals(scope, |state, rules| {
            match seal.sealed {
                None => state.open_round(seal, rules),
                Some(_) => state.end_round(seal, remembers, rules, now),
            }
            state.hear(seal);
        })
    }

    /// The delta that gives a table all that rounds have recorded in another version of it.
    pub fn copy_seals(&self, from: &Table) -> Schema {
        self.changing(&[from.id], |table| table.join_seal_states(from.seal_states(), &mut SealPool::default()))
    }

    /// The delta that changes the state of each token in the scope. Tables with equal states and rules share the result.
    pub(crate) fn changing_seals(&self, scope: &[TableRanges], change: impl Fn(&mut SealState, SealRules)) -> Schema {
        let (mut changed, mut pool) = (BTreeMap::new(), SealPool::default());
        for TableRanges { tables, tokens } in scope {
            let mut results = Map::default();
            for table in tables.iter().filter_map(|id| self.table(*id)) {
                let table: &mut Table = Arc::make_mut(changed.entry(table.id).or_insert_with(|| table.clone()));
                let (has_entries, takes_timestamps) = (table.has_entries(), table.takes_timestamps());
                let rules = SealRules { has_entries, takes_timestamps, grace: table.options.grace() };
                let result = results.entry((table.seal_states(), rules)).or_insert_with_key(|(states, _)| {
                    pool.share(states.by_token().changed(tokens, |state| {
                        change(state, rules);
                        state.guest_epochs = state.normal_guest_epochs();
                    }))
                });
                table.set_seal_states(result.clone());
            }
        }
        Schema::of_tables(changed.into_values())
    }
}
