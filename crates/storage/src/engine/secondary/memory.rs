//! The indexes of one memtable. A write appends its own terms and reads nothing, so those of older versions stay.

use super::terms::prefix;
use crate::limits;
use kula_index::{Entry, Form, IndexId, Leading, Nearest, Probe, Score, Secondary, TermRange, codes, put_place};
use kula_lattice::Partition;
use kula_types::{DecoratedKey, PartitionKey, TableId, Token};
use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::{Range, RangeInclusive},
    sync::Arc,
};

#[derive(Clone, Default)]
pub(in crate::engine) struct MemoryIndexes {
    by_id: BTreeMap<(TableId, IndexId), MemoryIndex>,
    heap_bytes: usize,
    scratch: Vec<u8>,
}

#[derive(Clone, Default)]
pub(super) struct MemoryIndex {
    /// The run that writes append to. It is small, so the shard's own thread searches it.
    pub open: Run,
    /// Full runs never change, so a search reads them on another thread.
    pub full: Vec<Arc<Run>>,
    heap_bytes: usize,
}

/// Terms or packed vectors, each with its row.
#[derive(Clone, Default)]
pub(super) struct Run {
    terms: Vec<u8>,
    /// Partition and clustering keys. The terms of one write share them, because a key may be far longer than a term.
    keys: Vec<u8>,
    postings: Vec<Posting>,
    /// Whether the postings are in the order of their terms.
    is_sorted: bool,
    /// The codes of the vectors of a full run, if the index keeps codes.
    pub codes: Vec<u8>,
}

#[derive(Clone)]
struct Posting {
    /// `prefix` of the term, which decides most comparisons.
    prefix: u64,
    token: Token,
    term: Range<u32>,
    key: Range<u32>,
    /// The clustering key; None for the partition itself.
    row: Option<Range<u32>>,
}

/// The place of a posting, in the order of candidates.
type Position<'a> = (Token, &'a [u8], Option<&'a [u8]>);

fn appended(bytes: &[u8], to: &mut Vec<u8>) -> Range<u32> {
    let start = super::file::count(to.len());
    to.extend_from_slice(bytes);
    start..super::file::count(to.len())
}

fn part<'a>(bytes: &'a [u8], range: &Range<u32>) -> &'a [u8] {
    &bytes[range.start as usize..range.end as usize]
}

pub(super) fn key_of((token, key, row): Position) -> DecoratedKey {
    let mut place = Vec::new();
    put_place(key, row, &mut place);
    DecoratedKey::new(token, PartitionKey(place.into()))
}

impl MemoryIndexes {
    pub fn heap_bytes(&self) -> usize {
        self.heap_bytes
    }

    pub fn bytes_of(&self, table: TableId, index: IndexId) -> usize {
        self.by_id.get(&(table, index)).map_or(0, |index| index.heap_bytes)
    }

    /// The number of terms or vectors of an index.
    pub fn len_of(&self, table: TableId, index: IndexId) -> usize {
        self.get(table, index).map_or(0, |it| it.open.len() + it.full.iter().map(|run| run.len()).sum::<usize>())
    }

    /// Indexes a write, or a partition of the memtable.
    pub fn add(
        &mut self,
        table: TableId,
        index: &Secondary,
        (token, key): (Token, &PartitionKey),
        partition: &Partition,
    ) {
        let MemoryIndex { open, full, heap_bytes } = self.by_id.entry((table, index.id())).or_default();
        let (before, mut own_key) = (*heap_bytes, None);
        for entry in Entry::all_of(key.as_bytes(), partition) {
            // A view's term has the row's key.
            let (mut own_row, place) =
                (None, if index.form().is_some() { entry } else { Entry { key: &[], row: None, ..entry } });
            index.extract(entry, &mut self.scratch, |term| {
                let bytes = open.bytes();
                let key = own_key.get_or_insert_with(|| appended(place.key, &mut open.keys)).clone();
                let row = place.row.map(|row| own_row.get_or_insert_with(|| appended(row, &mut open.keys)).clone());
                open.postings.push(Posting {
                    prefix: prefix(term),
                    token,
                    term: appended(term, &mut open.terms),
                    key,
                    row,
                });
                *heap_bytes += open.bytes() - bytes;
                let is_full =
                    open.len() >= limits::INDEX_RUN_POSTINGS || open.terms.len() >= limits::VECTOR_BLOCK_BYTES;
                // A part of a group takes as long to encode as a whole one.
                if is_full && (index.codes().is_none() || open.len().is_multiple_of(codes::GROUP)) {
                    let closed = mem::take(open).closed(index);
                    *heap_bytes += closed.codes.len();
                    full.push(Arc::new(closed));
                    (own_key, own_row) = (None, None);
                }
            });
        }
        self.heap_bytes += *heap_bytes - before;
    }

    pub fn retain(&mut self, is_kept: impl Fn(TableId, IndexId) -> bool) {
        self.by_id.retain(|(table, index), _| is_kept(*table, *index));
        self.heap_bytes = self.by_id.values().map(|index| index.heap_bytes).sum();
    }

