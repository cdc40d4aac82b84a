//! Turns a requested change into a delta of a partition (`docs/mechanism/cell.md`, "Mutations").

use super::{date::Stamp, rows};
use crate::{
    messages::{Change, DeltaKind},
    row_change::{RowAction, RowChange},
    siblings::{causal_cell, context_of_register},
};
use bytes::Bytes;
use kula_lattice::{Basis, Body, Cell, Context, Mutation, NewSibling, OpId, Partition, Seen, idempotency};
use kula_schema::{Table, TableKind};
use kula_types::{ClusteringKey, Dot, Timestamp};
use std::time::Duration;

/// The content of a write request.
#[derive(Clone, Debug)]
pub(super) struct Intent {
    pub change: Change,
    pub context: Option<Context>,
    pub timestamp: Option<Timestamp>,
    /// As `ClientDate::OfReplay`.
    pub is_replay: bool,
    pub ttl: Option<Duration>,
    pub op_id: Option<OpId>,
    /// As in `KeyWrite`.
    pub epoch: Option<u32>,
    pub batch_timestamp: Option<Timestamp>,
    pub read_under: Option<u64>,
    /// The clock's timestamp from before the search in a bucket. A delayed attempt thus lies below what followed its retry.
    pub searched_at: Option<Timestamp>,
    /// Timestamp that replicas hold, and that the cluster's must exceed.
    pub above: Option<Timestamp>,
    /// Number of objections so far.
    pub raised: u32,
    /// Ids of the siblings that this attempt has sent already.
    pub sent: Vec<Dot>,
}

impl Intent {
    pub const fn new(change: Change, context: Option<Context>, ttl: Option<Duration>, op_id: Option<OpId>) -> Intent {
        Intent {
            change,
            context,
            timestamp: None,
            is_replay: false,
            ttl,
            op_id,
            epoch: None,
            batch_timestamp: None,
            read_under: None,
            searched_at: None,
            above: None,
            raised: 0,
            sent: Vec::new(),
        }
    }

    /// The operation of a `DeltaKind::Announcement`.
    pub fn announces(&self) -> Option<OpId> {
        let Change::Delta(delta) = &self.change else { return None };
        if let DeltaKind::Announcement(id) = delta.kind { Some(id) } else { None }
    }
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
    Some(Intent { sent: vec![first.mid], ..Intent::new(change, Some(seen), ttl, live.op_id) })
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
        // Only a simple table has a value column, whose id costs a hash.
        TableKind::Lww if table.is_simple() => context_of_register(delta, table),
        _ => Context::default(),
    }
}

/// `wall` is the cluster's time.
pub(super) fn of(
    table: &Table,
    change: Change,
    context: Option<&Context>,
    op_id: Option<OpId>,
    stamp: Stamp,
    wall: Timestamp,
) -> Partition {
    let (defaults, Stamp { timestamp: stamp, expires, minted, .. }) = (stamp.defaults(table, wall), stamp);
    let empty = Context::default();
    let context = context.unwrap_or(&empty);
    let cell = |cell| Partition::of_cell(ClusteringKey::default(), causal_cell(table), cell);
    match change {
        Change::Rows(changes) => rows::delta(changes, op_id, defaults),
        Change::Delta(delta) => delta.partition,
        Change::PutSibling { body } => {
            let sibling = NewSibling { hlc: stamp, op_id, exp: expires, body };
            cell(Cell::causal_put(context, minted.mid, minted.key_previous, sibling))
        }
        Change::DeleteSiblings if op_id.is_some() => {
            let never_shown = NewSibling { hlc: stamp, op_id, exp: idempotency::OF_DELETE, body: Bytes::new() };
            let mut delete = Cell::causal_put(context, minted.mid, minted.key_previous, never_shown);
            // The hidden sibling has no value from the start, so that no merge changes it.
            let siblings = delete.dots.iter_mut().flat_map(|dots| dots.live.iter_mut());
            siblings.for_each(|(_, live)| live.body = Body::STUB);
            cell(delete)
        }
        Change::DeleteSiblings => cell(Cell::causal_delete(context, minted.mid, minted.key_previous)),
    }
}
