//! The data that a replica refuses or hides once a key has a seal (`docs/mechanism/seal.md`, rules 2 to 4, and 8).

use crate::{Origin, machine::View};
use kula_actor::Reply;
pub use kula_catalog::SchemaState;
use kula_lattice::{Join, Mutation, Partition, SlicePage};
use kula_schema::{Schema, Table};
use kula_storage::StorageError;
use kula_types::{Horizon, Seal, TableId, Timestamp, Token};

type PageReply = Reply<Result<SlicePage, StorageError>>;

/// Whether the mutation's table may have a fence that this node does not know.
pub fn may_lack_fence(view: View<'_>, mutation: &Mutation) -> bool {
    match view.schema_state {
        SchemaState::Confirmed => false,
        // No round has run without the founding owners of a key.
        SchemaState::New => view.ring.owned_since(mutation.token) > 1,
        SchemaState::Restored => true,
    }
}

fn seal_of(schema: &Schema, table: TableId, token: Token) -> Seal {
    schema.table(table).map(|table| table.seal_at(token)).unwrap_or_default()
}

fn is_below_fence(schema: &Schema, mutation: &Mutation) -> bool {
    seal_of(schema, mutation.table, mutation.token).fenced.is_some_and(|fenced| mutation.delta.reaches_below(fenced))
}

/// The key's seal, if a read began with a lower epoch. No round waits for an absent coordinator, which would otherwise join
/// a value from before the comparison with an answer from after the purge.
///
/// A later seal reaches the shard through this replica's mailbox, behind the read, so one check is enough.
pub fn unknown_to_read(table: &Table, token: Token, began_with: u32) -> Option<Horizon> {
    table.seal_at(token).sealed.filter(|sealed| sealed.epoch > began_with)
}

/// The digest of the table's seals, if a scan did not name it. No single epoch can stand for all tokens, because a held
/// range is sealed later under a lower epoch.
pub fn unknown_to_scan(table: &Table, began_with: &[u64]) -> Option<u64> {
    Some(table.sealed_digest()).filter(|own| *own != 0 && !began_with.contains(own))
}

/// Whether the mutation could bring back a value whose tombstone is purged, or escape the round's comparison.
pub fn is_stale(schema: &Schema, mutation: &Mutation, origin: Origin) -> bool {
    match origin {
        Origin::Client { .. } | Origin::Hint => is_below_fence(schema, mutation),
        Origin::Repair(known) | Origin::Comparison(known) => {
            known < seal_of(schema, mutation.table, mutation.token).version() && is_below_fence(schema, mutation)
        }
        // A page is refused outside its phase `Both`, in which no round covers its range.
        Origin::Stream => false,
    }
}

/// A guest may be the only copy of its write, and a round waits only for the guests from before it was opened.
pub fn is_late_guest(schema: &Schema, mutation: &Mutation) -> bool {
    seal_of(schema, mutation.table, mutation.token).opened.is_some_and(|opened| mutation.delta.reaches_below(opened))
}

/// Leaves the guests below the fence out of a read, and those below the epoch that the read knows as sealed. A keeper may
/// have missed any number of rounds while the keyspace was strict.
pub fn without_fenced_guests(
    schema: &Schema,
    table: TableId,
    token: Token,
    sealed: Option<u32>,
    reply: PageReply,
) -> PageReply {
    let own = seal_of(schema, table, token).fenced;
    let of_read = sealed
        .filter(|epoch| *epoch > 0)
        .map(|epoch| Horizon { epoch, date: own.map_or(Timestamp::MIN, |own| own.date) });
    let Some(fenced) = own.max(of_read) else { return reply };
    Reply::new(move |read: Result<Result<SlicePage, StorageError>, _>| {
        let Ok(mut read) = read else { return };
        if let Ok(SlicePage { partition, .. }) = &mut read {
            let tombstones = partition.tombstones_for_stale(&Partition::default(), fenced);
            partition.join(tombstones);
            partition.purge(None, fenced);
        }
        reply.send(read);
    })
}
