//! Partitioners, which hash partition keys to tokens.

use crate::{md5, murmur3};
use kula_types::{PartitionKey, Token};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// The hash function for partition keys. It is chosen with ring 1 and never changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Partitioner {
    /// Cassandra's variant of Murmur3 with 64 bits, which CQL drivers use too.
    #[default]
    Murmur3,
    /// Dynamo's (§4.2); tokens are the first 64 bits of the hash (ADR 3).
    Md5,
}

/// The name is not a partitioner.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{word:?} is not a partitioner: it is murmur3 or md5")]
pub struct PartitionerError {
    word: String,
}

impl Partitioner {
    /// `token` as a plain function, for the crates below this one.
    pub fn function(self) -> fn(&PartitionKey) -> Token {
        match self {
            Partitioner::Murmur3 => |key| Partitioner::Murmur3.token(key),
            Partitioner::Md5 => |key| Partitioner::Md5.token(key),
        }
    }

    /// The function of the partitioner with this name, or of the default one.
    pub fn function_of(name: &str) -> fn(&PartitionKey) -> Token {
        name.parse::<Partitioner>().unwrap_or_default().function()
    }

    pub fn token(&self, key: &PartitionKey) -> Token {
        let hash = match self {
            Partitioner::Murmur3 => murmur3::first_64_bits(key.as_bytes()),
            Partitioner::Md5 => md5::first_64_bits(key.as_bytes()),
        };
        match hash {
            // The lowest token is reserved for "before the first". Like Cassandra, use the highest one instead.
            i64::MIN => Token::MAX,
            token => Token(token),
        }
    }
}

impl FromStr for Partitioner {
    type Err = PartitionerError;

    fn from_str(word: &str) -> Result<Self, PartitionerError> {
        match word {
            "murmur3" => Ok(Partitioner::Murmur3),
            "md5" => Ok(Partitioner::Md5),
            other => Err(PartitionerError { word: other.chars().take(32).collect() }),
        }
    }
}

impl fmt::Display for Partitioner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Partitioner::Murmur3 => f.write_str("murmur3"),
            Partitioner::Md5 => f.write_str("md5"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partitioner_is_its_word_and_its_tokens() {
        let key = PartitionKey::copy_from(b"123");
        for (word, partitioner, token) in [
            ("murmur3", Partitioner::Murmur3, -7_468_325_962_851_647_638),
            ("md5", Partitioner::Md5, 0x202c_b962_ac59_075b),
        ] {
            assert_eq!(word.parse(), Ok(partitioner));
            assert_eq!(partitioner.to_string(), word);
            assert_eq!(serde_json::to_value(partitioner).unwrap(), word);
            assert_eq!(partitioner.token(&key), Token(token));
        }
        assert_eq!("sha".parse::<Partitioner>(), Err(PartitionerError { word: "sha".into() }));
    }
}
