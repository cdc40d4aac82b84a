//! The indexes of one memtable. A write adds its own terms and reads nothing, so those of older versions stay.

use super::terms::prefix;
use crate::limits;
use kula_index::{Entry, Form, Index, IndexId, Nearest, Probe, TermRange, put_place};
use kula_lattice::Partition;
use kula_types::{DecoratedKey, PartitionKey, TableId, Token};
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

#[derive(Clone, Default)]
pub(in crate::engine) struct MemoryIndexes {
    by_id: BTreeMap<(TableId, IndexId), MemoryIndex>,
    heap_bytes: usize,
    scratch: Vec<u8>,
}

/// One of the two is empty.
#[derive(Clone, Default)]
struct MemoryIndex {
    postings: BTreeSet<Posting>,
    /// Full packs never change, so a search scores them on another thread.
    packs: Vec<Arc<Pack>>,
    heap_bytes: usize,
}

/// A term and a place. Ordered by both.
#[derive(Clone, PartialEq, Eq)]
struct Posting {
    prefix: u64,
    term_bytes: usize,
    /// The term, and then the position.
    bytes: Box<[u8]>,
}

/// Packed vectors, each with its position.
#[derive(Clone, Default)]
pub(super) struct Pack {
    vectors: Vec<u8>,
    positions: Vec<Box<[u8]>>,
}

/// A token and the key of a place, as bytes in their order.
fn put_position(token: Token, entry: Entry, out: &mut Vec<u8>) {
    out.extend(token.to_ordered_bytes());
    put_place(entry.key, entry.row, out);
}

fn token_of(position: &[u8]) -> Token {
    Token::from_ordered_bytes(*position.first_chunk().unwrap_or_else(|| unreachable!("a position has a token")))
}

fn key_of(position: &[u8]) -> DecoratedKey {
    DecoratedKey::new(token_of(position), PartitionKey::copy_from(&position[8..]))
}

impl Posting {
    fn parts(&self) -> (&[u8], &[u8]) {
        self.bytes.split_at(self.term_bytes)
    }
}

impl Ord for Posting {
    fn cmp(&self, other: &Self) -> Ordering {
        self.prefix.cmp(&other.prefix).then_with(|| self.parts().cmp(&other.parts()))
    }
}

impl PartialOrd for Posting {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl MemoryIndexes {
    pub fn heap_bytes(&self) -> usize {
        self.heap_bytes
    }

    pub fn bytes_of(&self, table: TableId, index: IndexId) -> usize {
        self.by_id.get(&(table, index)).map_or(0, |index| index.heap_bytes)
    }

    /// Indexes a write, or a partition of the memtable.
    pub fn add(&mut self, table: TableId, index: &Index, (token, key): (Token, &PartitionKey), partition: &Partition) {
        let own = self.by_id.entry((table, index.id)).or_default();
        let before = own.heap_bytes;
        for entry in Entry::all_of(key.as_bytes(), partition) {
            index.extract(entry, &mut self.scratch, |bytes| match index.form {
                Form::Terms(_) => own.add_term(bytes, token, entry),
                Form::Vectors(_) => own.add_vector(bytes, token, entry),
            });
        }
        self.heap_bytes += own.heap_bytes - before;
    }

    pub fn retain(&mut self, is_kept: impl Fn(TableId, IndexId) -> bool) {
        self.by_id.retain(|(table, index), _| is_kept(*table, *index));
        self.heap_bytes = self.by_id.values().map(|index| index.heap_bytes).sum();
    }

    /// The first `count_max` candidates after a key and up to a token.
    pub fn first(
        &self,
        index: (TableId, IndexId),
        ranges: &[TermRange],
        (after, through): (&DecoratedKey, Token),
        count_max: usize,
    ) -> Vec<DecoratedKey> {
        let Some(MemoryIndex { postings, .. }) = self.by_id.get(&index) else { return Vec::new() };
        let (after, mut first) = ([&after.token.to_ordered_bytes(), after.key.as_bytes()].concat(), BTreeSet::new());
        for range in ranges {
            let is_one_term = range.end.strip_suffix(&[0]) == Some(&range.start);
            let bytes = [&range.start[..], &after].concat().into();
            let start = Posting { prefix: prefix(&range.start), term_bytes: range.start.len(), bytes };
            for (_, position) in
                postings.range(start..).map(Posting::parts).take_while(|(term, _)| *term < &range.end[..])
            {
                let is_beyond =
                    token_of(position) > through || (first.len() == count_max && first.last() < Some(&position));
                if is_beyond && is_one_term {
                    break;
                }
                if !is_beyond && position > &after[..] && first.insert(position) && first.len() > count_max {
                    first.pop_last();
                }
            }
        }
        first.into_iter().map(key_of).collect()
    }

    pub(super) fn packs(&self, index: (TableId, IndexId)) -> &[Arc<Pack>] {
        self.by_id.get(&index).map_or(&[], |index| &index.packs)
    }
}

impl MemoryIndex {
    fn add_term(&mut self, term: &[u8], token: Token, entry: Entry) {
        // The capacity is exact unless a key has zeros.
        let mut bytes =
            Vec::with_capacity(term.len() + 11 + entry.key.len() + entry.row.map_or(0, |row| row.len() + 3));
        bytes.extend_from_slice(term);
        put_position(token, entry, &mut bytes);
        let heap_bytes = bytes.capacity() + 2 * size_of::<Posting>();
        if self.postings.insert(Posting { prefix: prefix(term), term_bytes: term.len(), bytes: bytes.into() }) {
            self.heap_bytes += heap_bytes;
        }
    }

    fn add_vector(&mut self, vector: &[u8], token: Token, entry: Entry) {
        if let Some(full) = self.packs.last_mut().filter(|pack| pack.vectors.len() >= limits::VECTOR_BLOCK_BYTES) {
            Arc::make_mut(full).vectors.shrink_to_fit();
            self.packs.push(Arc::default());
        } else if self.packs.is_empty() {
            self.packs.push(Arc::default());
        }
        let Some(pack) = self.packs.last_mut().map(Arc::make_mut) else { return };
        let mut position = Vec::new();
        put_position(token, entry, &mut position);
        self.heap_bytes += vector.len() + position.len() + 2 * size_of::<Box<[u8]>>();
        pack.vectors.extend_from_slice(vector);
        pack.positions.push(position.into());
    }
}

impl Pack {
    /// Offers the vectors whose tokens `is_within`.
    pub fn rank(&self, probe: &Probe, is_within: impl Fn(Token) -> bool, nearest: &mut Nearest) {
        for (vector, position) in self.vectors.chunks_exact(probe.bytes()).zip(&self.positions) {
            let score = probe.score(vector);
            if nearest.takes(score) && is_within(token_of(position)) {
                nearest.add(score, key_of(position));
            }
        }
    }
}
