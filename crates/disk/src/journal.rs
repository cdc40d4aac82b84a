#![doc = include_str!("../../../docs/format/state-journal.md")]
//!
//! `Journal` writes, `read` reads state files with and without a journal, and `atomic::mend` mends both. The file
//! changes in place, so a snapshot needs `link_or_copy`.

use crate::{
    Access, Disk, DiskError,
    atomic::{self, BLOCK_BYTES, Contents, Copies, Format, HEADER_BYTES, StateError},
    limits,
    reserve::{self, Spare},
};
use std::ops::Range;

/// The bit in a file's version that announces a journal.
const HAS_JOURNAL: u32 = 1 << 16;
/// The byte of unused room. Failing devices return zeros or ones, which must not look like the journal's end.
const UNUSED: u8 = 0xa5;
const RECORD_HEADER_BYTES: usize = 8;

/// The only writer of a state file with a journal. It holds no file open.
#[derive(Debug)]
pub struct Journal {
    name: String,
    format: Format,
    /// `None` while the file's contents are uncertain: before the first write, and after an error.
    tail: Option<Tail>,
}

/// The place of the next record.
#[derive(Clone, Copy, Debug)]
struct Tail {
    /// Invariant: offset <= half_bytes.
    offset: usize,
    half_bytes: usize,
    /// The checksum that the next one continues, so that no record is valid in another place or file.
    checksum: u32,
}

/// The contents of a state file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Journaled {
    pub version: u32,
    pub checkpoint: Vec<u8>,
    /// The changes since the checkpoint, oldest first.
    pub records: Vec<Vec<u8>>,
    /// False for a file of `atomic::write_atomic`.
    pub has_journal: bool,
}

impl Journal {
    /// A writer whose first write replaces the file, if there is one.
    pub fn new(name: impl Into<String>, format: Format) -> Journal {
        assert!(format.version < HAS_JOURNAL);
        Journal { name: name.into(), format, tail: None }
    }

    /// Makes a change durable: as `record` if that can be appended, and otherwise as `whole()`, the value with this change.
    /// After an error the file has the value with or without the change, and the next write stores a whole value.
    pub fn write(&mut self, disk: &dyn Disk, record: &[u8], whole: impl FnOnce() -> Vec<u8>) -> Result<(), DiskError> {
        if self.append(disk, record)? { Ok(()) } else { self.checkpoint(disk, &whole()) }
    }

    /// The first half of `write`. Returns false, with nothing written, if a checkpoint is due.
    pub fn append(&mut self, disk: &dyn Disk, record: &[u8]) -> Result<bool, DiskError> {
        let Some(mut tail) = self.tail.take().filter(|tail| tail.has_room(record.len())) else { return Ok(false) };
        let places = tail.places();
        let bytes = tail.push(record);
        let file = match disk.open(&self.name, Access::ReadWrite) {
            Err(error) if error.is_not_found() => return Ok(false),
            opened => opened?,
        };
        for place in places {
            file.write_at(&bytes, place as u64)?;
            atomic::sync_contents(&*file)?;
        }
        self.tail = Some(tail);
        Ok(true)
    }

    /// Replaces the file by a whole value, as `atomic::write_atomic` does and with its bound. An owner whose value has
    /// shrunk calls this to free the space.
    pub fn checkpoint(&mut self, disk: &dyn Disk, whole: &[u8]) -> Result<(), DiskError> {
        self.checkpoint_by(whole, |name, contents| atomic::replace(disk, name, contents))
    }

    /// Sets the space aside that `checkpoint_in_reserve` needs for values of up to this length.
    pub fn reserve(&self, disk: &dyn Disk, whole_bytes: usize) -> Result<(), DiskError> {
        reserve::resize(disk, &self.name, 2 * half_bytes(HEADER_BYTES + whole_bytes) as u64)
    }

    /// As `checkpoint`, without new space. Spaces follow the text, so that the file keeps all of its spare's room.
    /// Returns false, with nothing written, if the reserve is too small.
    pub fn checkpoint_in_reserve(&mut self, disk: &dyn Disk, mut text: Vec<u8>) -> Result<bool, DiskError> {
        let Some(spare) = Spare::find(disk, &self.name, 2 * half_bytes(HEADER_BYTES + text.len()))? else {
            return Ok(false);
        };
        let half = spare.bytes / 2 / BLOCK_BYTES * BLOCK_BYTES;
        text.resize((half / 2 - HEADER_BYTES).min(limits::STATE_BYTES_MAX).max(text.len()), b' ');
        self.checkpoint_by(&text, |name, contents| spare.replace(disk, name, contents)).map(|()| true)
    }

    fn checkpoint_by(
        &mut self,
        whole: &[u8],
        replace: impl FnOnce(&str, Contents<'_>) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        assert!(whole.len() <= limits::STATE_BYTES_MAX, "a state file of {} bytes", whole.len());
        self.tail = None;
        let mut half = atomic::encode(Format { version: self.format.version | HAS_JOURNAL, ..self.format }, whole);
        let tail = Tail::after(&half);
        half.resize(tail.half_bytes, UNUSED);
        replace(&self.name, Contents { bytes: &half.repeat(2), blanks: &tail.blanks() })?;
        self.tail = Some(tail);
        Ok(())
    }
}

impl Tail {
    fn after(checkpoint: &[u8]) -> Tail {
        let offset = checkpoint.len();
        Tail { offset, half_bytes: half_bytes(offset), checksum: atomic::checksum_of(checkpoint) }
    }

    fn has_room(self, payload_bytes: usize) -> bool {
        (self.half_bytes - self.offset).checked_sub(RECORD_HEADER_BYTES).is_some_and(|room| payload_bytes <= room)
    }

