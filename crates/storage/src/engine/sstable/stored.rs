//! Reads an SSTable's bytes as they are stored, for a node that copies them. That node verifies the checksums.

use super::{
    error::{SstableError, TokenSpan},
    frame::Extent,
    name::Component,
    one_file::ComponentFiles,
    position::put_partition,
    reader::Sstable,
    walk::Walk,
};
use bytes::Bytes;
use kula_disk::{Disk, File};
use kula_types::Token;
use std::ops::Range;

/// The files that an open SSTable has closed again. They stay readable even if a merge deletes the SSTable.
#[derive(Debug)]
pub(in crate::engine) struct ClosedComponents(Vec<(Component, Box<dyn File>)>);

impl Sstable {
    /// The blocks of `Data.db` that may hold these tokens, which must overlap the table's.
    pub(in crate::engine) fn extent_of(&self, tokens: TokenSpan) -> Result<Range<u64>, SstableError> {
        let position_before = |token| {
            let mut position = Vec::new();
            put_partition(&mut position, token, &[]);
            position
        };
        let start = Walk::seek(self, &position_before(tokens.first.max(self.meta.first)), true)?.extent().offset;
        if tokens.last >= self.meta.last {
            return Ok(start..self.meta.data_bytes);
        }
        Ok(start..Walk::seek_below(self, &position_before(Token(tokens.last.0 + 1)), true)?.extent().end())
    }

    /// The further files that a whole copy needs; None if a merge has used up a part of the table, or a file is gone or damaged.
    pub(in crate::engine) fn open_for_copy(&self, disk: &dyn Disk, prefix: &str) -> Option<ClosedComponents> {
        if self.statistics.first.token != self.meta.first || self.filter_damage().is_some() {
            return None;
        }
        let files = ComponentFiles::find(disk, prefix, self.meta.file).ok()?;
        let closed = [Component::Summary, Component::Filter, Component::CompressionInfo, Component::Statistics];
        let opened = closed.into_iter().map(|component| Some((component, files.open_pooled(component).ok()?)));
        opened.collect::<Option<_>>().map(ClosedComponents)
    }

    /// Reads bytes of a component; None if that is neither open nor among `closed`, or is shorter.
    pub(in crate::engine) fn read_stored(
        &self,
        closed: Option<&ClosedComponents>,
        component: Component,
        extent: Range<u64>,
    ) -> Result<Option<Bytes>, SstableError> {
        let bytes = extent.end.saturating_sub(extent.start);
        if let Some(open) = [&self.data, &self.index].into_iter().find(|open| open.component == component) {
            let read = || open.raw(Extent { offset: extent.start, bytes }, open.tokens).map(Bytes::from);
            return (extent.start.max(extent.end) <= open.bytes).then(read).transpose();
        }
        let mut files = closed.iter().flat_map(|closed| &closed.0);
        let Some((_, file)) = files.find(|(of, _)| *of == component) else { return Ok(None) };
        let Some(bytes) = usize::try_from(bytes).ok().filter(|_| file.len().is_ok_and(|len| extent.end <= len)) else {
            return Ok(None);
        };
        let mut stored = vec![0; bytes];
        file.read_exact_at(&mut stored, extent.start)?;
        Ok(Some(stored.into()))
    }
}
