//! The clients' requests and answers, call by call, and the replicas' content in the end: the observer's notes.
//!
//! The history decides nothing and the oracle does not read it; `account` counts from it what people want to know of a
//! run.

use crate::{client::ClientAnswer, oracle::KeyId, plan::Command, time::Micros, value_tags::operation_of, world::World};
use kula_coordinator::Applied;
use kula_kv::{Found, KvError};
use kula_lattice::{Join, Partition};
use kula_types::Consistency;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Put,
    Delete,
    Get,
    List,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Answered,
    /// Nothing was done, and the client knows it.
    Refused,
    /// A write may have been applied or not.
    Unknown,
    /// The node that was asked does not run.
    NobodyThere,
}

/// One request of one client.
pub struct Call {
    pub action: Action,
    /// `None`: the checker's own, in the end.
    pub client: Option<usize>,
    pub machine: usize,
    pub key: Option<KeyId>,
    pub level: Consistency,
    pub began: Micros,
    pub ended: Micros,
    pub outcome: Outcome,
    /// The operations whose values it showed.
    pub shown: Vec<usize>,
    /// Siblings that it did not show.
    pub more: u64,
}

#[derive(Default)]
pub struct History {
    /// The call of each operation. An operation that is tried again is one call, which lasts until its last answer.
    pub calls: BTreeMap<usize, Call>,
    /// The owners' content in the end, joined.
    pub in_the_end: BTreeMap<KeyId, Partition>,
}

impl History {
    pub fn nobody_there(&mut self, world: &World, index: usize) {
        if let Some(operation) = world.plan.operations.get(index) {
            let (machine, client, level) = (operation.machine, operation.client, operation.level);
            self.asked(world, index, machine, client, level, None);
            self.calls.entry(index).and_modify(|call| call.outcome = Outcome::NobodyThere);
        }
    }

    pub fn asked(
        &mut self,
        world: &World,
        index: usize,
        machine: usize,
        client: usize,
        level: Consistency,
        key: Option<KeyId>,
    ) {
        let action = match world.plan.operations.get(index).map(|operation| &operation.command) {
            Some(Command::Add { .. } | Command::Put { .. } | Command::CausalPut { .. } | Command::Repeat { .. }) => {
                Action::Put
            }
            Some(Command::Delete { .. } | Command::CausalDelete { .. }) => Action::Delete,
            Some(Command::ReadAdded { .. } | Command::Get { .. } | Command::CausalGet { .. }) | None => Action::Get,
            Some(Command::Scan { .. }) => Action::List,
            Some(
                Command::CreateTable { .. }
                | Command::DropTable
                | Command::Alter { .. }
                | Command::Rows { .. }
                | Command::Table { .. }
                | Command::Made { .. }
                | Command::Members(_),
            ) => return,
        };
        let client = (client != usize::MAX).then_some(client);
        let (began, ended, outcome) = (world.now, world.now, Outcome::Unknown);
        let call = Call { action, client, machine, key, level, began, ended, outcome, shown: Vec::new(), more: 0 };
        self.calls.entry(index).or_insert(call);
    }

    pub fn answered(&mut self, now: Micros, index: usize, answer: &ClientAnswer) {
        let Some(call) = self.calls.get_mut(&index) else { return };
        call.ended = now;
        call.outcome = match answer {
            ClientAnswer::Write(Ok(_)) | ClientAnswer::Scan(Ok(_)) => Outcome::Answered,
            ClientAnswer::Read(Ok(response)) => {
                (call.shown, call.more) = shown(&response.found);
                Outcome::Answered
            }
            ClientAnswer::Write(Err(error)) | ClientAnswer::Read(Err(error)) | ClientAnswer::Scan(Err(error)) => {
                of(error.as_ref())
            }
            ClientAnswer::Schema(_) | ClientAnswer::Rows(_) => return,
        };
    }

    /// Notes an owner's content of a key when all is over.
    pub fn holds(&mut self, key: &KeyId, partition: &Partition) {
        self.in_the_end.entry(key.clone()).or_default().join(partition.clone());
    }
}

fn of(error: Option<&KvError>) -> Outcome {
    match error.map(KvError::applied) {
        Some(Applied::No) => Outcome::Refused,
        Some(Applied::Unknown) | None => Outcome::Unknown,
    }
}

fn shown(found: &Found) -> (Vec<usize>, u64) {
    match found {
        Found::Nothing => (Vec::new(), 0),
        Found::One(value) => (operation_of(&value.value).into_iter().collect(), 0),
        Found::Siblings { siblings, more } => {
            (siblings.iter().filter_map(|sibling| operation_of(&sibling.value.value)).collect(), *more)
        }
    }
}
