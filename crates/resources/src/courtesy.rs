//! Lets background threads offer their core to other threads between small steps (`docs/mechanism/pacer.md`).
//!
//! Linux lets a running thread finish its time slice, of milliseconds, whatever its priority. A request passes several threads,
//! and would wait that long for each. The state belongs to the thread, as its priority does: `offer` does nothing on request
//! threads and in simulations, and never changes a result, so any loop may call it.

use crate::limits::{REST, WORK_BEFORE_REST, WORK_BEFORE_YIELD, YIELD_CREDIT, YIELD_SHARE};
use std::{cell::RefCell, sync::Arc, time::Duration};
use tokio::time::Instant;

thread_local! {
    static OF_THREAD: RefCell<Option<(Manner, Schedule)>> = const { RefCell::new(None) };
}

/// The way in which a thread offers its core. By default it only yields.
#[derive(Clone, Default)]
pub struct Manner {
    /// Whether the thread may also sleep now. Unlike a yield, that relieves the disk and the threads of other control groups.
    may_rest: Option<Arc<dyn Fn() -> bool + Send + Sync>>,
}

/// Gives the thread its earlier manner back when it is dropped.
#[must_use]
pub struct Resting(Option<Manner>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pause {
    Yield,
    Rest,
}

/// The times of a thread's pauses. Pure.
struct Schedule {
    paused: Instant,
    /// Last time at which a rest ended, or was refused.
    rested: Instant,
    /// Time at which all yields so far are within `YIELD_SHARE`.
    paid_until: Instant,
}

impl Schedule {
    fn new(now: Instant) -> Schedule {
        Schedule { paused: now, rested: now, paid_until: now }
    }

    fn due(&mut self, now: Instant, may_rest: impl FnOnce() -> bool) -> Option<Pause> {
        if now - self.rested >= WORK_BEFORE_REST {
            self.rested = now;
            if may_rest() {
                return Some(Pause::Rest);
            }
        }
        (now - self.paused >= WORK_BEFORE_YIELD && self.paid_until <= now + YIELD_CREDIT).then_some(Pause::Yield)
    }

    fn paused(&mut self, pause: Pause, began: Instant, took: Duration) {
        self.paused = began + took;
        match pause {
            // A yield that took longer than the credit was a stop of the process, and says nothing about the core.
            Pause::Yield => self.paid_until = self.paid_until.max(began) + took.min(YIELD_CREDIT) * YIELD_SHARE,
            Pause::Rest => self.rested = self.paused,
        }
    }
}

/// The manner of this thread; None if it keeps its core.
pub fn manner() -> Option<Manner> {
    OF_THREAD.with_borrow(|state| state.as_ref().map(|(manner, _)| manner.clone()))
}

pub fn set_manner(manner: Option<Manner>) {
    OF_THREAD.with_borrow_mut(|state| {
        let schedule = state.take().map(|(_, schedule)| schedule);
        *state = manner.map(|manner| (manner, schedule.unwrap_or_else(|| Schedule::new(Instant::now()))));
    });
}

/// Lets a thread that yields also sleep between its steps, whenever `may_rest` holds. That function must not call this module.
pub fn rest_while(may_rest: impl Fn() -> bool + Send + Sync + 'static) -> Resting {
    let before = manner();
    set_manner(before.as_ref().map(|_| Manner { may_rest: Some(Arc::new(may_rest)) }));
    Resting(before)
}

/// Lets a thread that otherwise keeps its core yield between its steps.
pub fn yield_meanwhile() -> Resting {
    let before = manner();
    set_manner(Some(Manner::default()));
    Resting(before)
}

impl Drop for Resting {
    fn drop(&mut self) {
        set_manner(self.0.take());
    }
}

/// Pauses if this thread has worked long enough. The caller should hold no lock that requests need.
pub fn offer() {
    OF_THREAD.with_borrow_mut(|state| {
        let Some((manner, schedule)) = state else { return };
        let now = Instant::now();
        let Some(pause) = schedule.due(now, || manner.may_rest.as_ref().is_some_and(|may| may())) else { return };
        match pause {
            Pause::Yield => std::thread::yield_now(),
            Pause::Rest => std::thread::sleep(REST),
        }
        schedule.paused(pause, now, now.elapsed());
    });
}

/// The same items, with an `offer` before each.
pub fn in_steps<I: Iterator>(items: I) -> impl Iterator<Item = I::Item> {
    items.inspect(|_| offer())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    /// The numbers of yields and of rests in so many milliseconds of work.
    fn pauses(work_ms: u32, yield_us: u64, may_rest: bool) -> [u32; 2] {
        let mut now = Instant::now();
        let (mut schedule, mut counts) = (Schedule::new(now), [0; 2]);
        for _ in 0..work_ms * 100 {
            now += Duration::from_micros(10);
            if let Some(pause) = schedule.due(now, || may_rest) {
                let took = if pause == Pause::Rest { REST } else { Duration::from_micros(yield_us) };
                schedule.paused(pause, now, took);
                now += took;
                counts[pause as usize] += 1;
            }
        }
        counts
    }

    #[test]
    fn a_job_yields_often_on_a_quiet_core_and_loses_little_on_a_saturated_one() {
        assert_eq!(pauses(1_000, 1, false), [10_000, 0]);
        assert_eq!(pauses(1_000, 5_000, false), [55, 0]);
    }

    #[test]
    fn a_short_job_goes_on_yielding_while_requests_use_the_core() {
        assert_eq!(pauses(5, 300, false), [50, 0]);
    }

    #[test]
    fn a_job_that_may_rest_does_so_after_every_second_step() {
        assert_eq!(pauses(1_000, 1, true), [5_000, 5_000]);
    }

    #[test]
    fn only_a_thread_that_yields_ever_rests_and_only_for_one_job() {
        static ASKED: AtomicUsize = AtomicUsize::new(0);
        let asked_after_a_step = || {
            std::thread::sleep(WORK_BEFORE_REST);
            offer();
            ASKED.swap(0, Relaxed)
        };
        for (manner, asked) in [(Some(Manner::default()), 1), (None, 0)] {
            set_manner(manner);
            let resting = rest_while(|| ASKED.fetch_add(1, Relaxed) == 0);
            assert_eq!(asked_after_a_step(), asked);
            drop(resting);
            assert_eq!(asked_after_a_step(), 0);
        }
    }
}
