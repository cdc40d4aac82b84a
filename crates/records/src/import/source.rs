//! The sources of an import's records.

use super::{Input, spool::Spool, state};
use crate::{
    Conventions, Dialect, Format, Reader, Table, TransferError, decoded, limits::FILE_BUFFER_BYTES, signs::Signs,
};
use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    path::{Path, PathBuf},
    rc::Rc,
};

/// A file, a named pipe, or standard input.
#[derive(Clone, Default)]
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
    /// The signs that all readers of the source have found.
    pub(crate) signs: Rc<Signs>,
    /// Whether the table gets a column for each field that has none.
    pub(crate) adds_columns: bool,
}

impl Source {
    pub fn standard_input() -> Self {
        Source { name: "standard input".into(), ..Source::default() }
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

    /// Fails if an import into this table would refuse the start of the source. A pipe is read up to its first record.
    pub fn check_start(
        &mut self,
        format: Format,
        key: Option<&str>,
        table: &Table,
        left_out_max: u64,
    ) -> Result<(), TransferError> {
        self.keep()?;
        Input::new(&self.anew(), format, key, table, left_out_max)?.survey()
    }

    /// The source without its signs, which hold for the columns of one table only.
    pub(crate) fn anew(&self) -> Source {
        Source { signs: Rc::default(), ..self.clone() }
    }

    pub(super) fn can_repeat(&self) -> bool {
        self.length.is_some() || self.copy.is_some()
    }

    /// Lets a pipe be read more than once, through a temporary file.
    pub fn keep(&mut self) -> Result<(), TransferError> {
        if !self.can_repeat() {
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
        let text =
            decoded(bytes, self.conventions.encoding).map_err(TransferError::file(format!("read {}", self.name)))?;
        let reader = if columns.is_some() { Reader::of_rows(text, format) } else { Reader::new(text, format, key) };
        Ok(reader.expecting(self, columns.unwrap_or_default()))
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
