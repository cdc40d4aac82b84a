//! The hash trees of a shard, by which owners compare their data (Dynamo §4.7).
//!
//! The hash of a range of tokens is the sum of the hashes of its partitions. So only the leaves are kept: every inner node is
//! a sum of leaves, two nodes need not cut their leaves alike, and no change of the ring changes a leaf. A write *marks* its
//! leaf by removing it. Repair reads the marked ranges and hands in their leaves, under a *claim* that notices the writes
//! of that time.
//!
#![doc = include_str!("../../../../docs/format/hash-trees.md")]

use super::{compared::Recent, incomplete::IncompleteReads, sstable::TokenSpan};
use crate::limits;
use kula_fault::{Mutant, planted};
use kula_types::{Cursor, Horizon, Horizons, TableId, Timestamp, Token, Truncated};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::AddAssign,
};

const MAGIC: [u8; 8] = *b"KulaTree";
/// The version also changes with the way in which partitions are hashed.
const VERSION: u32 = 3;
const LEAF_BYTES: usize = 41;
/// Stands for a table that was never truncated, or never sealed. It is no valid timestamp.
const NEVER: i64 = i64::MIN;

/// The hash of the partitions in a range of tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeHash {
    /// Sum of the partitions' hashes, modulo 2^128.
    pub hash: u128,
    /// Number of partitions whose normal form is not empty.
    pub keys: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leaf {
    pub tokens: TokenSpan,
    pub sum: RangeHash,
    /// Whether a later seal may change the hash. Other leaves outlast seals, so data without deletes is not read again.
    pub may_be_purged: bool,
}

/// Identifies a range that is being read for its leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClaimId(u64);

/// A question to a table's hash tree.
#[derive(Clone, Copy, Debug)]
pub struct TreeRead {
    pub table: TableId,
    /// The table's latest truncate, under which the hashes are made. Leaves of another one are dropped.
    pub truncated: Option<Timestamp>,
    /// The purge horizon of the first token as the asker knows it. While the shard has another one, no leaf is used or kept.
    pub sealed: Option<Horizon>,
    pub tokens: TokenSpan,
    /// Whether the asker hands in the leaves of a marked range. Leaves that reach over an end of `tokens` are then dropped,
    /// so that the same question finds whole leaves the next time.
    pub keeps: bool,
    pub incomplete: IncompleteReads,
}

/// The state of the tokens from the first one that was asked for through `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TreeStep {
    Known {
        last: Token,
        sum: RangeHash,
    },
    /// The range must be read. Its leaves should have about `leaf_bytes` of data each.
    Marked {
        last: Token,
        claim: Option<ClaimId>,
        leaf_bytes: usize,
    },
    /// The range is incomplete or damaged.
    Unknown {
        last: Token,
    },
}

/// A table, and the part of its data that a tree covers; None for all of it.
type TreeId = (TableId, Option<Recent>);

#[derive(Debug)]
pub(super) struct HashTrees {
    trees: BTreeMap<TreeId, Tree>,
    /// Oldest first.
    claims: VecDeque<Claim>,
    claims_made: u64,
    leaves_max: usize,
    leaf_bytes: usize,
}

#[derive(Debug, Default)]
struct Tree {
    truncated: Option<Timestamp>,
    /// The purge horizons under which the data of all leaves and claims was read.
    sealed: Horizons,
    /// By first token. Invariant: no two leaves overlap.
    leaves: BTreeMap<Token, LeafRest>,
}

/// A leaf without its first token.
#[derive(Clone, Copy, Debug)]
struct LeafRest {
    last: Token,
    keys: u64,
    hash: u128,
    may_be_purged: bool,
}

#[derive(Debug)]
struct Claim {
    id: ClaimId,
    table: TableId,
    recent: Option<Recent>,
    tokens: TokenSpan,
    written: BTreeSet<Token>,
}

