//! The context of a typed value: what a page showed, so that a removal takes exactly that (`docs/format/entry.md`, "Context").

use crate::{
    cluster::{CellAt, Target},
    error::CrdtError,
};
use bytes::Bytes;
use kula_coordinator::Applied;
use kula_lattice::{
    ContextError, ContextKey, Dots, Live, Seen, Tally, UnreadableEntry,
    codec::{Input, put_varint},
    context,
    entry::{EntryCell, Total},
};
use kula_types::{Actor, Dot, Timestamp};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// The version of a token with this body. Version 1 is that of buckets.
const VERSION: u8 = 2;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Context {
    /// The dots of the elements and quantities that were shown.
    pub(crate) dots: Seen,
    /// The additions that each counter had, by the hash of its row's key. A fold replaces their dots, but not their number.
    counters: BTreeMap<u64, Total>,
    /// The older entries of a cell that has too many for `dots`.
    overflow: Option<Overflow>,
}

/// The entries of a cell up to a date, apart from those that the context names. A removal reads them again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Overflow {
    through: Timestamp,
    /// Hash of the row's key and of their dots. It differs if the removal finds an entry that the reader has not seen.
    hash: u64,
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

/// The key in `counters` that names the cell of the overflow. Nodes of 0.1.0 ignore it.
fn overflow_mark(at: &CellAt) -> u64 {
    !hash_of(at)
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

    /// The context of a single cell whose dots do not fit a token. It names the newest entries, and has a hash of the others.
    pub(crate) fn of_large_cell(at: &CellAt, dots: &Dots) -> Result<Context, UnreadableEntry> {
        let mut dates: Vec<Timestamp> = dots.live.values().map(|live| live.hlc).collect();
        dates.sort_unstable_by(|one, other| other.cmp(one));
        let (mut named, mut context) = (dots.clone(), Context::default());
        // Each turn names at most half as many entries.
        while let Some(&through) = dates.get(named.live.len() / 2) {
            named.live.retain(|_, live| live.hlc > through);
            context = Context::default();
            context.counters.insert(overflow_mark(at), Total::default());
            shown_dots(&named, &mut context.dots)?;
            context.overflow = Some(context.overflow_of(at, dots, through));
            if context.fits() {
                break;
            }
        }
        Ok(context)
    }

    fn overflow_of(&self, at: &CellAt, dots: &Dots, through: Timestamp) -> Overflow {
        let mut hasher = Xxh3::with_seed(hash_of(at));
        for (dot, _) in dots.live.iter().filter(|(dot, live)| live.hlc <= through && !self.dots.contains(**dot)) {
            [dot.actor().0, dot.epoch().into(), dot.seq()]
                .iter()
                .for_each(|number| hasher.update(&number.to_le_bytes()));
        }
        Overflow { through, hash: hasher.digest() }
    }

    /// Whether a removal must read a cell to find all that the reader has seen.
    pub(crate) fn has_overflow(&self) -> bool {
        self.overflow.is_some()
    }

    /// Keeps the entries of a cell that the reader has seen. Fails if the hash cannot tell which those are.
    pub(crate) fn retain_seen(&self, at: &CellAt, dots: &mut Dots) -> Result<(), CrdtError> {
        let is_named = |dot: &Dot| self.dots.contains(*dot);
        let is_hashed = |live: &Live| self.overflow.is_some_and(|seen| live.hlc <= seen.through);
        let is_unchanged = self.overflow.is_some_and(|seen| seen == self.overflow_of(at, dots, seen.through));
        let has_older = dots.live.iter().any(|(dot, live)| is_hashed(live) && !is_named(dot));
        if has_older && !is_unchanged && self.counters.contains_key(&overflow_mark(at)) {
            return Err(CrdtError::ContextOutdated { applied: Applied::No });
        }
        dots.live.retain(|dot, live| is_named(dot) || (is_unchanged && is_hashed(live)));
        Ok(())
    }

    pub(crate) fn total_of(&self, counter: &CellAt) -> Option<Total> {
        self.counters.get(&hash_of(counter)).copied()
    }

    /// Whether a token has room for all of it.
    pub(crate) fn fits(&self) -> bool {
        self.encode().len() <= context::BODY_BYTES_MAX
    }

    /// The token. The context of a page always fits one.
    pub fn seal(&self, target: &Target, with: &ContextKey) -> String {
        with.seal(VERSION, &self.encode(), target.table.id, &target.key)
    }

    /// Decodes a token. Fails unless it was made for this table and key, with one of `keys`.
    pub fn open(text: &str, target: &Target, keys: &[ContextKey]) -> Result<Context, ContextError> {
        let body = context::open(VERSION, text, target.table.id, &target.key, keys)?;
        Context::decode(&body).ok_or(ContextError::Malformed)
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_varint(self.counters.len() as u64, &mut out);
        for (hash, total) in &self.counters {
            out.extend_from_slice(&hash.to_le_bytes());
            total.encode(&mut out);
        }
        let runs: Vec<_> = self.dots.iter().collect();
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
        if let Some(Overflow { through, hash }) = self.overflow {
            // The epoch and the count of a chain without intervals mark the overflow.
            out.extend([&hash.to_le_bytes()[..], &[0, 0], &through.micros().to_le_bytes()].concat());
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
            let (intervals, mut seq) = (input.varint().ok()?, 0_u64);
            if intervals == 0 {
                let through = Timestamp::from_micros(i64::from_le_bytes(input.array().ok()?)).ok()?;
                context.overflow = Some(Overflow { through, hash: actor.0 });
            }
            for _ in 0..intervals {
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
        fn a_context_reads_back(dots in vec((0..3u64, 0..2u32, 0..500u64, 1..4u64), 0..40), totals in vec(any::<(u64, u64, i128)>(), 0..4), overflow in any::<Option<(u32, u64)>>()) {
            let overflow = overflow.map(|(micros, hash)| Overflow { through: Timestamp::from_micros(micros.into()).unwrap(), hash });
            let counters = totals.into_iter().map(|(hash, count, sum)| (hash, Total { count, sum })).collect();
            let mut context = Context { counters, overflow, ..Context::default() };
            for (actor, epoch, prev, length) in dots {
                context.dots.insert(Dot::new(Actor(actor), epoch, prev + length).unwrap(), prev);
            }
            prop_assert_eq!(Context::decode(&context.encode().into()), Some(context));
        }

        #[test]
        fn any_bytes_are_a_context_or_none(body in vec(prop_oneof![0..3u8, any::<u8>()], 0..60)) {
            if let Some(context) = Context::decode(&body.into()) {
                prop_assert_eq!(Context::decode(&context.encode().into()), Some(context));
            }
        }
    }
}
