//! Runs `testdata/*.txt`: each line is an event, and a snapshot shows all effects. After a line `committed ok` the ring
//! has the change that was committed.
//!
//! A line is `ask ID create|alter KEYSPACE [rf=N] [mode=M]`, `ask ID drop KEYSPACE`, `ask ID table KEYSPACE.TABLE
//! lww|causal [K=V...]`, `ask ID alter-table KEYSPACE.TABLE K=V...`, `ask ID drop-table KEYSPACE.TABLE`, `committed
//! ok|full|broken|differs`, or `stored ok|full|files|unsynced|broken`; `at MS`, `live nN...` and `announces nN
//! same|other` set up the next events; `tick`, `woken`; `told nN same|other [ring=V]` and `answered nN same|other`: a
//! node sends its status; `differs nN`; `pulled nN nothing|junk|KEYSPACE.TABLE...`: its schema, which has these causal
//! tables.

use crate::{
    CatalogError, Changed, Command, Effect, Event, Machine, NewMask, OperationId, Peer, PeerMessage, StepContext,
};
use kula_disk::{DiskError, Operation};
use kula_gossip::FactKey;
use kula_lattice::Join;
use kula_placement::{KeyspaceSettings, Partitioner, Ring, RingContextKey, RingFacts, RingNode, Secret};
use kula_ring::{RingChange, RingError};
use kula_schema::{
    ColumnKind, IndexedColumn, Mask, NewColumn, Schema, SchemaDigest, TableChange, TableDefinition, TableKind,
    TableOptions, ViewCondition, ViewDefinition, form,
};
use kula_types::{ClusterId, Mono, NodeId, TableSettings, Timestamp};
use kula_values::{Field, Type};
use kula_wire::verbs::catalog::{ChangesPlace, PulledChanges, SchemaStatus};
use std::{collections::BTreeMap, fmt::Write, sync::Arc};

pub(crate) fn node_id(number: u8) -> NodeId {
    NodeId(format!("00000000-0000-0000-0000-0000000000{number:02}").parse().unwrap())
}

/// Ring 1 of nodes 1 to `members`.
pub(crate) fn ring_of(members: u8) -> Ring {
    let node = |number| RingNode {
        id: node_id(number),
        name: format!("n{number}"),
        address: format!("127.0.0.{number}:7000"),
        dc: "dc1".into(),
        rack: "a".into(),
        weight: 1,
    };
    let cluster = ClusterId("00000000-0000-0000-0000-00000000000c".parse().unwrap());
    let key = RingContextKey { id: 1, secret: Secret::new([7; 32]), retired: None };
    let nodes = (1..=members).map(node).collect();
    let ring = Ring::first(cluster, "test".into(), Partitioner::Murmur3, 8, nodes, key).unwrap();
    let mut facts = ring.facts().clone();
    facts.keyspaces.insert("kv".parse().unwrap(), KeyspaceSettings::default());
    Ring::new(facts).unwrap()
}

fn settings(words: &[&str]) -> KeyspaceSettings {
    let mut settings = KeyspaceSettings::default();
    for word in words {
        match word.split_once('=').unwrap() {
            ("rf", rf) => settings.rf = rf.parse().unwrap(),
            ("mode", mode) => settings.mode = mode.parse().unwrap(),
            _ => panic!("no such setting: {word}"),
        }
    }
    settings
}

fn options(words: &[&str]) -> TableOptions {
    TableOptions::parse(words.iter().map(|word| word.split_once('=').unwrap())).unwrap()
}

