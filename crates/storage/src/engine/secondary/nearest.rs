//! The search of one shard for the nearest vectors (`docs/mechanism/indexes.md`).
//!
//! An exact search scores every vector. An approximate one bounds every score by its code, and skips the vectors whose bounds
//! lie below the best scores. Either way a candidate is reported with its true score.

use super::{
    IndexError, IndexRead,
    admission::{Admission, Offered},
    file::Segment,
    memory::Run,
    search::Source,
    stale::Origin,
    vectors::{self, Coded},
};
use crate::StorageError;
use kula_index::{
    Nearest, Probe, Score,
    codes::Estimator,
    limits::{SHORTLIST_BASE, SHORTLIST_PER_CANDIDATE},
};
use kula_types::DecoratedKey;
use std::{cmp::Reverse, collections::BTreeSet, ops::Range};

/// The items with the greatest scores. The list is cut back now and then, because a heap would reorder at each offer.
struct Best<T> {
    count_max: usize,
    items: Vec<(Score, T)>,
    /// The score that an item must exceed; None until one was left out.
    floor: Option<Score>,
}

impl<T> Best<T> {
    fn new(count_max: usize) -> Self {
        Best { count_max, items: Vec::new(), floor: None }
    }

    /// Offers the items with these scores. `item` names the one at a position, unless it is to be left out.
    fn offer(&mut self, scores: &[Score], mut item: impl FnMut(usize) -> Option<T>) {
        let floor = self.floor;
        let above = scores.iter().enumerate().filter(|(_, score)| Some(**score) > floor);
        self.items.extend(above.filter_map(|(position, score)| Some((*score, item(position)?))));
        if self.items.len() >= 2 * self.count_max {
            self.cut();
        }
    }

    fn cut(&mut self) {
        if self.items.len() > self.count_max {
            self.floor = Some(self.items.select_nth_unstable_by_key(self.count_max, |(score, _)| Reverse(*score)).1.0);
            self.items.truncate(self.count_max);
        }
    }

    /// The items with the best first, and whether none was left out.
    fn into_ranking(mut self) -> (Vec<(Score, T)>, bool) {
        self.cut();
        self.items.sort_unstable_by_key(|(score, _)| Reverse(*score));
        (self.items, self.floor.is_none())
    }
}

/// An entry of an SSTable with its true score. Its key is not known yet.
struct Scored<'a> {
    score: Score,
    source: Source<'a>,
    segment: &'a Segment,
    entry: u32,
}

/// Vectors that share a block of codes.
#[derive(Clone, Copy)]
enum Block<'a> {
    Run(&'a Run),
    Segment(Source<'a>, &'a Segment, Coded),
}

struct Shortlist<'a> {
    blocks: Vec<Block<'a>>,
    best: Best<Listed>,
}

/// A vector on the shortlist.
struct Listed {
    /// Position among the search's blocks.
    block: usize,
    position: usize,
    /// The number of the entry in its SSTable; 0 in a memtable.
    entry: u32,
}

/// The best scores so far. Equal ones count once, because they may be copies of one row.
struct BestScores {
    count_max: usize,
    scores: BTreeSet<Score>,
}

impl BestScores {
    /// The score below which no vector is a candidate; None while there is room.
    fn floor(&self) -> Option<Score> {
        self.scores.first().copied().filter(|_| self.scores.len() == self.count_max)
    }

    fn add(&mut self, score: Score) -> Score {
        if Some(score) > self.floor() && self.scores.insert(score) && self.scores.len() > self.count_max {
            self.scores.pop_first();
        }
        score
    }
}

/// The state of one search in one shard.
struct Ranking<'a> {
    read: &'a IndexRead,
    probe: &'a Probe,
    nearest: Nearest,
    /// The entries of SSTables that may belong into `nearest`.
    scored: Vec<Scored<'a>>,
    leading: BestScores,
    /// All vectors whose bounds exceed this one were scored from the shortlist.
    scored_above: Option<Score>,
    buffer: Vec<u8>,
}

