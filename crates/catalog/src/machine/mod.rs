//! The catalogue machine: runs one operation at a time. Pure.
//!
//! A keyspace has a name in the schema and settings in the ring. Creating one commits the settings first and stores the
//! name after; dropping goes the other way. A crash in between leaves unused settings, which the next creation
//! overwrites, and never a keyspace without a replication factor.
//!
//! Statements first take the steps of `statements`, where from cluster format 8 on name and settings are decided together.
//!
//! A finished operation waits for the other nodes (`agreement`) while the next one runs. While `to_store` returns a
//! schema, the machine accepts only `Event::Stored` and new requests.

mod agreement;
mod confirmation;
mod forgetting;
mod history;
mod pulls;
mod statements;

use crate::{CatalogError, Command, limits};
use agreement::{Agreement, Known};
use bytes::Bytes;
pub use confirmation::SchemaState;
use kula_gossip::FactKey;
use kula_lattice::Join;
use kula_placement::{Mode, Ring};
use kula_ring::{RingChange, RingError};
use kula_schema::{ChangeError, Keyspace, Patch, Schema, SchemaDigest, Table, Touched};
use kula_types::{Mono, Name, NodeId, Overload, Timestamp};
use kula_values::UserType;
use kula_wire::verbs::catalog::{PullChanges, PulledChanges, SchemaStatus};
pub use statements::Forced;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

/// The result of an operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Changed {
    Keyspace(Keyspace),
    Table(Arc<Table>),
    Type(Arc<UserType>),
    Altered,
    Dropped,
    Seals,
    Restored,
}

/// Identifies an operation between the machine and the actor.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OperationId(pub u64);

#[derive(Debug)]
pub enum Event {
    /// A new operation. `now` becomes the timestamp of a creation or of changed options.
    Request { id: OperationId, now: Timestamp, change: Command },
    /// The ring answered the last `Effect::Commit`.
    Committed { outcome: Result<(), RingError> },
    /// Whether the schema that was `to_store` is durable.
    Stored { outcome: Result<(), CatalogError> },
    /// Comes every `limits::TICK`.
    Tick,
    /// The time of an `Effect::Wake` is over.
    Woken,
    /// A node sent its status.
    Status { from: NodeId, status: SchemaStatus },
    /// A node uses a table that is unknown here, so it has another schema.
    Differs { from: NodeId },
    /// The answer to a `PeerMessage::PullChanges`; None if there was none.
    PulledChanges { from: NodeId, answer: Option<PulledChanges> },
}

/// The other members that are up.
pub type Live = BTreeMap<NodeId, Peer>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    pub name: String,
    /// The digest that it announces by gossip.
    pub digest: Option<SchemaDigest>,
}

/// The time and the other nodes at one step of the machine.
pub struct StepContext<'a> {
    pub now: Mono,
    pub me: NodeId,
    /// This node's current ring.
    pub ring: &'a Ring,
    pub live: &'a Live,
}

