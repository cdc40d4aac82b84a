//! The `[hints]` section of the configuration. Every key has a default; an unknown key is an error.

use crate::limits;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HandoffConfig {
    /// Bytes of hints kept for one target; further hints are refused and counted. 0 keeps none.
    #[serde(deserialize_with = "kula_types::size::deserialize")]
    pub max_bytes: u64,
    /// Bytes per second that this node gets from all others, while it also serves clients, and that it sends to one target.
    /// At least 64 KiB.
    #[serde(deserialize_with = "kula_types::size::deserialize")]
    pub rate: u64,
}

impl Default for HandoffConfig {
    fn default() -> Self {
        HandoffConfig { max_bytes: limits::MAX_BYTES_DEFAULT, rate: limits::RATE_DEFAULT }
    }
}

/// A value is outside its range. Nothing was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("hints.rate is at least {min} bytes a second, not {rate}", min = limits::RATE_MIN)]
    Rate { rate: u64 },
}

impl HandoffConfig {
    /// Whether every value lies in its range.
    pub fn check(&self) -> Result<(), ConfigError> {
        if self.rate < limits::RATE_MIN { Err(ConfigError::Rate { rate: self.rate }) } else { Ok(()) }
    }
}
