//! Writes every record of a table to a file or stream.
//!
//! Pages are read in the ring's order through one node, or through another if that one fails. A csv begins with its
//! columns, which are known only after all records were read. So the records are kept in a temporary file meanwhile,
//! and the table is read only once.

use crate::{
    Digest, Format, Nodes, Observer, Output, Progress, Reader, Stored, Table, TransferError, Unrepresentable, Writer,
    limits::{FILE_BUFFER_BYTES, RECORD_BYTES_MAX},
    pages::{Pages, Scan},
    retries::Retries,
};
use kula_types::Consistency;
use std::{
    fs::File,
    io::{self, BufReader, BufWriter, Seek, Write},
};

/// An export: the table, the format, and the options.
pub struct Export<'a> {
    pub table: &'a Table,
    pub nodes: &'a Nodes<'a>,
    pub format: Format,
    /// The field that already holds the key. If None, a field `_key` is written first, unless the table has columns.
    pub key: Option<String>,
    pub consistency: Consistency,
    /// Whether only the newest sibling is written. Otherwise a key with siblings ends the export, unless the format is
    /// jsonl without `key`.
    pub newest: bool,
    /// Whether rows get the timestamps of their cells, which needs `Table::can_have_stamps`.
    pub has_timestamps: bool,
    /// Whether a csv has no marks against formulas.
    pub keeps_formulas: bool,
    /// Whether the export goes on at a record that an import would not give back.
    pub accepts_loss: bool,
    pub observer: &'a dyn Observer,
}

/// The counts of an export.
#[derive(Clone, Copy, Debug, Default)]
pub struct Exported {
    pub digest: Digest,
    /// Values that expire, written in a form that does not say so.
    pub expiring: u64,
    /// Fields that were not text and would be text after an import.
    pub turned_to_text: u64,
    /// Cells with a mark against formulas.
    pub marked: u64,
}

impl Export<'_> {
    /// Writes every record. The caller must finish the output.
    pub fn write(&self, output: &mut Output) -> Result<Exported, TransferError> {
        self.table.check_key(self.key.as_deref())?;
        let mut writer = self.writer(self.format, self.key.as_deref());
        writer.columns.iter_mut().for_each(|columns| columns.keeps_formulas = self.keeps_formulas);
        let mut buffer = Vec::new();
        let mut exported = if self.format == Format::Csv {
            let (spool, exported) = self.spool(&mut writer)?;
            writer.head(&mut buffer);
            output.write(&buffer)?;
            let spool = BufReader::with_capacity(FILE_BUFFER_BYTES, spool);
            let mut spool = match self.table.columns {
                Some(_) => Reader::of_rows(spool, Format::Jsonl),
                None => Reader::new(spool, Format::Jsonl, None),
            };
            let broken =
                |error| TransferError::File { what: "read a temporary file".into(), source: io::Error::other(error) };
            while let Some(record) = spool.next_record().map_err(broken)? {
                self.write_one(record.stored(), &mut writer, &mut buffer, output)?;
            }
            exported
        } else {
            self.each(|stored| self.write_one(stored, &mut writer, &mut buffer, output))?
        };
        exported.turned_to_text = writer.turned_to_text;
        exported.marked = writer.columns.map_or(0, |columns| columns.marked);
        exported.expiring += writer.without_expiry;
        Ok(exported)
    }

    fn writer(&self, format: Format, key: Option<&str>) -> Writer {
        if self.table.columns.is_some() { Writer::of_rows(format) } else { Writer::new(format, key) }
    }

    fn write_one(
        &self,
        stored: Stored<'_>,
        writer: &mut Writer,
        buffer: &mut Vec<u8>,
        output: &mut Output,
    ) -> Result<(), TransferError> {
        buffer.clear();
        writer.write(stored, buffer).map_err(|unfit| self.unfit(stored.key, unfit))?;
        self.check_loss(stored, writer.without_expiry > 0, "lose its expiry")?;
        self.check_loss(stored, writer.turned_to_text > 0, "turn its numbers and other JSON into text")?;
        self.check_loss(stored, buffer.len() > RECORD_BYTES_MAX, "refuse it as too large")?;
        output.write(buffer)
    }

    fn check_loss(&self, stored: Stored<'_>, is_lost: bool, what: &'static str) -> Result<(), TransferError> {
        if is_lost && !self.accepts_loss { Err(self.unfit(stored.key, Unrepresentable::Loss(what))) } else { Ok(()) }
    }

    /// Writes the table as jsonl to a temporary file, so that the writer has seen all columns.
    fn spool(&self, writer: &mut Writer) -> Result<(File, Exported), TransferError> {
        let failed = || TransferError::file("write a temporary file");
        let mut spool = BufWriter::with_capacity(FILE_BUFFER_BYTES, tempfile::tempfile().map_err(failed())?);
        let (mut plain, mut buffer) = (self.writer(Format::Jsonl, None), Vec::new());
        let exported = self.each(|stored| {
            buffer.clear();
            let taken = writer.look_at(stored).and_then(|()| plain.write(stored, &mut buffer));
            taken.map_err(|unfit| self.unfit(stored.key, unfit))?;
            spool.write_all(&buffer).map_err(failed())
        })?;
        let mut file = spool.into_inner().map_err(|error| failed()(error.into_error()))?;
        file.rewind().map_err(failed())?;
        Ok((file, exported))
    }

    /// Calls `take` once for every record of the table.
    fn each(&self, mut take: impl FnMut(Stored<'_>) -> Result<(), TransferError>) -> Result<Exported, TransferError> {
        let ended = self.each_page(&mut take);
        self.observer.finished();
        ended
    }

    fn each_page(
        &self,
        take: &mut impl FnMut(Stored<'_>) -> Result<(), TransferError>,
    ) -> Result<Exported, TransferError> {
        let (retries, mut exported, mut bytes) = (Retries::default(), Exported::default(), 0);
        let scan = Scan {
            table: self.table,
            consistency: self.consistency,
            newest: self.newest,
            has_stamps: self.has_timestamps,
        };
        let mut pages = Pages::new(scan, self.nodes, None, &retries)?;
        while let Some(page) = pages.next()? {
            for entry in &page {
                let stored = entry.stored();
                if entry.more > 0 {
                    return Err(self.unfit(stored.key, Unrepresentable::SiblingsTooLarge));
                }
                self.check_loss(
                    stored,
                    pages.unstamped_rows() > 0,
                    "lose a TTL, because the node is of an earlier release or the table has a column _cells",
                )?;
                take(stored)?;
                bytes += u64::try_from(stored.bytes()).unwrap_or(u64::MAX);
                exported.digest.add(self.table.hash_of(stored));
            }
            let (records, retries, last_failure) = (exported.digest.records, retries.count(), retries.last());
            self.observer.progress(&Progress { records, bytes, retries, last_failure, ..Progress::default() });
        }
        exported.expiring = pages.unstamped_rows();
        Ok(exported)
    }

    fn unfit(&self, key: &[u8], unfit: Unrepresentable) -> TransferError {
        TransferError::unfit(key, self.table.name.to_string(), self.format, unfit)
    }
}
