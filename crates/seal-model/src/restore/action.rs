//! All that can happen, as the search sees it.

use super::{
    healing::Fault,
    replica::{REPLICA_COUNT, Row, others},
    scenario::Setup,
    world::World,
};
use crate::{invariants::Violation, search::Model};
use std::hash::Hash;

/// A bare number is the replica that acts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    BeginRestore {
        absent: Option<usize>,
    },
    Record(usize),
    /// The schema gets `given_up` and the restore's record. `clock` is the last round whose date the clock has passed.
    Mark {
        clock: u8,
    },
    WriteRow(usize),
    RecordDone(usize),
    Finish,
    Abandon(usize),
    LearnRestore(usize),
    LearnRound(usize),
    BeginRound,
    Check(usize),
    Compare {
        without: usize,
    },
    Confirm(usize),
    Seal,
    AntiEntropy {
        without: usize,
    },
    ReadRepair {
        from: usize,
        to: usize,
    },
    Fail(usize, Fault),
    ConfirmSchema(usize),
    Pull {
        to: usize,
        from: usize,
    },
    BecomeWhole(usize),
}

impl Model for Setup<'_> {
    type Action = Action;
    type World = World;

    fn start(&self) -> World {
        let mut world = World::default();
        if self.scenario.has_deleted_row {
            world.replicas.iter_mut().for_each(|replica| replica.deleted = Row::Tombstone);
            world.replicas[0].deleted = Row::Value;
        }
        world
    }

    fn actions(&self) -> Vec<Action> {
        let mut actions = vec![Action::BeginRestore { absent: None }, Action::Finish, Action::BeginRound, Action::Seal];
        actions.extend((0..=self.scenario.rounds).map(|clock| Action::Mark { clock }));
        for replica in 0..REPLICA_COUNT {
            actions.extend([
                Action::BeginRestore { absent: Some(replica) },
                Action::Record(replica),
                Action::WriteRow(replica),
                Action::RecordDone(replica),
                Action::LearnRestore(replica),
                Action::LearnRound(replica),
                Action::Check(replica),
                Action::Compare { without: replica },
                Action::Confirm(replica),
                Action::AntiEntropy { without: replica },
                Action::BecomeWhole(replica),
            ]);
            actions.extend(others(replica).map(|from| Action::ReadRepair { from, to: replica }));
            actions.extend(others(replica).map(|from| Action::Pull { to: replica, from }));
            actions.extend(self.scenario.may_abandon.then_some(Action::Abandon(replica)));
            if self.scenario.has_fault {
                let faults = [Fault::RowDamaged, Fault::RangeDamaged, Fault::RolledBack];
                actions.extend(faults.map(|fault| Action::Fail(replica, fault)));
                actions.push(Action::ConfirmSchema(replica));
            }
        }
        actions
    }

    fn after(&self, world: &World, action: Action) -> Option<World> {
        let mut next = *world;
        match action {
            Action::BeginRestore { absent } => next.begin_restore(self, absent)?,
            Action::Record(replica) => next.record(self, replica)?,
            Action::Mark { clock } => next.mark(self, clock)?,
            Action::WriteRow(replica) => next.write_row(self, replica)?,
            Action::RecordDone(replica) => next.record_done(replica)?,
            Action::Finish => next.finish(self)?,
            Action::Abandon(replica) => next.abandon(replica)?,
            Action::LearnRestore(replica) => next.learn_restore(self, replica)?,
            Action::LearnRound(replica) => next.learn_round(replica),
            Action::BeginRound => next.begin_round(self)?,
            Action::Check(replica) => next.check_member(self, replica)?,
            Action::Compare { without } => next.compare(self, without)?,
            Action::Confirm(replica) => next.confirm(self, replica)?,
            Action::Seal => next.seal()?,
            Action::AntiEntropy { without } => next.exchange(self, without, false)?,
            Action::ReadRepair { from, to } => next.repair_read(from, to)?,
            Action::Fail(replica, fault) => next.fail(self, replica, fault)?,
            Action::ConfirmSchema(replica) => next.confirm_schema(replica)?,
            Action::Pull { to, from } => next.pull(self, to, from)?,
            Action::BecomeWhole(replica) => next.become_whole(self, replica)?,
        }
        (next != *world).then_some(next)
    }

    fn check(&self, world: &World) -> Result<(), Violation> {
        world.check(self)
    }

    fn is_goal(&self, world: &World) -> bool {
        world.has_recovered(self)
    }

    fn canonical(world: World) -> impl Hash {
        world.sorted()
    }
}
