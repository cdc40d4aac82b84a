//! Time and randomness of one request, from which the functions of time and the ids of new list elements are made.

use kula_placement::Partitioner;
use kula_types::Timestamp;
use std::cell::Cell;
use uuid::Uuid;

/// 100-nanosecond ticks from 1582-10-15, where the time of UUIDs begins, to 1970 (RFC 9562, section 5.1).
const EPOCH_TICKS: i128 = 0x01B2_1DD2_1381_4000;
/// The time of a UUID of version 1 has 60 bits.
const TICKS_MAX: i128 = (1 << 60) - 1;
/// The time that separates the ids of prepended list elements from those of appended ones.
const YEAR_2010_TICKS: i128 = 1_262_304_000 * 10_000_000;

/// Each UUID that is made differs from all others, of this request and of any other one; but see `replacing_timeuuid`.
#[derive(Clone, Debug)]
pub struct Moment {
    /// The cluster's time. It is never a client's, because ids are made from it.
    pub now: Timestamp,
    pub partitioner: Partitioner,
    /// 128 random bits.
    random: u128,
    made: Cell<u32>,
    /// The date that a driver has sent with the request, and sends again with a retry.
    requested: Option<Timestamp>,
    /// Number of the ids that were made from `requested`.
    repeatable_made: Cell<u32>,
}

impl Moment {
    pub fn new(now: Timestamp, random: u128, partitioner: Partitioner) -> Moment {
        Moment { now, partitioner, random, made: Cell::new(0), requested: None, repeatable_made: Cell::new(0) }
    }

    /// The same for a request to which a driver has given this date.
    pub fn requested_at(self, requested: Option<Timestamp>) -> Moment {
        Moment { requested, ..self }
    }

    /// Milliseconds since 1970.
    pub fn millis(&self) -> i64 {
        self.now.micros().div_euclid(1_000)
    }

    fn next(&self) -> u32 {
        let made = self.made.get();
        self.made.set(made.wrapping_add(1));
        made
    }

    /// The distance of a new list element from a stored end of its list. It grows with each call, and is partly random.
    pub(crate) fn list_step(&self) -> u128 {
        (u128::from(self.next()) + 1) << 16 | self.random >> 112
    }

    /// A UUID of version 4.
    pub(crate) fn uuid(&self) -> Uuid {
        // An odd factor, so that no two of the first 2^32 sums are equal.
        const STEP: u128 = 0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835;
        let bits = self.random.wrapping_add(STEP.wrapping_mul(self.next().into()));
        uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid()
    }

    /// A UUID of version 1 with the request's time. Later ones of a request are greater.
    pub(crate) fn timeuuid(&self) -> Uuid {
        self.timeuuid_at(i128::from(self.now.micros()) * 10 + i128::from(self.next()))
    }

    /// A UUID of version 1 whose time is as far before 2010 as the request's is after it, so that those of later requests
    /// are less, as are later ones within a request. Elements that are put in front of a list have such ids, as in
    /// Cassandra.
    pub(crate) fn mirrored_timeuuid(&self) -> Uuid {
        self.timeuuid_at(2 * YEAR_2010_TICKS - i128::from(self.now.micros()) * 10 - i128::from(self.next()))
    }

    /// The id of an element of a list that replaces the one before. A driver's retry gets the same ids, so the elements
    /// stay in front of those appended since. The ids lie between those of prepended and of appended elements.
    pub(crate) fn replacing_timeuuid(&self) -> Uuid {
        // A request that has made a random id differs from its retry anyway, and its elements must keep their order.
        let Some(requested) = self.requested.filter(|_| self.made.get() == 0) else { return self.timeuuid() };
        let number = self.repeatable_made.replace(self.repeatable_made.get().wrapping_add(1));
        let [first, rest @ ..] = requested.micros().to_be_bytes();
        let [b, c, d, e, f, g, h] = rest;
        timeuuid(YEAR_2010_TICKS + i128::from(number), [first & 0x3F | 0x80, b, c, d, e, f, g, h])
    }

