//! Sets a large partition aside after its turn, with the position up to which it is compared.
//!
//! The other partitions are then compared first, and large ones take turns. A position holds under any later ring and seal,
//! as the tokens do that a pass has left, so an interruption costs one step and not the whole partition.

use super::{Credit, Exchange, Stage, Walk};
use crate::limits;
use kula_types::DecoratedKey;
use std::rc::Rc;

/// The rows of one partition that are not compared yet.
#[derive(Debug)]
pub struct Unfinished {
    pub key: DecoratedKey,
    walk: Walk,
    /// The credit of the exchange that found the partition, so that a peer cannot make up one without an end.
    credit: Rc<Credit>,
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
    pub fn resuming(self, Unfinished { walk, credit, .. }: Unfinished) -> Self {
        Exchange { walk, credit, ..self }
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
            && let Some(key) =
                self.walk.partition_of(Stage::Chunks).or_else(|| self.walk.partition_of(Stage::Transfers))
        {
            self.set_aside(key);
        }
    }

    fn set_aside(&mut self, key: DecoratedKey) {
        let unfinished = Unfinished { walk: self.walk.take_partition(&key), key, credit: self.credit.clone() };
        if let Some(turns) = self.turns.as_mut().filter(|_| !unfinished.walk.is_done()) {
            turns.aside.push(unfinished);
        }
    }
}
