//! A client's read that fetches its blocks on the shard's thread, as a task of its own (ADR 0094).

use super::{ShardActor, worker::ReadEnded};
use crate::{
    StorageError,
    engine::{ReadStep, SliceRead},
    machine::WaitingRead,
};
use actix::Message;
use kula_actor::{ActorRef, Reply};
use kula_lattice::SlicePage;
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

/// Gives a read back to its shard, because the rest of it needs a thread that may wait.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ReadWaits(pub WaitingRead);

/// A panic in a read may come from the data, so it fences the node as it does in a shard or a reader.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ReadPanicked;

/// Answers a read that wants a block. The shard counts its open reads by the clones of `_open`.
pub(super) async fn finish(
    mut read: SliceRead,
    reply: Reply<Result<SlicePage, StorageError>>,
    shard: ActorRef<ShardActor>,
    _open: Arc<()>,
) {
    loop {
        let fetched = match read.fetch() {
            Some(later) => later.await,
            None => Ok(None),
        };
        let Ok(step) = catch_unwind(AssertUnwindSafe(|| read.resume(fetched))) else {
            return drop(shard.tell_forced(ReadPanicked));
        };
        read = match step {
            Ok(ReadStep::Done(page)) => return reply.send(Ok(page)),
            Ok(ReadStep::Waits(read)) if read.wants_block() => read,
            // The read has passed the mailbox's bound once already.
            Ok(ReadStep::Waits(read)) => return drop(shard.tell_forced(ReadWaits(WaitingRead::Slice { read, reply }))),
            Err(error) => {
                reply.send(Err(error.clone()));
                return drop(shard.tell_forced(ReadEnded { outcome: Err(error) }));
            }
        };
    }
}
