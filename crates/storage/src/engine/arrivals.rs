//! Records when the timestamps of a partition arrived. So the shard can tell whether older data was there before a new
//! write began or arrived concurrently, whatever the coordinators' clocks showed (ADR 0013).

use kula_types::{Mono, Timestamp};
use std::{mem, time::Duration};

/// Steps kept for one partition. Old steps are merged first, so on a key that is written all the time, the resolution
/// is about a quarter of a step's age.
const STEPS_MAX: usize = 32;
/// Age beyond which steps are merged first: no quick request began that long ago.
const STEP_AGE_MAX: Duration = Duration::from_millis(100);
/// Age beyond which all steps of a full list become one.
const SETTLED_AGE: Duration = Duration::from_secs(2);
/// Least time that a write takes.
const SHORTEST_WRITE: Duration = Duration::from_micros(300);

/// The highest timestamp that had arrived, as a step function of time.
#[derive(Default)]
pub(super) struct Arrivals {
    /// Steps in ascending order of both fields. The last step is stored separately, because most partitions are written
    /// once and need no list.
    earlier: Vec<Step>,
    last: Option<Step>,
}

#[derive(Clone, Copy)]
struct Step {
    at: Mono,
    highest: Timestamp,
}

impl Arrivals {
    pub fn note(&mut self, now: Mono, date: Timestamp) {
        let Some(last) = self.last else {
            self.last = Some(Step { at: now, highest: date });
            return;
        };
        if date <= last.highest {
            return;
        }
        self.last = Some(Step { at: now, highest: date });
        if now > last.at {
            if self.earlier.len() == self.earlier.capacity() {
                self.earlier.reserve_exact(self.earlier.len().max(1));
            }
            self.earlier.push(last);
            if self.earlier.len() == STEPS_MAX {
                self.make_room(now);
            }
        } else {
            self.last = Some(Step { at: last.at, highest: date });
        }
    }

    /// Highest timestamp that had arrived by `then`. May be too high after steps were merged, but never too low.
    pub fn highest_by(&self, then: Mono) -> Option<Timestamp> {
        let steps = self.last.iter().chain(self.earlier.iter().rev());
        steps.clone().find(|step| step.at <= then).map(|step| step.highest)
    }

    /// The highest timestamp that has arrived at any time.
    pub fn highest(&self) -> Option<Timestamp> {
        self.last.map(|step| step.highest)
    }

    pub fn heap_bytes(&self) -> usize {
        self.earlier.capacity() * mem::size_of::<Step>()
    }

    /// Frees several places at once, so that most writes do not read the list, which is seldom in the processor's cache.
    fn make_room(&mut self, now: Mono) {
        let settled = self.earlier.partition_point(|step| now.since(step.at) > SETTLED_AGE);
        if settled > 1 {
            self.earlier[0].highest = self.earlier[settled - 1].highest;
            self.earlier.drain(1..settled);
        } else {
            Arrivals::merge_two(&mut self.earlier, now);
        }
    }

    /// Merges the two steps that are closest together relative to their age. The later timestamp then counts from the
    /// earlier arrival.
    fn merge_two(earlier: &mut Vec<Step>, now: Mono) {
        // A hot partition comes here with most writes, and `as_micros` would divide numbers of 128 bits.
        let micros = |span: Duration| span.as_secs() * 1_000_000 + u64::from(span.subsec_micros());
        let [now, age_max, shortest] = [now.0, STEP_AGE_MAX, SHORTEST_WRITE].map(micros);
        let closeness = |pair: &[Step]| {
            let (from, to) = (micros(pair[0].at.0), micros(pair[1].at.0));
            let age = now.saturating_sub(to);
            if age > age_max { 0 } else { (to - from).saturating_mul(1 << 20) / (age + shortest) }
        };
        let closest = (0..earlier.len() - 1).min_by_key(|first| closeness(&earlier[*first..]));
        if let Some(first) = closest {
            let merged = earlier.remove(first);
            earlier[first].at = merged.at;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        // Promise: P14
        /// Against a list of all arrivals: no date that was there is forgotten, and with few of them none is counted
        /// too early.
        #[test]
        fn no_date_that_was_there_is_forgotten(
            writes in prop::collection::vec((0u64..5_000, -3_000i64..3_000), 1..100),
            age in 0u64..50_000,
        ) {
            let (mut arrivals, mut all, mut now) = (Arrivals::default(), Vec::new(), 0u64);
            for (after, skew) in writes {
                now += after;
                let at = Mono(Duration::from_micros(now));
                let date = Timestamp::from_micros(i64::try_from(now).unwrap() + skew).unwrap();
                arrivals.note(at, date);
                all.push((at, date));
            }
            let then = Mono(Duration::from_micros(now.saturating_sub(age)));
            let exact = all.iter().filter(|(at, _)| *at <= then).map(|(_, date)| *date).max();
            prop_assert!(arrivals.highest_by(then) >= exact);
            prop_assert_eq!(arrivals.highest(), all.iter().map(|(_, date)| *date).max());
            prop_assert!(arrivals.earlier.len() < STEPS_MAX);
            if all.len() <= STEPS_MAX {
                prop_assert_eq!(arrivals.highest_by(then), exact);
            }
        }
    }

    /// Writes of 3 ms each through coordinators whose clocks agree, one begun every 100 µs, are beside each other.
    #[test]
    fn a_hot_key_refuses_no_write_that_ran_beside_others() {
        let mut arrivals = Arrivals::default();
        let at = |micros: u64| Mono(Duration::from_micros(micros));
        let date = |micros: u64| Timestamp::from_micros(i64::try_from(micros).unwrap()).unwrap();
        for begun in (10_000..2_000_000).step_by(100) {
            arrivals.note(at(begun + 3_000), date(begun));
            // A write that took up to 12 ms is not refused.
            for slow in [3_000, 6_000, 12_000] {
                let began = (begun + 3_000).saturating_sub(slow);
                let there = arrivals.highest_by(at(began));
                assert!(there < Some(date(began)), "{began} refused for {there:?}");
            }
        }
    }

    #[test]
    fn a_key_that_is_seldom_written_merges_many_steps_at_once_and_forgets_no_date() {
        let (mut arrivals, date) = (Arrivals::default(), |millis: u32| Timestamp::from_micros(millis.into()).unwrap());
        for now in (0..50_000u32).step_by(500) {
            arrivals.note(Mono::from_millis(now.into()), date(now));
            assert!(arrivals.earlier.capacity() <= STEPS_MAX && (now != 16_000 || arrivals.earlier.len() == 5));
            for then in (0..=now).step_by(500) {
                let found = arrivals.highest_by(Mono::from_millis(then.into())).unwrap();
                assert!(found == date(then) || (found > date(then) && now - then > 2_000), "{then} at {now}");
            }
        }
    }
}
