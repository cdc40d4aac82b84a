//! Finds the components of an SSTable, in their own files or together in one.
#![doc = include_str!("../../../../../docs/format/sstable-one-file.md")]

use super::name::{Component, FileId};
use crc32c::{crc32c, crc32c_append};
use kula_disk::{Access, Disk, DiskError, File, Operation};
use std::sync::Arc;

const MAGIC: [u8; 4] = *b"KONE";
const TRAILER_BYTES: usize = 4 * Component::FRAMED.len() + 8;

/// The lengths of `Component::FRAMED`.
type Lengths = [u32; Component::FRAMED.len()];
type OneFile = (Arc<dyn File>, Lengths);

/// The components of one SSTable.
pub struct ComponentFiles<'a> {
    disk: &'a dyn Disk,
    prefix: &'a str,
    id: FileId,
    /// The end of each file's name, after the component's.
    suffix: &'static str,
    /// The file that has all components; None if each has its own.
    one_file: Option<OneFile>,
}

/// One component within a file.
#[derive(Debug)]
struct Part {
    file: Arc<dyn File>,
    start: u64,
    bytes: u64,
}

impl<'a> ComponentFiles<'a> {
    /// Missing or damaged files are no error here. `open` reports them as not found.
    pub fn find(disk: &'a dyn Disk, prefix: &'a str, id: FileId) -> Result<Self, DiskError> {
        Self::find_with(disk, prefix, id, "")
    }

    pub(super) fn find_with(
        disk: &'a dyn Disk,
        prefix: &'a str,
        id: FileId,
        suffix: &'static str,
    ) -> Result<Self, DiskError> {
        let files = Self { disk, prefix, id, suffix, one_file: None };
        let one_file = match disk.open(&files.name(Component::Statistics), Access::Read) {
            Err(error) if error.is_not_found() => open_one_file(disk, &files.name(Component::Data), id),
            opened => opened.map(|_| None),
        };
        match one_file {
            Err(error) if error.is_not_found() || error.is_unreadable() => Ok(files),
            one_file => Ok(Self { one_file: one_file?, ..files }),
        }
    }

    fn name(&self, component: Component) -> String {
        component.file_name(self.prefix, self.id) + self.suffix
    }

    pub fn is_one_file(&self) -> bool {
        self.one_file.is_some()
    }

    /// Opens a component for reading.
    pub fn open(&self, component: Component) -> Result<Box<dyn File>, DiskError> {
        match component {
            Component::Data | Component::Index => self.open_pooled(component),
            _ if self.is_one_file() => self.open_pooled(component),
            _ => self.disk.open(&self.name(component), Access::Read),
        }
    }

    /// As `open`, for a component that stays open for long.
    pub(super) fn open_pooled(&self, component: Component) -> Result<Box<dyn File>, DiskError> {
        let at = Component::FRAMED.iter().position(|framed| *framed == component);
        if let Some(((file, lengths), at)) = self.one_file.as_ref().zip(at) {
            return Ok(Box::new(Part { file: file.clone(), start: sum(&lengths[..at]), bytes: lengths[at].into() }));
        }
        self.disk.open_pooled(&self.name(component))
    }
}

fn open_one_file(disk: &dyn Disk, name: &str, id: FileId) -> Result<Option<OneFile>, DiskError> {
    let file = disk.open_pooled(name)?;
    let Some(end) = file.len()?.checked_sub(TRAILER_BYTES as u64) else { return Ok(None) };
    let mut stored = [0; TRAILER_BYTES];
    file.read_exact_at(&mut stored, end)?;
    let (words, _) = stored.as_chunks();
    let lengths: Lengths = std::array::from_fn(|at| u32::from_le_bytes(words[at]));
    Ok((trailer(id, lengths) == stored && sum(&lengths) == end).then(|| (file.into(), lengths)))
}

/// The bytes of the one file. `parts` are the finished components, in any order.
pub(super) fn join(id: FileId, parts: &[(Component, Vec<u8>)]) -> Vec<u8> {
    let of = |wanted| parts.iter().find(|(component, _)| *component == wanted).map_or(&[][..], |(_, bytes)| bytes);
    let parts = Component::FRAMED.map(of);
    let length = |part: &[u8]| u32::try_from(part.len()).unwrap_or_else(|_| unreachable!("a small SSTable"));
    [parts.concat(), trailer(id, parts.map(length))].concat()
}

fn trailer(id: FileId, lengths: Lengths) -> Vec<u8> {
    let mut trailer: Vec<u8> = lengths.into_iter().flat_map(u32::to_le_bytes).chain(MAGIC).collect();
    trailer.extend(crc32c_append(crc32c(&id.0), &trailer).to_le_bytes());
    trailer
}

fn sum(lengths: &[u32]) -> u64 {
    lengths.iter().copied().map(u64::from).sum()
}

impl Part {
    /// The beginning of `buffer` that a read at `offset` can fill.
    fn within<'b>(&self, buffer: &'b mut [u8], offset: u64) -> &'b mut [u8] {
        let left = usize::try_from(self.bytes.saturating_sub(offset)).unwrap_or(usize::MAX).min(buffer.len());
        &mut buffer[..left]
    }
}

impl File for Part {
    fn name(&self) -> &str {
        self.file.name()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        self.file.read_at(self.within(buffer, offset), self.start.saturating_add(offset))
    }

    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> Result<Option<usize>, DiskError> {
        self.file.read_cached_at(self.within(buffer, offset), self.start.saturating_add(offset))
    }

    fn read_later(&self, offset: u64, bytes: usize) -> Option<kula_disk::LaterRead> {
        (offset.checked_add(bytes as u64)? <= self.bytes).then_some(())?;
        self.file.read_later(self.start.saturating_add(offset), bytes)
    }

    fn len(&self) -> Result<u64, DiskError> {
        Ok(self.bytes)
    }

    fn write_at(&self, _: &[u8], _: u64) -> Result<(), DiskError> {
        Err(DiskError::Unsupported { operation: Operation::Write })
    }

    fn set_len(&self, _: u64) -> Result<(), DiskError> {
        Err(DiskError::Unsupported { operation: Operation::SetLength })
    }

    fn allocate(&self, _: u64) -> Result<(), DiskError> {
        Err(DiskError::Unsupported { operation: Operation::Allocate })
    }

    fn sync_data(&self) -> Result<(), DiskError> {
        Err(DiskError::Unsupported { operation: Operation::SyncData })
    }

    fn sync_all(&self) -> Result<(), DiskError> {
        Err(DiskError::Unsupported { operation: Operation::SyncAll })
    }
}
