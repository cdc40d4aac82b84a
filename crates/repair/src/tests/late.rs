//! Rounds beside unfinished batches and guests.

use super::cluster::{Cluster, at, id};
use crate::{RepairConfig, seal::guests::needs_words};
use kula_lattice::{Cell, CellId, Join, Partition};
use kula_placement::{KeyspaceSettings, Mode, PhaseStep, Ring, StagedChange};
use kula_schema::{BATCH_LOG_KEYSPACE, BATCH_LOG_TABLE, Schema, Table, TableDefinition, TableKind, TableOptions};
use kula_types::{Actor, ClusteringKey, Dot, Key, TokenSet};
use kula_wire::{
    Verb, encode,
    verbs::replica::{Apply, Refused, ReplicaResult},
};
use std::{sync::Arc, time::Duration};

const MEMBERS: usize = 7;
const WHILE: Duration = Duration::from_secs(20);

/// A cluster with the table `shop.t`, which has one copy and a grace. Its `table` is the batch log, which no comparison covers.
fn cluster() -> Cluster {
    let config = RepairConfig { seal_every: Some(Duration::from_secs(2)), ..RepairConfig::default() };
    let mut cluster = Cluster::with_config(MEMBERS, 3, config);
    Arc::make_mut(&mut cluster.schema).join(Schema::with_eras());
    create(&mut cluster, ["shop", "t", "1"], TableKind::Lww, KeyspaceSettings { rf: 1, ..Default::default() });
    let settings = KeyspaceSettings { anti_entropy: false, ..Default::default() };
    cluster.table = create(&mut cluster, [BATCH_LOG_KEYSPACE, BATCH_LOG_TABLE, "0"], TableKind::Lww, settings).id;
    cluster
}

fn create(
    cluster: &mut Cluster,
    [keyspace, table, grace]: [&str; 3],
    kind: TableKind,
    settings: KeyspaceSettings,
) -> Arc<Table> {
    let (schema, name, mut options) =
        (Arc::make_mut(&mut cluster.schema), keyspace.parse().unwrap(), TableOptions::default());
    options.set_cql("gc_grace_seconds", grace).unwrap();
    schema.join(schema.create_keyspace(&name, at(1)).unwrap().0);
    schema.join(
        schema.create_table(&name, &TableDefinition::simple(table.parse().unwrap(), kind, options), at(1)).unwrap().0,
    );
    let mut facts = cluster.ring.facts().clone();
    facts.keyspaces.insert(name, settings);
    cluster.ring = Arc::new(Ring::new(facts).unwrap());
    cluster.schema.resolve(keyspace, table).unwrap()
}

fn shop(cluster: &Cluster) -> Arc<Table> {
    cluster.schema.resolve("shop", "t").unwrap()
}

fn owners(cluster: &Cluster, rf: u32, key: u32) -> Vec<usize> {
    let owners = cluster.ring.owners(&KeyspaceSettings { rf, ..Default::default() }, cluster.key(key).token).owners;
    (0..MEMBERS).filter(|member| owners.contains(&id(*member))).collect()
}

/// A key of `shop.t` that the leader owns.
fn key_of_leader(cluster: &Cluster) -> u32 {
    (0..1_000).find(|key| owners(cluster, 1, *key) == [0]).unwrap()
}

/// A slot of the log and its owners, of which the last two are none of `others`.
fn slot_without(cluster: &Cluster, others: &[usize]) -> (u32, Vec<usize>) {
    let mut slots = (0..1_000).map(|slot| (slot, owners(cluster, 3, slot)));
    slots.find(|(_, owners)| !owners[1..].iter().any(|owner| others.contains(owner))).unwrap()
}

/// The sealed and the purged epoch of a key of `shop.t`.
fn epochs(cluster: &Cluster, key: u32) -> [u32; 2] {
    let (table, token) = (shop(cluster), cluster.key(key).token);
    [table.seal_at(token).sealed, table.purged_at(token)].map(|horizon| horizon.map_or(0, |it| it.epoch))
}

