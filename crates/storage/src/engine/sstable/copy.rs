//! Copies another node's SSTable without unpacking it.
//!
//! A frame's checksum covers the id and the generation of its file, so each is verified and computed anew. Nothing else in
//! the frames names the file, except the checksums in `Statistics.db`.

use super::{
    Compression,
    arriving::ArrivingFrames,
    error::{DamageKind, SstableError},
    frame::{FILE_HEADER_BYTES, FileHeader, Seed, open_run},
    name::{Component, FileId},
    statistics::{ComponentDigest, Format, SstableMeta, Statistics},
    writer::{ComponentFile, Finished, TableFiles},
};
use bytes::Bytes;
use kula_disk::Disk;
use std::ops::Range;

/// The components that are copied frame by frame, in that order.
const COPIED: [Component; 5] =
    [Component::Data, Component::Index, Component::Summary, Component::Filter, Component::CompressionInfo];

/// A copy being written. After an error it can only be dropped, and its files unlinked (`remove`).
pub struct SstableCopy<'a> {
    source: SstableMeta,
    statistics: Statistics,
    table_files: TableFiles<'a>,
    /// The component that is arriving; None once all have.
    open: Option<(ArrivingFrames, ComponentFile<'a>)>,
    finished: Finished,
    /// One for each finished component.
    digests: Vec<ComponentDigest>,
}

impl<'a> SstableCopy<'a> {
    /// Begins the copy in the directory `prefix`. `statistics_file` is the whole `Statistics.db` of `source`.
    pub(in crate::engine) fn begin(
        disk: &'a dyn Disk,
        prefix: &'a str,
        (file, generation): (FileId, u64),
        source: &SstableMeta,
        statistics_file: Bytes,
    ) -> Result<Self, SstableError> {
        let (format, statistics) =
            read_statistics(source, statistics_file).map_err(|why| damaged(source, Component::Statistics, 0, why))?;
        let table_files = TableFiles { disk, prefix, file, generation, format, is_deferred: false };
        let (finished, digests) = (Finished::Files(Vec::new()), Vec::new());
        let mut copy = SstableCopy { source: *source, statistics, table_files, open: None, finished, digests };
        copy.open_next()?;
        Ok(copy)
    }

    /// The bytes that `push` must get, in this order.
    pub fn extents(&self) -> Vec<(Component, Range<u64>)> {
        let lengths = digests_in(&mut self.statistics.clone()).into_iter().map(|it| it.bytes).collect::<Vec<_>>();
        COPIED.into_iter().zip(lengths).map(|(component, bytes)| (component, FILE_HEADER_BYTES as u64..bytes)).collect()
    }

    /// Takes the next bytes, which must be of one component.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), SstableError> {
        let Some((frames, file)) = &mut self.open else { panic!("the bytes lie within `extents`") };
        frames.push(bytes);
        let component = COPIED[self.digests.len()];
        loop {
            let offset = frames.offset();
            let Some(frame) = frames.next_verified().map_err(|why| damaged(&self.source, component, offset, why))?
            else {
                break;
            };
            file.put_stored(&frame)?;
        }
        if let Some((_, file)) = self.open.take_if(|(frames, _)| frames.is_at_end()) {
            self.digests.push(file.finish(&mut self.finished)?);
            self.open_next()?;
        }
        Ok(())
    }

    fn open_next(&mut self) -> Result<(), SstableError> {
        let Some((component, extent)) = self.extents().into_iter().nth(self.digests.len()) else { return Ok(()) };
        let file = self.table_files.create(component, Compression::None)?;
        self.open = Some((ArrivingFrames::new(&self.source, component, extent), file));
        Ok(())
    }

    /// As `SstableWriter::finish`.
    pub(in crate::engine) fn finish(mut self) -> Result<SstableMeta, SstableError> {
        assert!(self.open.is_none(), "all of `extents` has arrived");
        digests_in(&mut self.statistics).into_iter().zip(self.digests).for_each(|(stated, new)| *stated = new);
        // The positions are those of the other node's commit log.
        self.statistics.log = None;
        self.table_files.finish(&self.statistics, self.finished)
    }
}

/// The digests of `COPIED`; none for format 1.
fn digests_in(Statistics { data, index, filter, format, .. }: &mut Statistics) -> Vec<&mut ComponentDigest> {
    match format {
        Format::V1 { .. } => Vec::new(),
        Format::V2 { summary, compression_info, .. } => vec![data, index, summary, filter, compression_info],
    }
}

/// Returns the format version and the statistics.
fn read_statistics(source: &SstableMeta, file: Bytes) -> Result<(u16, Statistics), DamageKind> {
    if crc32c::crc32c(&file) != source.statistics_crc {
        return Err(DamageKind::Checksum);
    }
    let seed = Seed::new(source.file, source.generation, Component::Statistics);
    let FileHeader::Ours { version: version @ 2.. } = seed.check_file_header(&file)? else {
        return Err(DamageKind::Unsupported);
    };
    let plain = open_run(&seed, FILE_HEADER_BYTES as u64, file.slice(FILE_HEADER_BYTES..))?;
    let mut statistics = Statistics::decode(version, &plain)?;
    let has_frames = digests_in(&mut statistics).iter().all(|digest| digest.bytes > FILE_HEADER_BYTES as u64);
    // The part that a merge has used up may have lost its tombstones.
    let is_whole = (statistics.first.token, statistics.last.token) == (source.first, source.last);
    if has_frames && is_whole && statistics.table == source.table {
        Ok((version, statistics))
    } else {
        Err(DamageKind::Contradiction)
    }
}

fn damaged(source: &SstableMeta, component: Component, block: u64, why: DamageKind) -> SstableError {
    SstableError::Damaged { file: source.file, component, block, tokens: source.tokens(), why }
}
