//! The messages of earlier releases, which added actors send. Each converts to the shard's own request and decides nothing.

use crate::{
    ConfigureTables, RangePage, SetSecondaries, ShardActor, ShardRead, ShardReads, ShardSearch, ShardWrite,
    ShardWrites, SnapshotId, SnapshotPart, SnapshotTables, StorageError,
    engine::{Incoming, IndexesByTable, SearchSpan},
};
use actix::Handler;
use bytes::Bytes;
use kula_actor::{Lost, MailboxError, Reply};
use kula_index::{CandidatePage, Index, Search, Secondary};
use kula_lattice::{Basis, Mutation, Partition, Slice, SliceLimit, SlicePage};
use kula_types::{DecoratedKey, Mono, TableId, TableSettings};
use std::{collections::BTreeMap, sync::Arc};

/// Joins mutations, all of which must belong to this shard. Each is answered when it is as durable as the log's mode
/// promises.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub struct Apply {
    pub ops: Vec<ApplyOp>,
}

impl Apply {
    /// Answers all requests after a mailbox refused the message.
    pub fn refuse(self, error: &MailboxError) {
        self.ops.into_iter().for_each(|op| op.reply.send(Err(error.into())));
    }
}

/// Sets how the files of the schema's tables are merged and stored from now on. Tables that are missing have the default.
/// A seal must follow every write that was checked without it.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub struct SetTables {
    pub settings: Arc<BTreeMap<TableId, TableSettings>>,
}

/// As `Apply`, for mutations that the change log gets too.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub struct ApplyChanges(pub Apply);

#[derive(Debug)]
pub struct ApplyOp {
    pub mutation: Mutation,
    /// The encoded mutation, for the log.
    pub encoded: Bytes,
    /// Whether the write is refused if it adds a sibling to a cell that has too many. Set for clients' writes.
    pub sibling_cap: bool,
    /// Start of a new write, by this process's clock. The write is refused as `Outranked` if data that had arrived by
    /// then would hide it. None if the write may already be on other replicas; it is then always joined.
    pub began: Option<Mono>,
    /// The version that the client had read. Set if this owner checks whether the write destroys an unseen one.
    pub basis: Option<Basis>,
    /// Whether the mutation is a read repair. Its values may use part of `storage.reserve`, because a read waits for
    /// it.
    pub is_repair: bool,
    /// Whether the mutation is a hint, which no owner refuses for its date.
    pub is_hint: bool,
    pub reply: Reply<Result<(), StorageError>>,
}

impl ApplyOp {
    /// A write that is joined whatever else is there.
    pub fn new(mutation: Mutation, encoded: Bytes, reply: Reply<Result<(), StorageError>>) -> Self {
        ApplyOp {
            mutation,
            encoded,
            sibling_cap: false,
            began: None,
            basis: None,
            is_repair: false,
            is_hint: false,
            reply,
        }
    }

    /// Removes the record of its operation from the write.
    #[must_use]
    pub fn without_operation(self) -> Self {
        let mutation = self.mutation.without_operation();
        ApplyOp { encoded: mutation.encode(), mutation, ..self }
    }

    pub fn incoming(&self) -> Incoming<'_> {
        Incoming { mutation: &self.mutation, bytes: self.encoded.len(), began: self.began }
    }
}

/// Reads a slice of each of these partitions, or a page of it.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub struct Read {
    pub ops: Vec<ReadOp>,
}

impl Read {
    /// Answers in place of the shard, whose mailbox did not take the message.
    pub fn refuse(self, error: &MailboxError) {
        self.ops.into_iter().for_each(|op| op.reply.send(Err(error.into())));
    }
}

/// As `Read`, for one request that needs all pages at once. They count as one message in `storage/reads`.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
#[non_exhaustive]
pub struct ReadTogether {
    pub read: Read,
}

impl ReadTogether {
    pub fn new(read: Read) -> Self {
        ReadTogether { read }
    }
}

/// As `Read`, where large rows are narrowed to some columns.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
#[non_exhaustive]
pub struct ReadColumns {
    pub ops: Vec<(ReadOp, kula_lattice::Columns)>,
}

impl ReadColumns {
    pub fn new(ops: Vec<(ReadOp, kula_lattice::Columns)>) -> Self {
        ReadColumns { ops }
    }
}

#[derive(Debug)]
pub struct ReadOp {
    pub table: TableId,
    pub key: DecoratedKey,
    pub slice: Slice,
    pub limit: SliceLimit,
    pub reply: Reply<Result<SlicePage, StorageError>>,
}

/// The dropped columns of all tables, whose cells reads and merges leave out.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub struct DropColumns {
    pub columns: Arc<crate::engine::DroppedColumns>,
}

/// The secondary indexes of all tables. Those that are missing are dropped.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub struct SetIndexes {
    pub indexes: Arc<IndexesByTable>,
}

/// Finds candidates by an index in this shard. They are the keys of a page whose partitions are empty.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub struct SearchIndex {
    pub search: Search,
    pub span: SearchSpan,
    pub reply: Reply<Result<RangePage, StorageError>>,
}

/// As `SearchIndex`, for a search that stops at its deadline.
#[derive(kula_actor::Message, Debug)]
#[rtype(result = "()")]
#[non_exhaustive]
pub struct SearchUntil {
    pub search: SearchIndex,
    pub deadline: kula_types::Mono,
}

impl SearchUntil {
    pub fn new(search: SearchIndex, deadline: kula_types::Mono) -> Self {
        SearchUntil { search, deadline }
    }
}

