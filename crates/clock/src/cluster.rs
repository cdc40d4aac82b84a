//! The cluster's time: the median of its members' clocks, so that no single wrong clock decides the timestamp of a
//! write.
//!
//! Every frame between nodes carries the time of its sender's clock. For each member `ClusterClock` keeps the offset
//! between that clock and this process's monotonic clock, so a silent member's clock is extrapolated. A frame takes
//! time to arrive, so the cluster's time may lag by the shortest latency between two nodes.
//!
//! An even number of clocks has two medians, and the lower one counts. A timestamp that is too low does little harm,
//! because an owner refuses the write and its coordinator stamps it again; one that is too high would hide later
//! writes. There is one exception: the lease of this node's last process shows the least that the time can be now. If
//! only the higher median reaches it, the lower one belongs to a clock that is behind, and the higher one counts.

use crate::{
    Clock,
    hlc::limits::{AHEAD_MAX, LEASE, LEASE_GRACE, READINGS_KEPT},
};
use kula_fault::{Mutant, planted};
use kula_types::{Map, Mono, NodeId, Timestamp, span::signed_micros};
use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    time::Duration,
};

/// Longest delay of a frame in microseconds while this process runs, because a silent or stuck connection is closed
/// earlier. A reading that is lower than the last ones by more than this comes from a clock that was set back.
const FRAME_WAITS_MAX: i64 = 6_000_000;

/// The clock that gives the timestamps of writes. `mono` is the machine's clock; `wall` is the cluster's time.
pub struct ClusterClock {
    own: Arc<dyn Clock>,
    /// Readings of other members' clocks, in microseconds ahead of the monotonic clock, from which `wall` computes the
    /// median without a lock. The (lower) median is this node's own clock, limited to the range from the first to the
    /// second entry. With an even number of clocks, the higher median is the own clock limited to the range from the
    /// second to the third entry. With an odd number the third entry is `i64::MIN`.
    bounds: [AtomicI64; 3],
    /// Start of this process.
    started: Mono,
    /// Highest timestamp that the last process of this node may have given. Until enough members were heard, `wall`
    /// returns no lower time.
    leased: Option<Timestamp>,
    is_known: AtomicBool,
    members: Mutex<Members>,
    steady: Mutex<crate::steady::Steady>,
}

/// Interval at which a starting node checks whether enough members were heard.
const SETTLE_LOOK: Duration = Duration::from_millis(20);
/// Largest distance between the two medians, in microseconds, at which a starting node does not wait for a further clock.
const MEDIANS_APART_MAX: i64 = 100_000;
/// Number of nodes outside the ring whose clocks are remembered, because a new ring may add them. Further ones are
/// ignored.
const STRANGERS_MAX: usize = 256;

/// The two medians of the clocks that were heard, in microseconds. They are equal for an odd number of clocks.
struct Medians {
    lower: i64,
    higher: i64,
}

#[derive(Default)]
struct Members {
    /// All other members. None until the node knows its ring.
    others: Option<Vec<NodeId>>,
    heard: Map<NodeId, Readings>,
}

/// Silence after which a member no longer delays the removal of expired values.
const ABSENT_AFTER: Duration = Duration::from_secs(120);
/// Clocks that decide on expiry without being half of the cluster, as in a data centre that is cut off.
const CLOCKS_ENOUGH: usize = 3;

/// Readings of one member's clock, in microseconds ahead of this process's monotonic clock. `current` is the highest
/// one of the current period of `READINGS_KEPT`, and `previous` that of the period before.
#[derive(Clone, Copy)]
struct Readings {
    /// Time in the last frame from the member.
    last: Timestamp,
    heard_at: Mono,
    /// The longest gap between two frames that ended within the last `READINGS_KEPT`, in microseconds, and its end. If
    /// this process was stalled, the frames that arrive next may be late by the whole gap.
    silence: i64,
    silence_ended: Mono,
    since: Mono,
    current: i64,
    previous: i64,
}

impl ClusterClock {
    /// A clock that shows the machine's time until `set_members` is called. `leased` is the highest timestamp that the
    /// last process of this node may have given.
    pub fn new(own: Arc<dyn Clock>, leased: Option<Timestamp>) -> Self {
        let started = own.mono();
        ClusterClock {
            steady: Mutex::new(crate::steady::Steady::new(started, own.wall())),
            own,
            bounds: [i64::MIN, i64::MAX, i64::MIN].map(AtomicI64::new),
            started,
            leased,
            is_known: AtomicBool::new(true),
            members: Mutex::default(),
        }
    }

