//! The target of an export: a stream, or a file that gets its name only when it is complete.

use crate::{TransferError, limits::FILE_BUFFER_BYTES};
use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
};
use tempfile::NamedTempFile;

pub struct Output {
    writer: BufWriter<Box<dyn Write>>,
    name: String,
    /// The incomplete file, which a drop deletes, and its final path.
    file: Option<(NamedTempFile, PathBuf)>,
    /// Number of bytes written.
    pub bytes: u64,
}

impl Output {
    /// Creates the output for a stream. `name` is used in messages, such as "standard output".
    pub fn stream(stream: Box<dyn Write>, name: &str) -> Self {
        Output { writer: BufWriter::with_capacity(FILE_BUFFER_BYTES, stream), name: name.into(), file: None, bytes: 0 }
    }

    /// A new file with mode 600 at the end of the path's links. A pipe or a device is written as it is.
    #[allow(clippy::disallowed_methods, reason = "the user's own file, not the database's")]
    pub fn file(path: &Path) -> Result<Self, TransferError> {
        let name = path.display().to_string();
        let open = || match fs::metadata(path) {
            Ok(found) if !found.is_file() => {
                Ok(Output::stream(Box::new(File::options().write(true).open(path)?), &name))
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => {
                let mut path = std::path::absolute(path)?;
                while let Ok(target) = fs::read_link(&path) {
                    path = path.with_file_name("").join(target);
                }
                let file = NamedTempFile::with_suffix_in(".kula-export", path.with_file_name(""))?;
                let stream = Box::new(file.as_file().try_clone()?);
                Ok(Output { file: Some((file, path)), ..Output::stream(stream, &name) })
            }
        };
        open().map_err(TransferError::file(format!("write {name}")))
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), TransferError> {
        self.bytes += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        self.writer.write_all(bytes).map_err(|error| TransferError::file(format!("write {}", self.name))(error))
    }

    /// Gives the file its final name, replacing any earlier file.
    pub fn finish(mut self) -> Result<(), TransferError> {
        let keep = |(file, path): (NamedTempFile, PathBuf)| {
            file.as_file().sync_all()?;
            Ok(file.into_temp_path().persist(path)?)
        };
        let finished = self.writer.flush().and_then(|()| self.file.map_or(Ok(()), keep));
        finished.map_err(TransferError::file(format!("write {}", self.name)))
    }
}
