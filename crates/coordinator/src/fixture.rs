//! A small cluster for tests: the machine of a coordinator over replicas that are plain joins of partitions.
//!
//! The replicas are test doubles of storage, as simple as `docs/mechanism/cell.md` allows: a write is joined, and a
//! read returns the join. A test decides which request arrives, which answer comes back, and when.

use crate::{
    machine::{Effect, Event, Machine, ReplicaAnswer, Tag, View},
    messages::{Change, KeyRead, KeyWrite, KeysScan, ReadForm, RowsScan, ScanPosition},
    row_change::{CellChange, RowAction, RowChange},
    siblings::{ShownSibling, context_of_register, shown_siblings},
};
use bytes::Bytes;
use kula_actor::Reply;
use kula_clock::Hlc;
use kula_lattice::{CellId, Context, Join, Lww, Mutation, Partition, SliceLimit, SlicePage, idempotency};
use kula_placement::{
    Datacentre, KeyspaceSettings, Partitioner, ReadRepair, Ring, RingContextKey, RingFacts, RingNode, Secret,
};
use kula_replica::{
    AsOf, Fence, RangePage, ReplicaError, ReplicaOp, ReplicaRead, Response, Wanted, limits::BODIES_BYTES_MAX,
};
use kula_schema::{Schema, Table, TableDefinition, TableKind, TableOptions};
use kula_types::{
    Actor, ClusterId, ClusteringKey, Consistency, DecoratedKey, Mono, Name, NodeId, Overload, PartitionKey, TableId,
    Timestamp, Token,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock},
    time::Duration,
};

pub(crate) static UNNAMED: LazyLock<Table> = LazyLock::new(|| Table::unnamed(TableId([1; 16]), TableKind::Lww));
pub(crate) const WALL_START: i64 = 1_000_000;
/// Deadline of a request that names none.
pub(crate) const DEADLINE: Duration = Duration::from_secs(5);

pub(crate) fn node(index: usize) -> NodeId {
    NodeId(format!("00000000-0000-0000-0000-{index:012}").parse().unwrap())
}

/// `n2`, as scripts name nodes.
pub(crate) fn by_name(text: &str) -> NodeId {
    node(text.strip_prefix('n').unwrap().parse().unwrap())
}

/// The value of `name=value` among a script line's words.
pub(crate) fn option<'a>(words: &[&'a str], name: &str) -> Option<&'a str> {
    words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

/// A refusal, as scripts name it.
pub(crate) fn refusal(word: &str) -> ReplicaError {
    match word {
        "full" => ReplicaError::DiskFull { wrote: false },
        "wrote" => ReplicaError::DiskFull { wrote: true },
        "cap" => ReplicaError::SiblingCap { siblings: 64, bytes: 640 },
        "overloaded" => ReplicaError::Overloaded(Overload::count(&"replica/0".into(), 8, 8)),
        "outranked" => ReplicaError::Outranked { date: Timestamp::from_micros(5_000_000_000).unwrap() },
        "outranked_later" => ReplicaError::Outranked { date: Timestamp::from_micros(6_000_000_000).unwrap() },
        "large" => ReplicaError::TooLarge { bytes: 9, max: 8 },
        "closed" => ReplicaError::Closed,
        "damaged" => ReplicaError::Damaged,
        "dropped" => ReplicaError::UnknownTable { table: TableId([0; 16]) },
        "unknown" => ReplicaError::UnknownTable { table: schema().resolve("kv", "default").unwrap().id },
        "gone" => ReplicaError::Unreachable,
        _ => panic!("no such refusal: {word}"),
    }
}

pub(crate) fn name(text: &str) -> Name {
    text.parse().unwrap()
}

/// n1 to n`nodes` own eight partitions in turn.
pub(crate) fn ring(version: u64, nodes: usize, rf: u32, read_repair: ReadRepair) -> Ring {
    ring_of(version, nodes, KeyspaceSettings { rf, read_repair, ..KeyspaceSettings::default() })
}

