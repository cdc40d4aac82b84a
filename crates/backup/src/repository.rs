//! A store together with its key: reads and writes the objects of `format`. All that it returns is authenticated.

use crate::{
    BackupError, BackupName, Location, Manifest,
    background::in_parallel,
    format::{self, Base64, Header, Part},
    header,
    key::{NONCE_BYTES, OVERHEAD_BYTES, StoreKey},
    limits::{DOCUMENT_BYTES_MAX, OBJECT_BYTES, REQUESTS_IN_FLIGHT, SEGMENT_BYTES},
    store::{Existing, Store},
};
use bytes::Bytes;
use kula_clock::Entropy;
use kula_operator::TaskControl;
use kula_resources::{Memory, courtesy::in_steps};
use kula_types::NodeId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{collections::BTreeSet, ops::Range, sync::Arc};

const STORED_SEGMENT_BYTES: usize = SEGMENT_BYTES + OVERHEAD_BYTES;

/// Everything that a node needs to use a store. Nodes keep it in memory only.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoreAccess {
    pub location: Location,
    pub(crate) key: StoreKey,
}

/// An open store. Every call blocks, and each of its requests ends within the timeout of the `Location`.
#[derive(Clone)]
pub struct Repository {
    pub(crate) store: Store,
    pub access: StoreAccess,
    pub(crate) entropy: Arc<dyn Entropy>,
    /// The accounts of the node. A command has its own, without a bound.
    pub(crate) memory: Memory,
}

impl Repository {
    /// Opens a store that exists. Fails with `Passphrase` if it was made with another one.
    pub fn open(location: Location, passphrase: &[u8], entropy: Arc<dyn Entropy>) -> Result<Self, BackupError> {
        let store = Store::open(&location, false, TaskControl::default())?;
        let key = StoreKey::derive(passphrase, &header::existing(&store, &location)?.salt.0)?;
        Repository { store, access: StoreAccess { location, key }, entropy, memory: Memory::default() }.checked()
    }

    /// Makes a store with this passphrase. Opens it instead if another command has made it meanwhile.
    pub fn create(location: Location, passphrase: &[u8], entropy: Arc<dyn Entropy>) -> Result<Self, BackupError> {
        let store = Store::open(&location, true, TaskControl::default())?;
        let mut salt = vec![0; 16];
        entropy.fill(&mut salt)?;
        let key = StoreKey::derive(passphrase, &salt)?;
        if header::read(&store)?.is_none() {
            let header = Header { salt: Base64(salt), fingerprint: Base64(key.fingerprint().to_vec()) };
            header::write(&store, format::HEADER, &header, Existing::Kept)?;
        }
        let access = StoreAccess { location: location.clone(), key };
        match (Repository { store, access, entropy: entropy.clone(), memory: Memory::default() }).checked() {
            Err(BackupError::Passphrase) => Repository::open(location, passphrase, entropy),
            checked => checked,
        }
    }

    /// Opens the store of a job. The header proves that the node sees the same store as the command.
    pub(crate) fn of_job(
        access: StoreAccess,
        control: TaskControl,
        entropy: Arc<dyn Entropy>,
        memory: Memory,
    ) -> Result<Self, BackupError> {
        Repository { store: Store::open(&access.location, false, control)?, access, entropy, memory }.checked()
    }

    /// The damage of the store's header, of which one copy is enough.
    pub fn verify_header(&self) -> Result<Vec<BackupError>, BackupError> {
        header::findings(&self.store)
    }

    fn checked(self) -> Result<Self, BackupError> {
        let header = header::existing(&self.store, &self.access.location)?;
        if header.fingerprint.0 == self.access.key.fingerprint() { Ok(self) } else { Err(BackupError::Passphrase) }
    }

    /// The names of all backups, oldest first. Unfinished ones are among them once they have a part.
    pub fn names(&self) -> Result<BTreeSet<BackupName>, BackupError> {
        let objects = [self.store.list(format::MANIFESTS)?, self.store.list(format::PARTS)?].concat();
        Ok(objects.iter().filter_map(|object| object.split('.').next()?.to_owned().try_into().ok()).collect())
    }

    /// The manifest; None if the backup is not finished.
    pub fn manifest(&self, backup: &BackupName) -> Result<Option<Manifest>, BackupError> {
        self.document(&backup.manifest())
    }

    /// The members of `nodes` that have sent their part of a backup.
    pub fn senders(&self, backup: &BackupName, nodes: &[NodeId]) -> Result<Vec<NodeId>, BackupError> {
        let (store, backup) = (self.store.clone(), backup.clone());
        let sender = move |node: NodeId| Ok(store.size(&backup.part(node))?.and(Some(node)));
        in_parallel(nodes.iter().copied(), REQUESTS_IN_FLIGHT, sender).filter_map(Result::transpose).collect()
    }

    /// The backup and the node of each part, oldest first.
    pub(crate) fn parts(&self) -> Result<BTreeSet<(BackupName, NodeId)>, BackupError> {
        Ok(self.store.list(format::PARTS)?.iter().filter_map(|object| BackupName::of_part(object)).collect())
    }

    /// The names in the fullest directory that is listed whole: one for each node of each backup.
    pub fn part_count(&self) -> Result<usize, BackupError> {
        Ok(self.store.listed(format::PARTS)?.len())
    }

