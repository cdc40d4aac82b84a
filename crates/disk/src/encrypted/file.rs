//! An encrypted file: a header, and then the contents under AES-256 in counter mode.

use super::{
    DirectoryKey,
    header::{self, Salt},
};
use crate::{Disk, DiskError, File};
use aes::Aes256Enc;
use ctr::{
    Ctr128BE,
    cipher::{KeyIvInit, StreamCipher, StreamCipherSeek},
};
use std::{
    fmt,
    ops::Range,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

const HEADER_BYTES: u64 = header::BYTES as u64;

pub(super) struct EncryptedFile {
    below: Box<dyn File>,
    disk: Arc<dyn Disk>,
    directory_key: DirectoryKey,
    /// The file's key, once its header was read or written.
    key: OnceLock<FileKey>,
    /// Whether the header on the disk, if there is one, belongs to contents that were given up.
    is_new: bool,
    /// Held while the header is written, so that overlapping writes agree on one key.
    heading: Mutex<()>,
}

/// The round keys are expanded for each call: they take a kilobyte, and a node may have 200,000 files open.
struct FileKey([u8; 32]);

impl FileKey {
    /// Encrypts or decrypts the bytes at this offset of the contents.
    fn apply(&self, bytes: &mut [u8], offset: u64) {
        let mut stream = Ctr128BE::<Aes256Enc>::new(&self.0.into(), &[0; 16].into());
        stream.seek(offset);
        stream.apply_keystream(bytes);
    }

    /// Appends the stored form of `bytes` to `out`.
    fn seal(&self, bytes: &[u8], offset: u64, blanks: &[Range<usize>], out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(bytes);
        let sealed = &mut out[start..];
        self.apply(sealed, offset);
        blanks.iter().for_each(|blank| sealed[blank.clone()].copy_from_slice(&bytes[blank.clone()]));
    }
}

fn stored_at(offset: u64) -> u64 {
    offset.saturating_add(HEADER_BYTES)
}

impl EncryptedFile {
    pub fn new(below: Box<dyn File>, disk: Arc<dyn Disk>, directory_key: DirectoryKey, is_new: bool) -> Self {
        EncryptedFile { below, disk, directory_key, key: OnceLock::new(), is_new, heading: Mutex::new(()) }
    }

    fn key_of(&self, salt: &Salt) -> FileKey {
        FileKey(self.directory_key.of_file(salt))
    }

    /// The key in the file's header; None without an intact one.
    fn key(&self) -> Result<Option<&FileKey>, DiskError> {
        if self.is_new || self.key.get().is_some() {
            return Ok(self.key.get());
        }
        Ok(header::read(&*self.below)?.map(|salt| self.key.get_or_init(|| self.key_of(&salt))))
    }

    /// Writes a new header and the first bytes under it. After a failure the next attempt draws another key.
    fn write_first(&self, bytes: &[u8], offset: u64, blanks: &[Range<usize>]) -> Result<FileKey, DiskError> {
        let salt = header::draw_salt(&*self.disk)?;
        let (key, mut stored) = (self.key_of(&salt), header::encode(&salt, if offset == 0 { bytes } else { &[] }));
        if offset > 0 {
            self.below.write_at(&stored, 0)?;
            return self.write_under(&key, bytes, offset, blanks).map(|()| key);
        }
        key.seal(bytes, 0, blanks, &mut stored);
        let blanks = Vec::from_iter(blanks.iter().map(|blank| header::BYTES + blank.start..header::BYTES + blank.end));
        self.below.write_with_blanks_at(&stored, 0, &blanks).map(|()| key)
    }

    fn write_under(&self, key: &FileKey, bytes: &[u8], offset: u64, blanks: &[Range<usize>]) -> Result<(), DiskError> {
        let mut stored = Vec::new();
        key.seal(bytes, offset, blanks, &mut stored);
        self.below.write_with_blanks_at(&stored, stored_at(offset), blanks)
    }
}

impl fmt::Debug for EncryptedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EncryptedFile").field(&self.below).finish()
    }
}

impl File for EncryptedFile {
    fn name(&self) -> &str {
        self.below.name()
    }

    /// A file without an intact header reads as zeros, which its owner's checksums refuse as any other damage.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        let (key, read) = (self.key()?, self.below.read_at(buffer, stored_at(offset))?);
        match key {
            Some(key) => key.apply(&mut buffer[..read], offset),
            None => buffer[..read].fill(0),
        }
        Ok(read)
    }

    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> Result<Option<usize>, DiskError> {
        let Some(key) = self.key.get() else { return Ok(None) };
        Ok(self
            .below
            .read_cached_at(buffer, stored_at(offset))?
            .inspect(|read| key.apply(&mut buffer[..*read], offset)))
    }

    fn read_later(&self, offset: u64, bytes: usize) -> Option<crate::LaterRead> {
        let (key, stored) = (FileKey(self.key.get()?.0), self.below.read_later(stored_at(offset), bytes)?);
        Some(Box::pin(async move {
            let mut read = stored.await?;
            read.iter_mut().for_each(|read| key.apply(read, offset));
            Ok(read)
        }))
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        self.write_with_blanks_at(bytes, offset, &[])
    }

    fn write_with_blanks_at(&self, bytes: &[u8], offset: u64, blanks: &[Range<usize>]) -> Result<(), DiskError> {
        let _heading = self.heading.lock().unwrap_or_else(PoisonError::into_inner);
        match self.key()? {
            Some(key) => self.write_under(key, bytes, offset, blanks),
            None => self.write_first(bytes, offset, blanks).map(|key| drop(self.key.set(key))),
        }
    }

    fn read_blanks_at(&self, buffer: &mut [u8], offset: u64) -> Option<Result<(), DiskError>> {
        Some(self.below.read_exact_at(buffer, stored_at(offset)))
    }

    /// Without its header nothing of a file can be read, so there is nothing to mend.
    fn write_again_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        let Some(key) = self.key()? else { return Ok(()) };
        let mut stored = Vec::new();
        key.seal(bytes, offset, &[], &mut stored);
        self.below.write_again_at(&stored, stored_at(offset))
    }

    fn begin_anew(&mut self) {
        (self.key, self.is_new) = (OnceLock::new(), true);
        self.below.begin_anew();
    }

    /// The zeros after a direct write are added below, and so are not encrypted. That would show the next record's key stream.
    fn append_directly(&mut self) {
        self.below.append_directly();
    }

    fn set_len(&self, bytes: u64) -> Result<(), DiskError> {
        self.below.set_len(if bytes == 0 && self.key.get().is_none() { 0 } else { stored_at(bytes) })
    }

    fn allocate(&self, bytes: u64) -> Result<(), DiskError> {
        self.below.allocate(if bytes == 0 { 0 } else { stored_at(bytes) })
    }

    fn len(&self) -> Result<u64, DiskError> {
        Ok(self.below.len()?.saturating_sub(HEADER_BYTES))
    }

    fn sync_data(&self) -> Result<(), DiskError> {
        self.below.sync_data()
    }

    fn sync_all(&self) -> Result<(), DiskError> {
        self.below.sync_all()
    }
}
