//! Sets a large partition aside after its turn, with the position up to which it is compared.
//!
//! The other partitions are then compared first, and large ones take turns. A position holds under any later ring and seal,
//! as the tokens do that a pass has left, so an interruption costs one step and not the whole partition.

use super::{Exchange, Stage, queue::Chunked};
use crate::{limits, local::Rows};
use kula_types::DecoratedKey;
use std::{cell::Cell, collections::VecDeque, rc::Rc};

/// The rows of one partition that are not compared yet.
#[derive(Debug)]
pub struct Unfinished {
    pub key: DecoratedKey,
    chunks: VecDeque<Chunked>,
    transfers: VecDeque<Rows>,
    /// The credit of the exchange that found the partition, so that a peer cannot make up one without an end.
    credit: Rc<Cell<u64>>,
}

#[derive(Default)]
pub(super) struct Turns {
    /// The partition of the last steps, and their number.
    current: Option<(DecoratedKey, u32)>,
    pub aside: Vec<Unfinished>,
}

impl Exchange<'_> {
    /// Lets the exchange set partitions aside, which its `Lanes` then hand out.
    pub fn in_turns(self) -> Self {
        Exchange { turns: Some(Turns::default()), ..self }
    }

    /// The exchange that gives a partition its next turn.
    pub fn resuming(self, Unfinished { chunks, transfers, credit, .. }: Unfinished) -> Self {
        Exchange { chunks, transfers, credit, ..self }
    }

    /// The partition with which a step of this stage begins.
    pub(super) fn partition_of(&self, stage: Stage) -> Option<DecoratedKey> {
        let rows = match stage {
            Stage::Chunks => self.chunks.front().map(|chunked| &chunked.rows),
            Stage::Transfers => self.transfers.front(),
            Stage::Roots | Stage::Children | Stage::Listings => None,
        };
        rows.map(|rows| rows.key.clone())
    }

    /// Counts a step that has succeeded, and ends its partition's turn if that was the last one.
    pub(super) fn count_step(&mut self, key: Option<DecoratedKey>) {
        let (Some(turns), Some(key)) = (&mut self.turns, key) else { return };
        let steps = 1 + turns.current.take().filter(|(current, _)| *current == key).map_or(0, |(_, steps)| steps);
        if steps < limits::TURN_STEPS {
            turns.current = Some((key, steps));
        } else {
            self.set_aside(key);
        }
    }

    /// Sets aside all partitions that are queued, because the exchange is put off.
    pub(super) fn set_all_aside(&mut self) {
        while self.turns.is_some()
            && let Some(key) = self.partition_of(Stage::Chunks).or_else(|| self.partition_of(Stage::Transfers))
        {
            self.set_aside(key);
        }
    }

    fn set_aside(&mut self, key: DecoratedKey) {
        let (chunks, transfers);
        (chunks, self.chunks) = std::mem::take(&mut self.chunks).into_iter().partition(|it| it.rows.key == key);
        (transfers, self.transfers) = std::mem::take(&mut self.transfers).into_iter().partition(|it| it.key == key);
        let unfinished = Unfinished { key, chunks, transfers, credit: self.credit.clone() };
        if let Some(turns) = self.turns.as_mut().filter(|_| unfinished.chunks.len() + unfinished.transfers.len() > 0) {
            turns.aside.push(unfinished);
        }
    }
}
