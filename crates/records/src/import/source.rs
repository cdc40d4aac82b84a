//! The sources of an import's records.

use crate::{
    Columns, Dialect, Format, Import, Notice, Observer, Reader, Record, TransferError,
    files::nameless,
    import::state,
    limits::{FILE_BUFFER_BYTES, LEFT_OUT_NAMED_MAX},
    rows::Remarks,
};
use std::{
    fs::File,
    io::{self, BufRead, BufReader, Seek},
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
    /// The bytes of a pipe that must be read twice.
    copy: Option<File>,
    pub dialect: Dialect,
}

impl Source {
    pub fn standard_input() -> Self {
        Source { name: "standard input".into(), path: None, length: None, copy: None, dialect: Dialect::Plain }
    }

    pub fn file(path: &Path) -> Result<Self, TransferError> {
        let name = path.display().to_string();
        let metadata = open(path)?.metadata().map_err(TransferError::file(format!("read {name}")))?;
        if metadata.is_dir() {
            let source = io::ErrorKind::IsADirectory.into();
            return Err(TransferError::File { what: format!("read {name}"), source });
        }
        let length = metadata.is_file().then_some(metadata.len());
        Ok(Source { name, path: Some(path.to_path_buf()), length, copy: None, dialect: Dialect::Plain })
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
        let mut reader = Reader::new(self.read()?, format, key).expecting(self.dialect, Default::default());
        let mut skipped = 0;
        while let Err(error) = reader.next_record() {
            if !error.is_of_one_record() || skipped >= left_out_max {
                return Err(TransferError::Record { file: self.name.clone(), error, skipped });
            }
            skipped += 1;
        }
        Ok(())
    }

    /// Copies a pipe to a temporary file, so that it can be read more than once.
    pub(crate) fn keep(&mut self) -> Result<(), TransferError> {
        if self.length.is_none() && self.copy.is_none() {
            let mut pipe = self.bytes()?;
            let copied = nameless().and_then(|mut copy| io::copy(&mut pipe, &mut copy).map(|_| copy));
            self.copy = Some(copied.map_err(TransferError::file(format!("copy {} to a temporary file", self.name)))?);
        }
        Ok(())
    }

    pub(crate) fn read(&self) -> Result<Box<dyn BufRead>, TransferError> {
        crate::decoded(self.bytes()?).map_err(TransferError::file(format!("read {}", self.name)))
    }

    fn bytes(&self) -> Result<Box<dyn BufRead>, TransferError> {
        if let Some(copy) = &self.copy {
            let rewound = copy.try_clone().and_then(|mut copy| copy.rewind().map(|()| copy));
            let copy = rewound.map_err(TransferError::file("read a temporary file"))?;
            return Ok(Box::new(BufReader::with_capacity(FILE_BUFFER_BYTES, copy)));
        }
        Ok(match &self.path {
            None => Box::new(io::stdin().lock()),
            Some(path) => Box::new(BufReader::with_capacity(FILE_BUFFER_BYTES, open(path)?)),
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
}

impl<'a> Input<'a> {
    pub fn new(import: &Import<'a>) -> Result<Self, TransferError> {
        let Import { ref source, format, ref key, table, left_out_max, observer, .. } = *import;
        let columns = table.columns.as_ref();
        let reader = match columns {
            Some(_) => Reader::of_rows(source.read()?, format),
            None => Reader::new(source.read()?, format, key.as_deref()),
        };
        Ok(Input {
            reader: reader.expecting(source.dialect, columns.map(Columns::names).unwrap_or_default()),
            remarks: Remarks::new(format),
            columns,
            typed: table.typed.as_deref(),
            name: source.name.clone(),
            left_out: Arc::default(),
            left_out_max,
            observer,
        })
    }

    /// The next readable record. With `tells`, the observer is told of each skipped one.
    pub fn next(&mut self, tells: bool) -> Result<Option<Record>, TransferError> {
        loop {
            let read = match (self.reader.next_record(), self.columns) {
                (Ok(Some(record)), Some(columns)) => columns.normal(&record, &mut self.remarks).map(Some),
                (Ok(Some(record)), None) if let Some(kind) = self.typed => crate::typed::normal(record, kind).map(Some),
                (read, _) => read,
            };
            let error = match read {
                Ok(record) => return Ok(record),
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

    /// Tells the observer the remarks about how the file was read.
    pub fn tell_notes(&self) {
        let of_rows = self.columns.map(|columns| self.remarks.notes(columns)).unwrap_or_default();
        self.reader
            .notes()
            .iter()
            .chain(&of_rows)
            .for_each(|note| self.observer.notice(Notice::ReadAs { source: &self.name, note }));
    }
}
