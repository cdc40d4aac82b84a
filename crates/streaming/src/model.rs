//! A model of the phases: the real rings, conductor and intake, around nodes whose data is a set of numbers.
//!
//! Rings reach nodes late, writes and pages are delayed and lost, nodes crash, and operators plan, abort and give members up.
//! After each step no read at `quorum`, planned under any ring that some node has, may miss an acknowledged write. There
//! are no hints and no repairs, which would hide a loss. The agreement on rings has its own model, in the crate `ring`.

mod outages;
mod replacements;

use crate::{
    arrived::Arrived,
    conductor::{MemberView, MovingOwners, Reported, conducts, next_change},
    fixture::{node, ring},
    intake::{Effect, Event, Intake},
    limits,
    sstables::{Failure, Piece, PieceRules, Writes},
};
use kula_clock::Random;
use kula_lattice::{Partition, codec::encode_partition};
use kula_placement::{KeyspaceSettings, Phase, Replication, Ring, StagedChange};
use kula_ring::RingChange;
use kula_types::{Mono, NodeId, TableId, Token};
use kula_wire::{
    Blob,
    verbs::{
        sstables::{Sizes, TableSizes},
        streaming::{ArrivedRun, Cursor, Fetch, Fetched, FetchedRow, Progress},
    },
};
use outages::Rule;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Nodes that may become members.
const NODES: u128 = 7;
/// The table of the writes with an even number moves as SSTables, and the other one as rows.
const TABLES: [TableId; 2] = [TableId([1; 16]), TableId([2; 16])];
const RULES: Option<PieceRules> = Some(PieceRules { sstables_from: 1, shards: 1, threads: 2 });

/// A fault of a node as a source.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SourceFault {
    Damaged,
    KeysOutsideTheRange,
    NeverLeadsOn,
    UnreadableRows,
}

pub struct Node {
    intake: Intake,
    stored: Arrived,
    /// Indices into `Model::writes`.
    pub data: BTreeSet<usize>,
    pub is_up: bool,
    pub is_lost: bool,
    pub fault: Option<SourceFault>,
    /// The node's last report, which may be old.
    told: Option<Progress>,
}

struct Write {
    token: Token,
    /// The ring that it was planned under.
    ring: Arc<Ring>,
    acked_by: BTreeSet<NodeId>,
}

enum Message {
    Write { to: NodeId, write: usize },
    Intake { at: NodeId, effect: Effect },
}

pub struct Model {
    /// The last ring that was decided.
    pub ring: Arc<Ring>,
    nodes: BTreeMap<NodeId, Node>,
    writes: Vec<Write>,
    under_way: Vec<Message>,
    now_ms: u64,
    without: Option<Rule>,
    /// Writes that have reached a node in a piece.
    copied_writes: u64,
}

fn settings(ring: &Ring) -> &KeyspaceSettings {
    ring.keyspaces.values().next().unwrap()
}

/// Whether these nodes are a majority of each set of a key's owners.
fn is_quorum(ring: &Ring, token: Token, is_among: impl Fn(NodeId) -> bool) -> bool {
    let list = ring.owners(settings(ring), token);
    let sets = list.sets.map_or_else(|| vec![list.owners], |sets| vec![sets.before, sets.after]);
    sets.iter().all(|set| 2 * set.iter().filter(|owner| is_among(**owner)).count() > set.len())
}

pub fn copies(rf: u32) -> StagedChange {
    StagedChange::Replicate {
        keyspace: "kv".parse().unwrap(),
        replication: Replication { rf, ..KeyspaceSettings::default().replication() },
    }
}

impl Node {
    /// Whether a replica's ring version check accepts a request planned under this ring.
    fn serves(&self, planned: &Ring, token: Token) -> bool {
        let own = self.intake.ring();
        !self.is_lost && planned.version >= own.owned_since(token) && planned.owned_since(token) <= own.version
    }
}

impl Model {
    pub fn new(ring: Ring) -> Model {
        Model::with_nodes(ring, NODES)
    }