    pub(super) fn get(&self, table: TableId, index: IndexId) -> Option<&MemoryIndex> {
        self.by_id.get(&(table, index))
    }
}

impl Run {
    pub fn len(&self) -> usize {
        self.postings.len()
    }

    pub fn token_at(&self, position: usize) -> Token {
        self.postings[position].token
    }

    fn bytes(&self) -> usize {
        self.terms.len() + self.keys.len() + size_of_val(&self.postings[..])
    }

    fn closed(mut self, index: &Secondary) -> Run {
        self.is_sorted = !matches!(index.form(), Some(Form::Vectors(_)));
        if let Some((similarity, vector_bytes)) = index.codes().zip(index.vector_bytes()) {
            self.codes = codes::encode(similarity, &self.terms, vector_bytes);
        }
        if self.is_sorted {
            let term = |posting: &Posting| part(&self.terms, &posting.term);
            self.postings.sort_unstable_by(|a, b| a.prefix.cmp(&b.prefix).then_with(|| term(a).cmp(term(b))));
        }
        self.terms.shrink_to_fit();
        self.keys.shrink_to_fit();
        self.postings.shrink_to_fit();
        self
    }

    fn position(&self, Posting { token, key, row, .. }: &Posting) -> Position<'_> {
        (*token, part(&self.keys, key), row.as_ref().map(|row| part(&self.keys, row)))
    }

    fn matches<'a>(&'a self, range: &'a TermRange) -> impl Iterator<Item = &'a Posting> {
        let is_below = |bound: &'a [u8]| {
            let first = prefix(bound);
            move |it: &Posting| it.prefix < first || (it.prefix == first && part(&self.terms, &it.term) < bound)
        };
        let (is_early, is_in_time) = (is_below(&range.start), is_below(&range.end));
        let start = if self.is_sorted { self.postings.partition_point(is_early) } else { 0 };
        let postings = self.postings[start..].iter().take_while(move |it| !self.is_sorted || is_in_time(it));
        postings.filter(move |it| self.is_sorted || (!is_early(it) && is_in_time(it)))
    }

    /// Offers a view's terms in a range whose rows have these tokens, as far as they are taken.
    pub fn lead(&self, range: &TermRange, tokens: &RangeInclusive<Token>, leading: &mut Leading) {
        let term = |posting: &Posting| part(&self.terms, &posting.term);
        if !self.is_sorted {
            // The latest writes often have the greatest terms.
            let mut own = Vec::from_iter(self.matches(range).filter(|it| tokens.contains(&it.token)));
            if leading.is_reverse() {
                own.reverse();
            }
            return own.into_iter().for_each(|posting| leading.add(term(posting)));
        }
        let rest = &self.postings[self.postings.partition_point(|it| *term(it) < *range.start)..];
        let mut own = rest[..rest.partition_point(|it| *term(it) < *range.end)].iter();
        while let Some(posting) = if leading.is_reverse() { own.next_back() } else { own.next() }
            && leading.takes(term(posting))
        {
            if tokens.contains(&posting.token) {
                leading.add(term(posting));
            }
        }
    }

    /// Offers the vectors with these tokens.
    pub fn rank(&self, probe: &Probe, tokens: &RangeInclusive<Token>, nearest: &mut Nearest) {
        for position in (0..self.len()).filter(|position| tokens.contains(&self.token_at(*position))) {
            self.rank_one(probe, position, nearest);
        }
    }

    /// Offers the vector at a position, and returns its score.
    pub fn rank_one(&self, probe: &Probe, position: usize, nearest: &mut Nearest) -> Score {
        let posting = &self.postings[position];
        let score = probe.score(part(&self.terms, &posting.term));
        if nearest.takes(score) {
            nearest.add(score, key_of(self.position(posting)));
        }
        score
    }
}

/// The first candidates of these runs after a key and up to a token. They end early if their keys fill a page.
pub(super) fn first<'a>(
    runs: impl Iterator<Item = &'a Run>,
    ranges: &[TermRange],
    (after, through): (&DecoratedKey, Token),
    count_max: usize,
) -> Vec<DecoratedKey> {
    let (mut first, mut through) = (BTreeSet::new(), through);
    for run in runs {
        for posting in ranges.iter().flat_map(|range| run.matches(range)) {
            if !(after.token..=through).contains(&posting.token) {
                continue;
            }
            let position = run.position(posting);
            if (posting.token > after.token || key_of(position) > *after)
                && first.insert(position)
                && first.len() > count_max
            {
                first.pop_last();
                through = first.last().map_or(through, |(token, ..)| *token);
            }
        }
    }
    let mut bytes = 0;
    let fits = |key: &DecoratedKey| {
        let before = bytes;
        bytes += key.key.as_bytes().len();
        before < limits::RANGE_BYTES_MAX
    };
    first.into_iter().map(key_of).take_while(fits).collect()
}
