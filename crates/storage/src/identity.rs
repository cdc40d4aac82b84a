//! The identity file of a data directory: node, cluster, life, shards, the clock's lease, and the ages of this
//! directory and of its peers'.
//!
#![doc = include_str!("../../../docs/format/identity.md")]
//!
//! The file is replaced atomically (`disk::atomic`), so a crash leaves the old one or the new one. Its space is
//! reserved, so a node with a full disk can still renew its lease and coordinate writes. An `IdentityFile` holds the
//! directory's lock, so two processes never use the same directory.

use crate::{
    StorageError,
    engine::{LogExtent, Sharding, SharedExtent, Unflushed, layout},
    limits,
};
use kula_clock::{PeerAge, StoredAges};
use kula_disk::{
    Disk, DiskLock,
    atomic::{self, Format, StateError},
    log::Position,
};
use kula_types::{ClusterId, Cursor, DirectoryAge, Life, NodeId, Timestamp, Truncated};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

pub(crate) const FILE: &str = "identity";
pub(crate) const LOCK: &str = "lock";
/// An empty file in a directory with stripes, for the case that the identity is lost.
const STRIPES: &str = "stripes";
const FORMAT: Format = Format { magic: *b"KULAIDEN", version: 2 };
/// The format with the shards' generations, from cluster format 8 on.
const FORMAT_3: Format = Format { version: 3, ..FORMAT };
/// The format before directories had ages.
const FORMAT_1: Format = Format { version: 1, ..FORMAT };
/// Bytes before the ages of peers. Unused ones are zero and reserved for later fields.
const HEAD_BYTES: usize = 128;
/// Bytes of the age of one peer.
const PEER_BYTES: usize = 36;
/// Stands for "no lease yet". It is not a valid timestamp.
const NO_LEASE: i64 = i64::MIN;

/// The contents of the identity file, without the ages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub node: NodeId,
    /// Set once, when the node forms or joins a cluster.
    pub cluster: Option<ClusterId>,
    pub life: Life,
    /// Number of shards. It is fixed when the directory is created, like `shard_bits`.
    pub shards: u16,
    pub shard_bits: u8,
    /// Highest timestamp that the clock may give to writes; None if it has not given any. It is lowered again if a
    /// wrong clock had raised it.
    pub lease: Option<Timestamp>,
    /// The extent of the commit log a second ago. If that much is not there, so are acknowledged writes.
    pub log: LogExtent,
}

/// All contents of the file.
#[derive(Debug, PartialEq, Eq)]
struct Stored {
    identity: Identity,
    ages: StoredAges,
    generations: Vec<u64>,
}

/// The identity file of a directory that this process holds.
pub struct IdentityFile {
    disk: Arc<dyn Disk>,
    current: Identity,
    ages: StoredAges,
    /// `Identity::log` as it is now. Stored with the next lease.
    log: SharedExtent,
    /// The stored generation of each shard's manifest; empty before cluster format 8.
    generations: Vec<u64>,
    /// The generations as they are now. Stored with the next lease, if `records_shards` is set.
    shards: Vec<Arc<AtomicU64>>,
    records_shards: bool,
    /// The error of a write that left the file's contents uncertain. Once it is set, nothing more is written.
    failure: Option<Arc<str>>,
    _lock: Box<dyn DiskLock>,
}

/// Fails if another process has locked the directory. Another process may still lock it before it is opened.
pub fn check_unlocked(disk: &dyn Disk) -> Result<(), StorageError> {
    drop(disk.lock(LOCK)?);
    Ok(())
}

/// Locks the directory for work that precedes its opening.
pub fn lock_directory(disk: &dyn Disk) -> Result<Box<dyn DiskLock>, StorageError> {
    Ok(disk.lock(LOCK)?)
}

/// Whether the identity file is that of an encrypted directory. `plain` does not decrypt.
pub fn has_encrypted_identity(plain: &dyn Disk) -> Result<bool, kula_disk::DiskError> {
    kula_disk::encrypted::is_encrypted(plain, FILE)
}

