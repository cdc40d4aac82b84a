//! Sources with a random history, a receiver, and the join of all writes to compare it with.

use super::node::{Network, Node};
use crate::{
    fixture,
    sstables::{Control, Copied, Failure, Offers, Piece, SourcedRange, Writes, copy},
};
use futures::future::LocalBoxFuture;
use kula_clock::Random;
use kula_disk::SimDisk;
use kula_lattice::{Cell, CellId, Context, Join, NewSibling, Partition, Row};
use kula_placement::Ring;
use kula_schema::{Schema, TableDefinition, TableKind, TableOptions};
use kula_storage::engine::Job;
use kula_types::{
    Actor, ClusteringKey, ColumnId, DecoratedKey, Dot, Horizon, Key, NodeId, PartitionKey, Seal, TableId, Timestamp,
    Token, TokenSpan,
};
use std::{
    collections::BTreeMap,
    ops::Bound,
    pin::pin,
    rc::Rc,
    sync::Arc,
    task::{self, Poll, Waker},
    time::Duration,
};

const KEYS: usize = 24;
/// Writes below the seal, and as many above it.
const WRITES: i64 = 60;
pub const SEALED: Horizon = Horizon { epoch: 2, date: at(WRITES) };

pub struct Scene {
    pub random: Random,
    pub ring: Arc<Ring>,
    pub schema: Schema,
    pub table: TableId,
    pub network: Rc<Network>,
    pub sources: Vec<Rc<Node>>,
    pub receiver: Rc<Node>,
    pub piece: Piece,
    offers: BTreeMap<NodeId, Rc<Offers>>,
    /// The join of all writes.
    model: BTreeMap<DecoratedKey, Partition>,
}

/// A timestamp far from 0, so that a value with the lowest expiry has expired.
pub const fn at(step: i64) -> Timestamp {
    match Timestamp::from_micros(3_600_000_000 + step) {
        Ok(timestamp) => timestamp,
        Err(_) => panic!("the step is small"),
    }
}

pub fn row(number: usize) -> ClusteringKey {
    ClusteringKey::copy_from(&number.to_be_bytes())
}

pub fn put(number: usize, key: Key, value: Vec<u8>) -> Partition {
    Partition::of_cell(row(number), CellId::simple(ColumnId(1)), Cell::put(key, None, value.into()))
}

pub fn written(step: i64, epoch: u32) -> Key {
    Key::of(at(step), Dot::new(Actor(1), epoch, step.cast_unsigned()).unwrap())
}

/// The rows that a reader is shown, without the history of their cells.
pub fn shown(partition: Partition) -> Partition {
    let mut shown = partition.visible(at(0));
    shown.purge(None, Horizon { epoch: Dot::EPOCH_MAX, date: Timestamp::MAX });
    shown
}

impl Scene {
    /// Empty nodes with these numbers of shards, and a piece of all tokens.
    pub fn empty(seed: u64, sources: &[u16], receiver: (SimDisk, u16)) -> Scene {
        let (ring, network, mut schema) = (Arc::new(fixture::ring(3, 8, 3)), Rc::default(), Schema::first());
        let definition = TableDefinition::simple("t".parse().unwrap(), TableKind::Lww, TableOptions::default());
        let (delta, table) = schema.create_table(&"kv".parse().unwrap(), &definition, Timestamp::MIN).unwrap();
        schema.join(delta);
        let start = |number, disk, shards| {
            Rc::new(Node::start(fixture::node(number).id, disk, shards, (&ring, &schema), &network))
        };
        let source =
            |(number, shards): (u8, &u16)| start(number.into(), SimDisk::new(seed << 2 | u64::from(number)), *shards);
        let (sources, receiver) = (Vec::from_iter((1..).zip(sources).map(source)), start(3, receiver.0, receiver.1));
        let range = SourcedRange { tokens: TokenSpan::ALL, sources: sources.iter().map(|it| it.id).collect() };
        let piece = Piece {
            table: table.id,
            ring_version: ring.version,
            writes: Writes::OfRingsBefore(1),
            ranges: vec![range],
            whole_bytes_min: 1,
        };
        let (random, model) = (Random::new(seed), BTreeMap::new());
        let offers = sources.iter().map(|source| (source.id, Offers::new(source.clone()))).collect();
        Scene { random, offers, ring, schema, table: table.id, network, sources, receiver, piece, model }
    }

