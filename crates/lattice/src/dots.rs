//! The dot store: siblings as in Dynamo (§4.4), implemented as a delta-CRDT with an exact causal context (Almeida et
//! al., "Delta State Replicated Data Types", 2018; Preguiça et al., "Dotted Version Vectors", 2010).

use crate::{Body, Join, Run, Seen, SortedMap, register::compare_expiry};
use kula_fault::{Mutant, planted};
use kula_types::{Dot, Key, Timestamp};
use std::{cmp::Ordering, fmt};

/// Identifies a client's operation: the hash of its Idempotency-Key. Two dots with the same op-id are one sibling.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpId(pub [u8; 16]);

/// A sibling.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Live {
    pub hlc: Timestamp,
    /// The client's operation. None if the client gave no Idempotency-Key; the dot then identifies the operation.
    pub op_id: Option<OpId>,
    /// Expiry: the sibling is visible while `now < exp`.
    pub exp: Option<Timestamp>,
    pub body: Body,
    /// The last sequence number that the dot's actor remembered for this key. Always below the dot's own.
    pub prev: u64,
}

/// The siblings of a cell, and the dots of everything that they replaced.
///
/// Invariant: live ⊆ seen, each live dot with its whole interval (prev, seq].
/// Join: live' = (A ∩ B) ∪ (A ∖ seen B) ∪ (B ∖ seen A); seen' = union.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Dots {
    pub live: SortedMap<Dot, Live>,
    pub seen: Seen,
}

impl Live {
    /// Key that is compared with floors to decide whether the sibling is deleted.
    pub fn key(&self, dot: Dot) -> Key {
        Key::of(self.hlc, dot)
    }

    /// Order of two siblings with the same dot, of which a join keeps the greater. Without a malfunction they differ
    /// only in whether the body is there. The body is compared last, so the winner does not depend on whether a replica
    /// has already dropped the bytes of an expired value.
    fn compare(&self, other: &Self) -> Ordering {
        compare_expiry(self.exp, other.exp)
            .then_with(|| (self.hlc, self.op_id, self.prev).cmp(&(other.hlc, other.op_id, other.prev)))
            .then_with(|| self.body.cmp(&other.body))
    }
}

impl Dots {
    /// A dot store with one new sibling.
    pub fn one(dot: Dot, live: Live) -> Self {
        let seen = Seen::one(dot, live.prev);
        Dots { live: SortedMap::one(dot, live), seen }
    }

    pub fn is_empty(&self) -> bool {
        self.live.is_empty() && self.seen.is_empty()
    }

    /// False only if no live dot is in the set. An addition to a counter has seen nothing but itself, and so visits few entries.
    fn may_have_live_in(&self, seen: &Seen) -> bool {
        let live = self.live.as_slice();
        let is_met = |run: &Run| {
            let next = live.get(live.partition_point(|(dot, _)| (dot.actor(), dot.seq()) <= (run.actor, run.prev)));
            next.is_some_and(|(dot, _)| dot.actor() == run.actor && dot.seq() <= run.seq)
        };
        seen.len() > live.len() || seen.watermark().is_some() || seen.iter().any(is_met)
    }

    /// Calls `visit` once with each sibling, or with `among` only with those whose dots are in that set.
    pub(crate) fn visit_live(&self, among: Option<&Seen>, mut visit: impl FnMut(&Live)) {
        let live = self.live.as_slice();
        let Some(seen) = among.filter(|seen| seen.len() <= live.len() && seen.watermark().is_none()) else {
            let is_among = |(dot, _): &&(Dot, Live)| among.is_none_or(|seen| seen.contains(*dot));
            return live.iter().filter(is_among).for_each(|(_, live)| visit(live));
        };
        for run in seen.iter() {
            let first = live.partition_point(|(dot, _)| (dot.actor(), dot.seq()) <= (run.actor, run.prev));
            let met = live[first..].iter().take_while(|(dot, _)| dot.actor() == run.actor && dot.seq() <= run.seq);
            met.filter(|(dot, _)| dot.epoch() == run.epoch).for_each(|(_, live)| visit(live));
        }
    }

    /// First live dot that is missing from `seen`. None unless the invariant is broken.
    pub fn unseen(&self) -> Option<Dot> {
        let broken = |(dot, live): &(Dot, Live)| {
            live.prev >= dot.seq() || !self.seen.covers(*dot, live.prev) || self.seen.watermark() >= Some(dot.epoch())
        };
        self.live.as_slice().iter().find(|entry| broken(entry)).map(|(dot, _)| *dot)
    }
}

impl Join for Live {
    fn join(&mut self, other: Self) {
        if self.compare(&other) == Ordering::Less {
            *self = other;
        }
    }
}

impl Join for Dots {
    fn join(&mut self, mut other: Self) {
        // Each side must be compared with the other side's `seen` from before the join. Dots that both sides have
        // survive both passes, so the order of the passes does not matter.
        if self.may_have_live_in(&other.seen) {
            self.live.retain(|dot, _| !other.seen.contains(*dot) || other.live.contains(dot));
        }
        other.live.retain(|dot, _| !self.seen.contains(*dot) || self.live.contains(dot));
        if planted(Mutant::TwinByValue) {
            other.live.retain(|_, theirs| !self.live.values().any(|mine| mine.body == theirs.body));
        }
        self.live.join(other.live);
        self.seen.join(other.seen);
        if planted(Mutant::DeadDotsForgotten) {
            self.seen = Seen::new();
            self.live.iter().for_each(|(dot, live)| self.seen.insert(*dot, live.prev));
        }
        debug_assert_eq!(self.unseen(), None);
    }
}

impl fmt::Debug for OpId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        data_encoding::HEXLOWER.encode_write(&self.0, f)
    }
}