fn change(words: &[&str]) -> Command {
    let table = |word: &str| {
        let (keyspace, name) = word.split_once('.').unwrap();
        (keyspace.parse().unwrap(), name.parse().unwrap())
    };
    match words {
        ["create", name, rest @ ..] => {
            Command::CreateKeyspace { name: name.parse().unwrap(), settings: settings(rest) }
        }
        ["alter", name, rest @ ..] => Command::AlterKeyspace { name: name.parse().unwrap(), settings: settings(rest) },
        ["drop", name] => Command::DropKeyspace { name: name.parse().unwrap() },
        ["table", word, kind, rest @ ..] => {
            let (keyspace, name) = table(word);
            let definition = TableDefinition::simple(name, kind.parse().unwrap(), options(rest));
            Command::CreateTable { keyspace, definition, masks: Vec::new() }
        }
        ["alter-table", word, rest @ ..] => {
            let (keyspace, name) = table(word);
            Command::AlterTable { keyspace, name, change: TableChange::Options(options(rest)), masks: Vec::new() }
        }
        ["drop-table", word] => {
            let (keyspace, name) = table(word);
            Command::DropTable { keyspace, name: name.into() }
        }
        ["add-column", word, column, ty] => {
            let (keyspace, name) = table(word);
            let column = NewColumn { name: column.parse().unwrap(), ty: Type::parse_plain(ty).unwrap() };
            let change = TableChange::AddColumns(vec![(column, ColumnKind::Regular)]);
            Command::AlterTable { keyspace, name, change, masks: Vec::new() }
        }
        ["drop-column", word, column] => {
            let (keyspace, name) = table(word);
            Command::AlterTable {
                keyspace,
                name,
                change: TableChange::DropColumns(vec![column.parse().unwrap()]),
                masks: Vec::new(),
            }
        }
        ["truncate", word] => {
            let (keyspace, name) = table(word);
            Command::AlterTable { keyspace, name, change: TableChange::Truncate { newest: None }, masks: Vec::new() }
        }
        ["type", word, fields @ ..] => {
            let (keyspace, name) = word.split_once('.').unwrap();
            let field = |field: &&str| Field::new(field.parse().unwrap(), Type::TEXT);
            let fields = fields.iter().map(field).collect();
            Command::CreateType { keyspace: keyspace.parse().unwrap(), name: name.parse().unwrap(), fields }
        }
        ["drop-type", word] => {
            let (keyspace, name) = word.split_once('.').unwrap();
            Command::DropType { keyspace: keyspace.parse().unwrap(), name: name.parse().unwrap() }
        }
        _ => panic!("no such change: {words:?}"),
    }
}

/// `view TABLE NAME COLUMN BYTES` selects a column, with a condition of this size; `mask TABLE COLUMN TYPE`. Both are in `kv`.
fn command(schema: &Schema, words: &[&str]) -> Command {
    match words {
        ["view", table, name, column, bytes] => {
            let (table, key) = (schema.resolve("kv", table).unwrap(), IndexedColumn::PartitionKey(0));
            let mut definition = ViewDefinition::new(vec![key], Vec::new(), "murmur3".into());
            definition.selected = Some(vec![key, table.column_to_index(&column.parse().unwrap()).unwrap().0]);
            definition.conditions.push(ViewCondition::new(vec![key], false, "x".repeat(bytes.parse().unwrap()), None));
            Command::CreateView { table: table.id, name: name.parse().unwrap(), definition, options: options(&[]) }
        }
        ["mask", table, column, ty] => {
            let mask = Some(Mask::new("mask_null".into(), Vec::new()));
            let masks = vec![NewMask { column: column.parse().unwrap(), ty: Type::parse_plain(ty).unwrap(), mask }];
            let change = TableChange::Options(options(&[]));
            Command::AlterTable { keyspace: "kv".parse().unwrap(), name: table.parse().unwrap(), change, masks }
        }
        _ => change(words),
    }
}

fn broken() -> DiskError {
    DiskError::Io { operation: Operation::SyncAll, name: "state".into(), errno: 5 }
}

fn shown_schema(schema: &Schema) -> String {
    let keyspace = |name: &str| {
        let tables: Vec<String> = schema.tables_of(name).map(|(table, of)| format!("{table}:{}", of.kind)).collect();
        format!("{name}({})", tables.join(" "))
    };
    schema.keyspaces().map(|(name, _)| keyspace(name)).collect::<Vec<_>>().join(" ")
}

