//! Inspects the files of a table that no manifest lists.

use super::{
    error::SstableError,
    frame::{FILE_HEADER_BYTES, FileHeader, Seed, open_run},
    limits::STATISTICS_BYTES_MAX,
    name::{Component, FileId},
    one_file::ComponentFiles,
    statistics::{SstableMeta, Statistics},
    text,
};
use bytes::Bytes;
use crc32c::crc32c;
use kula_disk::Disk;
use kula_types::Horizon;

/// The end of the names of files that are set aside.
pub const SET_ASIDE: &str = ".unreadable";

/// A table that no manifest lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unlisted {
    /// The generation in the file headers, or None if no file has a valid header.
    pub generation: Option<u64>,
    /// The entry that a manifest would have for the table, or None if the statistics are missing or damaged.
    pub meta: Option<SstableMeta>,
    /// Whether the table has data and was written to its end. An unfinished flush or merge leaves no such table, and a
    /// table that is being deleted loses its data first.
    pub is_finished: bool,
}

/// Reads the headers and the statistics of the table `file` in the directory `prefix`. Fails if a later version of Kula
/// wrote it.
pub fn unlisted(disk: &dyn Disk, prefix: &str, file: FileId) -> Result<Unlisted, SstableError> {
    let mut found = Unlisted { generation: None, meta: None, is_finished: false };
    let (mut has_data, mut is_format_1) = (false, false);
    let files = ComponentFiles::find(disk, prefix, file)?;
    for component in Component::FRAMED {
        let opened = match files.open(component) {
            Err(error) if error.is_not_found() => continue,
            opened => opened?,
        };
        has_data |= component == Component::Data;
        let wanted = if component == Component::Statistics { STATISTICS_BYTES_MAX } else { FILE_HEADER_BYTES as u64 };
        let mut bytes = vec![0; usize::try_from(opened.len()?.min(wanted)).unwrap_or(0)];
        match opened.read_exact_at(&mut bytes, 0) {
            Err(error) if error.is_unreadable() => continue,
            read => read?,
        }
        let Some((generation, header)) = header_of(&bytes, file, component) else { continue };
        let version = match header {
            FileHeader::Ours { version } => version,
            FileHeader::TooNew { version } => return Err(SstableError::TooNew { file, version }),
        };
        found.generation = Some(generation);
        is_format_1 |= version == 1;
        if component == Component::Statistics {
            found.meta = meta_of(bytes, file, generation, version);
        }
    }
    // Format 1 has no `TOC.txt`, and is no longer written.
    found.is_finished =
        has_data && (is_format_1 || files.is_one_file() || text::has_table_of_contents(disk, prefix, file)?);
    Ok(found)
}

/// The lowest horizon that has all data of an SSTable below it, read from its files that were set aside. None if they do not tell.
pub fn ceiling_of_set_aside(disk: &dyn Disk, prefix: &str, file: FileId) -> Option<Horizon> {
    let opened = ComponentFiles::find_with(disk, prefix, file, SET_ASIDE).ok()?.open(Component::Statistics).ok()?;
    let mut bytes = vec![0; usize::try_from(opened.len().ok()?.min(STATISTICS_BYTES_MAX)).ok()?];
    opened.read_exact_at(&mut bytes, 0).ok()?;
    let (generation, FileHeader::Ours { version }) = header_of(&bytes, file, Component::Statistics)? else {
        return None;
    };
    statistics_of(bytes, file, generation, version)?.contents()?.ceiling
}

/// The generation in a file's header and what else it says, if the header is valid.
fn header_of(bytes: &[u8], file: FileId, component: Component) -> Option<(u64, FileHeader)> {
    let header = bytes.get(..FILE_HEADER_BYTES)?;
    let generation = u64::from_le_bytes(*header.get(24..)?.first_chunk()?);
    let header = Seed::new(file, generation, component).check_file_header(header).ok()?;
    Some((generation, header))
}

fn statistics_of(statistics_file: Vec<u8>, file: FileId, generation: u64, version: u16) -> Option<Statistics> {
    let seed = Seed::new(file, generation, Component::Statistics);
    let frames = Bytes::from(statistics_file).slice(FILE_HEADER_BYTES..);
    Statistics::decode(version, &open_run(&seed, FILE_HEADER_BYTES as u64, frames).ok()?).ok()
}

fn meta_of(statistics_file: Vec<u8>, file: FileId, generation: u64, version: u16) -> Option<SstableMeta> {
    let (statistics_bytes, statistics_crc) = (statistics_file.len() as u64, crc32c(&statistics_file));
    let statistics = statistics_of(statistics_file, file, generation, version)?;
    Some(SstableMeta {
        file,
        generation,
        table: statistics.table,
        data_bytes: statistics.data.bytes,
        index_bytes: statistics.index.bytes,
        filter_bytes: statistics.filter.bytes,
        statistics_bytes,
        statistics_crc,
        first: statistics.first.token,
        last: statistics.last.token,
    })
}