pub(crate) fn ring_of(version: u64, nodes: usize, settings: KeyspaceSettings) -> Ring {
    let member = |index: usize| RingNode {
        id: node(index),
        name: format!("n{index}"),
        address: format!("127.0.0.{index}:7000"),
        dc: "dc1".into(),
        rack: format!("r{index}"),
        weight: 1,
    };
    let owners = (0..8).map(|partition| u16::try_from(partition % nodes).unwrap()).collect();
    Ring::new(RingFacts {
        version,
        cluster: ClusterId("00000000-0000-0000-0000-00000000000c".parse().unwrap()),
        name: "test".into(),
        partitioner: Partitioner::Murmur3,
        partitions: 8,
        rf_balanced: 3,
        nodes: (1..=nodes).map(member).collect(),
        datacentres: vec![Datacentre { name: "dc1".into(), owners }],
        keyspaces: BTreeMap::from([(name("kv"), settings)]),
        context_keys: vec![RingContextKey { id: 1, secret: Secret::new([7; 32]), retired: None }],
        staged: Vec::new(),
        transfer: None,
        owned_since: Vec::new(),
        format: kula_placement::form::FORMAT_NEWEST,
        is_converted: false,
    })
    .unwrap()
}

/// n1 to n3 stand in dc1, n4 to n6 in dc2. Each of them owns every key.
pub(crate) fn two_datacentres() -> Ring {
    let mut facts = ring(1, 6, 3, ReadRepair::Blocking).facts().clone();
    facts.nodes[3..].iter_mut().for_each(|node| node.dc = "dc2".into());
    let owners = |first: u16| (0..8).map(|at| first + at % 3).collect();
    facts.datacentres[0].owners = owners(0);
    facts.datacentres.push(Datacentre { name: "dc2".into(), owners: owners(3) });
    Ring::new(facts).unwrap()
}

/// The built-in bucket `kv.default`, a bucket `kv.collapsing` with `lww_collapse`, and an LWW table `kv.lww`.
pub(crate) fn schema() -> Schema {
    let mut schema = Schema::first();
    let collapses = TableOptions::parse([("lww_collapse", "on")]).unwrap();
    let tables = [("lww", TableKind::Lww, TableOptions::default()), ("collapsing", TableKind::Causal, collapses)];
    for (table, kind, options) in tables {
        let definition = TableDefinition::simple(name(table), kind, options);
        let (delta, _) = schema.create_table(&name("kv"), &definition, Timestamp::from_micros(1).unwrap()).unwrap();
        schema.join(delta);
    }
    schema
}

pub(crate) fn table(name: &str) -> Arc<Table> {
    schema().resolve("kv", name).unwrap()
}

/// The table `kv.lww` as one whose partitions have many rows.
pub(crate) fn wide_table() -> Arc<Table> {
    let mut wide = Table::clone(&table("lww"));
    wide.clustering = wide.partition_key.clone();
    Arc::new(wide)
}

pub(crate) fn key(text: &str) -> PartitionKey {
    PartitionKey::copy_from(text.as_bytes())
}

/// A plain put; tests change what they are about.
pub(crate) fn put(table: &str, key: &str, value: &str) -> KeyWrite {
    let table = self::table(table);
    let change = match table.kind {
        // The values of buckets begin with the length of their content type: none.
        TableKind::Causal => Change::PutSibling { body: Bytes::from(format!("\0{value}")) },
        _ => {
            let put = |column, value| CellChange::Put { id: CellId::simple(column), value };
            let content_type = table.content_type_column().map(|column| put(column, Bytes::new()));
            let value = put(table.value_column(), Bytes::copy_from_slice(value.as_bytes()));
            let cells = [value].into_iter().chain(content_type).collect();
            let insert = RowAction::Insert { clustering: ClusteringKey::default(), cells };
            Change::Rows(vec![RowChange::new(insert)])
        }
    };
    KeyWrite {
        table,
        key: self::key(key),
        change,
        context: None,
        timestamp: None,
        ttl: None,
        op_id: None,
        epoch: None,
        batch_timestamp: None,
        read_under: None,
        wants_reports: true,
        consistency: Consistency::Quorum,
        deadline: Mono::default(),
        reply: Reply::ignored(),
    }
}

pub(crate) fn delete(table: &str, key: &str) -> KeyWrite {
    let put = put(table, key, "");
    let change = match put.table.kind {
        TableKind::Causal => Change::DeleteSiblings,
        _ => Change::Rows(vec![RowChange::new(RowAction::DeletePartition)]),
    };
    KeyWrite { change, ..put }
}