fn shown_change(change: &RingChange) -> String {
    match change {
        RingChange::SetKeyspace { name, settings } => format!("set {name} rf={} {}", settings.rf, settings.mode),
        RingChange::CreateKeyspace { name, settings, instead_of } => {
            let over = instead_of.as_ref().map(|old| format!(" instead of rf={}", old.rf)).unwrap_or_default();
            format!("set {name} rf={} {}, new{over}", settings.rf, settings.mode)
        }
        RingChange::DropKeyspace { name, version } => format!("forget {name}, up to ring {version}"),
        RingChange::UpdateMember { .. }
        | RingChange::Renew
        | RingChange::RaiseFormat { .. }
        | RingChange::Restore { .. }
        | RingChange::Stage(_)
        | RingChange::ClearStaged
        | RingChange::BeginTransfer { .. }
        | RingChange::StepTransfer { .. }
        | RingChange::EndTransfer { .. }
        | RingChange::AbortTransfer
        | RingChange::PauseTransfer { .. }
        | RingChange::Statements { .. }
        | RingChange::Conclude
        | RingChange::Recover { .. } => panic!("the ring's own"),
    }
}

fn effect_line(effect: &Effect) -> String {
    match effect {
        Effect::Commit { change } => format!("commit to the ring: {}", shown_change(change)),
        Effect::Publish { schema } => format!("publish {}", shown_schema(schema)),
        Effect::Announce { key, value } => {
            assert_eq!(*key, FactKey::SCHEMA);
            format!("announce {}", shown_digest(u128::from_le_bytes(value[..].try_into().unwrap())))
        }
        Effect::Answer { id, answer } => match answer {
            Ok(Changed::Altered) => format!("answer {}: altered", id.0),
            Ok(Changed::Keyspace(keyspace)) => {
                format!("answer {}: keyspace {} generation {}", id.0, keyspace.name, keyspace.generation)
            }
            Ok(Changed::Table(table)) => {
                let options = match table.settings() {
                    settings if settings.words() == TableSettings::default().words() => String::new(),
                    settings => format!(" {settings}"),
                };
                let emptied = table.truncated.map(|at| format!(" truncated at {}", at.micros())).unwrap_or_default();
                format!("answer {}: table {} generation {}{options}{emptied}", id.0, table.name, table.generation)
            }
            Ok(Changed::Type(ty)) => format!("answer {}: type {} of {} fields", id.0, ty.name, ty.fields.len()),
            Ok(Changed::Restored) => format!("answer {}: restored", id.0),
            Ok(Changed::Seals) => format!("answer {}: seals", id.0),
            Ok(Changed::Dropped) => format!("answer {}: dropped", id.0),
            Err(error) => format!("answer {}: error: {error}", id.0),
        },
        Effect::Send { to, message: PeerMessage::Status(status) } => {
            format!("{} <- mine is {}, ring {}", name(to), shown_digest(status.digest), status.ring_version)
        }
        Effect::Send { to, message: PeerMessage::PullChanges(_) } => format!("{} <- pull changes", name(to)),
        Effect::PullRing { from } => format!("pull the ring of {}", name(from)),
        Effect::Wake { after } => format!("wake after {} ms", after.as_millis()),
        Effect::Notice { notice } => format!("notice: {notice}"),
        Effect::Fence { cause } => format!("fence: {cause}"),
    }
}

fn name(id: &NodeId) -> String {
    let id = id.to_string();
    format!("n{}", id[34..].trim_start_matches('0'))
}

fn shown_digest(digest: u128) -> String {
    format!("{digest:032x}")[..6].to_owned()
}

fn id(word: &str) -> NodeId {
    node_id(word[1..].parse().unwrap())
}

