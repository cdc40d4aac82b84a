//! The hybrid logical clock that gives the timestamps of a node's writes: the cluster's time, or one microsecond after
//! the last timestamp if that is later.
//!
//! The clock orders the writes of one node. The order between nodes is kept by the owners of a key, which refuse a
//! write whose timestamp is too low (ADR 0013). For this reason a clock that ran ahead may safely be set back.
//!
//! No timestamp is later than the end of a durable lease with its grace. A starting node waits until its timestamps are
//! higher than those of its last process (ADR 0009). Lock-free, and shared by all coordinators of a node.

use kula_fault::{Site, buggify};
use kula_types::Timestamp;
use std::sync::atomic::{AtomicI64, Ordering};

/// Bounds of the clock, each with its reason.
pub mod limits {
    use std::time::Duration;

    /// Length of the durable lease. A start after a crash waits at most this long.
    pub const LEASE: Duration = Duration::from_secs(2);
    /// Time past the stored lease in which the clock still gives timestamps. A lease must outlast its own two syncs and
    /// those of the next one, so each sync may take 1.4 s.
    pub const LEASE_GRACE: Duration = Duration::from_secs(4);
    /// The lease is extended when less than this is left: about once per second.
    pub const LEASE_RENEW_BELOW: Duration = Duration::from_millis(1_000);
    /// Largest lead of the last timestamp over the cluster's time. A larger lead means that some clock was wrong, and
    /// this clock is set back to the cluster's time.
    pub const AHEAD_MAX: Duration = Duration::from_millis(500);
    /// A client's own timestamp may be this far ahead of the cluster's time. A later one would hide all writes until
    /// that time.
    pub const CLIENT_AHEAD_MAX: Duration = Duration::from_millis(60_500);
    /// Time for which the highest reading of a member's clock counts. A frame may wait in queues, so a reading is never
    /// ahead of the member's clock, and the highest one is the most accurate. The time is seconds, because lost packets
    /// can delay all frames of a connection that long.
    pub const READINGS_KEPT: Duration = Duration::from_secs(8);

    const _: () = assert!(LEASE_RENEW_BELOW.as_millis() < LEASE.as_millis());
    const _: () = assert!(AHEAD_MAX.as_millis() < LEASE_RENEW_BELOW.as_millis());
}

/// A clock whose timestamps never exceed its durable lease.
pub struct Hlc {
    /// The last timestamp given.
    last: AtomicI64,
    /// End of the durable lease's grace.
    bound: AtomicI64,
}

/// The durable lease is used up. Nothing has changed; extend the lease and try again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the clock's durable lease ended at {bound:?}; the disk did not confirm a longer one")]
pub struct StampError {
    pub bound: Timestamp,
}

impl Hlc {
    /// A clock that starts above `leased`, the end of the last process's lease (None in a new directory). `stamp` fails
    /// until `extend` is called.
    pub fn starting_above(leased: Option<Timestamp>) -> Self {
        Hlc {
            last: AtomicI64::new(leased.map_or(i64::MIN + 1, Timestamp::micros)),
            bound: AtomicI64::new(i64::MIN + 1),
        }
    }

    /// The timestamp of a write that begins now. It is later than the last one, unless that is more than `AHEAD_MAX`
    /// ahead of `wall`, the cluster's time.
    pub fn stamp(&self, wall: Timestamp) -> Result<Timestamp, StampError> {
        let bound = self.bound.load(Ordering::Acquire);
        let next = |last: i64| {
            let stamp = date_after(last, wall);
            (stamp <= bound).then_some(stamp)
        };
        match self.last.fetch_update(Ordering::AcqRel, Ordering::Acquire, next) {
            Ok(last) => Ok(known(date_after(last, wall))),
            Err(_) => Err(StampError { bound: known(bound) }),
        }
    }

    /// End of the next lease, if one must be made durable now: `LEASE` after the cluster's time. A lease that reaches
    /// too far ahead, because a clock was wrong, is replaced by a shorter one.
    pub fn lease_due(&self, wall: Timestamp) -> Option<Timestamp> {
        let bound = known(self.bound.load(Ordering::Acquire)).saturating_sub(limits::LEASE_GRACE);
        let lease = wall.saturating_add(limits::LEASE);
        let is_short = bound < wall.saturating_add(limits::LEASE_RENEW_BELOW);
        let is_far_ahead = bound > lease.saturating_add(limits::LEASE);
        (is_short || is_far_ahead || buggify(Site::LeaseExtendedEarly)).then_some(lease)
    }

