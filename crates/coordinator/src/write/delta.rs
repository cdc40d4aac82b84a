//! Turns a requested change into a delta of a partition (`docs/mechanism/cell.md`, "Mutations").

use super::rows::{self, Defaults};
use crate::{
    messages::Change,
    mint::Minted,
    row_change::{RowAction, RowChange},
    siblings::{causal_cell, context_of_register},
};
use bytes::Bytes;
use kula_lattice::{Basis, Body, Cell, Context, Mutation, NewSibling, OpId, Partition, Seen, idempotency};
use kula_schema::{Table, TableKind};
use kula_types::{ClusteringKey, Dot, NodeId, Timestamp};
use std::time::Duration;

/// The content of a write request.
#[derive(Clone, Debug)]
pub(super) struct Intent {
    pub change: Change,
    pub context: Option<Context>,
    pub timestamp: Option<Timestamp>,
    pub ttl: Option<Duration>,
    pub op_id: Option<OpId>,
    /// The date of the write, unless an owner has something later: that of the driver's request, or the clock's from when
    /// the last search for an earlier try began.
    pub proposed: Option<Timestamp>,
    pub redating: Redating,
}

/// Bounds for the date of a write: from a truncate, or from an earlier send of a write with an Idempotency-Key.
#[derive(Clone, Debug, Default)]
pub(super) struct Redating {
    /// The date must be above this one.
    pub above: Option<Timestamp>,
    /// Number of times that owners have asked for a later date.
    pub times: u32,
    /// Ids of the mutations that were sent, the last one last. Their records are no earlier tries.
    pub sent: Vec<Dot>,
    /// An owner that has refused the dates of all those mutations.
    pub refused_by: Option<NodeId>,
}

/// Version that the client of a write to an LWW table had read. None for a delete without a context, which deletes
/// whatever is stored, and where a key has many rows: lost writes are counted where it has one value.
pub(super) fn basis_of(table: &Table, intent: &Intent) -> Option<Basis> {
    let is_whole = match &intent.change {
        Change::Rows(changes) => {
            matches!(&changes[..], [RowChange { action: RowAction::Insert { .. } | RowAction::DeletePartition, .. }])
        }
        Change::PutSibling { .. } | Change::DeleteSiblings | Change::Delta(_) => false,
    };
    if !is_whole || !table.clustering.is_empty() {
        return None;
    }
    match intent.context.as_ref().and_then(|context| context.lww) {
        Some(read) => Some(Basis::Version(read)),
        None if intent.change.is_delete() => None,
        None => Some(Basis::Nothing),
    }
}

/// Gives a mutation of an LWW table another id, and `date` in place of `old_date`.
pub(super) fn redated(mutation: &Bytes, old_date: Timestamp, date: Timestamp, minted: Minted) -> Mutation {
    decoded(mutation).redated(old_date, date, minted.mid, minted.previous)
}

/// A mutation of this coordinator.
pub(super) fn decoded(mutation: &Bytes) -> Mutation {
    Mutation::decode(mutation).unwrap_or_else(|error| unreachable!("this node encoded it: {error}"))
}

/// Turns the put `first` into one that replaces the siblings in `seen`, and also the sibling of `first`, which some
/// owner may have. `wall` is the cluster's time. Returns None if `first` is no put: a sound peer refuses only puts for
/// the sibling cap, but a faulty one may send anything.
pub(super) fn put_over(first: &Mutation, mut seen: Context, wall: Timestamp) -> Option<Intent> {
    let cells = first.delta.rows.values().flat_map(|row| row.cells.values());
    let mut living = cells.filter_map(|cell| cell.dots.as_deref()).flat_map(|dots| dots.live.iter());
    let (dot, live) = living.next()?;
    seen.dots.push((*dot, live.prev));
    let ttl =
        live.exp.map(|exp| Duration::from_micros(exp.micros().saturating_sub(wall.micros()).max(0).unsigned_abs()));
    let change = Change::PutSibling { body: live.body.bytes().cloned().unwrap_or_default() };
    let redating = Redating { sent: vec![first.mid], ..Redating::default() };
    Some(Intent { change, context: Some(seen), timestamp: None, ttl, op_id: live.op_id, proposed: None, redating })
}

/// The context for the answer to a write. It covers the write and the versions that the write replaced. A read with
/// this context shows the write or a later version.
pub(super) fn own_context(table: &Table, delta: &Partition, mid: Dot) -> Context {
    match table.kind {
        TableKind::Causal => {
            let cell = delta.cell(&ClusteringKey::default(), &causal_cell(table));
            let seen = cell.and_then(|cell| cell.dots.as_ref()).map(|dots| &dots.seen);
            let mut dots: Vec<(Dot, u64)> = seen.into_iter().flat_map(Seen::dots).collect();
            // A token that is too long is cut at its end.
            dots.sort_by_key(|(dot, _)| *dot != mid);
            Context { dots, lww: cell.and_then(|cell| cell.floor) }
        }
        TableKind::Lww => context_of_register(delta, table),
        _ => Context::default(),
    }
}

/// `stamp` is the date of the write, from the client or the clock, and `wall` the cluster's time.
pub(super) fn of(
    table: &Table,
    intent: Intent,
    stamp: Timestamp,
    expires: Option<Timestamp>,
    wall: Timestamp,
    minted: Minted,
) -> Partition {
    let Intent { change, context, op_id, .. } = intent;
    let context = context.unwrap_or_default();
    let cell = |cell| Partition::of_cell(ClusteringKey::default(), causal_cell(table), cell);
    match change {
        Change::Rows(changes) => rows::delta(changes, op_id, Defaults { date: stamp, expires, wall, mid: minted.mid }),
        Change::Delta(delta) => delta.partition,
        Change::PutSibling { body } => {
            let sibling = NewSibling { hlc: stamp, op_id, exp: expires, body };
            cell(Cell::causal_put(&context, minted.mid, minted.key_previous, sibling))
        }
        Change::DeleteSiblings if op_id.is_some() => {
            let never_shown = NewSibling { hlc: stamp, op_id, exp: idempotency::OF_DELETE, body: Bytes::new() };
            let mut delete = Cell::causal_put(&context, minted.mid, minted.key_previous, never_shown);
            // The hidden sibling has no value from the start, so that no merge changes it.
            let siblings = delete.dots.iter_mut().flat_map(|dots| dots.live.iter_mut());
            siblings.for_each(|(_, live)| live.body = Body::STUB);
            cell(delete)
        }
        Change::DeleteSiblings => cell(Cell::causal_delete(&context, minted.mid, minted.key_previous)),
    }
}