fn record(cluster: &Cluster, key: u32) -> Partition {
    let key = key.to_string();
    let length = u32::try_from(key.len()).unwrap().to_be_bytes();
    let bytes = [&[1][..], &5i64.to_be_bytes(), &[0, 0, 0, 1], &shop(cluster).id.0, &length, key.as_bytes(), &[0; 4]];
    let cell = Cell::put(Key::of(at(5), Dot::new(Actor(1), 1, 1).unwrap()), None, bytes.concat().into());
    Partition::of_cell(
        ClusteringKey::default(),
        CellId::simple(cluster.schema.batch_log().unwrap().value_column()),
        cell,
    )
}

fn clear() -> Partition {
    Partition { floor: Some(Key::delete_in(at(5), 1)), ..Partition::default() }
}

#[test]
fn an_unfinished_batch_holds_only_the_ring_partition_that_it_changes() {
    let mut cluster = cluster();
    let holders = owners(&cluster, 3, 0);
    cluster.write(&holders[2..], 0, record(&cluster, 7));
    cluster.run_for(WHILE);
    let partition = |key: u32| cluster.ring.partition(cluster.key(key).token);
    for key in 0..100 {
        assert_eq!(epochs(&cluster, key).map(|epoch| epoch > 0), [partition(key) != partition(7); 2], "{key}");
    }
    cluster.write(&holders[..1], 0, clear());
    cluster.run_for(WHILE);
    assert!(epochs(&cluster, 7)[1] > 0);
}

#[test]
fn nothing_is_purged_until_every_quorum_has_the_clear_of_a_record_that_an_absent_node_keeps() {
    let mut cluster = cluster();
    let (key, (slot, holders)) = (key_of_leader(&cluster), slot_without(&cluster, &[]));
    cluster.write(&[holders[0], holders[2]], slot, record(&cluster, key));
    cluster.write(&[holders[0]], slot, clear());
    cluster.members[holders[2]].is_up = false;
    let refusal = encode::<ReplicaResult>(&Err(Refused::DiskFull { wrote: false })).unwrap();
    cluster.members[holders[1]].lie = Some(Box::new(move |verb, _| (verb == Apply::CODE).then(|| refusal.clone())));
    cluster.run_for(WHILE);
    assert!(matches!(epochs(&cluster, key), [3..100, 0]), "{:?}", epochs(&cluster, key));
    cluster.members[holders[1]].lie = None;
    cluster.run_for(WHILE);
    assert!(epochs(&cluster, key)[1] > 0);
    assert_eq!(cluster.read(holders[1], slot).unwrap(), clear());
}

/// A range of the log whose first owner has 20 clears and whose third is absent. The index is that of the second.
fn with_clears_to_spread() -> (Cluster, usize) {
    let mut cluster = cluster();
    let (first, holders) = slot_without(&cluster, &[]);
    let partition = |slot: u32| cluster.ring.partition(cluster.key(slot).token);
    for slot in Vec::from_iter((0..100_000).filter(|slot| partition(*slot) == partition(first)).take(20)) {
        cluster.write(&holders[..1], slot, clear());
    }
    cluster.members[holders[2]].is_up = false;
    (cluster, holders[1])
}

#[test]
fn tombstones_ripen_beside_an_absent_node_although_a_link_breaks_in_every_round() {
    let ((mut cluster, second), mut asked) = (with_clears_to_spread(), 0);
    let key = key_of_leader(&cluster);
    cluster.members[second].is_cut = Box::new(move |verb| {
        asked += u32::from(verb == Apply::CODE);
        verb == Apply::CODE && asked.is_multiple_of(3)
    });
    cluster.run_for(WHILE);
    assert!(epochs(&cluster, key)[1] > 0, "{:?}", epochs(&cluster, key));
}

