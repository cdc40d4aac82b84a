//! The ledgers of an import, which tell what the table must show afterwards, and which records meet on one key.

use crate::{Comparison, Digest, Record, Table, TransferError, digest::key_hash, ledger::Ledger};
use std::io;

const SAME_KEY: &str = "the later one wins";
const SAME_STATIC: &str = "all rows of a partition share that column, and the later value wins";

pub(crate) struct Ledgers {
    pub(super) records: Ledger,
    /// The static values. For a partial file it has all values, because a row then has more than its last record.
    cells: Ledger,
    pub is_partial: bool,
}

impl Ledgers {
    pub fn new(is_partial: bool) -> Ledgers {
        Ledgers { records: Ledger::new(), cells: Ledger::new(), is_partial }
    }

    /// Enters a record and returns the hash of its key.
    pub(super) fn enter(&mut self, table: &Table, record: &Record) -> Result<u128, TransferError> {
        let (key_hash, line) = (key_hash(&record.key), record.line);
        let mut cells = table.columns.iter().flat_map(|columns| columns.cell_hashes(&record.value, self.is_partial));
        self.records
            .add(key_hash, table.hash_of(record.stored()), line)
            .and_then(|()| cells.try_for_each(|(place, value)| self.cells.add(place, value, line)))
            .map_err(TransferError::file("write a temporary file"))?;
        Ok(key_hash)
    }

    /// The notes, each with its kind, about records that overwrite earlier ones.
    pub(super) fn notes(&self, table: &Table) -> Result<Vec<(&'static str, String)>, TransferError> {
        let firsts =
            self.records.first_repeat(true).and_then(|of_records| Ok((of_records, self.cells.first_repeat(false)?)));
        let (of_records, of_cells) = firsts.map_err(TransferError::file("read a temporary file"))?;
        // Two records of one row differ in their cells too, which needs no second note.
        let of_cells = of_cells.filter(|lines| of_records.is_none_or(|known| known != *lines && !self.is_partial));
        let key = match &table.columns {
            Some(columns) => format!("the table's primary key is {}", columns.key().join(", ")),
            None => "--key names another field".into(),
        };
        let of_records = of_records.map(|[line, before]| {
            (
                SAME_KEY,
                format!("line {line}: the record has the same key as that of line {before}, and {SAME_KEY}; {key}"),
            )
        });
        let of_cells = of_cells.map(|[line, before]| {
            (
                SAME_STATIC,
                format!("line {line}: a static column has another value than in line {before}; {SAME_STATIC}"),
            )
        });
        Ok(of_records.into_iter().chain(of_cells).collect())
    }

    /// Compares the imported records, which have this digest, with what was read.
    pub fn compare(&self, read: &Ledger, digest: Digest) -> io::Result<Comparison> {
        match self.is_partial {
            true => self.cells.compare(read).map(|by_cell| Comparison { digest, others: 0, ..by_cell }),
            false => self.records.compare(read),
        }
    }
}
