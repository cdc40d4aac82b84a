//! Checks every byte of a table (scrub), and gives fuzzers access to the decoders.

use super::{
    block::Block,
    component::{ComponentReader, FileChecksum},
    compression_info::BlockExtents,
    error::{DamageKind, SstableError},
    filter::Filter,
    frame::{FILE_HEADER_BYTES, FORMAT_VERSION},
    index::{IndexBlock, IndexCursor},
    name::Component,
    one_file::ComponentFiles,
    position::{put_partition, put_row},
    reader::{Sstable, decode_rows, read_header},
    statistics::{ComponentDigest, Format, Statistics, Tally},
    text,
    walk::Walk,
};
use bytes::Bytes;
use kula_disk::{Access, Disk, DiskError};
use kula_lattice::{RangeFloors, SortedMap};
use kula_types::{DecoratedKey, PartitionKey};

/// The check of a file's checksum, for a caller that reads the file by itself.
pub struct FileCheck {
    checksum: FileChecksum,
    expected: u32,
}

impl FileCheck {
    /// Adds the next bytes of the file.
    pub fn update(&mut self, bytes: &[u8]) {
        self.checksum.update(bytes);
    }

    pub fn is_passed(self) -> bool {
        self.checksum.finish() == self.expected
    }
}

impl Sstable {
    /// The check for `Data.db` or `Index.db`. None for the other files: `open` has checked those that reads need.
    pub fn file_check(&self, component: Component) -> Option<FileCheck> {
        let Statistics { data, index, .. } = self.statistics();
        let (file, digest) =
            [(&self.data, data), (&self.index, index)].into_iter().find(|(file, _)| file.component == component)?;
        Some(FileCheck { checksum: FileChecksum::new(component, file.version), expected: digest.crc })
    }

    /// Reads every byte, bypassing the cache, and checks the checksums of files and frames, the order, the separators
    /// and restarts, the filter, the counts and the small files. Returns the first damage. `disk` and `prefix` are
    /// those of `open`; they are needed because most files are closed.
    pub fn verify(&self, disk: &dyn Disk, prefix: &str) -> Result<(), SstableError> {
        self.verify_contents(disk, prefix)?;
        self.verify_small_files(disk, prefix)?;
        self.verify_texts(disk, prefix)?;
        self.verify_block_extents(disk, prefix)
    }

    /// As `verify`, without the files that only repeat what others say.
    pub fn verify_contents(&self, disk: &dyn Disk, prefix: &str) -> Result<(), SstableError> {
        if let Some(damage) = self.filter_damage() {
            return Err(damage.clone());
        }
        self.verify_entries()?;
        self.verify_restarts()?;
        let files = ComponentFiles::find(disk, prefix, self.meta.file)?;
        let filter_file = ComponentReader::open(&files, &self.meta, Component::Filter, self.meta.filter_bytes)?;
        let Statistics { data, index, filter, .. } = self.statistics();
        self.data.check_digest(*data)?;
        self.index.check_digest(*index)?;
        filter_file.check_digest(*filter)
    }

    /// Returns the damage to files that only a new table mends, if there is any. Reads about a thousandth of the table.
    pub fn damage_beside_data(&self, disk: &dyn Disk, prefix: &str) -> Option<SstableError> {
        let found = || self.verify_restarts().and_then(|()| self.verify_small_files(disk, prefix)).err();
        self.filter_damage().cloned().or_else(found)
    }

    /// Writes again in place what no read needs, if it is damaged: the header of `Data.db`, `Digest.crc32` and `TOC.txt`.
    /// Returns the damage.
    pub fn restore_in_place(&self, disk: &dyn Disk, prefix: &str) -> Result<Option<SstableError>, DiskError> {
        let text_damage = self.verify_texts(disk, prefix).err().filter(SstableError::is_damage);
        if text_damage.is_some() {
            text::restore(disk, prefix, self.meta.file, self.statistics().data.crc)?;
        }
        if self.header_damage.is_some() {
            let file = disk.open(&Component::Data.file_name(prefix, self.meta.file), Access::ReadWrite)?;
            file.write_again_at(&self.data.file_header(), 0)?;
            file.sync_data()?;
        }
        Ok(self.header_damage.clone().or(text_damage).or(self.mend_encrypted_headers(disk, prefix)?))
    }

    /// Restores the damaged copies of the headers that an encrypted disk puts before each file. Returns the damage.
    fn mend_encrypted_headers(&self, disk: &dyn Disk, prefix: &str) -> Result<Option<SstableError>, DiskError> {
        let (file, mut damage) = (self.meta.file, None);
        for component in Component::ALL.into_iter().filter(|it| !self.is_one_file || *it == Component::Data) {
            if disk.mend_header(&component.file_name(prefix, file))? {
                let (tokens, why) = (kula_types::TokenSpan::ALL, DamageKind::Checksum);
                damage = Some(SstableError::Damaged { file, component, block: 0, tokens, why });
            }
        }
        Ok(damage)
    }

