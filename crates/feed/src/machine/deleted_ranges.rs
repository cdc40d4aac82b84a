//! The range tombstones that a stream has shown lately.
//!
//! Repairs, restores and the feed's own reads each cut a tombstone at the ends of their pages, so no hash finds its copies.

use super::targets::{Span, spans};
use crate::limits;
use kula_lattice::{RangeFloors, Slice};
use kula_types::{ClusteringKey, Key, Map};

#[derive(Default)]
pub struct DeletedRanges {
    by_partition: Map<u128, RangeFloors>,
    /// An upper bound, because adjacent ranges of one tombstone merge.
    heap_bytes: usize,
}

impl DeletedRanges {
    /// Whether this tombstone was shown for the whole span.
    pub fn has(&self, partition: u128, span: &Span, floor: Key) -> bool {
        let known = self.by_partition.get(&partition).map(|known| known.within(&span.slice()));
        known.is_some_and(|known| spans(&known).eq([(span.clone(), floor)]))
    }

    pub fn add(&mut self, partition: u128, shown: &RangeFloors) {
        for (Span { from, to }, floor) in spans(shown) {
            if self.heap_bytes > limits::DELETED_RANGES_BYTES {
                *self = DeletedRanges::default();
            }
            let bounds: usize = to.iter().chain([&from]).map(|bound| bound.as_bytes().len()).sum();
            self.heap_bytes += bounds + 4 * size_of::<(ClusteringKey, Key)>();
            // A decoded bound would keep its whole page in memory.
            let copy = |bound: ClusteringKey| ClusteringKey::copy_from(bound.as_bytes());
            let Slice { from, to } = Span { from: copy(from), to: to.map(copy) }.slice();
            self.by_partition.entry(partition).or_default().cover(from, to, floor);
        }
    }

    pub fn heap_bytes(&self) -> usize {
        self.heap_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::Timestamp;

    fn span(from: u8, to: Option<u8>) -> Span {
        let key = |byte: u8| ClusteringKey::copy_from(&[byte]);
        Span { from: key(from), to: to.map(key) }
    }

    fn deleted(span: &Span, floor: Key) -> RangeFloors {
        RangeFloors::one(span.slice().from, span.slice().to, floor)
    }

    #[test]
    fn a_range_is_known_only_within_the_pieces_of_the_same_partition_and_tombstone() {
        let [floor, other] = [Timestamp::MIN, Timestamp::MAX].map(Key::delete_at);
        let mut known = DeletedRanges::default();
        for piece in [span(2, Some(4)), span(4, Some(5)), span(8, None)] {
            known.add(1, &deleted(&piece, floor));
        }
        assert!([span(2, Some(5)), span(3, Some(4)), span(9, None)].iter().all(|it| known.has(1, it, floor)));
        assert!(![span(1, Some(4)), span(3, Some(6)), span(3, None)].iter().any(|it| known.has(1, it, floor)));
        assert!(!known.has(2, &span(9, None), floor) && !known.has(1, &span(9, None), other));
    }

    #[test]
    fn old_ranges_make_room_for_new_ones() {
        let (mut known, span, floor) = (DeletedRanges::default(), span(1, None), Key::delete_at(Timestamp::MAX));
        (0..10_000).for_each(|partition| known.add(partition, &deleted(&span, floor)));
        assert!(known.has(9_999, &span, floor) && !known.has(0, &span, floor));
    }
}
