//! A read on its way to a thread that may wait for the device.

use crate::{
    RangePage, StorageError,
    engine::{
        ComparedRead, Comparison, Counted, HashTerms, HashedPage, Lacking, PageRead, PartRead, ReadPurge, SliceRead,
    },
};
use kula_actor::{MailboxError, Reply};
use kula_lattice::SlicePage;

pub enum WaitingRead {
    Copies { comparisons: Vec<Comparison>, reply: Reply<Vec<Lacking>> },
    Slice { read: SliceRead, reply: Reply<Result<SlicePage, StorageError>> },
    Range { read: PageRead, reply: Reply<Result<RangePage, StorageError>> },
    Compared { read: Box<ComparedRead>, reply: Reply<Result<Counted<RangePage>, StorageError>> },
    Hash { read: Box<ComparedRead>, terms: HashTerms, reply: Reply<Result<Counted<HashedPage>, StorageError>> },
    Search(Box<super::indexes::WaitingSearch>),
    Move(Box<super::moves::WaitingMove>),
}

impl WaitingRead {
    /// The same read, with sealed tombstones in its answer.
    pub(super) fn without_purge(self) -> WaitingRead {
        self.with_purge(|_| None)
    }

    /// The same read, with another choice of the tombstones that it leaves out.
    pub(super) fn with_purge(mut self, change: impl FnOnce(ReadPurge) -> Option<ReadPurge>) -> WaitingRead {
        let change = |purge: &mut Option<ReadPurge>| *purge = purge.take().and_then(change);
        match &mut self {
            WaitingRead::Slice { read, .. }
            | WaitingRead::Range { read: PageRead::Part(PartRead { read, .. }), .. } => change(&mut read.purge),
            WaitingRead::Range { read: PageRead::Whole(read), .. } => change(&mut read.purge),
            WaitingRead::Compared { .. }
            | WaitingRead::Hash { .. }
            | WaitingRead::Search { .. }
            | WaitingRead::Move(_)
            | WaitingRead::Copies { .. } => {}
        }
        self
    }

    /// The table of a read that cannot know the size of its rows beforehand.
    pub fn scanned_table(&self) -> Option<kula_types::TableId> {
        match self {
            WaitingRead::Range { read, .. } => Some(read.table()),
            WaitingRead::Compared { read, .. } | WaitingRead::Hash { read, .. } => Some(read.table()),
            WaitingRead::Copies { .. } | WaitingRead::Slice { .. } | WaitingRead::Search(_) | WaitingRead::Move(_) => {
                None
            }
        }
    }

    /// The same read; None if it was answered here, with `RangeRead::page_without_rows`.
    pub fn unless_without_rows(self) -> Option<WaitingRead> {
        let WaitingRead::Range { read: PageRead::Whole(read), reply } = self else { return Some(self) };
        let Some(page) = read.page_without_rows() else {
            return Some(WaitingRead::Range { read: PageRead::Whole(read), reply });
        };
        reply.send(Ok(page));
        None
    }

    /// Reads and answers. Returns the number of partitions in a page of them.
    pub fn run(self) -> Result<Option<usize>, StorageError> {
        match self {
            WaitingRead::Copies { comparisons, reply } => {
                reply.send(comparisons.into_iter().map(Comparison::finish).collect());
                Ok(None)
            }
            WaitingRead::Slice { read, reply } => {
                let found = read.run();
                let ended = found.as_ref().map(|_| None).map_err(Clone::clone);
                reply.send(found);
                ended
            }
            WaitingRead::Range { read, reply } => {
                let page = read.run();
                let ended = page.as_ref().map(|page| Some(page.rows.len())).map_err(Clone::clone);
                reply.send(page);
                ended
            }
            WaitingRead::Compared { read, reply } => answer(read.run(), reply, |page| page.rows.len()),
            WaitingRead::Hash { read, terms, reply } => answer(read.hash(terms), reply, |page| page.partitions.len()),
            WaitingRead::Search(search) => search.run(),
            WaitingRead::Move(waiting) => waiting.run().map(|()| None),
        }
    }

    /// Answers a read that no thread took.
    pub fn refuse(self, error: &MailboxError) {
        match self {
            WaitingRead::Copies { .. } | WaitingRead::Move(_) => {}
            WaitingRead::Slice { reply, .. } => reply.send(Err(error.into())),
            WaitingRead::Search(search) => search.refuse(error.into()),
            WaitingRead::Range { reply, .. } => reply.send(Err(error.into())),
            WaitingRead::Compared { reply, .. } => reply.send(Err(error.into())),
            WaitingRead::Hash { reply, .. } => reply.send(Err(error.into())),
        }
    }
}

fn answer<T: Send + 'static>(
    read: Result<Counted<T>, StorageError>,
    reply: Reply<Result<Counted<T>, StorageError>>,
    partitions: impl FnOnce(&T) -> usize,
) -> Result<Option<usize>, StorageError> {
    let ended = read.as_ref().map(|page| Some(partitions(&page.answer))).map_err(Clone::clone);
    reply.send(read);
    ended
}