    /// Checks the files of format 2 that are in memory or repeat what the index says.
    fn verify_small_files(&self, disk: &dyn Disk, prefix: &str) -> Result<(), SstableError> {
        let Format::V2 { summary, compression_info, .. } = &self.statistics().format else { return Ok(()) };
        let files = ComponentFiles::find(disk, prefix, self.meta.file)?;
        for (component, digest) in [(Component::Summary, summary), (Component::CompressionInfo, compression_info)] {
            ComponentReader::open(&files, &self.meta, component, digest.bytes)?.check_digest(*digest)?;
        }
        Ok(())
    }

    /// Checks the files of plain text, which format 2 has.
    fn verify_texts(&self, disk: &dyn Disk, prefix: &str) -> Result<(), SstableError> {
        let Statistics { data, format: Format::V2 { .. }, .. } = self.statistics() else { return Ok(()) };
        if self.is_one_file {
            return Ok(());
        }
        text::check(disk, prefix, &self.meta, Component::Digest, &text::digest(data.crc))?;
        text::check(disk, prefix, &self.meta, Component::Toc, &text::table_of_contents())
    }

    /// Checks that `CompressionInfo.db` names the blocks that the index finds.
    fn verify_block_extents(&self, disk: &dyn Disk, prefix: &str) -> Result<(), SstableError> {
        let Format::V2 { compression_info: ComponentDigest { bytes, .. }, .. } = self.statistics().format else {
            return Ok(());
        };
        let files = ComponentFiles::find(disk, prefix, self.meta.file)?;
        let file = ComponentReader::open(&files, &self.meta, Component::CompressionInfo, bytes)?;
        let damaged = |why| file.damaged(FILE_HEADER_BYTES as u64, file.tokens, why);
        let stored = file.read(file.body(), file.tokens)?;
        let mut extents = BlockExtents::new(&stored).map_err(damaged)?;
        let mut walk = Walk::first(self)?;
        loop {
            let listed = extents.next().transpose().map_err(damaged)?;
            if listed.is_none_or(|listed| listed.extent != walk.extent()) {
                return Err(damaged(DamageKind::Contradiction));
            }
            if !walk.advance()? {
                break;
            }
        }
        let is_whole = extents.next().is_none() && extents.plain_bytes == self.statistics().plain_bytes;
        if is_whole { Ok(()) } else { Err(damaged(DamageKind::Contradiction)) }
    }

    fn verify_entries(&self) -> Result<(), SstableError> {
        let mut walk = Walk::first(self)?;
        let mut seen = VerifyProgress::default();
        loop {
            if seen.end.unwrap_or(FILE_HEADER_BYTES as u64) != walk.extent().offset {
                return Err(walk.damaged(DamageKind::Contradiction));
            }
            seen.end = Some(walk.extent().end());
            seen.blocks += 1;
            let block = walk.block_uncached()?;
            seen.plain_bytes += block.len() as u64;
            self.verify_block(&walk, &block, &mut seen).map_err(|why| walk.damaged(why))?;
            if !walk.advance()? {
                break;
            }
        }
        let found = (seen.end, seen.blocks, seen.plain_bytes, seen.partition_open, &seen.tally, seen.last.as_ref());
        let statistics = self.statistics();
        // Format 1 does not say what the entries are, and older tables of format 2 not how many siblings a cell has. So
        // anything agrees.
        let mut contents = statistics.contents().unwrap_or(&seen.tally.contents).clone();
        contents.siblings_max = contents.siblings_max.or(seen.tally.contents.siblings_max);
        contents.slots = contents.slots.or_else(|| seen.tally.contents.slots.clone());
        contents.ceiling = contents.ceiling.or(seen.tally.contents.ceiling);
        let expected = Tally {
            partitions: statistics.partitions,
            rows: statistics.rows,
            cells: statistics.cells,
            values: statistics.values,
            floors: statistics.floors,
            has_causal: statistics.has_causal,
            contents,
            last_range: seen.tally.last_range.clone(),
        };
        let last = Some(&statistics.last);
        if found == (Some(statistics.data.bytes), statistics.blocks, statistics.plain_bytes, false, &expected, last) {
            Ok(())
        } else {
            Err(self.data.damaged(0, self.data.tokens, DamageKind::Contradiction))
        }
    }

    fn verify_restarts(&self) -> Result<(), SstableError> {
        let top_damaged = |why| self.top_damaged(why);
        self.top.block.check_restarts().map_err(top_damaged)?;
        let mut top = IndexCursor::first(self.top.block.clone()).map_err(top_damaged)?;
        loop {
            let (extent, tokens) = (top.extent(), top.tokens(self.meta.last));
            let block = self.index.read_index(extent, tokens)?;
            block.check_restarts().map_err(|why| self.index.damaged(extent.offset, tokens, why))?;
            if !top.advance().map_err(top_damaged)? {
                return Ok(());
            }
        }
    }

