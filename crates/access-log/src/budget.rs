//! Each role's budget of lines for refusals and for failures, and the count of those beyond it. Pure.
//!
//! No budget is shared between roles, so no role can hide another's attempt. Clients without a role share one.

use crate::{
    limits,
    outcome::{Ending, Subject},
};
use kula_access::RoleName;
use kula_actor::LineBudget;
use kula_types::Mono;
use std::{collections::BTreeMap, time::Duration};

#[derive(Default)]
pub(crate) struct Budgets {
    /// An entry goes once its budget is whole again, so the number of roles bounds the map.
    of: BTreeMap<(Option<RoleName>, Ending), Budget>,
}

struct Budget {
    lines: LineBudget,
    omitted: Option<Omitted>,
    /// The time of the last count, or of the first line.
    counted_at: Mono,
}

/// The lines of one budget that were left out since its last count.
#[derive(Debug)]
pub(crate) struct Omitted {
    pub kind: Ending,
    /// The first of their senders, with the tables of all.
    pub subject: Subject,
    pub count: u64,
    pub between: Option<[u64; 2]>,
}

impl Budgets {
    fn entry(&mut self, now: Mono, kind: Ending, subject: &Subject) -> &mut Budget {
        let lines = match kind {
            Ending::Refused => LineBudget::new(limits::REFUSALS_AT_ONCE, 1, limits::REFUSAL_EVERY),
            Ending::Failed => LineBudget::new(limits::FAILURES_AT_ONCE, 1, limits::FAILURE_EVERY),
        };
        self.of.entry((subject.role.clone(), kind)).or_insert(Budget { lines, omitted: None, counted_at: now })
    }

    /// Whether the role has room for a line of this length, which is then charged.
    pub fn spend(&mut self, now: Mono, kind: Ending, subject: &Subject, bytes: usize) -> bool {
        self.entry(now, kind, subject).lines.spend(now, u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX))
    }

    /// Counts a line that is left out. `of` is the number of a failed request's own line.
    pub fn omit(&mut self, now: Mono, kind: Ending, subject: &Subject, of: Option<u64>) {
        let first = || Omitted { kind, subject: subject.clone(), count: 0, between: of.map(|of| [of, of]) };
        let omitted = self.entry(now, kind, subject).omitted.get_or_insert_with(first);
        omitted.count += 1;
        omitted.between = omitted.between.zip(of).map(|([low, high], of)| [low.min(of), high.max(of)]);
        subject.tables.iter().for_each(|table| omitted.subject.add_table(table.clone()));
    }

    /// Offers each count whose budget has had none for `pause`. One that `write` does not take goes on counting.
    pub fn count(&mut self, now: Mono, pause: Duration, mut write: impl FnMut(&Omitted) -> bool) {
        self.of.retain(|_, budget| {
            if now.since(budget.counted_at) >= pause && budget.omitted.take_if(|omitted| write(omitted)).is_some() {
                budget.counted_at = now;
            }
            budget.omitted.is_some() || !budget.lines.is_whole(now)
        });
    }

    pub fn has_counts(&self) -> bool {
        self.of.values().any(|budget| budget.omitted.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Protocol;

    fn subject(role: Option<RoleName>, table: &str) -> Subject {
        Subject { role, address: [127, 0, 0, 1].into(), protocol: Protocol::Cql, tables: vec![table.into()] }
    }

    #[test]
    fn a_flood_spends_only_its_own_budget_and_is_counted_with_its_tables() {
        let (mut budgets, start) = (Budgets::default(), Mono::from_millis(0));
        let (noisy, other) = (subject(None, "a.b"), subject(Some(RoleName::operator()), "a.b"));
        let spent = (0..1_000).filter(|_| budgets.spend(start, Ending::Refused, &noisy, 300)).count();
        assert_eq!(spent, limits::REFUSALS_AT_ONCE as usize);
        assert!(
            budgets.spend(start, Ending::Refused, &other, 300) && budgets.spend(start, Ending::Failed, &noisy, 300)
        );
        let later = start.after(limits::REFUSAL_EVERY);
        assert!(
            !budgets.spend(later, Ending::Refused, &noisy, 2_000) && budgets.spend(later, Ending::Refused, &noisy, 300)
        );

        (0..40).for_each(|it| budgets.omit(later, Ending::Failed, &subject(None, &format!("a.t{it}")), Some(50 - it)));
        budgets.count(later, limits::COUNT_EVERY, |_| unreachable!("the count is not due"));
        let due = start.after(limits::COUNT_EVERY);
        budgets.count(due, limits::COUNT_EVERY, |_| false);
        assert!(budgets.has_counts(), "a count outlasts a full queue");
        budgets.count(due, limits::COUNT_EVERY, |omitted| {
            assert_eq!((omitted.count, omitted.between), (40, Some([11, 50])));
            assert_eq!(omitted.subject.tables[limits::ATTEMPT_TABLES_MAX..], ["*"]);
            true
        });
        budgets.count(due.after(Duration::from_secs(3_600)), limits::COUNT_EVERY, |_| unreachable!("all is counted"));
        assert!(budgets.of.is_empty());
    }
}
