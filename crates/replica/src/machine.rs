//! The checks that a replica makes, as a pure state machine: a batch of requests in, storage operations and refusals
//! out.
//!
//! The order of the checks matters. The fence comes first, because a request that was planned with another ring may
//! have come to the wrong node. The deadline is next, and then the contents of the request. Storage never gets a
//! mutation that is malformed or belongs to another shard.

use crate::{
    AsOf, ReplicaError,
    copies::{self, Compared},
    guest::{GuestWrite, KnownEpochs, join_pages},
    limits,
    messages::{Fence, Origin, ReplicaBatch, ReplicaOp, ReplicaRead, ReplicaRequest, Response, ResponseReply, Wanted},
    range::{Range, RangeOp},
    renewal::{LateWrite, Renewed, renewed_guest},
    seal::{self, SchemaState},
    search::SearchOp,
};
use bytes::Bytes;
use kula_actor::Reply;
use kula_fault::{Mutant, Site, buggify, planted};
use kula_handoff::{GuestEpochs, mark};
use kula_lattice::{Mutation, SliceLimit, SlicePage, idempotency};
use kula_placement::Ring;
use kula_schema::{Schema, Table};
use kula_storage::{MustShow, ShardRead, ShardWrite, StorageError};
use kula_types::{DecoratedKey, Key, Mono, NodeId, Overload, SealVersion, TableId, Token};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

/// Inputs of a step: the machine itself reads no clock and no shared state.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub now: Mono,
    pub ring: &'a Ring,
    pub schema: &'a Schema,
    /// Must be read before `schema`, so that it says nothing of a later one.
    pub schema_state: SchemaState,
    /// Epochs of the guests that this node keeps for other owners.
    pub guests: &'a GuestEpochs,
    pub restoring: &'a crate::Restoring,
}

/// Storage operations and answers that a batch leads to.
#[derive(Default)]
pub struct Effects {
    pub apply: Vec<ShardWrite>,
    pub guests: Vec<GuestWrite>,
    /// The guests among `apply` that have arrived after their table's grace.
    pub late: Vec<LateWrite>,
    /// Tables of guests that can be dropped, because their owners have all of them.
    pub drop: Vec<TableId>,
    pub read: Vec<ShardRead>,
    pub ranges: Vec<RangeOp>,
    pub searches: Vec<SearchOp>,
    pub refused: Vec<(ResponseReply, ReplicaError)>,
    /// Hints for dropped tables, or below a fence. There is nothing to apply, so they are answered as applied.
    pub settled: Vec<ResponseReply>,
    /// Reads that began before a seal of this node, each with the answer that names it.
    pub told: Vec<(ResponseReply, Response)>,
    /// A peer that planned with a newer ring than this node has. The ring is fetched from it.
    pub pull_ring: Option<NodeId>,
    /// A peer that asked for a table that this node does not know. The schema is fetched from it.
    pub pull_schema: Option<NodeId>,
}

impl Effects {
    /// Answers the requests that do not involve storage.
    pub fn answer(&mut self) {
        self.settled.drain(..).for_each(|reply| reply.send(Ok(Response::Applied)));
        while let Some((reply, seal)) = self.told.pop() {
            reply.send(Ok(seal));
        }
        self.refused.drain(..).for_each(|(reply, refusal)| reply.send(Err(refusal)));
    }
}

/// Maps a token to the index of this node's shard.
pub type ShardOf = Arc<dyn Fn(Token) -> usize + Send + Sync>;

/// The checks for the requests of one shard.
pub struct Machine {
    /// Path of the replica's actor, for `Overloaded`.
    path: Arc<str>,
    shard: usize,
    shard_of: ShardOf,
    /// Earliest times of the next requests for a ring and for a schema. Many requests reveal the same gap at once.
    pull_ring_at: Mono,
    pull_schema_at: Mono,
    epochs: KnownEpochs,
    /// This node; None where no table is restored.
    me: Option<NodeId>,
}

impl Machine {
    pub fn new(path: Arc<str>, shard: usize, shard_of: ShardOf) -> Self {
        let (pull_ring_at, pull_schema_at) = (Mono::default(), Mono::default());
        Machine { path, shard, shard_of, pull_ring_at, pull_schema_at, epochs: KnownEpochs::default(), me: None }
    }

    /// The machine of this node, which refuses to read a table whose restore the node has missed.
    #[must_use]
    pub fn of_node(self, me: NodeId) -> Self {
        Machine { me: Some(me), ..self }
    }

