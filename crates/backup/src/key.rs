//! The key of a store, and the encryption and the digests that are derived from it (`docs/format/backup.md`).

use crate::{BackupError, format::Base64, limits};
use argon2::{Algorithm, Argon2, Params, Version};
use kula_clock::Entropy;
use kula_resources::courtesy::in_steps;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};

/// Bytes that encryption adds to a segment.
pub const OVERHEAD_BYTES: usize = NONCE_LEN + MAX_TAG_LEN;
/// The part of them that stands before the plain bytes.
pub const NONCE_BYTES: usize = NONCE_LEN;

/// The secret from which all keys of a store are derived. It has no `Debug`, so that no log can show it.
#[derive(Clone, Serialize, Deserialize)]
pub struct StoreKey(pub(crate) Base64);

impl StoreKey {
    pub fn derive(passphrase: &[u8], salt: &[u8]) -> Result<StoreKey, BackupError> {
        let mut key = vec![0; 32];
        let costs = Params::new(limits::PASSPHRASE_MEMORY_KIB, limits::PASSPHRASE_PASSES, 1, Some(key.len()));
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, costs.map_err(BackupError::failed)?);
        argon2.hash_password_into(passphrase, salt, &mut key).map_err(BackupError::failed)?;
        Ok(StoreKey(Base64(key)))
    }

    /// A public value that tells whether this is the key of a store.
    pub fn fingerprint(&self) -> [u8; 32] {
        self.subkey("kula backup 1 fingerprint")
    }

    /// 64 hexadecimal digits. The hash is keyed, so an object's name tells nothing about its content.
    pub fn digest(&self, plain: &[u8]) -> String {
        self.digest_of_pieces(&[plain])
    }

    /// The digest of the bytes that these pieces make together.
    pub fn digest_of_pieces(&self, pieces: &[impl AsRef<[u8]>]) -> String {
        let mut hasher = blake3::Hasher::new_keyed(&self.subkey("kula backup 1 digest"));
        let steps = pieces.iter().flat_map(|piece| piece.as_ref().chunks(limits::STEP_BYTES));
        in_steps(steps).for_each(|step| _ = hasher.update(step));
        hasher.finalize().to_string()
    }

    /// Appends the encrypted form of an object's segment to `stored`.
    pub fn encrypt(
        &self,
        object: &str,
        segment: u64,
        plain: &[u8],
        entropy: &dyn Entropy,
        stored: &mut Vec<u8>,
    ) -> Result<(), BackupError> {
        let mut nonce = [0; NONCE_LEN];
        entropy.fill(&mut nonce)?;
        stored.extend_from_slice(&nonce);
        let start = stored.len();
        stored.reserve(plain.len() + MAX_TAG_LEN);
        in_steps(plain.chunks(limits::STEP_BYTES)).for_each(|step| stored.extend_from_slice(step));
        let (nonce, place) = (Nonce::assume_unique_for_key(nonce), Aad::from(segment.to_le_bytes()));
        let tag = self.cipher(object)?.seal_in_place_separate_tag(nonce, place, &mut stored[start..]);
        stored.extend_from_slice(tag.map_err(BackupError::failed)?.as_ref());
        Ok(())
    }

    /// Decrypts in place. `Damaged` unless these bytes were written as this segment of this object.
    pub fn decrypt<'a>(&self, object: &str, segment: u64, stored: &'a mut [u8]) -> Result<&'a [u8], BackupError> {
        let (nonce, rest) = stored.split_first_chunk_mut().ok_or_else(|| BackupError::damaged(object))?;
        let (nonce, place) = (Nonce::assume_unique_for_key(*nonce), Aad::from(segment.to_le_bytes()));
        Ok(self.cipher(object)?.open_in_place(nonce, place, rest).map_err(|_| BackupError::damaged(object))?)
    }

    /// Each object has its own key, so random nonces are safe however large the store grows.
    fn cipher(&self, object: &str) -> Result<LessSafeKey, BackupError> {
        let key = blake3::keyed_hash(&self.subkey("kula backup 1 cipher"), object.as_bytes());
        UnboundKey::new(&AES_256_GCM, key.as_bytes()).map(LessSafeKey::new).map_err(BackupError::failed)
    }

    fn subkey(&self, purpose: &str) -> [u8; 32] {
        blake3::derive_key(purpose, &self.0.0)
    }
}