/// Whether the lock file exists, so that `check_unlocked` creates nothing.
pub fn has_lock_file(disk: &dyn Disk) -> Result<bool, StorageError> {
    Ok(disk.exists(LOCK)?)
}

/// Reads the identity file without locking or writing; None in a new directory. Fails if the file is damaged, is missing
/// beside data, or has another number of shards than `shards`.
pub fn read_identity(disk: &dyn Disk, shards: Option<u16>) -> Result<Option<(Identity, StoredAges)>, StorageError> {
    Ok(read_checked(disk, shards)?.map(|Stored { identity, ages, .. }| (identity, ages)))
}

fn read_checked(disk: &dyn Disk, shards: Option<u16>) -> Result<Option<Stored>, StorageError> {
    match (read(disk)?, shards) {
        (None, _) if holds_data(disk)? => Err(StorageError::IdentityMissing),
        (Some(Stored { identity: Identity { shards: have, .. }, .. }), Some(asked)) if asked != have => {
            Err(StorageError::ShardsFixed { have, asked })
        }
        (stored, _) => Ok(stored),
    }
}

/// Whether a node has ever run in this directory.
pub fn has_identity(disk: &dyn Disk) -> Result<bool, StorageError> {
    Ok(disk.exists(FILE)?)
}

/// Restores a damaged or missing identity file of a directory with data, after an operator accepted the loss. Uses the
/// previous version of the file. If that is missing too, only a node that is the `sole` member of its ring gets a new
/// identity. `lease` is at or above all timestamps that were given. Does nothing if the file is intact.
pub fn remake_identity(
    disk: &dyn Disk,
    sole: Option<(NodeId, ClusterId)>,
    lease: Timestamp,
) -> Result<(), StorageError> {
    let _lock = disk.lock(LOCK)?;
    match read(disk) {
        Err(StorageError::IdentityDamaged { .. }) => {}
        Ok(None) if holds_data(disk)? => {}
        Ok(_) | Err(_) => return Ok(()),
    }
    let beside = read_beside(disk)?;
    let (identity, ages) = match (beside, sole) {
        (Some(Stored { identity, ages, .. }), _) => {
            (Identity { lease: identity.lease.max(Some(lease)), ..identity }, ages)
        }
        (None, Some((node, cluster))) => {
            let shards = disk.list("")?.iter().filter(|name| layout::is_shard(name)).count();
            let shards = u16::try_from(shards).unwrap_or(u16::MAX);
            let identity = Identity {
                node,
                cluster: Some(cluster),
                life: Life(disk.salt()?),
                shards,
                shard_bits: find_shard_bits(disk, shards)?,
                lease: Some(lease),
                log: LogExtent::NONE,
            };
            (identity, StoredAges::default())
        }
        (None, None) => return Ok(()),
    };
    Ok(atomic::write_atomic(disk, FILE, FORMAT, &encode(&identity, &ages))?)
}

/// The map to shards of a directory without identity. Its keys decide, because its SSTables may come from another directory.
fn find_shard_bits(disk: &dyn Disk, shards: u16) -> Result<u8, StorageError> {
    let (plain, striped) = (limits::SHARD_BITS, Sharding::striped_bits(shards));
    let is_in = |bits, token, shard| Sharding::new(shards, bits).is_some_and(|it| it.shard_of(token) == shard);
    for files in crate::offline::find_in_shards(disk, 0..shards)? {
        let Ok(sstable) = files.open(disk) else { continue };
        let partitions = crate::offline::scan(files.shard, sstable.meta().table, std::slice::from_ref(&sstable));
        for (key, _) in partitions.map_while(Result::ok).take(usize::from(limits::SHARDS_MAX)) {
            match (is_in(plain, key.token, files.shard), is_in(striped, key.token, files.shard)) {
                (true, false) => return Ok(plain),
                (false, true) => return Ok(striped),
                (true, true) | (false, false) => {}
            }
        }
    }
    Ok(if disk.exists(STRIPES)? { striped } else { plain })
}

