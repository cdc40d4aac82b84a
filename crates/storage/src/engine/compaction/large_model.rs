//! The plans for one shard of a large node, without a disk: how often compaction rewrites a byte as the data grows.
//!
//! The node has 16 shards and owns a quarter of the ring, so the shard's tokens have gaps of both kinds. An SSTable is its
//! bytes in each cell of those tokens. All keys are new, which is the worst case.

use super::{
    Lifetime,
    piece_end::PieceSize,
    plan::{Candidate, MergeBounds, plan},
};
use crate::{
    engine::{Sharding, sstable::FileId},
    limits,
};
use kula_testkit::Random;
use kula_types::{TableId, TableSettings, Token, TokenSpan};
use std::collections::BTreeMap;

const SHARDS: u16 = 16;
const RING_PARTITION_BITS: u32 = 8;
/// The ring has 2^19 cells, and the shard has 8,192 of them.
const CELL_BITS: u32 = 19;
const PARTITION_BYTES: u64 = 100;

struct Model {
    random: Random,
    cells: Vec<TokenSpan>,
    /// Each SSTable with its first cell, and its bytes from there on.
    live: BTreeMap<FileId, (Candidate, usize, Vec<u64>)>,
    flushed: u64,
    merged: u64,
}

impl Model {
    fn new(seed: u64) -> Model {
        let (mut random, sharding) =
            (Random::new(seed), Sharding::new(SHARDS, Sharding::striped_bits(SHARDS)).unwrap());
        let is_owned = Vec::from_iter((0..1 << RING_PARTITION_BITS).map(|_| random.next() % 4 == 0));
        let cell = |number: u64| TokenSpan {
            first: Token::from_unsigned(number << (64 - CELL_BITS)),
            last: Token::from_unsigned((number << (64 - CELL_BITS)) | (u64::MAX >> CELL_BITS)),
        };
        let owned =
            (0..1 << CELL_BITS).filter(|number| is_owned[(number >> (CELL_BITS - RING_PARTITION_BITS)) as usize]);
        let cells = owned.map(cell).filter(|cell| sharding.shard_of(cell.first) == 0).collect();
        Model { random, cells, live: BTreeMap::new(), flushed: 0, merged: 0 }
    }

    fn add(&mut self, first_cell: usize, cells: Vec<u64>) {
        let (file, bytes) = (FileId((u128::from(self.random.next()) << 64).to_be_bytes()), cells.iter().sum());
        let (first, last) = (self.cells[first_cell].first, self.cells[first_cell + cells.len() - 1].last);
        let (table, partitions, lifetime) = (TableId([7; 16]), bytes / PARTITION_BYTES, Lifetime::Unlimited);
        let candidate = Candidate { file, table, bytes, partitions, first, last, highest: None, lifetime };
        self.live.insert(file, (candidate, first_cell, cells));
    }

    /// Flushes and merges until the node has so many bytes, and returns the bytes that merges wrote for each one flushed.
    fn grow_to(&mut self, node_bytes: u64, flush_bytes: u64) -> f64 {
        while self.flushed < node_bytes / u64::from(SHARDS) {
            let each = (flush_bytes / 2 + self.random.next() % flush_bytes) / self.cells.len() as u64;
            self.flushed += each * self.cells.len() as u64;
            self.add(0, vec![each; self.cells.len()]);
            while self.merge(flush_bytes / 16) {}
        }
        self.merged as f64 / self.flushed as f64
    }

    fn merge(&mut self, level_bytes: u64) -> bool {
        let candidates = Vec::from_iter(self.live.values().map(|(candidate, ..)| *candidate));
        let Some(plan) = plan(&candidates, level_bytes, MergeBounds::ANY, |_| TableSettings::default()) else {
            return false;
        };
        let inputs = Vec::from_iter(plan.inputs.iter().map(|file| self.live.remove(file).unwrap()));
        let start = inputs.iter().map(|(_, first, _)| *first).min().unwrap();
        let mut sum = vec![0; inputs.iter().map(|(_, first, cells)| first + cells.len()).max().unwrap() - start];
        for (_, first, cells) in &inputs {
            sum[first - start..].iter_mut().zip(cells).for_each(|(sum, bytes)| *sum += bytes);
        }
        let (mut first, mut bytes) = (0, 0);
        for at in 0..sum.len() {
            bytes += sum[at];
            let tokens = TokenSpan { first: self.cells[start + first].first, last: self.cells[start + at].last };
            let size = PieceSize { data_bytes: bytes, stored_bytes: bytes, tokens };
            if at + 1 == sum.len() || size.ends_before(limits::MERGE_PIECE_BYTES / 2, self.cells[start + at + 1].first)
            {
                self.add(start + first, sum[first..=at].to_vec());
                (self.merged, first, bytes) = (self.merged + bytes, at + 1, 0);
            }
        }
        true
    }

    fn overlap(&self) -> usize {
        let mut over = vec![0; self.cells.len()];
        self.live
            .values()
            .for_each(|(_, first, cells)| over[*first..][..cells.len()].iter_mut().for_each(|it| *it += 1));
        over.into_iter().max().unwrap()
    }
}

/// The data grows a hundredfold, which at four SSTables a level adds 3.3 levels.
#[test]
fn from_40_gb_to_4_tb_a_byte_is_rewritten_at_most_four_times_more() {
    let mut model = Model::new(1);
    let (small, small_overlap) = (model.grow_to(40_000_000_000, 15_000_000), model.overlap());
    let (large, large_overlap) = (model.grow_to(4_000_000_000_000, 15_000_000), model.overlap());
    println!("rewritten {small:.2} and {large:.2} times; {} SSTables, {large_overlap} over a token", model.live.len());
    assert!(small < 3.42 && large <= small + 4.0, "{small} {large}");
    assert!(small_overlap <= limits::OVERLAP_MAX_DEFAULT && large_overlap <= 22, "{small_overlap} {large_overlap}");
}