    pub fn step(&mut self, view: View<'_>, batch: ReplicaBatch, effects: &mut Effects) {
        effects.drop.append(&mut self.epochs.ended(view.guests, view.schema));
        let count =
            |is_one: fn(&ReplicaOp) -> bool| batch.requests.iter().filter(|request| is_one(&request.op)).count();
        effects.apply.reserve(count(|op| matches!(op, ReplicaOp::Apply { .. })));
        effects.read.reserve(count(|op| matches!(op, ReplicaOp::Read(_))));
        batch.requests.into_iter().enumerate().for_each(|(index, request)| self.take(view, index, request, effects));
    }

    /// As `step`, for copies that the shard has compared with its data.
    pub(crate) fn step_compared(&mut self, view: View<'_>, compared: Compared, effects: &mut Effects) {
        let mut lacking = compared.lacking.into_iter();
        for (index, request) in compared.requests.into_iter().enumerate() {
            let accepted = effects.apply.len();
            self.take(view, index, request, effects);
            if let Some((write, lacking)) = effects.apply.get_mut(accepted).zip(lacking.next()) {
                copies::narrow(write, lacking);
            }
        }
    }

    /// Checks the request at this index of its batch, and serves or refuses it.
    fn take(&mut self, view: View<'_>, index: usize, request: ReplicaRequest, effects: &mut Effects) {
        let ReplicaRequest { from, fence, deadline, op, reply } = request;
        let checked = match index {
            0..limits::BATCH_REQUESTS_MAX if !buggify(Site::ReplicaOverloaded) => {
                check_fence(view.ring, fence, &op).and_then(|()| check_deadline(view, deadline))
            }
            _ => {
                let full = Overload::count(&self.path, index, limits::BATCH_REQUESTS_MAX);
                Err(ReplicaError::Overloaded(full))
            }
        };
        if let Err((reply, refusal)) = match checked {
            Ok(()) => self.serve(view, op, deadline, reply, effects),
            Err(refusal) => Err((reply, refusal)),
        } {
            if let Some(from) = from {
                self.learn(view.now, from, &refusal, effects);
            }
            effects.refused.push((reply, refusal));
        }
    }

    /// If the refusal shows that this node's ring or schema is out of date, notes the sender as the peer to fetch it
    /// from.
    fn learn(&mut self, now: Mono, from: NodeId, refusal: &ReplicaError, effects: &mut Effects) {
        let (at, pull) = match refusal {
            ReplicaError::Behind => (&mut self.pull_ring_at, &mut effects.pull_ring),
            ReplicaError::UnknownTable { .. } => (&mut self.pull_schema_at, &mut effects.pull_schema),
            _ => return,
        };
        if *at <= now {
            *at = now.after(limits::PULL_EVERY);
            *pull = Some(from);
        }
    }

    fn serve(
        &mut self,
        view: View<'_>,
        op: ReplicaOp,
        deadline: Mono,
        reply: ResponseReply,
        effects: &mut Effects,
    ) -> Result<(), (ResponseReply, ReplicaError)> {
        match op {
            ReplicaOp::Apply { mutation, origin: Origin::Hint } if mark::is_on(&mutation) => {
                self.serve_guest(view, &mutation, deadline, reply, effects)
            }
            ReplicaOp::Apply { mutation, origin } => match self.check_apply(view, &mutation, origin) {
                Ok(decoded) if seal::is_stale(view.schema, &decoded, origin) => {
                    if origin != Origin::Hint {
                        return Err((reply, ReplicaError::StaleSeal));
                    }
                    // Another owner has the write, and the round's comparison brings it unless it was deleted.
                    effects.settled.push(reply);
                    Ok(())
                }
                Ok(decoded) => {
                    effects.apply.push(shard_write(view, decoded, mutation, origin, reply));
                    Ok(())
                }
                Err(ReplicaError::UnknownTable { table })
                    if matches!(origin, Origin::Hint | Origin::Comparison(_) | Origin::Stream)
                        && view.schema.is_dropped(table) =>
                {
                    effects.settled.push(reply);
                    Ok(())
                }
                Err(refusal) => Err((reply, refusal)),
            },
            ReplicaOp::KeepGuest { owner, mutation: encoded } => {
                match self.check_apply(view, &mark::without(&encoded), Origin::Hint) {
                    Ok(mutation) if seal::is_late_guest(view.schema, &mutation) => {
                        Err((reply, ReplicaError::StaleSeal))
                    }
                    Ok(mutation) => {
                        effects.guests.push(GuestWrite { owner, mutation, encoded, reply });
                        Ok(())
                    }
                    Err(refusal) => Err((reply, refusal)),
                }
            }
            ReplicaOp::Read(asked) => self.serve_read(view, asked, reply, effects),
            ReplicaOp::Search(search) => {
                let (query, span) = *search;
                match self.check_readable(view, span.table) {
                    Ok(_) => effects.searches.push(SearchOp { query, span, deadline, reply }),
                    Err(refusal) => return Err((reply, refusal)),
                }
                Ok(())
            }
            // A range is read from all shards, so there is no shard to check.
            ReplicaOp::ReadRange { table, after, through, partitions_max, bytes_max, seals } => {
                let range = Range { table, after, through, partitions_max, bytes_max };
                let unknown = |table| seal::unknown_to_scan(table, seals.as_deref()?);
                match self.check_readable(view, table).map(unknown) {
                    Ok(None) => effects.ranges.push(RangeOp { range, seals, reply }),
                    Ok(Some(own)) => effects.told.push((reply, Response::OtherSeals(own))),
                    Err(refusal) => return Err((reply, refusal)),
                }
                Ok(())
            }
        }
    }

