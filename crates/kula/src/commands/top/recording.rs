//! Recordings of `kula top`: a line of JSON for each sample. Every line is complete in itself.

use super::{
    limits::{REWIND_MAX, SAMPLE_BYTES_MAX},
    sample::{FORMAT, Sample},
};
use kula_operator::codes::{self, Code};
use serde_json::json;
use std::{
    collections::VecDeque,
    fs::File,
    io::{self, BufRead, BufReader, Read, Seek, Write},
    path::{Path, PathBuf},
};

#[derive(Debug, thiserror::Error)]
pub enum RecordingError {
    /// The samples before this one are in the file.
    #[error("cannot record to {file:?}: {source}")]
    Write { file: PathBuf, source: io::Error },
    #[error("cannot read {file:?}: {source}")]
    Read { file: PathBuf, source: io::Error },
    #[error("line {line} of {file:?} is not a sample of this version's kula top")]
    Malformed { file: PathBuf, line: usize },
}

impl RecordingError {
    pub fn page(&self) -> Code {
        match self {
            RecordingError::Write { .. } | RecordingError::Read { .. } => codes::FILE_UNUSABLE,
            RecordingError::Malformed { .. } => codes::RECORDING_UNREADABLE,
        }
    }

    pub fn next(&self) -> &'static str {
        match self {
            RecordingError::Write { .. } => "name a file that does not exist yet, in a writable directory with room",
            RecordingError::Read { .. } | RecordingError::Malformed { .. } => {
                "check the path; kula top --record FILE: makes a recording"
            }
        }
    }
}

pub struct Recorder {
    path: PathBuf,
    file: File,
}

impl Recorder {
    /// Refuses a file that exists: `--record` in place of `--replay` must not destroy a recording.
    pub fn create(path: &Path) -> Result<Recorder, RecordingError> {
        let file = File::create_new(path).map_err(|source| RecordingError::Write { file: path.into(), source })?;
        Ok(Recorder { path: path.into(), file })
    }

    pub fn append(&mut self, sample: &Sample) -> Result<(), RecordingError> {
        let written = self.file.write_all(format!("{}\n", json!(sample)).as_bytes());
        written.map_err(|source| RecordingError::Write { file: self.path.clone(), source })
    }
}

pub struct Replay<R = File> {
    path: PathBuf,
    reader: BufReader<R>,
    /// Number of samples before the reader's position.
    position: usize,
    /// Lengths in bytes of the last of those samples.
    lengths: VecDeque<i64>,
    /// Bytes that were read of a last line without an end.
    partial: Vec<u8>,
}

impl Replay {
    pub fn open(path: &Path) -> Result<Replay, RecordingError> {
        let file = File::options().read(true).open(path);
        Ok(Replay::new(path, file.map_err(|source| RecordingError::Read { file: path.into(), source })?))
    }
}

impl<R: Read + Seek> Replay<R> {
    pub fn new(path: &Path, file: R) -> Self {
        Replay {
            path: path.into(),
            reader: BufReader::new(file),
            position: 0,
            lengths: VecDeque::new(),
            partial: Vec::new(),
        }
    }

    /// The next sample; None at the end. A last line that is cut short, or still being written, is no error.
    pub fn read(&mut self) -> Result<Option<Sample>, RecordingError> {
        let mut bounded = (&mut self.reader).take(SAMPLE_BYTES_MAX - self.partial.len() as u64);
        bounded
            .read_until(b'\n', &mut self.partial)
            .map_err(|source| RecordingError::Read { file: self.path.clone(), source })?;
        if !self.partial.ends_with(b"\n") && bounded.limit() > 0 && self.position > 0 {
            return Ok(None);
        }
        let line = std::mem::take(&mut self.partial);
        self.position += 1;
        self.lengths.push_back(line.len() as i64);
        self.lengths.drain(..self.lengths.len().saturating_sub(REWIND_MAX));
        let sample = serde_json::from_slice::<Sample>(&line).ok().filter(|sample| sample.format == FORMAT);
        sample.map(Some).ok_or_else(|| RecordingError::Malformed { file: self.path.clone(), line: self.position })
    }

    /// Moves forward or back by at most `samples`; None if no later sample is left.
    pub fn step(&mut self, samples: isize) -> Result<Option<Sample>, RecordingError> {
        if samples < 0 {
            let back = (samples.unsigned_abs() + 1).min(self.lengths.len());
            let bytes: i64 = self.lengths.drain(self.lengths.len() - back..).sum();
            let moved = self.reader.seek_relative(-bytes - std::mem::take(&mut self.partial).len() as i64);
            moved.map_err(|source| RecordingError::Read { file: self.path.clone(), source })?;
            self.position -= back;
        }
        (0..samples.max(1)).try_fold(None, |last, _| Ok(self.read()?.or(last)))
    }
}
