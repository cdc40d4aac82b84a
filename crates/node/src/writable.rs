//! The check that this process may write to the data directory. It changes nothing, so `kula config check` makes it too.

use crate::StartError;
use rustix::{
    fs::{Access, access, stat},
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

/// As `check`, for a command that changes the directory of a stopped node. Only the writer of a new file can read it, so the
/// command must run as the owner of the node's files.
pub fn check_as_owner(directory: &Path) -> Result<(), StartError> {
    let user = geteuid().as_raw();
    match stat(directory.join("identity")) {
        Ok(file) if file.st_uid != user => {
            Err(StartError::OtherOwner { directory: directory.into(), owner: file.st_uid, user })
        }
        Ok(_) | Err(_) => check(directory),
    }
}