#[derive(Debug)]
pub enum Effect {
    /// Commits a change to the ring. Answered by `Event::Committed`.
    Commit {
        change: RingChange,
    },
    /// The schema is now in force.
    Publish {
        schema: Arc<Schema>,
    },
    /// Announces a fact to all nodes by gossip: which schema is in force.
    Announce {
        key: FactKey,
        value: Bytes,
    },
    Answer {
        id: OperationId,
        answer: Result<Changed, CatalogError>,
    },
    Send {
        to: NodeId,
        message: PeerMessage,
    },
    /// Pulls the ring of a node that has a newer one.
    PullRing {
        from: NodeId,
    },
    /// Sends `Event::Woken` after this time.
    Wake {
        after: Duration,
    },
    Notice {
        notice: Notice,
    },
    /// The disk failed: the node must stop.
    Fence {
        cause: CatalogError,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerMessage {
    /// This node's status. Answered by `Event::Status`.
    Status(SchemaStatus),
    /// Asks for the changes of the peer's schema. Answered by `Event::PulledChanges`.
    PullChanges(PullChanges),
}

/// A warning for the log.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Notice {
    #[error("the schema of node {from} is not joined: {why}")]
    NotJoined { from: NodeId, why: CatalogError },
    #[error("dropped definitions are not forgotten yet: {why}")]
    NotForgotten { why: CatalogError },
}

pub struct Machine {
    /// The schema in force. Invariant: it is durable, and was the last one published.
    schema: Arc<Schema>,
    /// Digest of `schema`.
    digest: SchemaDigest,
    state: SchemaState,
    /// The number of partitions in the ring of the last step.
    pub(crate) partitions: u32,
    running: Option<Operation>,
    /// An operation whose next action waits while an era is turning.
    held: Option<Operation>,
    waiting: VecDeque<Waiting>,
    /// A creation that waits until this time, because another node may be creating the same keyspace.
    settling: Option<(Waiting, Mono)>,
    storing: Option<Storing>,
    /// Changes that are made here and wait for other nodes.
    agreeing: Vec<Agreement>,
    known: Known,
    history: history::History,
    pulls: pulls::Pulls,
    forgetting: forgetting::Forgetting,
    statements: statements::Statements,
    /// The disk failed: this node changes nothing any more and is about to stop.
    fenced: bool,
}

struct Waiting {
    id: OperationId,
    /// Timestamp of a creation or of changed options.
    now: Timestamp,
    change: Command,
    asked: Mono,
    /// The operation has waited for `limits::SETTLE` already.
    settled: bool,
    /// The statement has found no majority, and the operator wants it merged all the same.
    is_forced: bool,
}

/// The running operation.
struct Operation {
    id: OperationId,
    /// Actions that are left. The first one is running.
    actions: VecDeque<Action>,
    /// The answer after the last action.
    done: Changed,
}

/// The schema that is being stored.
struct Storing {
    schema: Arc<Schema>,
    touched: Touched,
    origin: Origin,
}

#[derive(Clone, Copy)]
enum Origin {
    /// The result of the running operation.
    Operation,
    /// The join with another node's schema, which has this digest.
    Peer {
        from: NodeId,
        digest: SchemaDigest,
    },
    Forgetting,
    /// The join with a delta that the ring has decided.
    Statements,
}

enum Action {
    /// Changes settings in the ring. A failure ends the operation.
    Commit(RingChange),
    /// Removes settings that no keyspace uses any more. A failure is ignored: the operator removes unused settings later.
    CleanUp(RingChange),
    /// Stores the name of a keyspace whose settings are committed.
    StoreName(Name, Timestamp),
    /// Joins a delta into the schema and stores it, unless it would exceed `bytes_max`.
    Store { delta: Schema, bytes_max: Option<usize> },
}

impl Machine {
    pub fn new(schema: Arc<Schema>) -> Machine {
        Machine {
            digest: schema.digest(),
            schema,
            state: SchemaState::Confirmed,
            partitions: 0,
            running: None,
            held: None,
            waiting: VecDeque::new(),
            settling: None,
            storing: None,
            agreeing: Vec::new(),
            known: Known::default(),
            history: history::History::default(),
            pulls: pulls::Pulls::default(),
            forgetting: forgetting::Forgetting::default(),
            statements: statements::Statements::default(),
            fenced: false,
        }
    }

    pub fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    pub fn digest(&self) -> SchemaDigest {
        self.digest
    }

    /// The fact that tells the other nodes which schema this one has.
    pub fn announcement(&self) -> (FactKey, Bytes) {
        (FactKey::SCHEMA, Bytes::copy_from_slice(&self.digest.0.to_le_bytes()))
    }

    /// The schema that must become durable before the machine goes on. The caller carries out the effects of the step
    /// first, and then calls `StateFile::store`.
    pub fn to_store(&self) -> Option<&Schema> {
        self.storing.as_ref().map(|storing| &*storing.schema)
    }

    /// The difference between the schema in force and `to_store`.
    pub(crate) fn patch_to_store(&self) -> Option<Patch> {
        self.storing.as_ref().map(|storing| storing.schema.patch([&storing.touched]))
    }

    pub(crate) fn changes_for(&mut self, pull: &PullChanges) -> Result<PulledChanges, CatalogError> {
        Ok(self.history.answer(&self.schema, pull)?)
    }

