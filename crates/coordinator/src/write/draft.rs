//! A write between minting and encoding, and the origin of its date.

use super::delta::Intent;
use crate::{messages::DeltaKind, mint::Minted};
use kula_lattice::Basis;
use kula_types::Timestamp;

/// The origin of a write's date.
#[derive(Clone, Copy, Debug)]
pub(super) enum Dating {
    /// The date never changes: the client gave it, or the write makes a sibling, whose date decides nothing.
    Fixed,
    /// As `Fixed`, for a write that repeats an earlier try, which `recorded_by` nodes have recorded.
    Repeated { recorded_by: u32 },
    /// The write makes a sibling, and has an Idempotency-Key. An owner that has another try of the request asks this node
    /// to search for it again.
    NewSibling,
    /// The caller has made the delta, with its dots and dates.
    OfDelta(DeltaKind),
    /// The clock gave the date, or the driver's request. An owner that holds a later one may ask for a new date, which has
    /// happened `redated` times.
    Clock { date: Timestamp, redated: u32 },
}

/// A write that has its id and date, and is not encoded yet.
pub(super) struct Draft {
    pub intent: Intent,
    pub stamp: Timestamp,
    pub expires: Option<Timestamp>,
    pub minted: Minted,
    pub dating: Dating,
    pub basis: Option<Basis>,
}