/// The first schema with these tables added. Their creation is later than everything that a script creates.
fn schema_with(tables: &[&str]) -> Schema {
    let (mut schema, now) = (Schema::first(), Timestamp::from_micros(1_000).unwrap());
    for table in tables {
        let (keyspace, name) = table.split_once('.').unwrap();
        let (keyspace, name) = (keyspace.parse().unwrap(), name.parse().unwrap());
        if let Ok((delta, _)) = schema.create_keyspace(&keyspace, now) {
            schema.join(delta);
        }
        let definition = TableDefinition::simple(name, TableKind::Causal, TableOptions::default());
        let (delta, _) = schema.create_table(&keyspace, &definition, now).unwrap();
        schema.join(delta);
    }
    schema
}

fn run(script: &str, mut ring: Ring) -> String {
    let mut machine = Machine::new(Arc::new(Schema::first()));
    let (mut asked_of_ring, mut out) = (None, String::new());
    let (mut mono, mut live) = (Mono::default(), BTreeMap::new());
    for (now, line) in (1i64..).zip(script.lines()) {
        writeln!(out, "{line}").unwrap();
        let words: Vec<&str> = line.split_whitespace().collect();
        let now = Timestamp::from_micros(now).unwrap();
        let digest = |what: &str| if what == "same" { machine.digest().0 } else { 1 };
        let version = || words.last().and_then(|word| word.strip_prefix("ring=")).map(|word| word.parse().unwrap());
        let told = |from: &str, what: &str| {
            let status = SchemaStatus { digest: digest(what), ring_version: version().unwrap_or(ring.version) };
            Event::Status { from: id(from), status }
        };
        let event = match words[..] {
            [] | ["#", ..] => continue,
            ["at", ms] => {
                mono = Mono::from_millis(ms.parse().unwrap());
                continue;
            }
            ["live", ref nodes @ ..] => {
                let peer = |word: &&str| (id(word), Peer { name: (*word).into(), digest: None });
                live = nodes.iter().map(peer).collect();
                continue;
            }
            ["announces", who, what] => {
                live.get_mut(&id(who)).unwrap().digest = Some(SchemaDigest(digest(what)));
                continue;
            }
            ["ask", id, ..] => Event::Request {
                id: OperationId(id.parse().unwrap()),
                now,
                change: command(machine.schema(), &words[2..]),
            },
            ["committed", "ok"] => {
                ring = changed(&ring, asked_of_ring.take().unwrap());
                Event::Committed { outcome: Ok(()) }
            }
            ["committed", "full"] => Event::Committed { outcome: Err(RingError::DiskFull) },
            ["committed", "broken"] => Event::Committed { outcome: Err(RingError::Disk(broken())) },
            ["committed", "differs"] => {
                let error = RingError::KeyspaceDiffers { keyspace: "shop".parse().unwrap() };
                Event::Committed { outcome: Err(error) }
            }
            ["stored", "ok"] => Event::Stored { outcome: Ok(()) },
            ["stored", "full"] => Event::Stored { outcome: Err(CatalogError::DiskFull) },
            ["stored", "files"] => Event::Stored { outcome: Err(out_of_files(Operation::Create)) },
            ["stored", "unsynced"] => Event::Stored { outcome: Err(out_of_files(Operation::SyncDir)) },
            ["stored", "broken"] => Event::Stored { outcome: Err(CatalogError::Disk(broken())) },
            ["tick"] => Event::Tick,
            ["woken"] => Event::Woken,
            ["told" | "answered", from, what, ..] => told(from, what),
            ["differs", from] => Event::Differs { from: id(from) },
            ["pulled", from, "nothing"] => Event::PulledChanges { from: id(from), answer: None },
            ["pulled", from, ref tables @ ..] => {
                let schema = schema_with(if tables == ["junk"] { &[] } else { tables });
                let bytes = if tables == ["junk"] { b"junk".to_vec() } else { form::encode(&schema).unwrap() };
                let place = ChangesPlace { digest: schema.digest().0, since: None, offset: 0 };
                let page = PulledChanges::Page { place, bytes: bytes::Bytes::from(bytes).into(), is_last: true };
                Event::PulledChanges { from: id(from), answer: Some(page) }
            }
            _ => panic!("no such line: {line}"),
        };
        let mut effects = Vec::new();
        let is_new = matches!(event, Event::Stored { .. }) || machine.to_store().is_none();
        machine.step(&StepContext { now: mono, me: node_id(1), ring: &ring, live: &live }, event, &mut effects);
        for effect in effects {
            writeln!(out, "    {}", effect_line(&effect)).unwrap();
            if let Effect::Commit { change } = effect {
                asked_of_ring = Some(change);
            }
        }
        if let Some(schema) = machine.to_store().filter(|_| is_new) {
            writeln!(out, "    store {}", shown_schema(schema)).unwrap();
        }
    }
    out
}

