//! Bounds log lines that others can cause in any number, by a token bucket. A full queue of the log would drop audit lines too. Pure.

use crate::limits::{STRANGER_LINES_MAX, STRANGER_LINES_WINDOW};
use kula_types::Mono;
use std::time::Duration;

#[derive(Debug)]
pub struct LineBudget {
    at_once: u32,
    /// Lines that the end of each `period` gives back.
    earned: u32,
    period: Duration,
    spent: u32,
    /// Start of the current period. The first line of a whole budget begins one.
    began: Mono,
    /// The lines that were left out, and the end of the period of the first of them.
    omitted: Option<(u64, Mono)>,
}

/// The budget for lines that strangers can cause.
impl Default for LineBudget {
    fn default() -> LineBudget {
        LineBudget::new(STRANGER_LINES_MAX, STRANGER_LINES_MAX, STRANGER_LINES_WINDOW)
    }
}

impl LineBudget {
    /// A budget of `at_once` lines, which earns `earned` of them back in each `period`.
    pub fn new(at_once: u32, earned: u32, period: Duration) -> LineBudget {
        LineBudget { at_once, earned, period, spent: 0, began: Mono::default(), omitted: None }
    }

    /// Counts a line, and says whether it may be written.
    pub fn admits(&mut self, now: Mono) -> bool {
        self.spend(now, 1)
    }

    /// As `admits`, for a long line that counts as several.
    pub fn spend(&mut self, now: Mono, lines: u32) -> bool {
        let (spent, periods) = self.spent_at(now);
        (self.spent, self.began) = (spent, if spent == 0 { now } else { self.began.after(self.period * periods) });
        let has_room = lines <= self.at_once - spent;
        if has_room {
            self.spent += lines;
        } else {
            self.omitted.get_or_insert((0, self.began.after(self.period))).0 += 1;
        }
        has_room
    }

    pub fn is_whole(&self, now: Mono) -> bool {
        self.spent_at(now).0 == 0
    }

    /// The number of lines that were left out since the last such number, once the period of the first of them is over.
    pub fn take_omitted(&mut self, now: Mono) -> Option<u64> {
        self.omitted.take_if(|(_, due)| *due <= now).map(|(count, _)| count)
    }

    /// The lines that are not earned back yet, and the periods that have ended since `began`.
    fn spent_at(&self, now: Mono) -> (u32, u32) {
        let periods = now.since(self.began).as_nanos() / self.period.as_nanos().max(1);
        let periods = u32::try_from(periods).unwrap_or(u32::MAX);
        (self.spent.saturating_sub(self.earned.saturating_mul(periods)), periods)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_gets_a_few_lines_in_each_window() {
        let mut budget = LineBudget::default();
        for now in [Mono::default(), Mono::default().after(STRANGER_LINES_WINDOW)] {
            assert_eq!((0..1_000).filter(|_| budget.admits(now)).count(), STRANGER_LINES_MAX as usize);
        }
    }

    #[test]
    fn a_flood_is_a_few_lines_and_a_count() {
        let (mut budget, end) = (LineBudget::default(), Mono(STRANGER_LINES_WINDOW));
        let shown = (0..10_000).filter(|at| budget.admits(Mono::from_millis(*at))).count();
        assert_eq!(shown, STRANGER_LINES_MAX as usize);
        assert_eq!(budget.take_omitted(Mono::from_millis(9_999)), None);
        assert_eq!(budget.take_omitted(end), Some(10_000 - u64::from(STRANGER_LINES_MAX)));
        assert!(budget.admits(end) && budget.take_omitted(end).is_none());
    }

    #[test]
    fn a_budget_that_earns_single_lines_keeps_its_rate_between_the_ends_of_periods() {
        let mut budget = LineBudget::new(5, 1, Duration::from_secs(1));
        assert_eq!((0..=100).filter(|at| budget.admits(Mono::from_millis(at * 300))).count(), 5 + 30);
        assert_eq!([34_999, 35_000].map(|at| budget.is_whole(Mono::from_millis(at))), [false, true]);
    }
}
