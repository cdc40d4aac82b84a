//! Runs `testdata/*.txt`: requests in, what storage is asked and what is refused out, blessed snapshots beside.
//!
//! The replica knows ring 3, the built-in bucket `kv.default`, an LWW table `kv.lww`, and one that was dropped, `kv.gone`;
//! its clocks stand at 10 s. It is shard 0 of two; keys that begin with `z` belong to the other. A line is one request:
//! ```text
//! write TABLE KEY [from=client|blind|hint|repair|stream] [began=MS] [ring=N] [phase=N] [deadline=MS] [token] [garbage] [peer] [now=MS]
//! read TABLE KEY [digest] [ring=N] [phase=N] [deadline=MS] [peer] [now=MS]
//! range TABLE KEY [..as read]        a page behind KEY
//! ```
//! `token` claims another key's token, `garbage` cuts the bytes; `peer`: another node asks.

use crate::{
    Fence, Origin, ReplicaBatch, ReplicaError, ReplicaOp, ReplicaRead, ReplicaRequest, Response, Wanted,
    machine::{Effects, Machine, View},
};
use bytes::Bytes;
use futures::FutureExt;
use kula_actor::Reply;
use kula_handoff::{Epoch, Epochs, GuestEpochs, Kept};
use kula_lattice::{Cell, CellId, Join, Mutation, Partition, Slice};
use kula_placement::{KeyspaceSettings, Partitioner, Ring, RingContextKey, RingNode, Secret};
use kula_schema::{Schema, TableDefinition, TableKind, TableOptions};
use kula_types::{
    Actor, ClusterId, ClusteringKey, ColumnId, DecoratedKey, Dot, Key, Mono, NodeId, PartitionKey, TableId, Timestamp,
    Token,
};
use std::{fmt::Write as _, sync::Arc};

const WALL: i64 = 10_000_000;
static NO_RESTORE: std::sync::LazyLock<crate::Restoring> = std::sync::LazyLock::new(Default::default);

fn ring() -> Ring {
    let me = RingNode {
        id: NodeId("00000000-0000-0000-0000-000000000001".parse().unwrap()),
        name: "n1".into(),
        address: "127.0.0.1:7000".into(),
        dc: "dc1".into(),
        rack: "a".into(),
        weight: 1,
    };
    let cluster = ClusterId("00000000-0000-0000-0000-00000000000c".parse().unwrap());
    let key = RingContextKey { id: 1, secret: Secret::new([7; 32]), retired: None };
    let alone = Ring::alone(cluster, "test".into(), Partitioner::Murmur3, 8, me, key).unwrap();
    let mut facts = alone.facts().clone();
    facts.version = 3;
    facts.keyspaces.insert("kv".parse().unwrap(), KeyspaceSettings::default());
    Ring::new(facts).unwrap()
}

/// The schema, and the table that it knows as dropped.
fn schema() -> (Schema, TableId) {
    let mut schema = Schema::first();
    let keyspace = "kv".parse().unwrap();
    let [_, gone] = ["lww", "gone"].map(|name| {
        let definition = TableDefinition::simple(name.parse().unwrap(), TableKind::Lww, TableOptions::default());
        let (delta, table) = schema.create_table(&keyspace, &definition, Timestamp::from_micros(1).unwrap()).unwrap();
        schema.join(delta);
        table.id
    });
    schema.join(schema.drop_table(&keyspace, &"gone".parse().unwrap()).unwrap());
    (schema, gone)
}

fn at(millis: i64) -> Timestamp {
    Timestamp::from_micros(WALL + millis * 1_000).unwrap()
}

/// One request as a line says it.
struct Line<'a> {
    words: Vec<&'a str>,
}

