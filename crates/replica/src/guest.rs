//! Writes that this node keeps as guests, in place of an owner that is down (`kula_handoff::Epoch`).

use crate::{ReplicaError, Response, ResponseReply};
use bytes::Bytes;
use kula_actor::{Lost, Reply};
use kula_handoff::{Epoch, GuestEpochs, HandoffError, Kept, StoreHint, tables_of_epochs};
use kula_lattice::{Join, Mutation, Partition, SlicePage};
use kula_schema::Schema;
use kula_storage::{SetDropped, ShardWrite, StorageError};
use kula_types::{NodeId, Overload, TableId};
use std::{
    mem,
    sync::{Arc, Mutex, PoisonError},
};

/// A guest that has passed the replica's checks.
#[derive(Debug)]
pub struct GuestWrite {
    pub owner: NodeId,
    pub mutation: Mutation,
    pub encoded: Bytes,
    pub reply: ResponseReply,
}

impl GuestWrite {
    /// Hint that will bring the write to its owner. Once the hint is durable, `apply` gets the write for the guests'
    /// table. The request is answered as `Applied` when both are durable. If only the hint is, the outcome is
    /// *unknown*.
    pub fn into_hint(self, apply: impl FnOnce(ShardWrite) + Send + 'static) -> StoreHint {
        let GuestWrite { owner, mut mutation, encoded, reply } = self;
        let (token, hint) = (mutation.token, encoded);
        let kept = move |answer: Result<Result<Kept, HandoffError>, Lost>| {
            let epoch = match answer {
                Ok(Ok(Kept { guests: Some(epoch) })) => epoch,
                Ok(Ok(Kept { guests: None })) => unreachable!("hand-off was told that it is a guest"),
                Ok(Err(refusal)) => return reply.send(Err(refusal_of(refusal))),
                Err(Lost) => return,
            };
            mutation.table = epoch.table(mutation.table, owner);
            let encoded = mutation.encode();
            let reply = Reply::new(move |stored: Result<Result<(), StorageError>, Lost>| {
                if let Ok(Ok(())) = stored {
                    reply.send(Ok(Response::Applied));
                }
            });
            apply(ShardWrite::new(mutation, encoded, reply));
        };
        StoreHint { is_guest: true, target: owner, token, mutation: hint, reply: Reply::new(kept) }
    }
}

fn refusal_of(error: HandoffError) -> ReplicaError {
    match error {
        HandoffError::Full { bytes, max, .. } => {
            let bytes_of = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
            ReplicaError::Overloaded(Overload::bytes(
                &kula_handoff::outcome::FULL_LOG.into(),
                bytes_of(bytes),
                bytes_of(max),
            ))
        }
        // Part of the refused batch may still be delivered.
        HandoffError::DiskFull => ReplicaError::DiskFull { wrote: true },
        HandoffError::Overloaded(overload) => ReplicaError::Overloaded(overload),
        HandoffError::TooLarge { bytes, max } => ReplicaError::TooLarge { bytes, max },
        HandoffError::TooManyTargets { .. } | HandoffError::Closed => ReplicaError::Closed,
        // These errors occur only at the start, before there are requests.
        HandoffError::Config(_) | HandoffError::Disk(_) | HandoffError::NotOpened(_) => ReplicaError::Closed,
    }
}

/// A reply for the read of each table. The join of all that they find is the answer.
pub(crate) fn join_pages(
    tables: Vec<TableId>,
    reply: Reply<Result<SlicePage, StorageError>>,
) -> impl Iterator<Item = (TableId, Reply<Result<SlicePage, StorageError>>)> {
    let joined = Arc::new(Mutex::new(Joined { left: tables.len(), page: None, reply: Some(reply) }));
    tables.into_iter().map(move |table| {
        let joined = Arc::clone(&joined);
        let part = move |read: Result<Result<SlicePage, StorageError>, Lost>| {
            joined.lock().unwrap_or_else(PoisonError::into_inner).take(read);
        };
        (table, Reply::new(part))
    })
}

