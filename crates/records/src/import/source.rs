//! The sources of an import's records.

use crate::{
    Columns, Conventions, Dialect, Format, Import, Notice, Observer, Reader, Record, TransferError,
    encoding::decoded_from,
    import::{spool::Spool, state},
    limits::{FILE_BUFFER_BYTES, LEFT_OUT_NAMED_MAX},
    rows::Remarks,
};
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufRead, BufReader, Read},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

/// A file, a named pipe, or standard input.
pub struct Source {
    name: String,
    /// The file; None for standard input.
    path: Option<PathBuf>,
    /// Bytes of a regular file. None for a pipe, which cannot be read twice.
    length: Option<u64>,
    /// A pipe that must be read twice.
    copy: Option<Spool>,
    pub dialect: Dialect,
    pub conventions: Conventions,
}

impl Source {
    pub fn standard_input() -> Self {
        Source {
            name: "standard input".into(),
            path: None,
            length: None,
            copy: None,
            dialect: Dialect::Plain,
            conventions: Conventions::default(),
        }
    }

    pub fn file(path: &Path) -> Result<Self, TransferError> {
        let name = path.display().to_string();
        let metadata = open(path)?.metadata().map_err(TransferError::file(format!("read {name}")))?;
        if metadata.is_dir() {
            let source = io::ErrorKind::IsADirectory.into();
            return Err(TransferError::File { what: format!("read {name}"), source });
        }
        let length = metadata.is_file().then_some(metadata.len());
        Ok(Source { name, path: Some(path.to_path_buf()), length, ..Source::standard_input() })
    }

    /// The name for messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn length(&self) -> Option<u64> {
        self.length
    }

    pub(super) fn modified(&self) -> Option<std::time::SystemTime> {
        self.path.as_deref()?.metadata().ok()?.modified().ok().filter(|at| *at >= std::time::UNIX_EPOCH)
    }

    /// The path of the import's state; `None` for a source that cannot be read twice.
    pub(super) fn state(&self) -> Option<PathBuf> {
        self.path.as_deref().filter(|_| self.length.is_some()).map(state::path_of)
    }

    /// Fails if an import into a table of values, which skips `left_out_max` records, would end before it stores one.
    pub fn check_first_record(
        &mut self,
        format: Format,
        key: Option<&str>,
        left_out_max: u64,
    ) -> Result<(), TransferError> {
        self.keep()?;
        let mut reader = self.reader(format, key, None)?;
        let mut skipped = 0;
        while let Err(error) = reader.next_record() {
            if !error.is_of_one_record() || skipped >= left_out_max {
                return Err(TransferError::Record { file: self.name.clone(), error, skipped });
            }
            skipped += 1;
        }
        Ok(())
    }

    /// Lets a pipe be read more than once, through a temporary file.
    pub(crate) fn keep(&mut self) -> Result<(), TransferError> {
        if self.length.is_none() && self.copy.is_none() {
            let spool = Spool::new(self.bytes()?);
            self.copy = Some(spool.map_err(TransferError::file(format!("copy {} to a temporary file", self.name)))?);
        }
        Ok(())
    }

    /// A reader from the start. `columns` are given for a table that has some, as in `Reader::expecting`.
    pub(crate) fn reader(
        &self,
        format: Format,
        key: Option<&str>,
        columns: Option<Vec<String>>,
    ) -> Result<Reader<Box<dyn BufRead>>, TransferError> {
        if let Some(why) = self.conventions.misfit(format, columns.is_some()) {
            return Err(TransferError::Options { why });
        }
        let bytes = Box::new(BufReader::with_capacity(FILE_BUFFER_BYTES, self.bytes()?));
        let text = decoded_from(bytes, self.conventions.encoding)
            .map_err(TransferError::file(format!("read {}", self.name)))?;
        let reader = if columns.is_some() { Reader::of_rows(text, format) } else { Reader::new(text, format, key) };
        Ok(reader.expecting(self.dialect, &self.conventions, columns.unwrap_or_default()))
    }

    fn bytes(&self) -> Result<Box<dyn Read + Send>, TransferError> {
        Ok(match (&self.copy, &self.path) {
            (Some(copy), _) => Box::new(copy.clone()),
            (None, None) => Box::new(io::stdin()),
            (None, Some(path)) => Box::new(open(path)?),
        })
    }
}