impl<'a> Line<'a> {
    fn option(&self, name: &str) -> Option<&'a str> {
        self.words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
    }

    fn number(&self, name: &str) -> Option<i64> {
        self.option(name).map(|text| text.parse().unwrap())
    }

    fn has(&self, word: &str) -> bool {
        self.words.contains(&word)
    }

    fn op(&self, ring: &Ring, (schema, gone): &(Schema, TableId)) -> ReplicaOp {
        let nobodys = if self.words[1] == "gone" { *gone } else { TableId([0; 16]) };
        let table = schema.resolve("kv", self.words[1]).map_or(nobodys, |table| table.id);
        let key = PartitionKey::copy_from(self.words[2].as_bytes());
        if self.words[0] == "read" {
            let wanted = if self.has("digest") { Wanted::Digest } else { Wanted::Data };
            return ReplicaOp::Read(ReplicaRead::new(table, key, Slice::all(), wanted, at(0)));
        }
        if self.words[0] == "range" {
            let after = DecoratedKey::new(ring.token(&key), key);
            return ReplicaOp::ReadRange {
                table,
                after,
                through: Token::MAX,
                partitions_max: 10,
                bytes_max: 1_000,
                seals: None,
            };
        }
        let dot = Dot::new(Actor(1), 0, 1).unwrap();
        let cell = Cell::put(Key::of(at(0), dot), None, Bytes::from_static(b"v"));
        let delta = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(9)), cell);
        let token = if self.has("token") { Token(7) } else { ring.token(&key) };
        let mut mutation = Mutation { table, token, key, mid: dot, previous: 0, delta }.encode();
        if self.has("garbage") {
            mutation.truncate(mutation.len() - 1);
        }
        let began = self.number("began").map(|millis| Mono::from_millis(millis.unsigned_abs()));
        let origin = match self.option("from").unwrap_or("client") {
            "client" => Origin::Client { began, basis: None },
            "hint" => Origin::Hint,
            "repair" => Origin::Repair(kula_types::SealVersion(0)),
            "stream" => Origin::Stream,
            other => panic!("no such origin: {other}"),
        };
        ReplicaOp::Apply { mutation, origin }
    }
}

fn check(script: &str, text: &str) {
    let (ring, schema) = (ring(), schema());
    let other_shard = ring.token(&PartitionKey::copy_from(b"z"));
    let shard_of = Arc::new(move |token: Token| usize::from(token == other_shard));
    let mut machine = Machine::new("replica/0".into(), 0, shard_of);
    let mut out = String::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        writeln!(out, "{line}").unwrap();
        if line.starts_with('#') {
            continue;
        }
        let line = Line { words: line.split_whitespace().collect() };
        let unsigned = |name, default: u64| line.number(name).map_or(default, |number| u64::try_from(number).unwrap());
        let fence = Fence { ring_version: unsigned("ring", 3), since: unsigned("since", 3) };
        let deadline = Mono::from_millis(unsigned("deadline", 11_000));
        let from = line.has("peer").then(|| NodeId("00000000-0000-0000-0000-000000000002".parse().unwrap()));
        let request = ReplicaRequest { from, fence, deadline, op: line.op(&ring, &schema), reply: Reply::ignored() };
        let now = Mono::from_millis(unsigned("now", 10_000));
        let view = View {
            now,
            ring: &ring,
            schema: &schema.0,
            schema_state: crate::SchemaState::Confirmed,
            restoring: &NO_RESTORE,
            guests: &GuestEpochs::new(),
        };
        let mut effects = Effects::default();
        machine.step(view, ReplicaBatch { requests: vec![request] }, &mut effects);
        show(&effects, &mut out);
    }
    insta::assert_snapshot!(script, out);
}

fn show(effects: &Effects, out: &mut String) {
    for op in &effects.apply {
        let cap = if op.sibling_cap { " with sibling cap" } else { "" };
        let began = op.began.map_or(String::new(), |began| format!(", begun at {began:?}"));
        writeln!(out, "  apply {:?}{cap}{began}", op.mutation.key).unwrap();
    }
    for op in &effects.read {
        writeln!(out, "  read {:?}", op.key.key).unwrap();
    }
    for op in &effects.ranges {
        writeln!(out, "  page behind {:?}", op.range.after.key).unwrap();
    }
    for _ in &effects.settled {
        writeln!(out, "  answered as applied, nothing is stored").unwrap();
    }
    if effects.pull_ring.is_some() {
        writeln!(out, "  pull the ring").unwrap();
    }
    if effects.pull_schema.is_some() {
        writeln!(out, "  pull the schema").unwrap();
    }
    for (_, refusal) in &effects.refused {
        let stored = if refusal.refused_before_applying() { "" } else { ", perhaps stored" };
        writeln!(out, "  refused: {refusal}{stored}").unwrap();
    }
}

#[test]
fn what_passes_and_what_is_refused() {
    check("checks", include_str!("../testdata/checks.txt"));
}