    fn with_nodes(ring: Ring, nodes: u128) -> Model {
        let ring = Arc::new(ring);
        let start = |number| {
            let id = node(number).id;
            let (intake, stored) =
                (Intake::with_pieces(id, Arc::clone(&ring), Arrived::default(), RULES), Arrived::default());
            (id, Node { intake, stored, data: BTreeSet::new(), is_up: true, is_lost: false, fault: None, told: None })
        };
        let nodes = (1..=nodes).map(start).collect();
        Model { ring, nodes, writes: Vec::new(), under_way: Vec::new(), now_ms: 0, without: None, copied_writes: 0 }
    }

    pub fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    /// Stages the changes and commits them. False if the ring refuses that.
    pub fn commit(&mut self, changes: impl IntoIterator<Item = StagedChange>) -> bool {
        let staged = changes.into_iter().try_fold((*self.ring).clone(), |ring, change| ring.with_staged(change));
        staged.and_then(|ring| ring.begin_transfer(false)).map(|ring| self.ring = Arc::new(ring)).is_ok()
    }

    pub fn abort(&mut self) {
        if let Ok(ring) = self.ring.with_abort() {
            self.ring = Arc::new(ring);
        }
    }

    /// Writes a key of each partition, which reaches only the owners that `reaches` lets it. Returns the number of
    /// writes that were acknowledged.
    pub fn write_all(&mut self, reaches: impl Fn(NodeId) -> bool) -> usize {
        let first = self.writes.len();
        for partition in 0..self.ring.partitions {
            self.write(Arc::clone(&self.ring), self.ring.range_in(0, partition).through);
        }
        for message in std::mem::take(&mut self.under_way) {
            match message {
                Message::Write { to, .. } => self.deliver(message, !reaches(to)),
                Message::Intake { .. } => self.under_way.push(message),
            }
        }
        self.writes[first..].iter().filter(|write| write.is_acknowledged()).count()
    }

    fn write(&mut self, ring: Arc<Ring>, token: Token) {
        let (write, owners) = (self.writes.len(), ring.owners(settings(&ring), token).owners);
        self.under_way.extend(owners.into_iter().map(|to| Message::Write { to, write }));
        self.writes.push(Write { token, ring, acked_by: BTreeSet::new() });
    }

    pub fn crash(&mut self, id: NodeId) {
        self.under_way.retain(|message| !matches!(message, Message::Intake { at, .. } if *at == id));
        let node = self.node(id);
        node.intake = Intake::with_pieces(id, Arc::clone(node.intake.ring()), node.stored.clone(), RULES);
        node.is_up = false;
    }

    pub fn lose(&mut self, id: NodeId) {
        self.crash(id);
        self.node(id).is_lost = true;
    }

    fn step(&mut self, at: NodeId, event: Event) {
        self.now_ms += 150;
        let up: BTreeSet<NodeId> = self.nodes.iter().filter(|(_, node)| node.is_up).map(|(id, _)| *id).collect();
        let (now, mut effects) = (Mono::from_millis(self.now_ms), Vec::new());
        let reaches_all = self.without == Some(Rule::CopyPredecessor);
        self.node(at).intake.step(now, event, &|node| reaches_all || up.contains(&node), &mut effects);
        self.under_way.extend(effects.into_iter().map(|effect| Message::Intake { at, effect }));
    }

    /// A node gets the last ring. Outside of a transfer it drops the keys that it does not own.
    fn learn(&mut self, at: NodeId) {
        let ring = Arc::clone(&self.ring);
        self.step(at, Event::Ring(Arc::clone(&ring)));
        let is_owned = |write: &usize| ring.owners(settings(&ring), self.writes[*write].token).owners.contains(&at);
        if ring.transfer.is_none() {
            self.nodes.get_mut(&at).unwrap().data.retain(is_owned);
        }
    }

    fn tell(&mut self, at: NodeId) {
        let node = self.node(at);
        let (ring_version, arrived) = (node.intake.ring().version, node.intake.arrived().runs());
        node.told = Some(Progress { ring_version, arrived, ..Progress::default() });
    }

    pub fn cause(&self, at: NodeId) -> &str {
        self.nodes[&at].intake.cause()
    }