    /// The time of the machine's own clock, which is sent to other members.
    pub fn own(&self) -> Timestamp {
        self.own.wall()
    }

    /// Sets the other members, whose clocks count beside this node's own. Other nodes are forgotten once they are silent.
    pub fn set_members(&self, others: impl IntoIterator<Item = NodeId>) {
        let mut members = self.members();
        let (others, now): (Vec<NodeId>, _) = (others.into_iter().collect(), self.own.mono());
        members.heard.retain(|node, readings| now.since(readings.heard_at) < ABSENT_AFTER || others.contains(node));
        members.others = Some(others);
        self.settle(&members);
    }

    /// Records the time `wall` that a frame of `node` carried, which arrived just now.
    pub fn heard(&self, node: NodeId, wall: Timestamp) {
        let now = self.own.mono();
        let ahead = wall.micros().saturating_sub(signed_micros(now.0));
        let mut members = self.members();
        let known = members.heard.get(&node).copied();
        if known.is_none() && members.heard.len() >= members.others().len() + STRANGERS_MAX {
            return;
        }
        let readings =
            Readings { last: wall, ..known.map_or(Readings::first(now, ahead), |readings| readings.with(now, ahead)) };
        members.heard.insert(node, readings);
        if known.map(Readings::ahead) != Some(readings.ahead()) {
            self.settle(&members);
        }
    }

    /// Whether the clocks of more than half of the members were read, this node's own included. Until then `wall` is
    /// the median of fewer clocks, and is never lower than the last process's lease.
    pub fn is_known(&self) -> bool {
        self.is_known.load(Ordering::Acquire)
    }

    /// Remaining wait before a starting node may take requests. The wait ends when the node knows the cluster's time
    /// and that time is past the last process's lease (ADR 0009), or at the latest after the length of a lease. Call
    /// this method again after the returned time, until it is zero.
    pub fn settles_in(&self) -> Duration {
        let (waited, wall) = (self.mono().since(self.started), self.wall());
        let (left, leased) = (LEASE.saturating_sub(waited), self.leased.unwrap_or(Timestamp::MIN));
        let ahead = Duration::from_micros(leased.micros().saturating_sub(wall.micros()).max(0).unsigned_abs());
        if self.awaits_clocks() {
            left.min(SETTLE_LOOK)
        } else if ahead > LEASE {
            // A lease this far ahead was made by a wrong clock, and waiting for it would take too long.
            Duration::ZERO
        } else {
            // A timestamp from the lease's grace was at most `AHEAD_MAX` ahead of a time before this start.
            let is_in_grace = wall <= leased.saturating_add(LEASE_GRACE + AHEAD_MAX);
            left.min(ahead).max(if is_in_grace { AHEAD_MAX.saturating_sub(waited) } else { Duration::ZERO })
        }
    }

    /// Whether a start waits for more clocks: too few were heard, or the two medians disagree and a member that was
    /// not heard yet would decide between them.
    pub fn awaits_clocks(&self) -> bool {
        let members = self.members();
        let is_any_unheard = members.others().iter().any(|node| !members.heard.contains_key(node));
        let Medians { lower, higher } = self.medians(signed_micros(self.own.mono().0));
        !self.is_known() || (is_any_unheard && higher.saturating_sub(lower) > MEDIANS_APART_MAX)
    }

    /// The medians when the monotonic clock shows `now` microseconds.
    fn medians(&self, now: i64) -> Medians {
        let own = self.own.wall().micros();
        let [first, second, third] = self.bounds.each_ref().map(|bound| bound.load(Ordering::Acquire));
        let within = |from: i64, to: i64| own.max(from.saturating_add(now)).min(to.saturating_add(now));
        let lower = within(first, second);
        Medians { lower, higher: if third > i64::MIN { within(second, third) } else { lower } }
    }

