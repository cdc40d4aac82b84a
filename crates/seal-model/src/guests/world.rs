//! The state of the model, and its invariants.

use super::{
    Action, Rule, Setup,
    keeper::{Keeper, Write},
};
use crate::{invariants::Violation, search::Model, world::require};
use std::{fmt, hash::Hash};

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct World {
    pub(super) keepers: [Keeper; 2],
    pub(super) write: Option<Write>,
    /// Whether the owners have ever had the write.
    pub(super) is_stored: bool,
    /// The epoch of the delete.
    pub(super) deleted: Option<u8>,
    pub(super) has_returned: bool,
    pub(super) opened: u8,
    pub(super) fenced: u8,
    pub(super) sealed: u8,
    /// Fences need all words until they have reached this epoch.
    pub(super) awaited: u8,
    /// The latest fence that lacked a word.
    pub(super) unheard: u8,
    /// The latest such fence that the guarantees allow: of a strict keyspace and a table with a grace.
    pub(super) excused: u8,
    pub(super) is_sloppy: bool,
    pub(super) has_grace: bool,
    pub(super) is_old: bool,
}

impl World {
    /// A round purges what the round before it has sealed.
    pub(super) fn is_delete_purged(&self) -> bool {
        self.deleted.is_some_and(|epoch| epoch + 1 < self.sealed)
    }

    pub(super) fn may_be_late(&self, setup: &Setup<'_>, write: Write) -> bool {
        write.may_miss_fence && write.epoch < self.excused && !setup.scenario.forbids_late_writes
    }

    fn delete(&mut self) -> Option<()> {
        require(self.write.is_some() && self.deleted.is_none())?;
        self.deleted = Some(self.fenced);
        Some(())
    }
}

impl Model for Setup<'_> {
    type Action = Action;
    type World = World;

    fn start(&self) -> World {
        World { is_sloppy: self.scenario.is_sloppy, is_old: self.scenario.is_old, has_grace: true, ..World::default() }
    }

    fn actions(&self) -> Vec<Action> {
        let mut all = vec![Action::Delete, Action::Bequeath, Action::RestoreDisk, Action::Open, Action::Fence];
        all.extend([Action::Seal, Action::ChangeMode, Action::ChangeGrace, Action::Upgrade]);
        for epoch in 0..self.scenario.rounds {
            all.extend([true, false].map(|is_guest| Action::Write { epoch, is_guest }));
        }
        for keeper in 0..2 {
            all.extend([Action::Learn { keeper }, Action::GiveWord { keeper }, Action::Hide { keeper }]);
            all.extend([true, false].map(|is_heard| Action::Deliver { keeper, is_heard }));
        }
        all
    }

    fn after(&self, before: &World, action: Action) -> Option<World> {
        let mut world = *before;
        match action {
            Action::Write { epoch, is_guest } => world.write(self, epoch, is_guest)?,
            Action::Delete => world.delete()?,
            Action::Learn { keeper } => world.keepers[keeper].opened = world.opened,
            Action::GiveWord { keeper } => world.give_word(self, keeper)?,
            Action::Deliver { keeper, is_heard } => world.deliver(self, keeper, is_heard)?,
            Action::Hide { keeper } => world.keepers[keeper].is_shown = false,
            Action::Bequeath => world.bequeath(self)?,
            Action::RestoreDisk => world.restore_disk(self)?,
            Action::Open => world.open(self)?,
            Action::Fence => world.fence(self)?,
            Action::Seal => world.sealed = world.fenced,
            Action::ChangeMode => world.change_mode(self)?,
            Action::ChangeGrace => world.has_grace ^= true,
            Action::Upgrade => world.upgrade(self)?,
        }
        (world != *before).then_some(world)
    }

    fn check(&self, world: &World) -> Result<(), Violation> {
        let Some(write) = world.write else { return Ok(()) };
        if !world.is_stored && world.keepers.iter().all(|keeper| keeper.hint.is_none()) {
            return Err(Violation::Lost);
        }
        // A keeper that knows a round knows the fence before it, and hides the guests below that.
        let shows = |keeper: &Keeper| keeper.is_shown && keeper.opened <= write.epoch + 1;
        let is_hidden = write.epoch < world.sealed && self.obeys(Rule::HideBelowRead);
        let is_read = world.is_sloppy && !is_hidden && world.is_delete_purged() && world.keepers.iter().any(shows);
        if world.has_returned || is_read { Err(Violation::Resurrected) } else { Ok(()) }
    }

    fn is_goal(&self, world: &World) -> bool {
        world.is_delete_purged()
    }

    fn canonical(world: World) -> impl Hash {
        world
    }
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let World { opened, fenced, sealed, awaited, unheard, .. } = self;
        let keepers = self.keepers.map(|keeper| (keeper.opened, keeper.hint, keeper.is_shown));
        write!(f, "{opened}/{fenced}/{sealed} awaited {awaited} unheard {unheard} {keepers:?}")
    }
}
