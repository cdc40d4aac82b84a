//! Writes a table: one pass over partitions in order, then one sync of all files together.
//!
//! Memory: one data block (or the largest entry), one index block, one filter part (2 MiB of hashes, about 10 MB while
//! it is built), the write buffer, and for each data block five bytes of `CompressionInfo.db`.

use super::{
    Compression,
    block::{BlockBuilder, entry_bytes, segment_bytes, step_bytes},
    component::FileChecksum,
    compression_info::CompressionInfoBuilder,
    error::SstableError,
    filter::FilterBuilder,
    frame::{Extent, FORMAT_VERSION, FrameWriter, Seed},
    index::IndexBuilder,
    limits::{
        BLOCK_BYTES_DEFAULT, BLOCK_BYTES_MAX, BLOCK_BYTES_MIN, BLOCK_BYTES_ZSTD, DENSE_BLOCK_FACTOR,
        DENSE_ROW_BYTES_MAX, ENTRY_BYTES_MAX, INDEX_BLOCK_BYTES_MAX, INDEX_BLOCK_ENTRIES, SYNC_BYTES,
        WRITE_BUFFER_BYTES,
    },
    name::{Component, FileId},
    one_file,
    position::{put_partition, put_row, separator},
    ranges::{Entry, OpenRanges, entries},
    statistics::{ComponentDigest, Format, LogSpan, SstableMeta, Statistics, Tally},
    text,
};
use kula_disk::{Disk, DiskError, File};
use kula_fault::{Mutant, planted};
use kula_lattice::{Partition, RangeFloors, codec};
use kula_types::{DecoratedKey, TableId, limits::KEY_BYTES_MAX};

/// Options for writing an SSTable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WriteOptions {
    pub table: TableId,
    /// Plain bytes a data block aims for, `limits::BLOCK_BYTES_MIN` to `limits::BLOCK_BYTES_MAX`.
    pub block_bytes: usize,
    pub compression: Compression,
    /// The span of the commit log that the table makes superfluous, if it comes from a memtable.
    pub log: Option<LogSpan>,
}

impl WriteOptions {
    pub fn new(table: TableId, compression: Compression) -> Self {
        let block_bytes = if compression == Compression::Zstd { BLOCK_BYTES_ZSTD } else { BLOCK_BYTES_DEFAULT };
        WriteOptions { table, block_bytes, compression, log: None }
    }
}

/// The location of a table's new files.
#[derive(Clone, Copy)]
pub(super) struct TableFiles<'a> {
    pub disk: &'a dyn Disk,
    pub prefix: &'a str,
    pub file: FileId,
    pub generation: u64,
    /// A copy keeps the format of its source.
    pub format: u16,
    /// Whether files are created only once their buffer is full, because the table may become one file.
    pub is_deferred: bool,
}

/// The components that are complete.
pub(super) enum Finished {
    /// The files of the components, which are synced later.
    Files(Vec<Box<dyn File>>),
    /// The bytes of the components, which become one file.
    Parts(Vec<(Component, Vec<u8>)>),
}

impl<'a> TableFiles<'a> {
    fn create_file(self, component: Component) -> Result<Box<dyn File>, DiskError> {
        self.disk.create(&component.file_name(self.prefix, self.file))
    }

    pub fn create(self, component: Component, compression: Compression) -> Result<ComponentFile<'a>, SstableError> {
        let seed = Seed::new(self.file, self.generation, component);
        Ok(ComponentFile {
            table_files: self,
            component,
            file: (!self.is_deferred).then(|| self.create_file(component)).transpose()?,
            frames: FrameWriter::new(seed, compression),
            buffer: seed.file_header(self.format).to_vec(),
            written_bytes: 0,
            synced_bytes: 0,
            checksum: FileChecksum::new(component, self.format),
        })
    }

    /// Writes a file of one block.
    fn write(
        self,
        component: Component,
        block: &[u8],
        finished: &mut Finished,
    ) -> Result<ComponentDigest, SstableError> {
        let mut file = self.create(component, Compression::None)?;
        file.append(block);
        file.finish(finished)
    }

    fn write_whole(self, component: Component, bytes: &[u8]) -> Result<Box<dyn File>, DiskError> {
        let file = self.create_file(component)?;
        file.write_at(bytes, 0)?;
        Ok(file)
    }

    /// Writes the files that describe the others, and makes the bytes of all durable.
    pub fn finish(self, statistics: &Statistics, mut files: Finished) -> Result<SstableMeta, SstableError> {
        let digest = self.write(Component::Statistics, &statistics.encode(), &mut files)?;
        let files = match files {
            Finished::Files(mut files) => {
                files.push(self.write_whole(Component::Digest, text::digest(statistics.data.crc).as_bytes())?);
                files.push(self.write_whole(Component::Toc, text::table_of_contents().as_bytes())?);
                files
            }
            Finished::Parts(parts) => {
                vec![self.write_whole(Component::Data, &one_file::join(self.file, &parts))?]
            }
        };
        let meta = SstableMeta {
            file: self.file,
            generation: self.generation,
            table: statistics.table,
            data_bytes: statistics.data.bytes,
            index_bytes: statistics.index.bytes,
            filter_bytes: statistics.filter.bytes,
            statistics_bytes: digest.bytes,
            statistics_crc: digest.crc,
            first: statistics.first.token,
            last: statistics.last.token,
        };
        if planted(Mutant::TablesNotSynced) {
            return Ok(meta);
        }
        self.disk.sync_files(&files.iter().map(|file| &**file).collect::<Vec<_>>())?;
        Ok(meta)
    }
}

