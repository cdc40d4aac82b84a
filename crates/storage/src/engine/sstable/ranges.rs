//! Range deletes between memory, where a partition has them in one list, and segments, each of which has those over its
//! own rows.

use super::error::DamageKind;
use bytes::Bytes;
use kula_lattice::{Partition, RangeFloors, Row};
use kula_types::{ClusteringKey, Key};
use std::{iter, mem, ops::Bound};

/// A partition's content at one position: a row, or a step of its range floors, or both.
pub(super) struct Entry<'a> {
    /// A clustering key, or the byte string at which a range begins or ends.
    pub position: &'a Bytes,
    /// The floor that holds from here on, if it changes.
    pub step: Option<Option<Key>>,
    pub row: Option<&'a Row>,
}

/// The rows and the steps of the range floors, in order. A range of the piece before ends at `end`, unless this piece
/// goes on with another one there.
pub(super) fn entries<'a>(end: Option<&'a Bytes>, partition: &'a Partition) -> impl Iterator<Item = Entry<'a>> {
    let next = partition.ranges.iter().next().map(|(start, _)| start);
    let end = end.filter(|end| next != Some(*end)).map(|end| (end, None));
    let mut steps = end.into_iter().chain(partition.ranges.iter()).peekable();
    let mut rows = partition.rows.iter().filter(|(_, row)| !row.is_bottom()).peekable();
    iter::from_fn(move || {
        let position = match (steps.peek(), rows.peek()) {
            (Some((start, _)), Some((clustering, _))) => (*start).min(&clustering.0),
            (Some((start, _)), None) => *start,
            (None, Some((clustering, _))) => &clustering.0,
            (None, None) => return None,
        };
        let step = steps.next_if(|(start, _)| *start == position).map(|(_, floor)| floor);
        let row = rows.next_if(|(clustering, _)| clustering.0 == *position).map(|(_, row)| row);
        Some(Entry { position, step, row })
    })
}

/// The positions that a piece of a partition takes.
pub(in crate::engine) struct Taken {
    pub first: Bytes,
    /// The lowest position that the next piece may have.
    pub end: Bytes,
}

impl Taken {
    /// Returns None if the piece has neither rows nor range deletes.
    pub fn of(partition: &Partition) -> Option<Self> {
        if partition.rows.encoded().is_some() && partition.ranges.is_empty() {
            return Some(Taken {
                first: partition.rows.key_at(0)?.0,
                end: just_after(partition.rows.last_key()?.as_bytes()),
            });
        }
        let (mut first, mut end) = (None, None);
        for Entry { position, step, row } in entries(None, partition) {
            first = first.or(Some(position));
            // The end of a range takes no position: the next piece may go on there.
            let is_end = row.is_none() && step == Some(None);
            end = Some(if is_end { position.clone() } else { just_after(position) });
        }
        Some(Taken { first: first?.clone(), end: end? })
    }
}

/// The lowest position above this one.
pub(super) fn just_after(position: &[u8]) -> Bytes {
    Bytes::from([position, &[0]].concat())
}

/// The range floors of the partition that is being written, as far as they are in no finished segment.
#[derive(Default)]
pub(super) struct OpenRanges {
    /// Ranges that end in the open segment.
    closed: RangeFloors,
    /// The floor at the last position, and where in the segment its range begins.
    open: Option<(Bytes, Key)>,
    /// End of the open range, unless the next piece of the partition goes on with it.
    pub end: Option<Bytes>,
}

impl OpenRanges {
    /// Whether this floor holds at the last position.
    pub fn holds(&self, floor: Option<Key>) -> bool {
        self.open.as_ref().map(|(_, floor)| *floor) == floor
    }

    /// From `start` on another floor holds.
    pub fn step(&mut self, start: &Bytes, floor: Option<Key>) {
        self.close(Bound::Excluded(ClusteringKey(start.clone())));
        self.open = floor.map(|floor| (start.clone(), floor));
    }

    /// The range floors of the open segment. The partition goes on in the next one, at the position `cut`.
    pub fn cut(&mut self, cut: &[u8]) -> RangeFloors {
        let cut = Bytes::copy_from_slice(cut);
        let open = self.open.as_ref().map(|(_, floor)| (cut.clone(), *floor));
        self.close(Bound::Excluded(ClusteringKey(cut)));
        self.open = open;
        mem::take(&mut self.closed)
    }

    /// The range floors of the partition's last segment.
    pub fn finish(&mut self) -> RangeFloors {
        let end = self.end.take().map_or(Bound::Unbounded, |end| Bound::Excluded(ClusteringKey(end)));
        self.close(end);
        mem::take(&mut self.closed)
    }

    fn close(&mut self, end: Bound<ClusteringKey>) {
        if let Some((start, floor)) = self.open.take() {
            self.closed.cover(Bound::Included(ClusteringKey(start)), end, floor);
        }
    }
}

/// Checks the range floors of a segment: there are some, and none reaches into the next segment.
pub(super) fn check(ranges: &RangeFloors, continues: bool) -> Result<(), DamageKind> {
    match ranges.iter().last() {
        None => Err(DamageKind::Contradiction),
        Some((_, Some(_))) if continues => Err(DamageKind::Contradiction),
        Some(_) => Ok(()),
    }
}
