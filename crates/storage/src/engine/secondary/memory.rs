//! The indexes of one memtable. A write appends its own terms and reads nothing, so those of older versions stay.

use super::{
    admission::{Admission, Offered},
    file::count,
    fingerprints::Listing,
    latest::{LatestTerms, TermId},
    stale::{Origin, PartId, StaleEntries, fresh},
    terms::prefix,
    views,
};
use crate::limits;
use kula_index::{
    Entry, Form, IndexId, Leading, Nearest, Probe, RowList, Score, Secondary, TermRange, codes, fingerprint, put_place,
};
use kula_lattice::Partition;
use kula_types::{DecoratedKey, PartitionKey, TableId, Token};
use std::{collections::BTreeMap, mem, ops::Range, sync::Arc};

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
    run_bytes: usize,
    /// Empty unless this is a view with a cell in its key.
    latest: LatestTerms,
}

impl MemoryIndex {
    fn bytes(&self) -> usize {
        self.run_bytes + self.latest.heap_bytes
    }

    fn origin(&self, TermId { run, arrival }: TermId) -> Origin {
        match self.full.get(run as usize) {
            Some(run) => Origin::new(&run.id, run.positions[arrival as usize]),
            None => Origin::new(&self.open.id, arrival),
        }
    }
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
    /// The position of each posting by its `arrival`, in a full run of a view.
    positions: Vec<u32>,
    id: PartId,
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
    /// The position before the run was sorted.
    arrival: u32,
}

/// The place of a posting, in the order of candidates.
type Position<'a> = (Token, &'a [u8], Option<&'a [u8]>);

fn appended(bytes: &[u8], to: &mut Vec<u8>) -> Range<u32> {
    let start = count(to.len());
    to.extend_from_slice(bytes);
    start..count(to.len())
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
        self.by_id.get(&(table, index)).map_or(0, MemoryIndex::bytes)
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
        stale: &StaleEntries,
    ) {
        let own = self.by_id.entry((table, index.id())).or_default();
        let (before, mut own_key) = (own.bytes(), None);
        let column = if let Secondary::View(view) = index { view.cell() } else { None };
        if let Some(floor) = partition.floor.filter(|_| column.is_some()) {
            let hidden = own.latest.delete((token, key.as_bytes()), floor.ts());
            hidden.into_iter().for_each(|term| stale.add_overwritten(own.origin(term)));
        }
        for entry in Entry::all_of(key.as_bytes(), partition) {
            // A view's term has the row's key.
            let place = if index.form().is_some() { entry } else { Entry { key: &[], row: None, ..entry } };
            let (mut own_row, mut added) = (None, None);
            index.extract(entry, &mut self.scratch, |term| {
                let open = &mut own.open;
                let (bytes, arrival) = (open.bytes(), count(open.len()));
                let key = own_key.get_or_insert_with(|| appended(place.key, &mut open.keys)).clone();
                let row = place.row.map(|row| own_row.get_or_insert_with(|| appended(row, &mut open.keys)).clone());
                let (prefix, term) = (prefix(term), appended(term, &mut open.terms));
                open.postings.push(Posting { prefix, token, term, key, row, arrival });
                added = Some(TermId { run: count(own.full.len()), arrival });
                own.run_bytes += open.bytes() - bytes;
                let is_full =
                    open.len() >= limits::INDEX_RUN_POSTINGS || open.terms.len() >= limits::VECTOR_BLOCK_BYTES;
                // A part of a group takes as long to encode as a whole one.
                if is_full && (index.codes().is_none() || open.len().is_multiple_of(codes::GROUP)) {
                    let closed = mem::take(open).closed(index, stale);
                    own.run_bytes += closed.codes.len() + size_of_val(&closed.positions[..]);
                    own.full.push(Arc::new(closed));
                    (own_key, own_row) = (None, None);
                }
            });
            if let Some(hidden) = column.and_then(|column| own.latest.write(token, entry, column, added)) {
                stale.add_overwritten(own.origin(hidden));
            }
        }
        self.heap_bytes = self.heap_bytes - before + own.bytes();
    }

    pub fn retain(&mut self, is_kept: impl Fn(TableId, IndexId) -> bool) {
        self.by_id.retain(|(table, index), _| is_kept(*table, *index));
        self.heap_bytes = self.by_id.values().map(MemoryIndex::bytes).sum();
    }

    pub(super) fn get(&self, table: TableId, index: IndexId) -> Option<&MemoryIndex> {
        self.by_id.get(&(table, index))
    }
}

