//! A model of several catalogues that change their schemas at the same time over a lossy network. They must end with
//! one schema that contains every acknowledged change.

use crate::{
    CatalogError, Changed, Command, Effect, Event, Machine, OperationId, Peer, PeerMessage, StateFile, StepContext,
    scripts::{changed, node_id, ring_of},
};
use kula_disk::SimDisk;
use kula_placement::{KeyspaceSettings, Ring, RingFacts};
use kula_ring::{RingChange, RingError};
use kula_schema::{Schema, TableDefinition, TableKind, TableOptions};
use kula_testkit::Random;
use kula_types::{Mono, Name, NodeId, TableId, Timestamp};
use kula_wire::verbs::catalog::{PullChanges, PulledChanges, SchemaStatus};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const MEMBERS: u8 = 3;

/// A message to a node.
enum Message {
    Tell { from: NodeId, status: SchemaStatus },
    PullChanges { from: NodeId, pull: PullChanges },
    Deliver(Event),
}

pub(crate) struct World {
    pub random: Random,
    now: Mono,
    pub ring: Ring,
    pub machines: BTreeMap<NodeId, Machine>,
    mail: BTreeMap<(Mono, u64), (NodeId, Message)>,
    posted: u64,
    pub loss_percent: u64,
    pub answers: BTreeMap<OperationId, Result<Changed, CatalogError>>,
    /// The nodes that reach no other.
    pub cut_off: Vec<NodeId>,
    pub disks: BTreeMap<NodeId, (SimDisk, StateFile)>,
    /// Bytes of all patches and schemas in the answers.
    pub sent_bytes: usize,
}

pub fn name(text: &str) -> Name {
    text.parse().unwrap()
}

pub fn create_table(keyspace: &str, table: &str, kind: TableKind) -> Command {
    let definition = TableDefinition::simple(name(table), kind, TableOptions::default());
    Command::CreateTable { keyspace: name(keyspace), definition, masks: Vec::new() }
}

pub fn create_keyspace(keyspace: &str, rf: u32) -> Command {
    let settings = KeyspaceSettings { rf, ..KeyspaceSettings::default() };
    Command::CreateKeyspace { name: name(keyspace), settings }
}

impl World {
    pub fn new(seed: u64, loss_percent: u64) -> World {
        let machine = |number| (node_id(number), Machine::new(Arc::new(Schema::first())));
        let mut world = World {
            random: Random::new(seed),
            now: Mono::default(),
            ring: ring_of(MEMBERS),
            machines: (1..=MEMBERS).map(machine).collect(),
            mail: BTreeMap::new(),
            posted: 0,
            loss_percent,
            answers: BTreeMap::new(),
            cut_off: Vec::new(),
            disks: BTreeMap::new(),
            sent_bytes: 0,
        };
        let nodes: Vec<NodeId> = world.machines.keys().copied().collect();
        for node in nodes {
            world.post(node, Duration::ZERO, Message::Deliver(Event::Tick));
        }
        world
    }

    fn post(&mut self, to: NodeId, after: Duration, message: Message) {
        self.posted += 1;
        self.mail.insert((self.now.after(after), self.posted), (to, message));
    }

    fn send(&mut self, to: NodeId, message: Message) {
        if !self.random.percent(self.loss_percent) {
            let after = Duration::from_millis(self.random.below(20) as u64);
            self.post(to, after, message);
        }
    }

    pub fn ask(&mut self, id: u64, node: u8, created: i64, change: Command) {
        let now = Timestamp::from_micros(created).unwrap();
        self.step(node_id(node), Event::Request { id: OperationId(id), now, change });
    }