impl AddAssign for RangeHash {
    fn add_assign(&mut self, other: RangeHash) {
        self.hash = self.hash.wrapping_add(other.hash);
        self.keys = self.keys.saturating_add(other.keys);
    }
}

impl Default for HashTrees {
    fn default() -> Self {
        HashTrees::new(limits::TREE_LEAVES_MAX)
    }
}

impl HashTrees {
    pub fn new(leaves_max: usize) -> Self {
        let leaf_bytes = limits::TREE_LEAF_BYTES_MIN;
        HashTrees { trees: BTreeMap::new(), claims: VecDeque::new(), claims_made: 0, leaves_max, leaf_bytes }
    }

    pub fn leaves(&self) -> usize {
        self.trees.values().map(|tree| tree.leaves.len()).sum()
    }

    pub fn tables(&self) -> impl Iterator<Item = TableId> {
        self.trees.keys().map(|(table, _)| *table)
    }

    fn of_table(&mut self, table: TableId) -> impl Iterator<Item = &mut Tree> {
        self.trees.range_mut((table, None)..).take_while(move |((of, _), _)| *of == table).map(|(_, tree)| tree)
    }

    /// Marks the leaf of a token that was written.
    pub fn mark(&mut self, table: TableId, token: Token) {
        if planted(Mutant::LeafNotMarked) {
            return;
        }
        if self.trees.is_empty() {
            return;
        }
        for tree in self.of_table(table) {
            if let Some(leaf) = tree.leaf_at(token) {
                tree.leaves.remove(&leaf.first);
            }
        }
        self.claims.retain_mut(|claim| {
            if claim.table == table && claim.tokens.contains(token) {
                claim.written.insert(token);
            }
            claim.written.len() <= limits::TREE_CLAIM_WRITES_MAX
        });
    }

    /// Marks the leaves from which data may have vanished without a write.
    pub fn mark_where(&mut self, table: TableId, is_changed: impl Fn(TokenSpan) -> bool) {
        for tree in self.of_table(table) {
            tree.leaves.retain(|first, leaf| !is_changed(TokenSpan { first: *first, last: leaf.last }));
        }
        self.claims.retain(|claim| claim.table != table || !is_changed(claim.tokens));
    }

    /// Marks these tokens in each tree of all data, so that the next comparison reads them from the disk.
    pub fn forget(&mut self, tokens: TokenSpan) {
        for (_, tree) in self.trees.iter_mut().filter(|((_, recent), _)| recent.is_none()) {
            let first = tree.leaf_at(tokens.first).map_or(tokens.first, |leaf| leaf.first);
            tree.leaves.extract_if(first..=tokens.last, |_, _| true).for_each(drop);
        }
    }

    pub fn remove(&mut self, table: TableId) {
        self.remove_where(|(of, _)| of == table);
    }

    /// Drops the trees of unsealed data of the tables that have another seal now.
    pub fn remove_recent(&mut self, has_new_seal: impl Fn(TableId) -> bool) {
        self.remove_where(|(table, recent)| recent.is_some() && has_new_seal(table));
    }

    fn remove_where(&mut self, is_one: impl Fn(TreeId) -> bool) {
        let freed: usize = self.trees.extract_if(.., |id, _| is_one(*id)).map(|(_, tree)| tree.leaves.len()).sum();
        if freed > 0 && self.leaf_bytes > limits::TREE_LEAF_BYTES_MIN && freed > self.leaves() {
            // The leaves had grown for this table's data.
            self.leaf_bytes = limits::TREE_LEAF_BYTES_MIN;
        }
        self.claims.retain(|claim| !is_one((claim.table, claim.recent)));
    }