impl Run {
    pub fn len(&self) -> usize {
        self.postings.len()
    }

    fn fingerprint(&self, posting: &Posting) -> u64 {
        fingerprint(posting.token, posting.row.as_ref().map(|row| part(&self.keys, row)))
    }

    fn is_wanted(&self, posting: &Posting, Admission { tokens, among, .. }: &Admission) -> bool {
        tokens.contains(&posting.token) && among.as_ref().is_none_or(|among| among.contains(self.fingerprint(posting)))
    }

    /// The test whether the vector at a position may be a candidate.
    pub fn gate(&self, admission: &Admission) -> impl Fn(usize) -> bool {
        let stale = admission.stale(&self.id);
        move |position| self.is_wanted(&self.postings[position], admission) && !stale.contains(count(position))
    }

    fn bytes(&self) -> usize {
        self.terms.len() + self.keys.len() + size_of_val(&self.postings[..])
    }

    fn closed(mut self, index: &Secondary, stale: &StaleEntries) -> Run {
        self.is_sorted = !matches!(index.form(), Some(Form::Vectors(_)));
        if let Some((similarity, vector_bytes)) = index.codes().zip(index.vector_bytes()) {
            self.codes = codes::encode(similarity, &self.terms, vector_bytes);
        }
        if self.is_sorted {
            // Stale postings are known by their positions, which change here.
            let unsorted = mem::take(&mut self.id);
            let term = |posting: &Posting| part(&self.terms, &posting.term);
            self.postings.sort_unstable_by(|a, b| a.prefix.cmp(&b.prefix).then_with(|| term(a).cmp(term(b))));
            if matches!(index, Secondary::View(_)) {
                self.positions = vec![0; self.len()];
                self.postings.iter().zip(0..).for_each(|(it, at)| self.positions[it.arrival as usize] = at);
                stale.renumber(&unsorted, &self.id, &self.positions);
            }
        }
        self.terms.shrink_to_fit();
        self.keys.shrink_to_fit();
        self.postings.shrink_to_fit();
        self
    }

