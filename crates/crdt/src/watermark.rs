//! The watermark of a counter or a quantity, which stands for its dead dots of old epochs (ADR 0047).
//!
//! A read after a seal has every sealed entry, so any other sealed dot may be called dead. But a retry takes a dead rival
//! for counted. Two rules keep it from judging by a watermark:
//!
//! 1. An entry names no rival from more than one epoch before its own, and a watermark spares the last sealed epoch. So
//!    the writer of a watermark has read all entries that name a dot below it.
//! 2. A retry that finds a rival below the watermark is refused.

use crate::{cluster::Cluster, limits};
use kula_lattice::{Dots, Live, Seen};
use kula_schema::Table;
use kula_types::{Dot, Seal};

/// Stands for all dots of the epochs before `below`.
#[derive(Clone, Copy)]
pub(crate) struct Watermark {
    below: u32,
}

impl Watermark {
    /// The highest watermark for a cell that was read after `table` was known. It spares the entries that stay, and their rivals.
    pub fn of(cluster: &impl Cluster, table: &Table, cell: &Dots, stays: impl Fn(&Dot) -> bool) -> Watermark {
        let sealed = table.seal.agreed().filter(|_| cluster.forgets_history()).map_or(0, |sealed| sealed.epoch);
        // A table's epochs have gaps, so the cell shows which was the last one.
        let last = cell.seen.iter().map(|run| run.epoch).filter(|epoch| *epoch < sealed).max().unwrap_or(0);
        let oldest = |(dot, live): (&Dot, &Live)| {
            live.entry().map_or(0, |entry| entry.rivals().iter().map(|rival| rival.epoch()).fold(dot.epoch(), u32::min))
        };
        Watermark { below: cell.live.iter().filter(|(dot, _)| stays(dot)).map(oldest).fold(last, u32::min) }
    }

    /// Whether the watermark alone is worth a write.
    pub fn saves_much(self, seen: &Seen) -> bool {
        seen.iter().filter(|run| run.epoch < self.below).count() >= limits::OLD_INTERVALS_MIN
    }

    pub fn put_into(self, seen: &mut Seen) {
        Seen::all_below(self.below).into_iter().for_each(|(mark, prev)| seen.insert(mark, prev));
    }
}

/// The rivals that a retry's entry names, if a read under `seal` has found none of them. A sealed one will never come, and
/// needs no name. None if rule 1 allows no entry.
pub(crate) fn named_rivals(rivals: &[Dot], seal: Seal) -> Option<Vec<Dot>> {
    let (near, far): (Vec<Dot>, Vec<Dot>) = rivals.iter().partition(|rival| rival.epoch() + 1 >= seal.epoch());
    far.iter().all(|rival| seal.agreed().is_some_and(|sealed| rival.epoch() < sealed.epoch)).then_some(near)
}

/// Whether the set cannot tell the dots of this epoch apart any more.
pub(crate) fn covers(seen: &Seen, epoch: u32) -> bool {
    seen.watermark() >= Some(epoch)
}
