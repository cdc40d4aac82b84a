//! The stamps that CQL does not show: those of a row itself, and before Cassandra 5.0 those of collections. Pure.
//!
//! The cells that show their stamps speak for the timestamps of those that do not. A hidden TTL that decides how long data
//! lives must be stated.

use super::{Cell, Marker, Row, Shape, Stamp};
use crate::limits::EXPIRY_TOLERANCE_MICROS;
use serde::{Deserialize, Serialize};

/// The timestamp of data for which CQL shows none. Every write or delete of an application wins over it.
const UNKNOWN_TIMESTAMP: i64 = 1;

/// The stated TTL of data that was written with the other cells of its row, or with the table's default TTL if it has none.
pub const TTL_OF_CELLS: u32 = u32::MAX;

/// The TTLs that the user has stated for a table, where CQL hides them: seconds, or `TTL_OF_CELLS`. 0 is no TTL, as in CQL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StatedTtls {
    pub row: Option<u32>,
    pub collections: Option<u32>,
}

/// The kind of a row whose life CQL does not fully show, with the effect of the stated TTL. A row has the first that applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Guess {
    /// The row has collections or user types without stamps.
    CollectionsExpire,
    CollectionsStay,
    /// The row has only its key.
    KeyOnlyExpires,
    KeyOnlyStays,
    /// All cells have a TTL, and the row itself may or may not outlive them.
    RowExpires,
    RowStays,
    /// The source shows all stamps of the row's collections, and the target none. Only a comparison meets this kind.
    HiddenInTarget,
}

fn seconds(stated: Option<u32>) -> Option<u32> {
    stated.filter(|ttl| *ttl != TTL_OF_CELLS)
}

fn expiry(ttl: u32, from: i64) -> Option<i64> {
    (ttl > 0).then(|| from.saturating_add(i64::from(ttl) * 1_000_000))
}

impl Row {
    /// The stamp of the row's own existence. The oldest cell most likely came with the `INSERT`.
    pub(super) fn marker(&self, shape: &Shape, now: i64) -> Stamp {
        if let Marker::At(shown) = self.shown_marker {
            return shown;
        }
        let has_cells = self.cells.iter().any(|cells| !cells.is_empty());
        match (self.stamps().min(), seconds(shape.ttls.row)) {
            (Some(oldest), None) => oldest,
            (Some(oldest), Some(ttl)) => {
                let stated = expiry(ttl, oldest.timestamp.min(now));
                // One stamp for the row and its cells keeps them in one statement, and ends them together.
                let is_same = stated.zip(oldest.expires).is_some_and(|(a, b)| a.abs_diff(b) <= EXPIRY_TOLERANCE_MICROS);
                if is_same { oldest } else { Stamp { expires: stated, ..oldest } }
            }
            (None, None) if has_cells => self.guess(shape, now),
            (None, ttl) => {
                Stamp { timestamp: UNKNOWN_TIMESTAMP, expires: expiry(ttl.unwrap_or(shape.default_ttl), now) }
            }
        }
    }

    /// The stamp for cells that show none. They expire with the last of the others, and stay if one of those does.
    pub(super) fn guess(&self, shape: &Shape, now: i64) -> Stamp {
        let oldest = self.stamps().min();
        let expires = match (seconds(shape.ttls.collections), oldest) {
            (Some(ttl), _) => expiry(ttl, now),
            (None, Some(_)) => self.stamps().try_fold(i64::MIN, |last, stamp| Some(last.max(stamp.expires?))),
            (None, None) => expiry(seconds(shape.ttls.row).unwrap_or(shape.default_ttl), now),
        };
        Stamp { timestamp: oldest.map_or(UNKNOWN_TIMESTAMP, |oldest| oldest.timestamp), expires }
    }

    /// The guess that decides how long the row or a part of it lives; None if CQL shows all that matters.
    pub(crate) fn guessed(&self, shape: &Shape, now: i64) -> Option<Guess> {
        let choice = |stamp: Stamp, expires, stays| Some(if stamp.expires.is_some() { expires } else { stays });
        if shape.has_counters() {
            None
        } else if self.cells.iter().flatten().any(|cell| cell.stamp.is_none()) {
            choice(self.guess(shape, now), Guess::CollectionsExpire, Guess::CollectionsStay)
        } else if !self.may_outlive_cells(shape) {
            None
        } else if self.stamps().next().is_none() {
            choice(self.marker(shape, now), Guess::KeyOnlyExpires, Guess::KeyOnlyStays)
        } else {
            choice(self.marker(shape, now), Guess::RowExpires, Guess::RowStays)
        }
    }

    /// Whether the row's own TTL is hidden, and no cell shows that the row stays anyway.
    fn may_outlive_cells(&self, shape: &Shape) -> bool {
        let is_hidden = self.shown_marker == Marker::Hidden && self.own_stamp.is_none();
        is_hidden && self.has_marker(shape) && self.stamps().all(|stamp| stamp.expires.is_some())
    }

    /// The options for the TTLs that this row needs and the user has not stated.
    pub(crate) fn unstated(&self, shape: &Shape) -> impl Iterator<Item = &'static str> + use<> {
        let StatedTtls { row, collections } = shape.ttls;
        let hides = !shape.has_counters() && self.cells.iter().flatten().any(|cell| cell.stamp.is_none());
        let lacks_collections = hides && collections.or(row.filter(|_| self.stamps().next().is_none())).is_none();
        let lacks_row = row.is_none() && self.may_outlive_cells(shape) && !(hides && collections == Some(0));
        [lacks_row.then_some("--row-ttl"), lacks_collections.then_some("--collection-ttl")].into_iter().flatten()
    }

    /// Whether the row ends by itself in one cluster and stays in the other, as far as the target shows that.
    pub(crate) fn has_other_life_in(&self, shape: &Shape, target: &Row, now: i64) -> bool {
        let Marker::At(theirs) = target.shown_marker else { return false };
        let has_lasting_cell = target.stamps().any(|stamp| stamp.expires.is_none());
        !has_lasting_cell
            && self.has_marker(shape)
            && self.marker(shape, now).expires.is_some() != theirs.expires.is_some()
    }

    /// A collection that the target has without the expiry which it is stated to have.
    pub(crate) fn unexpiring_in<'a>(&self, shape: &'a Shape, target: &Row, now: i64) -> Option<&'a str> {
        let guess =
            Some(self.guess(shape, now)).filter(|guess| guess.expires.is_some() && self.stamps().next().is_some())?;
        let stays = |(own, theirs): (&Cell, &Cell)| {
            own.stamp.is_none() && theirs.stamp == Some(Stamp { expires: None, ..guess })
        };
        let mut columns = shape.columns.iter().zip(self.cells.iter().zip(&target.cells));
        columns.find(|(_, (own, theirs))| own.iter().zip(*theirs).any(stays)).map(|(column, _)| column.name.as_str())
    }

    /// Whether the row exists by itself, and not only through its cells.
    pub(super) fn has_marker(&self, shape: &Shape) -> bool {
        !self.is_static(shape) && !shape.has_counters() && !shape.lacks_markers && self.shown_marker != Marker::Absent
    }

    /// Whether nothing of the row is left to write.
    pub(crate) fn has_expired(&self, shape: &Shape, now: i64) -> bool {
        let cells = self.cells.iter().flatten().map(|cell| cell.stamp.unwrap_or_else(|| self.guess(shape, now)));
        let marker = std::iter::once(()).filter(|()| self.has_marker(shape)).map(|()| self.marker(shape, now));
        cells.chain(marker).all(|stamp| stamp.ttl(now).is_none())
    }
}
