//! A search of one index in one shard. Like a `RangeRead` it owns what it needs, and runs on any thread.

use super::{
    IndexError, IndexFile, MemoryIndexes, StaleEntries,
    admission::{Admission, Offered},
    checks::scope_of,
    file::{Located, Segment},
    fingerprints::Listing,
    memory::{self, Run},
    rounds::Found,
    stale::Origin,
    terms, views,
};
use crate::{StorageError, engine::sstable::Sstable, limits};
use kula_fault::{Mutant, planted};
use kula_index::{
    CandidatePage, Form, IndexId, IndexQuery, Leading, Nearest, Order, Place, Probe, RowList, Secondary, Sought,
    TermRange,
};
use kula_types::{DecoratedKey, TableId, Token};
use std::{collections::VecDeque, iter::Peekable, ops::Range, sync::Arc};

/// The part of a table that a search covers, and the size of its page.
#[derive(Clone, Debug)]
pub struct SearchSpan {
    pub table: TableId,
    /// The key of a `Place`. A search for vectors or of a view takes only its token, which is included.
    pub after: DecoratedKey,
    pub through: Token,
    pub count_max: usize,
}

pub struct IndexRead {
    shard: u16,
    index: IndexId,
    pub(super) span: SearchSpan,
    goal: Goal,
    pub(super) admission: Admission,
    stale: StaleEntries,
    /// Whether the index's codes choose the vectors that are scored.
    pub(in crate::engine) is_approximate: bool,
    /// The account that the candidates are charged to; `None` if the engine runs outside a node.
    pub(in crate::engine) memory: Option<Arc<super::CandidateMemory>>,
    /// The answer of the memtables' open runs.
    pub(super) in_open_runs: Vec<DecoratedKey>,
    pub(super) full_runs: Vec<Arc<Run>>,
    /// Each has the index.
    sstables: Vec<Arc<Sstable>>,
    /// Tells whether the request's deadline has passed, after which nobody waits for the search.
    pub is_late: Box<dyn Fn() -> bool + Send>,
}

enum Goal {
    Terms(Vec<TermRange>),
    Vectors(Probe),
    List(Listing),
    /// The first terms of a view in this order. The ranges are in that order too.
    View(Vec<TermRange>, Order),
}

impl IndexRead {
    /// Searches the memtables' open runs. A search that does not fit the index finds nothing.
    pub(in crate::engine) fn begin(
        (shard, index): (u16, &Secondary),
        query: IndexQuery,
        mut span: SearchSpan,
        memtables: [&MemoryIndexes; 2],
        sstables: Vec<Arc<Sstable>>,
        stale: StaleEntries,
    ) -> IndexRead {
        span.count_max = query.sought.bounded(span.count_max);
        let known = stale.known(&scope_of(index, &query.sought), query.now);
        let admission = Admission::new(span.after.token..=span.through, query.among, known);
        let id = index.id();
        let goal = match (query.sought, index.form()) {
            (Sought::Terms(ranges), Some(Form::Terms(_))) => Some(Goal::Terms(ranges)),
            (Sought::View { mut ranges, mut order }, None) => {
                if planted(Mutant::ViewAlwaysAscends) {
                    order = Order::Ascending;
                }
                if order == Order::Descending {
                    ranges.reverse();
                }
                Some(Goal::View(ranges, order))
            }
            (Sought::Terms(ranges), None) => Some(Goal::View(ranges, Order::Ascending)),
            (Sought::Nearest(vector), Some(Form::Vectors(similarity))) => {
                let probe = Probe::new(similarity, &vector);
                probe.filter(|probe| Some(probe.bytes()) == index.vector_bytes()).map(Goal::Vectors)
            }
            (Sought::Fingerprints(ranges), Some(Form::Terms(_))) => Some(Goal::List(Listing::Terms(ranges))),
            (Sought::Fingerprints(ranges), Some(Form::Vectors(_))) => Some(Goal::List(Listing::Places(ranges))),
            (Sought::Terms(_), Some(Form::Vectors(_)))
            | (Sought::Fingerprints(_), None)
            | (Sought::View { .. }, Some(_))
            | (Sought::Nearest(_), Some(Form::Terms(_)) | None) => None,
        };
        let goal = goal.unwrap_or(Goal::Terms(Vec::new()));
        let in_memory = || memtables.into_iter().filter_map(|it| it.get(span.table, id));
        let open = in_memory().map(|it| &it.open);
        let in_open_runs = match &goal {
            Goal::Terms(ranges) => memory::first(open, ranges, (&span.after, &admission), span.count_max),
            Goal::List(listing) => {
                let mut list = RowList::new(span.count_max);
                open.for_each(|run| run.list(listing, &admission, &mut list));
                vec![list.into_key(span.through)]
            }
            Goal::Vectors(probe) => {
                let mut nearest = Nearest::new(span.count_max);
                open.for_each(|run| run.rank(probe, &admission, &mut nearest));
                nearest.into_keys()
            }
            Goal::View(ranges, order) => {
                let mut leading = Leading::new(span.count_max, *order);
                open.for_each(|run| ranges.iter().for_each(|range| run.lead(range, &admission, &mut leading)));
                leading.into_keys()
            }
        };
        let full_runs = in_memory().flat_map(|it| &it.full).cloned().collect();
        let (is_approximate, is_late) = (false, Box::new(|| false));
        IndexRead {
            shard,
            index: id,
            span,
            goal,
            admission,
            stale,
            is_approximate,
            memory: None,
            in_open_runs,
            full_runs,
            sstables,
            is_late,
        }
    }

