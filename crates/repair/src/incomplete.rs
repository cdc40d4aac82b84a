#![doc = include_str!("../../../docs/format/incomplete.md")]

use kula_disk::{
    Disk, DiskError,
    atomic::{self, Format, StateError},
};
use kula_storage::engine::{Incomplete, TokenSet, sstable::TokenSpan};
use kula_types::{TableId, Token};

pub const FILE: &str = "incomplete.state";
const FORMAT: Format = Format { magic: *b"KulaLack", version: 1 };

/// The stored form: by table the first and the last token of each span; None for everything.
type Form = Option<Vec<([u8; 16], Vec<(i64, i64)>)>>;

/// The ranges that were incomplete when the last process ended. A damaged file means all of them.
pub fn load(disk: &dyn Disk) -> Result<Incomplete, StateError> {
    let payload = match atomic::read_atomic(disk, FILE, FORMAT) {
        Ok(Some(payload)) => payload,
        Ok(None) => return Ok(Incomplete::default()),
        Err(StateError::Damaged { .. }) => return Ok(Incomplete::Everything),
        Err(error) => return Err(error),
    };
    let Ok(Some(tables)) = serde_json::from_slice::<Form>(&payload) else { return Ok(Incomplete::Everything) };
    let span = |(first, last)| TokenSpan { first: Token(first), last: Token(last) };
    let tables = tables.into_iter().map(|(table, spans)| (TableId(table), spans.into_iter().map(span).collect()));
    Ok(Incomplete::Tables(tables.filter(|(_, tokens): &(TableId, TokenSet)| !tokens.is_empty()).collect()))
}

/// Makes the ranges durable. Without any the file is removed.
pub fn store(disk: &dyn Disk, incomplete: &Incomplete) -> Result<(), DiskError> {
    if incomplete.is_empty() {
        if disk.exists(FILE)? {
            disk.unlink(FILE)?;
            disk.sync_dir("")?;
        }
        return Ok(());
    }
    let spans = |tokens: &TokenSet| tokens.spans().iter().map(|span| (span.first.0, span.last.0)).collect();
    let form: Form = match incomplete {
        Incomplete::Everything => None,
        Incomplete::Tables(tables) => Some(tables.iter().map(|(table, tokens)| (table.0, spans(tokens))).collect()),
    };
    let payload = serde_json::to_vec(&form).ok().filter(|json| json.len() <= kula_disk::limits::STATE_BYTES_MAX);
    atomic::write_atomic(disk, FILE, FORMAT, payload.as_deref().unwrap_or(b"null"))
}

/// Marks everything as incomplete, before storage opens with an accepted loss: a crash must not leave a directory that looks
/// whole. A sole member has no other owners to wait for, so its operator's word is enough.
pub fn before_accepting_loss(disk: &dyn Disk) -> Result<(), DiskError> {
    if kula_ring::sole_member(disk).is_some() { Ok(()) } else { store(disk, &Incomplete::Everything) }
}

/// The incomplete ranges of a node that starts. `accepts_alone` ends them: the node accepts a loss, and is a sole member or
/// of no cluster yet.
pub fn at_start(disk: &dyn Disk, accepts_alone: bool) -> Result<Incomplete, StateError> {
    if accepts_alone {
        store(disk, &Incomplete::default())?;
    }
    load(disk)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_disk::SimDisk;

    #[test]
    fn ranges_come_back_as_they_were_stored_and_a_damaged_file_means_everything() {
        let disk = SimDisk::new(1);
        let tokens = TokenSet::from(TokenSpan { first: Token::MIN, last: Token(7) });
        let some = Incomplete::Tables([(TableId([1; 16]), tokens)].into());
        for incomplete in [Incomplete::Everything, Incomplete::default(), some] {
            store(&disk, &incomplete).unwrap();
            assert_eq!(load(&disk).unwrap(), incomplete);
        }
        disk.overwrite(FILE, 0, &[0; 8_192]).unwrap();
        assert_eq!(load(&disk).unwrap(), Incomplete::Everything);
        assert_eq!(at_start(&disk, false).unwrap(), Incomplete::Everything);
        assert_eq!(at_start(&disk, true).unwrap(), Incomplete::default());
    }
}
