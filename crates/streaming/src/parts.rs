//! Parts of a partition that is too large for one mutation. Joined in any order they give the partition again.

use kula_lattice::{Join, Partition, SortedMap};
use kula_types::Dot;
use std::collections::BTreeSet;

/// Splits a partition into parts of about `bytes_max` at most: rows stay whole, but the siblings of one row may be split.
pub fn parts(partition: Partition, bytes_max: usize) -> Vec<Partition> {
    if partition.heap_bytes() <= bytes_max {
        return vec![partition];
    }
    let Partition { floor, statics, ranges, rows } = partition;
    // The tombstones go first, so that no part shows deleted data.
    let mut parts = vec![Partition { floor, statics, ranges, rows: SortedMap::new() }];
    let mut bytes = 0;
    for (clustering, row) in rows {
        let row = Partition::of_row(clustering, row);
        let row_bytes = row.heap_bytes();
        if row_bytes > bytes_max {
            parts.extend(split_siblings(&row, bytes_max));
            bytes = bytes_max;
            continue;
        }
        bytes += row_bytes;
        match parts.last_mut() {
            Some(last) if bytes <= bytes_max => last.join(row),
            Some(_) | None => {
                parts.push(row);
                bytes = row_bytes;
            }
        }
    }
    parts
}

/// One part without siblings, then parts with some of them each.
fn split_siblings(row: &Partition, bytes_max: usize) -> Vec<Partition> {
    let cells = row.rows.values().flat_map(|row| row.cells.values());
    let siblings = cells.filter_map(|cell| cell.dots.as_ref()).flat_map(|dots| dots.live.iter());
    let (mut groups, mut bytes) = (vec![BTreeSet::<Dot>::new(), BTreeSet::new()], 0);
    for (dot, live) in siblings {
        bytes += live.body.len();
        match groups.last_mut() {
            Some(group) if bytes <= bytes_max || group.is_empty() => drop(group.insert(*dot)),
            Some(_) | None => {
                groups.push(BTreeSet::from([*dot]));
                bytes = live.body.len();
            }
        }
    }
    groups.iter().enumerate().map(|(number, group)| with_siblings(row.clone(), group, number == 0)).collect()
}

/// The row with these siblings only. The result does not cover the other siblings, so joining it removes nothing.
fn with_siblings(mut partition: Partition, siblings: &BTreeSet<Dot>, with_register: bool) -> Partition {
    for (_, row) in partition.rows.iter_mut() {
        for (_, cell) in row.cells.iter_mut() {
            if !with_register {
                cell.lww = None;
            }
            if let Some(dots) = &mut cell.dots {
                dots.forget(|dot, _| !siblings.contains(&dot));
            }
        }
    }
    partition
}