impl IdentityFile {
    /// Locks the directory, then reads the file, or creates it if the directory is new.
    pub fn open_or_create(disk: Arc<dyn Disk>, shards: Option<u16>) -> Result<Self, StorageError> {
        let lock = disk.lock(LOCK)?;
        let Stored { identity: current, ages, generations } = match read_checked(&*disk, shards)? {
            Some(stored) => stored,
            None => {
                let shards = shards.unwrap_or_else(cores);
                let identity = Identity {
                    node: draw_node(&*disk)?,
                    cluster: None,
                    life: Life(disk.salt()?),
                    shards,
                    shard_bits: Sharding::striped_bits(shards),
                    lease: None,
                    log: LogExtent::NONE,
                };
                if identity.shard_bits != limits::SHARD_BITS && !disk.exists(STRIPES)? {
                    // The write of the identity makes the name durable.
                    disk.create(STRIPES)?;
                }
                atomic::write_atomic(&*disk, FILE, FORMAT, &encode(&identity, &StoredAges::default()))?;
                Stored { identity, ages: StoredAges::default(), generations: Vec::new() }
            }
        };
        let (log, records_shards) = (SharedExtent::new(current.log), !generations.is_empty());
        let shards = generations.iter().map(|generation| Arc::new((*generation).into())).collect();
        Ok(IdentityFile { disk, current, ages, log, generations, shards, records_shards, failure: None, _lock: lock })
    }

    pub fn identity(&self) -> Identity {
        self.current
    }

    pub fn ages(&self) -> &StoredAges {
        &self.ages
    }

    pub(crate) fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// Writes this identity into another data directory, whose log ends with the segment `log_newest`.
    pub(crate) fn write_copy(&self, directory: &str, log_newest: u64) -> Result<(), StorageError> {
        let log = LogExtent { synced: Position { segment: log_newest, offset: 0 }, oldest: None };
        let payload = encode(&Identity { log, ..self.current }, &self.ages);
        Ok(atomic::write_atomic(&*self.disk, &format!("{directory}/{FILE}"), FORMAT, &payload)?)
    }

    /// Sets the shared value in which the commit log publishes its extent.
    pub fn watch_log(&mut self, log: SharedExtent) {
        self.log = log;
    }

    pub(crate) fn generations(&self) -> &[u64] {
        &self.generations
    }

    /// Sets the shared values in which the shards publish their generations.
    pub(crate) fn watch_shards(&mut self, shards: Vec<Arc<AtomicU64>>) {
        self.shards = shards;
    }

    /// Lets each later write have the shards' generations. The ring that allows it must be durable.
    pub fn record_shards(&mut self) {
        self.records_shards = true;
    }

    fn generations_now(&self) -> Vec<u64> {
        self.shards.iter().filter(|_| self.records_shards).map(|generation| generation.load(Relaxed)).collect()
    }

    /// Stores what the commit log holds now. Called before an orderly stop, after which files may be moved by hand.
    pub fn note_log(&mut self) -> Result<(), StorageError> {
        self.renew(None, self.ages.clone())
    }

    /// Says which cluster this directory belongs to. Durable when it returns.
    pub fn bind_cluster(&mut self, cluster: ClusterId) -> Result<(), StorageError> {
        match self.current.cluster {
            Some(have) if have == cluster => Ok(()),
            Some(have) => Err(StorageError::OtherCluster { have, asked: cluster }),
            None => self.store(Identity { cluster: Some(cluster), ..self.current }, self.ages.clone()),
        }
    }

    /// Stores the clock's lease and the ages, durably. The lease may be shorter than before, to correct a wrong clock.
    pub fn renew(&mut self, lease: Option<Timestamp>, ages: StoredAges) -> Result<(), StorageError> {
        let identity = Identity { lease: lease.or(self.current.lease), log: self.log.get(), ..self.current };
        if (identity, &ages) == (self.current, &self.ages) && self.generations == self.generations_now() {
            return Ok(());
        }
        self.store(identity, ages).map_err(|error| match error {
            StorageError::Disk(cause) => StorageError::LeaseLost { cause },
            error => error,
        })
    }

