//! The dots of entries, each with the sequence of the one before it in its chain (`docs/mechanism/cell.md`, "The cell").
//!
//! A counter is a chain of its own, so that its dead dots stay one interval for each actor even if its neighbours are busy
//! too. All other cells of a key share a chain, because one context is applied to any of them.

use crate::{
    cluster::{CellAt, Target},
    limits::REMEMBERED_CHAINS,
    subtotal::Subtotals,
};
use kula_fault::AgeingMutant;
use kula_lattice::Chains;
use kula_types::{Actor, Dot};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Last sequence of the dots that any fold may take. Higher ones are *private* (`subtotal.rs`).
const SHARED_SEQ_MAX: u64 = Dot::SEQ_MAX / 2;
/// The bit in which the actor of private dots differs from the other one. It is among an actor's random bits.
const PRIVATE_ACTOR_BIT: u64 = 1 << 31;

pub(crate) fn is_private(dot: Dot) -> bool {
    dot.seq() > SHARED_SEQ_MAX
}

pub struct Minter {
    actor: Actor,
    last: u64,
    chains: Chains,
    /// Absent until this process first misses a quorum.
    private: Option<Box<Private>>,
}

/// The source of a process's private dots, and its memory of which of them it has summed up.
pub(crate) struct Private {
    pub minter: Minter,
    pub subtotals: Subtotals,
}

impl Minter {
    /// `actor` must never have been used before.
    pub const fn new(actor: Actor) -> Self {
        Minter { actor, last: 0, chains: Chains::new(REMEMBERED_CHAINS), private: None }
    }

    pub(crate) fn private(&mut self) -> &mut Private {
        self.private.get_or_insert_with(|| {
            let minter = Minter { last: SHARED_SEQ_MAX + 1, ..Minter::new(Actor(self.actor.0 ^ PRIVATE_ACTOR_BIT)) };
            Box::new(Private { minter, subtotals: Subtotals::default() })
        })
    }

    /// Whether this process has minted the dot as a private one.
    pub(crate) fn owns(&self, dot: Dot) -> bool {
        is_private(dot) && self.private.as_ref().is_some_and(|private| private.minter.actor == dot.actor())
    }

    pub(crate) fn next(&mut self, epoch: u32) -> Dot {
        if self.last == SHARED_SEQ_MAX || self.last == Dot::SEQ_MAX {
            // The low bits of an actor are random, so its successor is as unused as a newly drawn one.
            *self = Minter::new(Actor(self.actor.0.wrapping_add(1)));
        }
        self.last += 1;
        Dot::new(self.actor, epoch, self.last)
            .unwrap_or_else(|error| unreachable!("a schema's epochs are valid: {error}"))
    }

    /// Appends the latest dot to the chain of a counter, or with None to that of the key. Returns the dot's `prev`.
    pub(crate) fn link(&mut self, target: &Target, counter: Option<&CellAt>, dot: Dot) -> u64 {
        if AgeingMutant::CountersKeepHistory.is_planted() {
            return self.chains.link(0, dot);
        }
        // An addition may follow a truncate into the next generation, so its chain must go on there.
        let mut chain = xxh3_64_with_seed(&target.table.identity().0, 0);
        // Each part is hashed by itself, or row "23" of key "1" would share the chain of row "3" of key "12".
        chain = xxh3_64_with_seed(target.key.as_bytes(), chain);
        if let Some(CellAt { row, id }) = counter {
            chain = xxh3_64_with_seed(row.as_ref().map_or(&[], |row| row.as_bytes()), chain);
            chain = xxh3_64_with_seed(&id.column.0.to_le_bytes(), chain);
        }
        self.chains.link(chain, dot)
    }
}
