//! The plans over many flushes, without a disk: how often data is rewritten, how many tables lie over a token, and how much
//! disk space merges take beside the data.
//!
//! A table is its bytes in each token slot. Keys are new, so nothing is saved by a merge: the worst case.

use super::plan::{Candidate, MergeBounds, plan};
use crate::{engine::sstable::FileId, limits};
use kula_testkit::Random;
use kula_types::{TableId, TableSettings, Timestamp, Token};
use std::{collections::BTreeMap, ops::Range};

/// Bytes that a flush writes.
const FLUSH: u64 = 15_000_000;
const PIECE: u64 = 128_000_000;
const SLOTS: usize = 1 << limits::TOKEN_SLOT_BITS;

struct Model {
    random: Random,
    settings: TableSettings,
    /// Bytes in each slot, by file.
    live: BTreeMap<[u8; 16], (Candidate, Vec<u64>)>,
    flushed: u64,
    merged: u64,
    /// Most tables that were over one token after a flush and its merges.
    overlap: usize,
    /// Disk space that merges may take beside the data, and the most that one took.
    extra_bytes_max: u64,
    extra_bytes: u64,
}

impl Model {
    fn new(settings: &[(&str, &str)]) -> Model {
        let mut parsed = TableSettings::default();
        for (name, value) in settings {
            match *name {
                "scaling" => parsed.scaling = value.parse().unwrap(),
                "window" => parsed.window = value.parse().unwrap(),
                _ => panic!("no such setting: {name}"),
            }
        }
        Model {
            random: Random::new(7),
            settings: parsed,
            live: BTreeMap::new(),
            flushed: 0,
            merged: 0,
            overlap: 0,
            extra_bytes_max: u64::MAX,
            extra_bytes: 0,
        }
    }

    fn add(&mut self, slots: Vec<u64>, highest: Option<Timestamp>) {
        let Some(first) = slots.iter().position(|bytes| *bytes > 0) else { return };
        let last = slots.iter().rposition(|bytes| *bytes > 0).unwrap();
        let token = |slot: usize| i64::MIN.wrapping_add((slot as u64).wrapping_shl(56).cast_signed());
        let file = FileId((u128::from(self.random.next()) << 64).to_be_bytes());
        let candidate = Candidate {
            file,
            table: TableId([7; 16]),
            bytes: slots.iter().sum(),
            partitions: 0,
            first: Token(token(first)),
            last: Token(token(last).wrapping_add((1 << 56) - 1)),
            highest,
            lifetime: super::Lifetime::Unlimited,
        };
        self.live.insert(file.0, (candidate, slots));
    }

    /// Flushes without a merge.
    fn flush_alone(&mut self, bytes: u64, hour: i64) {
        let each = bytes / SLOTS as u64 + 1;
        let slots: Vec<u64> = (0..SLOTS).map(|_| each / 2 + self.random.next() % each).collect();
        self.flushed += slots.iter().sum::<u64>();
        self.add(slots, Timestamp::from_micros(hour * 3_600_000_000).ok());
    }

    /// Flushes and merges until nothing is due.
    fn flush(&mut self, bytes: u64, hour: i64) {
        self.flush_alone(bytes, hour);
        let mut merges = 0;
        while self.merge() {
            merges += 1;
            assert!(merges < 100, "merges come to an end");
        }
        self.measure_overlap();
    }

    fn measure_overlap(&mut self) {
        let tables = |slot: usize| self.live.values().filter(|(_, slots)| slots[slot] > 0).count();
        self.overlap = self.overlap.max((0..SLOTS).map(tables).max().unwrap());
    }

    fn merge(&mut self) -> bool {
        let candidates: Vec<Candidate> = self.live.values().map(|(candidate, _)| *candidate).collect();
        let bounds = MergeBounds { extra_bytes_max: self.extra_bytes_max, ..MergeBounds::ANY };
        let Some(plan) = plan(&candidates, FLUSH / 16, bounds, |_| self.settings) else { return false };
        assert!((2..=limits::MERGE_INPUTS_MAX).contains(&plan.inputs.len()));
        let inputs: Vec<_> = plan.inputs.iter().map(|file| self.live.remove(&file.0).unwrap()).collect();
        let highest = inputs.iter().map(|(candidate, _)| candidate.highest).max().unwrap();
        let (mut piece, mut written) = (vec![0; SLOTS], 0);
        for slot in 0..SLOTS {
            piece[slot] = inputs.iter().map(|(_, slots)| slots[slot]).sum();
            self.merged += piece[slot];
            written += piece[slot];
            let is_merged = |slots: &Vec<u64>| slots[slot..].iter().all(|bytes| *bytes == 0);
            let deleted = inputs.iter().filter(|(_, slots)| is_merged(slots)).map(|(candidate, _)| candidate.bytes);
            self.extra_bytes = self.extra_bytes.max(written.saturating_sub(deleted.sum()));
            if piece.iter().sum::<u64>() >= PIECE {
                self.add(std::mem::replace(&mut piece, vec![0; SLOTS]), highest);
            }
        }
        self.add(piece, highest);
        true
    }