    /// Brings the trees to the seals that their tables have now. A higher seal at some token of a leaf removes the leaf if it may
    /// purge its data, and a lower one in any case. Either ends the claims of that token.
    pub fn set_seals(&mut self, sealed: impl Fn(TableId) -> Horizons) {
        for ((table, _), tree) in self.trees.iter_mut().filter(|((table, _), tree)| tree.sealed != sealed(*table)) {
            let before = std::mem::replace(&mut tree.sealed, sealed(*table));
            let stays = |tokens: TokenSpan, may_be_purged: bool| {
                before.over(tokens).all(|(span, old)| {
                    tree.sealed.over(span).all(|(_, new)| new == old || (new > old && !may_be_purged))
                })
            };
            tree.leaves.retain(|first, leaf| stays(TokenSpan { first: *first, last: leaf.last }, leaf.may_be_purged));
            self.claims.retain(|claim| claim.table != *table || stays(claim.tokens, true));
        }
    }

    /// `sealed` are the horizons by which the shard purges the table's reads.
    pub fn step(&mut self, read: TreeRead, recent: Option<Recent>, sealed: &Horizons) -> TreeStep {
        let TreeRead { table, truncated, sealed: _, tokens, keeps, incomplete: _ } = read;
        match self.trees.get(&(table, recent)) {
            Some(tree) if tree.truncated != truncated || tree.sealed != *sealed => self.remove(table),
            Some(_) => {}
            // The time from which passes compare a held range only moves on.
            None => self.remove_where(|(of, other)| {
                let is_outdated = |(old, new): (Recent, Recent)| {
                    old.sealed == new.sealed && old.since.is_some() && old.since < new.since
                };
                of == table && other.zip(recent).is_some_and(is_outdated)
            }),
        }
        let tree = self.trees.entry((table, recent)).or_insert_with(|| Tree {
            truncated,
            sealed: sealed.clone(),
            leaves: BTreeMap::new(),
        });
        for end in [tokens.first, tokens.last] {
            let reaches_over = |leaf: &TokenSpan| leaf.first < tokens.first || leaf.last > tokens.last;
            if let Some(leaf) = tree.leaf_at(end).filter(|leaf| keeps && reaches_over(leaf)) {
                tree.leaves.remove(&leaf.first);
            }
        }
        if let Some(known) = tree.known(tokens) {
            return known;
        }
        let next = tree.leaves.range(tokens.first..=tokens.last).map(|(first, _)| *first).find(|at| *at > tokens.first);
        let last = next.map_or(tokens.last, |next| Token(next.0 - 1));
        let claim = keeps.then(|| self.claim((table, recent), TokenSpan { first: tokens.first, last }));
        TreeStep::Marked { last, claim, leaf_bytes: self.leaf_bytes }
    }

    fn claim(&mut self, (table, recent): TreeId, tokens: TokenSpan) -> ClaimId {
        if self.claims.len() >= limits::TREE_CLAIMS_MAX {
            self.claims.pop_front();
        }
        self.claims_made += 1;
        let id = ClaimId(self.claims_made);
        self.claims.push_back(Claim { id, table, recent, tokens, written: BTreeSet::new() });
        id
    }

    /// Ends a claim, and keeps those of its leaves that nobody has written to since.
    pub fn keep(&mut self, claim: ClaimId, leaves: &[Leaf]) {
        let Some(claim) = self.claims.iter().position(|known| known.id == claim).and_then(|at| self.claims.remove(at))
        else {
            return;
        };
        if self.leaves() + leaves.len() > self.leaves_max {
            self.make_room();
        }
        if self.leaves() + leaves.len() > self.leaves_max {
            return;
        }
        let Some(tree) = self.trees.get_mut(&(claim.table, claim.recent)) else { return };
        for &Leaf { tokens, sum, may_be_purged } in leaves {
            let is_written = claim.written.range(tokens.first..=tokens.last).next().is_some();
            // Another reader may have handed in the same range.
            let is_taken = tree.leaves.range(..=tokens.last).next_back().is_some_and(|(_, it)| it.last >= tokens.first);
            if !is_written && !is_taken && claim.tokens.contains(tokens.first) && claim.tokens.contains(tokens.last) {
                tree.leaves.insert(
                    tokens.first,
                    LeafRest { last: tokens.last, keys: sum.keys, hash: sum.hash, may_be_purged },
                );
            }
        }
    }

