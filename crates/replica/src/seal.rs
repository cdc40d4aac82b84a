//! The data that a replica refuses or hides once a table has a seal (`docs/mechanism/seal.md`, rules 2 to 4, and 8).

use crate::{Origin, machine::View};
use kula_actor::Reply;
pub use kula_catalog::SchemaState;
use kula_lattice::{Join, Mutation, Partition, SlicePage};
use kula_schema::Schema;
use kula_storage::StorageError;
use kula_types::{Seal, TableId};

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

fn seal_of(schema: &Schema, table: TableId) -> Seal {
    schema.table(table).map(|table| table.seal).unwrap_or_default()
}

fn is_below_fence(schema: &Schema, mutation: &Mutation) -> bool {
    seal_of(schema, mutation.table).fenced.is_some_and(|fenced| mutation.delta.reaches_below(fenced))
}

/// Whether the mutation could bring back a value whose tombstone is purged, or escape the round's comparison.
pub fn is_stale(schema: &Schema, mutation: &Mutation, origin: Origin) -> bool {
    match origin {
        Origin::Client { .. } | Origin::Hint => is_below_fence(schema, mutation),
        Origin::Repair(known) | Origin::Comparison(known) => {
            known < seal_of(schema, mutation.table).version() && is_below_fence(schema, mutation)
        }
        // Pages are read and applied within one transfer, and no round runs during a transfer.
        Origin::Stream => false,
    }
}

/// A guest may be the only copy of its write, and a round waits only for the guests from before it was opened.
pub fn is_late_guest(schema: &Schema, mutation: &Mutation) -> bool {
    seal_of(schema, mutation.table).opened.is_some_and(|opened| mutation.delta.reaches_below(opened))
}

/// Leaves the guests below the fence out of a read. They were delivered before it, so only a restored directory has any.
pub fn without_delivered_guests(schema: &Schema, table: TableId, reply: PageReply) -> PageReply {
    let Some(fenced) = seal_of(schema, table).fenced else { return reply };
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