    /// Average number of times that a byte was rewritten.
    fn rewritten(&self) -> f64 {
        self.merged as f64 / self.flushed as f64
    }
}

/// Flushes 5 GB of any sizes in this range.
fn five_gigabytes(scaling: &str, sizes: Range<u64>) -> Model {
    let mut model = Model::new(&[("scaling", scaling)]);
    while model.flushed < 5_000_000_000 {
        let bytes = sizes.start + model.random.next() % (sizes.end - sizes.start);
        model.flush(bytes, 0);
    }
    model
}

#[test]
fn after_5_gb_no_key_lies_in_more_than_12_tables_and_a_byte_is_rewritten_4_times() {
    for sizes in [FLUSH..FLUSH + 1, FLUSH / 10..2 * FLUSH] {
        let model = five_gigabytes("T4", sizes.clone());
        assert!(model.overlap <= 12 && model.rewritten() < 4.5, "{sizes:?}: {} {}", model.overlap, model.rewritten());
    }
}

#[test]
fn a_scaling_trades_writes_for_reads() {
    let [writes, default, reads] = ["T8", "T4", "L10"].map(|scaling| five_gigabytes(scaling, FLUSH / 2..FLUSH));
    assert!(writes.rewritten() < default.rewritten() && default.rewritten() < reads.rewritten());
    assert!(writes.overlap > default.overlap && default.overlap > reads.overlap);
    assert!(reads.overlap <= 5 && reads.rewritten() < 20.0, "{} {}", reads.overlap, reads.rewritten());
}

/// A table that takes a hundredth of the writes is flushed as often as the others.
#[test]
fn small_flushes_are_not_merged_into_all_that_is_there_each_time() {
    let mut model = Model::new(&[]);
    (0..300).for_each(|_| model.flush(FLUSH / 100, 0));
    assert!(model.overlap <= 12 && model.rewritten() < 10.0, "{} {}", model.overlap, model.rewritten());
}

#[test]
fn windows_bound_what_is_rewritten_and_what_is_read() {
    let hour = &[("window", "1h")];
    let mut many = Model::new(hour);
    (0..300).for_each(|number| many.flush(FLUSH, number / 3));
    assert!(many.overlap <= 28 && many.rewritten() < 4.0, "{} {}", many.overlap, many.rewritten());
    // One write is dated far ahead, so that the current window looks as if it were over.
    let mut ahead = Model::new(hour);
    ahead.flush(FLUSH, 1_000);
    (0..200).for_each(|_| ahead.flush(FLUSH, 1));
    assert!(ahead.overlap <= 12 && ahead.rewritten() < 7.0, "{} {}", ahead.overlap, ahead.rewritten());
}

/// Merges stood still, so that 60 flushes lie over all tokens. Merged at once, they would need their size once more.
#[test]
fn extra_disk_space_stays_within_its_bound_after_merges_stood_still() {
    let mut model = five_gigabytes("T4", FLUSH..FLUSH + 1);
    (0..60).for_each(|_| model.flush_alone(6 * FLUSH, 0));
    let data_bytes: u64 = model.live.values().map(|(candidate, _)| candidate.bytes).sum();
    model.extra_bytes_max = data_bytes / limits::MERGE_EXTRA_SHARE + limits::MERGE_EXTRA_BYTES;
    (model.extra_bytes, model.overlap) = (0, 0);
    model.flush(FLUSH, 0);
    assert!(model.extra_bytes <= model.extra_bytes_max, "{} of {}", model.extra_bytes, model.extra_bytes_max);
    assert!(model.extra_bytes > model.extra_bytes_max / 2, "{} of {}", model.extra_bytes, model.extra_bytes_max);
    assert!(model.overlap <= 12, "{}", model.overlap);
}
