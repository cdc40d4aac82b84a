//! All that can happen, as the search sees it.

use super::{
    replica::{REPLICA_COUNT, others},
    row::Entries,
    scenario::Setup,
    world::World,
};
use crate::{cell::Epoch, invariants::Violation, search::Model};
use std::hash::Hash;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// The scenario's next write reaches `replica` and, unless it times out, the one after it.
    Write {
        epoch: Epoch,
        replica: usize,
    },
    Deliver {
        write: usize,
        replica: usize,
    },
    Expire {
        write: usize,
    },
    Open,
    Fence,
    /// Anti-entropy between the other two replicas. After a fence it counts as the round's comparison.
    Exchange {
        without: usize,
    },
    Seal,
    Learn {
        replica: usize,
    },
    Flush {
        replica: usize,
    },
    Compact {
        replica: usize,
    },
    Fail {
        replica: usize,
        left: Entries,
    },
    Pull {
        source: usize,
    },
}

impl Model for Setup<'_> {
    type Action = Action;
    type World = World;

    fn start(&self) -> World {
        let mut world = World::default();
        world.replicas.iter_mut().take(self.scenario.memtable_count).for_each(|replica| replica.has_memtable = true);
        world
    }

    fn actions(&self) -> Vec<Action> {
        let write_count = self.scenario.writes.len();
        let mut actions = vec![Action::Open, Action::Fence, Action::Seal];
        actions.extend((0..write_count).map(|write| Action::Expire { write }));
        for replica in 0..REPLICA_COUNT {
            actions.extend((0..=self.scenario.rounds).map(|epoch| Action::Write { epoch, replica }));
            actions.extend((0..write_count).map(|write| Action::Deliver { write, replica }));
            actions.extend([
                Action::Exchange { without: replica },
                Action::Learn { replica },
                Action::Compact { replica },
            ]);
            actions.extend((replica < self.scenario.memtable_count).then_some(Action::Flush { replica }));
            if self.scenario.has_fault {
                actions.extend(Entries::subsets(write_count).map(|left| Action::Fail { replica, left }));
                actions.push(Action::Pull { source: replica });
            }
        }
        actions
    }

    fn after(&self, world: &World, action: Action) -> Option<World> {
        let mut next = *world;
        match action {
            Action::Write { epoch, replica } => next.write(self, epoch, replica)?,
            Action::Deliver { write, replica } => next.deliver(self, write, replica)?,
            Action::Expire { write } => next.expire(self, write)?,
            Action::Open => next.open(self)?,
            Action::Fence => next.fence()?,
            Action::Exchange { without } => {
                next.exchange(self, others(without))?;
                next.note_compared(without);
            }
            Action::Seal => next.seal(self)?,
            Action::Learn { replica } => next.replicas[replica].learn(world.rounds.published),
            Action::Flush { replica } => next.flush(replica),
            Action::Compact { replica } => next.compact(self, replica)?,
            Action::Fail { replica, left } => next.fail(replica, left)?,
            Action::Pull { source } => next.pull(self, source)?,
        }
        (next != *world).then_some(next)
    }

    fn check(&self, world: &World) -> Result<(), Violation> {
        world.check(self)
    }

    fn is_goal(&self, world: &World) -> bool {
        !world.history.purged.is_empty()
    }

    fn canonical(mut world: World) -> impl Hash {
        world.replicas.sort_unstable();
        world
    }
}
