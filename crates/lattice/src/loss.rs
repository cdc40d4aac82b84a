//! Finds the writes that last-writer-wins destroys although no later writer had seen them.
//!
//! One owner of a key looks at each client's write just before it joins it. A value that gives way to a write whose client
//! had read it was replaced on purpose. Any other value is lost, unless it had expired or is equal to the new one.

use crate::{Partition, Row};
use kula_types::Key;

/// The version of a row that a client had read when it wrote or deleted the row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Basis {
    /// The client gave no context.
    Nothing,
    /// The version that its context names: a value or a delete.
    Version(Key),
}

/// A write that no reader will see again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LostWrite {
    pub lost: Key,
    /// The write or delete that won.
    pub winner: Key,
    pub kind: LossKind,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LossKind {
    /// The winner's client had read an older version.
    Overwritten,
    /// The write was hidden from the start, because something with a later timestamp was there.
    Outranked,
    /// The winner's client had read nothing.
    Blind,
}

/// The result of an owner's check for lost writes when it joins a client's write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Finding {
    Lost(LostWrite),
    /// The client had read this version, which has not reached the owner yet. When it arrives, the write hides it, but it
    /// is not lost.
    Read(Key),
}

impl Partition {
    /// Checks whether joining `delta`, a client's write or delete of one row, into this state loses a write. `basis` is
    /// the version that the client had read. A delete without a context is meant for any version, so it loses nothing.
    pub fn finding(&self, delta: &Partition, basis: Basis) -> Option<Finding> {
        // The delta of a new key stays encoded.
        if basis == Basis::Nothing && self.is_empty() {
            return None;
        }
        let new = delta.rows.iter().next();
        let written = delta.floor.or_else(|| Some(new?.1.marker.as_ref()?.key))?;
        let clustering = new.map(|(clustering, _)| clustering).or_else(|| self.rows.keys().next());
        let (held, floor) = clustering.map_or((None, self.floor), |clustering| {
            let held = self.rows.get(clustering);
            let enclosing = self.floor_over(clustering, self.floor);
            (held, held.map_or(enclosing, |row| row.floor_here(enclosing)))
        });
        let marker = held.and_then(|row| row.marker.as_ref());
        let latest = floor.max(marker.map(|marker| marker.key));
        let is_equal = || held.zip(new).is_some_and(|(held, (_, new))| has_equal_values(held, new));
        if let Some((held, (_, new))) = held.zip(new).filter(|_| latest.is_some_and(|it| it.ties_with(written))) {
            return lost_in_tie(held, new, basis).map(Finding::Lost);
        }
        if let Some(winner) = latest.filter(|latest| *latest >= written) {
            // The same mutation may arrive twice.
            let is_lost = winner > written && !(Some(winner) > floor && is_equal());
            return is_lost.then_some(Finding::Lost(LostWrite { lost: written, winner, kind: LossKind::Outranked }));
        }
        let kind = match basis {
            Basis::Version(read) if latest.is_none_or(|latest| read.beats(latest)) => return Some(Finding::Read(read)),
            Basis::Version(_) => LossKind::Overwritten,
            Basis::Nothing if delta.floor.is_some() => return None,
            Basis::Nothing => LossKind::Blind,
        };
        let lost = marker.filter(|marker| marker.shown(written.ts(), floor))?.key;
        // After a tie, the marker can be of another write than the value that the client has read.
        let was_read = matches!(basis, Basis::Version(read) if read == lost || read.ties_with(lost));
        if was_read || (delta.floor.is_none() && is_equal()) {
            return None;
        }
        Some(Finding::Lost(LostWrite { lost, winner: written, kind }))
    }
}

/// The write that loses the first cell in which two rows with one client timestamp differ.
fn lost_in_tie(held: &Row, new: &Row, basis: Basis) -> Option<LostWrite> {
    let mut values = new.cells.iter().filter_map(|(id, new)| held.cells.get(id)?.lww.as_ref().zip(new.lww.as_ref()));
    let (held, new) = values.find(|(held, new)| held.body != new.body)?;
    if held.compare(new).is_gt() {
        return Some(LostWrite { lost: new.key, winner: held.key, kind: LossKind::Outranked });
    }
    let kind = if basis == Basis::Nothing { LossKind::Blind } else { LossKind::Overwritten };
    held.shown(new.key.ts(), None).then_some(LostWrite { lost: held.key, winner: new.key, kind })
}

