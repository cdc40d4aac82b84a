//! The data that a restore applies: all that was written, and nothing that was deleted.

use super::*;
use kula_lattice::{Context, Join, NewSibling};
use kula_storage::engine::sstable::TokenSpan;
use kula_types::{Horizon, Seal};

fn joined(parts: impl IntoIterator<Item = Partition>) -> Partition {
    let mut whole = Partition::default();
    parts.into_iter().for_each(|part| whole.join(part));
    whole
}

/// The pieces of a backup in which the first nodes hold these copies.
fn restored(mut snapshots: Vec<NodeSnapshot>, copies: &[Partition]) -> Vec<Partition> {
    let repository = repository(&SimDisk::new(1));
    for ((file, snapshot), copy) in (1..).zip(&mut snapshots).zip(copies) {
        snapshot.part.sstables.push(stored(&repository, file, copy));
    }
    pieces(&repository, &Backup::new(name(), snapshots).unwrap()).unwrap()
}

fn sibling(actor: u64, epoch: u32) -> Cell {
    let new = NewSibling { hlc: at(1), op_id: None, exp: None, body: "sibling".into() };
    Cell::causal_put(&Context::default(), Dot::new(Actor(actor), epoch, 1).unwrap(), 0, new)
}

#[test]
fn no_piece_of_a_wide_partition_has_a_value_that_another_node_has_deleted() {
    let date = |number: u32| if number.is_multiple_of(3) { 10 } else { 30 };
    let values = joined((0..600).map(|number| row(number, value(date(number), 9_000))));
    let mut deletes = joined((0..600).step_by(5).map(|number| row(number, Cell::delete(at(40)))));
    deletes.floor = Some(Key::delete_at(at(20)));
    let pieces = restored(snapshots(&ring(3, 3, Mode::Strict)), &[values.clone(), deletes.clone()]);
    assert!(pieces.len() > 10);
    let cells = pieces.iter().flat_map(|piece| piece.rows.values()).flat_map(|row| row.cells.values());
    assert_eq!(cells.filter(|cell| cell.lww.is_some()).count(), 320);
    assert!(joined(pieces).normal(None) == joined([values, deletes]).normal(None));
}

#[test]
fn a_value_whose_tombstone_another_node_has_purged_does_not_return() {
    let kept = joined([row(1, value(10, 1)), row(2, sibling(1, 0))]);
    let deleted = joined([row(3, value(10, 1)), row(2, sibling(2, 0))]);
    let later = joined([row(4, value(30, 1)), row(2, sibling(3, 1))]);
    let copies = [kept.clone(), joined([kept.clone(), deleted, later.clone()])];
    let sealed = |count: usize, given_up| {
        let seal = Seal { sealed: Some(Horizon { epoch: 1, date: at(20) }), given_up, ..Seal::default() };
        let mut snapshots = snapshots(&ring(2, 2, Mode::Strict));
        for snapshot in &mut snapshots[..count] {
            snapshot.schema.join(Schema::first().advance_seals(&[table().id], seal));
        }
        snapshots
    };
    let expected = [joined([kept, later])];
    assert_eq!(restored(sealed(1, None), &copies), expected, "the second snapshot is from before the seal");
    let mut incomplete = sealed(2, None);
    incomplete[1].part.lacks(table().id, false, TokenSpan::ALL);
    assert_eq!(restored(incomplete, &copies), expected);
    assert_eq!(
        restored(sealed(1, Some(at(25))), &copies),
        copies[1..],
        "after an accepted loss it may be the last copy"
    );
}

#[test]
fn data_that_a_former_owner_has_not_cleaned_up_is_not_read() {
    let ring = ring(2, 1, Mode::Strict);
    let copies = [row(1, value(10, 1)), row(2, value(10, 1))];
    let owner = ring.nodes.iter().position(|node| owners(&ring, TOKEN) == [node.id]).unwrap();
    assert_eq!(restored(snapshots(&ring), &copies), copies[owner..=owner]);
}
