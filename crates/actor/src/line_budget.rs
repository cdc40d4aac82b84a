//! Bounds log lines that strangers can cause in any number. A full queue of the log would drop audit lines too. Pure.

use crate::limits::{STRANGER_LINES_MAX, STRANGER_LINES_WINDOW};
use kula_types::Mono;

/// Counts the lines of the current window, which begins with its first line.
#[derive(Debug, Default)]
pub struct LineBudget {
    until: Option<Mono>,
    count: u32,
}

impl LineBudget {
    /// Counts a line, and says whether it may be written.
    pub fn admits(&mut self, now: Mono) -> bool {
        if self.until.is_none_or(|until| now >= until) {
            *self = LineBudget { until: Some(now.after(STRANGER_LINES_WINDOW)), count: 0 };
        }
        self.count = self.count.saturating_add(1);
        self.count <= STRANGER_LINES_MAX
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
}