#[test]
fn a_page_passes_the_same_checks_wherever_it_begins() {
    check("ranges", include_str!("../testdata/ranges.txt"));
}

#[test]
fn from_whom_a_ring_or_a_schema_is_fetched() {
    check("pulls", include_str!("../testdata/pulls.txt"));
}

#[test]
fn a_batch_past_its_bound_is_refused_from_there_on() {
    let (ring, schema) = (ring(), schema());
    let mut machine = Machine::new("replica/0".into(), 0, Arc::new(|_| 0));
    let line = Line { words: vec!["read", "default", "k"] };
    let request = || ReplicaRequest {
        from: None,
        fence: Fence::of(3),
        deadline: Mono::from_millis(1),
        op: line.op(&ring, &schema),
        reply: Reply::ignored(),
    };
    let requests: Vec<ReplicaRequest> = (0..crate::limits::BATCH_REQUESTS_MAX + 3).map(|_| request()).collect();
    let view = View {
        now: Mono::default(),
        ring: &ring,
        schema: &schema.0,
        schema_state: crate::SchemaState::Confirmed,
        restoring: &NO_RESTORE,
        guests: &GuestEpochs::new(),
    };
    let mut effects = Effects::default();
    machine.step(view, ReplicaBatch { requests }, &mut effects);
    assert_eq!((effects.read.len(), effects.refused.len()), (crate::limits::BATCH_REQUESTS_MAX, 3));
    assert!(effects.refused.iter().all(|(_, refusal)| matches!(refusal, ReplicaError::Overloaded { .. })));
}

#[test]
fn a_guest_lies_in_a_table_of_its_owners_epoch_until_the_epoch_ends() {
    let (ring, schema) = (ring(), schema());
    let mut machine = Machine::new("replica/0".into(), 0, Arc::new(|_| 0));
    let owner = ring.nodes[0].id;
    let table = schema.0.resolve("kv", "lww").unwrap().id;
    let mut step = |op, epochs| {
        let (fence, deadline) = (Fence::of(3), Mono::from_millis(1));
        let (reply, answer) = Reply::pair();
        let requests = vec![ReplicaRequest { from: None, fence, deadline, op, reply }];
        let guests = GuestEpochs::from([(owner, epochs)]);
        let view = View {
            now: Mono::default(),
            ring: &ring,
            schema: &schema.0,
            schema_state: crate::SchemaState::Confirmed,
            restoring: &NO_RESTORE,
            guests: &guests,
        };
        let mut effects = Effects::default();
        machine.step(view, ReplicaBatch { requests }, &mut effects);
        (effects, answer)
    };
    let line = |words| Line { words }.op(&ring, &schema);
    let ReplicaOp::Apply { mutation, .. } = line(vec!["write", "lww", "k"]) else { unreachable!() };
    let ReplicaOp::Read(ReplicaRead { key, slice, wanted, now, .. }) = line(vec!["read", "lww", "k"]) else {
        unreachable!()
    };
    let read = ReplicaOp::Read(ReplicaRead { of_guests: true, ..ReplicaRead::new(table, key, slice, wanted, now) });

    let (mut effects, answer) = step(ReplicaOp::KeepGuest { owner, mutation: mutation.clone() }, Epochs::default());
    let (sender, applied) = std::sync::mpsc::sync_channel(1);
    let hint = effects.guests.pop().unwrap().into_hint(move |op| sender.send(op).unwrap());
    assert_eq!((hint.is_guest, hint.target, &hint.mutation), (true, owner, &mutation));
    assert!(applied.try_recv().is_err(), "the hint is durable first");
    let epoch = Epoch(9);
    hint.reply.send(Ok(Kept { guests: Some(epoch) }));
    let op = applied.try_recv().unwrap();
    assert_eq!(op.mutation.table, epoch.table(table, owner));
    assert_eq!(Mutation::decode(&op.encoded).unwrap(), op.mutation);
    op.reply.send(Ok(()));
    assert!(matches!(answer.now_or_never(), Some(Ok(Ok(Response::Applied)))));

    let (effects, _) = step(read, Epochs { current: Some(epoch), ended: Vec::new() });
    assert_eq!(effects.read[0].table, epoch.table(table, owner));
    let ended = Epochs { current: None, ended: vec![epoch] };
    let (effects, _) = step(line(vec!["read", "lww", "k"]), ended.clone());
    assert!(effects.drop.contains(&epoch.table(table, owner)));
    assert!(step(line(vec!["read", "lww", "k"]), ended).0.drop.is_empty());
}