    /// Whether `begin` has done all the work.
    pub fn is_quick(&self) -> bool {
        self.sstables.is_empty() && self.full_runs.is_empty()
    }

    /// Whether `run` reads the whole index, or all its codes.
    pub fn is_linear(&self) -> bool {
        matches!(self.goal, Goal::Vectors(_) | Goal::List(_))
    }

    /// Finds the candidates. May wait for the device.
    pub fn run(self) -> Result<CandidatePage, StorageError> {
        Ok(self.find()?.page)
    }

    pub(super) fn find(self) -> Result<Found, StorageError> {
        self.check_time()?;
        let (keys, has_more) = match &self.goal {
            Goal::Terms(ranges) => self.first(ranges)?,
            Goal::Vectors(probe) => (self.nearest(probe)?, false),
            Goal::List(listing) => (vec![self.list(listing)?], false),
            Goal::View(ranges, order) => (self.leading(ranges, *order)?, false),
        };
        // A search for vectors or of a view that stopped early has only some of the best.
        self.check_time()?;
        let resume = keys.last().filter(|_| has_more).cloned();
        Ok(Found { page: CandidatePage::new(keys, resume), offered: self.admission.into_offered(), stale: self.stale })
    }

    pub(super) fn check_time(&self) -> Result<(), StorageError> {
        let late = || kula_types::Overload { what: "storage/reader".into(), load: kula_types::Load::Late };
        if (self.is_late)() { Err(StorageError::Overloaded(late())) } else { Ok(()) }
    }

