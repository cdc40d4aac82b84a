//! Users' files that are read whole. Each has a limit, because a device or a wrong path may have no end.

use std::{
    fs::File,
    io::{self, BufReader, Read},
    path::Path,
};

/// Bytes of a configuration file. One with every setting and its comment has under 20 KiB.
pub const CONFIG_BYTES_MAX: usize = 1 << 20;
/// Bytes of a load trace for the autoscaler: years of minutes.
pub const TRACE_BYTES_MAX: usize = 256 << 20;

pub fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).open(path)
}

pub fn bytes(source: impl Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if source.take(bytes_max as u64 + 1).read_to_end(&mut bytes)? > bytes_max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it has more than {bytes_max} bytes")));
    }
    Ok(bytes)
}

pub fn text(source: impl Read, bytes_max: usize) -> io::Result<String> {
    let mut text = Vec::new();
    let read = kula_records::decoded(Box::new(BufReader::new(source)), None)?
        .take(bytes_max as u64 + 1)
        .read_to_end(&mut text);
    read.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => {
            io::Error::new(error.kind(), format!("line {} is {error}", text.split(|byte| *byte == b'\n').count()))
        }
        _ => error,
    })?;
    String::from_utf8(bytes(&text[..], bytes_max)?).map_err(io::Error::other)
}
