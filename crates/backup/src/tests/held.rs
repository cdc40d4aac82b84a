//! Backups of tables whose seal differs from token to token.

use super::{
    sort::{restored, sorted},
    *,
};
use crate::{job::snapshot::has_same_seals, table::ledger};
use kula_lattice::Join;
use kula_placement::RingFacts;
use kula_types::{Horizon, Seal, TableRanges, TokenSpan};
use kula_wire::verbs::backup::TableRestoreId;

/// The first schema, with these tokens sealed up to the time 20.
fn sealed(first: i64, last: i64) -> Schema {
    let tokens = TokenSpan { first: Token(first), last: Token(last) }.into();
    let (mut schema, scope) = (Schema::first(), [TableRanges { tables: vec![table().id], tokens }]);
    let seal = Seal { sealed: Some(Horizon { epoch: 1, date: at(20) }), ..Seal::default() };
    schema.join(schema.advance_ranges(&scope, seal, Some(1), at(21)));
    schema
}

/// The restored rows at `TOKEN`, if the second snapshot and the archive each have an old one that the first snapshot lacks.
fn old_rows(mut snapshots: Vec<NodeSnapshot>) -> usize {
    let (repository, key) = (repository(&SimDisk::new(1)), DecoratedKey::new(TOKEN, PartitionKey::copy_from(b"key")));
    snapshots[1].part.sstables.push(stored(&repository, 1, &row(1, value(10, 1))));
    let archived = sorted(&SimDisk::new(2), &[(key.clone(), row(2, value(10, 1)))]);
    let all = restored(&repository, &Backup::new(name(), snapshots).unwrap(), &archived);
    all.get(&key).map_or(0, |partition| partition.rows.len())
}

#[test]
fn old_values_stay_deleted_at_sealed_tokens_and_are_restored_at_held_ones_wherever_the_border_lies() {
    // Only a cluster that was restored onto another ring has borders within a range.
    let borders = [i64::MIN, TOKEN.0 - 1, TOKEN.0, TOKEN.0 + 1, i64::MAX];
    for (index, first) in borders.into_iter().enumerate() {
        for &last in &borders[index..] {
            let mut snapshots = snapshots(&ring(2, 2, Mode::Strict));
            snapshots[0].schema = sealed(first, last);
            assert_eq!(old_rows(snapshots), if (first..=last).contains(&TOKEN.0) { 0 } else { 2 }, "{first}..={last}");
        }
    }
}

#[test]
fn a_former_owner_does_not_vouch_for_a_seal_that_it_learnt_before_the_ring() {
    let after = ring_of(vec![member(2, "dc1")], 2, Mode::Strict);
    // The owner's rows are real as long as it has no seal, and the former owner's are stale once it has.
    for (owner, owners_schema, rows) in [(1, Schema::first(), 2), (0, sealed(0, 100), 0)] {
        let mut snapshots = snapshots(&ring(2, 2, Mode::Strict));
        (snapshots[0].schema, snapshots[1].schema) = (sealed(0, 100), owners_schema);
        snapshots[1].ring = Ring::new(RingFacts { version: 9, ..after.facts().clone() }).unwrap();
        snapshots.swap(1, owner);
        assert_eq!(old_rows(snapshots), rows);
    }
}

#[test]
fn a_snapshot_is_repeated_if_a_seal_rose_at_any_token() {
    assert!(has_same_seals(&sealed(0, 9), &sealed(0, 9)) && has_same_seals(&Schema::default(), &Schema::first()));
    for before in [Schema::default(), Schema::first(), sealed(0, 8)] {
        assert!(!has_same_seals(&before, &sealed(0, 9)));
    }
}

#[test]
fn a_node_that_has_finished_its_part_holds_the_table_until_all_have() {
    let (disk, schema, id) = (SimDisk::new(1), Schema::first(), table().id);
    let restore = TableRestoreId { source: id, backup: 1, target: id };
    ledger::record(&disk, restore, true, &schema).unwrap();
    assert_eq!(crate::restoring_tables(&disk), Some([id].into()));
    ledger::settle(&disk, restore, &schema).unwrap();
    assert_eq!(crate::restoring_tables(&disk), Some([].into()));
}
