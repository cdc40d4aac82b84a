//! The check that this process may write to the data directory. It changes nothing, so `kula config check` makes it too.

use crate::StartError;
use rustix::{
    fs::{Access, access},
    io::Errno,
    process::geteuid,
};
use std::path::Path;

/// A directory that does not exist yet is judged by its nearest parent that does.
pub fn check(directory: &Path) -> Result<(), StartError> {
    let mut verdicts = directory.ancestors().map(|path| access(path.join("."), Access::WRITE_OK | Access::EXEC_OK));
    match verdicts.find(|verdict| *verdict != Err(Errno::NOENT)) {
        Some(Err(errno)) => {
            Err(StartError::Unwritable { directory: directory.into(), user: geteuid().as_raw(), source: errno.into() })
        }
        Some(Ok(())) | None => Ok(()),
    }
}