/// The effects of one request after `kv.lww` was truncated, and the request's answer.
fn after_truncate(truncated: Timestamp, words: Vec<&str>) -> (Effects, impl Future<Output = Option<Response>> + use<>) {
    op_after_truncate(truncated, Line { words }.op(&ring(), &schema()))
}

fn op_after_truncate(truncated: Timestamp, op: ReplicaOp) -> (Effects, impl Future<Output = Option<Response>> + use<>) {
    let (ring, mut schema) = (ring(), schema());
    let (names, change) =
        (["kv", "lww"].map(|name| name.parse().unwrap()), kula_schema::TableChange::Truncate { newest: None });
    schema.0.join(schema.0.alter_table(&names[0], &names[1], &change, truncated).unwrap().0);
    let (reply, answer) = Reply::pair();
    let requests = vec![ReplicaRequest { from: None, fence: Fence::of(3), deadline: Mono::from_millis(1), op, reply }];
    let view = View {
        now: Mono::default(),
        ring: &ring,
        schema: &schema.0,
        schema_state: crate::SchemaState::Confirmed,
        restoring: &NO_RESTORE,
        guests: &GuestEpochs::new(),
    };
    let mut effects = Effects::default();
    Machine::new("replica/0".into(), 0, Arc::new(|_| 0)).step(view, ReplicaBatch { requests }, &mut effects);
    (effects, async { answer.await.ok()?.ok() })
}

#[test]
fn a_new_write_must_be_dated_above_a_truncate_and_a_hint_keeps_its_date() {
    let (effects, _) = after_truncate(at(0), vec!["write", "lww", "k", "began=0"]);
    assert!(matches!(effects.refused[..], [(_, ReplicaError::Outranked { date })] if date == at(0)));
    assert_eq!(after_truncate(at(-1), vec!["write", "lww", "k", "began=0"]).0.apply.len(), 1);
    assert_eq!(after_truncate(at(0), vec!["write", "lww", "k", "from=hint"]).0.apply.len(), 1);
}

/// After a refusal for the old date alone, the coordinator would send the batch again without any check of its order.
#[test]
fn a_batch_with_a_date_on_each_side_of_a_truncate_is_checked_by_storage() {
    let line = Line { words: vec!["write", "lww", "k", "began=0"] };
    let ReplicaOp::Apply { mutation, origin } = line.op(&ring(), &schema()) else { unreachable!() };
    let mut batch = Mutation::decode(&mutation).unwrap();
    batch.delta.floor = Some(kula_types::Key::delete_at(at(-5)));
    let (effects, _) = op_after_truncate(at(-1), ReplicaOp::Apply { mutation: batch.encode(), origin });
    assert!(matches!(&effects.apply[..], [apply] if apply.began.is_some()));
}

#[test]
fn a_read_hides_what_storage_still_has_from_before_a_truncate() {
    let ReplicaOp::Apply { mutation, .. } = Line { words: vec!["write", "lww", "k"] }.op(&ring(), &schema()) else {
        unreachable!()
    };
    let stored = Mutation::decode(&mutation).unwrap().delta;
    let answer = |truncated, form, partition: &Partition| {
        let (mut effects, answer) = after_truncate(truncated, vec!["read", "lww", "k", form]);
        let page = kula_lattice::SlicePage { partition: partition.clone(), covers: Slice::all() };
        effects.read.pop().unwrap().reply.send(Ok(page));
        answer.now_or_never().flatten().unwrap()
    };
    for (truncated, rows) in [(at(-1), 1), (at(0), 0)] {
        let Response::Data(partition) = answer(truncated, "data", &stored) else { panic!("data was asked for") };
        assert_eq!(partition.view(at(1), None).rows.len(), rows);
    }
    let digests = [&stored, &Partition::default()].map(|partition| match answer(at(0), "digest", partition) {
        Response::Digest { digest, .. } => digest,
        _ => panic!("a digest was asked for"),
    });
    assert_eq!(digests[0], digests[1]);
}