    /// Halves the number of leaves. Happens once each time the data doubles, and reads nothing again.
    fn make_room(&mut self) {
        if self.leaf_bytes < limits::TREE_LEAF_BYTES_MAX {
            self.trees.values_mut().for_each(Tree::join_neighbours);
            self.leaf_bytes *= 2;
        }
    }

    /// `manifest` is the fingerprint of the SSTables that the leaves describe.
    pub fn encode(&self, manifest: u128) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64 + self.leaves() * LEAF_BYTES);
        bytes.extend(MAGIC);
        bytes.extend(VERSION.to_le_bytes());
        bytes.extend(manifest.to_le_bytes());
        bytes.extend((self.leaf_bytes as u64).to_le_bytes());
        let of_all_data = self.trees.iter().filter(|((_, recent), _)| recent.is_none());
        of_all_data.for_each(|((table, _), tree)| tree.write(*table, &mut bytes));
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// The trees in the bytes of `encode`. None if the bytes are damaged, or describe other SSTables.
    pub fn decode(bytes: &[u8], manifest: u128, leaves_max: usize) -> Option<HashTrees> {
        let (payload, checksum) = bytes.split_last_chunk()?;
        let head = [&MAGIC[..], &VERSION.to_le_bytes(), &manifest.to_le_bytes()].concat();
        let rest = payload.strip_prefix(&head[..]).filter(|_| crc32c::crc32c(payload).to_le_bytes() == *checksum)?;
        let mut fields = Cursor::new(rest);
        let leaf_bytes = usize::try_from(fields.u64().ok()?).ok()?;
        let leaf_bytes = leaf_bytes.clamp(limits::TREE_LEAF_BYTES_MIN, limits::TREE_LEAF_BYTES_MAX);
        let mut trees = HashTrees { leaf_bytes, ..HashTrees::new(leaves_max) };
        let mut stored: BTreeMap<TableId, StoredTree> = BTreeMap::new();
        while !fields.is_at_end() {
            stored.entry(TableId(fields.array().ok()?)).or_default().read(&mut fields).ok()?;
        }
        for (table, stored) in stored {
            trees.trees.insert((table, None), stored.into_tree()?);
        }
        (trees.leaves() <= leaves_max).then_some(trees)
    }
}

impl Tree {
    fn leaf_at(&self, token: Token) -> Option<TokenSpan> {
        let (first, leaf) = self.leaves.range(..=token).next_back()?;
        (leaf.last >= token).then_some(TokenSpan { first: *first, last: leaf.last })
    }

    /// Adds up pairs of adjacent leaves. The rounder of a leaf's two borders stays, because comparisons cut ranges there.
    fn join_neighbours(&mut self) {
        let roundness = |token: Token| token.to_unsigned().trailing_zeros();
        let mut leaves = std::mem::take(&mut self.leaves).into_iter().peekable();
        self.leaves = BTreeMap::from_iter(std::iter::from_fn(|| {
            let (first, mut leaf) = leaves.next()?;
            let is_pair = |(border, next): &(Token, LeafRest)| {
                let end = Token(next.last.0.wrapping_add(1));
                border.0 - 1 == leaf.last.0 && roundness(*border) <= roundness(end)
            };
            if let Some((_, next)) = leaves.next_if(is_pair) {
                leaf = LeafRest {
                    last: next.last,
                    keys: leaf.keys.saturating_add(next.keys),
                    hash: leaf.hash.wrapping_add(next.hash),
                    may_be_purged: leaf.may_be_purged || next.may_be_purged,
                };
            }
            Some((first, leaf))
        }));
    }

