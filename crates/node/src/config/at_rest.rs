//! The sections `encryption` and `audit`.

use super::ConfigError;
use crate::encryption::KeySource;
use kula_access_log::limits::{TOTAL_BYTES_DEFAULT, TOTAL_BYTES_MIN};
use kula_types::Secret;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct EncryptionSection {
    /// The master key as a `KeySource`; empty without encryption.
    pub key: Secret,
    /// The master key that `key` replaces.
    pub previous_key: Secret,
    /// Whether a directory with unencrypted data is served although `key` is set.
    pub allow_plain: bool,
    /// Whether an encrypted node may make a core dump, which holds its keys and rows.
    pub allow_core_dumps: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditSection {
    /// The directory of the audit files; empty for `audit` in the data directory.
    pub directory: PathBuf,
    #[serde(deserialize_with = "kula_types::size::deserialize")]
    pub total: u64,
    /// Whether each line also goes to standard output.
    pub stdout: bool,
}

impl EncryptionSection {
    /// No refusal repeats a value, which may be the key itself.
    pub fn check(&self) -> Result<(), ConfigError> {
        let refused = |at: &str, why: String| Err(ConfigError::Value { at: at.into(), shown: String::new(), why });
        let (key, previous_key) = (self.key.expose(), self.previous_key.expose());
        for (name, value) in [("encryption.key", key), ("encryption.previous_key", previous_key)] {
            if !value.is_empty() && KeySource::parse(value).is_none() {
                return refused(name, format!("it is {}", KeySource::FORMS));
            }
        }
        if key.is_empty() && !previous_key.is_empty() {
            return refused("encryption.previous_key", "it needs encryption.key, the key that replaces it".into());
        }
        Ok(())
    }
}

impl Default for AuditSection {
    fn default() -> Self {
        AuditSection { directory: PathBuf::new(), total: TOTAL_BYTES_DEFAULT, stdout: false }
    }
}

impl AuditSection {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        if self.total >= TOTAL_BYTES_MIN {
            return Ok(());
        }
        Err(ConfigError::OutOfRange { key: "audit.total", value: self.total.to_string(), must: "at least 1 MiB" })
    }
}
