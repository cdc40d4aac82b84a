//! The state of the model, the arrival of messages, and the invariants.

use super::{Action, Setup, worker::Worker};
use crate::{invariants::Violation, search::Model, search::require};
use std::{fmt, hash::Hash};

pub(super) const OWNERS: usize = 3;
pub(super) const QUORUM: usize = 2;
const WORKERS: usize = 2;

/// The content of the slot at one owner. The join is the maximum.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub(super) enum Slot {
    #[default]
    Empty,
    Record,
    Cleared,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(super) struct Owner {
    pub slot: Slot,
    /// Whether its list counts in the open round.
    pub has_listed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct World {
    pub(super) owners: [Owner; OWNERS],
    pub(super) workers: [Worker; WORKERS],
    pub(super) has_begun: bool,
    /// The highest epochs under which the record and the changes were sent; None once a fence refuses them.
    pub(super) sent_record: Option<u8>,
    pub(super) sent_changes: Option<u8>,
    pub(super) is_clear_sent: bool,
    pub(super) is_changed: [bool; 2],
    /// The epoch of the delete.
    deleted: Option<u8>,
    has_returned: bool,
    pub(super) opened: u8,
    pub(super) fenced: u8,
    pub(super) sealed: u8,
    /// The latest round in which the slot was listed, and the latest in which the whole log was.
    pub(super) listed: u8,
    pub(super) remembered: u8,
    pub(super) purged: u8,
    pub(super) log_epoch: u8,
    pub(super) is_clear_sealed: bool,
}

impl World {
    /// The number of owners that would acknowledge the record.
    pub(super) fn copies(&self) -> usize {
        self.owners.iter().filter(|owner| owner.slot != Slot::Empty).count()
    }

    pub(super) fn join(&mut self, owner: usize, slot: Slot) {
        self.owners[owner].slot = self.owners[owner].slot.max(slot);
    }

    fn is_delete_purged(&self) -> bool {
        self.deleted.is_some_and(|epoch| epoch < self.purged)
    }

    /// The delete's coordinator may not know the open round, which is the worse case.
    fn delete(&mut self, setup: &Setup<'_>) -> Option<()> {
        require(self.has_begun && (self.copies() >= QUORUM || setup.scenario.forbids_late_writes))?;
        self.deleted.get_or_insert(self.fenced);
        Some(())
    }

    fn change(&mut self, partition: usize) {
        self.is_changed[partition] = true;
        self.has_returned |= partition == 0 && self.is_delete_purged();
    }
}

impl Model for Setup<'_> {
    type Action = Action;
    type World = World;

    fn start(&self) -> World {
        World::default()
    }

    fn actions(&self) -> Vec<Action> {
        let mut all = vec![Action::Begin, Action::Delete, Action::Open, Action::Fence, Action::RoundOfLog];
        all.extend([true, false].map(|are_others_listed| Action::Seal { are_others_listed }));
        all.extend([0, 1].map(|partition| Action::ChangeArrives { partition }));
        for worker in 0..WORKERS {
            all.extend((0..OWNERS).map(|unasked| Action::Find { worker, unasked }));
            all.extend([Action::Store { worker }, Action::Send { worker }, Action::Retry { worker }]);
            all.extend([Action::Clear { worker }, Action::GiveUp { worker }]);
        }
        for owner in 0..OWNERS {
            all.extend([Action::RecordArrives { owner }, Action::ClearArrives { owner }]);
            all.extend((0..OWNERS).filter(|peer| *peer != owner).map(|peer| Action::List { owner, peer }));
        }
        all
    }

    fn after(&self, before: &World, action: Action) -> Option<World> {
        let mut world = *before;
        match action {
            Action::Begin => world.begin(),
            Action::Find { worker, unasked } => world.find(worker, unasked),
            Action::Store { worker } => world.store(self, worker),
            Action::Send { worker } => world.send(self, worker),
            Action::Retry { worker } => world.retry(self, worker),
            Action::Clear { worker } => world.clear(self, worker),
            Action::GiveUp { worker } => world.give_up(worker),
            Action::RecordArrives { owner } => world.sent_record.map(|_| world.join(owner, Slot::Record)),
            Action::ClearArrives { owner } => world.is_clear_sent.then(|| world.join(owner, Slot::Cleared)),
            Action::ChangeArrives { partition } => world.sent_changes.map(|_| world.change(partition)),
            Action::Delete => world.delete(self),
            Action::Open => world.open(self),
            Action::Fence => world.fence(),
            Action::List { owner, peer } => world.list(self, owner, peer),
            Action::Seal { are_others_listed } => world.seal(self, are_others_listed),
            Action::RoundOfLog => world.round_of_log(self),
        }?;
        world.sent_changes.take_if(|epoch| *epoch < world.fenced);
        world.sent_record.take_if(|epoch| *epoch < world.log_epoch);
        (world != *before).then_some(world)
    }

    fn check(&self, world: &World) -> Result<(), Violation> {
        let will_be_found = world.owners.iter().map(|owner| owner.slot).max() == Some(Slot::Record);
        if world.is_changed[0] != world.is_changed[1] && !will_be_found {
            return Err(Violation::HalfBatch);
        }
        if world.has_returned { Err(Violation::Resurrected) } else { Ok(()) }
    }

    fn is_goal(&self, world: &World) -> bool {
        world.is_delete_purged() && world.is_changed == [true; 2]
    }

    fn canonical(mut world: World) -> impl Hash {
        world.owners.sort_unstable();
        world.workers.sort_unstable();
        world
    }
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let World { opened, fenced, sealed, remembered, purged, is_changed, workers, .. } = self;
        let slots = self.owners.map(|owner| owner.slot);
        write!(
            f,
            "{opened}/{fenced}/{sealed} remembered {remembered} purged {purged} {slots:?} {is_changed:?} {workers:?}"
        )
    }
}
