//! The file with all secondary indexes of one SSTable: checked blocks, and a directory that stays in memory.
#![doc = include_str!("../../../../../docs/format/sstable-secondary.md")]

use super::{IndexError, stale::PartId, vectors::Coded};
use crate::engine::sstable::{FileId, Sstable};
use bytes::{Buf, BufMut, Bytes};
use kula_disk::{Disk, File};
use kula_index::IndexId;
use std::ops::Range;

const SUFFIX: &str = "-Secondary.db";
/// Suffix of a file that is being written.
const UNFINISHED: &str = "-Secondary.tmp";
const MAGIC: [u8; 8] = *b"KULAIDX1";
const TRAILER_BYTES: usize = 8 + 8 + 4 + MAGIC.len();
const CHECKSUM_BYTES: usize = 4;
/// Bytes that the writer gathers for one call of the disk.
const WRITE_BYTES: usize = 256 << 10;
/// Data blocks in one page of the locator.
pub(super) const PAGE_BLOCKS: usize = 256;

pub(in crate::engine) fn file_name(directory: &str, file: FileId) -> String {
    format!("{directory}/{file}{SUFFIX}")
}

/// The SSTable to which a file of this name belongs, and whether the file is finished.
pub(in crate::engine) fn parse_file_name(name: &str) -> Option<(FileId, bool)> {
    let of = |suffix| FileId::parse(name.strip_suffix(suffix)?);
    of(SUFFIX).map(|file| (file, true)).or_else(|| Some((of(UNFINISHED)?, false)))
}

/// The place of a block in the file, with its checksum.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockAt {
    offset: u64,
    bytes: u32,
}

/// A page of the locator, which maps the numbers of entries to data blocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Page {
    pub at: BlockAt,
    pub first: DataBlockStart,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct DataBlockStart {
    pub offset: u64,
    pub entry: u32,
}

/// A data block of the SSTable, and the numbers of its entries.
pub(super) struct Located {
    pub stored: Range<u64>,
    pub entries: Range<u32>,
}

/// The part of an index that covers a run of entries.
#[derive(Clone, Debug)]
pub(super) struct Segment {
    pub entries: Range<u32>,
    pub blocks: Blocks,
    pub id: PartId,
}

/// Each block with its first term. Those of vectors have no term (`vectors`).
pub(super) type Blocks = Vec<(Box<[u8]>, BlockAt)>;

#[derive(Debug, Default)]
pub(super) struct Directory {
    pub pages: Vec<Page>,
    /// Sorted by id. The segments of an index ascend.
    pub indexes: Vec<(IndexId, Vec<Segment>)>,
}

#[derive(Debug)]
pub(in crate::engine) struct IndexFile {
    file: Box<dyn File>,
    seed: Seed,
    directory: Directory,
}

/// Part of each checksum, so that no block of another file or of an earlier build passes.
#[derive(Clone, Copy, Debug)]
struct Seed {
    sstable: FileId,
    salt: u64,
}

impl Seed {
    fn checksum(self, offset: u64, payload: &[u8]) -> [u8; CHECKSUM_BYTES] {
        let mut hasher = crc32fast::Hasher::new();
        [&self.sstable.0[..], &self.salt.to_le_bytes(), &offset.to_le_bytes(), payload]
            .iter()
            .for_each(|it| hasher.update(it));
        hasher.finalize().to_le_bytes()
    }
}

impl IndexFile {
    pub fn open(disk: &dyn Disk, directory: &str, sstable: FileId) -> Result<IndexFile, IndexError> {
        let file = disk.open_pooled(&file_name(directory, sstable))?;
        let (end, mut trailer) =
            (file.len()?.checked_sub(TRAILER_BYTES as u64).ok_or(IndexError::Damaged)?, [0; TRAILER_BYTES]);
        file.read_exact_at(&mut trailer, end)?;
        let rest = &mut &trailer[..];
        let (salt, at) = (rest.try_get_u64_le()?, BlockAt::take(rest)?);
        if *rest != MAGIC || at.offset.checked_add(at.bytes.into()) != Some(end) {
            return Err(IndexError::Damaged);
        }
        let opened = IndexFile { file, seed: Seed { sstable, salt }, directory: Directory::default() };
        Ok(IndexFile { directory: Directory::decode(opened.read(at, &mut Vec::new())?)?, ..opened })
    }

    /// Memory of the directory. That of a view has a part of a key for each block.
    pub fn heap_bytes(&self) -> usize {
        let of_segment = |Segment { blocks, .. }: &Segment| {
            size_of::<Segment>() + size_of_val(&blocks[..]) + blocks.iter().map(|(term, _)| term.len()).sum::<usize>()
        };
        let segments = self.directory.indexes.iter().flat_map(|(_, segments)| segments);
        size_of_val(&self.directory.pages[..]) + segments.map(of_segment).sum::<usize>()
    }

    pub fn ids(&self) -> impl Iterator<Item = IndexId> {
        self.directory.indexes.iter().map(|(id, _)| *id)
    }