/// A table being written. After an error it can only be dropped, and its files unlinked (`remove`).
pub struct SstableWriter<'a> {
    table_files: TableFiles<'a>,
    options: WriteOptions,
    data: ComponentFile<'a>,
    block: BlockBuilder,
    /// Whether the open block has an entry that is not small.
    has_large_entry: bool,
    /// The separator before the open block.
    block_separator: Vec<u8>,
    index: IndexWriter<'a>,
    filter: ComponentFile<'a>,
    filter_keys: FilterBuilder,
    block_extents: CompressionInfoBuilder,
    tally: Tally,
    blocks: u64,
    plain_bytes: u64,
    /// Bytes of the last partition in finished segments.
    partition_bytes: u64,
    ranges: OpenRanges,
    first: Option<DecoratedKey>,
    last: Option<DecoratedKey>,
    /// The position of the partition begun last, and of the entry added last.
    partition_position: Vec<u8>,
    last_position: Vec<u8>,
    /// Buffers kept from entry to entry: the position being made, an encoded header, an encoded row.
    position: Vec<u8>,
    header_bytes: Vec<u8>,
    row_bytes: Vec<u8>,
}

impl<'a> SstableWriter<'a> {
    /// Begins a table in the directory `prefix`. No file of this id may exist.
    pub fn create(
        disk: &'a dyn Disk,
        prefix: &'a str,
        file: FileId,
        generation: u64,
        options: WriteOptions,
    ) -> Result<Self, SstableError> {
        assert!((BLOCK_BYTES_MIN..=BLOCK_BYTES_MAX).contains(&options.block_bytes));
        let table_files = TableFiles {
            disk,
            prefix,
            file,
            generation,
            format: FORMAT_VERSION,
            is_deferred: disk.joins_small_files(),
        };
        Ok(SstableWriter {
            table_files,
            options,
            data: table_files.create(Component::Data, options.compression)?,
            index: IndexWriter::new(table_files.create(Component::Index, Compression::None)?),
            filter: table_files.create(Component::Filter, Compression::None)?,
            block: BlockBuilder::default(),
            has_large_entry: false,
            block_separator: Vec::new(),
            filter_keys: FilterBuilder::default(),
            block_extents: CompressionInfoBuilder::default(),
            tally: Tally::default(),
            blocks: 0,
            plain_bytes: 0,
            partition_bytes: 0,
            ranges: OpenRanges::default(),
            first: None,
            last: None,
            partition_position: Vec::new(),
            last_position: Vec::new(),
            position: Vec::new(),
            header_bytes: Vec::new(),
            row_bytes: Vec::new(),
        })
    }