    /// A node proposes what its own ring needs, which may be an old one.
    pub fn conduct(&mut self, at: NodeId) {
        let view = |node: &Node| match self.without {
            Some(rule) if !node.is_up => MemberView { progress: Some(self.forged(rule)), is_down: false },
            Some(_) | None => MemberView { progress: node.told.clone(), is_down: !node.is_up },
        };
        let members = self.nodes.iter().map(|(id, node)| (*id, view(node))).collect();
        let own = self.nodes[&at].intake.ring();
        if !conducts(own, at, &members) {
            return;
        }
        let reported = Reported { schemas: self.nodes.keys().map(|id| (*id, 0)).collect(), ..Reported::default() };
        let next = match next_change(own, &MovingOwners::of(own), at, &members, &reported, limits::CALM_AFTER) {
            Some(RingChange::StepTransfer { steps }) => self.ring.with_steps(&steps).unwrap(),
            Some(RingChange::EndTransfer { begun }) => self.ring.with_end_of(begun).unwrap(),
            Some(change) => panic!("{change:?}"),
            None => None,
        };
        if let Some(next) = next {
            self.ring = Arc::new(next);
        }
    }

    /// The report that lets the transfer go on without an absent node.
    fn forged(&self, rule: Rule) -> Progress {
        let phases = self.ring.transfer.iter().flat_map(|it| &it.phases).filter(|_| rule == Rule::MajorityFetches);
        let run = |(first, phase): (u32, &Phase)| match *phase {
            Phase::Both { since } => Some(ArrivedRun { first, count: 1, since }),
            Phase::Old | Phase::New => None,
        };
        let arrived = (0..).zip(phases).filter_map(run).collect();
        Progress { ring_version: self.ring.version, arrived, ..Progress::default() }
    }

    /// The writes that a piece brings.
    fn copy(&self, at: NodeId, piece: &Piece) -> Result<Vec<usize>, Failure> {
        let mut writes = Vec::new();
        for range in &piece.ranges {
            let has_moved = |node: &Node| {
                node.intake.ring().all_owned_since(range.tokens.first, range.tokens.last) > piece.ring_version
            };
            for source in range.sources.iter().map(|source| &self.nodes[source]) {
                let is_behind = matches!(piece.writes, Writes::OfRingsBefore(it) if source.intake.ring().version < it);
                if !source.is_up || is_behind || has_moved(source) || has_moved(&self.nodes[&at]) {
                    return Err(Failure::silent());
                }
                if source.fault.is_some() {
                    return Err(Failure::NeedsRows(range.tokens.into()));
                }
                let is_within =
                    |it: &&usize| TABLES[*it % 2] == piece.table && range.tokens.contains(self.writes[**it].token);
                writes.extend(source.data.iter().filter(is_within));
            }
        }
        Ok(writes)
    }

    fn page(&self, from: NodeId, fetch: &Fetch, copied: &[TableId]) -> Fetched {
        let (source, table) = (&self.nodes[&from], TABLES[0]);
        // A row's key is the number of its write. Its content is an empty partition, or no bytes if it is unreadable.
        let mut content = Vec::new();
        if source.fault != Some(SourceFault::UnreadableRows) {
            encode_partition(&Partition::default(), &mut content);
        }
        let row = |write: &usize, token: Token| {
            let key = Blob(write.to_le_bytes().to_vec().into());
            FetchedRow { table, token, key, partition: Blob(content.clone().into()) }
        };
        let rest = source.data.iter().filter(|write| !copied.contains(&TABLES[*write % 2]));
        let rows = rest.map(|write| row(write, self.writes[*write].token));
        let cursor = Cursor { table, shard: 0, token: fetch.first, key: Blob(Vec::new().into()) };
        match source.fault {
            _ if source.intake.ring().version < fetch.since => Fetched::NotYet,
            Some(SourceFault::Damaged) => Fetched::Damaged,
            Some(SourceFault::KeysOutsideTheRange) => {
                Fetched::Page { rows: vec![row(&0, Token(fetch.last.0.wrapping_add(1)))], next: None }
            }
            Some(SourceFault::NeverLeadsOn) => Fetched::Page { rows: Vec::new(), next: Some(cursor) },
            Some(SourceFault::UnreadableRows) | None => {
                let rows = rows.filter(|row| (fetch.first..=fetch.last).contains(&row.token)).collect();
                Fetched::Page { rows, next: None }
            }
        }
    }