/// Adds a row whose score is taken.
pub(super) fn offer(
    (score, place): (Score, DecoratedKey),
    origin: Origin,
    admission: &Admission,
    nearest: &mut Nearest,
) {
    let offered = Offered { key: place.key.0.clone(), score: Some(score), origin };
    admission.note(offered, |it| it.score.is_some_and(|score| !nearest.is_past(score)));
    nearest.add(score, place);
}

impl IndexRead {
    pub(super) fn nearest(&self, probe: &Probe) -> Result<Vec<DecoratedKey>, StorageError> {
        let count_max = self.span.count_max;
        let (nearest, leading) = (Nearest::new(count_max), BestScores { count_max, scores: BTreeSet::new() });
        let mut ranking =
            Ranking { read: self, probe, nearest, scored: Vec::new(), leading, scored_above: None, buffer: Vec::new() };
        self.in_open_runs.iter().for_each(|key| ranking.nearest.add_key(key.clone()));
        if self.is_approximate {
            let mut estimator = Estimator::new(probe);
            // Codes that tell too few vectors apart lead to more reads, so that recall does not fall.
            if !ranking.score_shortlist(&mut estimator)? {
                ranking.sweep(Some(&mut estimator))?;
            }
        } else {
            ranking.sweep(None)?;
        }
        ranking.into_keys()
    }

    /// Visits the segments that may have entries of the span, with the numbers of those entries.
    pub(super) fn for_each_segment<'a>(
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
}