struct Joined {
    /// Reads that are not answered yet.
    left: usize,
    page: Option<SlicePage>,
    /// The reply; None once it is answered or lost.
    reply: Option<Reply<Result<SlicePage, StorageError>>>,
}

impl Joined {
    fn take(&mut self, read: Result<Result<SlicePage, StorageError>, Lost>) {
        self.left -= 1;
        let Some(reply) = self.reply.take() else { return };
        let SlicePage { partition, covers } = match read {
            Ok(Ok(page)) => page,
            Ok(Err(error)) => return reply.send(Err(error)),
            Err(Lost) => return,
        };
        let page = self.page.get_or_insert_with(|| SlicePage { partition: Partition::default(), covers });
        page.partition.join(partition);
        match self.page.take_if(|_| self.left == 0) {
            Some(page) => reply.send(Ok(page)),
            None => self.reply = Some(reply),
        }
    }
}

/// The epochs of guests as a shard knows them. It drops the tables of those that have ended.
#[derive(Default)]
pub(crate) struct KnownEpochs {
    epochs: GuestEpochs,
}

impl KnownEpochs {
    /// Tables of the epochs that ended since the last call, as far as the schema lists them.
    pub fn ended(&mut self, now: &GuestEpochs, schema: &Schema) -> Vec<TableId> {
        if self.epochs == *now {
            return Vec::new();
        }
        let before = mem::replace(&mut self.epochs, now.clone());
        let ended = now.iter().flat_map(|(owner, epochs)| {
            let known = before.get(owner).map_or(&[][..], |known| &known.ended);
            epochs.ended.iter().filter(|ended| !known.contains(ended)).map(|ended| (*owner, *ended))
        });
        let tables = || schema.tables().map(|table| table.id).chain(schema.dropped_tables());
        ended.flat_map(|(owner, epoch): (NodeId, Epoch)| tables().map(move |table| epoch.table(table, owner))).collect()
    }
}

/// The command that also drops the guests of ended epochs, even those of tables that the schema has forgotten.
pub(crate) fn with_ended_guests(SetDropped { is_dropped, columns }: SetDropped, guests: &GuestEpochs) -> SetDropped {
    let ended = guests.iter().flat_map(|(owner, epochs)| epochs.ended.iter().map(|epoch| (*owner, *epoch)));
    let is_ended = tables_of_epochs(&Vec::from_iter(ended));
    SetDropped { is_dropped: Arc::new(move |table| is_ended(table) || is_dropped(table)), columns }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_handoff::Epochs;

    /// The commit log of a process that was killed may bring back guests of any ended epoch.
    #[test]
    fn a_new_process_drops_the_tables_of_all_ended_epochs() {
        let schema = Schema::first();
        let owner = NodeId("00000000-0000-0000-0000-000000000007".parse().unwrap());
        let ended = vec![Epoch(1), Epoch(2), Epoch(3)];
        let epochs = GuestEpochs::from([(owner, Epochs { current: Some(Epoch(4)), ended: ended.clone() })]);
        let mut known = KnownEpochs::default();
        let dropped = known.ended(&epochs, &schema);
        for table in schema.tables() {
            assert!(ended.iter().all(|epoch| dropped.contains(&epoch.table(table.id, owner))));
            assert!(!dropped.contains(&Epoch(4).table(table.id, owner)));
        }
        assert_eq!(known.ended(&epochs, &schema), []);
    }

    #[test]
    fn the_guests_of_a_forgotten_table_go_with_their_epoch() {
        let (owner, forgotten) = (NodeId("00000000-0000-0000-0000-000000000007".parse().unwrap()), TableId([7; 16]));
        let [ended, current, unknown] = [1, 2, 3].map(|number| Epoch(0x4775_6573_0000_0000 + number));
        let epochs = GuestEpochs::from([(owner, Epochs { current: Some(current), ended: vec![ended] })]);
        let commands = crate::SchemaCommands::for_shards(&Schema::first(), Default::default(), 1).remove(0);
        let is_dropped = with_ended_guests(commands.dropped, &epochs).is_dropped;
        assert_eq!([ended, current, unknown].map(|it| is_dropped(it.table(forgotten, owner))), [true, false, false]);
    }
}
