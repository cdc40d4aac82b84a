//! The search of one shard for the nearest vectors (`docs/mechanism/indexes.md`).
//!
//! An exact search scores every vector. An approximate one bounds every score by its code, and scores the vectors in the
//! order of these bounds. Either way a candidate is reported with its true score.

use super::{
    IndexError, IndexRead,
    file::Segment,
    memory::Run,
    search::Source,
    vectors::{self, Coded},
};
use crate::StorageError;
use kula_index::{
    Nearest, Probe, Score,
    codes::Estimator,
    limits::{RESCORED_MAX, RESCORED_PER_CANDIDATE},
};
use kula_types::{DecoratedKey, Token};
use std::{
    cmp::Reverse,
    collections::{BTreeSet, BinaryHeap},
    ops::{Range, RangeInclusive},
};

/// Factor by which a search looks further if its shortlist had too few different rows.
const DEEPENING: usize = 8;

/// The items with the greatest scores.
struct Best<T> {
    count_max: usize,
    heap: BinaryHeap<Reverse<(Score, T)>>,
}

impl<T: Ord> Best<T> {
    fn new(count_max: usize) -> Self {
        Best { count_max, heap: BinaryHeap::new() }
    }

    /// The score that an item must exceed; None while there is room.
    fn floor(&self) -> Option<Score> {
        self.heap.peek().filter(|_| self.heap.len() >= self.count_max).map(|worst| worst.0.0)
    }

    /// Offers the items with these scores. `item` names the one at a position, unless it is to be left out.
    fn offer(&mut self, scores: &[Score], item: impl Fn(usize) -> Option<T>) {
        let mut floor = self.floor();
        for (position, score) in scores.iter().enumerate() {
            if Some(*score) > floor
                && let Some(item) = item(position)
            {
                if floor.is_some() {
                    self.heap.pop();
                }
                self.heap.push(Reverse((*score, item)));
                floor = self.floor();
            }
        }
    }

    fn into_ranking(self) -> impl Iterator<Item = (Score, T)> {
        self.heap.into_sorted_vec().into_iter().map(|Reverse(pair)| pair)
    }
}

/// An entry of an SSTable with its true score. Its key is not known yet.
struct Scored<'a> {
    score: Score,
    source: Source<'a>,
    entry: u32,
}

/// Vectors that share a block of codes.
#[derive(Clone, Copy)]
enum Block<'a> {
    Run(&'a Run),
    Segment(Source<'a>, Coded),
}

/// A vector on the shortlist.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Listed {
    /// Position among the search's blocks.
    block: usize,
    position: usize,
    /// The number of the entry in its SSTable; 0 in a memtable.
    entry: u32,
}

impl IndexRead {
    pub(super) fn nearest(&self, probe: &Probe) -> Result<Vec<DecoratedKey>, StorageError> {
        if !self.is_approximate {
            return Ok(self.score_all(probe)?.into_keys());
        }
        let mut depth = RESCORED_MAX + RESCORED_PER_CANDIDATE * self.span.count_max;
        loop {
            let (blocks, shortlist) = self.shortlist(probe, depth)?;
            let is_cut = shortlist.floor().is_some();
            let nearest = self.rescore(probe, &blocks, shortlist)?;
            // A short answer says that there are no more rows, so copies of a few rows must not crowd the others out.
            if nearest.is_full() || !is_cut {
                return Ok(nearest.into_keys());
            }
            depth *= DEEPENING;
        }
    }

    fn tokens(&self) -> RangeInclusive<Token> {
        self.span.after.token..=self.span.through
    }

    fn of_open_runs(&self) -> Nearest {
        let mut nearest = Nearest::new(self.span.count_max);
        self.in_open_runs.iter().for_each(|key| nearest.add_key(key.clone()));
        nearest
    }

    /// Visits the segments that may have entries of the span, with the numbers of those entries.
    fn for_each_segment<'a>(
        &'a self,
        source: Source<'a>,
        mut visit: impl FnMut(&'a Segment, &Range<u32>) -> Result<(), IndexError>,
    ) -> Result<(), StorageError> {
        let failed = |error| self.failed(source, error);
        let entries = source.entries_between(self.span.after.token, self.span.through).map_err(failed)?;
        let mut own =
            source.segments.iter().filter(|it| it.entries.start < entries.end && entries.start < it.entries.end);
        own.try_for_each(|segment| {
            self.check_time()?;
            visit(segment, &entries).map_err(failed)
        })
    }