    /// Bytes of an index, with the locator; None if the file lacks the index.
    pub fn bytes_of(&self, index: IndexId) -> Option<u64> {
        let blocks = self.segments(index)?.iter().flat_map(|segment| &segment.blocks).map(|(_, at)| at);
        Some(blocks.chain(self.directory.pages.iter().map(|page| &page.at)).map(|at| u64::from(at.bytes)).sum())
    }

    /// The number of vectors of this size that an index has codes for.
    pub fn coded_vectors(&self, index: IndexId, vector_bytes: usize) -> usize {
        let segments = self.segments(index).unwrap_or_default().iter();
        segments.filter_map(|segment| Coded::of(segment, vector_bytes)).map(Coded::len).sum()
    }

    pub fn has(&self, index: IndexId) -> bool {
        self.segments(index).is_some()
    }

    pub(super) fn segments(&self, index: IndexId) -> Option<&[Segment]> {
        self.directory.indexes.iter().find(|(id, _)| *id == index).map(|(_, segments)| &segments[..])
    }

    /// Reads and checks a block. `buffer` may serve one block after the other.
    pub(super) fn read<'b>(&self, at: BlockAt, buffer: &'b mut Vec<u8>) -> Result<&'b [u8], IndexError> {
        buffer.resize(at.bytes as usize, 0);
        self.file.read_exact_at(buffer, at.offset)?;
        self.checked(at.offset, buffer)
    }

    fn checked<'b>(&self, offset: u64, block: &'b [u8]) -> Result<&'b [u8], IndexError> {
        let (payload, checksum) = block.split_last_chunk().ok_or(IndexError::Damaged)?;
        if *checksum == self.seed.checksum(offset, payload) { Ok(payload) } else { Err(IndexError::Damaged) }
    }

    /// Reads the blocks with these ascending numbers from an array of `IndexWriter::array` in one call, and checks each as it is taken.
    pub(super) fn read_array<'b>(
        &'b self,
        (array, payload_bytes): (BlockAt, usize),
        numbers: &'b [usize],
        buffer: &'b mut Vec<u8>,
    ) -> Result<impl Iterator<Item = Result<&'b [u8], IndexError>>, IndexError> {
        let bytes = payload_bytes + CHECKSUM_BYTES;
        let first = array.offset + (numbers[0] * bytes) as u64;
        buffer.resize((numbers[numbers.len() - 1] + 1 - numbers[0]) * bytes, 0);
        self.file.read_exact_at(buffer, first)?;
        let (starts, buffer) = (numbers.iter().map(move |number| (number - numbers[0]) * bytes), &*buffer);
        Ok(starts.map(move |start| self.checked(first + start as u64, &buffer[start..][..bytes])))
    }

    /// As `read`, through the block cache.
    pub(super) fn cached(&self, sstable: &Sstable, at: BlockAt) -> Result<Bytes, IndexError> {
        sstable.cached_secondary(self.seed.salt.wrapping_add(at.offset), || {
            let mut buffer = Vec::new();
            let length = self.read(at, &mut buffer)?.len();
            Ok(Bytes::from(buffer).slice(..length))
        })
    }

    /// The last data block whose start `is_reached`.
    pub(super) fn locate(
        &self,
        sstable: &Sstable,
        is_reached: impl Fn(DataBlockStart) -> bool,
    ) -> Result<Located, IndexError> {
        let pages = &self.directory.pages;
        let page = pages[..pages.partition_point(|page| is_reached(page.first))].last().ok_or(IndexError::Damaged)?;
        let (mut rest, mut start) = (self.cached(sstable, page.at)?, page.first);
        loop {
            let (bytes, entries) = (rest.try_get_u32_le()?, rest.try_get_u32_le()?);
            let next =
                DataBlockStart { offset: start.offset + u64::from(bytes), entry: start.entry.saturating_add(entries) };
            if rest.is_empty() || !is_reached(next) {
                return Ok(Located { stored: start.offset..next.offset, entries: start.entry..next.entry });
            }
            start = next;
        }
    }
}

pub(super) struct IndexWriter<'a> {
    disk: &'a dyn Disk,
    directory: &'a str,
    file: Box<dyn File>,
    seed: Seed,
    /// Bytes after the first `written` ones.
    buffer: Vec<u8>,
    written: u64,
}

impl<'a> IndexWriter<'a> {
    pub fn create(disk: &'a dyn Disk, directory: &'a str, sstable: FileId) -> Result<Self, IndexError> {
        IndexWriter::abandon(disk, directory, sstable);
        let (seed, file) =
            (Seed { sstable, salt: disk.salt()? }, disk.create(&format!("{directory}/{sstable}{UNFINISHED}"))?);
        Ok(IndexWriter { disk, directory, file, seed, buffer: Vec::new(), written: 0 })
    }

    /// Deletes an unfinished file. The next start deletes one that remains.
    pub fn abandon(disk: &dyn Disk, directory: &str, sstable: FileId) {
        drop(disk.unlink(&format!("{directory}/{sstable}{UNFINISHED}")));
    }

