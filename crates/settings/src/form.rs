//! The bytes of the changes on disk and between nodes.
#![doc = include_str!("../../../docs/format/settings.md")]

use crate::Changes;
use bytes::Bytes;
use kula_disk::{
    Disk, DiskError,
    atomic::{self, Format, StateError},
};
use kula_wire::{Lane, Verb};
use serde::{Deserialize, Serialize};

pub const FILE: &str = "settings.state";
const FORMAT: Format = Format { magic: *b"KULASETS", version: 1 };

/// Gives the receiver the sender's changes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Exchange(pub Changes);

/// The receiver's changes, once it has joined and applied those of the sender.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Exchanged {
    pub changes: Changes,
    /// Whether the receiver's disk has them.
    pub is_stored: bool,
}

impl Verb for Exchange {
    const CODE: u16 = 0x1101;
    const NAME: &'static str = "exchange_settings";
    /// The lane of requests is full on an overloaded cluster.
    const LANE: Lane = Lane::Urgent;
    type Answer = Exchanged;
}

pub(crate) fn encode(changes: &Changes) -> Bytes {
    kula_wire::encode(changes).unwrap_or_else(|error| unreachable!("sound changes fit a frame: {error}"))
}

/// The value of the gossip fact. It is empty without changes, as is the absent fact of a node that never had one.
pub(crate) fn digest(changes: &Changes) -> Bytes {
    match changes.is_empty() {
        true => Bytes::new(),
        false => Bytes::copy_from_slice(&blake3::hash(&encode(changes)).as_bytes()[..16]),
    }
}

/// The stored changes; none if there is no file.
pub fn load(disk: &dyn Disk) -> Result<Changes, StateError> {
    let Some(payload) = atomic::read_atomic(disk, FILE, FORMAT)? else { return Ok(Changes::default()) };
    let changes = kula_wire::decode::<Changes>(&payload).ok().filter(Changes::is_sound);
    changes.ok_or_else(|| StateError::Damaged { name: FILE.into(), part: "content" })
}

pub fn store(disk: &dyn Disk, changes: &Changes) -> Result<(), DiskError> {
    atomic::write_atomic(disk, FILE, FORMAT, &encode(changes))
}
