//! The watermark of a counter or a quantity, which stands for its dead dots of old epochs (ADR 0047).
//!
//! A read after a seal has every sealed entry, so any other sealed dot may be called dead. But a retry takes a dead rival
//! for counted. Two rules keep it from judging by a watermark:
//!
//! 1. An entry names no rival below the prior seal of its round (`Table::prior_seal_at`), and a watermark ends at the prior seal
//!    of a round that is sealed itself. So the writer of a watermark has read all entries that name a dot below it.
//! 2. A retry that finds a rival below the watermark, and none above it, is refused.

use crate::{cluster::Known, limits};
use kula_fault::AgeingMutant;
use kula_lattice::{Dots, Live, Seen};
use kula_types::Dot;

/// Stands for all dots of the epochs before `below`.
#[derive(Clone, Copy)]
pub(crate) struct Watermark {
    below: u32,
}

impl Watermark {
    /// The highest watermark for a cell that was read after `known`. It spares the entries that stay, and their rivals.
    pub fn of(known: &Known, cell: &Dots, stays: impl Fn(&Dot) -> bool) -> Watermark {
        if AgeingMutant::CountersKeepHistory.is_planted() {
            return Watermark { below: 0 };
        }
        let is_round_sealed = known.seal.agreed() == known.seal.opened;
        let prior = known.prior_seal.filter(|_| is_round_sealed).unwrap_or(0);
        // A young cell has no old dots, and needs no watermark.
        let end = cell.seen.iter().map(|run| run.epoch + 1).filter(|end| *end <= prior).max().unwrap_or(0);
        let oldest = |(dot, live): (&Dot, &Live)| {
            live.entry().map_or(0, |entry| entry.rivals().iter().map(|rival| rival.epoch()).fold(dot.epoch(), u32::min))
        };
        Watermark { below: cell.live.iter().filter(|(dot, _)| stays(dot)).map(oldest).fold(end, u32::min) }
    }

    /// Whether the watermark alone is worth a write.
    pub fn saves_much(self, seen: &Seen) -> bool {
        seen.iter().filter(|run| run.epoch < self.below).count() >= limits::OLD_INTERVALS_MIN
    }

    pub fn put_into(self, seen: &mut Seen) {
        Seen::all_below(self.below).into_iter().for_each(|(mark, prev)| seen.insert(mark, prev));
    }
}

/// The rivals that a retry's entry names, if a read after `known` has found none of them. One below the prior seal
/// will never come, and needs no name. None if the read cannot prove such a rival absent.
pub(crate) fn named_rivals(rivals: &[Dot], known: &Known, has_guests: bool) -> Option<Vec<Dot>> {
    let named: Vec<Dot> = rivals.iter().copied().filter(|rival| Some(rival.epoch()) >= known.prior_seal).collect();
    // A fallback lacks sealed entries, and so may an owner after an accepted loss.
    let has_all_sealed = !has_guests && known.seal.agreed().is_some();
    (has_all_sealed || named.len() == rivals.len()).then_some(named)
}

/// Whether the set cannot tell the dots of this epoch apart any more.
pub(crate) fn covers(seen: &Seen, epoch: u32) -> bool {
    seen.watermark() >= Some(epoch)
}
