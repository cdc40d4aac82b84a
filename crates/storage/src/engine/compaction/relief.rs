//! Chooses merges while disk space is scarce: those in which deletes free the most space.
//!
//! The ordinary plan waits until enough SSTables overlap. A full disk refuses new values, so that might never happen,
//! and the deletes would free nothing.

use super::plan::{Candidate, Plan, largest_crowd, over_all_tokens};
use crate::limits;
use kula_types::TableId;
use std::collections::BTreeMap;

/// Least number of partitions in the smaller SSTables, as a share (1/10) of those in the largest one that they overlap.
/// Only then can their deletes free enough to pay for rewriting the largest.
const PARTITIONS_SHARE: u128 = 10;

/// The merge of overlapping SSTables, with at most `bytes_max` of input, that frees the most space.
pub fn plan_relief(candidates: &[Candidate], bytes_max: u64) -> Option<Plan> {
    let mut of_table: BTreeMap<TableId, Vec<&Candidate>> = BTreeMap::new();
    for candidate in candidates {
        of_table.entry(candidate.table).or_default().push(candidate);
    }
    let choices = of_table.values().filter_map(|tables| {
        let mut crowd = largest_crowd(tables);
        let partitions = |table: &Candidate| over_all_tokens(table, table.partitions);
        crowd.sort_by_key(|table| (partitions(table), table.file));
        // The largest SSTable has the data to be deleted, so it is always an input.
        let largest = crowd.pop()?;
        let (mut inputs, mut bytes, mut newer) = (vec![largest], largest.bytes, 0);
        for table in crowd.into_iter().rev().take(limits::MERGE_INPUTS_MAX - 1) {
            if bytes + table.bytes <= bytes_max {
                inputs.push(table);
                (bytes, newer) = (bytes + table.bytes, newer + partitions(table));
            }
        }
        let pays = inputs.len() > 1 && newer >= partitions(largest) / PARTITIONS_SHARE;
        pays.then(|| (newer, Plan::of(&inputs)))
    });
    choices.max_by_key(|(newer, _)| *newer).map(|(_, plan)| plan)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{compaction::Lifetime, sstable::FileId};
    use kula_types::Token;

    fn candidate(number: u8, partitions: u64, tokens: (i64, i64)) -> Candidate {
        Candidate {
            file: FileId([number; 16]),
            table: TableId([7; 16]),
            bytes: partitions * 100,
            partitions,
            first: Token(tokens.0),
            last: Token(tokens.1),
            highest: None,
            lifetime: Lifetime::Unlimited,
        }
    }

    fn chosen(candidates: &[Candidate], bytes_max: u64) -> Vec<u8> {
        let plan = plan_relief(candidates, bytes_max);
        let mut inputs: Vec<u8> = plan.into_iter().flat_map(|plan| plan.inputs).map(|file| file.0[0]).collect();
        inputs.sort_unstable();
        inputs
    }

    #[test]
    fn deletes_are_merged_with_what_they_delete_once_they_are_enough() {
        let values = candidate(1, 1_000, (0, 100));
        assert!(chosen(&[values, candidate(2, 99, (0, 100))], u64::MAX).is_empty());
        assert_eq!(chosen(&[values, candidate(2, 100, (0, 100))], u64::MAX), [1, 2]);
        assert!(chosen(&[values, candidate(2, 100, (101, 200))], u64::MAX).is_empty(), "they share no token");
        assert!(chosen(&[values], u64::MAX).is_empty());
    }

    #[test]
    fn as_many_tables_are_merged_as_there_is_room_for() {
        let tables = [candidate(1, 1_000, (0, 100)), candidate(2, 500, (0, 100)), candidate(3, 200, (0, 100))];
        assert_eq!(chosen(&tables, 170_000), [1, 2, 3]);
        assert_eq!(chosen(&tables, 169_999), [1, 2]);
        assert_eq!(chosen(&tables, 149_999), [1, 3]);
        assert!(chosen(&tables, 119_999).is_empty());
    }
}
