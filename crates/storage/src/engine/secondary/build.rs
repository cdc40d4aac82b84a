//! Builds all indexes of an SSTable in one pass over its blocks. Segments bound the memory, whatever the SSTable's size.

use super::{
    IndexError,
    file::{DataBlockStart, Directory, IndexFile, IndexWriter, PAGE_BLOCKS, Page, Segment, count},
    fingerprints::FingerprintsBuilder,
    terms::TermsBuilder,
    vectors::VectorsBuilder,
};
use crate::{
    engine::{
        compaction::Piece,
        layout,
        sstable::{EntryBlock, Sstable},
    },
    limits,
};
use bytes::BufMut;
use kula_disk::Disk;
use kula_index::{Form, Secondary, fingerprint};
use std::ops::ControlFlow;

/// As for `Job::run`.
pub(super) type Pace<'a> = &'a mut dyn FnMut(usize) -> ControlFlow<()>;

/// Writes the index file of an SSTable in `directory`. After an error the earlier file, if any, is unchanged.
pub(in crate::engine) fn build(
    disk: &dyn Disk,
    directory: &str,
    sstable: &Sstable,
    indexes: &[Secondary],
    pace: Pace,
) -> Result<IndexFile, IndexError> {
    let file = sstable.meta().file;
    let built = IndexWriter::create(disk, directory, file).and_then(|writer| {
        let mut builder = Builder::new(writer, indexes);
        sstable.for_each_block(|block| match pace(block.plain_bytes()) {
            ControlFlow::Continue(()) => builder.add(&block),
            ControlFlow::Break(()) => Err(IndexError::Stopped),
        })?;
        builder.finish()
    });
    built.inspect_err(|_| IndexWriter::abandon(disk, directory, file))
}

/// Writes the index file of a merge's new SSTable, before that is live. After a failure an `IndexJob` tries again.
///
/// A stop does not end this, because the next start takes the finished piece back, and would refuse searches until it is indexed.
pub(in crate::engine) fn build_for_piece(disk: &dyn Disk, piece: &Piece, indexes: &[Secondary], pace: Pace) {
    let directory = layout::shard_dir(piece.shard);
    if let Some(meta) = piece.added.filter(|_| !indexes.is_empty())
        && let Ok(sstable) = Sstable::open(disk, &directory, &meta)
    {
        drop(build(disk, &directory, &sstable, indexes, &mut |bytes| {
            _ = pace(bytes);
            ControlFlow::Continue(())
        }));
    }
}

struct Builder<'a> {
    writer: IndexWriter<'a>,
    indexes: Vec<OpenIndex<'a>>,
    prints: Option<FingerprintsBuilder>,
    pages: Vec<Page>,
    /// The start and the bytes of the locator's open page.
    page: Option<(DataBlockStart, Vec<u8>)>,
    /// Number of the next entry.
    entry: u32,
    scratch: Vec<u8>,
}

struct OpenIndex<'a> {
    index: &'a Secondary,
    open: OpenSegment,
    segments: Vec<Segment>,
}

enum OpenSegment {
    Terms(TermsBuilder),
    Vectors(VectorsBuilder),
}

impl OpenIndex<'_> {
    /// `share` is the number of indexes that divide the memory of the build.
    fn is_full(&self, share: usize) -> bool {
        match &self.open {
            OpenSegment::Terms(terms) => terms.bytes() >= limits::INDEX_BUILD_BYTES / share,
            OpenSegment::Vectors(vectors) => vectors.is_full(limits::INDEX_BUILD_BYTES / share),
        }
    }

    fn end_segment(&mut self, writer: &mut IndexWriter) -> Result<(), IndexError> {
        self.segments.extend(match &mut self.open {
            OpenSegment::Terms(terms) => terms.finish(writer)?,
            OpenSegment::Vectors(vectors) => vectors.finish(writer)?,
        });
        Ok(())
    }
}

impl<'a> Builder<'a> {
    fn new(writer: IndexWriter<'a>, indexes: &'a [Secondary]) -> Self {
        let open = |index: &'a Secondary| {
            let open = match index.form() {
                None => OpenSegment::Terms(TermsBuilder::of_view()),
                Some(Form::Terms(_)) => OpenSegment::Terms(TermsBuilder::default()),
                Some(Form::Vectors(_)) => OpenSegment::Vectors(VectorsBuilder::new(index)),
            };
            OpenIndex { index, open, segments: Vec::new() }
        };
        let prints = indexes.contains(&Secondary::Fingerprints).then(FingerprintsBuilder::default);
        let indexes = indexes.iter().filter(|it| **it != Secondary::Fingerprints).map(open).collect();
        Builder { writer, indexes, prints, pages: Vec::new(), page: None, entry: 0, scratch: Vec::new() }
    }

    fn add(&mut self, block: &EntryBlock) -> Result<(), IndexError> {
        let (stored, first) = (block.stored(), self.entry);
        let with_statics = self.indexes.iter().any(|open| open.index.needs_statics());
        block.for_each(with_statics, |token, entry| {
            self.prints.iter_mut().for_each(|prints| prints.add(fingerprint(token, entry.row)));
            for OpenIndex { index, open, .. } in &mut self.indexes {
                index.extract(entry, &mut self.scratch, |bytes| match open {
                    OpenSegment::Terms(terms) => terms.add(bytes, self.entry),
                    OpenSegment::Vectors(vectors) => vectors.add(bytes, self.entry),
                });
            }
            self.entry = count(self.entry as usize + 1);
        })?;
        let share = self.indexes.len();
        for index in self.indexes.iter_mut().filter(|index| index.is_full(share)) {
            index.end_segment(&mut self.writer)?;
        }
        self.prints.iter_mut().try_for_each(|prints| prints.write(&mut self.writer, false))?;
        let (_, page) =
            self.page.get_or_insert_with(|| (DataBlockStart { offset: stored.start, entry: first }, Vec::new()));
        page.put_u32_le(
            u32::try_from(stored.end - stored.start).unwrap_or_else(|_| unreachable!("entries are bounded")),
        );
        page.put_u32_le(self.entry - first);
        if page.len() >= 8 * PAGE_BLOCKS { self.end_page() } else { Ok(()) }
    }

    fn end_page(&mut self) -> Result<(), IndexError> {
        if let Some((first, page)) = self.page.take() {
            self.pages.push(Page { at: self.writer.block(&[&page])?, first });
        }
        Ok(())
    }

    fn finish(mut self) -> Result<IndexFile, IndexError> {
        self.end_page()?;
        self.indexes.iter_mut().try_for_each(|index| index.end_segment(&mut self.writer))?;
        self.prints.iter_mut().try_for_each(|prints| prints.write(&mut self.writer, true))?;
        let indexes = self.indexes.into_iter().map(|open| (open.index.id(), open.segments));
        let indexes =
            indexes.chain(self.prints.map(|prints| (Secondary::Fingerprints.id(), prints.segments))).collect();
        self.writer.finish(&Directory { pages: self.pages, indexes })
    }
}