    fn deliver(&mut self, message: Message, fails: bool) {
        match message {
            Message::Write { to, write } => {
                let (owner, sent) = (self.nodes.get_mut(&to).unwrap(), &mut self.writes[write]);
                if !fails && owner.is_up && owner.serves(&sent.ring, sent.token) {
                    owner.data.insert(write);
                    sent.acked_by.insert(to);
                }
            }
            Message::Intake { at, effect: Effect::AskSizes { ticket, from, ask } } => {
                let ranges = (0..).zip(ask.ranges).map(|(at, _)| (at, 50)).collect();
                let sizes = Sizes { tables: vec![TableSizes { table: TABLES[0], ranges }] };
                let sizes = (!fails && self.nodes[&from].is_up).then_some(sizes);
                let skipped = (self.without == Some(Rule::CopyPredecessor)).then(|| Sizes { tables: Vec::new() });
                self.step(at, Event::Sized { ticket, sizes: sizes.or(skipped) });
            }
            Message::Intake { at, effect: Effect::Copy { ticket, piece, .. } } => {
                let copied = if fails { Err(Failure::silent()) } else { self.copy(at, &piece) };
                self.node(at).data.extend(copied.iter().flatten());
                self.copied_writes += copied.iter().flatten().count() as u64;
                self.step(at, Event::Copied { ticket, failure: copied.err() });
            }
            Message::Intake { at, effect: Effect::Compare { ticket, .. } } => {
                self.step(at, Event::Compared { ticket, outcome: if fails { Err(String::new()) } else { Ok(()) } });
            }
            Message::Intake { at, effect: Effect::Fetch { ticket, from, fetch, copied, .. } } => {
                let answer = (!fails && self.nodes[&from].is_up).then(|| self.page(from, &fetch, &copied));
                let answer = answer.or((self.without == Some(Rule::CopyPredecessor)).then_some(Fetched::Damaged));
                self.step(at, Event::Fetched { ticket, answer });
            }
            Message::Intake { at, effect: Effect::Apply { ticket, rows } } => {
                let fails = fails || rows.iter().any(|row| row.partition.0.is_empty());
                let write = |row: &FetchedRow| usize::from_le_bytes(row.key.0[..].try_into().unwrap());
                self.node(at).data.extend(rows.iter().filter(|_| !fails).map(write));
                self.step(at, Event::Applied { ticket, is_durable: !fails });
            }
            Message::Intake { at, effect: Effect::Store(arrived) } => {
                if !fails {
                    self.node(at).stored = arrived;
                }
                self.step(at, Event::Stored { is_durable: !fails });
            }
        }
    }

    /// Nodes that are up learn the ring and fetch for a while. The ring stays as it is.
    pub fn fetch(&mut self) {
        let up: Vec<NodeId> = self.nodes.iter().filter(|(_, node)| node.is_up).map(|(id, _)| *id).collect();
        for _ in 0..12 {
            up.iter().for_each(|at| self.learn(*at));
            std::mem::take(&mut self.under_way).into_iter().for_each(|message| self.deliver(message, false));
        }
        up.iter().for_each(|at| self.tell(*at));
    }

    /// `fetch`, and then the next change of the ring.
    pub fn round(&mut self) {
        self.advance();
        self.check("after a round");
    }

    fn advance(&mut self) {
        self.fetch();
        let up: Vec<NodeId> = self.nodes.iter().filter(|(_, node)| node.is_up).map(|(id, _)| *id).collect();
        up.iter().for_each(|at| self.conduct(*at));
        up.iter().for_each(|at| self.learn(*at));
    }