    fn store(&mut self, identity: Identity, ages: StoredAges) -> Result<(), StorageError> {
        if let Some(cause) = &self.failure {
            return Err(StorageError::Fenced { cause: cause.clone() });
        }
        let stored = Stored { identity, ages, generations: self.generations_now() };
        let (format, payload) = stored.encode();
        if let Err(error) = atomic::write_in_turn(&*self.disk, FILE, format, &payload) {
            self.failure = Some(error.to_string().into()).filter(|_| !error.is_temporary());
            return Err(error.into());
        }
        (self.current, self.ages, self.generations) = (stored.identity, stored.ages, stored.generations);
        Ok(())
    }
}

/// Draws a random node id from the disk's random numbers, which a simulation seeds.
fn draw_node(disk: &dyn Disk) -> Result<NodeId, StorageError> {
    let (high, low) = (disk.salt()?, disk.salt()?);
    let random = (u128::from(high) << 64 | u128::from(low)).to_be_bytes();
    Ok(NodeId(uuid::Builder::from_random_bytes(random).into_uuid()))
}

fn read(disk: &dyn Disk) -> Result<Option<Stored>, StorageError> {
    let Some(read) = atomic::read_since(disk, FILE, FORMAT_3, FORMAT_1.version).map_err(unreadable)? else {
        return Ok(None);
    };
    let mut stored = Stored::decode(read.version, &read.payload)?;
    // The disk may have lost the last write silently, so the previous version is compared. It may also be older
    // and have a higher lease, if a clock was wrong.
    let later = read_beside(disk)?.filter(|beside| beside.ages.own > stored.ages.own);
    stored.identity.lease = stored.identity.lease.max(later.and_then(|beside| beside.identity.lease));
    Ok(Some(stored))
}

/// Reads the other version of the file: the previous one, or a later one whose rename was lost.
fn read_beside(disk: &dyn Disk) -> Result<Option<Stored>, StorageError> {
    for format in [FORMAT_3, FORMAT] {
        if let Some(payload) = atomic::read_beside(disk, FILE, format)? {
            return Ok(Stored::decode(format.version, &payload).ok());
        }
    }
    Ok(None)
}

impl Stored {
    fn encode(&self) -> (Format, Vec<u8>) {
        let payload = encode(&self.identity, &self.ages);
        if self.generations.is_empty() {
            return (FORMAT, payload);
        }
        let generations = self.generations.iter().flat_map(|generation| generation.to_le_bytes());
        (FORMAT_3, self.identity.shards.to_le_bytes().into_iter().chain(generations).chain(payload).collect())
    }

    fn decode(version: u32, payload: &[u8]) -> Result<Stored, StorageError> {
        let mut rest = Cursor::new(payload);
        let count = if version == FORMAT_3.version { rest.u16()? } else { 0 };
        let generations = (0..count).map(|_| rest.u64()).collect::<Result<_, _>>()?;
        let (identity, ages) = if version == FORMAT_1.version { decode_1(rest.rest()) } else { decode(rest.rest()) }?;
        if version == FORMAT_3.version && count != identity.shards {
            return Err(damaged("it has generations for another number of shards"));
        }
        Ok(Stored { identity, ages, generations })
    }
}

pub(crate) fn unreadable(error: StateError) -> StorageError {
    match error {
        StateError::Disk(error) => StorageError::from(error),
        StateError::Newer { .. } => StorageError::Newer { what: error.to_string().into() },
        StateError::Damaged { .. } | StateError::Older { .. } => damaged(error),
    }
}

/// Number of cores according to the operating system, which is the default number of shards.
fn cores() -> u16 {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get);
    u16::try_from(cores).unwrap_or(u16::MAX).clamp(1, limits::SHARDS_MAX)
}

/// Whether the directory has files that only exist after the identity file.
fn holds_data(disk: &dyn Disk) -> Result<bool, StorageError> {
    let names = disk.list("")?;
    Ok(names.iter().any(|name| name == layout::COMMIT_LOG || layout::is_shard(name)))
}

