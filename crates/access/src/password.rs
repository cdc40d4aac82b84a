//! Passwords and their hashes: Argon2id (RFC 9106), and bcrypt and SHA-crypt for those that come from Cassandra and ScyllaDB.
//! Pure, and slow by design, so only `access/passwords` hashes.

use crate::{
    AccessError,
    limits::{
        BCRYPT_COSTS, HASH_MEMORY_KIB, HASH_PASSES, PASSWORD_BYTES_MAX, SHA_CRYPT_PASSWORD_BYTES_MAX, SHA_CRYPT_ROUNDS,
    },
};
use argon2::{Algorithm, Argon2, Params, Version};
use base64::{
    Engine,
    alphabet::BCRYPT,
    engine::{GeneralPurpose, general_purpose::NO_PAD},
};
use constant_time_eq::constant_time_eq_32;
use sha_crypt::{Params as Rounds, PasswordHashRef, PasswordVerifier, ShaCrypt};
use std::fmt;

/// The bytes of a password that bcrypt reads, and those of its result that a hash keeps.
const BCRYPT_INPUT_BYTES: usize = 72;
const BCRYPT_HASH_BYTES: usize = 23;

/// A password in clear, or a hash that a client has computed. No trait shows it.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(Given);

#[derive(Clone, PartialEq, Eq)]
enum Given {
    Clear(Vec<u8>),
    Hashed(PasswordHash),
}

/// `Debug` does not show it either, because a hash lets its reader guess without bounds.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PasswordHash {
    pub(crate) function: Function,
    pub(crate) salt: [u8; 16],
    /// A shorter hash is filled up with zeros.
    pub(crate) hash: [u8; 32],
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Function {
    Argon2 {
        memory_kib: u32,
        passes: u32,
    },
    Bcrypt {
        cost: u8,
    },
    /// SHA-crypt with SHA-512. The salt is text that is filled up with zeros, and `PasswordHash::hash` is a digest of `text`.
    ShaCrypt {
        rounds: u32,
        text: [u8; 86],
    },
}

impl Password {
    pub fn new(bytes: &[u8]) -> Result<Password, AccessError> {
        match bytes.len() {
            1..=PASSWORD_BYTES_MAX => Ok(Password(Given::Clear(bytes.to_vec()))),
            _ => Err(AccessError::invalid(format!("a password has 1 to {PASSWORD_BYTES_MAX} bytes"))),
        }
    }

    /// The value of `HASHED PASSWORD`.
    pub fn hashed(text: &str) -> Result<Password, AccessError> {
        PasswordHash::parse(text).map(|hash| Password(Given::Hashed(hash)))
    }

    /// The hash, if the client has computed it.
    pub(crate) fn given_hash(&self) -> Option<&PasswordHash> {
        if let Given::Hashed(hash) = &self.0 { Some(hash) } else { None }
    }
}

impl PasswordHash {
    /// Stands in for the hash of a role that has none, so that its refusal takes as long as any other.
    pub(crate) const NONE: PasswordHash = PasswordHash {
        function: Function::Argon2 { memory_kib: HASH_MEMORY_KIB, passes: HASH_PASSES },
        salt: [0; 16],
        hash: [0; 32],
    };

    /// `salt` must be random. `None` if there is no memory.
    pub fn new(password: &Password, salt: [u8; 16]) -> Option<PasswordHash> {
        if let Given::Hashed(hash) = &password.0 {
            return Some(hash.clone());
        }
        let salted = PasswordHash { salt, ..PasswordHash::NONE };
        Some(PasswordHash { hash: salted.compute(password)?, ..salted })
    }

    /// Reads a hash in the form of `crypt`. No error repeats the text, which may be a password.
    pub fn parse(text: &str) -> Result<PasswordHash, AccessError> {
        text.strip_prefix("$6$").map_or_else(|| PasswordHash::of_bcrypt(text), PasswordHash::of_sha_crypt)
    }