pub(crate) fn get(table: &str, key: &str) -> KeyRead {
    KeyRead::new(
        self::table(table),
        self::key(key),
        ReadForm::Whole(Reply::ignored()),
        Consistency::Quorum,
        Mono::default(),
    )
}

/// The first page of a table; tests change what they are about.
pub(crate) fn list(table: &str, limit: u32) -> KeysScan {
    KeysScan {
        table: self::table(table),
        after: None,
        limit,
        cancellation: Default::default(),
        resolve_lww: false,
        consistency: Consistency::Quorum,
        deadline: Mono::default(),
        reply: Reply::ignored(),
    }
}

/// The content of a partition as a client is shown it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Shown {
    /// The value of an LWW table, or the siblings of a bucket.
    pub values: Vec<ShownSibling>,
    /// Number of siblings that are not shown.
    pub more: u64,
    pub context: Option<Context>,
}

pub(crate) fn shown(partition: &Partition, table: &Table, now: Timestamp, resolve_lww: bool) -> Shown {
    let (values, more, context) = match table.kind {
        TableKind::Causal => {
            let shown = shown_siblings(partition, table, now, resolve_lww).unwrap();
            assert_eq!(shown.lacking, [], "an answer has what it shows");
            let strip = |sibling: ShownSibling| ShownSibling { body: sibling.body.slice(1..), ..sibling };
            let values: Vec<_> = shown.siblings.into_iter().map(strip).collect();
            let more = if resolve_lww { 0 } else { shown.total - values.len() as u64 };
            (values, more, shown.context)
        }
        _ => {
            let rows = partition.view(now, None).rows;
            let value = CellId::simple(table.value_column());
            let cells = rows.iter().filter_map(|(_, row)| row.cell(&value)?.lww.clone());
            let values: Vec<_> = cells.map(shown_register).collect();
            (values, 0, context_of_register(partition, table))
        }
    };
    Shown { values, more, context: Some(context).filter(|context| !context.is_empty()) }
}

fn shown_register(lww: Lww) -> ShownSibling {
    let dot = lww.key.dot().unwrap();
    ShownSibling { dot, written: lww.key.ts(), expires: lww.exp, body: lww.body.bytes().unwrap().clone() }
}

impl Shown {
    pub fn texts(&self) -> Vec<String> {
        self.values.iter().map(|value| String::from_utf8(value.body.to_vec()).unwrap()).collect()
    }
}

/// A replica as simple as can be.
#[derive(Default)]
pub(crate) struct Double {
    pub partitions: BTreeMap<(TableId, PartitionKey), Partition>,
    /// The writes that it keeps as a fallback, by owner.
    pub guests: BTreeMap<NodeId, BTreeMap<(TableId, PartitionKey), Partition>>,
    /// The ring version that the replica knows, if a test sets another than the coordinator's.
    pub ring_version: Option<u64>,
    pub refuses: Option<ReplicaError>,
    /// Most partitions of a page, if a test sets it.
    pub page_max: Option<usize>,
    /// Keys of partitions at which a page ends without them, because they are wide.
    pub wide: BTreeSet<PartitionKey>,
    /// Bytes of values that fit one answer, if a test sets it.
    pub bodies_max: Option<usize>,
    pub snapshots: BTreeMap<u64, Partition>,
}

