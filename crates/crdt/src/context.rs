//! The context of a typed value: what a page showed, so that a removal takes exactly that (`docs/format/entry.md`, "Context").

use crate::cluster::{CellAt, Target};
use bytes::Bytes;
use kula_lattice::{
    ContextError, ContextKey, Dots, Seen, Tally, UnreadableEntry,
    codec::{Input, put_varint},
    context,
    entry::{EntryCell, Total},
};
use kula_types::{Actor, Dot};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

/// The version of a token with this body. Version 1 is that of buckets.
const VERSION: u8 = 2;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Context {
    /// The dots of the elements and quantities that were shown.
    pub(crate) dots: Seen,
    /// The additions that each counter had, by the hash of its row's key. A fold replaces their dots, but not their number.
    counters: BTreeMap<u64, Total>,
}

/// The dots that a removal of this cell takes: its entries, and the other tries of those that are retries.
pub(crate) fn shown_dots(dots: &Dots, into: &mut Seen) -> Result<(), UnreadableEntry> {
    for (dot, live) in dots.live.iter() {
        into.insert(*dot, live.prev);
        live.entry()?.rivals().iter().for_each(|rival| into.insert(*rival, rival.seq() - 1));
    }
    Ok(())
}

fn hash_of(at: &CellAt) -> u64 {
    xxh3_64(at.row.as_ref().map_or(&[], |row| row.as_bytes()))
}

impl Context {
    /// Notes a cell that the reader is shown.
    pub(crate) fn cover(&mut self, at: &CellAt, dots: &Dots) -> Result<(), UnreadableEntry> {
        if at.kind() == Some(EntryCell::Counter) {
            self.counters.insert(hash_of(at), Tally::of(dots)?.total);
            return Ok(());
        }
        shown_dots(dots, &mut self.dots)
    }

    pub(crate) fn total_of(&self, counter: &CellAt) -> Option<Total> {
        self.counters.get(&hash_of(counter)).copied()
    }

    /// Whether a token has room for all of it.
    pub(crate) fn fits(&self) -> bool {
        self.encode(usize::MAX).len() <= context::BODY_BYTES_MAX
    }

    /// The token. Only a single item with thousands of additions does not fit, and a removal then takes a part of them.
    pub fn seal(&self, target: &Target, with: &ContextKey) -> String {
        let mut runs = self.dots.len();
        let mut body = self.encode(runs);
        while body.len() > context::BODY_BYTES_MAX && runs > 0 {
            runs = runs * 3 / 4;
            body = self.encode(runs);
        }
        with.seal(VERSION, &body, target.table.id, &target.key)
    }

    /// Decodes a token. Fails unless it was made for this table and key, with one of `keys`.
    pub fn open(text: &str, target: &Target, keys: &[ContextKey]) -> Result<Context, ContextError> {
        let body = context::open(VERSION, text, target.table.id, &target.key, keys)?;
        Context::decode(&body).ok_or(ContextError::Malformed)
    }

    fn encode(&self, runs_max: usize) -> Vec<u8> {
        let mut out = Vec::new();
        put_varint(self.counters.len() as u64, &mut out);
        for (hash, total) in &self.counters {
            out.extend_from_slice(&hash.to_le_bytes());
            total.encode(&mut out);
        }
        let runs: Vec<_> = self.dots.iter().take(runs_max).collect();
        for chain in runs.chunk_by(|one, other| (one.actor, one.epoch) == (other.actor, other.epoch)) {
            out.extend_from_slice(&chain[0].actor.0.to_le_bytes());
            put_varint(chain[0].epoch.into(), &mut out);
            put_varint(chain.len() as u64, &mut out);
            let mut last = 0;
            for run in chain {
                put_varint(run.prev - last, &mut out);
                put_varint(run.seq - run.prev, &mut out);
                last = run.seq;
            }
        }
        out
    }

    fn decode(body: &Bytes) -> Option<Context> {
        let (mut input, mut context) = (Input::new(body), Context::default());
        for _ in 0..input.varint().ok()? {
            context.counters.insert(u64::from_le_bytes(input.array().ok()?), Total::decode(&mut input)?);
        }
        while input.remaining() > 0 {
            let actor = Actor(u64::from_le_bytes(input.array().ok()?));
            let epoch = u32::try_from(input.varint().ok()?).ok()?;
            let mut seq = 0_u64;
            for _ in 0..input.varint().ok()? {
                let prev = seq.checked_add(input.varint().ok()?)?;
                seq = prev.checked_add(input.varint().ok().filter(|length| *length > 0)?)?;
                context.dots.insert(Dot::new(actor, epoch, seq).ok()?, prev);
            }
        }
        Some(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    proptest! {
        #[test]
        fn a_context_reads_back(dots in vec((0..3u64, 0..2u32, 0..500u64, 1..4u64), 0..40), totals in vec(any::<(u64, u64, i128)>(), 0..4)) {
            let counters = totals.into_iter().map(|(hash, count, sum)| (hash, Total { count, sum })).collect();
            let mut context = Context { counters, ..Context::default() };
            for (actor, epoch, prev, length) in dots {
                context.dots.insert(Dot::new(Actor(actor), epoch, prev + length).unwrap(), prev);
            }
            prop_assert_eq!(Context::decode(&context.encode(usize::MAX).into()), Some(context));
        }

        #[test]
        fn any_bytes_are_a_context_or_none(body in vec(prop_oneof![0..3u8, any::<u8>()], 0..60)) {
            if let Some(context) = Context::decode(&body.into()) {
                prop_assert_eq!(Context::decode(&context.encode(usize::MAX).into()), Some(context));
            }
        }
    }
}
