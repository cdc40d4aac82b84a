//! The header of a store, without which no key can be derived. From cluster format 5 on a store has two copies of it.

use crate::{
    BackupError, Location,
    format::{self, HEADER, HEADER_COPY, Header},
    key::StoreKey,
    limits::SEGMENT_BYTES,
    repository::parse,
    store::{Existing, Store},
};

/// The store's header; None only if the store has no backups: a new header would make them unreadable.
pub(crate) fn read(store: &Store) -> Result<Option<Header>, BackupError> {
    let damage = match read_copy(store, HEADER) {
        Err(damage) if damage.is_damage() => damage,
        read => return read.map(Some),
    };
    match read_copy(store, HEADER_COPY) {
        Err(BackupError::Missing { .. })
            if matches!(damage, BackupError::Missing { .. }) && store.list(format::PARTS)?.is_empty() =>
        {
            Ok(None)
        }
        Err(error) if error.is_damage() => Err(damage),
        read => read.map(Some),
    }
}

pub(crate) fn existing(store: &Store, location: &Location) -> Result<Header, BackupError> {
    read(store)?.ok_or_else(|| BackupError::NotFound { what: format!("{} is not a store of backups", location.url) })
}

pub(crate) fn write(store: &Store, object: &str, header: &Header, existing: Existing) -> Result<(), BackupError> {
    store.put(object, format::frame(&serde_json::to_vec(header)?).into(), existing)
}

/// The damage of the two copies. A store of an earlier release has no second one, so its absence is none.
pub(crate) fn findings(store: &Store) -> Result<Vec<BackupError>, BackupError> {
    let mut findings = Vec::new();
    for object in [HEADER, HEADER_COPY] {
        match read_copy(store, object) {
            Err(BackupError::Missing { .. }) if object == HEADER_COPY => {}
            Err(damage) if damage.is_damage() => findings.push(damage),
            read => drop(read?),
        }
    }
    Ok(findings)
}

/// Writes each copy again that is damaged or missing. Fails unless the header is that of `key`: where a server ignores
/// `Existing::Kept`, the later of two first backups has replaced it.
pub(crate) fn mend(store: &Store, key: &StoreKey) -> Result<(), BackupError> {
    let is_own = |header: &Header| header.fingerprint.0 == key.fingerprint();
    let header = read(store)?.filter(is_own).ok_or(BackupError::Passphrase)?;
    for object in [HEADER, HEADER_COPY] {
        match read_copy(store, object) {
            Ok(copy) if is_own(&copy) => {}
            Err(error) if !error.is_damage() => return Err(error),
            // All nodes get here at once, and Google takes one write a second to a name. So the write of any node counts.
            Err(BackupError::Missing { .. }) => write(store, object, &header, Existing::Kept)?,
            Ok(_) | Err(_) => match write(store, object, &header, Existing::Replaced) {
                Err(BackupError::Silent { .. }) if read_copy(store, object).is_ok_and(|copy| is_own(&copy)) => {}
                written => written?,
            },
        }
    }
    Ok(())
}

fn read_copy(store: &Store, object: &str) -> Result<Header, BackupError> {
    let framed =
        store.get(object, 0..SEGMENT_BYTES as u64)?.ok_or_else(|| BackupError::Missing { object: object.into() })?;
    parse(object, format::unframe(object, &framed)?)
}