    /// The sum of the leaves that follow each other from the first of these tokens on; None if no leaf begins there.
    fn known(&self, tokens: TokenSpan) -> Option<TreeStep> {
        let (mut sum, mut last) = (RangeHash::default(), None::<Token>);
        for (first, leaf) in self.leaves.range(tokens.first..=tokens.last).take(limits::TREE_STEP_LEAVES_MAX) {
            if *first != last.map_or(tokens.first, |last| Token(last.0 + 1)) || leaf.last > tokens.last {
                break;
            }
            sum += RangeHash { hash: leaf.hash, keys: leaf.keys };
            last = Some(leaf.last);
        }
        Some(TreeStep::Known { last: last?, sum })
    }

    /// Writes one section for each horizon. A leaf with several horizons is left out, and read again after the start.
    fn write(&self, table: TableId, bytes: &mut Vec<u8>) {
        let mut sections: BTreeMap<Option<Horizon>, Vec<(&Token, &LeafRest)>> = BTreeMap::new();
        for (first, leaf) in &self.leaves {
            let (piece, sealed) = self.sealed.piece_at(*first);
            if leaf.last <= piece.last {
                sections.entry(*sealed).or_default().push((first, leaf));
            }
        }
        for (sealed, leaves) in sections {
            bytes.extend(table.0);
            bytes.extend(self.truncated.map_or(NEVER, Timestamp::micros).to_le_bytes());
            bytes.extend(sealed.map_or(0, |sealed| sealed.epoch).to_le_bytes());
            bytes.extend(sealed.map_or(NEVER, |sealed| sealed.date.micros()).to_le_bytes());
            bytes.extend((leaves.len() as u64).to_le_bytes());
            for (first, LeafRest { last, keys, hash, may_be_purged }) in leaves {
                bytes.extend(first.0.to_le_bytes());
                bytes.extend(last.0.to_le_bytes());
                bytes.extend(keys.to_le_bytes());
                bytes.extend(hash.to_le_bytes());
                bytes.push(u8::from(*may_be_purged));
            }
        }
    }
}

/// The sections of one table in a file.
#[derive(Default)]
struct StoredTree {
    truncated: Option<Timestamp>,
    leaves: BTreeMap<Token, (LeafRest, Option<Horizon>)>,
}

impl StoredTree {
    /// Adds a section.
    fn read(&mut self, fields: &mut Cursor<'_>) -> Result<(), Truncated> {
        self.truncated = Timestamp::from_micros(fields.i64()?).ok();
        let epoch = fields.u32()?;
        let sealed = Timestamp::from_micros(fields.i64()?).ok().map(|date| Horizon { epoch, date });
        for _ in 0..fields.u64()? {
            let (first, last) = (Token(fields.i64()?), Token(fields.i64()?));
            let (keys, hash) = (fields.u64()?, u128::from_le_bytes(fields.array()?));
            let may_be_purged = fields.array::<1>()? != [0];
            self.leaves.insert(first, (LeafRest { last, keys, hash, may_be_purged }, sealed));
        }
        Ok(())
    }

