//! The pages and digests that a quorum read of a slice takes. n1 coordinates, and n3 is down.

use crate::{
    Change, KeyRead, KeyWrite, ReadForm, RowAction, RowChange, RowSelection,
    fixture::{Coordinator, Double, answered, get, node, put, replied, ring, wide_table},
    machine::Effect,
};
use kula_actor::Reply;
use kula_lattice::Slice;
use kula_placement::{ReadRepair, Ring, RingFacts};
use kula_replica::Response;
use kula_types::ClusteringKey;

/// The pages and the digests that n2 sends, and the rows of the answer. Each replica has the first `rows` rows, and a page
/// holds two. The first page is too short, and so is read again from a snapshot.
fn read(rows: [u8; 2], change: impl Fn(&mut RingFacts)) -> [usize; 3] {
    let mut facts = ring(1, 3, 3, ReadRepair::Off).facts().clone();
    change(&mut facts);
    let mut coordinator = Coordinator::new(1, 1, 0, Ring::new(facts).unwrap());
    coordinator.unreachable.insert(node(3));
    let mut replicas = rows.map(|_| Double { page_max: Some(2), ..Double::default() });
    let index = |to| usize::from(to == node(2));
    for row in 0..4 {
        let insert = RowAction::Insert { clustering: ClusteringKey::copy_from(&[row]), cells: Vec::new() };
        let change = Change::Rows(vec![RowChange::new(insert)]);
        for effect in coordinator.write(KeyWrite { table: wide_table(), change, ..put("lww", "k", "") }).1 {
            if let Effect::Send { to, fence, op, .. } = effect
                && row < rows[index(to)]
            {
                replicas[index(to)].serve(fence, &op).unwrap();
            }
        }
    }
    let slices = vec![Slice::all()];
    let all = RowSelection { slices, is_reverse: false, from: None, rows_max: 9, bytes_max: 9_999, has_statics: false };
    let read = KeyRead { table: wide_table(), form: ReadForm::Rows(all, Reply::ignored()), ..get("lww", "k") };
    let (mut effects, mut counts) = (coordinator.read(read).1, [0; 3]);
    while let Some(effect) = effects.pop() {
        if let Effect::Send { to, tag, fence, op, .. } = effect {
            let served = replicas[index(to)].serve(fence, &op);
            counts[usize::from(matches!(served, Ok(Response::Digest { .. })))] += index(to);
            effects.extend(coordinator.step(replied(tag, answered(served))));
        } else if let Effect::AnswerRows { answer, .. } = effect {
            counts[2] = answer.unwrap().page.partition.rows.len();
        }
    }
    counts
}

#[test]
fn only_digests_of_equal_pages_cross_racks() {
    assert_eq!(read([4, 4], |_| {}), [0, 3, 4]);
    assert_eq!(read([4, 4], |facts| facts.nodes.iter_mut().for_each(|node| node.rack = "one".into())), [3, 0, 4]);
}

#[test]
fn a_page_with_the_same_rows_and_more_behind_it_differs() {
    assert_eq!(read([2, 3], |_| {}), [3, 3, 3]);
    assert_eq!(read([3, 2], |_| {}), [3, 3, 3]);
}
