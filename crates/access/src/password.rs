//! Passwords and their hashes: Argon2id (RFC 9106). Pure, and slow by design, so only `access/passwords` hashes.

use crate::{
    AccessError,
    limits::{HASH_MEMORY_KIB, HASH_PASSES, PASSWORD_BYTES_MAX},
};
use argon2::{Algorithm, Argon2, Params, Version};
use constant_time_eq::constant_time_eq_32;
use std::fmt;

/// A password in clear. No trait shows it.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(Vec<u8>);

/// `Debug` does not show it either, because a hash lets its reader guess without bounds.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PasswordHash {
    pub(crate) memory_kib: u32,
    pub(crate) passes: u32,
    pub(crate) salt: [u8; 16],
    pub(crate) hash: [u8; 32],
}

impl Password {
    pub fn new(bytes: &[u8]) -> Result<Password, AccessError> {
        match bytes.len() {
            1..=PASSWORD_BYTES_MAX => Ok(Password(bytes.to_vec())),
            _ => Err(AccessError::invalid(format!("a password has 1 to {PASSWORD_BYTES_MAX} bytes"))),
        }
    }
}

impl PasswordHash {
    /// Stands in for the hash of a role that has none, so that its refusal takes as long as any other.
    pub(crate) const NONE: PasswordHash =
        PasswordHash { memory_kib: HASH_MEMORY_KIB, passes: HASH_PASSES, salt: [0; 16], hash: [0; 32] };

    /// `salt` must be random. `None` if there is no memory.
    pub fn new(password: &Password, salt: [u8; 16]) -> Option<PasswordHash> {
        let salted = PasswordHash { salt, ..PasswordHash::NONE };
        Some(PasswordHash { hash: salted.compute(password)?, ..salted })
    }

    pub fn matches(&self, password: &Password) -> bool {
        self.compute(password).is_some_and(|hash| constant_time_eq_32(&hash, &self.hash))
    }

    fn compute(&self, password: &Password) -> Option<[u8; 32]> {
        let mut hash = [0; 32];
        let costs = Params::new(self.memory_kib, self.passes, 1, Some(hash.len())).ok()?;
        Argon2::new(Algorithm::Argon2id, Version::V0x13, costs)
            .hash_password_into(&password.0, &self.salt, &mut hash)
            .ok()?;
        Some(hash)
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash")
    }
}