    /// The tree; None if leaves overlap. The tokens between leaves get a neighbour's horizon.
    fn into_tree(self) -> Option<Tree> {
        let leading = self.leaves.values().next().and_then(|(_, sealed)| *sealed);
        let sealed = Horizons::from_starts(leading, self.leaves.iter().map(|(first, (_, sealed))| (*first, *sealed)));
        let mut tree = Tree { truncated: self.truncated, sealed, leaves: BTreeMap::new() };
        for (first, (leaf, _)) in self.leaves {
            if first > leaf.last || tree.leaf_at(first).is_some() {
                return None;
            }
            tree.leaves.insert(first, leaf);
        }
        Some(tree)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: TableId = TableId([1; 16]);

    impl HashTrees {
        fn ask(&mut self, read: TreeRead) -> TreeStep {
            self.step(read, None, &read.sealed.into())
        }
    }

    fn span(first: i64, last: i64) -> TokenSpan {
        TokenSpan { first: Token(first), last: Token(last) }
    }

    fn read(tokens: TokenSpan, keeps: bool) -> TreeRead {
        TreeRead { table: TABLE, truncated: None, sealed: None, tokens, keeps, incomplete: IncompleteReads::Refused }
    }

    /// Claims the tokens 0 to 39, lets `meanwhile` happen, and hands in four leaves of one key each. The last one has a tombstone.
    fn fill(trees: &mut HashTrees, meanwhile: impl FnOnce(&mut HashTrees)) {
        let TreeStep::Marked { claim: Some(claim), .. } = trees.ask(read(span(0, 39), true)) else { panic!() };
        meanwhile(trees);
        let leaf = |at: i64| Leaf {
            tokens: span(at * 10, at * 10 + 9),
            sum: RangeHash { hash: u128::MAX, keys: 1 },
            may_be_purged: at == 3,
        };
        trees.keep(claim, &[0, 1, 2, 3].map(leaf));
    }

    fn known(last: i64, keys: u64) -> TreeStep {
        TreeStep::Known { last: Token(last), sum: RangeHash { hash: 0_u128.wrapping_sub(keys.into()), keys } }
    }

    fn marked(last: i64) -> TreeStep {
        TreeStep::Marked { last: Token(last), claim: None, leaf_bytes: limits::TREE_LEAF_BYTES_MIN }
    }

    #[test]
    fn a_write_marks_its_leaf_and_no_other_also_while_the_leaf_is_read() {
        let mut trees = HashTrees::default();
        fill(&mut trees, |trees| trees.mark(TABLE, Token(25)));
        assert_eq!(trees.ask(read(span(0, 39), false)), known(19, 2));
        assert_eq!(trees.ask(read(span(20, 39), false)), marked(29));
        trees.mark(TABLE, Token(0));
        assert_eq!(trees.ask(read(span(0, 39), false)), marked(9));
        assert_eq!(trees.ask(read(span(30, 39), false)), known(39, 1));
    }

    #[test]
    fn a_question_within_a_leaf_is_read_and_only_one_that_keeps_drops_the_leaf() {
        let mut trees = HashTrees::default();
        fill(&mut trees, |_| ());
        assert_eq!(trees.ask(read(span(10, 14), false)), marked(14));
        assert_eq!(trees.ask(read(span(15, 39), false)), marked(19));
        assert_eq!(trees.leaves(), 4);
        trees.ask(read(span(15, 39), true));
        assert_eq!(trees.leaves(), 3);
    }

    #[test]
    fn a_truncate_drops_the_tree_and_its_claims() {
        let mut trees = HashTrees::default();
        let truncated = TreeRead { truncated: Some(Timestamp::MAX), ..read(span(0, 39), false) };
        fill(&mut trees, |trees| assert_eq!(trees.ask(truncated), marked(39)));
        assert_eq!(trees.leaves(), 0);
    }

    #[test]
    fn a_seal_ends_the_claims_and_is_stored_with_the_next_tree() {
        let sealed = Some(Horizon { epoch: 3, date: Timestamp::MIN });
        let under_seal = TreeRead { sealed, ..read(span(0, 39), true) };
        let mut trees = HashTrees::default();
        fill(&mut trees, |trees| {
            trees.set_seals(|_| sealed.into());
            trees.ask(TreeRead { keeps: false, ..under_seal });
        });
        assert_eq!(trees.leaves(), 0);
        let TreeStep::Marked { claim: Some(claim), .. } = trees.ask(under_seal) else { panic!() };
        trees.keep(claim, &[Leaf { tokens: span(0, 39), sum: RangeHash::default(), may_be_purged: true }]);
        let mut stored = HashTrees::decode(&trees.encode(7), 7, 4).unwrap();
        stored.set_seals(|_| sealed.into());
        assert_eq!(stored.ask(under_seal), known(39, 0));
        assert_eq!(stored.ask(read(span(0, 39), false)), marked(39));
    }

    #[test]
    fn leaves_grow_instead_of_their_number() {
        let mut trees = HashTrees::new(3);
        fill(&mut trees, |_| ());
        assert_eq!((trees.leaves(), trees.leaf_bytes), (0, 2 * limits::TREE_LEAF_BYTES_MIN));
    }

    #[test]
    fn full_trees_add_up_neighbouring_leaves_and_keep_all_that_they_know() {
        let mut trees = HashTrees::new(7);
        fill(&mut trees, |_| ());
        let TreeStep::Marked { claim: Some(claim), .. } = trees.ask(read(span(40, 79), true)) else { panic!() };
        let sum = RangeHash { hash: u128::MAX, keys: 1 };
        trees.keep(
            claim,
            &[4, 5, 6, 7].map(|at| Leaf { tokens: span(at * 10, at * 10 + 9), sum, may_be_purged: false }),
        );
        assert_eq!((trees.leaves(), trees.ask(read(span(0, 79), false))), (6, known(79, 8)));
    }

    #[test]
    fn stored_trees_come_back_only_whole_and_for_the_same_sstables() {
        let mut trees = HashTrees::default();
        fill(&mut trees, |_| ());
        let bytes = trees.encode(7);
        assert_eq!(HashTrees::decode(&bytes, 7, 4).unwrap().ask(read(span(0, 39), false)), known(39, 4));
        assert!(HashTrees::decode(&bytes, 8, 4).is_none() && HashTrees::decode(&bytes, 7, 3).is_none());
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert!(HashTrees::decode(&damaged, 7, 4).is_none() && HashTrees::decode(&bytes[..at], 7, 4).is_none());
        }
    }