fn damaged(what: impl std::fmt::Display) -> StorageError {
    StorageError::IdentityDamaged { what: what.to_string().into() }
}

fn encode(identity: &Identity, ages: &StoredAges) -> Vec<u8> {
    let mut payload = Vec::with_capacity(HEAD_BYTES + ages.peers.len() * PEER_BYTES);
    payload.extend_from_slice(identity.node.0.as_bytes());
    payload.extend_from_slice(&identity.life.0.to_le_bytes());
    payload.push(u8::from(identity.cluster.is_some()));
    payload.extend_from_slice(identity.cluster.map_or(uuid::Uuid::nil(), |cluster| cluster.0).as_bytes());
    payload.extend_from_slice(&identity.shards.to_le_bytes());
    payload.push(identity.shard_bits);
    payload.extend_from_slice(&identity.lease.map_or(NO_LEASE, Timestamp::micros).to_le_bytes());
    encode_age(ages.own, &mut payload);
    encode_position(identity.log.synced, &mut payload);
    let oldest = identity.log.oldest.unwrap_or(Unflushed { shard: 0, position: Position::START });
    payload.extend_from_slice(&oldest.shard.to_le_bytes());
    encode_position(oldest.position, &mut payload);
    payload.resize(HEAD_BYTES, 0);
    for (node, PeerAge { boot, age }) in &ages.peers {
        payload.extend_from_slice(node.0.as_bytes());
        payload.extend_from_slice(&boot.to_le_bytes());
        encode_age(*age, &mut payload);
    }
    payload
}

fn encode_position(position: Position, payload: &mut Vec<u8>) {
    payload.extend_from_slice(&position.segment.to_le_bytes());
    payload.extend_from_slice(&position.offset.to_le_bytes());
}

fn encode_age(age: DirectoryAge, payload: &mut Vec<u8>) {
    payload.extend_from_slice(&age.losses_accepted.to_le_bytes());
    payload.extend_from_slice(&age.renewals.to_le_bytes());
}

/// Decodes the payload of a file with a valid checksum.
fn decode(payload: &[u8]) -> Result<(Identity, StoredAges), StorageError> {
    let (head, rest) = payload.split_at_checked(HEAD_BYTES).ok_or(Truncated)?;
    let (mut head, mut rest) = (Cursor::new(head), Cursor::new(rest));
    let identity = decode_identity(&mut head)?;
    let own = decode_age(&mut head)?;
    let synced = decode_position(&mut head)?;
    let oldest = Unflushed { shard: head.u16()?, position: decode_position(&mut head)? };
    if oldest.position.segment == 0 && oldest != (Unflushed { shard: 0, position: Position::START }) {
        return Err(damaged("it names a write in no segment of the log"));
    }
    let log = LogExtent { synced, oldest: (oldest.position.segment > 0).then_some(oldest) };
    let identity = Identity { log, ..identity };
    let mut peers = BTreeMap::new();
    while !rest.is_at_end() {
        let node = NodeId(uuid::Uuid::from_bytes(rest.array()?));
        let boot = rest.u64()?;
        let age = decode_age(&mut rest)?;
        if peers.last_key_value().is_some_and(|(last, _)| *last >= node) {
            return Err(damaged("its peers are out of order"));
        }
        peers.insert(node, PeerAge { boot, age });
    }
    all_zero(head.rest())?;
    Ok((identity, StoredAges { own, peers }))
}

/// Decodes version 1, which has no ages but the lease that was sent to peers, in microseconds, or 0.
fn decode_1(payload: &[u8]) -> Result<(Identity, StoredAges), StorageError> {
    let mut rest = Cursor::new(payload);
    let identity = decode_identity(&mut rest)?;
    let advertised = rest.i64()?;
    all_zero(rest.rest())?;
    // The lease in seconds becomes the age. The original then counts as older than a copy of it, because it renewed its
    // lease since.
    let own = DirectoryAge { losses_accepted: 0, renewals: advertised.max(0).unsigned_abs() / 1_000_000 };
    Ok((identity, StoredAges { own, ..StoredAges::default() }))
}

