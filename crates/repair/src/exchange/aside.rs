//! Sets a wide partition aside, with the position up to which it is compared.
//!
//! The other partitions are then compared first, and large ones take turns. A position holds under any later ring and seal,
//! as the tokens do that a pass has left, so an interruption costs one step and not the whole partition.

use super::{Credit, Exchange, Stage, Walk};
use crate::{limits, local::Data};
use kula_types::{DecoratedKey, Mono};
use std::rc::Rc;

/// The rows of one partition that are not compared yet.
#[derive(Debug)]
pub struct Unfinished {
    pub key: DecoratedKey,
    /// The part of the data in which it was found to differ.
    pub data: Data,
    walk: Walk,
    /// The credit of the exchange that found the partition, so that a peer cannot make up one without an end.
    credit: Rc<Credit>,
}

#[derive(Default)]
pub(super) struct Turns {
    current: Option<Turn>,
    /// Wide partitions that may still be set aside before their first turn.
    room: usize,
    pub aside: Vec<Unfinished>,
}

/// The steps in a row that one partition has had.
struct Turn {
    key: DecoratedKey,
    began: Mono,
    steps: u32,
}

impl Exchange<'_> {
    /// Lets the exchange set partitions aside, which its `Lanes` then hand out.
    pub fn in_turns(self, room: usize) -> Self {
        Exchange { turns: Some(Turns { room, ..Turns::default() }), ..self }
    }

    /// Sets a wide partition aside that was just queued, if there is room. Nobody knows yet how large it is.
    pub(super) fn let_others_pass(&mut self, key: DecoratedKey) {
        if let Some(turns) = self.turns.as_mut().filter(|turns| turns.room > 0) {
            turns.room -= 1;
            self.set_aside(key);
        }
    }

    /// The exchange that gives a partition its next turn.
    pub fn resuming(self, Unfinished { walk, credit, .. }: Unfinished) -> Self {
        Exchange { walk, credit, ..self }
    }

    /// Counts a step that has succeeded, and ends its partition's turn if that was the last one.
    pub(super) fn count_step(&mut self, key: Option<DecoratedKey>, began: Mono) {
        let (Some(turns), Some(key)) = (&mut self.turns, key) else { return };
        let mut turn = turns.current.take().filter(|turn| turn.key == key).unwrap_or(Turn { key, began, steps: 0 });
        turn.steps += 1;
        if turn.steps < limits::TURN_STEPS && self.local.node.now.get().since(turn.began) < limits::TURN_TIME {
            turns.current = Some(turn);
        } else {
            self.set_aside(turn.key);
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
        let (walk, data) = (self.walk.take_partition(&key), self.local.data);
        let unfinished = Unfinished { walk, key, data, credit: self.credit.clone() };
        if let Some(turns) = self.turns.as_mut().filter(|_| !unfinished.walk.is_done()) {
            turns.aside.push(unfinished);
        }
    }
}