    /// Goes on without further faults. Returns whether the transfer has ended, and all nodes that are up know it.
    pub fn settle(&mut self) -> bool {
        (0..30).any(|_| {
            self.round();
            self.ring.transfer.is_none()
                && self.nodes.values().all(|node| !node.is_up || *node.intake.ring() == self.ring)
        })
    }

    fn check(&self, when: &str) {
        let known = self.nodes.values().map(|node| node.intake.ring()).chain([&self.ring]);
        let rings: BTreeMap<u64, &Arc<Ring>> = known.map(|ring| (ring.version, ring)).collect();
        for (index, write) in self.writes.iter().enumerate().filter(|(_, write)| write.is_acknowledged()) {
            for (version, ring) in &rings {
                let misses = |id| !self.nodes[&id].data.contains(&index) && self.nodes[&id].serves(ring, write.token);
                let planned = write.ring.version;
                assert!(
                    !is_quorum(ring, write.token, misses),
                    "{when}: a read under ring {version} misses write {index} of ring {planned}"
                );
            }
        }
    }

    fn plan(&mut self, random: &mut Random) {
        let (mut changes, mut lost) = (Vec::new(), Vec::new());
        for _ in 0..=random.below(3) {
            let member = self.ring.nodes[random.below(self.ring.nodes.len())].id;
            let (new, number) =
                (node(1 + random.below(NODES as usize) as u128), u32::try_from(random.below(5)).unwrap());
            let is_empty = self.nodes[&new.id].data.is_empty() && !self.nodes[&new.id].is_lost;
            let change = match random.below(9) {
                0 | 1 if is_empty => StagedChange::Join { node: new },
                2 if is_empty => StagedChange::Replace { old: member, new },
                3 => StagedChange::Remove { node: member },
                4 => StagedChange::Leave { node: member },
                5 => StagedChange::Weight { node: member, weight: 1 + number },
                6 if self.ring.partitions < 16 => StagedChange::Partitions { partitions: 16 },
                _ => copies(1 + number),
            };
            changes.push(change);
        }
        if self.commit(changes) {
            lost.extend(self.ring.transfer.iter().flat_map(|transfer| transfer.lost.clone()));
        }
        lost.into_iter().for_each(|id| self.lose(id));
    }

    /// Loses a member in the middle of a transfer and gives it up, unless that would need `--accept-loss`.
    pub fn give_up(&mut self, id: NodeId) -> bool {
        let is_given_up = self.commit([StagedChange::Remove { node: id }]);
        if is_given_up {
            self.lose(id);
        }
        is_given_up
    }

    fn random_step(&mut self, random: &mut Random) {
        let at = node(1 + random.below(self.nodes.len()) as u128).id;
        let Node { is_up, is_lost, .. } = self.nodes[&at];
        match random.below(200) {
            0..6 if self.ring.transfer.is_none() => self.plan(random),
            0 if random.percent(30) => drop(self.give_up(at)),
            6 if random.percent(30) => self.abort(),
            7 if is_up => self.crash(at),
            8..100 if !self.under_way.is_empty() => {
                let message = self.under_way.swap_remove(random.below(self.under_way.len()));
                self.deliver(message, random.percent(25));
            }
            _ if !is_up => self.node(at).is_up = !is_lost && random.percent(10),
            100..106 => {
                let token = Token(random.next().cast_signed());
                self.write(Arc::clone(self.nodes[&at].intake.ring()), token);
            }
            106..140 => self.learn(at),
            140..170 => self.tell(at),
            _ => self.conduct(at),
        }
    }
}

impl Write {
    fn is_acknowledged(&self) -> bool {
        is_quorum(&self.ring, self.token, |owner| self.acked_by.contains(&owner))
    }
}