/// The effects of one request while the seal of `kv.lww` is in this phase, at the date of the scripts' writes.
fn under(seal: kula_types::Seal, op: ReplicaOp) -> Effects {
    let (ring, mut schema) = (ring(), schema());
    schema.0.join(schema.0.advance_seals(&[schema.0.resolve("kv", "lww").unwrap().id], seal));
    let reply = Reply::ignored();
    let requests = vec![ReplicaRequest { from: None, fence: Fence::of(3), deadline: Mono::from_millis(1), op, reply }];
    let view = View {
        now: Mono::default(),
        ring: &ring,
        schema: &schema.0,
        schema_state: crate::SchemaState::Confirmed,
        restoring: &NO_RESTORE,
        guests: &GuestEpochs::new(),
    };
    let mut effects = Effects::default();
    Machine::new("replica/0".into(), 0, Arc::new(|_| 0)).step(view, ReplicaBatch { requests }, &mut effects);
    effects
}

// Promise: P7, R20, R22
#[test]
fn below_a_fence_only_state_that_was_read_under_it_is_applied() {
    use kula_types::{Horizon, Seal, SealVersion};
    let ReplicaOp::Apply { mutation, origin: client } =
        Line { words: vec!["write", "lww", "k"] }.op(&ring(), &schema())
    else {
        unreachable!()
    };
    let fate = |seal, op| {
        let effects = under(seal, op);
        match &effects.refused[..] {
            [(_, ReplicaError::StaleSeal)] => "refused",
            [] if effects.settled.is_empty() => "stored",
            [] => "dropped",
            other => panic!("{other:?}"),
        }
    };
    let fates = |seal| {
        let origins = [client, Origin::Hint, Origin::Repair(SealVersion(0)), Origin::Comparison(SealVersion(1))];
        let mut ops = Vec::from(origins.map(|origin| ReplicaOp::Apply { mutation: mutation.clone(), origin }));
        ops.push(ReplicaOp::KeepGuest { owner: ring().nodes[0].id, mutation: mutation.clone() });
        ops.into_iter().map(|op| fate(seal, op)).collect::<Vec<_>>().join(" ")
    };
    let horizon = |micros| Some(Horizon { epoch: 1, date: at(micros) });
    assert_eq!(fates(Seal { opened: horizon(0), ..Seal::default() }), "stored stored stored stored refused");
    assert_eq!(fates(Seal { fenced: horizon(0), ..Seal::default() }), "refused dropped refused stored refused");
    assert_eq!(fates(Seal { sealed: horizon(0), ..Seal::default() }), "refused dropped refused refused refused");
    assert_eq!(fates(Seal { sealed: horizon(-1), ..Seal::default() }), "stored stored stored stored stored");
}

#[test]
fn only_a_guest_that_a_fence_did_not_wait_for_gets_a_new_epoch_and_it_keeps_its_timestamp() {
    use kula_handoff::mark;
    use kula_types::{Dot, Horizon, Seal};
    let ReplicaOp::Apply { mutation, .. } = Line { words: vec!["write", "lww", "k"] }.op(&ring(), &schema()) else {
        unreachable!()
    };
    let write = Mutation::decode(&mutation).unwrap();
    let in_epoch = |epoch| {
        let mid = Dot::new(write.mid.actor(), epoch, write.mid.seq()).unwrap();
        write.clone().redated(at(0), at(0), mid, write.previous).encode()
    };
    let horizon = |epoch| Some(Horizon { epoch, date: at(0) });
    let fate = |mutation, seal, heard| {
        let (ring, mut schema) = (ring(), schema().0);
        schema.join(schema.advance_seals(&[write.table], Seal { fenced: horizon(heard), ..Seal::default() }));
        // A node that misses the next fence turns the keyspace strict.
        let of_lagging_node = schema.await_guests(|_| true);
        schema.join(schema.fence_without_words(&[kula_types::TableRanges::whole(vec![write.table])], seal));
        schema.join(of_lagging_node);
        let (op, reply) = (ReplicaOp::Apply { mutation, origin: Origin::Hint }, Reply::ignored());
        let requests =
            vec![ReplicaRequest { from: None, fence: Fence::of(3), deadline: Mono::from_millis(1), op, reply }];
        let (guests, schema_state) = (&GuestEpochs::new(), crate::SchemaState::Confirmed);
        let (view, mut effects) = (
            View { now: Mono::default(), ring: &ring, schema: &schema, schema_state, guests, restoring: &NO_RESTORE },
            Effects::default(),
        );
        Machine::new("replica/0".into(), 0, Arc::new(|_| 0)).step(view, ReplicaBatch { requests }, &mut effects);
        (effects.apply.pop().map(|write| write.encoded), effects.late.len(), effects.refused.len())
    };
    let fenced = Seal { opened: horizon(6), fenced: horizon(5), ..Seal::default() };
    let (guest, dropped) = (|epoch| mark::with(&in_epoch(epoch)), (None, 0, 0));
    assert_eq!(fate(guest(2), fenced, 2), (Some(in_epoch(6)), 0, 0));
    assert_eq!(fate(guest(4), fenced, 2), (Some(in_epoch(6)), 0, 0));
    assert_eq!(fate(guest(2), Seal { sealed: horizon(5), ..fenced }, 2), (Some(in_epoch(6)), 1, 0), "late");
    assert_eq!(fate(guest(5), fenced, 2), (Some(in_epoch(5)), 0, 0), "above the fence of its token");
    assert_eq!(fate(in_epoch(2), fenced, 2), dropped, "an ordinary hint");
    assert_eq!(fate(guest(3), fenced, 5), dropped, "its fence had all words");
    assert_eq!(fate(guest(2), fenced, 3), dropped, "an earlier fence had all words");
    assert_eq!(fate(vec![0xff; 1 << 20].into(), fenced, 2), (None, 0, 1));
}