    /// Reads the optional `rounds=N$`, the salt, `$` and the hash.
    fn of_sha_crypt(fields: &str) -> Result<PasswordHash, AccessError> {
        let read = || {
            let (rounds, rest) = match fields.strip_prefix("rounds=") {
                Some(rest) => rest.split_once('$').and_then(|(rounds, rest)| Some((rounds.parse().ok()?, rest)))?,
                None => (Rounds::RECOMMENDED_ROUNDS, fields),
            };
            let is_plain = |part: &str| part.bytes().all(|it| it.is_ascii_alphanumeric() || b"./".contains(&it));
            let (given, text) =
                rest.split_once('$').filter(|(salt, text)| !salt.is_empty() && is_plain(salt) && is_plain(text))?;
            let (function, mut salt) = (Function::ShaCrypt { rounds, text: text.as_bytes().try_into().ok()? }, [0; 16]);
            salt.get_mut(..given.len())?.copy_from_slice(given.as_bytes());
            SHA_CRYPT_ROUNDS.contains(&rounds).then(|| PasswordHash {
                function,
                salt,
                hash: blake3::hash(text.as_bytes()).into(),
            })
        };
        let (least, most) = SHA_CRYPT_ROUNDS.into_inner();
        read().ok_or_else(|| {
            AccessError::invalid(format!(
                "a hashed password with $6$ has {least} to {most} rounds, a salt of up to 16 characters and 86 more"
            ))
        })
    }

    /// Reads `$2a$10$` and the 53 characters of salt and hash.
    fn of_bcrypt(text: &str) -> Result<PasswordHash, AccessError> {
        // As in jBCrypt, the unused bits of a last character may have any value.
        let base64 = GeneralPurpose::new(&BCRYPT, NO_PAD.with_decode_allow_trailing_bits(true));
        let read = || {
            let ["", "2a" | "2b" | "2y", cost, rest] = Vec::from_iter(text.splitn(4, '$'))[..] else { return None };
            let is_cost = cost.len() == 2 && cost.bytes().all(|it| it.is_ascii_digit());
            let (salt, own) = rest.split_at_checked(22).filter(|_| is_cost && rest.len() == 53)?;
            let (own, mut hash) = (<[u8; BCRYPT_HASH_BYTES]>::try_from(base64.decode(own).ok()?).ok()?, [0; 32]);
            hash[..BCRYPT_HASH_BYTES].copy_from_slice(&own);
            Some((cost.parse().ok()?, base64.decode(salt).ok()?.try_into().ok()?, hash))
        };
        let form =
            "a hashed password is one of bcrypt, 60 characters that begin with $2a$, $2b$ or $2y$, or begins with $6$";
        let (cost, salt, hash) = read().ok_or_else(|| AccessError::invalid(form))?;
        if !BCRYPT_COSTS.contains(&cost) {
            let (least, most) = BCRYPT_COSTS.into_inner();
            return Err(AccessError::invalid(format!(
                "the cost of a hashed password is {least} to {most}, not {cost}"
            )));
        }
        Ok(PasswordHash { function: Function::Bcrypt { cost }, salt, hash })
    }

    /// A hash is never the password of a role, not even of one with that hash.
    pub fn matches(&self, password: &Password) -> bool {
        self.compute(password).is_some_and(|hash| constant_time_eq_32(&hash, &self.hash))
    }

