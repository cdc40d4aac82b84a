//! This process's slots in the batch log, and the clearing of the records that finished batches leave in them (ADR 0063).

use super::{cluster::Cluster, connection::Connection, limits, shared::Shared};
use crate::{
    batch_log::{Leftover, Slot, Slots, clear_leftover},
    limits::{BATCH_CLEAR_AFTER, PARTITIONS_AT_ONCE},
    protocol::Consistency,
};
use futures::{StreamExt, stream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

pub struct LogSlots {
    slots: Mutex<Slots>,
    /// Notified after each new leftover, so that an idle node needs no timer.
    left: Notify,
    /// Held while leftovers are cleared, so that a stop waits for those too.
    clearing: tokio::sync::Mutex<()>,
}

impl LogSlots {
    pub fn new(process: u128) -> LogSlots {
        LogSlots { slots: Mutex::new(Slots::new(process)), left: Notify::new(), clearing: tokio::sync::Mutex::new(()) }
    }

    pub fn lock(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn give_back(&self, slot: Slot) {
        let has_leftover = slot.leftover().is_some();
        self.lock().give_back(slot);
        if has_leftover {
            self.left.notify_one();
        }
    }

    pub fn strand(&self, leftover: Leftover) {
        self.lock().strand(leftover);
        self.left.notify_one();
    }
}

/// Takes back the slot of a finished batch, once no snapshot needs its record any more.
pub fn give_back(shared: &Arc<Shared>, slot: Slot) {
    if !slot.is_awaited {
        return shared.slots.give_back(slot);
    }
    let shared = shared.clone();
    tokio::task::spawn_local(async move {
        tokio::time::sleep(limits::RECORD_AWAITED_FOR).await;
        shared.slots.give_back(slot);
    });
}

pub async fn keep_clearing(shared: Arc<Shared>) {
    loop {
        clear(&shared).await;
        shared.slots.left.notified().await;
        tokio::time::sleep(BATCH_CLEAR_AFTER).await;
    }
}

pub async fn clear_before_stop(shared: Arc<Shared>) {
    tokio::time::timeout(limits::LAST_CLEARS_TIME_MAX, clear(&shared)).await.ok();
}

async fn clear(shared: &Arc<Shared>) {
    let _clearing = shared.slots.clearing.lock().await;
    let leftovers = shared.slots.lock().take_leftovers();
    let Some(log) = shared.parts.coordinators.schema().load().batch_log() else { return };
    let connection = Connection::new(shared.clone());
    // The level counts only if the log's quorum is away. Rounds then spread the clear.
    let cluster = Cluster::internal(&connection, Consistency::One);
    let clears = stream::iter(leftovers).map(|leftover| clear_leftover(&cluster, &log, leftover));
    let cleared: Vec<Option<Slot>> = clears.buffer_unordered(PARTITIONS_AT_ONCE).collect().await;
    shared.slots.lock().give_back_cleared(cleared.into_iter().flatten());
}