// Promise: P2
#[test]
fn no_read_at_quorum_misses_an_acknowledged_write_whatever_moves_and_crashes() {
    let seeds = std::env::var("KULA_MODEL_SEEDS").map_or(30, |seeds| seeds.parse().unwrap());
    let (mut acknowledged, mut ended, mut copied) = (0, 0, 0);
    for seed in 0..2 * seeds {
        let mut random = Random::new(seed);
        let mut facts = ring(3 + u128::from(seed % 3), 8, [3, 3, 2, 5][random.below(4)]).facts().clone();
        facts.format = kula_placement::form::FORMAT_NEWEST;
        let mut model = Model::new(Ring::new(facts).unwrap());
        for step in 0..2_000 {
            let (version, was_moving) = (model.ring.version, model.ring.transfer.is_some());
            model.random_step(&mut random);
            ended += u64::from(was_moving && model.ring.transfer.is_none());
            if step % 8 == 0 || version != model.ring.version {
                model.check(&format!("seed {seed}, step {step}"));
            }
        }
        acknowledged += model.writes.iter().filter(|write| write.is_acknowledged()).count() as u64;
        model.nodes.values_mut().for_each(|node| node.is_up = !node.is_lost);
        // After an abort a lost node is a member again, and its partitions wait for it.
        let is_missed = |id: NodeId| model.nodes[&id].is_lost && !model.ring.is_lost(id);
        let waits = model.ring.nodes.iter().any(|node| is_missed(node.id)) || model.ring.voters().is_empty();
        assert!(waits || model.settle(), "seed {seed}: the transfer does not end");
        copied += model.copied_writes;
    }
    println!("{acknowledged} acknowledged writes, {ended} transfers that ended amid faults");
    assert!(
        acknowledged > 20 * seeds && ended > 2 * seeds && copied > 10 * seeds,
        "too little happened to mean anything"
    );
}

impl Model {
    /// One command of an operator who tries anything but `--accept-loss`. Returns whether a transfer began.
    fn reckless_command(&mut self, random: &mut Random) -> bool {
        let (member, dc) = (self.ring.nodes[random.below(self.ring.nodes.len())].id, ["dc1", "dc2"][random.below(2)]);
        let (new, number) = (node(1 + random.below(NODES as usize) as u128), u32::try_from(random.below(3)).unwrap());
        let replication =
            Replication { rf_by_dc: [(dc.into(), 1 + number)].into(), ..settings(&self.ring).replication() };
        let change = match random.below(13) {
            0 | 1 if self.nodes[&new.id].data.is_empty() => RingChange::Stage(StagedChange::Join { node: new }),
            2 => RingChange::Stage(StagedChange::Leave { node: member }),
            3 => RingChange::Stage(StagedChange::Weight { node: member, weight: number }),
            4..7 => RingChange::Stage(StagedChange::Move { node: member, dc: dc.into(), rack: "r0".into() }),
            7 => RingChange::Stage(StagedChange::Replicate { keyspace: "kv".parse().unwrap(), replication }),
            8 if random.percent(30) => RingChange::Stage(copies(1 + number)),
            8 => RingChange::ClearStaged,
            9 if random.percent(30) => RingChange::AbortTransfer,
            _ => RingChange::BeginTransfer { version: self.ring.version, accepts_loss: false },
        };
        let Ok(Some(next)) = change.apply(&self.ring) else { return false };
        self.ring = Arc::new(next);
        matches!(change, RingChange::BeginTransfer { .. })
    }
}

#[test]
fn no_command_drops_a_last_copy() {
    let seeds = std::env::var("KULA_MODEL_SEEDS").map_or(30, |seeds| seeds.parse().unwrap());
    let mut begun = 0;
    for seed in 0..seeds {
        let mut random = Random::new(seed);
        let mut model = Model::new(ring(2 + u128::from(seed % 3), 8, [1, 2, 3][random.below(3)]));
        assert_eq!(model.write_all(|_| true), 8);
        for step in 0..100 {
            begun += u64::from(model.reckless_command(&mut random));
            if model.ring.transfer.is_some() && random.percent(70) {
                model.round();
            }
            for (index, write) in model.writes.iter().enumerate() {
                let owners = model.ring.owners(settings(&model.ring), write.token).owners;
                let is_held = owners.iter().any(|owner| model.nodes[owner].data.contains(&index));
                assert!(is_held, "seed {seed}, step {step}: no owner has write {index}");
            }
        }
        assert!(model.settle(), "seed {seed}: the transfer does not end");
    }
    assert!(begun > 4 * seeds, "only {begun} plans were committed");
}