#[test]
fn tombstones_ripen_beside_an_absent_node_although_each_first_request_for_a_list_is_lost() {
    let (mut cluster, _) = with_clears_to_spread();
    let key = key_of_leader(&cluster);
    for member in &mut cluster.members {
        let mut last_verb = 0;
        member.is_cut = Box::new(move |verb| {
            let is_list = verb == kula_wire::verbs::batches::ListBatches::CODE;
            verb != Apply::CODE && std::mem::replace(&mut last_verb, verb) != verb && is_list
        });
    }
    cluster.run_for(WHILE);
    assert!(epochs(&cluster, key)[1] > 0, "{:?}", epochs(&cluster, key));
}

#[test]
fn tombstones_ripen_beside_an_absent_node_although_a_busy_one_refuses_some_clears_in_every_round() {
    for refusal in [Refused::Overloaded { path: String::new(), depth: 1, cap: 1 }, Refused::Expired, Refused::Behind] {
        let (mut cluster, second) = with_clears_to_spread();
        let key = key_of_leader(&cluster);
        let (answer, mut asked) = (encode::<ReplicaResult>(&Err(refusal.clone())).unwrap(), 0);
        cluster.members[second].lie = Some(Box::new(move |verb, _| {
            asked += u32::from(verb == Apply::CODE);
            (verb == Apply::CODE && asked.is_multiple_of(3)).then(|| answer.clone())
        }));
        cluster.run_for(WHILE);
        assert!(epochs(&cluster, key)[1] > 0, "{refusal:?}: {:?}", epochs(&cluster, key));
    }
}

#[test]
fn tombstones_ripen_although_some_range_of_the_log_always_lacks_its_quorum() {
    let mut cluster = cluster();
    let (key, (_, first)) = (key_of_leader(&cluster), slot_without(&cluster, &[]));
    let (_, second) = slot_without(&cluster, &first[1..]);
    let mut run_without = |absent: &[usize]| {
        (0..MEMBERS).for_each(|member| cluster.members[member].is_up = !absent.contains(&member));
        cluster.run_for(WHILE);
        epochs(&cluster, key)
    };
    let [sealed, purged] = run_without(&first[1..]);
    assert!(sealed > 2 && purged == 0, "{sealed} {purged}");
    let [later, purged] = run_without(&second[1..]);
    assert!(later > sealed + 2 && purged == sealed, "{sealed} {later} {purged}");
}

#[test]
fn a_moving_range_of_the_log_holds_no_purge_and_its_new_owner_gets_the_clears() {
    let mut cluster = cluster();
    let (key, (slot, before)) = (key_of_leader(&cluster), slot_without(&cluster, &[]));
    let ring =
        cluster.ring.with_staged(StagedChange::Leave { node: id(before[2]) }).unwrap().begin_transfer(false).unwrap();
    let token = cluster.key(slot).token;
    let step = PhaseStep { partition: ring.partition(token), from: ring.phase(token), is_back: false };
    cluster.ring = Arc::new(ring.with_steps(&[step]).unwrap().unwrap());
    cluster.write(&before[..1], slot, clear());
    cluster.members[before[1]].is_up = false;
    cluster.run_for(WHILE);
    let new = owners(&cluster, 3, slot).into_iter().find(|owner| !before.contains(owner)).unwrap();
    assert_eq!(cluster.read(new, slot).unwrap(), clear());
    assert!(epochs(&cluster, key)[1] > 0);
}

#[test]
fn each_data_centre_must_list_the_log() {
    let mut cluster = cluster();
    let mut nodes = cluster.ring.nodes.clone();
    nodes[4..].iter_mut().for_each(|node| node.dc = "dc2".into());
    cluster.ring = Arc::new(cluster.ring.with_nodes(nodes).unwrap());
    let key = (0..1_000).find(|key| owners(&cluster, 1, *key).contains(&4)).unwrap();
    [5, 6].into_iter().for_each(|member| cluster.members[member].is_up = false);
    cluster.run_for(WHILE);
    assert!(matches!(epochs(&cluster, key), [3..100, 0]), "{:?}", epochs(&cluster, key));
    cluster.members[5].is_up = true;
    cluster.run_for(WHILE);
    assert!(epochs(&cluster, key)[1] > 0);
}

