//! The place of new elements in a list that was read: behind its last element, or before its first.
//!
//! An element's id is the node's time with random bits, which orders the elements only as well as the clocks agree.
//! Conditional writes have an order of their own, so an id that would fall within the list moves just beyond its end.

use crate::{cells::Element, moment::Moment};
use bytes::Bytes;

/// Bytes of the id within a path. They sort as one number.
const ID_BYTES: usize = 16;

/// Moves the rising paths of appended elements behind those of `list`.
pub(super) fn place_behind(new: &mut [Element], list: &[Element], moment: &Moment) {
    if let Some(last) = list.last().and_then(|last| id_of(&last.path)) {
        new.iter_mut().for_each(|it| change_id(&mut it.path, |id| id.max(last.saturating_add(moment.list_step()))));
    }
}

/// Moves the falling paths of prepended elements before those of `list`.
pub(super) fn place_before(new: &mut [Element], list: &[Element], moment: &Moment) {
    if let Some(first) = list.first().and_then(|first| id_of(&first.path)) {
        new.iter_mut().for_each(|it| change_id(&mut it.path, |id| id.min(first.saturating_sub(moment.list_step()))));
    }
}

fn id_of(path: &[u8]) -> Option<u128> {
    path.last_chunk::<ID_BYTES>().map(|id| u128::from_be_bytes(*id))
}

fn change_id(path: &mut Bytes, change: impl FnOnce(u128) -> u128) {
    if let Some(id) = id_of(path) {
        *path = [&path[..path.len() - ID_BYTES], &change(id).to_be_bytes()].concat().into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cells::list_path, moment::timeuuid};
    use kula_placement::Partitioner;
    use kula_types::Timestamp;
    use proptest::prelude::*;

    proptest! {
        /// The ends include those of 0.2.0 beside a timestamp in nanoseconds, whose time was cut off.
        #[test]
        fn elements_keep_the_order_of_their_decisions_whatever_the_clocks_say(
            ends in proptest::sample::select(vec![i128::MIN / 2, 0, 17_985_990_000_000_000, i128::MAX / 2]),
            decisions in proptest::collection::vec((any::<bool>(), -5..5_i64, any::<u128>(), 1..20_usize), 1..30),
        ) {
            let element = |id| Element { path: list_path(id).unwrap(), value: Bytes::new() };
            let mut list = vec![element(timeuuid(ends, [0x80, 0, 1, 0, 0, 0, 0, 0]))];
            for (is_append, skew, random, count) in decisions {
                let now = Timestamp::from_micros(1_798_599_000_000_000 + skew).unwrap();
                let moment = Moment::new(now, random, Partitioner::Murmur3);
                let id = || if is_append { moment.timeuuid() } else { moment.mirrored_timeuuid() };
                let mut new = Vec::from_iter((0..count).map(|_| element(id())));
                if is_append {
                    place_behind(&mut new, &list, &moment);
                    list.extend(new);
                } else {
                    place_before(&mut new, &list, &moment);
                    list.splice(..0, new.into_iter().rev());
                }
                prop_assert!(list.is_sorted_by(|one, other| one.path < other.path));
            }
        }
    }
}
