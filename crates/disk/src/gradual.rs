//! Writes and frees large files in small steps, because the commit log's next sync waits behind each step (ADR 0064).
//!
//! No guarantee of `Disk` rests on this. Both `unsafe` calls take only numbers and a descriptor that is open.

use crate::limits::{FREED_STEP_BYTES, FREED_STEPS_MAX, WRITE_BACK_BYTES};
use rustix::{
    fd::{AsRawFd, BorrowedFd, OwnedFd},
    fs::{self, Mode, OFlags},
    io::Errno,
};
use std::{ffi::c_int, ops::Range};

/// The same on x86-64 and arm64. The crate `libc` does not name it for every C library.
const F_SETSIG: c_int = 10;

/// The whole steps that a write has completed. The rest of its last page would be written twice.
fn completed(written: Range<u64>) -> Range<u64> {
    written.start - written.start % WRITE_BACK_BYTES..written.end - written.end % WRITE_BACK_BYTES
}

/// Starts the write-back of what a write has completed. Without a flag that waits, the call leaves the device's errors to the next sync.
#[allow(unsafe_code, reason = "rustix lacks this call")]
pub fn write_back(file: BorrowedFd<'_>, written: Range<u64>) -> Result<(), Errno> {
    let Range { start, end } = completed(written);
    let (offset, bytes) = (start.cast_signed(), (end - start).cast_signed());
    // SAFETY: the call takes no pointer, and the descriptor is borrowed.
    if bytes == 0 || unsafe { libc::sync_file_range(file.as_raw_fd(), offset, bytes, libc::SYNC_FILE_RANGE_WRITE) } == 0
    {
        return Ok(());
    }
    match Errno::from_io_error(&std::io::Error::last_os_error()) {
        Some(errno @ (Errno::IO | Errno::NOSPC | Errno::DQUOT)) => Err(errno),
        // A sandbox or a file system may lack the call.
        _ => Ok(()),
    }
}

/// Closes a file. If that frees it, it is first shortened step by step, for as long as `goes_on` says so.
pub fn free(file: OwnedFd, mut goes_on: impl FnMut() -> bool) -> Result<(), Errno> {
    let stat = fs::fstat(&file)?;
    if stat.st_nlink > 0 || !is_local(&file) {
        return Ok(());
    }
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let writable = fs::open(path, OFlags::WRONLY | OFlags::CLOEXEC | OFlags::NONBLOCK, Mode::empty())?;
    let opened = fs::fstat(&writable)?;
    drop(file);
    // Another reader in this process, or a copy of a deleted snapshot, must still find all bytes.
    if (opened.st_dev, opened.st_ino) != (stat.st_dev, stat.st_ino) || !is_open_only_here(&writable) {
        return Ok(());
    }
    let mut left = stat.st_size.cast_unsigned();
    let step = left.div_ceil(FREED_STEPS_MAX).next_multiple_of(FREED_STEP_BYTES);
    while left > step && goes_on() {
        left = (left - 1) / step * step;
        fs::ftruncate(&writable, left)?;
    }
    Ok(())
}

/// Whether this kernel knows all names and readers of the file, which it does not over a network or FUSE.
fn is_local(file: &OwnedFd) -> bool {
    // The magic numbers of ext4, XFS, Btrfs and tmpfs (statfs(2)).
    fs::fstatfs(file).is_ok_and(|system| [0xef53, 0x5846_5342, 0x9123_683e, 0x0102_1994].contains(&system.f_type))
}

/// The kernel grants a write lease only for a file that is open nowhere else (fcntl(2)).
#[allow(unsafe_code, reason = "rustix lacks leases")]
fn is_open_only_here(file: &OwnedFd) -> bool {
    // The usual signal for a broken lease would end the process. SIGURG is ignored by default.
    let calls = [(F_SETSIG, libc::SIGURG), (libc::F_SETLEASE, libc::F_WRLCK), (libc::F_SETLEASE, libc::F_UNLCK)];
    // SAFETY: each of these commands takes an integer, and the descriptor is borrowed.
    calls.into_iter().all(|(command, value)| unsafe { libc::fcntl(file.as_raw_fd(), command, value) } == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_of_any_size_are_written_back_once_and_less_than_a_step_waits() {
        for size in [1_000, 4_096, WRITE_BACK_BYTES, WRITE_BACK_BYTES + 77, 5 << 20] {
            let mut sent = 0;
            for end in (1..1_000).map(|number| number * size) {
                let range = completed(end - size..end);
                assert!(range.start == sent && end - range.end < WRITE_BACK_BYTES);
                sent = range.end;
            }
        }
    }

    #[test]
    fn only_a_file_without_a_name_and_without_another_reader_is_freed_in_steps() {
        let path = std::env::temp_dir().join(format!("kula-gradual-{}", std::process::id()));
        let open = |flags| fs::open(&path, flags | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR).unwrap();
        let steps = |file| {
            let mut steps = 0;
            let count = || {
                steps += 1;
                true
            };
            free(file, count).unwrap();
            steps
        };
        let named = open(OFlags::CREATE | OFlags::RDWR);
        fs::ftruncate(&named, 5 * FREED_STEP_BYTES + 1).unwrap();
        let of_last = if is_local(&named) && is_open_only_here(&named) { 5 } else { 0 };
        assert_eq!(steps(named), 0);
        let readers = [OFlags::RDONLY; 2].map(open);
        fs::unlink(&path).unwrap();
        assert_eq!(readers.map(steps), [0, of_last]);
    }
}
