//! Each message and method that a module `released` converts, with the answer that earlier releases gave.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests; the lint knows only functions marked so")]

mod catalog;
mod coordinator;
mod replica;
mod storage;

use crate::coordinator_alone::{config, ring};
use bytes::Bytes;
use kula_actor::{Intensity, MailboxConfig, Reply};
use kula_catalog::{AlterTable, Command, CreateTable, Submit};
use kula_clock::{ManualClock, SeededEntropy};
use kula_coordinator::{CellChange, Change, CoordinatorConfig, Coordinators, NoPeers, RowAction, RowChange, Write};
use kula_disk::{SimDisk, log::Loss};
use kula_handoff::Handoff;
use kula_index::{Index, Order, Place, Search, view};
use kula_lattice::{Cell, CellId, Columns, Mutation, Partition};
use kula_net::{Net, OsNet};
use kula_node::{
    Threads, World,
    layers::{self, Alone, Base, Control, ControlParts, CoordinationParts, Data},
};
use kula_paxos::Paxos;
use kula_placement::{Partitioner, Ring, RingFacts};
use kula_schema::{
    IndexDefinition, IndexPart, IndexedColumn, NewColumn, NewColumns, Schema, Table, TableChange, TableDefinition,
    TableKind, TableOptions, ViewCondition, ViewDefinition,
};
use kula_storage::{RangePage, engine::SearchSpan};
use kula_types::{
    Actor, ClusteringKey, ColumnId, Consistency, DecoratedKey, Dot, Key, Mono, PartitionKey, Timestamp, Token,
};
use kula_values::{KeyColumn, Type, key::clustering_key};
use std::{fmt::Debug, ops::Bound, str::FromStr, sync::Arc, time::Duration};

const DEADLINE: Mono = Mono(Duration::from_secs(60));

/// A node with the table `(k, c, v, w)`, an index of `v`, and a view by `(k, v, c)`. The partition `key()` has the rows `a`, `b`
/// and `c`, whose cells repeat their names, and the deleted row `d`.
struct Node {
    control: Control,
    data: Data,
    coordinators: Coordinators,
    paxos: Paxos,
    disk: SimDisk,
    registry: kula_actor::Registry,
}

fn run(story: impl AsyncFnOnce(&Node)) {
    actix_rt::System::new().block_on(async {
        let (clock, disk) = (Arc::new(ManualClock::at(now())), SimDisk::new(1));
        let opened = kula_storage::open(Arc::new(disk.clone()), &config(), &*clock, Loss::Refuse).unwrap();
        let (hlc, entropy) = (opened.hlc.clone(), Arc::new(SeededEntropy::new(1)));
        let world =
            World { disk: Arc::new(SimDisk::new(2)), net: Arc::new(OsNet), clock, entropy, threads: Threads::shared() };
        let mut base = Base::new(world, None, &slog::Logger::root(slog::Discard, slog::o!()));
        let ring = Ring::new(RingFacts { format: 5, ..ring(1).facts().clone() }).unwrap();
        let (me, listener) = (ring.nodes[0].clone(), OsNet.listen("127.0.0.1:0").await.unwrap());
        let parts = ControlParts::of_member(me.clone(), ring, Schema::first(), hlc.clone());
        let Alone { peers, gossip, control } = layers::alone(&mut base, listener, parts);
        let data = layers::data(&mut base, &peers, &control, Handoff::none(), opened);
        let parts = CoordinationParts {
            me: me.id,
            hlc,
            gossip,
            handoff: Handoff::none(),
            peers: Arc::new(NoPeers),
            coordinators: 1,
            mailbox: MailboxConfig::default(),
            config: CoordinatorConfig::default(),
        };
        let coordinators = layers::coordination(&mut base, &control, &data, parts);
        let paxos = layers::paxos(&mut base, &peers, &control, &data, coordinators.clone(), config().sync);
        let node = Node { control, data, coordinators, paxos, disk, registry: base.registry.clone() };
        let (supervisor, _) = base.into_tree(Intensity::default());
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let story = async {
            node.define().await;
            node.fill().await;
            story(&node).await;
            drop(stop);
        };
        futures::future::join(supervisor.run(stopped), story).await.0.unwrap();
    });
}

async fn ask<T: Send + 'static>(send: impl FnOnce(Reply<T>)) -> T {
    let (reply, answer) = Reply::pair();
    send(reply);
    tokio::time::timeout(DEADLINE.0, answer).await.unwrap().unwrap()
}

fn name<T: FromStr<Err: Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

fn now() -> Timestamp {
    Timestamp::from_micros(1_800_000_000_000_000).unwrap()
}

fn key() -> DecoratedKey {
    let key = PartitionKey::copy_from(b"k");
    DecoratedKey::new(Partitioner::Murmur3.token(&key), key)
}

fn row(name: &str) -> ClusteringKey {
    clustering_key(&[KeyColumn { ty: Type::TEXT, order: Order::Ascending }], &[name.as_bytes()]).unwrap()
}

/// The values of all cells, row by row.
fn values(partition: &Partition) -> String {
    let rows = partition.view(now(), None).rows;
    let cells = rows.iter().flat_map(|(_, row)| &row.cells).filter_map(|(_, cell)| cell.lww.as_ref());
    cells.map(|lww| str::from_utf8(lww.body.bytes().unwrap()).unwrap()).collect()
}