    fn places(self) -> [usize; 2] {
        [self.offset, self.half_bytes + self.offset]
    }

    /// The unused room of both halves.
    fn blanks(self) -> [Range<usize>; 2] {
        self.places().map(|place| place..place + self.half_bytes - self.offset)
    }

    /// Encodes a record that has room, and moves past it.
    fn push(&mut self, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap_or_else(|_| unreachable!("a half is far below 4 GiB"));
        self.checksum = self.checksum_of(length.to_le_bytes(), payload);
        self.offset += RECORD_HEADER_BYTES + payload.len();
        [&length.to_le_bytes(), &self.checksum.to_le_bytes(), payload].concat()
    }

    fn checksum_of(self, length: [u8; 4], payload: &[u8]) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c_append(self.checksum, &length), payload)
    }

    /// The payload of the record at the beginning of `bytes`, if it is valid in this place.
    fn record_in(self, bytes: &[u8]) -> Option<&[u8]> {
        let (length, rest) = bytes.split_first_chunk()?;
        let (checksum, rest) = rest.split_first_chunk()?;
        let payload = rest.get(..usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
        let is_valid = self.has_room(payload.len()) && self.checksum_of(*length, payload).to_le_bytes() == *checksum;
        is_valid.then_some(payload)
    }
}

/// Reads a state file of any version from `oldest` to that of `format`; None if there is no such file. No power loss
/// takes back what was read.
pub fn read(disk: &dyn Disk, name: &str, format: Format, oldest: u32) -> Result<Option<Journaled>, StateError> {
    let Some(copies) = atomic::read_durable(disk, name, Access::ReadUncached)? else { return Ok(None) };
    let version = copies.check_version(copies.version() & !HAS_JOURNAL, name, format, oldest)?;
    let has_journal = is_in(&copies);
    let records = if has_journal { records(&copies, name)? } else { Vec::new() };
    Ok(Some(Journaled { version, checkpoint: copies.into_payload(), records, has_journal }))
}

/// Keeps the present value of a state file under another name: as a hard link, or as a copy if it has a journal.
pub fn link_or_copy(disk: &dyn Disk, from: &str, to: &str) -> Result<(), DiskError> {
    match atomic::read_durable(disk, from, Access::Read) {
        Ok(Some(copies)) if is_in(&copies) => match Intact::of(&copies, from) {
            Ok(intact) => intact.replace(disk, to),
            Err(_) => atomic::replace(disk, to, Contents::of(&copies.bytes)),
        },
        Err(StateError::Disk(error)) => Err(error),
        Ok(_) | Err(_) => disk.link(from, to),
    }
}

pub(crate) fn is_in(copies: &Copies) -> bool {
    copies.version() & HAS_JOURNAL != 0
}

/// The records get as much room as the checkpoint has, so that they pay for the next one.
pub(crate) fn half_bytes(checkpoint_bytes: usize) -> usize {
    (2 * checkpoint_bytes).next_multiple_of(BLOCK_BYTES)
}

fn records(copies: &Copies, name: &str) -> Result<Vec<Vec<u8>>, StateError> {
    let (mut tail, mut records) = (Tail::after(copies.whole()), Vec::new());
    while tail.has_room(0) {
        let halves = tail.places().map(|place| copies.bytes.get(place..).unwrap_or_default());
        let rooms = tail.places().map(|place| copies.with_blanks().get(place..).unwrap_or_default());
        match halves.iter().find_map(|bytes| tail.record_in(bytes)) {
            Some(record) => {
                tail.push(record);
                records.push(record.to_vec());
            }
            None if rooms.iter().any(|bytes| bytes.starts_with(&[UNUSED; RECORD_HEADER_BYTES])) => break,
            None => return Err(StateError::Damaged { name: name.to_owned(), part: "journal" }),
        }
    }
    Ok(records)
}

/// The undamaged form of a file with a journal. Each record keeps its place, so a `Journal` can go on appending.
struct Intact {
    bytes: Vec<u8>,
    tail: Tail,
    /// Offset of the last record within a half.
    last_record: usize,
}

impl Intact {
    fn of(copies: &Copies, name: &str) -> Result<Intact, StateError> {
        let mut half = copies.whole().to_vec();
        let mut tail = Tail::after(&half);
        let mut last_record = tail.offset;
        for record in records(copies, name)? {
            last_record = tail.offset;
            half.extend(tail.push(&record));
        }
        half.resize(tail.half_bytes, UNUSED);
        Ok(Intact { bytes: half.repeat(2), tail, last_record })
    }

    fn replace(&self, disk: &dyn Disk, name: &str) -> Result<(), DiskError> {
        atomic::replace(disk, name, Contents { bytes: &self.bytes, blanks: &self.tail.blanks() })
    }
}

/// As `atomic::mend`.
pub(crate) fn mend(disk: &dyn Disk, name: &str, copies: &Copies) -> Result<bool, StateError> {
    let (intact, mut found) = (Intact::of(copies, name)?, copies.bytes.clone());
    let Intact { bytes: mended, tail, last_record } = &intact;
    for blank in tail.blanks() {
        if let (Some(room), Some(stored)) = (found.get_mut(blank.clone()), copies.with_blanks().get(blank)) {
            room.copy_from_slice(stored);
        }
    }
    if found == *mended {
        return Ok(false);
    }
    intact.replace(disk, name)?;
    let differs_only_in =
        |start: usize, end: usize| found.get(..start) == mended.get(..start) && found.get(end..) == mended.get(end..);
    let half = tail.half_bytes;
    let is_torn = differs_only_in(tail.offset, half) || differs_only_in(half + last_record, half + tail.offset);
    Ok(!is_torn)
}