#[test]
fn a_table_of_a_strict_keyspace_waits_for_words_only_after_a_write_at_any_that_no_grace_covers() {
    let mut cluster = cluster();
    let (strict, sloppy) = (KeyspaceSettings::default, KeyspaceSettings { mode: Mode::Sloppy, ..Default::default() });
    let of_sloppy = create(&mut cluster, ["b", "t", "9"], TableKind::Lww, sloppy);
    let unprotected = [
        create(&mut cluster, ["a", "t", "0"], TableKind::Lww, strict()),
        create(&mut cluster, ["c", "t", "9"], TableKind::Causal, strict()),
    ];
    let needs = |table: Arc<Table>| needs_words(&cluster.ring, &cluster.schema, &table);
    assert!(needs(of_sloppy).is_all());
    for table in unprotected {
        assert!(needs(table.clone()).is_empty());
        let mut announced = (*cluster.schema).clone();
        announced.join(announced.await_guests_for_good(vec![table.id]));
        announced.join(announced.await_guests(|_| true));
        let fenced = Some(kula_types::Horizon { epoch: 9, date: kula_types::Timestamp::MIN });
        announced.join(announced.advance_seals(&[table.id], kula_types::Seal { fenced, ..Default::default() }));
        assert!(needs(announced.table(table.id).unwrap().clone()).is_all(), "also after a fence that had all words");
    }
    assert!([shop(&cluster), cluster.schema.batch_log().unwrap()].map(needs).iter().all(TokenSet::is_empty));
    assert!(needs_words(&cluster.ring, &Schema::first(), &shop(&cluster)).is_all(), "a round is open at the upgrade");
}

#[test]
fn a_table_that_loses_its_grace_waits_for_the_words_of_its_next_round() {
    let mut cluster = cluster();
    let table = create(&mut cluster, ["a", "t", "9"], TableKind::Lww, KeyspaceSettings::default());
    let mut options = TableOptions::default();
    options.set_cql("gc_grace_seconds", "0").unwrap();
    let (keyspace, name, change) =
        (table.keyspace.clone(), table.name.clone(), kula_schema::TableChange::Options(options));
    let alter = kula_catalog::Command::AlterTable { keyspace, name, change, masks: Vec::new() };
    let (delta, _) = alter.delta(&cluster.schema, &cluster.ring, at(2)).unwrap();
    Arc::make_mut(&mut cluster.schema).join(delta);
    let altered = cluster.schema.table(table.id).unwrap();
    assert!(altered.options.grace().is_zero() && needs_words(&cluster.ring, &cluster.schema, altered).is_all());
}

#[test]
fn an_upgraded_table_waits_for_all_words_once_and_then_notes_the_fences_that_lack_one() {
    let mut cluster = cluster();
    let (key, delta) = (key_of_leader(&cluster), cluster.schema.await_guests(|_| true));
    Arc::make_mut(&mut cluster.schema).join(delta);
    let mut run = |is_up, owed| {
        (cluster.members[5].is_up, cluster.members[5].owed) = (is_up, owed);
        cluster.run_for(WHILE);
        (epochs(&cluster, key)[0], shop(&cluster).unheard_at(cluster.key(key).token))
    };
    assert_eq!(run(false, None), (0, 0..0));
    assert_eq!(run(true, Some(id(0))), (0, 0..0));
    let (mut sealed, unheard) = run(true, None);
    assert!(sealed > 2 && unheard.is_empty(), "{sealed} {unheard:?}");
    for (is_up, owed) in [(true, Some(id(0))), (false, None)] {
        let (later, unheard) = run(is_up, owed);
        assert!(later > sealed + 1 && unheard.contains(&(later - 1)), "{sealed} {later} {unheard:?}");
        sealed = later;
    }
    assert!(run(true, None).1.is_empty());
    assert!(shop(&cluster).awaiting_guests().is_empty());
}