/// Decodes the fields that both versions begin with.
fn decode_identity(rest: &mut Cursor<'_>) -> Result<Identity, StorageError> {
    let node = NodeId(uuid::Uuid::from_bytes(rest.array()?));
    let life = Life(rest.u64()?);
    let bound = rest.u8()?;
    let cluster = ClusterId(uuid::Uuid::from_bytes(rest.array()?));
    let shards = rest.u16()?;
    let shard_bits = rest.u8()?;
    let lease = Timestamp::from_micros(rest.i64()?).ok();
    if Sharding::new(shards, shard_bits).is_none() || bound > 1 {
        return Err(damaged("a field has a value that this version does not know"));
    }
    let cluster = (bound == 1).then_some(cluster);
    Ok(Identity { node, cluster, life, shards, shard_bits, lease, log: LogExtent::NONE })
}

fn decode_position(rest: &mut Cursor<'_>) -> Result<Position, StorageError> {
    Ok(Position { segment: rest.u64()?, offset: rest.u32()? })
}

fn decode_age(rest: &mut Cursor<'_>) -> Result<DirectoryAge, StorageError> {
    Ok(DirectoryAge { losses_accepted: rest.u32()?, renewals: rest.u64()? })
}

fn all_zero(rest: &[u8]) -> Result<(), StorageError> {
    let is_known = rest.iter().all(|byte| *byte == 0);
    if is_known { Ok(()) } else { Err(damaged("it has fields that this version does not know")) }
}

