//! Decides when a flush or a merge offers its core to other threads. Pure.
//!
//! Linux lets a running thread finish its time slice, of milliseconds, whatever its priority. A request passes several threads,
//! and would wait that long for each. So a job yields often while others need the core only briefly. On a saturated core
//! each yield costs it a whole slice, so there it yields seldom, and flushes keep up with the writes.

use kula_types::Mono;
use std::time::Duration;

/// Least work between two yields, each of which is a system call.
const WORK_MIN: Duration = Duration::from_micros(100);
/// A job works this many times as long as its last yield took, so yields take at most a fifth of its time.
const WORK_PER_WAIT: u32 = 4;

#[derive(Default)]
pub(super) struct Courtesy {
    next_yield: Mono,
}

impl Courtesy {
    pub fn is_due(&self, now: Mono) -> bool {
        now >= self.next_yield
    }

    pub fn yielded(&mut self, began: Mono, ended: Mono) {
        self.next_yield = ended.after(WORK_MIN.max(ended.since(began) * WORK_PER_WAIT));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of yields in a second of work, and their total time.
    fn yields(each: Duration) -> (u32, Duration) {
        let (mut courtesy, mut now, mut count) = (Courtesy::default(), Mono::default(), 0);
        for _ in 0..100_000 {
            now = now.after(Duration::from_micros(10));
            if courtesy.is_due(now) {
                courtesy.yielded(now, now.after(each));
                (now, count) = (now.after(each), count + 1);
            }
        }
        (count, each * count)
    }

    #[test]
    fn a_job_yields_often_on_a_quiet_core_and_loses_little_on_a_saturated_one() {
        assert_eq!(yields(Duration::from_micros(1)).0, 10_000);
        assert_eq!(yields(Duration::from_millis(5)), (50, Duration::from_millis(250)));
    }
}