    fn step(&mut self, at: NodeId, event: Event) {
        let others = self.machines.iter().filter(|(id, _)| **id != at && self.is_linked(at, **id));
        let peer = |machine: &Machine| Peer { name: "peer".into(), digest: Some(machine.digest()) };
        let live = others.map(|(id, machine)| (*id, peer(machine))).collect();
        let mut effects = Vec::new();
        let context = StepContext { now: self.now, me: at, ring: &self.ring, live: &live };
        self.machines.get_mut(&at).unwrap().step(&context, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Publish { .. } | Effect::Announce { .. } | Effect::Notice { .. } | Effect::PullRing { .. } => {}
                Effect::Answer { id, answer } => drop(self.answers.insert(id, answer)),
                Effect::Send { to, message: PeerMessage::PullChanges(pull) } => {
                    // Transport gives exactly one answer, which is None at the deadline.
                    if !self.is_linked(at, to) || self.random.percent(self.loss_percent) {
                        self.post(
                            at,
                            crate::limits::REQUEST_TIMEOUT,
                            Message::Deliver(Event::PulledChanges { from: to, answer: None }),
                        );
                    } else {
                        let after = Duration::from_millis(self.random.below(20) as u64);
                        self.post(to, after, Message::PullChanges { from: at, pull });
                    }
                }
                Effect::Send { to, message: PeerMessage::Status(status) } => {
                    if self.is_linked(at, to) {
                        self.send(to, Message::Tell { from: at, status });
                    }
                }
                Effect::Wake { after } => self.post(at, after, Message::Deliver(Event::Woken)),
                Effect::Commit { change } => {
                    let outcome = self.commit(change);
                    let after = Duration::from_millis(5 + self.random.below(20) as u64);
                    self.post(at, after, Message::Deliver(Event::Committed { outcome }));
                }
                Effect::Fence { cause } => panic!("{cause}"),
            }
        }
        let (disk, file) = self.disks.entry(at).or_insert_with(|| (SimDisk::new(1), StateFile::default()));
        if let Some(stored) = file.store(disk, &self.machines[&at]) {
            self.step(at, stored);
        }
    }

    /// Starts a node again with the schema that it has stored. The answers to its requests are lost.
    pub fn crash(&mut self, node: NodeId, threshold: usize) {
        let schema = self.machines[&node].schema().clone();
        self.machines.insert(node, Machine::new(schema).forgetting_at(threshold));
        self.mail.retain(|_, (to, message)| *to != node || matches!(message, Message::Deliver(Event::Tick)));
    }

    fn is_linked(&self, one: NodeId, other: NodeId) -> bool {
        !self.cut_off.contains(&one) && !self.cut_off.contains(&other)
    }

    /// The cluster with this threshold of tombstones.
    pub fn forgetting_at(self, threshold: usize) -> World {
        self.in_format(kula_placement::form::FORMAT_OLDEST, threshold)
    }

    pub fn in_format(mut self, format: u8, threshold: usize) -> World {
        self.ring = Ring::new(RingFacts { format, ..self.ring.facts().clone() }).unwrap();
        self.machines = self.machines.into_iter().map(|(node, it)| (node, it.forgetting_at(threshold))).collect();
        self
    }

    /// The ring applies changes one after another.
    fn commit(&mut self, change: RingChange) -> Result<(), RingError> {
        if self.ring.orders_schema_changes() {
            self.ring = change.apply(&self.ring)?.unwrap_or_else(|| self.ring.clone());
            return Ok(());
        }
        if let RingChange::CreateKeyspace { name, settings, instead_of } = &change {
            let found = self.ring.settings(name);
            if found != instead_of.as_ref() && found != Some(settings) {
                return Err(RingError::KeyspaceDiffers { keyspace: name.clone() });
            }
        }
        self.ring = changed(&self.ring, change);
        Ok(())
    }

    fn deliver(&mut self, at: NodeId, message: Message) {
        let mine = self.machines[&at].digest();
        match message {
            Message::Tell { from, status } => {
                let answer = SchemaStatus { digest: mine.0, ring_version: self.ring.decree() };
                self.send(from, Message::Deliver(Event::Status { from: at, status: answer }));
                self.step(at, Event::Status { from, status });
            }
            Message::PullChanges { from, pull } => {
                let answer = self.machines.get_mut(&at).unwrap().changes_for(&pull).unwrap();
                if let PulledChanges::Page { bytes, .. } = &answer {
                    self.sent_bytes += bytes.0.len();
                }
                let after = Duration::from_millis(self.random.below(20) as u64);
                self.post(from, after, Message::Deliver(Event::PulledChanges { from: at, answer: Some(answer) }));
            }
            Message::Deliver(event) => {
                if matches!(event, Event::Tick) {
                    self.post(at, crate::limits::TICK, Message::Deliver(Event::Tick));
                }
                self.step(at, event);
            }
        }
    }

    pub fn run_for(&mut self, span: Duration) {
        let end = self.now.after(span);
        while let Some(entry) = self.mail.first_entry()
            && entry.key().0 <= end
        {
            let ((time, _), (at, message)) = entry.remove_entry();
            self.now = time;
            self.deliver(at, message);
        }
        self.now = end;
    }

    pub fn schema(&self) -> &Schema {
        let mut schemas = self.machines.values().map(Machine::schema);
        let first = schemas.next().unwrap();
        assert!(schemas.all(|other| other == first), "nodes have different schemas");
        first
    }

    pub fn table(&self, id: u64) -> TableId {
        match &self.answers[&OperationId(id)] {
            Ok(Changed::Table(table)) => table.id,
            Err(CatalogError::TableExists { existing }) => existing.id,
            other => panic!("{other:?}"),
        }
    }
}

