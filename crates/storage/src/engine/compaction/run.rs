//! Chooses merges that leave a single run, which is a set of SSTables that do not overlap. Pure.
//!
//! A merge keeps one input open for each SSTable over the current token, and takes disk space beside its inputs. If too
//! many overlap, the smallest of them are merged first; then one last merge turns everything into the run.

use super::plan::{Candidate, Plan, fits_extra_bytes, inputs_that_fit, largest_crowd};
use crate::limits;
use kula_types::TableId;

/// The next merge on the way to one run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RunStep {
    pub plan: Plan,
    /// Whether the output is the run. Otherwise it is an input of a later merge.
    pub is_run: bool,
}

/// The next merge on the way to one run. The candidates' tables are treated one after another. None if there are no
/// candidates. `extra_bytes_max` is as in `MergeBounds`.
pub fn plan_run(candidates: &[Candidate], extra_bytes_max: u64) -> Option<RunStep> {
    let table: TableId = candidates.iter().map(|candidate| candidate.table).min()?;
    let of_table: Vec<&Candidate> = candidates.iter().filter(|candidate| candidate.table == table).collect();
    let mut crowd = largest_crowd(&of_table);
    crowd.sort_by_key(|candidate| (candidate.bytes, candidate.file));
    if crowd.len() <= 2 || (crowd.len() <= limits::MERGE_INPUTS_MAX && fits_extra_bytes(&of_table, extra_bytes_max)) {
        return Some(RunStep { plan: Plan::of(&of_table), is_run: true });
    }
    crowd.truncate(limits::MERGE_INPUTS_MAX);
    Some(RunStep { plan: Plan::of(inputs_that_fit(&crowd, extra_bytes_max)), is_run: false })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{compaction::Lifetime, sstable::FileId};
    use kula_types::Token;

    fn candidate(number: u8, table: u8, bytes: u64, first: i64, last: i64) -> Candidate {
        let (file, table) = (FileId([number; 16]), TableId([table; 16]));
        Candidate {
            file,
            table,
            bytes,
            partitions: 1,
            first: Token(first),
            last: Token(last),
            highest: None,
            lifetime: Lifetime::Unlimited,
        }
    }

    #[test]
    fn all_tables_become_one_run_table_by_table_also_one_alone() {
        let candidates = [candidate(1, 2, 10, 0, 9), candidate(2, 1, 10, 0, 9), candidate(3, 1, 10, 20, 29)];
        let RunStep { plan, is_run } = plan_run(&candidates, u64::MAX).unwrap();
        assert_eq!((plan.inputs, is_run), (vec![FileId([2; 16]), FileId([3; 16])], true));
        let RunStep { plan, is_run } = plan_run(&candidates[..1], u64::MAX).unwrap();
        assert_eq!((plan.inputs, is_run), (vec![FileId([1; 16])], true));
        assert_eq!(plan_run(&[], u64::MAX), None);
    }

    #[test]
    fn too_many_tables_over_one_token_are_first_merged_among_themselves() {
        let crowd: Vec<Candidate> = (0..40).map(|number| candidate(number, 1, u64::from(number), 0, 9)).collect();
        let RunStep { plan, is_run } = plan_run(&crowd, u64::MAX).unwrap();
        assert_eq!((plan.inputs.len(), plan.inputs[0], is_run), (32, FileId([0; 16]), false));
        // As many that lie side by side need no step between.
        let beside: Vec<Candidate> =
            (0..40).map(|number| candidate(number, 1, 1, number.into(), number.into())).collect();
        assert!(plan_run(&beside, u64::MAX).unwrap().is_run);
    }

    #[test]
    fn wide_tables_are_merged_a_few_at_a_time_if_their_result_has_no_room() {
        let wide: Vec<Candidate> = (0..5).map(|number| candidate(number, 1, 100, 0, 99)).collect();
        let step = |wide: &[Candidate], extra_bytes_max| {
            let RunStep { plan, is_run } = plan_run(wide, extra_bytes_max).unwrap();
            (plan.inputs.len(), is_run)
        };
        assert_eq!(step(&wide, 500), (5, true));
        assert_eq!(step(&wide, 499), (4, false));
        assert_eq!(step(&wide, 0), (2, false));
        assert_eq!(step(&wide[..2], 0), (2, true), "the last two have to be merged");
    }
}