    #[test]
    fn a_higher_seal_marks_only_the_leaves_with_tombstones_and_a_lower_one_all() {
        let sealed = Some(Horizon { epoch: 3, date: Timestamp::MIN });
        let mut trees = HashTrees::default();
        fill(&mut trees, |_| ());
        let mut trees = HashTrees::decode(&trees.encode(7), 7, 4).unwrap();
        trees.set_seals(|_| sealed.into());
        assert_eq!(trees.ask(TreeRead { sealed, ..read(span(0, 39), false) }), known(29, 3));
        trees.set_seals(|_| Horizons::default());
        assert_eq!(trees.leaves(), 0);
    }

    fn sealed_in(tokens: TokenSpan) -> Horizons {
        Horizons::default().changed(&tokens.into(), |it| *it = Some(Horizon { epoch: 3, date: Timestamp::MIN }))
    }

    #[test]
    fn a_seal_of_some_tokens_ends_only_the_leaves_and_claims_that_have_one_of_them() {
        for (tokens, leaves, of_claim) in [(span(40, 50), 4, 4), (span(15, 29), 4, 0), (span(35, 35), 3, 0)] {
            let (mut trees, mut claimed) = (HashTrees::default(), HashTrees::default());
            fill(&mut trees, |_| ());
            trees.set_seals(|_| sealed_in(tokens));
            fill(&mut claimed, |trees| trees.set_seals(|_| sealed_in(tokens)));
            assert_eq!((trees.leaves(), claimed.leaves()), (leaves, of_claim), "{tokens}");
        }
    }

    #[test]
    fn each_stored_leaf_comes_back_under_its_own_horizon() {
        let (mut trees, sealed) = (HashTrees::default(), sealed_in(span(15, 29)));
        fill(&mut trees, |_| ());
        trees.set_seals(|_| sealed.clone());
        for (at_start, kept) in
            [(sealed, &[0, 20, 30][..]), (Horizons::default(), &[0, 30]), (sealed_in(TokenSpan::ALL), &[0, 20])]
        {
            let mut stored = HashTrees::decode(&trees.encode(7), 7, 4).unwrap();
            stored.set_seals(|_| at_start.clone());
            assert_eq!(Vec::from_iter(stored.trees[&(TABLE, None)].leaves.keys().map(|first| first.0)), kept);
        }
    }
}