impl Double {
    pub fn serve(&mut self, fence: Fence, op: &ReplicaOp) -> Result<Response, ReplicaError> {
        match self.ring_version {
            Some(have) if fence.ring_version < have => return Err(ReplicaError::StaleRing { have }),
            Some(have) if fence.ring_version > have => return Err(ReplicaError::Behind),
            _ => {}
        }
        match (op, &self.refuses) {
            (_, Some(error)) => Err(error.clone()),
            (ReplicaOp::Apply { mutation, origin }, None) => {
                let mutation = Mutation::decode(mutation).unwrap();
                if origin.began().is_some() && self.has_other_try(&mutation) {
                    return Err(ReplicaError::TriedBefore);
                }
                self.join(mutation);
                Ok(Response::Applied)
            }
            (ReplicaOp::KeepGuest { owner, mutation }, None) => {
                let mutation = Mutation::decode(&kula_handoff::mark::without(mutation)).unwrap();
                mutation.records().into_iter().for_each(|records| self.join(records));
                let Mutation { table, key, delta, .. } = mutation;
                self.guests.entry(*owner).or_default().entry((table, key)).or_default().join(delta);
                Ok(Response::Applied)
            }
            (ReplicaOp::Search(_), None) => unreachable!("the simulator tests searches"),
            (ReplicaOp::ReadRange { table, after, through, partitions_max, .. }, None) => {
                Ok(Response::Range(self.page(*table, after, *through, *partitions_max)))
            }
            (
                ReplicaOp::Read(ReplicaRead {
                    of_guests,
                    table,
                    key,
                    wanted,
                    digests_page,
                    slice,
                    slices,
                    columns,
                    as_of,
                    ..
                }),
                None,
            ) => {
                let of_guests = *of_guests && *table != idempotency::TABLE;
                let places: Vec<_> = if of_guests { self.guests.values().collect() } else { vec![&self.partitions] };
                let mut partition = Partition::default();
                for held in places.into_iter().filter_map(|held| held.get(&(*table, key.clone()))) {
                    partition.join(held.clone());
                }
                match as_of {
                    Some(AsOf::Snapshot(number)) => {
                        partition = self.snapshots.get(number).cloned().ok_or(refusal("overloaded"))?;
                    }
                    Some(AsOf::SnapshotIfCut(number) | AsOf::NewSnapshot(number)) => {
                        self.snapshots.insert(*number, partition.clone());
                    }
                    None => {}
                }
                partition = partition.clip(slice);
                if let Some(slices) = slices {
                    partition = slices.clip(partition);
                }
                columns.iter().for_each(|columns| partition.narrow(columns));
                let room = self.bodies_max.unwrap_or(BODIES_BYTES_MAX);
                Ok(match wanted {
                    Wanted::Data => {
                        partition.outline(room);
                        Response::Data(partition)
                    }
                    Wanted::Part(named) => Response::Data(partition.part(named, room)),
                    Wanted::Page(limit) => {
                        let mut page = SlicePage { partition, covers: slice.clone() };
                        let rows = limit.rows.min(self.page_max.unwrap_or(usize::MAX));
                        page.trim(SliceLimit { rows, ..*limit });
                        if let Some(AsOf::SnapshotIfCut(number)) = as_of.filter(|_| page.covers == *slice) {
                            self.snapshots.remove(&number);
                        }
                        if *digests_page { Response::Digest { digest: page.digest() } } else { Response::Page(page) }
                    }
                    Wanted::Digest => Response::Digest { digest: partition.digest(None) },
                })
            }
        }
    }
}

impl Double {
    fn has_other_try(&self, mutation: &Mutation) -> bool {
        let records = self.partitions.get(&(idempotency::TABLE, mutation.key.clone()));
        let found = |id| idempotency::find(records?, id);
        mutation.sibling_operations().filter_map(found).any(|recorded| recorded.mid != mutation.mid)
    }

    fn join(&mut self, mutation: Mutation) {
        mutation.records().into_iter().for_each(|records| self.join(records));
        let Mutation { table, key, delta, .. } = mutation;
        self.partitions.entry((table, key)).or_default().join(delta);
    }

    fn page(&self, table: TableId, after: &DecoratedKey, through: Token, partitions_max: usize) -> RangePage {
        let here = self.partitions.iter().filter(|((of, _), _)| *of == table);
        let placed = here.map(|((_, key), partition)| {
            (DecoratedKey::new(Partitioner::Murmur3.token(key), key.clone()), partition.clone())
        });
        let wanted = |(key, _): &(DecoratedKey, Partition)| after < key && key.token <= through;
        let mut rows: Vec<_> = placed.filter(wanted).collect();
        rows.sort_by(|(key, _), (other, _)| key.cmp(other));
        let length = partitions_max.min(self.page_max.unwrap_or(usize::MAX)).max(1);
        let is_cut = rows.len() > length;
        rows.truncate(length);
        for (_, partition) in &mut rows {
            partition.outline(self.bodies_max.unwrap_or(BODIES_BYTES_MAX));
        }
        if let Some(at) = rows.iter().position(|(key, _)| self.wide.contains(&key.key)) {
            let resume = rows.drain(at..).next().map(|(key, _)| key);
            return RangePage { rows, resume, rest: Some(ClusteringKey::default()) };
        }
        let resume = rows.last().filter(|_| is_cut).map(|(key, _)| key.clone());
        RangePage { rows, resume, rest: None }
    }
}