fn open(path: &Path) -> Result<File, TransferError> {
    File::options().read(true).open(path).map_err(TransferError::file(format!("read {}", path.display())))
}

/// The readable records of a source. The import ends if too many others were skipped.
pub struct Input<'a> {
    reader: Reader<Box<dyn BufRead>>,
    /// The columns of the table, if its records are rows.
    columns: Option<&'a Columns>,
    remarks: Remarks,
    name: String,
    /// Number of skipped records, shared with the display of progress.
    pub left_out: Arc<AtomicU64>,
    /// As in `Table`.
    typed: Option<&'a str>,
    left_out_max: u64,
    observer: &'a dyn Observer,
    /// The length of each note that the observer has got, by its kind.
    pub told: BTreeMap<String, usize>,
    /// Whether a survey has come before, which has named the columns that the file lacks.
    pub follows_survey: bool,
    /// The number of notes when they were last looked at.
    note_count: usize,
}

impl<'a> Input<'a> {
    pub fn new(import: &Import<'a>) -> Result<Self, TransferError> {
        let Import { ref source, format, ref key, table, left_out_max, observer, .. } = *import;
        let columns = table.columns.as_ref();
        Ok(Input {
            reader: source.reader(format, key.as_deref(), columns.map(Columns::names))?,
            remarks: Remarks::new(format, &source.conventions),
            columns,
            typed: table.typed.as_deref(),
            name: source.name.clone(),
            left_out: Arc::default(),
            left_out_max,
            observer,
            told: BTreeMap::new(),
            follows_survey: false,
            note_count: 0,
        })
    }

    /// The next readable record. With `tells`, the observer is told of each skipped one, and of each new note.
    pub fn next(&mut self, tells: bool) -> Result<Option<Record>, TransferError> {
        loop {
            let read = match (self.reader.next_record(), self.columns) {
                (Ok(Some(record)), Some(columns)) => {
                    self.remarks.take_header(columns, self.reader.header());
                    columns.normal(&record, &mut self.remarks).map(Some)
                }
                (Ok(Some(record)), None) if let Some(kind) = self.typed => crate::typed::normal(record, kind).map(Some),
                (read, _) => read,
            };
            let error = match read {
                Ok(record) => {
                    let note_count = self.reader.notes().len() + self.remarks.count();
                    if tells && std::mem::replace(&mut self.note_count, note_count) < note_count {
                        self.tell_notes(false, Vec::new());
                    }
                    return Ok(record);
                }
                Err(error) => error,
            };
            let left_out = self.left_out.load(Ordering::Relaxed);
            if !error.is_of_one_record() || left_out >= self.left_out_max {
                return Err(TransferError::Record { file: self.name.clone(), error, skipped: left_out });
            }
            self.left_out.store(left_out + 1, Ordering::Relaxed);
            if tells && left_out < LEFT_OUT_NAMED_MAX {
                self.observer.notice(Notice::LeftOut { source: &self.name, error: &error });
            }
        }
    }

    /// Number of bytes read for the records so far.
    pub fn offset(&self) -> u64 {
        self.reader.offset()
    }

    /// Number of fields that were changed or read by a guess.
    pub fn doubtful(&self) -> u64 {
        self.remarks.doubtful
    }

    /// Returns all notes about how the file is read, with `more`, and tells the observer those of a new kind. At the end of a
    /// pass, a note that has gained columns is told again.
    pub fn tell_notes(&mut self, is_end: bool, more: Vec<(&'static str, String)>) -> Vec<String> {
        let names_absent = is_end || !self.follows_survey;
        let of_rows = self.columns.map(|columns| self.remarks.notes(columns, names_absent)).unwrap_or_default();
        let of_reader = self.reader.notes().iter().map(|note| (note.as_str(), note.clone()));
        let mut notes = Vec::new();
        for (kind, note) in of_reader.chain(of_rows).chain(more) {
            if self.told.get(kind).is_none_or(|length| is_end && note.len() > *length) {
                self.told.insert(kind.into(), note.len());
                self.observer.notice(Notice::ReadAs { source: &self.name, note: &note });
            }
            notes.push(note);
        }
        notes
    }
}