    /// Adds a partition above all before, in (token, key) order; or more of the last one, above all of its rows and range
    /// deletes and without a floor or static row: so a partition may be written in pieces. Bottom is not written.
    pub fn add(&mut self, key: &DecoratedKey, partition: &Partition) -> Result<(), SstableError> {
        assert!(key.key.as_bytes().len() <= KEY_BYTES_MAX);
        let begins = self.last.as_ref().is_none_or(|last| last != key);
        let has_header = self.encode_header(partition)?;
        assert!(begins || !has_header, "only a partition's first piece has its header");
        let (mut begun, end) = (!begins, if begins { None } else { self.ranges.end.take() });
        if let Some(rows) = partition.rows.encoded().filter(|_| partition.ranges.is_empty() && end.is_none()) {
            for (clustering, row) in rows.rows() {
                let need_bytes = entry_bytes(clustering, row.len());
                if !std::mem::replace(&mut begun, true) {
                    self.begin(key, has_header, need_bytes)?;
                }
                self.enter(key, clustering, need_bytes)?;
                self.block.row(clustering, row);
            }
            self.tally.observe(partition, begins);
            return Ok(());
        }
        let mut entries = entries(end.as_ref(), partition).peekable();
        while let Some(Entry { position, step, row }) = entries.next() {
            if row.is_none() && step == Some(None) && entries.peek().is_none() {
                self.ranges.end = Some(position.clone());
                break;
            }
            // A piece may begin with the floor that held at the end of the one before.
            let step = step.filter(|floor| !begun || !self.ranges.holds(*floor));
            if step.is_none() && row.is_none() {
                continue;
            }
            let mut need_bytes = if step.is_some() { step_bytes(position) } else { 0 };
            if let Some(row) = row {
                self.row_bytes.clear();
                codec::encode_row(row, &mut self.row_bytes);
                check_entry(&self.row_bytes)?;
                need_bytes += entry_bytes(position, self.row_bytes.len());
            }
            if !begun {
                self.begin(key, has_header, need_bytes)?;
                begun = true;
            }
            self.enter(key, position, need_bytes)?;
            if let Some(floor) = step {
                self.ranges.step(position, floor);
                self.block.range(step_bytes(position));
            }
            if row.is_some() {
                self.block.row(position, &self.row_bytes);
            }
        }
        if !begun && has_header {
            self.begin(key, has_header, 0)?;
            begun = true;
        }
        if begun {
            self.tally.observe(partition, begins);
        }
        Ok(())
    }

    /// The partition's floor and static row, into `header_bytes`. False: there is neither.
    fn encode_header(&mut self, partition: &Partition) -> Result<bool, SstableError> {
        let Partition { floor, statics, ranges: _, rows: _ } = partition;
        self.header_bytes.clear();
        if floor.is_none() && statics.as_ref().is_none_or(|row| row.is_bottom()) {
            return Ok(false);
        }
        let header = Partition { floor: *floor, statics: statics.clone(), ..Partition::default() };
        codec::encode_partition_head(&header, &mut self.header_bytes);
        check_entry(&self.header_bytes)?;
        Ok(true)
    }

    /// Begins a partition; `entry_bytes` are what its first entry needs, so that a small partition lies in one block.
    fn begin(&mut self, id: &DecoratedKey, has_header: bool, entry_bytes: usize) -> Result<(), SstableError> {
        let (token, key) = (id.token, id.key.as_bytes());
        self.end_partition();
        let need_bytes = segment_bytes(key) + self.header_bytes.len() + entry_bytes;
        if !self.block.is_empty() && self.is_full_with(need_bytes) {
            self.write_block()?;
        }
        self.partition_position.clear();
        put_partition(&mut self.partition_position, token, key);
        let position = std::mem::take(&mut self.partition_position);
        self.moved_to(&position);
        self.partition_position = position;
        self.block.begin(token, key, true, has_header.then_some(self.header_bytes.as_slice()));
        if let Some(part) = self.filter_keys.add(token, key) {
            self.filter.put(&part)?;
        }
        if self.first.is_none() {
            self.first = Some(id.clone());
        }
        self.last = Some(id.clone());
        Ok(())
    }

    /// Goes on to an entry of the open partition, in a new block if it does not fit.
    fn enter(&mut self, key: &DecoratedKey, clustering: &[u8], need_bytes: usize) -> Result<(), SstableError> {
        let mut position = std::mem::take(&mut self.position);
        position.clear();
        position.extend_from_slice(&self.partition_position);
        put_row(&mut position, clustering);
        let full = self.is_full_with(need_bytes);
        if full && self.block.may_cut() {
            // Both positions are of this partition, so what separates them is too.
            let cut = &separator(&self.last_position, &position)[self.partition_position.len() + 1..];
            let ranges = self.ranges.cut(cut);
            self.end_segment(true, ranges);
            self.write_block()?;
        }
        self.moved_to(&position);
        self.position = position;
        self.has_large_entry |= need_bytes > DENSE_ROW_BYTES_MAX;
        if !self.block.is_open() {
            self.block.begin(key.token, key.key.as_bytes(), false, None);
        }
        Ok(())
    }

    fn is_dense(&self) -> bool {
        self.options.compression != Compression::None && !self.has_large_entry
    }