    /// `ticks` count from 1970.
    fn timeuuid_at(&self, ticks: i128) -> Uuid {
        let [.., a, b, c, d, e, f, g, h] = self.random.to_be_bytes();
        // A random node has the bit of a group address set (RFC 9562, section 6.10).
        timeuuid(ticks, [a & 0x3F | 0x80, b, c | 1, d, e, f, g, h])
    }
}

/// The UUID of version 1 with this time, in ticks since 1970, and these last 8 bytes.
pub(crate) fn timeuuid(ticks: i128, rest: [u8; 8]) -> Uuid {
    let ticks = u64::try_from((ticks + EPOCH_TICKS).clamp(0, TICKS_MAX)).unwrap_or_default();
    let [high, second, mid_high, mid_low, a, b, c, d] = ticks.to_be_bytes();
    let [r0, r1, r2, r3, r4, r5, r6, r7] = rest;
    Uuid::from_bytes([a, b, c, d, mid_high, mid_low, high | 0x10, second, r0, r1, r2, r3, r4, r5, r6, r7])
}

/// The time of a UUID of version 1, in ticks since 1970.
pub(crate) fn ticks_of(uuid: &[u8; 16]) -> i128 {
    let [a, b, c, d, mid_high, mid_low, high, second, ..] = *uuid;
    i128::from(u64::from_be_bytes([high & 0x0F, second, mid_high, mid_low, a, b, c, d])) - EPOCH_TICKS
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_values::{Native, compare};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_timeuuid_has_the_time_that_it_was_made_of(micros in -1_000_000_000_000i64..100_000_000_000_000_000, random: u128) {
            let moment = Moment::new(Timestamp::from_micros(micros).unwrap(), random, Partitioner::Murmur3);
            let ids = [moment.timeuuid(), moment.timeuuid()];
            prop_assert_eq!(ids.map(|id| ticks_of(id.as_bytes())), [0, 1].map(|made| i128::from(micros) * 10 + made));
            prop_assert_eq!(ids.map(|id| (id.get_version_num(), id.get_variant())), [(1, uuid::Variant::RFC4122); 2]);
        }
    }

    #[test]
    fn elements_in_front_go_before_those_of_earlier_requests_and_assignments() {
        let at = |micros| Moment::new(Timestamp::from_micros(micros).unwrap(), 7, Partitioner::Murmur3);
        let (earlier, later) = (at(1_700_000_000_000_000), at(1_700_000_000_000_100));
        let first = later.mirrored_timeuuid();
        let ids = [later.mirrored_timeuuid(), first, earlier.mirrored_timeuuid(), earlier.timeuuid()];
        let is_less = |pair: &[Uuid]| compare(&Native::Timeuuid.into(), pair[0].as_bytes(), pair[1].as_bytes()).is_lt();
        assert!(ids.windows(2).all(is_less), "{ids:?}");
    }

    #[test]
    fn a_retry_replaces_a_list_with_the_same_ids_between_prepended_and_appended_ones() {
        let date = |micros: i64| Timestamp::from_micros(1_700_000_000_000_000 + micros).unwrap();
        let at = |micros, random| Moment::new(date(micros), random, Partitioner::Murmur3).requested_at(Some(date(0)));
        let replacing = |moment: Moment| [moment.replacing_timeuuid(), moment.replacing_timeuuid()];
        let [first, second] = replacing(at(5, 7));
        assert_eq!(replacing(at(900, 8)), [first, second]);
        let ids = [at(6, 9).mirrored_timeuuid(), first, second, at(6, 9).timeuuid()];
        assert!(ids.is_sorted_by(|a, b| compare(&Native::Timeuuid.into(), a.as_bytes(), b.as_bytes()).is_lt()));
    }
}
