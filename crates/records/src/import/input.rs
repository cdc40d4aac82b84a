//! The readable records of a source, in the form in which they are stored.

use super::{Ledgers, Source};
use crate::{
    Columns, Format, Notice, Observer, ReadError, Reader, Record, Table, TransferError,
    limits::{LEFT_OUT_NAMED_MAX, SURVEY_BYTES},
    rows::FieldReader,
    shortened,
    signs::{FILE, Sign},
};
use std::{
    io::BufRead,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

pub(crate) struct Input<'a> {
    source: Source,
    format: Format,
    key: Option<String>,
    table: &'a Table,
    reader: Reader<Box<dyn BufRead>>,
    fields: FieldReader,
    /// The second reader, which seeks signs from the first doubt on.
    ahead: Option<Box<Input<'a>>>,
    /// Number of skipped records, shared with the display of progress.
    pub left_out: Arc<AtomicU64>,
    left_out_max: u64,
}

impl<'a> Input<'a> {
    pub fn new(
        source: &Source,
        format: Format,
        key: Option<&str>,
        table: &'a Table,
        left_out_max: u64,
    ) -> Result<Self, TransferError> {
        let reader = source.reader(format, key, table.columns.as_ref().map(Columns::names))?;
        let (fields, source, key) = (FieldReader::new(format, source), source.clone(), key.map(String::from));
        Ok(Input { source, format, key, table, reader, fields, ahead: None, left_out: Arc::default(), left_out_max })
    }

    /// Reads the start of a file, so that its refusal comes before the first write. A pipe is not held up for that.
    pub fn survey(mut self) -> Result<(), TransferError> {
        let mut ledger = Ledgers::new(&self.source);
        while self.offset() < self.source.length().map_or(1, |_| SURVEY_BYTES)
            && let Some(record) = self.next(None)?
        {
            ledger.enter(self.table, &record)?;
        }
        Ok(())
    }

    /// The next readable record. The observer is told of each skipped one, and too many of them end the import.
    pub fn next(&mut self, observer: Option<&dyn Observer>) -> Result<Option<Record>, TransferError> {
        loop {
            let read = self.reader.next_record().and_then(|record| record.map(|it| self.decided(it)).transpose());
            let is_complete = matches!(read, Ok(None)) || (read.is_ok() && self.reader.header().is_some());
            if let Some(name) = self.fields.unseen.first().filter(|_| is_complete && self.offset() > 0) {
                return Err(TransferError::Options {
                    why: format!("--skip-field names {}, which the file lacks", shortened(name)),
                });
            }
            let (left_out, source) = (self.left_out.load(Ordering::Relaxed), self.source.name());
            let error = match read {
                Ok(record) => return Ok(record),
                Err(error) if error.is_of_one_record() && left_out < self.left_out_max => error,
                Err(error) => return Err(TransferError::Record { file: source.into(), error, skipped: left_out }),
            };
            self.left_out.store(left_out + 1, Ordering::Relaxed);
            if let Some(observer) = observer.filter(|_| left_out < LEFT_OUT_NAMED_MAX) {
                observer.notice(Notice::LeftOut { source, error: &error });
            }
        }
    }

    /// Reads a record again after each new sign, until it has one reading or the file has no further sign.
    fn decided(&mut self, record: Record) -> Result<Record, ReadError> {
        loop {
            let doubt = self.reader.doubt().map(|why| Err(ReadError::Doubt { line: record.line, what: why.into() }));
            match (doubt.or_else(|| self.row(&record)), &self.table.typed) {
                (Some(Err(ReadError::Doubt { .. })), _) if self.look_ahead()? => {}
                (Some(read), _) => return read,
                (None, Some(kind)) => return crate::typed::normal(record, kind),
                (None, None) => return Ok(record),
            }
        }
    }

    /// The record as a row; None if the table has no columns.
    fn row(&mut self, record: &Record) -> Option<Result<Record, ReadError>> {
        let columns = self.table.columns.as_ref()?;
        self.reader.header().into_iter().for_each(|(names, _)| self.fields.take_header(columns, names));
        Some(columns.normal(record, &mut self.fields))
    }

    /// Returns whether a new sign was found.
    fn look_ahead(&mut self) -> std::io::Result<bool> {
        let (signs, known) = (&self.source.signs, self.source.signs.count());
        if self.ahead.is_none() && self.source.can_repeat() {
            let ahead = Input::new(&self.source, self.format, self.key.as_deref(), self.table, 0);
            self.ahead.insert(Box::new(ahead.map_err(std::io::Error::other)?)).fields.is_searching = true;
        }
        while signs.count() == known {
            let has_more = self.ahead.as_mut().is_some_and(|ahead| match ahead.reader.next_record() {
                Ok(record) => record.map(|record| ahead.row(&record)).is_some(),
                Err(error) => error.is_of_one_record(),
            });
            if !has_more || self.ahead.as_ref().is_some_and(|ahead| ahead.offset() > SURVEY_BYTES) {
                signs.note(FILE, Sign::Far, true);
            }
            if !has_more {
                break;
            }
        }
        Ok(signs.count() > known)
    }

    /// Number of bytes read for the records so far.
    pub fn offset(&self) -> u64 {
        self.reader.offset()
    }
}
