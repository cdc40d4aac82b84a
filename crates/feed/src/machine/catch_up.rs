//! The steps in which the archive reads the logs after a break, so that the break gets marks too (`docs/mechanism/archive.md`).
//!
//! All logs are read up to one past time, which then moves on. The proofs are the usual ones, by the times of the logs' records.
//! If those prove nothing, the rest is read at once, and stays a pause.

use kula_storage::engine::PastPage;
use kula_types::Timestamp;
use std::time::Duration;

/// Time without a batch from which the logs are read in steps.
const BREAK_MIN: Duration = Duration::from_secs(3);
/// The last part of a break that gets marks. Each step costs a round trip, which the newest writes must wait for.
const BREAK_MAX: Duration = Duration::from_secs(2 * 3_600);
const STEP: Duration = Duration::from_millis(500);
/// The steps must be this many times faster than the clock, once they have run for `SLOW_FOR`. Otherwise they get longer, so
/// that a slow node or a heavy load cannot keep the archive in the past.
const SPEED_MIN: u32 = 20;
const SLOW_FOR: Duration = Duration::from_secs(10);
/// The most by which the marks may stay behind the steps.
const LAG_MAX: Duration = Duration::from_secs(10);
/// The allowance for two members' views of the cluster's clock.
pub(super) const CLOCKS_APART: Duration = Duration::from_millis(100);

pub struct CatchUp {
    last_batch: Option<Timestamp>,
    /// The time at which the present steps began.
    began: Timestamp,
    /// The time up to which the logs are read, and the first such time of this break; None in the present.
    steps: Option<(Timestamp, Timestamp)>,
}

impl CatchUp {
    /// `marked` is the first time of the cursor's mark.
    pub fn new(marked: Option<Timestamp>) -> CatchUp {
        CatchUp { last_batch: marked, began: Timestamp::MIN, steps: None }
    }

    /// The time up to which the next pages are read; None for the logs' ends.
    pub fn until(&mut self, now: Timestamp) -> Option<Timestamp> {
        if let Some(last) = self.last_batch.replace(now).filter(|last| last.saturating_add(BREAK_MIN) < now) {
            let first = last.saturating_add(STEP).max(now.saturating_sub(BREAK_MAX));
            if self.steps.is_none() {
                (self.steps, self.began) = (Some((first, first)), now);
            }
        }
        if let Some((until, first)) = &mut self.steps {
            let spent = Duration::from_micros(now.micros().abs_diff(self.began.micros()));
            *until = first.saturating_add(spent.saturating_sub(SLOW_FOR) * SPEED_MIN).max(*until);
        }
        self.steps.take_if(|(until, _)| until.saturating_add(CLOCKS_APART) >= now);
        self.steps.map(|(until, _)| until)
    }

    /// Takes the pages that are ready for a batch, and the first time of the last mark. Returns a time after which no write of
    /// the batch began, if it lies in the past.
    pub fn take(&mut self, pages: &[Option<PastPage>], marked: Option<Timestamp>) -> Option<Timestamp> {
        let (until, first) = self.steps.take().filter(|_| pages.iter().all(Option::is_some))?;
        let is_done = !pages.is_empty() && pages.iter().flatten().all(|page| page.is_last);
        if marked.max(Some(first)) >= Some(until.saturating_sub(LAG_MAX)) {
            self.steps = Some((if is_done { until.saturating_add(STEP) } else { until }, first));
        }
        Some(until.saturating_add(CLOCKS_APART))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The batches with a past time after a break of so many seconds.
    fn steps(seconds: i64, has_times: bool, proves: bool) -> usize {
        let at = |seconds: i64| Timestamp::from_micros(seconds * 1_000_000).unwrap();
        let mut catch_up = CatchUp::new(Some(at(0)));
        let batch = |_: &u32| {
            catch_up.until(at(seconds)).is_some_and(|until| {
                let page = has_times.then_some(PastPage { until, is_last: true, whole_until: Some(until) });
                catch_up.take(&[page], proves.then_some(until)) > Some(until)
            })
        };
        (0..20_000).filter(batch).count()
    }

    #[test]
    fn slow_batches_reach_the_present_within_a_nineteenth_of_the_break() {
        let at = |millis: i64| Timestamp::from_micros(millis * 1_000).unwrap();
        for (away, batch, is_last) in [(4_000, 600, true), (7_200_000, 250, true), (600_000, 1_500, false)] {
            let (mut catch_up, mut now) = (CatchUp::new(Some(at(0))), away);
            while let Some(until) = catch_up.until(at(now)) {
                assert!(now - away <= 11_000 + away / 19, "{away} {batch}");
                catch_up.take(&[Some(PastPage { until, is_last, whole_until: Some(until) })], Some(until));
                now += batch;
            }
        }
    }

    #[test]
    fn a_break_is_read_in_a_bounded_number_of_steps_and_at_once_if_they_prove_nothing() {
        assert_eq!([2, 25, 86_400].map(|seconds| steps(seconds, true, true)), [0, 49, 14_400]);
        assert_eq!((steps(600, false, true), steps(600, true, false)), (0, 22));
    }
}