    pub(crate) fn part(&self, backup: &BackupName, node: NodeId) -> Result<Part, BackupError> {
        let object = backup.part(node);
        self.document(&object)?.ok_or(BackupError::Missing { object })
    }

    /// The newest part of a node that this release can read, with its backup.
    pub(crate) fn latest_part(&self, node: NodeId) -> Result<Option<(BackupName, Part)>, BackupError> {
        for (backup, _) in self.parts()?.into_iter().rev().filter(|(_, sender)| *sender == node) {
            match self.part(&backup, node) {
                Err(error) if error.is_damage() || matches!(error, BackupError::Newer { .. }) => {}
                part => return Ok(Some((backup, part?))),
            }
        }
        Ok(None)
    }

    pub(crate) fn document<T: DeserializeOwned>(&self, object: &str) -> Result<Option<T>, BackupError> {
        self.decrypted(object, |json| parse(object, json))
    }

    /// The result of `read` for the plain bytes of an object that is one segment; None if it does not exist.
    pub(crate) fn decrypted<T>(
        &self,
        object: &str,
        read: impl FnOnce(&[u8]) -> Result<T, BackupError>,
    ) -> Result<Option<T>, BackupError> {
        let Some(framed) = self.store.get(object, 0..DOCUMENT_BYTES_MAX)? else { return Ok(None) };
        let mut body = format::unframe(object, &framed)?.to_vec();
        drop(framed);
        read(self.access.key.decrypt(object, 0, &mut body)?).map(Some)
    }

    /// Writes a part, a manifest or a catalog, unless it is there.
    pub(crate) fn put_document(&self, object: &str, document: &impl Serialize) -> Result<(), BackupError> {
        self.put_encrypted(object, &serde_json::to_vec(document)?)
    }

    /// Writes an object as one segment, unless it is there.
    pub(crate) fn put_encrypted(&self, object: &str, plain: &[u8]) -> Result<(), BackupError> {
        let mut body = Vec::new();
        self.access.key.encrypt(object, 0, plain, &*self.entropy, &mut body)?;
        let framed = format::frame(&body);
        if framed.len() as u64 > DOCUMENT_BYTES_MAX {
            return Err(BackupError::failed(format!("{object} would be larger than {DOCUMENT_BYTES_MAX} bytes")));
        }
        self.store.put(object, framed.into(), Existing::Kept)
    }

    /// Whether the store has this object of data, in its full length and not archived.
    pub(crate) fn has_data(&self, digest: &str, plain_bytes: u64) -> Result<bool, BackupError> {
        match self.store.size(&data_object(digest)) {
            Err(BackupError::Archived { .. }) => Ok(false),
            size => Ok(size? == Some(stored_bytes(plain_bytes))),
        }
    }

    pub(crate) fn put_data(&self, digest: &str, plain: &[u8]) -> Result<(), BackupError> {
        let (object, segments) = (data_object(digest), plain.chunks(SEGMENT_BYTES));
        let mut stored = Vec::with_capacity(plain.len() + segments.len() * OVERHEAD_BYTES);
        for (number, segment) in (0..).zip(segments) {
            self.access.key.encrypt(&object, number, segment, &*self.entropy, &mut stored)?;
        }
        self.store.put(&object, stored.into(), Existing::Replaced)
    }

    /// The plain bytes of these segments, as far as the object has them. They are decrypted in place, without a copy.
    pub(crate) fn segments(&self, digest: &str, numbers: Range<u64>) -> Result<Vec<Bytes>, BackupError> {
        let (object, size) = (data_object(digest), STORED_SEGMENT_BYTES as u64);
        let Some(mut stored) = self.store.get(&object, numbers.start * size..numbers.end * size)? else {
            return Err(BackupError::Missing { object });
        };
        let mut places = Vec::new();
        for (number, segment) in numbers.zip(in_steps(stored.chunks_mut(STORED_SEGMENT_BYTES))) {
            let start = places.len() * STORED_SEGMENT_BYTES + NONCE_BYTES;
            places.push(start..start + self.access.key.decrypt(&object, number, segment)?.len());
        }
        let stored = Bytes::from(stored);
        Ok(places.into_iter().map(|place| stored.slice(place)).collect())
    }

    /// Reads an object of data, and compares it with the digest that its node took. Returns its plain length.
    pub(crate) fn verify_data(&self, digest: &str) -> Result<u64, BackupError> {
        // One segment more than an object has, so that appended bytes are found too.
        let plain = self.segments(digest, 0..(OBJECT_BYTES / SEGMENT_BYTES + 1) as u64)?;
        if self.access.key.digest_of_pieces(&plain) != digest {
            return Err(BackupError::damaged(&data_object(digest)));
        }
        Ok(plain.iter().map(|segment| segment.len() as u64).sum())
    }
}

pub(crate) fn data_object(digest: &str) -> String {
    format!("{}/{digest}", format::DATA)
}

fn stored_bytes(plain_bytes: u64) -> u64 {
    plain_bytes + plain_bytes.div_ceil(SEGMENT_BYTES as u64) * OVERHEAD_BYTES as u64
}

/// The bytes have passed a checksum, so a field that cannot be read is one of a later release.
pub(crate) fn parse<T: DeserializeOwned>(object: &str, json: &[u8]) -> Result<T, BackupError> {
    serde_json::from_slice(json).map_err(|_| BackupError::Newer { object: object.into() })
}