fn out_of_files(operation: Operation) -> CatalogError {
    DiskError::TooManyFiles { operation, name: "schema.state".into(), errno: 24 }.into()
}

/// The ring after a change.
pub(crate) fn changed(ring: &Ring, change: RingChange) -> Ring {
    let mut facts = RingFacts { version: ring.version + 1, ..ring.facts().clone() };
    match change {
        RingChange::SetKeyspace { name, settings } | RingChange::CreateKeyspace { name, settings, .. } => {
            facts.keyspaces.extend([(name, settings)]);
        }
        RingChange::DropKeyspace { name, .. } => facts.keyspaces.retain(|known, _| *known != name),
        RingChange::UpdateMember { .. }
        | RingChange::Renew
        | RingChange::RaiseFormat { .. }
        | RingChange::Restore { .. }
        | RingChange::Stage(_)
        | RingChange::ClearStaged
        | RingChange::BeginTransfer { .. }
        | RingChange::StepTransfer { .. }
        | RingChange::EndTransfer { .. }
        | RingChange::AbortTransfer
        | RingChange::PauseTransfer { .. }
        | RingChange::Statements { .. }
        | RingChange::Conclude
        | RingChange::Recover { .. } => panic!("the ring's own"),
    }
    Ring::new(facts).unwrap()
}

#[test]
fn keyspaces_live_in_the_ring_and_in_the_schema_in_step() {
    insta::assert_snapshot!("keyspaces", run(include_str!("../testdata/keyspaces.txt"), ring_of(1)));
}

#[test]
fn tables_are_made_dropped_and_made_anew() {
    insta::assert_snapshot!("tables", run(include_str!("../testdata/tables.txt"), ring_of(1)));
}

#[test]
fn columns_and_types_change_while_the_table_stays() {
    insta::assert_snapshot!("columns", run(include_str!("../testdata/columns.txt"), ring_of(1)));
}

#[test]
fn trouble_leaves_what_was_and_says_so() {
    insta::assert_snapshot!("trouble", run(include_str!("../testdata/trouble.txt"), ring_of(1)));
}

#[test]
fn a_change_is_answered_when_every_live_node_has_it() {
    insta::assert_snapshot!("agreement", run(include_str!("../testdata/agreement.txt"), ring_of(3)));
}

#[test]
fn what_others_have_is_joined() {
    insta::assert_snapshot!("hearing", run(include_str!("../testdata/hearing.txt"), ring_of(3)));
}

#[test]
fn without_a_ring_nothing_is_made_or_heard() {
    let none = Ring::none("test".into(), Partitioner::Murmur3);
    insta::assert_snapshot!("no_ring", run(include_str!("../testdata/no_ring.txt"), none));
}

#[test]
fn views_and_masks_are_checked_when_their_turn_comes() {
    insta::assert_snapshot!("views", run(include_str!("../testdata/views.txt"), ring_of(1)));
}
