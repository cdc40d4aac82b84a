//! L: the last-writer-wins register (`docs/mechanism/cell.md`; Shapiro et al., LWW-Register).

use crate::Join;
use bytes::Bytes;
use kula_fault::{Mutant, planted};
use kula_types::{Key, Timestamp};
use std::{cmp::Ordering, fmt};

/// The content of a value. The order is part of the join: a stub wins over a present body, a present body wins over an
/// omitted one, and of two present bodies the one with the greater bytes wins.
#[derive(Clone, PartialEq, Eq)]
pub enum Body {
    Full(Bytes),
    Absent(Absent),
}

/// Reason why the bytes are missing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Absent {
    /// The value has expired and its bytes were dropped. Its key and expiry stay, so digests do not change.
    Stub,
    /// The sibling's bytes were left out of an outline (`part`). Another answer has them, and a join restores them.
    /// Such a body is never stored: a mutation with one is refused.
    Omitted { bytes: u32 },
}

impl Body {
    pub const STUB: Body = Body::Absent(Absent::Stub);

    pub fn bytes(&self) -> Option<&Bytes> {
        match self {
            Body::Full(bytes) => Some(bytes),
            Body::Absent(_) => None,
        }
    }

    /// Length of the value, whether its bytes are present or omitted.
    pub fn len(&self) -> usize {
        match self {
            Body::Absent(Absent::Omitted { bytes }) => usize::try_from(*bytes).unwrap_or(usize::MAX),
            Body::Full(bytes) => bytes.len(),
            Body::Absent(Absent::Stub) => 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn is_omitted(&self) -> bool {
        matches!(self, Body::Absent(Absent::Omitted { .. }))
    }

    /// Whether the body is present and not expired. Visibility also depends on the floors.
    pub(crate) fn shown_at(&self, exp: Option<Timestamp>, now: Timestamp) -> bool {
        *self != Body::STUB && exp.is_none_or(|exp| exp > now)
    }
}

impl Ord for Body {
    fn cmp(&self, other: &Self) -> Ordering {
        let rank = |body: &Body| match body {
            Body::Absent(Absent::Omitted { bytes }) => (0, *bytes),
            Body::Full(_) => (1, 0),
            Body::Absent(Absent::Stub) => (2, 0),
        };
        rank(self).cmp(&rank(other)).then_with(|| self.bytes().cmp(&other.bytes()))
    }
}

impl PartialOrd for Body {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Body::Full(bytes) if bytes.len() <= 32 => write!(f, "{bytes:?}"),
            Body::Full(bytes) => write!(f, "{} bytes", bytes.len()),
            Body::Absent(Absent::Omitted { bytes }) => write!(f, "{bytes} bytes left out"),
            Body::Absent(Absent::Stub) => f.write_str("stub"),
        }
    }
}

/// No expiry counts as the latest of all.
pub(crate) fn compare_expiry(left: Option<Timestamp>, right: Option<Timestamp>) -> Ordering {
    match (left, right) {
        (None, None) => Ordering::Equal,
        (None, Some(_)) => Ordering::Greater,
        (Some(_), None) => Ordering::Less,
        (Some(left), Some(right)) => left.cmp(&right),
    }
}

/// A write to a register. A row's marker is a register too.
///
/// The join is the maximum by (key, expiry with None highest, stub > full, bytes). The expiry is compared before the
/// body. So the winner does not depend on which replica has already dropped the bytes of an expired value.
/// If clients gave two writes one timestamp, their contents are compared first, as in Cassandra.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lww {
    pub key: Key,
    /// Expiry: the value is visible while `now < exp`.
    pub exp: Option<Timestamp>,
    pub body: Body,
}

impl Lww {
    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        if planted(Mutant::EqualTimestampsPerCell) && self.key.ts() == other.key.ts() {
            return self.body.cmp(&other.body);
        }
        let mut is_tie = self.key.ties_with(other.key);
        if planted(Mutant::ClientsTieById) {
            is_tie = false;
        }
        let by_content = if is_tie { self.content().cmp(&other.content()) } else { Ordering::Equal };
        by_content
            .then_with(|| self.key.cmp(&other.key))
            .then_with(|| compare_expiry(self.exp, other.exp))
            .then_with(|| self.body.cmp(&other.body))
    }

    /// The order of a tie. A value with a TTL wins against one without, and expiry times count in whole seconds (`Cells.reconcile`
    /// in Cassandra). A stub thus ties only with values that have expired too.
    fn content(&self) -> (Option<i64>, u64, &Body) {
        (self.exp.map(|exp| exp.micros().div_euclid(1_000_000)), self.key.rank(), &self.body)
    }

    /// Whether this is another write than `held`, and wins against it. Which of two expired values of a tie is left depends on
    /// when their bytes were dropped, so neither replaces the other.
    pub(crate) fn replaces(&self, held: &Lww) -> bool {
        let have_expired =
            self.key.ties_with(held.key) && self.body == Body::STUB && self.content().0 == held.content().0;
        self.key != held.key && self.compare(held).is_gt() && !have_expired
    }
}

impl Join for Lww {
    fn join(&mut self, other: Self) {
        if self.compare(&other) == Ordering::Less {
            *self = other;
        }
    }
}
