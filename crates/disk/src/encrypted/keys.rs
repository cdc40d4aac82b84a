//! The master key, the directory's key, and the file in which the first wraps the second.

use super::header::Salt;
use crate::{
    Disk, DiskError, Operation,
    atomic::{self, Format, StateError},
    name::inside,
};
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{self, HKDF_SHA256},
};
use std::{fmt, sync::Arc};

/// The name of the key file in a data directory and in each of its snapshots.
pub const KEY_FILE: &str = "encryption.state";
const FORMAT: Format = Format { magic: *b"KULAKEYS", version: 1 };
const KEY_BYTES: usize = 32;
/// The directory's key and its tag.
const WRAPPED_BYTES: usize = KEY_BYTES + 16;

/// The operator's key, which is never stored.
pub struct MasterKey([u8; KEY_BYTES]);

/// The key from which those of all files of one directory are derived.
#[derive(Clone)]
pub struct DirectoryKey(Arc<[u8; KEY_BYTES]>);

/// The public name of a master key, by which operators tell keys apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyId(pub [u8; 4]);

/// The contents of a key file.
pub struct KeyFile {
    pub master: KeyId,
    nonce: [u8; NONCE_LEN],
    wrapped: [u8; WRAPPED_BYTES],
}

fn derive(secret: &[u8], salt: &[u8], purpose: &str) -> [u8; KEY_BYTES] {
    let mut key = [0; KEY_BYTES];
    let extracted = hkdf::Salt::new(HKDF_SHA256, salt).extract(secret);
    let filled = extracted.expand(&[purpose.as_bytes()], HKDF_SHA256).and_then(|expanded| expanded.fill(&mut key));
    assert!(filled.is_ok(), "a key is as long as one hash");
    key
}

fn draw<const BYTES: usize>() -> Result<[u8; BYTES], DiskError> {
    let mut random = [0; BYTES];
    let errno = rustix::io::Errno::IO.raw_os_error();
    getrandom::fill(&mut random).map_err(|_| DiskError::Io {
        operation: Operation::Salt,
        name: KEY_FILE.into(),
        errno,
    })?;
    Ok(random)
}

impl MasterKey {
    pub fn new(bytes: [u8; KEY_BYTES]) -> MasterKey {
        MasterKey(bytes)
    }

    /// A new key from the system's generator, for data that ends with the process.
    pub fn draw() -> Result<MasterKey, DiskError> {
        draw().map(MasterKey)
    }

    pub fn id(&self) -> KeyId {
        let [a, b, c, d, ..] = derive(&self.0, &[], "kula master key id");
        KeyId([a, b, c, d])
    }

    fn wrapping(&self) -> LessSafeKey {
        let key = UnboundKey::new(&AES_256_GCM, &derive(&self.0, &[], "kula wrapping key"));
        LessSafeKey::new(key.unwrap_or_else(|_| unreachable!("the key has 256 bits")))
    }
}

impl DirectoryKey {
    /// A new key from the system's generator.
    pub fn draw() -> Result<DirectoryKey, DiskError> {
        draw().map(|key| DirectoryKey(Arc::new(key)))
    }

    pub(super) fn of_file(&self, salt: &Salt) -> [u8; KEY_BYTES] {
        derive(&*self.0, salt, "kula file key")
    }

    /// Writes the key file of a folder. After an error or a crash, the old file or the new one is there.
    pub fn store(&self, disk: &dyn Disk, folder: &str, master: &MasterKey) -> Result<(), DiskError> {
        let (nonce, mut wrapped) = (draw()?, self.0.to_vec());
        let sealed =
            master.wrapping().seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut wrapped);
        assert!(sealed.is_ok(), "GCM takes 32 bytes");
        atomic::write_atomic(disk, &inside(folder, KEY_FILE), FORMAT, &[&master.id().0[..], &nonce, &wrapped].concat())
    }
}

impl KeyFile {
    /// The key file of a folder; None if it has none.
    pub fn read(disk: &dyn Disk, folder: &str) -> Result<Option<KeyFile>, StateError> {
        let name = inside(folder, KEY_FILE);
        let Some(payload) = atomic::read_atomic(disk, &name, FORMAT)? else { return Ok(None) };
        KeyFile::decode(&payload).map(Some).ok_or(StateError::Damaged { name, part: "content" })
    }

    /// Gives a folder a copy of the root's key file. A link would lose the only key to one bad block or one careless `cp`.
    pub fn copy_to(disk: &dyn Disk, folder: &str) -> Result<(), StateError> {
        let payload = atomic::read_atomic(disk, KEY_FILE, FORMAT)?;
        let payload = payload.ok_or(StateError::Damaged { name: KEY_FILE.into(), part: "content" })?;
        Ok(atomic::write_atomic(disk, &inside(folder, KEY_FILE), FORMAT, &payload)?)
    }

    fn decode(payload: &[u8]) -> Option<KeyFile> {
        let (master, rest) = payload.split_first_chunk()?;
        let (nonce, wrapped) = rest.split_first_chunk()?;
        Some(KeyFile { master: KeyId(*master), nonce: *nonce, wrapped: wrapped.try_into().ok()? })
    }

    /// The directory's key; None if another master key has wrapped it.
    pub fn open(&self, master: &MasterKey) -> Option<DirectoryKey> {
        let (nonce, mut wrapped) = (Nonce::assume_unique_for_key(self.nonce), self.wrapped);
        let key = master.wrapping().open_in_place(nonce, Aad::empty(), &mut wrapped).ok()?;
        Some(DirectoryKey(Arc::new(<[u8; KEY_BYTES]>::try_from(&*key).ok()?)))
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", u32::from_be_bytes(self.0))
    }
}
