//! The two files of plain text, for ordinary tools. Kula only compares them with what they must be.
#![doc = include_str!("../../../../../docs/format/sstable-digest.md")]
#![doc = include_str!("../../../../../docs/format/sstable-toc.md")]

use super::{
    error::{DamageKind, SstableError},
    name::{Component, FileId},
    statistics::SstableMeta,
};
use kula_disk::{Access, Disk, DiskError};

/// The contents of `Digest.crc32`.
pub(super) fn digest(data_crc: u32) -> String {
    format!("{data_crc}\n")
}

/// The contents of `TOC.txt`.
pub(super) fn table_of_contents() -> String {
    Component::ALL.iter().map(|component| format!("{component}\n")).collect()
}

/// Whether `TOC.txt` has its full length. The writer writes it last, so an unfinished table lacks it.
pub(super) fn has_table_of_contents(disk: &dyn Disk, prefix: &str, file: FileId) -> Result<bool, DiskError> {
    match disk.open(&Component::Toc.file_name(prefix, file), Access::Read) {
        Err(error) if error.is_not_found() => Ok(false),
        opened => Ok(opened?.len()? == table_of_contents().len() as u64),
    }
}

/// Writes both files again. They are small, so that nothing else of the table has to be.
pub(super) fn restore(disk: &dyn Disk, prefix: &str, file: FileId, data_crc: u32) -> Result<(), DiskError> {
    for (component, text) in [(Component::Digest, digest(data_crc)), (Component::Toc, table_of_contents())] {
        let name = component.file_name(prefix, file);
        match disk.unlink(&name) {
            Err(error) if !error.is_not_found() => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let file = disk.create(&name)?;
        file.write_at(text.as_bytes(), 0)?;
        file.sync_data()?;
    }
    disk.sync_dir(prefix)
}

/// Checks that a file holds exactly this text.
pub(super) fn check(
    disk: &dyn Disk,
    prefix: &str,
    meta: &SstableMeta,
    component: Component,
    text: &str,
) -> Result<(), SstableError> {
    let tokens = meta.tokens();
    let damaged = |why| SstableError::Damaged { file: meta.file, component, block: 0, tokens, why };
    let file = match disk.open(&component.file_name(prefix, meta.file), Access::Read) {
        Err(error) if error.is_not_found() => return Err(damaged(DamageKind::Missing)),
        opened => opened?,
    };
    let (expected, actual) = (text.len() as u64, file.len()?);
    if actual != expected {
        return Err(damaged(DamageKind::FileLength { expected, actual }));
    }
    let mut found = vec![0; text.len()];
    file.read_exact_at(&mut found, 0)?;
    if found == text.as_bytes() { Ok(()) } else { Err(damaged(DamageKind::Contradiction)) }
}