    pub(super) fn sources(&self) -> impl Iterator<Item = Source<'_>> {
        let mut sstables = self.sstables.iter();
        if planted(Mutant::SearchSkipsSstable) {
            sstables.next();
        }
        sstables.filter_map(|sstable| {
            let file = sstable.secondary.as_deref()?;
            Some(Source { sstable, file, segments: file.segments(self.index)? })
        })
    }

    pub(super) fn failed(&self, source: Source, error: IndexError) -> StorageError {
        match error {
            IndexError::Data(error) => StorageError::of_sstable(self.shard, self.span.table, error),
            error => error.of_file(source.sstable.meta().file),
        }
    }

    /// The first candidates of all sources, and whether more may follow.
    fn first(&self, ranges: &[TermRange]) -> Result<(Vec<DecoratedKey>, bool), StorageError> {
        let SearchSpan { after, count_max, .. } = &self.span;
        let in_full_runs =
            memory::first(self.full_runs.iter().map(|run| &**run), ranges, (after, &self.admission), *count_max);
        let mut lists: Vec<(VecDeque<DecoratedKey>, Option<Matches>)> =
            vec![(self.in_open_runs.clone().into(), None), (in_full_runs.into(), None)];
        let mut unopened = Vec::from_iter(self.sources());
        unopened.sort_by_key(|source| std::cmp::Reverse(source.sstable.meta().first));
        let (mut keys, mut bytes) = (Vec::new(), 0);
        while keys.len() < self.span.count_max && bytes < limits::RANGE_BYTES_MAX {
            for (ready, matches) in &mut lists {
                if let Some(matches) = matches {
                    matches.fill(ready, &self.admission).map_err(|error| self.failed(matches.source, error))?;
                }
            }
            lists.retain(|(ready, _)| !ready.is_empty());
            let least = lists.iter().filter_map(|(ready, _)| ready.front()).min().cloned();
            // A page that fills early in a long span leaves the SSTables of later tokens unread.
            let is_due =
                |next: &mut Source| least.as_ref().is_none_or(|least| next.sstable.meta().first <= least.token);
            if let Some(source) = unopened.pop_if(is_due) {
                lists.push((VecDeque::new(), Some(Matches::new(source, ranges, &self.span))));
                continue;
            }
            let Some(least) = least else {
                return Ok((keys, false));
            };
            lists.iter_mut().for_each(|(ready, _)| drop(ready.pop_front_if(|key| *key == least)));
            bytes += least.key.as_bytes().len();
            keys.push(least);
        }
        Ok((keys, true))
    }

    fn leading(&self, ranges: &[TermRange], order: Order) -> Result<Vec<DecoratedKey>, StorageError> {
        let (mut leading, SearchSpan { after, through, .. }) = (Leading::new(self.span.count_max, order), &self.span);
        self.in_open_runs.iter().for_each(|key| leading.add(key.key.as_bytes()));
        for range in ranges {
            // The newest runs often have the greatest terms, and leave less of the others to read.
            let mut runs = self.full_runs.iter();
            while let Some(run) = if leading.is_reverse() { runs.next_back() } else { runs.next() } {
                run.lead(range, &self.admission, &mut leading);
            }
            for source @ Source { sstable, file, segments } in self.sources() {
                // A merge may have used up the SSTable's first tokens.
                let tokens = after.token.max(sstable.meta().first)..=*through;
                let lead = |segment| {
                    views::lead(
                        (sstable, file),
                        segment,
                        (range, &tokens),
                        &self.admission,
                        &mut leading,
                        &self.is_late,
                    )
                };
                segments.iter().try_for_each(lead).map_err(|error| self.failed(source, error))?;
            }
        }
        Ok(leading.into_keys())
    }
}

/// The index of one SSTable.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub sstable: &'a Sstable,
    pub file: &'a IndexFile,
    pub segments: &'a [Segment],
}

impl Source<'_> {
    pub(super) fn block_of(self, entry: u32) -> Result<Located, IndexError> {
        let block = self.file.locate(self.sstable, |start| start.entry <= entry)?;
        if block.entries.contains(&entry) { Ok(block) } else { Err(IndexError::Damaged) }
    }

    /// The first block that may have an entry at or after a place.
    pub(super) fn block_at(self, token: Token, place: &Place) -> Result<Located, IndexError> {
        let offset = self.sstable.block_offset(token, place)?;
        self.file.locate(self.sstable, |start| start.offset <= offset)
    }

    /// Visits the keys of a block's entries whose numbers `is_wanted`.
    pub(super) fn keys(
        self,
        block: &Located,
        mut is_wanted: impl FnMut(u32) -> bool,
        mut visit: impl FnMut(u32, DecoratedKey),
    ) -> Result<(), IndexError> {
        let mut numbers = block.entries.clone();
        Ok(self.sstable.entry_block(block.stored.clone())?.for_each(false, |token, entry| {
            if let Some(number) = numbers.next().filter(|number| is_wanted(*number)) {
                visit(number, memory::key_of((token, entry.key, entry.row)));
            }
        })?)
    }

    /// The numbers of the entries with these tokens, without those that a merge has used up.
    pub(super) fn entries_between(self, first: Token, last: Token) -> Result<Range<u32>, IndexError> {
        let entries_below = |token: Token| -> Result<u32, IndexError> {
            let block = self.block_at(token, &Place::Token)?;
            let mut below = block.entries.start;
            self.sstable.entry_block(block.stored)?.for_each(false, |own, _| below += u32::from(own < token))?;
            Ok(below)
        };
        let (meta, first) = (self.sstable.meta(), first.max(self.sstable.meta().first));
        let start = if first > self.sstable.statistics().first.token { entries_below(first)? } else { 0 };
        Ok(start..if last < meta.last { entries_below(Token(last.0 + 1))? } else { u32::MAX })
    }
}