/// The row that the only candidate of a search names.
fn candidate(search: &Search, keys: &[DecoratedKey]) -> ClusteringKey {
    let [found] = keys else { panic!("{keys:?}") };
    if search.view_order().is_some() {
        return view::Candidate::of(found.key.as_bytes()).unwrap().row.1;
    }
    let Some(Place::Row(_, row)) = Place::of(found) else { panic!("{found:?}") };
    row
}

fn keys_of_empty_partitions(page: RangePage) -> Vec<DecoratedKey> {
    assert!(page.rows.iter().all(|(_, partition)| partition.is_empty()));
    page.rows.into_iter().map(|(key, _)| key).collect()
}

impl Node {
    async fn define(&self) {
        let (catalog, text) = (&self.control.catalog, |column| NewColumn { name: name(column), ty: Type::TEXT });
        let columns = Some(NewColumns {
            partition_key: vec![text("k")],
            clustering: vec![(text("c"), Order::Ascending)],
            regular: vec![text("v"), text("w")],
            ..NewColumns::default()
        });
        let definition =
            TableDefinition { name: name("t"), kind: TableKind::Lww, columns, options: TableOptions::default() };
        let table =
            ask(|reply| catalog.tell(CreateTable { keyspace: name("kv"), definition, reply }).unwrap()).await.unwrap();
        let column = table.column_to_index(&name("v")).unwrap().0;
        let index = IndexDefinition { column, part: IndexPart::Whole, class: None, options: Default::default() };
        let change = TableChange::CreateIndex(name("of_v"), index);
        ask(|reply| catalog.tell(AlterTable { keyspace: name("kv"), name: name("t"), change, reply }).unwrap())
            .await
            .unwrap();
        let clustering = vec![(column, Order::Ascending), (IndexedColumn::Clustering(0), Order::Ascending)];
        let mut definition = ViewDefinition::new(vec![IndexedColumn::PartitionKey(0)], clustering, "murmur3".into());
        for column in [IndexedColumn::PartitionKey(0), column, IndexedColumn::Clustering(0)] {
            definition.conditions.push(ViewCondition::new(vec![column], false, "IS NOT NULL".into(), None));
        }
        let command =
            Command::CreateView { table: table.id, name: name("by_v"), definition, options: TableOptions::default() };
        ask(|reply| catalog.tell(Submit { command, reply }).unwrap()).await.unwrap();
        self.data.replicas.tell_shards(&self.control.schema.load());
    }

    async fn fill(&self) {
        let insert = |name: &'static str| {
            let put = |column| CellChange::Put { id: CellId::simple(self.column(column)), value: name.into() };
            RowAction::Insert { clustering: row(name), cells: vec![put("v"), put("w")] }
        };
        let actions = [insert("a"), insert("b"), insert("c"), RowAction::DeleteRow { clustering: row("d") }];
        let write = |reply| Write {
            table: self.table(),
            key: key().key,
            change: Change::Rows(actions.map(RowChange::new).into()),
            context: None,
            timestamp: None,
            ttl: None,
            op_id: None,
            consistency: Consistency::One,
            deadline: DEADLINE,
            reply,
        };
        assert_eq!(ask(|reply| self.coordinators.write(write(reply))).await.unwrap().acked, 1);
    }

    fn table(&self) -> Arc<Table> {
        self.control.schema.load().resolve("kv", "t").unwrap()
    }

    fn column(&self, column: &str) -> ColumnId {
        let IndexedColumn::Cell(id) = self.table().column_to_index(&name(column)).unwrap().0 else {
            panic!("{column}")
        };
        ColumnId(id)
    }

    fn only_v(&self) -> Columns {
        Columns::above(vec![self.column("v")], 0)
    }

    fn index(&self) -> Index {
        let table = self.table();
        table.index(table.indexes().next().unwrap().1).unwrap()
    }

    /// Searches, each with the row that it finds first.
    fn searches(&self) -> [(Search, ClusteringKey); 5] {
        let (table, index, all) = (self.table(), self.index(), [view::terms_of_tokens(Token::MIN, Token::MAX)]);
        let view = table.view_key(table.views().next().unwrap().1, Partitioner::function_of);
        [
            (index.one_of([&b"b"[..]].into_iter()), row("b")),
            (index.between(Bound::Excluded(b"b"), Bound::Unbounded), row("c")),
            (index.with_prefix(b"b"), row("b")),
            (view.search(&all, false), row("a")),
            (view.search(&all, true), row("c")),
        ]
    }

    fn span_of_one(&self) -> SearchSpan {
        SearchSpan {
            table: self.table().id,
            after: DecoratedKey::before(Token::MIN),
            through: Token::MAX,
            count_max: 1,
        }
    }

    /// A write of a further row, which has only `w`.
    fn mutation(&self, name: &'static str) -> Mutation {
        let (DecoratedKey { token, key }, mid) = (key(), Dot::new(Actor(name.as_bytes()[0].into()), 0, 1).unwrap());
        let cell = Cell::put(Key::of(now(), mid), None, Bytes::from(name));
        let delta = Partition::of_cell(row(name), CellId::simple(self.column("w")), cell);
        Mutation { table: self.table().id, token, key, mid, previous: 0, delta }
    }
}