    /// Whether the lower median is below the least possible time, according to the last process's lease, and the higher
    /// median is not.
    fn is_behind_last_process(&self, lower: i64, higher: i64, now: i64) -> bool {
        let Some(leased) = self.leased else { return false };
        // The last process extended its lease at this time, and this process started later.
        let ended = leased.micros().saturating_sub(signed_micros(LEASE));
        let least = ended.saturating_add(now.saturating_sub(signed_micros(self.started.0)));
        lower < least && least <= higher
    }

    /// Computes `bounds` and `is_known` from the other members' readings.
    fn settle(&self, members: &Members) {
        let heard = members.others().iter().filter_map(|node| members.heard.get(node));
        let mut ahead: Vec<i64> = heard.map(|readings| readings.ahead()).collect();
        ahead.sort_unstable();
        // `n` other clocks and this node's own are `n + 1` clocks. The lower median has `n / 2` of them below it,
        // rounded down.
        let below = ahead.len() / 2;
        let lower = below.checked_sub(1).and_then(|index| ahead.get(index)).copied().unwrap_or(i64::MIN);
        let upper = ahead.get(below).copied().unwrap_or(i64::MAX);
        let is_even = ahead.len() % 2 == 1;
        let highest = if is_even { ahead.get(below + 1).copied().unwrap_or(i64::MAX) } else { i64::MIN };
        for (bound, value) in self.bounds.iter().zip([lower, upper, highest]) {
            bound.store(value, Ordering::Release);
        }
        let all = members.others().len() + 1;
        self.is_known.store(2 * (ahead.len() + 1) > all, Ordering::Release);
    }

    fn members(&self) -> MutexGuard<'_, Members> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clock for ClusterClock {
    fn mono(&self) -> Mono {
        self.own.mono()
    }

    fn wall(&self) -> Timestamp {
        if planted(Mutant::OwnClockDates) {
            return self.own.wall();
        }
        let now = signed_micros(self.own.mono().0);
        let Medians { lower, higher } = self.medians(now);
        let middle = if self.is_behind_last_process(lower, higher, now) { higher } else { lower };
        let middle = Timestamp::from_micros(middle).unwrap_or(Timestamp::MIN);
        // A lease further ahead than its length was made by a wrong clock.
        let floor = self.leased.filter(|leased| !self.is_known() && *leased <= middle.saturating_add(LEASE));
        floor.map_or(middle, |floor| middle.max(floor))
    }

    /// For a silent member the last heard time counts without extrapolation, because its clock may have been set back
    /// since. Absent members do not count while enough others are present, or an absence would fill all disks.
    fn lowest(&self) -> Option<Timestamp> {
        if planted(Mutant::OwnClockExpires) {
            return Some(self.own.wall());
        }
        let members = self.members();
        // Right after a start the members are unknown, and there is no result: this machine's clock alone may be wrong.
        let mut others = members.others.as_ref()?.iter().map(|node| members.heard.get(node));
        let own = self.steady.lock().unwrap_or_else(PoisonError::into_inner).at(self.own.mono(), self.own.wall());
        let present = others.clone().flatten().filter(|heard| self.own.mono().since(heard.heard_at) < ABSENT_AFTER);
        let clocks = present.clone().count() + 1;
        if clocks >= CLOCKS_ENOUGH || (clocks > 1 && 2 * clocks > others.len()) {
            return Some(present.map(|heard| heard.last).fold(own, Timestamp::min));
        }
        others.try_fold(own, |lowest, heard| Some(lowest.min(heard?.last)))
    }
}

impl Members {
    fn others(&self) -> &[NodeId] {
        self.others.as_deref().unwrap_or_default()
    }
}

impl Readings {
    fn first(now: Mono, ahead: i64) -> Self {
        Readings {
            last: Timestamp::MIN,
            heard_at: now,
            silence: 0,
            silence_ended: now,
            since: now,
            current: ahead,
            previous: ahead,
        }
    }

    /// Adds a reading. After a silence the last reading counts for one more period, because the first frames after a
    /// silence may be late.
    fn with(mut self, now: Mono, ahead: i64) -> Self {
        let silence = signed_micros(now.since(self.heard_at));
        if silence > self.silence || now.since(self.silence_ended) >= READINGS_KEPT {
            (self.silence, self.silence_ended) = (silence, now);
        }
        if ahead < self.ahead().saturating_sub(FRAME_WAITS_MAX.saturating_add(self.silence)) {
            return Readings::first(now, ahead);
        }
        self.heard_at = now;
        if now.since(self.since) >= READINGS_KEPT {
            Readings { since: now, current: ahead, previous: self.current, ..self }
        } else {
            Readings { current: self.current.max(ahead), ..self }
        }
    }