#[test]
fn a_keeper_that_has_missed_rounds_shows_no_guest_below_the_seal_of_a_read() {
    let op = |word| Line { words: vec![word, "lww", "k"] }.op(&ring(), &schema());
    let ReplicaOp::Apply { mutation, .. } = op("write") else { unreachable!() };
    let write = Mutation::decode(&mutation).unwrap();
    let mid = kula_types::Dot::new(write.mid.actor(), 2, write.mid.seq()).unwrap();
    let guest = write.redated(at(0), at(0), mid, 0);
    let is_shown = |sealed| {
        let (reply, answer) = Reply::pair();
        let page = kula_lattice::SlicePage { partition: guest.delta.clone(), covers: kula_lattice::Slice::all() };
        crate::seal::without_fenced_guests(&schema().0, guest.table, guest.token, Some(sealed), reply).send(Ok(page));
        answer.now_or_never().unwrap().unwrap().unwrap().partition.has_values()
    };
    assert_eq!([0, 2, 3].map(is_shown), [true, true, false]);
}

#[test]
fn a_node_that_may_lack_a_fence_takes_only_streamed_data() {
    use crate::SchemaState::{Confirmed, New, Restored};
    let (moved, schema) = (ring(), schema());
    let founded =
        kula_placement::RingFacts { owned_since: vec![1; moved.partitions as usize], ..moved.facts().clone() };
    let founded = Ring::new(founded).unwrap();
    let ReplicaOp::Apply { mutation, origin: client } = Line { words: vec!["write", "lww", "k"] }.op(&moved, &schema)
    else {
        unreachable!()
    };
    let refused = |ring, schema_state| {
        let origins = [client, Origin::Hint, Origin::Repair(kula_types::SealVersion(0)), Origin::Stream];
        let mut ops = Vec::from(origins.map(|origin| ReplicaOp::Apply { mutation: mutation.clone(), origin }));
        ops.push(ReplicaOp::KeepGuest { owner: moved.nodes[0].id, mutation: mutation.clone() });
        let (fence, deadline) = (Fence::of(3), Mono::from_millis(1));
        let requests =
            ops.into_iter().map(|op| ReplicaRequest { from: None, fence, deadline, op, reply: Reply::ignored() });
        let view = View {
            now: Mono::default(),
            ring,
            schema: &schema.0,
            schema_state,
            guests: &GuestEpochs::new(),
            restoring: &NO_RESTORE,
        };
        let (batch, mut effects) = (ReplicaBatch { requests: requests.collect() }, Effects::default());
        Machine::new("replica/0".into(), 0, Arc::new(|_| 0)).step(view, batch, &mut effects);
        assert!(effects.refused.iter().all(|(_, refusal)| matches!(refusal, ReplicaError::Behind)));
        effects.refused.len()
    };
    assert_eq!([Confirmed, New, Restored].map(|state| refused(&moved, state)), [0, 4, 4]);
    assert_eq!([Confirmed, New, Restored].map(|state| refused(&founded, state)), [0, 0, 4]);
}