    /// One or two sources with any shards, seal and state of compaction, and a piece of one or two ranges.
    pub fn drawn(seed: u64, disk: SimDisk) -> Scene {
        let mut random = Random::new(!seed);
        let shards = [1, 1, 2, 3][random.below(4)];
        let mut other = || if random.percent(65) { shards } else { [1, 2, 3][random.below(3)] };
        let sources = Vec::from_iter((0..=u64::from(seed % 5 < 2)).map(|_| other()));
        let mut scene = Scene::empty(seed, &sources, (disk, shards));
        scene.write_history();
        if random.percent(60) {
            scene.seal(SEALED);
        }
        scene.sources.iter().take(random.below(3)).for_each(|source| source.compact());
        if random.percent(30) {
            let mut borders = [(); 4].map(|()| scene.key(random.below(KEYS)).token);
            borders.sort_unstable();
            let [a, b, c, d] = borders;
            let spans = [TokenSpan { first: a, last: b }, TokenSpan { first: Token(c.0 + 1), last: d }];
            let sources = scene.piece.ranges[0].sources.clone();
            let spans = spans.into_iter().filter(|span| span.first <= span.last);
            scene.piece.ranges = spans.map(|tokens| SourcedRange { tokens, sources: sources.clone() }).collect();
        }
        scene.piece.whole_bytes_min = [1, 1, u64::MAX][random.below(3)];
        scene
    }

    /// Each source has a value beside a later write in one SSTable, and its tombstone in a smaller one.
    pub fn with_value_and_tombstone_apart(sources: &[u16], disk: SimDisk) -> Scene {
        let mut scene = Scene::empty(1, sources, (disk, 1));
        let tombstone = Partition { floor: Some(Key::delete_in(at(2), 1)), ..Partition::default() };
        let values = [(1, put(0, written(1, 1), vec![1])), (2, put(0, written(100, 2), Vec::from_iter(0..=255)))];
        for sstable in [&values[..], &[(1, tombstone)]] {
            for (number, delta) in sstable {
                scene.model.entry(scene.key(*number)).or_default().join(delta.clone());
                scene.sources.iter().for_each(|source| source.write(scene.table, scene.key(*number), delta.clone()));
            }
            scene.sources.iter().for_each(|source| source.flush_all());
        }
        scene
    }

    pub fn key(&self, number: usize) -> DecoratedKey {
        let key = PartitionKey::copy_from(&number.to_be_bytes());
        DecoratedKey::new(self.ring.token(&key), key)
    }

    /// Key 0 spans several blocks, and a few of its rows span several frames.
    fn draw_write(&mut self, step: i64) -> (DecoratedKey, Partition) {
        let (number, epoch) = (self.random.below(KEYS + 8).saturating_sub(8), if step <= WRITES { 1 } else { 2 });
        let position = self.random.below(if number == 0 { 40 } else { 2 });
        let (key, deleted, mut delta) = (written(step, epoch), Key::delete_in(at(step), epoch), Partition::default());
        match self.random.below(12) {
            0..6 if number == 0 => {
                for position in position..position + 8 {
                    let words = if self.random.percent(2) { 20_000 } else { 200 };
                    delta.join(put(position, key, (0..words).flat_map(|_| self.random.next().to_le_bytes()).collect()));
                }
            }
            0..6 => delta = put(position, key, vec![7; 20]),
            6 | 7 => delta = Partition::of_row(row(position), Row { floor: Some(deleted), ..Row::default() }),
            8 => delta.ranges.cover(Bound::Included(row(position)), Bound::Excluded(row(position + 9)), deleted),
            9 if number > 0 => delta.floor = Some(deleted),
            _ => {
                let sibling = NewSibling { hlc: at(step), op_id: None, exp: None, body: vec![8; 20].into() };
                let dot = Dot::new(Actor(step.cast_unsigned()), epoch, 1).unwrap();
                let cell = Cell::causal_put(&Context::default(), dot, 0, sibling);
                delta = Partition::of_cell(row(position), CellId::simple(ColumnId(2)), cell);
            }
        }
        (self.key(number), delta)
    }

    /// Every source takes the writes below the seal, in an order of its own. Each later write reaches at least one.
    fn write_history(&mut self) {
        let writes = Vec::from_iter((1..=2 * WRITES).map(|step| (step <= WRITES, self.draw_write(step))));
        let mut of_sources = vec![Vec::new(); self.sources.len()];
        for (is_sealed, (key, delta)) in writes {
            self.model.entry(key.clone()).or_default().join(delta.clone());
            let sure = self.random.below(of_sources.len());
            for (at, taken) in of_sources.iter_mut().enumerate() {
                let turn = self.random.below(100) + if is_sealed { 0 } else { 50 };
                taken.extend(
                    (is_sealed || at == sure || self.random.percent(50)).then(|| (turn, key.clone(), delta.clone())),
                );
            }
        }
        for (source, mut taken) in self.sources.iter().zip(of_sources) {
            taken.sort_by_key(|(turn, ..)| *turn);
            for (count, (_, key, delta)) in taken.into_iter().enumerate() {
                source.write(self.table, key, delta);
                if count % 28 == 27 {
                    source.flush_all();
                }
            }
        }
    }