    fn ahead(self) -> i64 {
        self.current.max(self.previous)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ManualClock;
    use proptest::prelude::*;

    const SECOND: i64 = 1_000_000;
    /// Physical time when a test begins.
    const NOON: i64 = 1_000 * SECOND;

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    fn node(number: usize) -> NodeId {
        NodeId(uuid::Uuid::from_u128(number as u128))
    }

    /// A node whose clock is off by `own` microseconds, and which has heard other members whose clocks are off by
    /// `others`.
    fn cluster(own: i64, others: &[i64]) -> (Arc<ManualClock>, ClusterClock) {
        let machine = Arc::new(ManualClock::at(at(NOON + own)));
        let clock = ClusterClock::new(machine.clone(), None);
        clock.set_members((0..others.len()).map(node));
        for (index, off) in others.iter().enumerate() {
            clock.heard(node(index), at(NOON + off));
        }
        (machine, clock)
    }

    // Promise: P14
    #[test]
    fn a_start_takes_no_clock_for_the_lowest_before_it_knows_the_members() {
        let ahead = Arc::new(ManualClock::at(at(NOON + 3_600 * SECOND)));
        let clock = ClusterClock::new(ahead, None);
        assert_eq!(clock.lowest(), None, "what expires within the hour has not expired");
        clock.set_members([node(0)]);
        assert_eq!(clock.lowest(), None);
        clock.heard(node(0), at(NOON));
        assert_eq!(clock.lowest(), Some(at(NOON)));
    }

    // Promise: P14
    #[test]
    fn frames_that_waited_while_the_process_stood_still_set_no_clock_back() {
        let (machine, clock) = cluster(0, &[0, 0]);
        machine.advance(Duration::from_secs(55));
        let now = NOON + 55 * SECOND;
        for sent in 1..50 {
            (0..2).for_each(|number| clock.heard(node(number), at(NOON + sent * SECOND)));
            assert_eq!(clock.wall(), at(now), "frames sent {} s ago", 55 - sent);
        }
        // A clock that was set back is believed once `READINGS_KEPT` has passed since the silence.
        for second in 1..12 {
            machine.advance(Duration::from_secs(1));
            (0..2).for_each(|number| clock.heard(node(number), at(now + (second - 40) * SECOND)));
        }
        assert_eq!(clock.wall(), at(now - 29 * SECOND));
    }

    #[test]
    fn one_wrong_clock_of_three_moves_nobodys_time() {
        let years = 3_000 * 24 * 3_600 * SECOND;
        for wrong in [-years, -2 * SECOND, -1, 1, 2 * SECOND, years] {
            for (own, others) in [(wrong, [0, 0]), (0, [wrong, 0]), (0, [0, wrong])] {
                assert_eq!(cluster(own, &others).1.wall(), at(NOON), "{own} {others:?}");
            }
        }
    }

    // Promise: P14
    #[test]
    fn of_two_clocks_the_lower_counts() {
        assert_eq!(cluster(0, &[5]).1.wall(), at(NOON));
        assert_eq!(cluster(5, &[0]).1.wall(), at(NOON));
        assert_eq!(cluster(7, &[]).1.wall(), at(NOON + 7));
    }

    // Promise: P14
    #[test]
    fn of_two_clocks_the_one_counts_that_agrees_with_the_last_process() {
        let hour = 3_600 * SECOND;
        // Offsets of the own clock, the other clock, the last process's lease, and the expected cluster time.
        for (own, other, leased, taken) in [
            (0, -hour, 0, 0),
            (-hour, 0, 0, 0),
            (0, -hour, -hour, -hour),
            (0, -SECOND, -hour, -SECOND),
            (0, hour, 2 * hour, 0),
        ] {
            let machine = Arc::new(ManualClock::at(at(NOON + own)));
            let clock = ClusterClock::new(machine.clone(), Some(at(NOON + leased)));
            clock.set_members([node(0), node(1)]);
            clock.heard(node(0), at(NOON + other));
            assert_eq!(clock.wall(), at(NOON + taken), "{own} {other} {leased}");
            machine.advance(Duration::from_secs(7_200));
            assert_eq!(clock.wall(), at(NOON + taken + 2 * hour), "{own} {other} {leased}, two hours later");
            clock.heard(node(1), at(NOON + 2 * hour));
            assert_eq!(clock.wall(), at(NOON + 2 * hour), "with all of them the middle counts");
        }
    }

    // Promise: P14
    #[test]
    fn a_clock_that_was_ahead_for_a_moment_counts_for_a_moment() {
        let (machine, clock) = cluster(0, &[0, 0]);
        let mut show = |ahead: [i64; 2]| {
            machine.advance(Duration::from_secs(1));
            let now = NOON + signed_micros(machine.mono().0);
            ahead.iter().enumerate().for_each(|(index, ahead)| clock.heard(node(index), at(now + ahead * SECOND)));
            clock.wall().micros() - now
        };
        let shown = [[3_600, 0], [0, 0], [0, 3_600], [0, 0]].map(&mut show);
        assert_eq!(shown, [0; 4], "two clocks were never wrong at once");
        assert_eq!(show([3_600, 3_600]), 3_600 * SECOND);
        assert_eq!(show([0, 0]), 0);
    }

    // Promise: P14
    #[test]
    fn a_member_that_is_silent_counts_as_last_heard_and_time_goes_on() {
        let (machine, clock) = cluster(0, &[0, 9 * SECOND]);
        machine.advance(Duration::from_secs(60));
        machine.jump_wall(at(NOON - 50 * SECOND));
        assert_eq!(clock.wall(), at(NOON + 60 * SECOND));
    }

    // Promise: P14, R3
    #[test]
    fn a_start_waits_for_the_lease_of_the_last_process_and_not_for_a_clock_that_was_wrong() {
        let settles_in = |leased: Option<i64>| {
            let machine = Arc::new(ManualClock::at(at(NOON)));
            ClusterClock::new(machine, leased.map(|leased| at(NOON + leased))).settles_in()
        };
        assert_eq!(settles_in(None), Duration::ZERO);
        assert_eq!(settles_in(Some(-5 * SECOND)), Duration::ZERO);
        assert_eq!(settles_in(Some(-1)), AHEAD_MAX);
        assert_eq!(settles_in(Some(SECOND / 2)), Duration::from_millis(500));
        assert_eq!(settles_in(Some(2 * SECOND)), LEASE);
        assert_eq!(settles_in(Some(2 * SECOND + 1)), Duration::ZERO);
    }

    // Promise: P14, R3
    #[test]
    fn a_start_waits_for_the_clocks_of_most_members_and_no_longer_than_a_lease_reaches() {
        let machine = Arc::new(ManualClock::at(at(NOON)));
        let clock = ClusterClock::new(machine.clone(), None);
        clock.set_members([node(0), node(1)]);
        assert_eq!(clock.settles_in(), SETTLE_LOOK);
        machine.advance(LEASE);
        assert_eq!(clock.settles_in(), Duration::ZERO);
        let clock = ClusterClock::new(machine, None);
        clock.set_members([node(0), node(1)]);
        clock.heard(node(1), clock.own());
        assert_eq!(clock.settles_in(), Duration::ZERO);
    }

    #[test]
    fn the_clock_of_a_new_member_counts_after_any_number_of_replacements() {
        let (machine, clock) = cluster(0, &[]);
        for number in 0..2 * STRANGERS_MAX {
            machine.advance(ABSENT_AFTER);
            clock.set_members([node(number)]);
            clock.heard(node(number), clock.own());
            assert!(clock.is_known(), "replacement {number}");
        }
    }

    #[test]
    fn a_start_waits_for_a_third_clock_where_two_disagree() {
        let start = || {
            let (machine, clock) = cluster(0, &[-8 * SECOND]);
            assert_eq!(clock.settles_in(), Duration::ZERO, "a cluster of two has no third clock");
            clock.set_members([node(0), node(1)]);
            assert_eq!(clock.settles_in(), SETTLE_LOOK);
            (machine, clock)
        };
        let (_, clock) = start();
        clock.heard(node(1), at(NOON));
        assert_eq!((clock.settles_in(), clock.wall()), (Duration::ZERO, at(NOON)));

        let (machine, clock) = start();
        machine.advance(LEASE);
        assert_eq!(clock.settles_in(), Duration::ZERO, "a member that is down does not prevent a start");
    }

    #[test]
    fn frames_that_waited_do_not_hold_time_back() {
        let (machine, clock) = cluster(0, &[0, 0]);
        machine.advance(Duration::from_secs(5));
        for late in [4, 5, 3] {
            clock.heard(node(0), at(NOON + late * SECOND));
            clock.heard(node(1), at(NOON + late * SECOND));
        }
        assert_eq!(clock.wall(), at(NOON + 5 * SECOND));
    }

    #[test]
    fn clocks_that_are_all_set_back_are_followed_within_seconds_and_at_once_if_no_frame_waits_so_long() {
        for (back, followed_after) in [(3, 15), (100, 0)] {
            let (machine, clock) = cluster(0, &[0, 0]);
            for second in 1..=20 {
                machine.advance(Duration::from_secs(1));
                let shown = at(NOON + (second - back) * SECOND);
                machine.jump_wall(shown);
                (0..2).for_each(|other| clock.heard(node(other), shown));
                assert_eq!(clock.wall() == shown, second > followed_after, "{back} s back, after {second} s");
            }
        }
    }

    #[test]
    fn the_lowest_clock_is_that_of_the_member_that_was_heard_of_longest_ago() {
        let (machine, clock) = cluster(0, &[3, 9 * SECOND]);
        machine.advance(Duration::from_secs(60));
        clock.heard(node(1), at(NOON + 70 * SECOND));
        assert_eq!(clock.lowest(), Some(at(NOON + 3)));
        machine.advance(Duration::from_secs(60));
        assert_eq!(clock.lowest(), Some(at(NOON + 70 * SECOND)), "an absent minority does not count");
        clock.set_members([node(1), node(7)]);
        assert_eq!(clock.lowest(), Some(at(NOON + 70 * SECOND)));
        clock.set_members([node(1), node(7), node(8)]);
        assert_eq!(clock.lowest(), Some(at(NOON + 70 * SECOND)), "one of two data centres is enough");
        clock.set_members([1, 6, 7, 8, 9, 10].map(node));
        assert_eq!(clock.lowest(), None, "two clocks of seven are too few");
        clock.heard(node(6), at(NOON + 65 * SECOND));
        assert_eq!(clock.lowest(), Some(at(NOON + 65 * SECOND)));
    }

    // Promise: P14
    #[test]
    fn until_most_members_are_heard_nothing_is_dated_below_the_lease() {
        let machine = Arc::new(ManualClock::at(at(NOON)));
        let clock = ClusterClock::new(machine, Some(at(NOON + SECOND)));
        assert!(clock.is_known());
        assert_eq!(clock.wall(), at(NOON), "a node alone knows its time");
        clock.set_members([node(0), node(1), node(2)]);
        assert!(!clock.is_known());
        assert_eq!(clock.wall(), at(NOON + SECOND));
        clock.heard(node(0), at(NOON));
        assert_eq!((clock.is_known(), clock.wall()), (false, at(NOON + SECOND)));
        clock.heard(node(9), at(NOON));
        assert!(!clock.is_known(), "a stranger's clock does not count");
        clock.heard(node(1), at(NOON));
        assert_eq!((clock.is_known(), clock.wall()), (true, at(NOON)));
        clock.set_members([]);
        assert_eq!((clock.is_known(), clock.wall()), (true, at(NOON)));
    }

    proptest! {
        // Promise: P14
        /// While fewer than half of the clocks are wrong, the cluster's time lies between two right ones, however wrong
        /// the others are.
        #[test]
        fn fewer_wrong_clocks_than_right_ones_decide_nothing(
            right in prop::collection::vec(-1_000i64..1_000, 2..6),
            wrong in prop::collection::vec(-1_000 * SECOND..i64::MAX / 4, 0..5),
            own in any::<prop::sample::Index>(),
        ) {
            prop_assume!(wrong.len() < right.len());
            let mut all: Vec<i64> = right.iter().chain(&wrong).copied().collect();
            let own = all.remove(own.index(all.len()));
            let shown = cluster(own, &all).1.wall().micros() - NOON;
            let (lowest, highest) = (right.iter().min().unwrap(), right.iter().max().unwrap());
            prop_assert!((lowest..=highest).contains(&&shown), "{shown}");
        }
    }
}