impl<'a> Ranking<'a> {
    /// The vectors of the span with the highest bounds. None if a run has no codes, as after `SetIndexes`, which knows no modes.
    fn shortlist(&self, estimator: &mut Estimator) -> Result<Option<Shortlist<'a>>, StorageError> {
        let (read, mut blocks) = (self.read, Vec::new());
        let mut best = Best::new(SHORTLIST_BASE + SHORTLIST_PER_CANDIDATE * read.span.count_max);
        for run in &read.full_runs {
            let (block, admits) = (blocks.len(), run.gate(&read.admission));
            if !(0..run.len()).any(&admits) {
                continue;
            }
            let Some(bounds) = estimator.bounds(&run.codes, run.len()) else { return Ok(None) };
            best.offer(bounds, |position| admits(position).then_some(Listed { block, position, entry: 0 }));
            blocks.push(Block::Run(run));
        }
        for source in read.sources() {
            read.for_each_segment(source, |segment, entries| {
                let coded = Coded::of(segment, self.probe.bytes()).ok_or(IndexError::Damaged)?;
                let (numbers, codes) = coded.codes((source.sstable, source.file))?;
                let mut gate = read.admission.gate(source, segment, entries.clone());
                best.offer(estimator.bounds(&codes, coded.len()).ok_or(IndexError::Damaged)?, |position| {
                    let entry = vectors::entry(&numbers, position);
                    gate.admits(entry).then_some(Listed { block: blocks.len(), position, entry })
                });
                blocks.push(Block::Segment(source, segment, coded));
                gate.close()
            })?;
        }
        Ok(Some(Shortlist { blocks, best }))
    }

    /// Scores the shortlist from its top. False if a vector beyond it may still be a candidate.
    fn score_shortlist(&mut self, estimator: &mut Estimator) -> Result<bool, StorageError> {
        let Some(Shortlist { blocks, best }) = self.shortlist(estimator)? else { return Ok(false) };
        let (shortlist, is_whole) = best.into_ranking();
        for (bound, Listed { block, position, entry }) in shortlist {
            if Some(bound) < self.leading.floor() {
                return Ok(true);
            }
            self.read.check_time()?;
            self.scored_above = Some(bound);
            match blocks[block] {
                Block::Run(run) => {
                    _ = self.leading.add(run.rank_one(self.probe, position, &self.read.admission, &mut self.nearest))
                }
                Block::Segment(source, segment, coded) => {
                    let read = coded.for_each(source.file, &[position], &mut self.buffer, |_, vector| {
                        self.scored.push(Scored {
                            score: self.leading.add(self.probe.score(vector)),
                            source,
                            segment,
                            entry,
                        });
                    });
                    read.map_err(|error| self.read.failed(source, error))?;
                }
            }
        }
        Ok(is_whole)
    }

    /// Scores the vectors of the span in their stored order: all, or those whose bounds reach the best scores.
    fn sweep(&mut self, mut estimator: Option<&mut Estimator>) -> Result<(), StorageError> {
        let Ranking { read, probe, nearest, scored, leading, scored_above, buffer } = self;
        let (read, mut reaching) = (*read, |codes: &[u8], count: usize, floor: Option<Score>| {
            let bounds = estimator.as_mut().and_then(|estimator| estimator.bounds(codes, count));
            let is_open = |bound: Score| Some(bound) >= floor && scored_above.is_none_or(|above| bound <= above);
            Vec::from_iter((0..count).filter(|position| bounds.is_none_or(|bounds| is_open(bounds[*position]))))
        });
        for run in &read.full_runs {
            let admits = run.gate(&read.admission);
            for position in reaching(&run.codes, run.len(), leading.floor()) {
                if admits(position) {
                    leading.add(run.rank_one(probe, position, &read.admission, nearest));
                }
            }
        }
        for source in read.sources() {
            // Only within one SSTable are all entries different rows.
            let mut best = Best::new(read.span.count_max);
            read.for_each_segment(source, |segment, entries| {
                let (floor, mut gate) = (leading.floor(), read.admission.gate(source, segment, entries.clone()));
                let mut take = |entry: u32, vector: &[u8]| {
                    best.offer(&[leading.add(probe.score(vector))], |_| Some((segment, entry)))
                };
                if let Some(coded) = Coded::of(segment, probe.bytes()) {
                    let (numbers, codes) = coded.codes((source.sstable, source.file))?;
                    let mut positions = reaching(&codes, coded.len(), floor);
                    positions.retain(|position| gate.admits(vectors::entry(&numbers, *position)));
                    coded.for_each(source.file, &positions, buffer, |at, vector| {
                        take(vectors::entry(&numbers, at), vector)
                    })?;
                } else if segment.entries.clone().any(|entry| gate.admits(entry)) {
                    vectors::for_each_exact(source.file, (segment, probe.bytes()), buffer, |entry, vector| {
                        if gate.admits(entry) {
                            take(entry, vector);
                        }
                    })?;
                }
                gate.close()
            })?;
            let own = best.into_ranking().0.into_iter();
            scored.extend(own.map(|(score, (segment, entry))| Scored { score, source, segment, entry }));
        }
        Ok(())
    }

    /// The candidates. The key of an entry costs a data block, so only those that stay are looked up.
    fn into_keys(self) -> Result<Vec<DecoratedKey>, StorageError> {
        let Ranking { read, mut nearest, mut scored, .. } = self;
        scored.sort_by_key(|it| Reverse(it.score));
        let mut held = read.memory.as_deref().map(super::CandidateMemory::begin);
        // A search without SSTables may run on a request thread. Its keys are those of memtables, which have their own bound.
        held.iter_mut().for_each(|held| held.set(nearest.heap_bytes(), false));
        for Scored { score, source, segment, entry } in scored {
            if !nearest.takes(score) {
                break;
            }
            let block = source.block_of(entry).map_err(|error| read.failed(source, error))?;
            let take = |_, key| offer((score, key), Origin::new(&segment.id, entry), &read.admission, &mut nearest);
            let found = source.keys(&block, |number| number == entry, take);
            found.map_err(|error| read.failed(source, error))?;
            held.iter_mut().for_each(|held| held.set(nearest.heap_bytes(), true));
            read.check_time()?;
        }
        let mut keys = nearest.into_keys();
        held.into_iter().for_each(|held| held.pass_to(&mut keys));
        Ok(keys)
    }
}