    fn position(&self, Posting { token, key, row, .. }: &Posting) -> Position<'_> {
        (*token, part(&self.keys, key), row.as_ref().map(|row| part(&self.keys, row)))
    }

    /// The postings with a term in a range that are not known to be stale, each with its position.
    fn matches<'a>(
        &'a self,
        range: &'a TermRange,
        admission: &'a Admission,
    ) -> impl DoubleEndedIterator<Item = (u32, &'a Posting)> {
        let is_below = |bound: &'a [u8]| {
            let first = prefix(bound);
            move |it: &Posting| it.prefix < first || (it.prefix == first && part(&self.terms, &it.term) < bound)
        };
        let (is_early, is_in_time) = (is_below(&range.start), is_below(&range.end));
        let (mut start, mut end) = (0, self.len());
        if self.is_sorted {
            start = self.postings.partition_point(is_early);
            let has_any = self.postings.get(start).is_some_and(is_in_time);
            end = if has_any { self.postings.partition_point(is_in_time) } else { start };
        }
        let postings =
            fresh(count(start)..count(end), admission.stale(&self.id)).map(|at| (at, &self.postings[at as usize]));
        postings.filter(move |(_, it)| self.is_sorted || (!is_early(it) && is_in_time(it)))
    }

    /// Offers a view's terms in a range, as far as they are taken.
    pub fn lead(&self, range: &TermRange, admission: &Admission, leading: &mut Leading) {
        let mut own = self.matches(range, admission);
        // In an open run too, the latest writes often have the greatest terms.
        while let Some((at, posting)) = if leading.is_reverse() { own.next_back() } else { own.next() } {
            let term = part(&self.terms, &posting.term);
            match leading.takes(term) {
                true if admission.tokens.contains(&posting.token) => {
                    views::offer(term, Origin::new(&self.id, at), admission, leading)
                }
                false if self.is_sorted => break,
                true | false => {}
            }
        }
    }

    /// Adds the fingerprints of the rows that are asked for.
    pub fn list(&self, listing: &Listing, admission: &Admission, list: &mut RowList) {
        let is_own = |posting: &&Posting| admission.tokens.contains(&posting.token);
        let (add, mut place) = (|posting: &Posting| _ = list.add(self.fingerprint(posting)), Vec::new());
        match listing {
            Listing::Terms(ranges) => {
                ranges
                    .iter()
                    .flat_map(|range| self.matches(range, admission))
                    .map(|(_, it)| it)
                    .filter(is_own)
                    .for_each(add);
            }
            Listing::Places(ranges) => {
                let is_within = |posting: &&Posting| {
                    let (_, key, row) = self.position(posting);
                    place.clear();
                    put_place(key, row, &mut place);
                    ranges.iter().any(|range| range.contains(&place))
                };
                self.postings.iter().filter(is_own).filter(is_within).for_each(add);
            }
        }
    }

    /// Offers the vectors that may be candidates.
    pub fn rank(&self, probe: &Probe, admission: &Admission, nearest: &mut Nearest) {
        let admits = self.gate(admission);
        for position in (0..self.len()).filter(|position| admits(*position)) {
            self.rank_one(probe, position, admission, nearest);
        }
    }

    /// Offers the vector at a position, and returns its score.
    pub fn rank_one(&self, probe: &Probe, position: usize, admission: &Admission, nearest: &mut Nearest) -> Score {
        let posting = &self.postings[position];
        let score = probe.score(part(&self.terms, &posting.term));
        if nearest.takes(score) {
            let origin = Origin::new(&self.id, count(position));
            super::nearest::offer((score, key_of(self.position(posting))), origin, admission, nearest);
        }
        score
    }
}

/// The first candidates of these runs after a key. They end early if their keys fill a page.
pub(super) fn first<'a>(
    runs: impl Iterator<Item = &'a Run>,
    ranges: &'a [TermRange],
    (after, admission): (&DecoratedKey, &'a Admission),
    count_max: usize,
) -> Vec<DecoratedKey> {
    let (mut first, mut last) = (BTreeMap::<Position, Vec<(&PartId, u32)>>::new(), None);
    for run in runs {
        ranges.iter().flat_map(|range| run.matches(range, admission)).for_each(|(at, posting)| {
            let is_past = |last: Position| posting.token > last.0 || run.position(posting) > last;
            if last.is_some_and(is_past) || !run.is_wanted(posting, admission) {
                return;
            }
            let position = run.position(posting);
            if posting.token > after.token || key_of(position) > *after {
                first.entry(position).or_default().push((&run.id, at));
            }
            if first.len() > count_max {
                first.pop_last();
                last = first.last_key_value().map(|(position, _)| *position);
            }
        });
    }
    let candidate = |(position, origins): (Position, Vec<(&PartId, u32)>)| {
        let key = key_of(position);
        for (run, at) in origins {
            admission.note(Offered { key: key.key.0.clone(), score: None, origin: Origin::new(run, at) }, |_| true);
        }
        key
    };
    let mut bytes = 0;
    let fits = |key: &DecoratedKey| {
        let before = bytes;
        bytes += key.key.as_bytes().len();
        before < limits::RANGE_BYTES_MAX
    };
    first.into_iter().map(candidate).take_while(fits).collect()
}
