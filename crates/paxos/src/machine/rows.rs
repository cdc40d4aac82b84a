//! The rows that come with a promise: their selection, a replica's answer, and the join of several answers.

use super::{
    budget::{self, Budget},
    host::Host,
};
use crate::{Rows, limits};
use kula_lattice::{
    Columns, Join, Partition, Row, Slice, SliceLimit,
    codec::{Input, decode_partition, encode_partition},
};
use kula_types::{ClusteringKey, DecoratedKey, Key, TableId};
use kula_wire::{
    Blob,
    verbs::paxos::{Answer, Bounds, Refusal, Selection},
};
use std::rc::Rc;

pub struct Joined {
    pub partition: Partition,
    /// For each selection, the range that all answers cover.
    pub covers: Vec<Slice>,
    /// Whether all replicas had the same.
    pub is_agreed: bool,
}

pub fn selection(Rows { slice, rows_max, bytes_max, is_reverse }: &Rows) -> Selection {
    let [rows_max, bytes_max] = [rows_max, bytes_max].map(|max| u32::try_from(*max).unwrap_or(u32::MAX));
    Selection { bounds: bounds(slice), rows_max, bytes_max, is_reverse: *is_reverse }
}

/// A replica's rows for the selections. Those that come after `ROWS_BYTES_MAX` is reached are skipped, and cover nothing.
pub async fn read(
    host: &dyn Host,
    budget: &Rc<Budget>,
    table: TableId,
    key: &DecoratedKey,
    selections: &[Selection],
    columns: Option<&Columns>,
) -> Result<Joined, Refusal> {
    let (mut partition, mut covers, mut bytes) = (Partition::default(), Vec::new(), 0);
    for chunk in reads(selections).chunks(limits::READ_AT_ONCE) {
        if bytes >= limits::ROWS_BYTES_MAX {
            break;
        }
        let _share = budget.take(bytes).map_err(|overload| budget::refusal(&overload))?;
        for page in host.read(table, key, chunk.to_vec(), columns).await? {
            if bytes < limits::ROWS_BYTES_MAX {
                bytes += page.partition.rows.values().map(Row::value_bytes).sum::<usize>();
                partition.join(page.partition);
                covers.push(page.covers);
            }
        }
    }
    covers.resize(selections.len(), Slice::void());
    Ok(Joined { partition, covers, is_agreed: true })
}

/// Whether a replica has skipped this slice.
pub fn is_skipped(slice: &Slice, covers: &Slice) -> bool {
    covers.is_void() && !slice.is_void()
}

fn reads(selections: &[Selection]) -> Vec<(Slice, SliceLimit)> {
    let ranges = selections.iter().filter(|selection| selection.bounds.0 != selection.bounds.1).count();
    let bytes = limits::ROWS_BYTES_MAX / ranges.max(1);
    let read = |Selection { bounds, rows_max, bytes_max, is_reverse }: &Selection| {
        let bytes = bytes.min(*bytes_max as usize);
        (slice(bounds), SliceLimit { rows: (*rows_max as usize).min(limits::ROWS_MAX), bytes, is_reverse: *is_reverse })
    };
    selections.iter().take(limits::RANGES_MAX).map(read).collect()
}

/// `floor` is that of a truncate, which is answered as a delete of the partition.
pub fn answer(Joined { mut partition, covers, .. }: Joined, floor: Option<Key>) -> Answer {
    let (covers, mut encoded) = (covers.iter().map(bounds).collect(), Vec::new());
    partition.join(Partition { floor, ..Partition::default() });
    encode_partition(&partition.normal(None), &mut encoded);
    Answer { partition: Blob(encoded.into()), covers, ..Answer::default() }
}

/// Whether the replica has values or tombstones of the partition's selected rows.
pub fn has_any(answer: &Answer) -> bool {
    decode_partition(&mut Input::new(&answer.partition.0)).is_ok_and(|partition| !partition.is_empty())
}

/// `None` if an answer is not one to `count` selections.
pub fn join<'a>(mut answers: impl Iterator<Item = &'a Answer>, count: usize) -> Option<Joined> {
    let decode = |answer: &Answer| {
        decode_partition(&mut Input::new(&answer.partition.0)).ok().filter(|_| answer.covers.len() == count)
    };
    let first = answers.next()?;
    let mut joined =
        Joined { partition: decode(first)?, covers: first.covers.iter().map(slice).collect(), is_agreed: true };
    for other in answers.filter(|other| other.partition != first.partition || other.covers != first.covers) {
        let partition = decode(other)?;
        joined.is_agreed &= partition.digest(None) == joined.partition.digest(None);
        joined.partition.join(partition);
        joined.covers.iter_mut().zip(&other.covers).for_each(|(covers, other)| *covers = covers.common(&slice(other)));
    }
    Some(joined)
}

/// A copy of one slice, at a cost that does not grow with the other rows.
pub fn part(partition: &Partition, slice: &Slice) -> Partition {
    let Partition { floor, statics, ranges, rows } = partition;
    let first = rows.as_slice().partition_point(|(at, _)| *at < slice.start());
    let rows = rows.as_slice()[first..].iter().take_while(|(at, _)| slice.contains(at)).cloned().collect();
    Partition { floor: *floor, statics: statics.clone(), ranges: ranges.clone(), rows }
}

fn bounds(Slice { from, to }: &Slice) -> Bounds {
    [from, to].map(|bound| bound.as_ref().map(|key| Blob(key.0.clone()))).into()
}

fn slice((from, to): &Bounds) -> Slice {
    let [from, to] = [from, to].map(|bound| bound.as_ref().map(|key| ClusteringKey(key.0.clone())));
    Slice { from, to }
}