/// Scans and guests were refused at each new ring, although the owners of their keys were the same.
#[test]
fn only_requests_for_keys_that_have_moved_need_the_newest_ring() {
    let (first, schema) = (ring(), schema());
    let moved = PartitionKey::copy_from(b"k");
    let (token, mut facts) = (first.token(&moved), first.facts().next());
    facts.owned_since[first.partition(token) as usize] = facts.version;
    let ring = Ring::new(facts).unwrap();
    let is_stale = |op| {
        let (guests, schema_state) = (&GuestEpochs::default(), crate::SchemaState::Confirmed);
        let view =
            View { now: Mono::default(), ring: &ring, schema: &schema.0, schema_state, guests, restoring: &NO_RESTORE };
        let (fence, deadline, reply) = (Fence::of(first.version), Mono::from_millis(1), Reply::ignored());
        let (requests, mut effects) =
            (vec![ReplicaRequest { from: None, fence, deadline, op, reply }], Effects::default());
        Machine::new("replica/0".into(), 0, Arc::new(|_| 0)).step(view, ReplicaBatch { requests }, &mut effects);
        matches!(effects.refused[..], [(_, ReplicaError::StaleRing { .. })])
    };
    let guest = |key| {
        let ReplicaOp::Apply { mutation, .. } = Line { words: vec!["write", "lww", key] }.op(&ring, &schema) else {
            panic!()
        };
        ReplicaOp::KeepGuest { owner: ring.nodes[0].id, mutation }
    };
    let partition_of = |key: &str| ring.partition(ring.token(&PartitionKey::copy_from(key.as_bytes())));
    let other = ["a", "b", "c"].into_iter().find(|key| partition_of(key) != partition_of("k")).unwrap();
    assert_eq!([guest("k"), guest(other)].map(is_stale), [true, false]);
    let table = schema.0.resolve("kv", "lww").unwrap().id;
    let range = |first, through| ReplicaOp::ReadRange {
        table,
        after: DecoratedKey::before(first),
        through,
        partitions_max: 1,
        bytes_max: 1,
        seals: None,
    };
    let unmoved = ring.token(&PartitionKey::copy_from(other.as_bytes()));
    assert_eq!([range(Token::MIN, Token::MAX), range(unmoved, unmoved)].map(is_stale), [true, false]);
}

#[test]
fn a_scan_is_told_of_a_seal_that_came_while_the_shards_were_read() {
    let (before, _) = schema();
    let (table, mut after) = (before.resolve("kv", "lww").unwrap().id, before.clone());
    let sealed = Some(kula_types::Horizon { epoch: 1, date: at(0) });
    after.join(after.advance_seals(&[table], kula_types::Seal { sealed, ..Default::default() }));
    let digest = after.table(table).unwrap().sealed_digest();
    for (seals, is_told) in [(vec![], true), (vec![7, digest], false)] {
        let ring = ring();
        let (first, seals, (reply, answer)) = (DecoratedKey::before(Token::MIN), Some(seals), Reply::pair());
        let op =
            ReplicaOp::ReadRange { table, after: first, through: Token::MAX, partitions_max: 1, bytes_max: 1, seals };
        let requests = vec![ReplicaRequest::new(Fence::of(3), Mono::from_millis(1), op, reply)];
        let (guests, schema_state) = (&GuestEpochs::default(), crate::SchemaState::Confirmed);
        let view =
            View { now: Mono::default(), ring: &ring, schema: &before, schema_state, guests, restoring: &NO_RESTORE };
        let (mut effects, latest) = (Effects::default(), Arc::new(after.clone()));
        Machine::new("replica/0".into(), 0, Arc::new(|_| 0)).step(view, ReplicaBatch { requests }, &mut effects);
        effects.ranges.remove(0).checked_by(|| latest).reply.send(Ok(Response::Range(Default::default())));
        assert_eq!(matches!(answer.now_or_never(), Some(Ok(Ok(Response::OtherSeals(own)))) if own == digest), is_told);
    }
}
