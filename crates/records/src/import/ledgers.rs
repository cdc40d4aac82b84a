//! The ledgers of an import, which tell what the table must show afterwards, and which records would overwrite each other.

use crate::{
    ReadError, Record, Source, Table, TransferError, digest::key_hash, ledger::Ledger, limits::REMEMBERED_KEYS_MAX,
};
use kula_types::Map;

pub(crate) struct Ledgers {
    pub(super) records: Ledger,
    statics: Ledger,
    /// The short hashes of the first keys and static values, each with that of its content and with its line.
    remembered: Map<u64, (u32, u32)>,
    allows_duplicates: bool,
    file: String,
}

impl Ledgers {
    pub fn new(source: &Source) -> Ledgers {
        let (allows_duplicates, file) = (source.conventions.allows_duplicates, source.name().into());
        Ledgers { records: Ledger::new(), statics: Ledger::new(), remembered: Map::default(), allows_duplicates, file }
    }

    /// Enters a record and returns the hash of its key.
    #[allow(clippy::cast_possible_truncation, reason = "short hashes, and a line for a message")]
    pub(super) fn enter(&mut self, table: &Table, record: &Record) -> Result<u128, TransferError> {
        let (own, line) = ((key_hash(&record.key), table.hash_of(record.stored())), record.line);
        let statics = table.columns.iter().flat_map(|columns| columns.cell_hashes(&record.value, false));
        for (at, (key, content)) in [own].into_iter().chain(statics).enumerate() {
            let ledger = if at == 0 { &mut self.records } else { &mut self.statics };
            ledger.add(key, content, line).map_err(|error| TransferError::file("write a temporary file")(error))?;
            if !self.allows_duplicates && self.remembered.len() < REMEMBERED_KEYS_MAX {
                let (first, before) = *self.remembered.entry(key as u64).or_insert((content as u32, line as u32));
                self.refuse(table, at > 0, (first != content as u32).then_some([line, before.into()]))?;
            }
        }
        Ok(own.0)
    }

    /// Finds the repetitions that came too late for `enter`.
    pub(super) fn check_rest(&self, table: &Table) -> Result<(), TransferError> {
        let is_full = self.remembered.len() >= REMEMBERED_KEYS_MAX;
        [(&self.records, false), (&self.statics, true)].into_iter().filter(|_| is_full).try_for_each(
            |(ledger, is_static)| {
                self.refuse(
                    table,
                    is_static,
                    ledger.first_repeat().map_err(TransferError::file("read a temporary file"))?,
                )
            },
        )
    }

    fn refuse(&self, table: &Table, is_static: bool, lines: Option<[u64; 2]>) -> Result<(), TransferError> {
        let Some([line, before]) = lines else { return Ok(()) };
        let key = table.columns.as_ref().map(|columns| format!(" ({})", columns.key().join(", "))).unwrap_or_default();
        let what = match is_static {
            true => format!("a static column has another value than in line {before}, of the same partition"),
            false => format!("the record has the same key{key} as that of line {before}, and other values"),
        };
        let error = ReadError::Header { line, what: what + "; with --allow-duplicates the later one wins" };
        Err(TransferError::Record { file: self.file.clone(), error, skipped: 0 })
    }
}