    fn store(&mut self, origin: Origin, mut next: Schema) {
        // Guests of earlier formats have no mark, so a fence would drop them. Each node knows the latest epoch of its
        // own guests.
        if self.schema.eras().is_none() && next.eras().is_some() {
            next.join(self.schema.await_guests(|table| next.current(table.id).is_some()));
        }
        self.storing = Some(Storing { touched: next.touched_since(&self.schema), schema: Arc::new(next), origin });
    }

    pub fn step(&mut self, context: &StepContext, event: Event, effects: &mut Vec<Effect>) {
        let awaited = matches!(event, Event::Stored { .. } | Event::Request { .. });
        assert!(awaited || self.storing.is_none(), "the disk's outcome comes before other events");
        self.partitions = context.ring.partitions;
        match event {
            Event::Request { id, now, change } => {
                self.enqueue(Waiting { id, now, change, asked: context.now, settled: false, is_forced: false }, effects)
            }
            Event::Committed { outcome } => match self.statements.proposal.take() {
                Some(proposal) => self.decided(context, proposal, outcome, effects),
                None => self.committed(context, outcome, effects),
            },
            Event::Stored { outcome } => self.stored(context, outcome, effects),
            Event::Tick => {
                self.compare(context, effects);
                self.history.tick(context.now);
                self.refuse_overdue(context, effects);
                // The proposer of a delta may have died before any node had stored it.
                if self.lacking_delta(context.ring).is_some() {
                    self.statements.begin_poll(context.now);
                }
                self.ask_to_forget(context, effects);
                self.notify_again(context, effects);
            }
            Event::Woken => self.notify_again(context, effects),
            Event::Status { from, status } => self.status_received(context, from, status, effects),
            Event::Differs { from } => self.pull(context, from, None),
            Event::PulledChanges { from, answer } => self.pulled_changes(context, from, answer, effects),
        }
        if self.settling.as_ref().is_some_and(|(_, until)| context.now >= *until)
            && let Some((settled, _)) = self.settling.take()
        {
            self.waiting.push_front(Waiting { settled: true, ..settled });
        }
        self.forget(context);
        let knows_era = self.knows_open_era(context.ring);
        if !knows_era {
            self.refuse_unconfirmed(context, effects);
        }
        let is_free = knows_era && !self.is_held(context);
        if is_free
            && self.storing.is_none()
            && let Some(operation) = self.held.take()
        {
            self.go_on(context, operation, effects);
        }
        while is_free
            && self.running.is_none()
            && self.settling.is_none()
            && self.storing.is_none()
            && self.statements.proposal.is_none()
            && let Some(next) = self.next_operation(context, effects)
        {
            self.begin(context, next, effects);
        }
        self.pull_changes(context, effects);
        self.check_agreements(context, effects);
    }

    fn begin(&mut self, context: &StepContext, next: Waiting, effects: &mut Vec<Effect>) {
        if next.change == Command::Agree {
            let unsure = context.live.keys().filter(|node| self.known.statuses.get(node) != Some(&self.mine(context)));
            self.send_status(context, unsure.copied(), effects);
        }
        if !next.settled && self.is_half_made(context, &next.change) {
            self.settling = Some((next, context.now.after(limits::SETTLE)));
            effects.push(Effect::Wake { after: limits::SETTLE });
            context.live.keys().for_each(|node| self.pull(context, *node, None));
            return;
        }
        let Waiting { id, now, change, .. } = next;
        match self.plan(context.ring, now, change) {
            Ok((actions, done)) => self.go_on(context, Operation { id, actions: actions.into(), done }, effects),
            Err(error) => effects.push(Effect::Answer { id, answer: Err(error) }),
        }
    }

    /// Whether the ring has other settings for a keyspace that does not exist in the schema. They are left over from a
    /// dropped keyspace, or another node is creating the keyspace right now.
    fn is_half_made(&self, context: &StepContext, change: &Command) -> bool {
        let Command::CreateKeyspace { name, settings } = change else { return false };
        let others = context.ring.settings(name).is_some_and(|found| found != settings);
        others && self.schema.keyspace(name.as_str()).is_none() && !context.live.is_empty()
    }