    fn score_all(&self, probe: &Probe) -> Result<Nearest, StorageError> {
        let (mut nearest, mut scored, mut buffer) = (self.of_open_runs(), Vec::new(), Vec::new());
        self.full_runs.iter().for_each(|run| run.rank(probe, &self.tokens(), &mut nearest));
        for source in self.sources() {
            // Only within one SSTable are all entries different rows.
            let mut best = Best::new(self.span.count_max);
            self.for_each_segment(source, |segment, entries| {
                vectors::for_each(
                    (source.sstable, source.file),
                    (segment, probe.bytes()),
                    &mut buffer,
                    |entry, vector| {
                        if entries.contains(&entry) {
                            best.offer(&[probe.score(vector)], |_| Some(entry));
                        }
                    },
                )
            })?;
            scored.extend(best.into_ranking().map(|(score, entry)| Scored { score, source, entry }));
        }
        self.with_keys(scored, nearest)
    }

    /// The `depth` vectors of the span whose codes give the highest bounds.
    fn shortlist(&self, probe: &Probe, depth: usize) -> Result<(Vec<Block<'_>>, Best<Listed>), StorageError> {
        let (mut estimator, mut blocks, mut best) = (Estimator::new(probe), Vec::new(), Best::new(depth));
        for run in &self.full_runs {
            let Some(bounds) = estimator.bounds(&run.codes, run.len()) else {
                unreachable!("a full run has its codes")
            };
            let (block, is_own) = (blocks.len(), |position| self.tokens().contains(&run.token_at(position)));
            best.offer(bounds, |position| is_own(position).then_some(Listed { block, position, entry: 0 }));
            blocks.push(Block::Run(run));
        }
        for source in self.sources() {
            self.for_each_segment(source, |segment, entries| {
                let coded = Coded::of(segment, probe.bytes()).ok_or(IndexError::Damaged)?;
                let (numbers, codes) = coded.codes((source.sstable, source.file))?;
                best.offer(estimator.bounds(&codes, coded.len()).ok_or(IndexError::Damaged)?, |position| {
                    let entry = u32::from_le_bytes(vectors::entries(&numbers)[position]);
                    entries.contains(&entry).then_some(Listed { block: blocks.len(), position, entry })
                });
                blocks.push(Block::Segment(source, coded));
                Ok(())
            })?;
        }
        Ok((blocks, best))
    }

    /// Scores the shortlist from its top, until no bound promises a better candidate.
    fn rescore(&self, probe: &Probe, blocks: &[Block], shortlist: Best<Listed>) -> Result<Nearest, StorageError> {
        let (mut nearest, mut scored, mut buffer) = (self.of_open_runs(), Vec::new(), Vec::new());
        // Equal scores count once, because they may be copies of one row.
        let mut leading = BTreeSet::new();
        for (bound, Listed { block, position, entry }) in shortlist.into_ranking() {
            if leading.len() == self.span.count_max && leading.first().is_some_and(|last| bound < *last) {
                break;
            }
            self.check_time()?;
            leading.insert(match blocks[block] {
                Block::Run(run) => run.rank_one(probe, position, &mut nearest),
                Block::Segment(source, coded) => {
                    let vectors = coded.vectors(source.file, position..position + 1, &mut buffer);
                    let vector = vectors.and_then(|mut one| one.next().unwrap_or(Err(IndexError::Damaged)));
                    let score = probe.score(vector.map_err(|error| self.failed(source, error))?);
                    scored.push(Scored { score, source, entry });
                    score
                }
            });
            if leading.len() > self.span.count_max {
                leading.pop_first();
            }
        }
        self.with_keys(scored, nearest)
    }

    /// Adds entries to the candidates. The key of an entry costs a data block, so only those that stay are looked up.
    fn with_keys(&self, mut scored: Vec<Scored>, mut nearest: Nearest) -> Result<Nearest, StorageError> {
        scored.sort_by_key(|it| Reverse(it.score));
        for Scored { score, source, entry } in scored {
            if !nearest.takes(score) {
                break;
            }
            let block = source.block_of(entry).map_err(|error| self.failed(source, error))?;
            let found = source.keys(&block, |number| number == entry, |key| nearest.add(score, key));
            found.map_err(|error| self.failed(source, error))?;
        }
        Ok(nearest)
    }
}