    pub fn sealed_schema(&self, horizon: Horizon) -> Schema {
        let mut schema = self.schema.clone();
        schema.join(schema.advance_seals(&[self.table], Seal { sealed: Some(horizon), ..Seal::default() }));
        schema
    }

    pub fn seal(&mut self, horizon: Horizon) {
        self.schema = self.sealed_schema(horizon);
        self.sources.iter().chain([&self.receiver]).for_each(|node| node.learn(&self.schema));
    }

    /// Makes the piece a healing at this time of the cluster.
    pub fn heal_at(&mut self, wall: Timestamp) {
        self.piece.writes = Writes::Before { time: self.network.now.get(), wall };
    }

    pub fn switch_feed_on(&mut self) {
        let (mut options, mut facts) = (TableOptions::default(), self.ring.facts().clone());
        options.set_cql("cdc", "true").unwrap();
        let change = kula_schema::TableChange::Options(options);
        let (delta, _) =
            self.schema.alter_table(&"kv".parse().unwrap(), &"t".parse().unwrap(), &change, at(0)).unwrap();
        self.schema.join(delta);
        self.receiver.learn(&self.schema);
        facts.format = 7;
        self.receiver.ring.replace(Arc::new(Ring::new(facts).unwrap()));
    }

    /// The receiver's replicas have been given exactly the rows above the seal, before any SSTable became live.
    pub fn check_logged(&self) -> Result<(), String> {
        let mut logged = BTreeMap::<DecoratedKey, Partition>::new();
        for (mutation, sstables) in self.receiver.submitted.take() {
            assert_eq!(sstables, 0, "the change log would leave out a row that the replica has");
            logged.entry(DecoratedKey::new(mutation.token, mutation.key)).or_default().join(mutation.delta);
        }
        let sealed = self.schema.table(self.table).unwrap().seal_at(Token::MIN).agreed();
        for (key, all) in self.model.iter().filter(|(key, _)| self.piece.tokens().contains(key.token)) {
            let mut unsealed = all.clone().normal(None);
            sealed.into_iter().for_each(|sealed| unsealed.keep_unsealed(sealed));
            if shown(logged.remove(key).unwrap_or_default()) != shown(unsealed) {
                return Err(format!("{key:?} has other rows in the log"));
            }
        }
        Ok(())
    }

    /// Runs the piece. `meanwhile` gets the number of each step, after the receiver has run at most one manifest edit.
    pub fn copy(&self, mut meanwhile: impl FnMut(u32)) -> Result<Copied, Failure> {
        let (control, mut tasks) = (Control::default(), Vec::<LocalBoxFuture<'_, ()>>::new());
        let mut copying = pin!(copy(&*self.receiver, &self.piece, &control));
        let context = &mut task::Context::from_waker(Waker::noop());
        for step in 0..100_000 {
            let outcome = copying.as_mut().poll(context);
            for (to, inbound) in self.network.under_way.take() {
                tasks.extend(self.offers[&to].serve(inbound).unwrap());
            }
            tasks.retain_mut(|task| task.as_mut().poll(context).is_pending());
            if let Poll::Ready(outcome) = outcome {
                return outcome;
            }
            self.receiver.run_job(|job| matches!(job, Job::Edit(_)));
            self.network.now.set(self.network.now.get().after(Duration::from_millis(10)));
            meanwhile(step);
        }
        panic!("the piece does not end");
    }

    /// Each key shows its rows or none, and none outside the piece. With `is_whole` each key of the piece shows its rows.
    pub fn check(&self, node: &Node, is_whole: bool) -> Result<(), String> {
        for (key, all) in &self.model {
            let (read, is_within) = (shown(node.read(self.table, key)), self.piece.tokens().contains(key.token));
            let may_be_empty = !is_whole || !is_within;
            if !(is_within && read == shown(all.clone()) || may_be_empty && read.is_empty()) {
                return Err(format!("{key:?} shows other rows"));
            }
        }
        Ok(())
    }
}