    fn compute(&self, password: &Password) -> Option<[u8; 32]> {
        let (Given::Clear(password), mut hash) = (&password.0, [0; 32]) else { return None };
        match self.function {
            Function::Argon2 { memory_kib, passes } => {
                let costs = Params::new(memory_kib, passes, 1, Some(hash.len())).ok()?;
                Argon2::new(Algorithm::Argon2id, Version::V0x13, costs)
                    .hash_password_into(password, &self.salt, &mut hash)
                    .ok()?;
            }
            // bcrypt repeats its input, so a password with a zero byte would pass for a shorter one.
            Function::Bcrypt { .. } if password.contains(&0) => return None,
            Function::Bcrypt { cost } => {
                let input = Vec::from_iter(password.iter().copied().chain([0]).take(BCRYPT_INPUT_BYTES));
                let output = bcrypt::bcrypt(cost.into(), self.salt, &input);
                hash[..BCRYPT_HASH_BYTES].copy_from_slice(&output[..BCRYPT_HASH_BYTES]);
            }
            Function::ShaCrypt { .. } if password.len() > SHA_CRYPT_PASSWORD_BYTES_MAX => return None,
            Function::ShaCrypt { rounds, text } => {
                let (salt, text) =
                    (str::from_utf8(&self.salt).ok()?.trim_end_matches('\0'), str::from_utf8(&text).ok()?);
                let whole = format!("$6$rounds={rounds}${salt}${text}");
                ShaCrypt::SHA512.verify_password(password, PasswordHashRef::new(&whole).ok()?).ok()?;
                hash = self.hash;
            }
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    const OLD_SECRET: &str = "$2a$10$Gpk6AvsosEcy52be2h8BeuLkjq7OMjU0NZQHannoljqRT2xKRCNjm";

    #[test]
    fn a_hash_of_cassandra_takes_its_password_and_no_other() {
        let hash = PasswordHash::new(&Password::hashed(OLD_SECRET).unwrap(), [1; 16]).unwrap();
        let takes = |text: &str| hash.matches(&Password::new(text.as_bytes()).unwrap());
        assert!(takes("old secret"));
        assert_eq!(["old secre", "old secret ", "old secret\0old secret", OLD_SECRET].map(takes), [false; 4]);
        assert!(!hash.matches(&Password::hashed(OLD_SECRET).unwrap()));
        assert_eq!(PasswordHash::of_bcrypt(&OLD_SECRET.replace("$2a", "$2y")).unwrap(), hash);
    }

    #[test]
    fn a_hash_of_scylla_takes_its_password_and_no_other() {
        // `openssl passwd -6` has made these.
        for text in [
            "$6$Gk3.p/9aZq0Lw8Xe$cQQwrsfgvnRABb6Ib4tflkLzzo4RWxvZP7yhcT8A9ZO6TNsaZi.lXKrjJY0N/Srmcak7Ismat3pipPK8979IA.",
            "$6$rounds=1000$ab$K1RudRUO3FCVrXgWyTK9XXKyhvnEl4jD2zbKInC3DrEiQ.r7uhqR2FobBO8WlZ1MyhrkVSFKNvJceLIZrMkH8/",
        ] {
            let hash = PasswordHash::parse(text).unwrap();
            let takes = |text: &str| hash.matches(&Password::new(text.as_bytes()).unwrap());
            assert_eq!(["old secret", "old secre", "old secret\0", text].map(takes), [true, false, false, false]);
            for bad in
                [&text[..text.len() - 1], &text.replace("$6$", "$6$rounds=999999999$"), &text.replace("$6$", "$5$")]
            {
                assert!(PasswordHash::parse(bad).is_err(), "{bad}");
            }
        }
    }

    #[test]
    fn a_long_password_of_cassandra_matches_by_its_first_72_bytes() {
        let long = Password::new(&[b'x'; 1_500]).unwrap();
        let mut hash = PasswordHash { function: Function::Bcrypt { cost: 4 }, salt: [1; 16], hash: [0; 32] };
        hash.hash = hash.compute(&Password::new(&[b'x'; 72]).unwrap()).unwrap();
        assert!(hash.matches(&long));
    }

    #[test]
    fn another_form_or_a_cost_out_of_bounds_is_refused_without_the_text() {
        let changes = [("$2a", "$2x"), ("$2a", "$6"), ("$10", "$15"), ("$10", "$03"), ("$10", "$+9"), ("Njm", "Nj")];
        let more = [("Njm", "Njmm"), ("Beu", "Bü"), ("Lkj", "L=j"), ("$2a", " $2a")];
        for text in changes.into_iter().chain(more).map(|(from, to)| OLD_SECRET.replace(from, to)) {
            assert!(!Password::hashed(&text).unwrap_err().to_string().contains("Gpk6"), "{text}");
        }
    }
}
