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
    let decoded = kula_records::decoded(Box::new(BufReader::new(source)))?;
    String::from_utf8(bytes(decoded, bytes_max)?).map_err(|error| {
        let line = error.as_bytes()[..error.utf8_error().valid_up_to()].split(|byte| *byte == b'\n').count();
        io::Error::new(io::ErrorKind::InvalidData, format!("line {line} is not UTF-8"))
    })
}
