//! The range tombstones that a stream has shown lately.
//!
//! Repairs, restores and the feed's own reads each cut a tombstone at the ends of their pages, so no hash finds its copies.

use super::targets::{Part, Span, spans};
use kula_lattice::{RangeFloors, Slice};
use kula_types::{ClusteringKey, Key, Map};

#[derive(Default)]
pub struct DeletedRanges {
    by_partition: Map<u128, RangeFloors>,
    /// An upper bound, because adjacent ranges of one tombstone merge.
    heap_bytes: usize,
}

impl DeletedRanges {
    /// The pieces of a span for which this tombstone was not shown.
    pub fn unshown(&self, partition: u128, span: &Span, floor: Key) -> Vec<Span> {
        let known = self.by_partition.get(&partition).map(|known| known.within(&span.slice())).unwrap_or_default();
        let shown = Vec::from_iter(spans(&known).filter(|(_, of)| *of == floor).map(|(span, _)| Part::Range(span)));
        let rest = Part::Range(span.clone()).without(shown.iter()).into_iter();
        rest.filter_map(|part| if let Part::Range(span) = part { Some(span) } else { None }).collect()
    }

    pub fn add(&mut self, partition: u128, shown: &RangeFloors) {
        for (Span { from, to }, floor) in spans(shown) {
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
        assert_eq!(known.unshown(1, &span(2, Some(5)), floor), []);
        assert_eq!(known.unshown(1, &span(1, None), floor), [span(1, Some(2)), span(5, Some(8))]);
        for (partition, floor) in [(2, floor), (1, other)] {
            assert_eq!(known.unshown(partition, &span(9, None), floor), [span(9, None)]);
        }
    }
}
