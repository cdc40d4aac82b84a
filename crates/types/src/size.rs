//! Sizes in settings: a number of bytes, or a text with a unit such as `"256MiB"`.

use serde::{Deserialize, Deserializer, de::Error};

/// `KiB`, `MiB` and `GiB` are powers of 1,024; `kB`, `MB` and `GB` are powers of 1,000.
pub fn parse(text: &str) -> Option<u64> {
    parse_size::parse_size(text).ok()
}

/// As `deserialize`, for a setting that may be absent.
pub fn deserialize_some<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    deserialize(deserializer).map(Some)
}

pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Written {
        Bytes(u64),
        Text(String),
    }
    let bytes = Written::deserialize(deserializer).ok().and_then(|written| match written {
        Written::Bytes(bytes) => Some(bytes),
        Written::Text(text) => parse(&text),
    });
    bytes.ok_or_else(|| D::Error::custom("expected a number of bytes, or a size such as \"256MiB\""))
}