/// A request of the coordinator that has not arrived yet.
pub(crate) struct Sent {
    pub to: NodeId,
    pub tag: Tag,
    pub fence: Fence,
    pub op: ReplicaOp,
}

/// One coordinator and its view of the world.
pub(crate) struct Coordinator {
    pub machine: Machine,
    pub ring: Ring,
    pub schema: Schema,
    pub now: Mono,
    pub wall: i64,
    pub unreachable: BTreeSet<NodeId>,
    me: NodeId,
    next_request: u64,
}

impl Coordinator {
    /// A life of the coordinator on `me`. Its requests are numbered from `first_request`.
    pub fn new(me: usize, actor: u64, first_request: u64, ring: Ring) -> Self {
        let hlc = Hlc::starting_above(None);
        hlc.extend(Timestamp::MAX);
        Coordinator {
            machine: Machine::new("coordinator/0".into(), Arc::new(hlc), Actor(actor), first_request),
            ring,
            schema: schema(),
            now: Mono::from_millis(1_000),
            wall: WALL_START,
            unreachable: BTreeSet::new(),
            me: node(me),
            next_request: first_request,
        }
    }

    pub fn step(&mut self, event: Event) -> Vec<Effect> {
        let reaches = |node| !self.unreachable.contains(&node);
        let view = View {
            now: self.now,
            wall: Timestamp::from_micros(self.wall).unwrap(),
            me: self.me,
            ring: &self.ring,
            schema: &self.schema,
            reaches: &reaches,
        };
        let mut effects = Vec::new();
        self.machine.step(&view, event, &mut effects);
        effects
    }

    /// Returns the request's number and its effects. A deadline of zero stands for `DEADLINE` from now.
    pub fn write(&mut self, mut write: KeyWrite) -> (u64, Vec<Effect>) {
        write.deadline = self.deadline(write.deadline);
        self.begin(|now| Event::Write { write: Box::new(write), submitted: now })
    }

    pub fn read(&mut self, mut read: KeyRead) -> (u64, Vec<Effect>) {
        read.deadline = self.deadline(read.deadline);
        self.begin(|now| Event::Read { read: Box::new(read), submitted: now })
    }

    pub fn scan(&mut self, mut scan: KeysScan) -> (u64, Vec<Effect>) {
        scan.deadline = self.deadline(scan.deadline);
        self.begin(|now| Event::Scan { scan, submitted: now })
    }

    /// The first page of a table's rows.
    pub fn scan_rows(&mut self, table: Arc<Table>) -> (u64, Vec<Effect>) {
        let scan = RowsScan {
            isolation: Default::default(),
            table,
            from: ScanPosition::From(Token::MIN),
            through: Token::MAX,
            is_of_own_copy: false,
            columns: None,
            cancellation: Default::default(),
            rows_max: 100,
            rows_of_partition_max: 100,
            bytes_max: 1 << 20,
            has_statics: false,
            tombstones: Default::default(),
            consistency: Consistency::Quorum,
            deadline: self.now.after(DEADLINE),
            reply: Reply::ignored(),
        };
        self.begin(|now| Event::ScanRows { scan, submitted: now })
    }

    pub fn advance(&mut self, span: Duration) {
        self.now = self.now.after(span);
        self.wall += i64::try_from(span.as_micros()).unwrap();
    }

    /// Wakes the machine if it asked for it.
    pub fn wake(&mut self) -> Vec<Effect> {
        match self.machine.wake_at() {
            Some(at) if at <= self.now => self.step(Event::Woken),
            _ => Vec::new(),
        }
    }

    fn deadline(&self, asked: Mono) -> Mono {
        if asked == Mono::default() { self.now.after(DEADLINE) } else { asked }
    }

    fn begin(&mut self, event: impl FnOnce(Mono) -> Event) -> (u64, Vec<Effect>) {
        let request = self.next_request;
        let effects = self.step(event(self.now));
        self.next_request += 1;
        (request, effects)
    }
}

pub(crate) fn answered(served: Result<Response, ReplicaError>) -> ReplicaAnswer {
    match served {
        Ok(outcome) => ReplicaAnswer::Served(outcome),
        Err(error) => ReplicaAnswer::Refused(error),
    }
}

pub(crate) fn replied(tag: Tag, answer: ReplicaAnswer) -> Event {
    Event::Replied { tag, answer }
}