    fn serve_read(
        &self,
        view: View<'_>,
        asked: ReplicaRead,
        reply: ResponseReply,
        effects: &mut Effects,
    ) -> Result<(), (ResponseReply, ReplicaError)> {
        // The time of visibility is the coordinator's business: whole partitions go back to it.
        let ReplicaRead { of_guests, table, key, slice, slices, wanted, digests_page, columns, sealed, as_of, .. } =
            asked;
        let token = view.ring.token(&key);
        let checked = self.check_shard(token).and_then(|()| match table {
            // The nodes write it by themselves, and no schema has it.
            idempotency::TABLE => Ok(None),
            table => self.check_readable(view, table).map(Some),
        });
        let of_schema = match checked {
            Ok(of_schema) => of_schema,
            Err(refusal) => return Err((reply, refusal)),
        };
        let unknown = of_schema.and_then(|table| seal::unknown_to_read(table, token, sealed?));
        // A snapshot is purged as it was under the seal of its first read.
        if let Some(own) = unknown.filter(|_| !matches!(as_of, Some(AsOf::Snapshot(_)))) {
            effects.told.push((reply, Response::Sealed(own)));
            return Ok(());
        }
        let (key, limit) = (DecoratedKey::new(token, key), limit_of(&wanted));
        let age = asked.wants_age.then(Arc::default);
        let reply = if let Some(age) = &age { aged(Arc::clone(age), reply) } else { reply };
        let reply = read(wanted, digests_page, of_schema.and_then(Table::floor), reply);
        let of_shard = |table, key, slice, columns, reply| {
            let mut read = ShardRead::new(table, key, slice, limit, reply);
            (read.columns, read.slices, read.as_of, read.age) = (columns, slices.clone(), as_of, age.clone());
            read
        };
        // A node has one table of records, for its own writes and for those of its guests.
        if of_guests && table != idempotency::TABLE {
            let reply = seal::without_fenced_guests(view.schema, table, token, sealed, reply);
            let read = |(table, reply)| of_shard(table, key.clone(), slice.clone(), columns.clone(), reply);
            effects.read.extend(join_pages(guest_tables(view, table, token), reply).map(read));
        } else {
            effects.read.push(of_shard(table, key, slice, columns, reply));
        }
        Ok(())
    }

    fn check_apply(&self, view: View<'_>, bytes: &Bytes, origin: Origin) -> Result<Mutation, ReplicaError> {
        let mutation = Mutation::decode_lazily(bytes)?;
        if view.ring.token(&mutation.key) != mutation.token {
            return Err(ReplicaError::Misplaced);
        }
        match mutation.table {
            // No schema has the records of operations, which new owners get from those of before.
            idempotency::TABLE if origin == Origin::Stream => self.check_shard(mutation.token)?,
            table => self.check_token(view.schema, table, mutation.token)?,
        }
        if origin != Origin::Stream && seal::may_lack_fence(view, &mutation) {
            return Err(ReplicaError::Behind);
        }
        // A write after a truncate gets a later date, as after any other delete (ADR 0013). A batch that is only
        // partly hidden has older dates of its client, and goes on to storage's check of the rest.
        if origin.began().is_some()
            && let Some(date) = table_floor(view.schema, mutation.table).map(Key::ts)
            && mutation.delta.highest_timestamp().is_some_and(|own| own <= date)
        {
            return Err(ReplicaError::Outranked { date });
        }
        Ok(mutation)
    }