    /// Notes that this lease is durable.
    pub fn renewed(&self, lease: Timestamp) {
        self.extend(lease.saturating_add(limits::LEASE_GRACE));
    }

    /// Whether the lease and its grace are over, so that writes get no timestamps.
    pub fn has_run_out(&self, wall: Timestamp) -> bool {
        wall.micros() > self.bound.load(Ordering::Acquire)
    }

    /// Allows timestamps up to `bound`.
    pub fn extend(&self, bound: Timestamp) {
        self.bound.store(bound.micros(), Ordering::Release);
    }

    /// The last date given.
    pub fn last(&self) -> Timestamp {
        known(self.last.load(Ordering::Acquire))
    }
}

fn date_after(last: i64, wall: Timestamp) -> i64 {
    let next = last.saturating_add(1);
    if next > wall.saturating_add(limits::AHEAD_MAX).micros() { wall.micros() } else { next.max(wall.micros()) }
}

/// Converts a stored value, which always is a valid timestamp.
fn known(micros: i64) -> Timestamp {
    Timestamp::from_micros(micros).unwrap_or(Timestamp::MIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    // Promise: P14
    #[test]
    fn no_date_before_or_past_the_lease() {
        let clock = Hlc::starting_above(Some(at(1_000)));
        assert!(clock.stamp(at(500)).is_err());
        clock.extend(at(1_002));
        assert_eq!(clock.stamp(at(500)), Ok(at(1_001)));
        assert_eq!(clock.stamp(at(500)), Ok(at(1_002)));
        assert_eq!(clock.stamp(at(500)), Err(StampError { bound: at(1_002) }));
        assert_eq!(clock.stamp(at(2_000)), Err(StampError { bound: at(1_002) }));
    }

    // Promise: P14, R2
    #[test]
    fn a_clock_that_ran_ahead_comes_back_and_so_does_its_lease() {
        let clock = Hlc::starting_above(None);
        let year = 365 * 24 * 3_600 * 1_000_000;
        clock.renewed(clock.lease_due(at(year)).unwrap());
        assert_eq!(clock.stamp(at(year)), Ok(at(year)));
        assert_eq!(clock.lease_due(at(7)), Some(at(2_000_007)));
        clock.renewed(at(2_000_007));
        assert_eq!(clock.stamp(at(7)), Ok(at(7)));
        assert_eq!(clock.stamp(at(7)), Ok(at(8)));
        assert_eq!(clock.lease_due(at(7)), None);
    }

    #[test]
    fn syncs_of_a_second_never_let_the_lease_run_out_and_a_stall_does() {
        let (clock, mut now) = (Hlc::starting_above(None), 1_250_000);
        clock.renewed(clock.lease_due(at(0)).unwrap());
        for _ in 0..10 {
            let lease = clock.lease_due(at(now)).unwrap();
            now += 2_250_000;
            assert_eq!((clock.stamp(at(now)), clock.has_run_out(at(now))), (Ok(at(now)), false));
            clock.renewed(lease);
        }
        assert!(clock.has_run_out(at(now + 4_000_000)) && clock.stamp(at(now + 4_000_000)).is_err());
    }

    proptest! {
        // Promise: P14, R4
        /// No timestamp is given twice, however often the node restarts, as long as the wall clock never goes back by
        /// more than `AHEAD_MAX`.
        #[test]
        fn dates_rise_across_small_steps_back_and_restarts(
            steps in prop::collection::vec((0i64..1_000_000, 0i64..500_000, 0u8..10), 1..200),
        ) {
            let mut durable: Option<Timestamp> = None;
            let mut clock = Hlc::starting_above(durable);
            let (mut now, mut given) = (0i64, Timestamp::MIN);
            for (forward, back, action) in steps {
                now += forward;
                let wall = at(now - back);
                match action {
                    0 => {
                        clock = Hlc::starting_above(durable);
                        let machine = std::sync::Arc::new(crate::ManualClock::at(at(now)));
                        now += i64::try_from(crate::ClusterClock::new(machine, durable).settles_in().as_micros()).unwrap();
                    }
                    1..=3 => if let Some(lease) = clock.lease_due(wall) {
                        durable = Some(lease);
                        clock.renewed(lease);
                    },
                    _ => if let Ok(stamp) = clock.stamp(wall) {
                        prop_assert!(stamp > given);
                        prop_assert!(Some(stamp.saturating_sub(limits::LEASE_GRACE)) <= durable);
                        given = stamp;
                    },
                }
            }
        }
    }
}