/// The candidates of one SSTable in order. Their keys are looked up block by block, as far as the page needs them.
struct Matches<'a> {
    source: Source<'a>,
    ranges: &'a [TermRange],
    span: &'a SearchSpan,
    /// The segments that are left; None before the search has begun.
    segments: Option<&'a [Segment]>,
    /// No entry before this one is a candidate.
    first_entry: u32,
    entries: Peekable<roaring::bitmap::IntoIter>,
    /// The segment that has `entries`.
    open: Option<&'a Segment>,
}

impl<'a> Matches<'a> {
    fn new(source: Source<'a>, ranges: &'a [TermRange], span: &'a SearchSpan) -> Self {
        let entries = roaring::RoaringBitmap::new().into_iter().peekable();
        Matches { source, ranges, span, segments: None, first_entry: 0, entries, open: None }
    }

    /// The segments that may have entries of the span.
    fn begin(&mut self) -> Result<&'a [Segment], IndexError> {
        let (source, SearchSpan { after, through, .. }) = (self.source, self.span);
        let (meta, used_up) = (source.sstable.meta(), DecoratedKey::before(source.sstable.meta().first));
        let after = after.max(&used_up);
        if *after > DecoratedKey::before(source.sstable.statistics().first.token) {
            self.first_entry = source.block_at(after.token, &Place::of(after).unwrap_or(Place::Token))?.entries.start;
        }
        let end = if *through < meta.last {
            source.block_at(Token(through.0 + 1), &Place::Token)?.entries.end
        } else {
            u32::MAX
        };
        let begun = &source.segments[..source.segments.partition_point(|segment| segment.entries.start < end)];
        Ok(&begun[begun.partition_point(|segment| segment.entries.end <= self.first_entry)..])
    }

    /// Adds the next candidates to an empty list, unless there are none.
    fn fill(&mut self, ready: &mut VecDeque<DecoratedKey>, admission: &Admission) -> Result<(), IndexError> {
        let (source, span) = (self.source, self.span);
        while ready.is_empty() {
            let Some((next, segment)) = self.entries.peek().copied().zip(self.open) else {
                let segments = self.segments.map_or_else(|| self.begin(), Ok)?;
                let Some((segment, rest)) = segments.split_first() else { return Ok(()) };
                let mut entries = terms::matches((source.sstable, source.file), segment, self.ranges)?;
                entries.remove_range(..self.first_entry);
                entries -= admission.stale(&segment.id);
                if admission.among.is_some() {
                    let mut gate = admission.gate(source, segment, segment.entries.clone());
                    entries = entries.into_iter().filter(|entry| gate.admits(*entry)).collect();
                    gate.close()?;
                }
                self.open = Some(segment);
                (self.entries, self.segments) = (entries.into_iter().peekable(), Some(rest));
                continue;
            };
            let (is_wanted, mut is_beyond) = (|number| self.entries.next_if_eq(&number).is_some(), false);
            source.keys(&source.block_of(next)?, is_wanted, |number, key| {
                is_beyond = key.token > span.through;
                // The first block may begin with tokens that a merge has used up, and that the page has passed.
                let is_live = key.token >= source.sstable.meta().first;
                if is_live && !is_beyond && key > span.after {
                    let origin = Origin::new(&segment.id, number);
                    admission.note(Offered { key: key.key.0.clone(), score: None, origin }, |_| true);
                    ready.push_back(key);
                }
            })?;
            if self.entries.peek() == Some(&next) {
                return Err(IndexError::Damaged);
            }
            if is_beyond {
                *self = Matches { segments: Some(&[]), ..Matches::new(source, self.ranges, span) };
            }
        }
        Ok(())
    }
}
