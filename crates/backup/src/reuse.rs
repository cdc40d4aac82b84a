//! The checks before a backup rests on an object that the store has already.
//!
//! Every such object must be there in its full length, and not archived. Some are also read in full: those that a
//! verification has marked as damaged, and those whose turn it is. An object that fails is sent again, which mends the
//! older backups too.

use crate::{
    BackupError, Repository,
    background::Pool,
    format::{self, DAMAGED},
    limits::{OBJECTS_IN_FLIGHT, REUSED_VERIFIED_MIN_BYTES, REUSED_VERIFIED_WITHIN},
    store::Existing,
};
use bytes::Bytes;
use kula_types::{Timestamp, span::micros};
use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

/// The objects whose turn it is. Digests lie on a circle, and a hand goes round it once in `REUSED_VERIFIED_WITHIN`. A
/// backup takes the arc that the hand has passed since the node's last one, so the schedule of backups plays no part.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Turn {
    since_last: Sector,
    /// A sector at a random place, so that a small store is read in full each time.
    besides: Sector,
}

/// A part of a circle of 2^64 positions.
#[derive(Clone, Copy, Debug, Default)]
struct Sector {
    start: u64,
    length: u128,
}

pub(crate) struct Reuse {
    repository: Repository,
    turn: Turn,
    /// Digests of the objects that a verification found damaged.
    marked: BTreeSet<String>,
    verified_bytes: AtomicU64,
    /// The threads that read objects in full. Their number bounds the memory for that.
    readers: Pool,
}

impl Turn {
    /// `since` is the start of the node's last backup, `bytes` are those of its SSTables, and `random` is any number.
    pub fn new(since: Option<Timestamp>, now: Timestamp, bytes: u64, random: u64) -> Turn {
        let period = u128::from(micros(REUSED_VERIFIED_WITHIN));
        let hand = |time: Timestamp| (u128::from(time.micros().unsigned_abs()) << 64) / period;
        let since_last = since.map_or_else(Sector::default, |since| Sector {
            start: u64::try_from(hand(since) % (1 << 64)).unwrap_or(0),
            // After a clock went back, the next backups pass the same objects again.
            length: hand(now).saturating_sub(hand(since)),
        });
        let length = (u128::from(REUSED_VERIFIED_MIN_BYTES) << 64) / u128::from(bytes.max(1));
        Turn { since_last, besides: Sector { start: random, length } }
    }

    pub fn includes(&self, position: u64) -> bool {
        [self.since_last, self.besides].iter().any(|it| u128::from(position.wrapping_sub(it.start)) < it.length)
    }
}

impl Reuse {
    pub fn new(repository: &Repository, turn: Turn) -> Result<Reuse, BackupError> {
        let marked = repository.marked_as_damaged()?;
        Ok(Reuse {
            repository: repository.clone(),
            turn,
            marked,
            verified_bytes: AtomicU64::new(0),
            readers: Pool::new(OBJECTS_IN_FLIGHT / 2),
        })
    }

    /// Whether a backup may rest on the store's object of this digest.
    pub fn is_good(&self, digest: &str, plain_bytes: u64) -> Result<bool, BackupError> {
        if !self.repository.has_data(digest, plain_bytes)? {
            return Ok(false);
        }
        if self.marked.contains(digest) || format::short(digest).is_some_and(|position| self.turn.includes(position)) {
            let (repository, own) = (self.repository.clone(), digest.to_owned());
            match self.readers.start(move || repository.verify_data(&own)).wait() {
                Err(damage) if damage.is_damage() => return Ok(false),
                verified => self.verified_bytes.fetch_add(verified?, Relaxed),
            };
            self.unmark(digest)?;
        }
        Ok(true)
    }

    /// Sends an object, unless the store has a good one. Returns the plain bytes that were sent.
    pub fn put(&self, digest: &str, plain: &[u8]) -> Result<u64, BackupError> {
        if self.is_good(digest, plain.len() as u64)? {
            return Ok(0);
        }
        self.repository.put_data(digest, plain)?;
        self.unmark(digest).map(|()| plain.len() as u64)
    }

    pub fn verified_bytes(&self) -> u64 {
        self.verified_bytes.load(Relaxed)
    }

    /// A mark is emptied, because a backup has no right to delete.
    fn unmark(&self, digest: &str) -> Result<(), BackupError> {
        if !self.marked.contains(digest) {
            return Ok(());
        }
        self.repository.store.put(&format!("{DAMAGED}/{digest}"), Bytes::new(), Existing::Replaced)
    }
}

impl Repository {
    /// Tells later backups which objects a verification has found damaged. They find missing ones by themselves.
    pub fn mark_as_damaged(&self, findings: &[BackupError]) -> Result<(), BackupError> {
        for finding in findings {
            if let BackupError::Damaged { object } = finding
                && let Some((format::DATA, digest)) = object.split_once('/')
            {
                self.store.put(&format!("{DAMAGED}/{digest}"), Bytes::from_static(b"damaged\n"), Existing::Replaced)?;
            }
        }
        Ok(())
    }

    pub(crate) fn marked_as_damaged(&self) -> Result<BTreeSet<String>, BackupError> {
        Ok(self.store.listed(DAMAGED)?.into_iter().filter(|mark| mark.bytes > 0).map(|mark| mark.name).collect())
    }
}