    fn verify_block(&self, walk: &Walk, block: &Bytes, seen: &mut VerifyProgress) -> Result<(), DamageKind> {
        for segment in Block::parse(block)?.segments() {
            let segment = segment?;
            let here = DecoratedKey::new(segment.token, PartitionKey::copy_from(segment.key));
            let continues = seen.partition_open && seen.last.as_ref() == Some(&here);
            if continues == segment.start || seen.partition_open != continues {
                return Err(DamageKind::Order);
            }
            let mut position = Vec::new();
            put_partition(&mut position, here.token, segment.key);
            if segment.start {
                seen.moved_to(&position, walk)?;
                if !self.was_written_with(&here) {
                    return Err(DamageKind::Contradiction);
                }
            }
            let length = position.len();
            for row in segment.rows() {
                put_row(&mut position, row?.clustering);
                seen.moved_to(&position, walk)?;
                position.truncate(length);
            }
            let mut partition = read_header(block, &segment)?;
            if segment.ranges.is_some() {
                check_range_positions(&partition.ranges, &position, walk)?;
            }
            let mut rows = Vec::new();
            decode_rows(&block.slice(segment.rows_extent()), &mut rows)?;
            partition.rows = SortedMap::from_sorted(rows).ok_or(DamageKind::Order)?;
            seen.tally.observe(&partition, segment.start);
            if seen.tally.partitions == 1 && here != self.statistics().first {
                return Err(DamageKind::Contradiction);
            }
            seen.partition_bytes += segment.bytes as u64;
            if !segment.continues {
                seen.tally.contents.partition_sizes.add(std::mem::take(&mut seen.partition_bytes));
            }
            seen.partition_open = segment.continues;
            seen.last = Some(here);
        }
        Ok(())
    }
}

/// Checks that all steps of a segment's range floors are between the separators of its block. `partition` is the position
/// of the partition's header.
fn check_range_positions(ranges: &RangeFloors, partition: &[u8], walk: &Walk) -> Result<(), DamageKind> {
    let mut position = Vec::new();
    for (start, floor) in ranges.iter() {
        position.clear();
        position.extend_from_slice(partition);
        put_row(&mut position, start);
        // A range may end where the next block begins.
        let is_below = |below: &[u8]| position.as_slice() < below || floor.is_none() && position == below;
        if position.as_slice() < walk.separator() || !walk.below().is_none_or(is_below) {
            return Err(DamageKind::Order);
        }
    }
    Ok(())
}

/// Progress of a verification.
#[derive(Default)]
struct VerifyProgress {
    end: Option<u64>,
    blocks: u64,
    plain_bytes: u64,
    position: Vec<u8>,
    last: Option<DecoratedKey>,
    /// Whether the last partition goes on in the next block.
    partition_open: bool,
    partition_bytes: u64,
    tally: Tally,
}

impl VerifyProgress {
    /// Checks that positions ascend and are between the separators of their block.
    fn moved_to(&mut self, position: &[u8], walk: &Walk) -> Result<(), DamageKind> {
        let ascends = self.position.as_slice() < position || self.tally.partitions == 0 && self.position.is_empty();
        let between = walk.separator() <= position && walk.below().is_none_or(|below| position < below);
        if !ascends || !between {
            return Err(DamageKind::Order);
        }
        self.position.clear();
        self.position.extend_from_slice(position);
        Ok(())
    }
}

/// Decodes `body` as one block of a component, with all its entries, and returns their number. For fuzzers, which check
/// that no decoder panics or exceeds its memory bounds.
pub fn probe(component: Component, body: &Bytes) -> Result<usize, DamageKind> {
    match component {
        Component::Data => {
            let mut entries = 0;
            for segment in Block::parse(body)?.segments() {
                let segment = segment?;
                entries += 1;
                for row in segment.rows() {
                    row?;
                    entries += 1;
                }
            }
            Ok(entries)
        }
        Component::Index | Component::Summary => {
            let block = IndexBlock::parse(body.clone())?;
            block.check_restarts()?;
            let mut cursor = IndexCursor::first(block)?;
            let mut entries = 1;
            while cursor.advance()? {
                entries += 1;
            }
            Ok(entries)
        }
        Component::Filter => Filter::default().push(body).map(|()| 1),
        Component::Statistics => Statistics::decode(FORMAT_VERSION, body).map(|_| 1),
        Component::CompressionInfo => BlockExtents::new(body)?.try_fold(0, |count, listed| listed.map(|_| count + 1)),
        // Plain text, which is compared with what it must be and not decoded.
        Component::Digest | Component::Toc => Ok(body.len()),
    }
}
