//! Locks that keep backups and the deletion of data apart (`docs/mechanism/backup.md`, "Locks").
//!
//! Each side writes its lock and then lists the other side's, so at least one sees the other. A holder rewrites its lock
//! while it lives. A lock that a waiter has seen unchanged for a whole lease is abandoned, so no clocks are compared.

use crate::{
    BackupError, Repository,
    background::{Call, Pool},
    format::LOCKS,
    limits,
    store::{Existing, Store},
};
use bytes::Bytes;
use kula_clock::stopwatch::now;
use kula_operator::Steer;
use kula_types::span::millis;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        mpsc::{RecvTimeoutError, SyncSender, sync_channel},
    },
    time::{Duration, Instant},
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holder {
    Backup,
    Prune,
}

/// The object of a lock that is held. A released lock is empty, so a backup needs no right to delete.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Held {
    lease_ms: u64,
    renewals: u64,
}

/// A lock that is released when it is dropped.
pub(crate) struct Lock {
    store: Store,
    object: String,
    /// Last moment at which a request may begin: it ends before any waiter takes the lock for abandoned.
    valid_until: Arc<Mutex<Instant>>,
    renewal: Option<(SyncSender<()>, Call<()>)>,
}

/// A waiter for the locks of one side.
pub(crate) struct Waiter<'a> {
    store: &'a Store,
    other: Holder,
    /// The last content of each lock, and when it was first seen.
    seen: BTreeMap<String, (Held, Instant)>,
}

impl Holder {
    pub const fn prefix(self) -> &'static str {
        match self {
            Holder::Backup => "backup.",
            Holder::Prune => "prune.",
        }
    }
}

impl Lock {
    pub fn take(repository: &Repository, holder: Holder) -> Result<Lock, BackupError> {
        // A name is never used again, so emptying an abandoned lock cannot release a new one.
        let object = format!("{LOCKS}/{}{:016x}", holder.prefix(), repository.entropy.draw()?);
        let timeout = repository.store.patience.timeout;
        let lease = (3 * timeout).max(limits::LEASE_MIN);
        let mut held = Held { lease_ms: millis(lease), renewals: 0 };
        let valid_until = Arc::new(Mutex::new(now() + lease - timeout));
        let mut lock = Lock { store: repository.store.detached(timeout), object, valid_until, renewal: None };
        write(&repository.store, &lock.object, held)?;
        let (store, object, valid_until) = (lock.store.clone(), lock.object.clone(), lock.valid_until.clone());
        let (stop, stopped) = sync_channel(0);
        let renewal = Pool::new(1).start(move || {
            while stopped.recv_timeout(lease / 6) == Err(RecvTimeoutError::Timeout) {
                held.renewals += 1;
                let (began, written) = (now(), write(&store, &object, held));
                let mut until = valid_until.lock().unwrap_or_else(PoisonError::into_inner);
                // A lock that has lapsed once stays lapsed, because the other side may have run meanwhile.
                if written.is_ok() && now() < *until {
                    *until = began + lease - timeout;
                }
            }
            Ok(())
        });
        lock.renewal = Some((stop, renewal));
        Ok(lock)
    }

    /// Fails if the lock may count as abandoned before a request that begins now has ended.
    pub fn check(&self) -> Result<(), BackupError> {
        let is_valid = now() < *self.valid_until.lock().unwrap_or_else(PoisonError::into_inner);
        is_valid.then_some(()).ok_or_else(|| BackupError::Silent { why: "its lock was not renewed in time".into() })
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.store.patience.control.steer(Steer::Cancel);
        if let Some((stop, renewal)) = self.renewal.take() {
            drop(stop);
            drop(renewal.wait());
        }
        // A lock that stays costs the other side one lease.
        drop(release(&self.store.detached(limits::RELEASE_TIMEOUT.min(self.store.patience.timeout)), &self.object));
    }
}

impl<'a> Waiter<'a> {
    pub fn new(store: &'a Store, other: Holder) -> Self {
        Waiter { store, other, seen: BTreeMap::new() }
    }

    /// Whether the other side holds a lock. Releases those that are abandoned.
    pub fn is_locked(&mut self) -> Result<bool, BackupError> {
        let mut is_locked = false;
        for lock in self.store.listed(LOCKS)? {
            if lock.bytes == 0 || !lock.name.starts_with(self.other.prefix()) {
                continue;
            }
            let (object, asked) = (format!("{LOCKS}/{}", lock.name), now());
            let bytes = self.store.get(&object, 0..1_024)?.unwrap_or_default();
            let unreadable = Held { lease_ms: millis(limits::LEASE_MIN), renewals: 0 };
            let held = serde_json::from_slice(&bytes).unwrap_or(unreadable);
            let (last, since) = self.seen.entry(lock.name).or_insert((held, now()));
            if *last != held {
                (*last, *since) = (held, now());
            }
            if asked.saturating_duration_since(*since) > Duration::from_millis(held.lease_ms) {
                release(self.store, &object)?;
            } else {
                is_locked |= !bytes.is_empty();
            }
        }
        Ok(is_locked)
    }
}

fn write(store: &Store, object: &str, held: Held) -> Result<(), BackupError> {
    store.put(object, serde_json::to_vec(&held)?.into(), Existing::Replaced)
}

fn release(store: &Store, object: &str) -> Result<(), BackupError> {
    store.put(object, Bytes::new(), Existing::Replaced)
}