impl From<Truncated> for StorageError {
    fn from(Truncated: Truncated) -> Self {
        damaged("too short")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_disk::sim::{Fault, Target};
    use proptest::prelude::*;

    fn identity() -> Identity {
        Identity {
            node: NodeId(uuid::Uuid::from_u128(0x0123_4567_89ab_cdef_0011_2233_4455_6677)),
            cluster: Some(ClusterId(uuid::Uuid::from_u128(5))),
            life: Life(0x1122_3344_5566_7788),
            shards: 4,
            shard_bits: 8,
            lease: Timestamp::from_micros(1_700_000_000_000_000).ok(),
            log: LogExtent::NONE,
        }
    }

    fn age(renewals: u64) -> DirectoryAge {
        DirectoryAge { losses_accepted: 1, renewals }
    }

    fn ages() -> StoredAges {
        let peer = |number: u64| {
            (NodeId(uuid::Uuid::from_u128(number.into())), PeerAge { boot: 10 + number, age: age(20 + number) })
        };
        StoredAges { own: age(9), peers: BTreeMap::from([peer(1), peer(2)]) }
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn an_identity_reads_back_with_and_without_cluster_lease_and_peers() {
        let young = (Identity { cluster: None, lease: None, ..identity() }, StoredAges::default());
        let synced = Position { segment: 3, offset: 9_000 };
        let oldest = Some(Unflushed { shard: 1, position: Position { segment: 2, offset: 8_192 } });
        let used = (Identity { log: LogExtent { synced, oldest }, ..identity() }, StoredAges::default());
        let log = &encode(&used.0, &used.1)[64..90];
        insta::assert_snapshot!(hex(log), @"0300000000000000282300000100020000000000000000200000");
        for (identity, ages) in [(identity(), ages()), young, used] {
            assert_eq!(decode(&encode(&identity, &ages)).unwrap(), (identity, ages));
        }
        insta::assert_snapshot!(hex(&encode(&identity(), &ages())), @"0123456789abcdef00112233445566778877665544332211010000000000000000000000000000000504000800401e18240a060001000000090000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000010b00000000000000010000001500000000000000000000000000000000000000000000020c00000000000000010000001600000000000000");
    }

    /// As version 1 wrote it: its peers were told of a lease of 1,600,000,000 s.
    #[test]
    fn a_directory_of_version_1_opens_and_is_as_old_as_what_its_peers_were_told() {
        let head = "0123456789abcdef00112233445566778877665544332211010000000000000000000000000000000504000800401e18240a06000000a40731af0500";
        let mut payload: Vec<u8> =
            (0..head.len()).step_by(2).map(|at| u8::from_str_radix(&head[at..at + 2], 16).unwrap()).collect();
        payload.resize(HEAD_BYTES, 0);
        let disk: Arc<dyn Disk> = Arc::new(kula_disk::SimDisk::new(1));
        atomic::write_atomic(&*disk, FILE, FORMAT_1, &payload).unwrap();
        let mut file = IdentityFile::open_or_create(disk.clone(), None).unwrap();
        let own = DirectoryAge { losses_accepted: 0, renewals: 1_600_000_000 };
        assert_eq!((file.identity(), file.ages()), (identity(), &StoredAges { own, ..StoredAges::default() }));
        file.renew(None, ages()).unwrap();
        drop(file);
        let file = IdentityFile::open_or_create(disk, None).unwrap();
        assert_eq!((file.identity(), file.ages()), (identity(), &ages()));
    }

    /// Seed 304452 of a day: a lease that was extended early, after the clock was set back, stored nothing.
    #[test]
    fn ages_are_stored_though_the_lease_is_no_longer_one() {
        let disk: Arc<dyn Disk> = Arc::new(kula_disk::SimDisk::new(1));
        let at = |micros: i64| Timestamp::from_micros(micros).ok();
        let mut file = IdentityFile::open_or_create(disk.clone(), Some(1)).unwrap();
        file.renew(at(100), StoredAges::default()).unwrap();
        file.renew(at(90), ages()).unwrap();
        drop(file);
        let found = IdentityFile::open_or_create(disk, None).unwrap();
        assert_eq!((found.identity().lease, found.ages()), (at(90), &ages()));
    }

    #[test]
    fn the_generations_of_the_shards_precede_the_payload_of_version_2() {
        let stored = Stored { identity: identity(), ages: ages(), generations: vec![1, 2, 3, 258] };
        let (format, payload) = stored.encode();
        assert_eq!((format.version, &payload[34..]), (3, &encode(&identity(), &ages())[..]));
        insta::assert_snapshot!(hex(&payload[..34]), @"04000100000000000000020000000000000003000000000000000201000000000000");
        assert_eq!(Stored::decode(3, &payload).unwrap(), stored);
        assert!(Stored::decode(3, &[&[0, 0], &payload[34..]].concat()).is_err());
    }

    // Promise: P12
    #[test]
    fn after_a_failed_sync_the_file_is_never_written_again() {
        let disk = kula_disk::SimDisk::new(1);
        let mut file = IdentityFile::open_or_create(Arc::new(disk.clone()), Some(1)).unwrap();
        disk.inject(Target::Sync, 0, Fault::Io);
        assert!(matches!(file.renew(Timestamp::from_micros(1).ok(), ages()), Err(StorageError::LeaseLost { .. })));
        let calls = disk.calls(Target::Any);
        for written in
            [file.renew(Timestamp::from_micros(2).ok(), ages()), file.bind_cluster(ClusterId(uuid::Uuid::nil()))]
        {
            assert!(matches!(written, Err(StorageError::Fenced { .. })), "{written:?}");
        }
        assert_eq!(disk.calls(Target::Any), calls);
    }

    proptest! {
        #![proptest_config(kula_testkit::property())]

        #[test]
        fn what_this_version_did_not_write_is_refused(at in 0usize..HEAD_BYTES + 2 * PEER_BYTES, byte: u8) {
            let mut payload = encode(&identity(), &ages());
            payload[at] = byte;
            if let Ok((identity, ages)) = decode(&payload) {
                prop_assert_eq!(&encode(&identity, &ages), &payload);
            }
            let is_whole_without = at >= HEAD_BYTES && (at - HEAD_BYTES).is_multiple_of(PEER_BYTES);
            prop_assert_eq!(decode(&encode(&self::identity(), &self::ages())[..at]).is_ok(), is_whole_without);
        }
    }
}
