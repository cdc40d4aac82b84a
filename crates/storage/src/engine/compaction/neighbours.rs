//! Chooses the SSTables to merge when a table has too many, although no level and no time window is due. Pure.
//!
//! The inputs are neighbours in the order in which their data leaves the disk, so the result can still be dropped whole.
//! The inputs are also of about one size, so a byte is rewritten a logarithmic number of times. The smallest ones alone would
//! not do: every new window would be merged into the same growing SSTable.

use super::plan::{Candidate, window_of};
use crate::engine::sstable::{Sstable, TimestampSpan};
use kula_types::TableSettings;
use std::mem::discriminant;

/// Share of the largest input, in percent, up to which inputs count as being of one size.
const EVEN_PERCENT: u128 = 50;

/// The time for which an SSTable has values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lifetime {
    /// Only tombstones and the keys of expired values are left.
    Over,
    /// Every value expires, within this span.
    Until(TimestampSpan),
    Unlimited,
}

impl Lifetime {
    pub fn of(sstable: &Sstable) -> Lifetime {
        match sstable.statistics().contents().filter(|contents| contents.lasting_bodies == 0) {
            Some(contents) => contents.expiries.map_or(Lifetime::Over, Lifetime::Until),
            None => Lifetime::Unlimited,
        }
    }
}

/// The place of an SSTable in the order of neighbours. All numbers are those of windows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    Dead {
        written: i64,
    },
    Expiring {
        expires: i64,
        written: i64,
        first_expiry: i64,
    },
    Lasting {
        written: i64,
    },
    /// In the newest window, which is the only one of a table without windows, or after it.
    Newest {
        written: i64,
    },
}

/// The places of a table's SSTables, as seen from the newest of `candidates`.
pub(super) fn places(candidates: &[&Candidate], settings: TableSettings) -> impl Fn(&Candidate) -> Place + use<> {
    let newest = candidates.iter().map(|candidate| window_of(candidate, settings)).max();
    move |candidate| match (window_of(candidate, settings), candidate.lifetime) {
        (written, _) if Some(written) >= newest => Place::Newest { written },
        (written, Lifetime::Over) => Place::Dead { written },
        (written, Lifetime::Until(expiry)) => Place::Expiring {
            expires: settings.window.number_of(expiry.highest),
            written,
            first_expiry: settings.window.number_of(expiry.lowest),
        },
        (written, Lifetime::Unlimited) => Place::Lasting { written },
    }
}

/// The best `count` neighbours, in order. `order` gives the place, the seal round and the size of an SSTable.
pub(super) fn choose<'a, R: Ord + Copy>(
    candidates: &[&'a Candidate],
    count: usize,
    order: impl Fn(&Candidate) -> (Place, R, u128),
) -> Option<Vec<&'a Candidate>> {
    let mut sorted = Vec::from_iter(candidates.iter().map(|candidate| (order(candidate), *candidate)));
    sorted.sort_by_key(|(order, candidate)| (*order, candidate.file));
    let mut expiries = sorted.iter().filter_map(|((place, ..), _)| match place {
        Place::Expiring { expires, .. } => Some(*expires),
        Place::Dead { .. } | Place::Lasting { .. } | Place::Newest { .. } => None,
    });
    let expiry_span = expiries.next().zip(expiries.next_back()).map_or(0, |(first, last)| last - first);
    let best = sorted.windows(count).min_by_key(|some| {
        let (((first, round, _), _), ((last, ..), _)) = (some[0], some[count - 1]);
        let (sum, largest) =
            some.iter().fold((0_u128, 0_u128), |(sum, largest), ((.., size), _)| (sum + size, largest.max(*size)));
        let skew = (100 * largest / sum.max(1)).max(EVEN_PERCENT);
        let mixes_rounds = some.iter().any(|((_, other, _), _)| *other != round);
        (discriminant(&first) != discriminant(&last), delays_expiry(first, last, expiry_span), mixes_rounds, skew, sum)
    })?;
    Some(best.iter().map(|(_, candidate)| *candidate).collect())
}

/// Whether a merge would keep the values of `first` longer by more than half of their lifetime. Backfilled values look as
/// if they had a long one, so half of the span of the table's expiries is too much as well.
fn delays_expiry(first: Place, last: Place, expiry_span: i64) -> bool {
    let (Place::Expiring { expires, written, first_expiry }, Place::Expiring { expires: later, .. }) = (first, last)
    else {
        return false;
    };
    let delay_max = (expires - written).max(0) / 2;
    // An SSTable with very different TTLs was never going to be dropped in time for the short ones.
    let waits_from = if expires - first_expiry > delay_max { expires } else { first_expiry };
    later - waits_from > delay_max || later - expires > expiry_span / 2
}
