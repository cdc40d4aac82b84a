//! A merge of other nodes' SSTables, whose bytes arrive while it runs. Pure.
//!
//! Unlike a `Scan`, the merge never waits: it names the input whose bytes it lacks, and goes on once they are pushed. Its
//! inputs are on a heap, because a source with many shards has hundreds over one token. It holds one block of each that
//! covers the current token.

use super::sstable::{ArrivingSegments, DamageKind, NextSegment, SstableMeta, Taken, TokenSpan};
use kula_lattice::{Join, Partition};
use kula_types::{ClusteringKey, DecoratedKey, Horizon, Key, Token};
use std::{
    cmp::Reverse,
    collections::{BinaryHeap, binary_heap::PeekMut},
    mem,
    ops::Range,
};

#[derive(Default)]
pub struct ArrivingMerge {
    inputs: Vec<Input>,
    /// The number of inputs that have been begun. The others start behind the current key.
    begun: usize,
    /// The inputs whose next segment is needed before anything more is returned.
    due: Vec<usize>,
    /// The inputs that hold the beginning of a later partition.
    ahead: BinaryHeap<Reverse<(DecoratedKey, usize)>>,
    /// The inputs of the partition of which further pieces follow.
    open: Vec<usize>,
    /// The key and the tombstone of the last piece's partition.
    last: Option<(DecoratedKey, Option<Key>)>,
}

struct Input {
    segments: ArrivingSegments,
    /// The input has no lower token.
    first: Token,
    /// The horizon below which another input has everything that was not deleted.
    covered_below: Option<Horizon>,
    /// Rows that were read and not returned yet.
    held: Partition,
    /// Lowest position that the next segment can have; None if the partition has no further one.
    next: Option<ClusteringKey>,
}

pub enum MergeStep<'a> {
    /// The next rows of a partition, joined from all inputs. Every piece has the partition's tombstone.
    Piece {
        key: &'a DecoratedKey,
        piece: Partition,
        is_first: bool,
    },
    /// The input with this index needs its next bytes.
    NeedsBytes(usize),
    End,
}

/// An input whose bytes are not those of an SSTable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DamagedInput {
    pub input: usize,
    pub why: DamageKind,
}

impl ArrivingMerge {
    /// Adds the input with the next index: the partitions of `tokens` in an `extent` of an SSTable's `Data.db`. Its data
    /// below `covered_below` is left out, because the tombstones that hide it may be in SSTables that are not read.
    /// Inputs must be added in the order of their first tokens.
    pub fn add(&mut self, meta: &SstableMeta, extent: Range<u64>, tokens: TokenSpan, covered_below: Option<Horizon>) {
        let first = meta.first.max(tokens.first);
        assert!(self.inputs.last().is_none_or(|last| last.first <= first), "the inputs are in order");
        let segments = ArrivingSegments::new(meta, extent, tokens);
        self.inputs.push(Input { segments, first, covered_below, held: Partition::default(), next: None });
    }

    pub fn push(&mut self, input: usize, bytes: &[u8]) {
        self.inputs[input].segments.push(bytes);
    }

    pub fn step(&mut self) -> Result<MergeStep<'_>, DamagedInput> {
        while let Some(input) = self.next_due() {
            if !self.read(input).map_err(|why| DamagedInput { input, why })? {
                return Ok(MergeStep::NeedsBytes(input));
            }
            self.due.pop();
        }
        let is_first = self.open.is_empty();
        if is_first {
            let Some(Reverse((key, first))) = self.ahead.pop() else { return Ok(MergeStep::End) };
            self.open.push(first);
            while let Some(same) = self.ahead.peek_mut().filter(|next| next.0.0 == key) {
                self.open.push(PeekMut::pop(same).0.1);
            }
            self.last = Some((key, None));
        }
        let mut piece = self.take_piece();
        let Some((key, floor)) = &mut self.last else { unreachable!("a partition is open") };
        *floor = piece.floor.max(*floor);
        piece.floor = *floor;
        Ok(MergeStep::Piece { key, piece, is_first })
    }

    /// The input that must be read next. Between two partitions that may be one which the merge has just reached.
    fn next_due(&mut self) -> Option<usize> {
        let is_reached = |input: &Input| self.ahead.peek().is_none_or(|Reverse((next, _))| input.first <= next.token);
        if self.due.is_empty() && self.open.is_empty() && self.inputs.get(self.begun).is_some_and(is_reached) {
            self.due.push(self.begun);
            self.begun += 1;
        }
        self.due.last().copied()
    }

    /// Joins the rows that no input can have more of, and notes the inputs that have given all they held.
    fn take_piece(&mut self) -> Partition {
        let until = self.open.iter().filter_map(|at| self.inputs[*at].next.as_ref()).min().cloned();
        let mut joined = Partition::default();
        for &at in &self.open {
            let input = &mut self.inputs[at];
            let mut piece = mem::take(&mut input.held);
            match &until {
                Some(until) if input.next.as_ref() != Some(until) => input.held = piece.split_off(until),
                Some(_) | None => self.due.push(at),
            }
            joined.join(piece);
        }
        if until.is_none() {
            self.open.clear();
        }
        joined
    }

    /// Reads an input's next segment. Returns false if its bytes have not arrived.
    fn read(&mut self, at: usize) -> Result<bool, DamageKind> {
        let input = &mut self.inputs[at];
        let (key, mut part, continues) = match input.segments.next()? {
            NextSegment::Segment { key, part, continues } => (key, part, continues),
            NextSegment::NeedsBytes => return Ok(false),
            NextSegment::End => return Ok(true),
        };
        let from = input.next.take();
        let taken = (continues || from.is_some()).then(|| Taken::of(&part)).flatten();
        let is_in_order = match &from {
            Some(from) => taken.as_ref().is_none_or(|taken| taken.first >= from.0) && part.statics.is_none(),
            None => self.last.as_ref().is_none_or(|(last, _)| *last < key),
        };
        if !is_in_order {
            return Err(DamageKind::Order);
        }
        if from.is_none() {
            self.ahead.push(Reverse((key, at)));
        }
        input.next = continues.then(|| taken.map(|taken| ClusteringKey(taken.end)).or(from).unwrap_or_default());
        if let Some(sealed) = input.covered_below.filter(|sealed| part.reaches_below(*sealed)) {
            part.keep_unsealed(sealed);
            // A cell with later dots has kept its sealed siblings.
            if part.reaches_below(sealed) {
                part.forget_below(sealed);
            }
        }
        input.held = part;
        Ok(true)
    }
}
