//! The writes that go to the change log, and of a copy only the part that this node lacks (`docs/mechanism/change-log.md`).
//!
//! The comparison comes before the replica's checks. A seal or a ring that arrives meanwhile therefore still applies to the copy.

use crate::{
    Origin, ReplicaError, ReplicaOp, ReplicaRequest,
    machine::{View, applied},
};
use kula_lattice::{Mutation, Partition};
use kula_placement::Ring;
use kula_schema::{ArchiveScope, BatchOutline, Schema};
use kula_storage::{ShardWrite, engine::Lacking};
use kula_types::TableId;

/// Copies that the shard has compared with its data.
#[derive(kula_actor::Message)]
#[rtype(result = "()")]
pub(crate) struct Compared {
    pub requests: Vec<ReplicaRequest>,
    /// One for each request; empty if the shard was too busy.
    pub lacking: Vec<Lacking>,
}

/// Whether a write belongs in the change log. The data of a transfer is left out, because its previous replica has logged it.
/// Without a transfer, a stream is a restore.
pub(crate) fn is_change(view: View<'_>, table: TableId, origin: Origin) -> bool {
    logs_changes(view.schema, table) && !(origin == Origin::Stream && view.ring.transfer.is_some())
}

/// Whether the table has a change feed or an archive.
pub fn logs_changes(schema: &Schema, table: TableId) -> bool {
    schema.table(table).is_some_and(|table| table.options.cdc_since().is_some() || schema.archives(table))
}

/// Sends the new records of the batch log to the change log: all while a backup keeps them, and else those of archived tables.
pub(crate) fn log_records(ring: &Ring, schema: &Schema, are_kept: bool, writes: &mut [ShardWrite]) {
    let is_wanted = (are_kept || schema.archive_since().is_some()) && ring.archives_batches();
    let Some(log) = is_wanted.then(|| schema.batch_log()).flatten() else { return };
    let is_archived = |record: BatchOutline| {
        record.partitions.iter().any(|(table, _)| schema.table(*table).is_some_and(|table| schema.archives(table)))
    };
    for write in writes.iter_mut().filter(|write| write.mutation.table == log.id && !write.is_bulk) {
        let slot = &write.mutation.delta;
        write.is_change = !slot.rows.is_empty()
            && (are_kept
                || *schema.archive_scope() == ArchiveScope::All
                || BatchOutline::in_slot(&log, slot).is_some_and(is_archived));
    }
}

/// A write that gives the change log a restored mutation, and the table nothing. None if the request has no mutation.
pub(crate) fn for_log_alone(ReplicaRequest { op, reply, .. }: ReplicaRequest) -> Option<ShardWrite> {
    let decoded = if let ReplicaOp::Apply { mutation, .. } = op {
        Mutation::decode_lazily(&mutation).ok().zip(Some(mutation))
    } else {
        None
    };
    let Some((mutation, whole)) = decoded else {
        reply.send(Err(ReplicaError::Malformed));
        return None;
    };
    let empty = Mutation { delta: Partition::default(), ..mutation };
    let encoded = empty.encode();
    let mut write = ShardWrite::new(empty, encoded, applied(reply));
    (write.is_change, write.is_bulk, write.logged_part) = (true, true, Some(Box::new(whole)));
    Some(write)
}

/// Whether a change is kept apart from clients' writes.
pub(crate) fn is_bulk(origin: Origin) -> bool {
    matches!(origin, Origin::Comparison(_) | Origin::Stream)
}

/// Takes the copies for the change log out of a batch, and returns them with their mutations.
pub(crate) fn take(view: View<'_>, requests: &mut Vec<ReplicaRequest>) -> (Vec<ReplicaRequest>, Vec<Mutation>) {
    let mut mutations = Vec::new();
    let is_taken = |request: &mut ReplicaRequest| copy_in(view, &request.op).map(|it| mutations.push(it)).is_some();
    let taken = requests.extract_if(.., is_taken).collect();
    (taken, mutations)
}

/// The mutation of a copy for the change log. A marked guest is logged whole, because the replica may change its timestamp.
fn copy_in(view: View<'_>, op: &ReplicaOp) -> Option<Mutation> {
    let ReplicaOp::Apply { mutation, origin } = op else { return None };
    let is_logged_copy =
        !matches!(origin, Origin::Client { .. }) && is_change(view, Mutation::address_of(mutation)?.0, *origin);
    is_logged_copy.then(|| Mutation::decode_lazily(mutation).ok())?
}

/// Narrows what the change log gets of a write. The table still takes all of it.
pub(crate) fn narrow(write: &mut ShardWrite, lacking: Lacking) {
    match lacking {
        Lacking::All => {}
        Lacking::Part(part) => write.logged_part = Some(Box::new(part)),
        Lacking::Nothing => write.is_change = false,
    }
}