    fn is_full_with(&self, need_bytes: usize) -> bool {
        // Blocks for zstd are larger anyway.
        let is_larger =
            self.is_dense() && need_bytes <= DENSE_ROW_BYTES_MAX && self.options.compression == Compression::Lz4;
        self.block.len() + need_bytes > self.options.block_bytes * if is_larger { DENSE_BLOCK_FACTOR } else { 1 }
    }

    /// The next entry is at `position`; notes what separates a new block from the one before.
    fn moved_to(&mut self, position: &[u8]) {
        assert!(self.last_position.as_slice() < position, "entries are added in ascending order");
        if self.block.is_empty() {
            self.block_separator.clear();
            if self.blocks > 0 {
                self.block_separator.extend_from_slice(separator(&self.last_position, position));
            }
        }
        self.last_position.clear();
        self.last_position.extend_from_slice(position);
    }

    fn write_block(&mut self) -> Result<(), SstableError> {
        self.data.frames.set_dense(self.is_dense());
        self.has_large_entry = false;
        let block = self.block.finish();
        let extent = self.data.put(block)?;
        self.block_extents.add(extent, block.len());
        self.blocks += 1;
        self.plain_bytes += block.len() as u64;
        self.block.clear();
        // A flush adds a wide partition in one call.
        kula_resources::courtesy::offer();
        self.index.add(&self.block_separator, extent)
    }

    /// Bytes handed over so far, compressed as they will be: for a caller that cuts its output into tables.
    pub fn data_bytes(&self) -> u64 {
        self.data.offset() + self.block.len() as u64
    }

    pub(in crate::engine) fn first_token(&self) -> Option<kula_types::Token> {
        self.first.as_ref().map(|first| first.token)
    }

    /// Bytes handed over so far, before compression.
    pub(in crate::engine) fn plain_bytes(&self) -> u64 {
        self.plain_bytes + self.block.len() as u64
    }

    /// As `data_bytes`, without the open block. The finished table is never smaller.
    pub(in crate::engine) fn stored_bytes(&self) -> u64 {
        self.data.offset()
    }

    /// Closes the open segment, if there is one. `ranges` are the range floors over it.
    fn end_segment(&mut self, continues: bool, ranges: RangeFloors) {
        let encoded = (!ranges.is_empty()).then(|| {
            let mut encoded = Vec::new();
            codec::encode_partition_head(&Partition { ranges, ..Partition::default() }, &mut encoded);
            encoded
        });
        self.partition_bytes += self.block.end(continues, encoded.as_deref()) as u64;
    }

    /// Closes the partition begun last, if there is one.
    fn end_partition(&mut self) {
        let ranges = self.ranges.finish();
        self.end_segment(false, ranges);
        if self.last.is_some() {
            self.tally.contents.partition_sizes.add(self.partition_bytes);
        }
        self.partition_bytes = 0;
    }

    /// Writes what is left and makes the bytes of all files durable. The names are not: the caller syncs the directory,
    /// and only then lets the manifest name the table. At least one partition must have been added.
    pub fn finish(mut self) -> Result<SstableMeta, SstableError> {
        self.end_partition();
        let (Some(first), Some(last)) = (self.first.take(), self.last.take()) else { panic!("a table is not empty") };
        self.write_block()?;
        if let Some(part) = self.filter_keys.finish() {
            self.filter.put(&part)?;
        }
        let (table_files, (index, summary)) = (self.table_files, self.index.finish()?);
        let is_small = [&self.data, &index, &self.filter].iter().all(|component| component.file.is_none());
        let mut files = if is_small { Finished::Parts(Vec::new()) } else { Finished::Files(Vec::new()) };
        let statistics = Statistics {
            table: self.options.table,
            partitions: self.tally.partitions,
            rows: self.tally.rows,
            cells: self.tally.cells,
            blocks: self.blocks,
            plain_bytes: self.plain_bytes,
            values: self.tally.values,
            floors: self.tally.floors,
            has_causal: self.tally.has_causal,
            has_counters: false,
            log: self.options.log,
            first,
            last,
            data: self.data.finish(&mut files)?,
            index: index.finish(&mut files)?,
            filter: self.filter.finish(&mut files)?,
            format: Format::V2 {
                summary: table_files.write(Component::Summary, &summary, &mut files)?,
                compression_info: table_files.write(
                    Component::CompressionInfo,
                    &self.block_extents.finish(self.options.compression),
                    &mut files,
                )?,
                contents: Box::new(self.tally.contents),
            },
        };
        table_files.finish(&statistics, files)
    }
}