fn has_equal_values(held: &Row, new: &Row) -> bool {
    held.cells.len() == new.cells.len()
        && held.cells.iter().zip(new.cells.iter()).all(|((held_id, held), (id, new))| {
            let bodies = held.lww.as_ref().zip(new.lww.as_ref());
            held_id == id && bodies.is_some_and(|(held, new)| held.body == new.body)
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Cell, CellId, Join, Lww, SortedMap};
    use bytes::Bytes;
    use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Timestamp};

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    fn version(micros: i64) -> Key {
        Key::of(at(micros), Dot::new(Actor(1), 0, u64::try_from(micros).unwrap()).unwrap())
    }

    fn put(micros: i64, value: &'static str, expiry: Option<i64>) -> Partition {
        let (key, expiry) = (version(micros), expiry.map(at));
        let cell = Cell::put(key, expiry, Bytes::from_static(value.as_bytes()));
        let marker = Some(Lww { key, exp: expiry, body: crate::Body::Full(Bytes::new()) });
        let cells = SortedMap::one(CellId::simple(ColumnId(1)), cell);
        Partition::of_row(ClusteringKey::default(), Row { marker, cells, ..Row::default() })
    }

    fn delete(micros: i64) -> Partition {
        Partition { floor: Some(Key::delete_at(at(micros))), ..Partition::default() }
    }

    fn lost(lost: Key, winner: Key, kind: LossKind) -> Option<Finding> {
        Some(Finding::Lost(LostWrite { lost, winner, kind }))
    }

    #[test]
    fn a_value_that_nobody_saw_is_lost_to_the_write_that_replaces_it() {
        let held = put(5, "held", None);
        let finds = |delta: &Partition, basis| held.finding(delta, basis);
        let new = put(9, "new", None);
        assert_eq!(finds(&new, Basis::Nothing), lost(version(5), version(9), LossKind::Blind));
        assert_eq!(finds(&new, Basis::Version(version(4))), lost(version(5), version(9), LossKind::Overwritten));
        assert_eq!(finds(&new, Basis::Version(version(5))), None);
        assert_eq!(finds(&new, Basis::Version(version(7))), Some(Finding::Read(version(7))));
        assert_eq!(finds(&put(9, "held", None), Basis::Nothing), None, "an equal value");
        assert_eq!(finds(&held, Basis::Nothing), None, "the same write again");
        let deleted = Key::delete_at(at(9));
        assert_eq!(finds(&delete(9), Basis::Nothing), None, "it means whatever is there");
        assert_eq!(finds(&delete(9), Basis::Version(version(4))), lost(version(5), deleted, LossKind::Overwritten));
        assert_eq!(put(5, "held", Some(8)).finding(&new, Basis::Nothing), None, "it had expired");
        assert_eq!(Partition::default().finding(&new, Basis::Nothing), None);
    }

    #[test]
    fn of_two_writes_with_one_client_timestamp_that_with_the_lesser_value_is_lost() {
        let key = |seq| Key::of_client(at(5), Dot::new(Actor(1), 0, seq).unwrap(), None);
        let write = |seq, value: &'static str| {
            let row = Row::of_cell(CellId::simple(ColumnId(1)), Cell::put(key(seq), None, value.into()));
            let marker = Cell::put(key(seq), None, Bytes::new()).lww;
            Partition::of_row(ClusteringKey::default(), Row { marker, ..row })
        };
        let (mut nine, one) = (write(1, "9"), write(2, "1"));
        assert_eq!(nine.finding(&one, Basis::Nothing), lost(key(2), key(1), LossKind::Outranked));
        assert_eq!(one.finding(&nine, Basis::Nothing), lost(key(2), key(1), LossKind::Blind));
        assert_eq!(nine.finding(&write(3, "9"), Basis::Nothing), None, "a retry");
        nine.join(one);
        assert_eq!(nine.finding(&put(9, "new", None), Basis::Version(key(1))), None, "the winner was read");
    }

    #[test]
    fn a_write_below_what_is_there_is_lost_itself() {
        let held = put(5, "held", None);
        let late = put(3, "late", None);
        assert_eq!(held.finding(&late, Basis::Nothing), lost(version(3), version(5), LossKind::Outranked));
        assert_eq!(held.finding(&put(3, "held", None), Basis::Nothing), None, "an equal value");
        let mut deleted = held.clone();
        deleted.join(delete(7));
        let winner = Key::delete_at(at(7));
        assert_eq!(deleted.finding(&late, Basis::Nothing), lost(version(3), winner, LossKind::Outranked));
        assert_eq!(deleted.finding(&put(9, "new", None), Basis::Nothing), None, "the value was deleted before");
        let early = Key::delete_at(at(4));
        assert_eq!(held.finding(&delete(4), Basis::Nothing), lost(early, version(5), LossKind::Outranked));
    }
}
