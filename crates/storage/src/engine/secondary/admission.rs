//! Decides which entries one search may name, and notes where its candidates come from.

use super::{
    IndexError,
    file::Segment,
    fingerprints::Fingerprints,
    search::Source,
    stale::{Origin, PartId, Stale},
};
use crate::limits::RANGE_BYTES_MAX;
use bytes::Bytes;
use kula_index::{RowSet, Score};
use kula_types::Token;
use roaring::RoaringBitmap;
use std::{
    cell::RefCell,
    ops::{Range, RangeInclusive},
    sync::Arc,
};

pub(super) struct Admission {
    pub tokens: RangeInclusive<Token>,
    pub among: Option<RowSet>,
    stale: Option<Arc<Stale>>,
    none: RoaringBitmap,
    trail: RefCell<Trail>,
}

/// An entry that was offered as a candidate.
#[derive(Debug)]
pub(super) struct Offered {
    /// The key of a place, or the term of a view.
    pub key: Bytes,
    pub score: Option<Score>,
    pub origin: Origin,
}

#[derive(Default)]
struct Trail {
    offered: Vec<Offered>,
    /// The memory of `offered` now, and after displaced candidates were last removed.
    bytes: usize,
    kept_bytes: usize,
}

impl Admission {
    pub fn new(tokens: RangeInclusive<Token>, among: Option<RowSet>, stale: Option<Arc<Stale>>) -> Admission {
        Admission { tokens, among, stale, none: RoaringBitmap::new(), trail: RefCell::default() }
    }

    pub fn stale(&self, part: &PartId) -> &RoaringBitmap {
        self.stale.as_ref().and_then(|stale| stale.of(part)).unwrap_or(&self.none)
    }

    /// Notes the origin of a candidate. `is_kept` tells whether an earlier one may still belong to the page.
    pub fn note(&self, new: Offered, is_kept: impl Fn(&Offered) -> bool) {
        let Trail { offered, bytes, kept_bytes } = &mut *self.trail.borrow_mut();
        let size = |it: &Offered| size_of::<Offered>() + it.key.len();
        if *bytes > *kept_bytes + RANGE_BYTES_MAX {
            offered.retain(is_kept);
            *bytes = offered.iter().map(size).sum();
            *kept_bytes = *bytes;
        }
        *bytes += size(&new);
        offered.push(new);
    }

    pub fn into_offered(self) -> Vec<Offered> {
        self.trail.into_inner().offered
    }

    /// The test for the entries of a segment, of which `entries` have the search's tokens.
    pub fn gate<'a>(&'a self, source: Source<'a>, segment: &Segment, entries: Range<u32>) -> Gate<'a> {
        let among = self.among.as_ref().and_then(|among| Some((among, Fingerprints::of(source)?)));
        Gate { entries, stale: Some(self.stale(&segment.id)).filter(|it| !it.is_empty()), among, error: None }
    }
}

pub(super) struct Gate<'a> {
    entries: Range<u32>,
    stale: Option<&'a RoaringBitmap>,
    among: Option<(&'a RowSet, Fingerprints<'a>)>,
    error: Option<IndexError>,
}

impl Gate<'_> {
    /// Whether an entry may be a candidate. The answers count only if `close` succeeds.
    #[inline]
    pub fn admits(&mut self, entry: u32) -> bool {
        self.entries.contains(&entry)
            && self.among.as_mut().is_none_or(|(among, prints)| match prints.at(entry) {
                Ok(print) => among.contains(print),
                Err(error) => {
                    (self.error, self.entries) = (Some(error), 0..0);
                    false
                }
            })
            && self.stale.is_none_or(|stale| !stale.contains(entry))
    }

    pub fn close(self) -> Result<(), IndexError> {
        self.error.map_or(Ok(()), Err)
    }
}