    /// Applies a guest that its keeper delivers, as an ordinary hint.
    #[cold]
    fn serve_guest(
        &mut self,
        view: View<'_>,
        guest: &Bytes,
        deadline: Mono,
        reply: ResponseReply,
        effects: &mut Effects,
    ) -> Result<(), (ResponseReply, ReplicaError)> {
        if let Some(Renewed { mutation, late }) = renewed_guest(view.schema, guest) {
            // The fence is not asked again, because it would refuse a sibling for its old timestamp.
            let encoded = mutation.encode();
            match self.check_apply(view, &encoded, Origin::Hint) {
                Ok(decoded) => effects.apply.push(shard_write(view, decoded, encoded, Origin::Hint, reply)),
                Err(refusal) => return Err((reply, refusal)),
            }
            effects.late.extend(late);
            return Ok(());
        }
        let mutation = mark::without(guest);
        // Each further mark would take a frame of the stack.
        if mark::is_on(&mutation) {
            return Err((reply, ReplicaError::Malformed));
        }
        self.serve(view, ReplicaOp::Apply { mutation, origin: Origin::Hint }, deadline, reply, effects)
    }

    fn check_token(&self, schema: &Schema, table: TableId, token: Token) -> Result<(), ReplicaError> {
        self.check_shard(token)?;
        check_table(schema, table)
    }

    fn check_readable<'a>(&self, view: View<'a>, id: TableId) -> Result<&'a Table, ReplicaError> {
        let table = view.schema.table(id).ok_or(ReplicaError::UnknownTable { table: id })?;
        let counts = self.me.is_none_or(|me| view.restoring.counts_for_reads(table, me));
        if counts { Ok(table) } else { Err(ReplicaError::Damaged) }
    }

    fn check_shard(&self, token: Token) -> Result<(), ReplicaError> {
        if (self.shard_of)(token) == self.shard { Ok(()) } else { Err(ReplicaError::Misplaced) }
    }
}

#[inline(always)]
fn shard_write(view: View<'_>, decoded: Mutation, encoded: Bytes, origin: Origin, reply: ResponseReply) -> ShardWrite {
    let mut write = ShardWrite::new(decoded, encoded, applied(reply));
    write.sibling_cap = matches!(origin, Origin::Client { .. });
    (write.began, write.basis) = (origin.began(), origin.basis());
    (write.is_repair, write.is_hint) = (matches!(origin, Origin::Repair(_)), origin == Origin::Hint);
    write.must_show = match origin {
        // Paxos alone sends the lowest version to a table that has a seal.
        Origin::Repair(SealVersion(0)) => Some(MustShow::Decision),
        Origin::Comparison(_) => Some(MustShow::Compared),
        _ => None,
    };
    write.is_change = copies::is_change(view, write.mutation.table, origin);
    write.is_bulk = copies::is_bulk(origin);
    write
}

/// The tables with the guests that are kept for the owners of this token. Without any it is one that does not exist, and
/// reads as empty.
fn guest_tables(view: View<'_>, table: TableId, token: Token) -> Vec<TableId> {
    let keyspace = view.schema.table(table).map(|table| &table.keyspace);
    let settings = keyspace.and_then(|keyspace| view.ring.settings(keyspace));
    let owners = settings.map_or_else(Vec::new, |settings| view.ring.preference_list(settings, token).owners);
    let of = |owner: &NodeId| Some(view.guests.get(owner)?.current?.table(table, *owner));
    let mut tables: Vec<TableId> = owners.iter().filter_map(of).collect();
    if tables.is_empty() {
        tables.push(TableId([0; 16]));
    }
    tables
}

/// The floor of the table's latest truncate.
fn table_floor(schema: &Schema, table: TableId) -> Option<Key> {
    schema.table(table)?.floor()
}

fn check_table(schema: &Schema, table: TableId) -> Result<(), ReplicaError> {
    match schema.table(table) {
        Some(_) => Ok(()),
        None => Err(ReplicaError::UnknownTable { table }),
    }
}