/// Adds the shard's SSTables to a snapshot as hard links. Data in memory is left out, so a flush should come first.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub struct TakeSnapshot {
    pub id: SnapshotId,
    /// The table; None for all tables.
    pub table: Option<TableId>,
    pub reply: Reply<Result<SnapshotPart, StorageError>>,
}

impl From<TakeSnapshot> for SnapshotTables {
    fn from(TakeSnapshot { id, table, reply }: TakeSnapshot) -> Self {
        SnapshotTables { id, tables: table.map(|table| Arc::new([table].into())), reply }
    }
}

impl From<ApplyOp> for ShardWrite {
    fn from(op: ApplyOp) -> Self {
        let ApplyOp { mutation, encoded, sibling_cap, began, basis, is_repair, is_hint, reply } = op;
        ShardWrite { sibling_cap, began, basis, is_repair, is_hint, ..ShardWrite::new(mutation, encoded, reply) }
    }
}

impl From<ReadOp> for ShardRead {
    fn from(ReadOp { table, key, slice, limit, reply }: ReadOp) -> Self {
        ShardRead::new(table, key, slice, limit, reply)
    }
}

impl From<Read> for ShardReads {
    fn from(Read { ops }: Read) -> Self {
        ShardReads::new(ops.into_iter().map(ShardRead::from).collect())
    }
}

impl From<CandidatePage> for RangePage {
    fn from(CandidatePage { keys, resume, .. }: CandidatePage) -> Self {
        RangePage { rows: keys.into_iter().map(|key| (key, Partition::default())).collect(), resume, rest: None }
    }
}

impl From<SearchIndex> for ShardSearch {
    fn from(SearchIndex { search, span, reply }: SearchIndex) -> Self {
        let reply = Reply::new(move |answer: Result<Result<CandidatePage, StorageError>, Lost>| match answer {
            Ok(page) => reply.send(page.map(RangePage::from)),
            Err(Lost) => drop(reply),
        });
        ShardSearch::new(search.into(), span, reply)
    }
}

impl Handler<Apply> for ShardActor {
    type Result = ();

    fn handle(&mut self, Apply { ops }: Apply, ctx: &mut Self::Context) {
        self.handle(ShardWrites::new(ops.into_iter().map(ShardWrite::from).collect()), ctx);
    }
}

impl Handler<ApplyChanges> for ShardActor {
    type Result = ();

    fn handle(&mut self, ApplyChanges(Apply { ops }): ApplyChanges, ctx: &mut Self::Context) {
        let writes = ops.into_iter().map(|op| ShardWrite { is_change: true, ..op.into() });
        self.handle(ShardWrites::new(writes.collect()), ctx);
    }
}

impl Handler<Read> for ShardActor {
    type Result = ();

    fn handle(&mut self, read: Read, ctx: &mut Self::Context) {
        self.handle(ShardReads::from(read), ctx);
    }
}

impl Handler<ReadTogether> for ShardActor {
    type Result = ();

    fn handle(&mut self, ReadTogether { read }: ReadTogether, ctx: &mut Self::Context) {
        self.handle(ShardReads { are_together: true, ..read.into() }, ctx);
    }
}

impl Handler<ReadColumns> for ShardActor {
    type Result = ();

    fn handle(&mut self, ReadColumns { ops }: ReadColumns, ctx: &mut Self::Context) {
        let reads = ops.into_iter().map(|(op, columns)| ShardRead { columns: Some(columns), ..op.into() });
        self.handle(ShardReads::new(reads.collect()), ctx);
    }
}

impl Handler<SearchIndex> for ShardActor {
    type Result = ();

    fn handle(&mut self, search: SearchIndex, ctx: &mut Self::Context) {
        self.handle(ShardSearch::from(search), ctx);
    }
}

impl Handler<SearchUntil> for ShardActor {
    type Result = ();

    fn handle(&mut self, SearchUntil { search, deadline }: SearchUntil, ctx: &mut Self::Context) {
        self.handle(ShardSearch { deadline: Some(deadline), ..search.into() }, ctx);
    }
}

impl Handler<SetIndexes> for ShardActor {
    type Result = ();

    fn handle(&mut self, SetIndexes { indexes }: SetIndexes, ctx: &mut Self::Context) {
        let wrapped = |of: &Arc<[Index]>| of.iter().cloned().map(Secondary::Index).collect();
        let secondaries = indexes.iter().map(|(table, of)| (*table, wrapped(of))).collect();
        self.handle(SetSecondaries::new(Arc::new(secondaries)), ctx);
    }
}

impl Handler<SetTables> for ShardActor {
    type Result = ();

    fn handle(&mut self, SetTables { settings }: SetTables, ctx: &mut Self::Context) {
        self.handle(ConfigureTables::new(settings.into()), ctx);
    }
}

impl Handler<TakeSnapshot> for ShardActor {
    type Result = ();

    fn handle(&mut self, take: TakeSnapshot, ctx: &mut Self::Context) {
        self.handle(SnapshotTables::from(take), ctx);
    }
}

impl Handler<DropColumns> for ShardActor {
    type Result = ();

    fn handle(&mut self, DropColumns { columns }: DropColumns, _: &mut Self::Context) {
        let sets = columns.iter().map(|(table, ids)| (*table, kula_lattice::ColumnSet::of(ids)));
        self.machine.drop_columns(Arc::new(sets.collect()));
    }
}