    fn enqueue(&mut self, request: Waiting, effects: &mut Vec<Effect>) {
        let waiting = self.waiting.len().max(self.agreeing.len());
        let max = limits::OPERATIONS_WAITING_MAX.min(limits::AGREEING_MAX);
        if waiting >= max {
            let full = Overload::count(&"catalog".into(), waiting, max);
            return effects.push(Effect::Answer { id: request.id, answer: Err(CatalogError::Overloaded(full)) });
        }
        self.waiting.push_back(request);
    }

    /// The delta that makes a change in `schema`, and its result.
    fn judge(
        &self,
        schema: &Schema,
        ring: &Ring,
        now: Timestamp,
        change: &Command,
    ) -> Result<(Schema, Changed), CatalogError> {
        if self.fenced {
            return Err(CatalogError::Fenced);
        }
        if ring.is_none() {
            return Err(RingError::NoRing.into());
        }
        if let Command::CreateKeyspace { settings, .. } | Command::AlterKeyspace { settings, .. } = change {
            settings.check()?;
        }
        if let Command::CreateKeyspace { name, settings } = change
            && schema.keyspace(name.as_str()).is_some()
            && ring.settings(name) != Some(settings)
        {
            return Err(CatalogError::KeyspaceConflict { keyspace: name.clone() });
        }
        Ok(change.delta(schema, ring, now)?)
    }

    /// The actions of a change, and its result.
    fn plan(&self, ring: &Ring, now: Timestamp, change: Command) -> Result<(Vec<Action>, Changed), CatalogError> {
        let (delta, done) = self.judge(&self.schema, ring, now, &change)?;
        let bytes_max = change.needs_room().then_some(limits::DEFINED_BYTES_MAX);
        let actions = match change {
            Command::CreateKeyspace { name, settings } => {
                let instead_of = ring.settings(&name).cloned();
                let set = RingChange::CreateKeyspace { name: name.clone(), settings, instead_of };
                vec![Action::Commit(set), Action::StoreName(name, now)]
            }
            Command::AlterKeyspace { name, settings } => {
                // The guests of a sloppy keyspace are quorum writes, which must not become late ones.
                let was_sloppy = ring.settings(&name).is_some_and(|it| it.mode == Mode::Sloppy);
                let awaits = was_sloppy && settings.mode == Mode::Strict;
                let delta = awaits.then(|| self.schema.await_guests(|table| table.keyspace == name));
                let store = delta.map(|delta| Action::Store { delta, bytes_max: None });
                store.into_iter().chain([Action::Commit(RingChange::SetKeyspace { name, settings })]).collect()
            }
            Command::DropKeyspace { name } => {
                vec![
                    Action::Store { delta, bytes_max },
                    Action::CleanUp(RingChange::DropKeyspace { name, version: ring.version }),
                ]
            }
            Command::Agree | Command::TakeMajority => Vec::new(),
            _ => vec![Action::Store { delta, bytes_max }],
        };
        Ok((actions, done))
    }

    /// The current schema joined with a delta.
    fn joined(&self, delta: Schema) -> Schema {
        let mut next = Schema::clone(&self.schema);
        next.join(Schema::with_eras());
        next.join(delta);
        next
    }

    /// Begins the next action. After the last one, waits for the other nodes.
    fn go_on(&mut self, context: &StepContext, mut operation: Operation, effects: &mut Vec<Effect>) {
        let next = match operation.actions.front() {
            Some(Action::Commit(change) | Action::CleanUp(change)) => {
                effects.push(Effect::Commit { change: change.clone() });
                self.running = Some(operation);
                return;
            }
            Some(Action::StoreName(..)) if self.is_held(context) => {
                self.held = Some(operation);
                return;
            }
            Some(Action::StoreName(name, now)) => match self.schema.create_keyspace(name, *now) {
                Ok((delta, keyspace)) => {
                    operation.done = Changed::Keyspace(keyspace);
                    Ok(self.joined(delta))
                }
                // Another node created the keyspace meanwhile. Its settings are the same, or the ring would have
                // refused this node's.
                Err(ChangeError::KeyspaceExists { .. }) => Ok(Schema::clone(&self.schema)),
                Err(error) => Err(error.into()),
            },
            Some(Action::Store { delta, bytes_max }) => {
                let next = self.joined(delta.clone());
                bytes_max.map_or(Ok(()), |max| check_size(&next, max)).map(|()| next)
            }
            None => return self.agree(context, operation.id, operation.done, effects),
        };
        match next {
            Ok(next) => {
                self.store(Origin::Operation, next);
                self.running = Some(operation);
            }
            Err(error) => effects.push(Effect::Answer { id: operation.id, answer: Err(error) }),
        }
    }

