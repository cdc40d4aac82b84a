//! The variables and URLs that say where a cloud and its tokens are. No error quotes a value, which may hold a secret.

use crate::BackupError;
use ureq::http::Uri;

pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

pub(super) fn is_url(text: &str) -> bool {
    !text.contains(['?', '#', '@'])
        && text.parse().is_ok_and(|url: Uri| matches!(url.scheme_str(), Some("http" | "https")))
}

/// The URL that the variable `name` has given, without a final slash.
pub(super) fn url(name: &str, text: &str) -> Result<String, BackupError> {
    let text = text.trim_end_matches('/');
    is_url(text).then(|| text.into()).ok_or_else(|| denied(format!("{name} is not a URL like https://host:port")))
}

/// The server that takes the place of the cloud's own. A token serves whoever holds it, so a process sends those of its own
/// identity only to the server that its own variable `name` gives, or without that to the public cloud.
pub(super) fn endpoint(name: &str, given: Option<&str>, has_identity: bool) -> Result<Option<String>, BackupError> {
    let given = given.map(|text| url(name, text)).transpose()?;
    if has_identity && variable(name).as_deref().map(|own| own.trim_end_matches('/')) != given.as_deref() {
        return Err(denied(format!("with an identity, each node needs the same {name} as the command")));
    }
    Ok(given)
}

pub(super) fn denied(why: impl Into<String>) -> BackupError {
    BackupError::Denied { why: why.into() }
}
