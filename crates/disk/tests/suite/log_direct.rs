//! The log with direct writes, on a real file system.

#![allow(clippy::disallowed_methods, reason = "the test looks at its own files and descriptors")]

use crate::support::{DIR, SMALL, append, collect, payload};
use kula_disk::{
    OsDisk,
    log::{LogConfig, Loss, SegmentLog},
};
use rustix::fs::{Mode, OFlags};
use std::{fs, path::Path, sync::Arc};

/// Whether this process has a segment below `root` open with `O_DIRECT`.
fn has_direct_segment(root: &Path) -> bool {
    fs::read_dir("/proc/self/fd").unwrap().flatten().any(|fd| {
        let is_ours = fs::read_link(fd.path()).is_ok_and(|file| file.starts_with(root.join(DIR)));
        let info = fs::read_to_string(Path::new("/proc/self/fdinfo").join(fd.file_name())).unwrap_or_default();
        let flags = info.lines().find_map(|line| u32::from_str_radix(line.strip_prefix("flags:")?.trim(), 8).ok());
        is_ours && flags.is_some_and(|flags| flags & OFlags::DIRECT.bits() != 0)
    })
}

#[test]
fn records_come_back_from_fresh_and_recycled_segments_of_any_size() {
    for segment_bytes in [16 << 10, (16 << 10) + 8, (20 << 10) - 8] {
        let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("log-direct-{segment_bytes}"));
        drop(fs::remove_dir_all(&root));
        let disk = Arc::new(OsDisk::open_or_create(&root).unwrap());
        let (root, config) = (root.canonicalize().unwrap(), LogConfig { segment_bytes, ..SMALL });
        let probe = rustix::fs::open(root.join("probe"), OFlags::CREATE | OFlags::RDWR | OFlags::DIRECT, Mode::RWXU);
        let (mut log, _) = SegmentLog::open(disk.clone(), DIR, config).unwrap();
        let mut written = Vec::new();
        for number in 0..120 {
            if number == 2 {
                log.append_directly();
            }
            let record = payload(number, (number * 977 % 4_000) as usize);
            written.push((append(&mut log, std::slice::from_ref(&record)).unwrap(), record));
            log.sync().unwrap();
            assert_eq!(
                has_direct_segment(&root),
                number >= 2 && segment_bytes % 4096 == 0 && probe.is_ok(),
                "{number}"
            );
            if number % 25 == 0 {
                log.seal().unwrap();
                log.retire_before(log.end()).unwrap();
            }
        }
        written.retain(|(position, _)| *position >= log.begin());
        drop(log);
        let (_, replay) = SegmentLog::open(disk, DIR, config).unwrap();
        assert!(written.len() >= 19 && collect(&replay, Loss::Refuse).unwrap().0 == written, "{segment_bytes}");
        let lengths = fs::read_dir(root.join(DIR)).unwrap().map(|file| file.unwrap().metadata().unwrap().len());
        assert_eq!(lengths.max(), Some(segment_bytes.into()));
    }
}