fn check_entry(bytes: &[u8]) -> Result<(), SstableError> {
    if bytes.len() > ENTRY_BYTES_MAX { Err(SstableError::EntryTooLarge { bytes: bytes.len() }) } else { Ok(()) }
}

/// Unlinks a table's files, those that are there: after a failed write, or when no manifest names the table any more.
pub fn remove(disk: &dyn Disk, prefix: &str, file: FileId) -> Result<(), DiskError> {
    for component in Component::ALL {
        match disk.unlink(&component.file_name(prefix, file)) {
            Err(error) if !error.is_not_found() => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// Index blocks, written as they fill, and the summary of them.
struct IndexWriter<'a> {
    file: ComponentFile<'a>,
    block: IndexBuilder,
    /// The first separator of the open index block.
    separator: Vec<u8>,
    summary: IndexBuilder,
}

impl<'a> IndexWriter<'a> {
    fn new(file: ComponentFile<'a>) -> Self {
        IndexWriter { file, block: IndexBuilder::default(), separator: Vec::new(), summary: IndexBuilder::default() }
    }

    fn add(&mut self, separator: &[u8], extent: Extent) -> Result<(), SstableError> {
        if self.block.is_empty() {
            self.separator.clear();
            self.separator.extend_from_slice(separator);
        }
        self.block.add(separator, extent);
        let is_full = self.block.count() == INDEX_BLOCK_ENTRIES || self.block.len() >= INDEX_BLOCK_BYTES_MAX;
        if is_full { self.write_block() } else { Ok(()) }
    }

    fn write_block(&mut self) -> Result<(), SstableError> {
        let extent = self.file.put(&self.block.finish())?;
        self.summary.add(&self.separator, extent);
        Ok(())
    }

    /// The finished file, and the contents of `Summary.db`.
    fn finish(mut self) -> Result<(ComponentFile<'a>, Vec<u8>), SstableError> {
        if !self.block.is_empty() {
            self.write_block()?;
        }
        Ok((self.file, self.summary.finish()))
    }
}

/// One component's file: frames collected for large writes, and the checksum of all bytes.
pub(super) struct ComponentFile<'a> {
    table_files: TableFiles<'a>,
    component: Component,
    /// The file; None while all bytes are in `buffer` and its creation is deferred.
    file: Option<Box<dyn File>>,
    frames: FrameWriter,
    buffer: Vec<u8>,
    written_bytes: u64,
    synced_bytes: u64,
    checksum: FileChecksum,
}

impl ComponentFile<'_> {
    fn offset(&self) -> u64 {
        self.written_bytes + self.buffer.len() as u64
    }

    /// Appends a block as frames.
    fn put(&mut self, plain: &[u8]) -> Result<Extent, SstableError> {
        let extent = self.append(plain);
        if self.buffer.len() >= WRITE_BUFFER_BYTES {
            self.write()?;
        }
        Ok(extent)
    }

    /// Appends a verified frame of another table.
    pub fn put_stored(&mut self, frame: &[u8]) -> Result<(), SstableError> {
        self.frames.put_stored(self.offset(), frame, &mut self.buffer);
        kula_resources::courtesy::offer();
        if self.buffer.len() >= WRITE_BUFFER_BYTES { self.write() } else { Ok(()) }
    }

    /// As `put`, into the buffer alone.
    fn append(&mut self, plain: &[u8]) -> Extent {
        let offset = self.offset();
        Extent { offset, bytes: self.frames.put(offset, plain, &mut self.buffer) }
    }

    fn write(&mut self) -> Result<(), SstableError> {
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(self.table_files.create_file(self.component)?),
        };
        file.write_at(&self.buffer, self.written_bytes)?;
        self.checksum.update(&self.buffer);
        self.written_bytes += self.buffer.len() as u64;
        self.buffer.clear();
        if self.written_bytes - self.synced_bytes >= SYNC_BYTES {
            file.sync_data()?;
            self.synced_bytes = self.written_bytes;
        }
        Ok(())
    }

    /// Writes what is left and hands the file over to `finished`, or hands over the bytes.
    pub fn finish(mut self, finished: &mut Finished) -> Result<ComponentDigest, SstableError> {
        let bytes = self.offset();
        match finished {
            Finished::Files(files) => {
                self.write()?;
                files.extend(self.file);
            }
            Finished::Parts(parts) => {
                self.checksum.update(&self.buffer);
                parts.push((self.component, self.buffer));
            }
        }
        Ok(ComponentDigest { bytes, crc: self.checksum.finish() })
    }
}