/// Clusters that keep their few tombstones, and clusters that forget every one.
fn worlds(loss_percent: u64) -> impl Iterator<Item = (u64, World)> {
    let of = move |seed| World::new(seed, loss_percent);
    (0..150).map(move |seed| (seed, if seed < 100 { of(seed) } else { of(seed).forgetting_at(1) }))
}

#[test]
fn a_keyspace_and_a_table_made_at_once_are_one_everywhere() {
    for (seed, mut world) in worlds(0) {
        (1..=MEMBERS).for_each(|node| world.ask(node.into(), node, node.into(), create_keyspace("shop", 2)));
        world.run_for(Duration::from_secs(1));
        (1..=MEMBERS).for_each(|node| {
            world.ask(
                10 + u64::from(node),
                node,
                10 + i64::from(node),
                create_table("shop", "carts", TableKind::Causal),
            );
        });
        world.run_for(Duration::from_secs(1));
        let made = |id: u64| {
            matches!(
                world.answers[&OperationId(id)],
                Ok(Changed::Keyspace(_)) | Err(CatalogError::KeyspaceExists { .. })
            )
        };
        assert!((1..=3).all(made), "seed {seed}: {:?}", world.answers);
        let table = world.schema().resolve("shop", "carts").unwrap();
        assert!((11..=13).all(|id| world.table(id) == table.id), "seed {seed}");
        assert_eq!(world.schema().twins().count(), 0);
    }
}

#[test]
fn made_at_once_and_otherwise_one_wins_everywhere_and_the_others_are_told() {
    for (seed, mut world) in worlds(0) {
        world.ask(1, 1, 1, create_keyspace("shop", 1));
        world.ask(2, 2, 1, create_keyspace("shop", 3));
        world.ask(3, 1, 5, create_table("kv", "t", TableKind::Lww));
        world.ask(4, 3, 6, create_table("kv", "t", TableKind::Causal));
        world.run_for(Duration::from_secs(2));
        let settings = world.ring.settings(&name("shop")).unwrap().rf;
        for (id, rf) in [(1, 1), (2, 3)] {
            match &world.answers[&OperationId(id)] {
                Ok(Changed::Keyspace(_)) => assert_eq!(settings, rf, "seed {seed}"),
                Err(CatalogError::KeyspaceConflict { .. }) => assert_ne!(settings, rf, "seed {seed}"),
                other => panic!("seed {seed}: {other:?}"),
            }
        }
        let winner = world.schema().resolve("kv", "t").unwrap();
        for (id, kind) in [(3, TableKind::Lww), (4, TableKind::Causal)] {
            match &world.answers[&OperationId(id)] {
                Ok(Changed::Table(_)) => assert_eq!(winner.kind, kind, "seed {seed}"),
                Err(CatalogError::TableConflict { existing }) => assert_eq!(existing.id, winner.id, "seed {seed}"),
                other => panic!("seed {seed}: {other:?}"),
            }
        }
    }
}

#[test]
fn over_a_network_that_loses_what_is_answered_is_everywhere() {
    for (seed, mut world) in worlds(30) {
        for id in 1..=12u64 {
            let node = 1 + u8::try_from(world.random.below(MEMBERS.into())).unwrap();
            let table = format!("t{}", world.random.below(6));
            let change = match world.random.below(3) {
                0 => Command::DropTable { keyspace: name("kv"), name: name(&table).into() },
                _ => create_table("kv", &table, TableKind::Causal),
            };
            world.ask(id, node, i64::try_from(id).unwrap(), change);
            world.run_for(Duration::from_millis(300));
        }
        world.run_for(Duration::from_secs(15));
        assert_eq!(world.answers.len(), 12, "seed {seed}");
        let late = |answer: &&Result<_, CatalogError>| matches!(answer, Err(CatalogError::NotEverywhere { .. }));
        assert_eq!(world.answers.values().filter(late).count(), 0, "seed {seed}: 10 s are enough at 30 % loss");
        world.schema();
    }
}
