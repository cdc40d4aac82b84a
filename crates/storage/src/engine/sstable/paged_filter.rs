//! A filter that has no room in memory, and is read in pages through the block cache.
//!
//! On disk one checksum covers a part of 300 kB, which is too much to read for one key. So the first lookup that may wait
//! reads the whole filter once, and keeps a checksum for each page: a thousandth of the filter's size.

use super::{
    cache::CacheShare,
    component::ComponentReader,
    error::SstableError,
    filter::{Filter, Part, Shape, hash},
    frame::Extent,
    limits::FILTER_PAGE_BYTES,
    name::{Component, FileId},
};
use bytes::Bytes;
use crc32c::crc32c;
use kula_types::{DecoratedKey, Token};
use std::sync::{Mutex, OnceLock, PoisonError};

const PAGE_BYTES: u64 = FILTER_PAGE_BYTES as u64;

#[derive(Debug)]
pub(super) struct PagedFilter {
    file: ComponentReader,
    id: FileId,
    /// The last token of the SSTable, at which the filter must end.
    last: Token,
    /// The parts; None if the filter is damaged.
    directory: OnceLock<Option<Directory>>,
    /// The lock of the thread that reads the directory, so that others wait and do not read it too.
    loading: Mutex<()>,
}

#[derive(Debug)]
struct Directory {
    /// Each part with its last token; None stands for one that lets every key pass.
    parts: Vec<(Token, Option<Pages>)>,
    _memory: CacheShare,
}

/// The fingerprints of one part in the file.
#[derive(Debug)]
struct Pages {
    shape: Shape,
    extent: Extent,
    checksums: Box<[u32]>,
}

/// Reads a whole filter. Also returns the file's bytes after its header, of which the fingerprints are slices.
pub(super) fn read_filter(file: &ComponentReader, last: Token) -> Result<(Filter, Bytes), SstableError> {
    let body = file.body();
    let stored = Bytes::from(file.raw(body, file.tokens)?);
    let mut filter = Filter::default();
    for part in file.runs(body.offset, stored.clone()) {
        part.and_then(|part| filter.push(&part)).map_err(|why| file.damaged(body.offset, file.tokens, why))?;
    }
    if filter.last() != Some(last) {
        return Err(file.damaged(body.offset, file.tokens, super::DamageKind::Contradiction));
    }
    Ok((filter, stored))
}

impl PagedFilter {
    pub fn new(file: ComponentReader, id: FileId, last: Token) -> PagedFilter {
        PagedFilter { file, id, last, directory: OnceLock::new(), loading: Mutex::default() }
    }

    /// False only if the SSTable lacks the key. A filter that cannot be read lets every key pass.
    ///
    /// # Errors
    /// `WouldWait`, and only without `may_wait`.
    pub fn may_contain(&self, key: &DecoratedKey, share: &CacheShare, may_wait: bool) -> Result<bool, SstableError> {
        match self.look_up(key, share, may_wait) {
            Err(SstableError::WouldWait) => Err(SstableError::WouldWait),
            found => Ok(found.unwrap_or(true)),
        }
    }

    fn look_up(&self, key: &DecoratedKey, share: &CacheShare, may_wait: bool) -> Result<bool, SstableError> {
        let Some(Directory { parts, .. }) = self.directory(share, may_wait)? else { return Ok(true) };
        let pages = match parts.get(parts.partition_point(|(last, _)| *last < key.token)) {
            Some((_, Some(pages))) => pages,
            other => return Ok(other.is_some()),
        };
        let (mut fingerprint, places) = pages.shape.places(hash(key.key.as_bytes()));
        // The pages from the first missing one to the last that is needed, which one read of the disk fetches.
        let mut fetched: Option<(u64, Bytes)> = None;
        for place in places {
            let number = place / PAGE_BYTES;
            let extent = pages.extent_of(number, number);
            let cached = (self.id, Component::Filter, extent.offset);
            let page = match share.cache.get(&cached) {
                Some(page) => page,
                None => {
                    let (first, stored) = match fetched.take() {
                        Some(fetched) => fetched,
                        None => {
                            let wanted = pages.extent_of(number, places[2] / PAGE_BYTES);
                            (number, self.file.stored(wanted, self.file.tokens, may_wait)?)
                        }
                    };
                    let page = stored.chunks(FILTER_PAGE_BYTES).nth(index(number - first)).map(Bytes::copy_from_slice);
                    let Some(page) = page.filter(|page| pages.checksums.get(index(number)) == Some(&crc32c(page)))
                    else {
                        return Ok(true);
                    };
                    share.insert(cached, page.clone());
                    fetched = Some((first, stored));
                    page
                }
            };
            fingerprint ^= page.get(index(place % PAGE_BYTES)).copied().unwrap_or(0);
        }
        Ok(fingerprint == 0)
    }

    fn directory(&self, share: &CacheShare, may_wait: bool) -> Result<&Option<Directory>, SstableError> {
        if let Some(known) = self.directory.get() {
            return Ok(known);
        }
        if !may_wait {
            return Err(SstableError::WouldWait);
        }
        let _only_one = self.loading.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = self.directory.get() {
            return Ok(known);
        }
        let directory = match read_filter(&self.file, self.last) {
            Ok((filter, stored)) => Some(self.directory_of(&filter, &stored, share)),
            Err(error) if error.is_damage() => None,
            // The next lookup tries again, as after a lack of descriptors.
            Err(error) => return Err(error),
        };
        Ok(self.directory.get_or_init(|| directory))
    }

    fn directory_of(&self, filter: &Filter, stored: &Bytes, share: &CacheShare) -> Directory {
        let pages = |part: &Part| {
            // A part of several frames is a copy, and has no single place in the file. No writer makes one.
            let fuse = part.fuse.as_ref().filter(|it| stored.as_ptr_range().contains(&it.fingerprints.as_ptr()))?;
            let within = fuse.fingerprints.as_ptr().addr() - stored.as_ptr().addr();
            let extent =
                Extent { offset: self.file.body().offset + within as u64, bytes: fuse.fingerprints.len() as u64 };
            Some(Pages {
                shape: fuse.shape,
                extent,
                checksums: fuse.fingerprints.chunks(FILTER_PAGE_BYTES).map(crc32c).collect(),
            })
        };
        let parts = Vec::from_iter(filter.parts.iter().map(|part| (part.last, pages(part))));
        let checksums = parts.iter().flat_map(|(_, pages)| pages).map(|pages| size_of_val(&*pages.checksums));
        let bytes = size_of_val(&parts[..]) + checksums.sum::<usize>();
        Directory { parts, _memory: share.cache.share_directory(self.id, bytes) }
    }
}

impl Pages {
    fn extent_of(&self, first: u64, last: u64) -> Extent {
        let (start, end) = (first * PAGE_BYTES, ((last + 1) * PAGE_BYTES).min(self.extent.bytes));
        Extent { offset: self.extent.offset + start, bytes: end.saturating_sub(start) }
    }
}

fn index(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
