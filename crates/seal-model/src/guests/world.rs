//! The state of the model, and its invariants.

use super::{
    Action, Rule, Scenario, Setup,
    keeper::{Keeper, Write},
};
use crate::{invariants::Violation, search::Model, search::require};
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
    /// Fences need all words until `heard` has reached this epoch.
    pub(super) awaited: u8,
    /// The latest fence that had all words.
    pub(super) heard: u8,
    /// The latest fence without some word that the guarantees allow: of a strict keyspace, in a table that is not announced.
    pub(super) excused: u8,
    pub(super) is_sloppy: bool,
    pub(super) has_grace: bool,
    /// Whether the leader knows that the table takes writes at `ANY`.
    pub(super) is_announced: bool,
    pub(super) is_old: bool,
    /// Whether the schema has changed in format 6.
    pub(super) has_eras: bool,
    pub(super) mode_changes: u8,
}

impl World {
    /// A round purges what the round before it has sealed.
    pub(super) fn is_delete_purged(&self) -> bool {
        self.deleted.is_some_and(|epoch| epoch + 1 < self.sealed)
    }

    pub(super) fn may_be_late(&self, setup: &Setup<'_>, write: Write) -> bool {
        let excused = if setup.scenario.has_lagging_nodes { self.fenced } else { self.excused };
        write.may_miss_fence && (self.heard..excused).contains(&write.epoch) && !setup.scenario.forbids_late_writes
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
        let Scenario { is_sloppy, is_old, is_calm_without_grace, .. } = *self.scenario;
        let keepers = [Keeper { is_old, ..Keeper::default() }, Keeper::default()];
        World { keepers, is_sloppy, is_old, has_eras: !is_old, has_grace: !is_calm_without_grace, ..World::default() }
    }

    fn actions(&self) -> Vec<Action> {
        let mut all = vec![Action::Delete, Action::Bequeath, Action::RestoreDisk, Action::Open];
        all.extend([Action::Seal, Action::ChangeGrace, Action::Upgrade]);
        all.extend([false, true].map(|is_behind| Action::Fence { is_behind }));
        all.extend((0..=self.scenario.rounds).map(|known| Action::ChangeMode { known }));
        for epoch in 0..self.scenario.rounds {
            let kinds = [(true, true), (true, false), (false, false)];
            all.extend(kinds.map(|(is_guest, is_cut_off)| Action::Write { epoch, is_guest, is_cut_off }));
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
            Action::Write { epoch, is_guest, is_cut_off } => world.write(self, epoch, is_guest, is_cut_off)?,
            Action::Delete => world.delete()?,
            Action::Learn { keeper } => world.learn(keeper),
            Action::GiveWord { keeper } => world.give_word(self, keeper)?,
            Action::Deliver { keeper, is_heard } => world.deliver(self, keeper, is_heard)?,
            Action::Hide { keeper } => world.keepers[keeper].is_shown = false,
            Action::Bequeath => world.bequeath(self)?,
            Action::RestoreDisk => world.restore_disk(self)?,
            Action::Open => world.open(self)?,
            Action::Fence { is_behind } => world.fence(self, is_behind)?,
            Action::Seal => world.sealed = world.fenced,
            Action::ChangeMode { known } => world.change_mode(self, known)?,
            Action::ChangeGrace => world.has_grace ^= !self.scenario.is_calm_without_grace,
            Action::Upgrade => world.is_old = false,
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
        let World { opened, fenced, sealed, awaited, heard, .. } = self;
        let keepers = self.keepers.map(|keeper| (keeper.opened, keeper.hint, keeper.is_shown));
        write!(f, "{opened}/{fenced}/{sealed} awaited {awaited} heard {heard} {keepers:?}")
    }
}