    fn committed(&mut self, context: &StepContext, outcome: Result<(), RingError>, effects: &mut Vec<Effect>) {
        let (operation, action) = self.done();
        let id = operation.id;
        match (action, outcome) {
            (Action::Commit(_), Ok(())) | (Action::CleanUp(_), _) => self.go_on(context, operation, effects),
            (Action::Commit(_), Err(RingError::KeyspaceDiffers { keyspace })) => {
                effects.push(Effect::Answer { id, answer: Err(CatalogError::KeyspaceConflict { keyspace }) });
            }
            (Action::Commit(_), Err(error)) => effects.push(Effect::Answer { id, answer: Err(error.into()) }),
            (Action::StoreName(..) | Action::Store { .. }, _) => panic!("the ring answered what the disk was asked"),
        }
    }

    fn stored(&mut self, context: &StepContext, outcome: Result<(), CatalogError>, effects: &mut Vec<Effect>) {
        let Some(storing) = self.storing.take() else { panic!("only what was to be stored is reported as stored") };
        if let Err(cause) = &outcome
            && cause.fences()
        {
            self.fenced = true;
            effects.push(Effect::Fence { cause: cause.clone() });
        }
        match (storing.origin, outcome) {
            (Origin::Operation, Ok(())) => {
                self.publish(context, storing, effects);
                let (operation, _) = self.done();
                self.go_on(context, operation, effects);
            }
            (Origin::Operation, Err(error)) => {
                let (Operation { id, .. }, _) = self.done();
                effects.push(Effect::Answer { id, answer: Err(error) });
            }
            (Origin::Statements, Ok(())) => {
                self.publish(context, storing, effects);
                self.proposal_stored(context, None, effects);
            }
            (Origin::Statements, Err(error)) => self.proposal_stored(context, Some(error), effects),
            (Origin::Peer { .. } | Origin::Forgetting, Ok(())) => self.publish(context, storing, effects),
            (Origin::Forgetting, Err(why)) => {
                self.forgetting.retry_at = context.now.after(limits::AGREE_TIMEOUT);
                effects.push(Effect::Notice { notice: Notice::NotForgotten { why } });
            }
            // The next tick pulls it again.
            (Origin::Peer { from, .. }, Err(why)) => {
                effects.push(Effect::Notice { notice: Notice::NotJoined { from, why } });
            }
        }
    }

    /// Puts a durable schema into force, and sends the new status.
    fn publish(&mut self, context: &StepContext, storing: Storing, effects: &mut Vec<Effect>) {
        let (Storing { schema, touched, origin }, eras) = (storing, self.schema.eras());
        if *schema == *self.schema {
            return;
        }
        self.history.push(self.digest, touched);
        (self.schema, self.digest) = (schema.clone(), schema.digest());
        effects.push(Effect::Publish { schema });
        let (key, value) = self.announcement();
        effects.push(Effect::Announce { key, value });
        self.follow_eras(context, eras, effects);
        // The node that has made a version tells all others, so a node that only catches up answers those that wait.
        let mut is_new_version = !matches!(origin, Origin::Statements) || self.statements.is_proposer();
        if let Origin::Peer { from, digest } = origin {
            self.pulls.included.insert(from, digest);
            is_new_version = digest != self.digest;
        }
        let told = context.live.keys().copied().filter(|node| is_new_version || self.awaits_status(*node));
        self.send_status(context, told, effects);
    }

    /// Takes the running operation, and removes its finished action.
    fn done(&mut self) -> (Operation, Action) {
        let Some(mut operation) = self.running.take() else { panic!("nothing was asked") };
        let Some(action) = operation.actions.pop_front() else { panic!("an operation under way has an action") };
        (operation, action)
    }
}

/// Refuses a schema that is too large to be stored or sent to other nodes.
fn check_size(schema: &Schema, max: usize) -> Result<(), CatalogError> {
    if schema.bytes() > max {
        return Err(CatalogError::Limit { what: "bytes of definitions", max });
    }
    Ok(())
}
