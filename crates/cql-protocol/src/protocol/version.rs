//! Versions of the protocol that are spoken here.

use std::fmt;

/// A version of the native protocol. Drivers that know others fall back to one of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    V3,
    V4,
    V5,
}

impl Version {
    /// The versions that have warnings, unset values and all types.
    pub const ALL: [Version; 2] = [Version::V4, Version::V5];
    pub const SPOKEN: [Version; 3] = [Version::V3, Version::V4, Version::V5];

    /// The number in an envelope's first byte, without the bit that marks a response.
    pub const fn number(self) -> u8 {
        match self {
            Version::V3 => 3,
            Version::V4 => 4,
            Version::V5 => 5,
        }
    }

    pub fn of_number(number: u8) -> Option<Self> {
        Self::SPOKEN.into_iter().find(|version| version.number() == number)
    }
}

/// As Cassandra names it in SUPPORTED: `4/v4`.
impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{0}/v{0}", self.number())
    }
}