/// Accepts requests that were planned under a ring in which their keys have the owners of today.
fn check_fence(ring: &Ring, fence: Fence, op: &ReplicaOp) -> Result<(), ReplicaError> {
    if planted(Mutant::StaleRingServed) && fence.ring_version < ring.version {
        return Ok(());
    }
    // No key has its owners since a later ring than this one, so the usual request needs no token.
    if fence.ring_version == ring.version && fence.since <= ring.version {
        return Ok(());
    }
    let of_mutation =
        |bytes| Mutation::token_of(&mark::without(bytes)).map_or(ring.version, |token| ring.owned_since(token));
    let owned_since = match op {
        ReplicaOp::Apply { mutation, .. } => of_mutation(mutation),
        ReplicaOp::Read(ReplicaRead { key, .. }) => ring.owned_since(ring.token(key)),
        ReplicaOp::ReadRange { after, through, .. } => ring.all_owned_since(after.token, *through),
        ReplicaOp::Search(search) => ring.all_owned_since(search.1.after.token, search.1.through),
        // A ring from before the transfer may name a fallback that is leaving now, and would take the write with it.
        ReplicaOp::KeepGuest { mutation, .. } => {
            of_mutation(mutation).max(ring.transfer.as_ref().map_or(0, |transfer| transfer.begun))
        }
    };
    if fence.ring_version < owned_since {
        return Err(ReplicaError::StaleRing { have: ring.version });
    }
    if fence.since > ring.version { Err(ReplicaError::Behind) } else { Ok(()) }
}

fn check_deadline(view: View<'_>, deadline: Mono) -> Result<(), ReplicaError> {
    if deadline <= view.now { Err(ReplicaError::Expired) } else { Ok(()) }
}

/// Upper bound for the bytes of values in one answer.
pub(crate) fn bodies_bytes_max() -> usize {
    if buggify(Site::BodiesLeftOut) { 0 } else { limits::BODIES_BYTES_MAX }
}

pub(crate) fn applied(reply: ResponseReply) -> Reply<Result<(), StorageError>> {
    Reply::new(move |answer: Result<Result<(), StorageError>, _>| {
        // If storage's answer is lost, the coordinator's reply is dropped too, which means *unknown*.
        if let Ok(answer) = answer {
            reply.send(answer.map(|()| Response::Applied).map_err(ReplicaError::from));
        }
    })
}

/// Adds the age that storage has noted to the answer.
fn aged(age: Arc<OnceLock<Duration>>, reply: ResponseReply) -> ResponseReply {
    Reply::new(move |served: Result<Result<Response, ReplicaError>, _>| {
        if let Ok(served) = served {
            reply.send(served.map(|it| Response::Aged(age.get().copied().unwrap_or_default(), Box::new(it))));
        }
    })
}

fn limit_of(wanted: &Wanted) -> SliceLimit {
    match wanted {
        Wanted::Page(SliceLimit { rows, bytes, is_reverse }) => SliceLimit {
            rows: *rows.min(&kula_storage::limits::SLICE_ROWS_MAX),
            bytes: *bytes.min(&kula_storage::limits::RANGE_BYTES_MAX),
            is_reverse: *is_reverse,
        },
        Wanted::Data | Wanted::Digest | Wanted::Part(_) => SliceLimit::NONE,
    }
}

/// The floor of a truncate is answered as a delete of the partition. So it also hides what an owner sends that has not heard
/// of the truncate, and states that differ only below it have one digest.
fn read(
    wanted: Wanted,
    digests_page: bool,
    table_floor: Option<Key>,
    reply: ResponseReply,
) -> Reply<Result<SlicePage, StorageError>> {
    Reply::new(move |read: Result<Result<SlicePage, StorageError>, _>| {
        let outcome = |SlicePage { mut partition, covers }| match wanted {
            Wanted::Data => {
                partition.outline(bodies_bytes_max());
                Response::Data(partition)
            }
            Wanted::Page(_) if digests_page => Response::Digest { digest: SlicePage { partition, covers }.digest() },
            Wanted::Page(_) => {
                partition.outline(bodies_bytes_max());
                Response::Page(SlicePage { partition, covers })
            }
            Wanted::Part(named) => Response::Data(partition.part(&named, bodies_bytes_max())),
            Wanted::Digest => Response::Digest { digest: partition.digest(None) },
        };
        if let Ok(mut read) = read {
            if let Ok(page) = &mut read {
                page.partition.floor = page.partition.floor.max(table_floor);
            }
            reply.send(read.map(outcome).map_err(ReplicaError::from));
        }
    })
}