    pub fn block(&mut self, parts: &[&[u8]]) -> Result<BlockAt, IndexError> {
        if self.buffer.len() >= WRITE_BYTES {
            self.write()?;
        }
        let (start, offset) = (self.buffer.len(), self.written + self.buffer.len() as u64);
        parts.iter().for_each(|part| self.buffer.extend_from_slice(part));
        self.buffer.extend(self.seed.checksum(offset, &self.buffer[start..]));
        Ok(BlockAt { offset, bytes: count(self.buffer.len() - start) })
    }

    /// Writes one block for each `payload_bytes`, so that each can be read alone. The place is that of them all.
    pub fn array(&mut self, payloads: &[u8], payload_bytes: usize) -> Result<BlockAt, IndexError> {
        let mut array = BlockAt { offset: self.written + self.buffer.len() as u64, bytes: 0 };
        for payload in payloads.chunks_exact(payload_bytes) {
            array.bytes += self.block(&[payload])?.bytes;
        }
        Ok(array)
    }

    fn write(&mut self) -> Result<(), IndexError> {
        self.file.write_at(&self.buffer, self.written)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Replaces the SSTable's earlier file, whose readers can go on.
    pub fn finish(mut self, directory: &Directory) -> Result<IndexFile, IndexError> {
        let (at, sstable) = (self.block(&[&directory.encode()])?, self.seed.sstable);
        self.buffer.put_u64_le(self.seed.salt);
        at.put(&mut self.buffer);
        self.buffer.extend(MAGIC);
        self.write()?;
        self.disk.rename(&format!("{}/{sstable}{UNFINISHED}", self.directory), &file_name(self.directory, sstable))?;
        IndexFile::open(self.disk, self.directory, sstable)
    }
}

/// A length or number within one SSTable.
pub(super) fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or_else(|_| unreachable!("the blocks and segments of an index are bounded"))
}

impl BlockAt {
    /// The distance from an earlier block of the same segment.
    pub fn bytes_after(self, earlier: BlockAt) -> u32 {
        u32::try_from(self.offset - earlier.offset).unwrap_or_else(|_| unreachable!("a segment is bounded"))
    }

    /// The number of blocks in an array of `IndexWriter::array`.
    pub fn array_len(self, payload_bytes: usize) -> usize {
        self.bytes as usize / (payload_bytes + CHECKSUM_BYTES)
    }

    fn put(self, out: &mut Vec<u8>) {
        out.put_u64_le(self.offset);
        out.put_u32_le(self.bytes);
    }

    fn take(rest: &mut &[u8]) -> Result<BlockAt, IndexError> {
        Ok(BlockAt { offset: rest.try_get_u64_le()?, bytes: rest.try_get_u32_le()? })
    }
}

fn put_list<T>(items: &[T], out: &mut Vec<u8>, put: impl Fn(&T, &mut Vec<u8>)) {
    out.put_u32_le(count(items.len()));
    items.iter().for_each(|item| put(item, out));
}

fn take_list<T>(rest: &mut &[u8], take: impl Fn(&mut &[u8]) -> Result<T, IndexError>) -> Result<Vec<T>, IndexError> {
    (0..rest.try_get_u32_le()?).map(|_| take(rest)).collect()
}

impl Directory {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_list(&self.pages, &mut out, |page, out| {
            page.at.put(out);
            out.put_u64_le(page.first.offset);
            out.put_u32_le(page.first.entry);
        });
        put_list(&self.indexes, &mut out, |(id, segments), out| {
            out.put_u64_le(id.0);
            put_list(segments, out, Segment::put);
        });
        out
    }

    fn decode(mut rest: &[u8]) -> Result<Directory, IndexError> {
        let pages = take_list(&mut rest, |rest| {
            let at = BlockAt::take(rest)?;
            Ok(Page { at, first: DataBlockStart { offset: rest.try_get_u64_le()?, entry: rest.try_get_u32_le()? } })
        })?;
        let indexes =
            take_list(&mut rest, |rest| Ok((IndexId(rest.try_get_u64_le()?), take_list(rest, Segment::take)?)))?;
        Ok(Directory { pages, indexes })
    }
}

impl Segment {
    pub fn new(entries: Range<u32>, blocks: Blocks) -> Segment {
        Segment { entries, blocks, id: PartId::default() }
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.put_u32_le(self.entries.start);
        out.put_u32_le(self.entries.end);
        put_list(&self.blocks, out, |(term, at), out| {
            put_list(term, out, |byte, out| out.push(*byte));
            at.put(out);
        });
    }

    fn take(rest: &mut &[u8]) -> Result<Segment, IndexError> {
        let entries = rest.try_get_u32_le()?..rest.try_get_u32_le()?;
        let block =
            |rest: &mut &[u8]| Ok((take_list(rest, |rest| Ok(rest.try_get_u8()?))?.into(), BlockAt::take(rest)?));
        Ok(Segment::new(entries, take_list(rest, block)?))
    }
}
