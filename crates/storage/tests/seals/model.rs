//! A shard against a map of joins that never forgets a tombstone: any order of writes, flushes, seals, pieces of merges and
//! crashes shows the same rows. Many seals leave some ranges out.

use super::*;
use kula_lattice::{Context, Join, NewSibling};
use kula_storage::Steer;
use kula_testkit::Random;
use std::ops::Bound;

const KEYS: u64 = 12;
const ROWS: u64 = 3;
/// So small that a merge has several pieces, and reads a partition in several parts.
const PIECE_BYTES: u64 = 60;

struct Run {
    random: Random,
    disk: SimDisk,
    storage: OneThread,
    /// The join of all writes that storage has acknowledged.
    model: BTreeMap<u64, Partition>,
    /// Writes on their way. They arrive in any order, but before the next seal of their token.
    delayed: Vec<(u64, Partition)>,
    sealed: Horizons,
    step: i64,
}

/// The rows that a reader is shown, without the history of their cells.
fn shown(partition: &Partition) -> Partition {
    let mut shown = partition.clone().visible(at(0));
    shown.purge(None, Horizon { epoch: Dot::EPOCH_MAX, date: Timestamp::MAX });
    shown
}

impl Run {
    fn new(seed: u64) -> Run {
        let disk = SimDisk::new(seed);
        let storage = started(&disk, None, PIECE_BYTES);
        Run {
            random: Random::new(seed),
            disk,
            storage,
            model: BTreeMap::new(),
            delayed: Vec::new(),
            sealed: Horizons::default(),
            step: 0,
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random.below(bound.try_into().unwrap()) as u64
    }

    /// A write above the seal. A causal one replaces all siblings that were minted for its cell, also the delayed ones.
    fn mint(&mut self) -> (u64, Partition) {
        self.step += 1;
        let (number, position, date) = (self.below(KEYS), self.below(ROWS), at(self.step));
        let epoch = self.sealed.at(key(number).token).map_or(0, |sealed| sealed.epoch);
        let dot = Dot::new(Actor(1), epoch, self.step.cast_unsigned()).unwrap();
        let siblings = CellId::simple(ColumnId(2));
        let delayed = self.delayed.iter().filter(|(of, _)| *of == number).map(|(_, delta)| delta);
        let cells = delayed.chain(self.model.get(&number)).filter_map(|state| state.cell(&row(position), &siblings));
        let live = cells.flat_map(|cell| &cell.dots).flat_map(|dots| dots.live.iter());
        let context = Context { dots: live.map(|(dot, live)| (*dot, live.prev)).collect(), lww: None };
        let sibling = NewSibling { hlc: date, op_id: None, exp: None, body: vec![b's'; 20].into() };
        let expired = Cell::put(Key::of(date, dot), Some(Timestamp::MIN), vec![b'e'; 20].into());
        let mut delta = Partition::default();
        // Half of the keys have no dots, so that timestamps alone decide for some SSTables.
        match self.below(if number % 2 == 0 { 8 } else { 11 }) {
            0..3 => delta = put(position, self.step),
            3 => delta = delete(position, self.step),
            4 => delta = Partition::of_cell(row(position), COLUMN, Cell::delete(date)),
            5 => delta = Partition::of_cell(row(position), COLUMN, expired),
            6 => delta.ranges.cover(Bound::Included(row(position)), Bound::Unbounded, Key::delete_at(date)),
            7 => delta.floor = Some(Key::delete_at(date)),
            8 => delta = Partition::of_cell(row(position), siblings, Cell::causal_delete(&context, dot, dot.seq() - 1)),
            _ => {
                delta =
                    Partition::of_cell(row(position), siblings, Cell::causal_put(&context, dot, dot.seq() - 1, sibling))
            }
        }
        (number, delta)
    }

    fn apply(&mut self, writes: Vec<(u64, Partition)>) {
        writes.iter().for_each(|(number, delta)| self.model.entry(*number).or_default().join(delta.clone()));
        self.storage.apply(batch(writes)).unwrap();
    }

    /// All tokens but up to three ranges, whose borders are the tokens of keys.
    fn scope(&mut self) -> TokenSet {
        let count = self.below(4);
        let mut token = || key(self.below(KEYS)).token;
        TokenSet::all().without(&(0..count).map(|_| TokenSpan { first: token(), last: token() }).collect())
    }

    fn seal(&mut self, scope: &TokenSet) {
        let due = self.delayed.extract_if(.., |(number, _)| scope.contains(key(*number).token)).collect();
        self.apply(due);
        let sealed = horizon(self.sealed.highest(TokenSpan::ALL).map_or(1, |sealed| sealed.epoch + 1), self.step);
        self.sealed = self.sealed.changed(scope, |it| *it = sealed);
        self.storage.set_tables(settings(self.sealed.clone())).unwrap();
    }

    fn act(&mut self) {
        match self.below(24) {
            0..7 => {
                let writes: Vec<_> = (0..4).map(|_| self.mint()).collect();
                // Some writes arrive twice, and some only late.
                self.delayed.extend_from_slice(&writes[..2]);
                self.apply(writes[1..].to_vec());
            }
            7..11 => self.storage.ask_to_flush().unwrap(),
            11..13 => {
                let scope = self.scope();
                self.seal(&scope);
            }
            13 => self.storage.compact().unwrap(),
            14 => {
                let steer = [Steer::Pause, Steer::Resume, Steer::Cancel][self.random.below(3)];
                self.storage.steer(steer).unwrap();
            }
            15 => {
                self.disk = self.disk.crash(Survivors::Seeded(self.step.cast_unsigned()));
                self.storage = started(&self.disk, self.sealed.clone(), PIECE_BYTES);
            }
            _ => {
                for _ in 0..=self.below(6) {
                    let choice = self.random.below(2);
                    self.storage.run_one_job(choice).unwrap();
                }
            }
        }
    }

    fn check(&self, seed: u64) {
        let scanned: BTreeMap<DecoratedKey, Partition> = self.storage.scan(TABLE, 5).into_iter().collect();
        for (number, whole) in &self.model {
            let read = self.storage.read(TABLE, &key(*number)).unwrap();
            assert_eq!(shown(&read), shown(whole), "seed {seed}, key {number}");
            let Some(sealed) = *self.sealed.at(key(*number).token) else { continue };
            let mut purged = read.clone();
            purged.purge(None, sealed);
            assert_eq!(read, purged, "seed {seed}: a read is purged");
            assert_eq!(scanned.get(&key(*number)), Some(&read).filter(|read| !read.is_empty()), "seed {seed}");
        }
    }
}

// Promise: R23
#[test]
fn any_order_of_writes_flushes_seals_merges_and_crashes_shows_the_same_rows() {
    let mut purged = 0;
    for seed in 0..24 {
        let mut run = Run::new(seed);
        for _ in 0..100 {
            run.act();
            run.check(seed);
        }
        purged += run.storage.purged;
        run.seal(&TokenSet::all());
        run.storage.steer(Steer::Cancel).unwrap();
        run.storage.run_jobs().unwrap();
        run.storage.compact().unwrap();
        run.storage.run_jobs().unwrap();
        let unsealed = started(&run.disk.crash(Survivors::None), None, u64::MAX);
        for (number, whole) in &run.model {
            assert_eq!(unsealed.read(TABLE, &key(*number)).unwrap(), shown(whole), "seed {seed}: no tombstone is left");
        }
    }
    assert!(purged > 24, "merges purge in the course of the runs: {purged}");
}
