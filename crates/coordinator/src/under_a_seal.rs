//! Writes and reads of a table that has a seal (`docs/mechanism/seal.md`, rules 1 and 4).

use crate::{
    ClientDate, CoordinatorError, KeyRead, KeyWrite,
    fixture::{Coordinator, Double, WALL_START, answered, delete, get, key, node, put, ring, shown, table},
    machine::{Effect, Event},
};
use kula_actor::Reply;
use kula_lattice::{Context, Join, Mutation, OpId};
use kula_placement::ReadRepair;
use kula_replica::{Origin, ReplicaError, ReplicaOp};
use kula_types::{Horizon, Seal, SealVersion, Timestamp};
use std::{collections::VecDeque, time::Duration};

/// Ahead of the coordinator's clock, which lags.
const DATE: i64 = WALL_START + 500;

struct Cluster {
    coordinator: Coordinator,
    owners: [Double; 3],
    /// The mutations that reached an owner.
    applied: Vec<(Mutation, Origin)>,
    /// Owners refuse repairs with a lower version.
    owners_know: SealVersion,
}

fn at(micros: i64) -> Timestamp {
    Timestamp::from_micros(micros).unwrap()
}

fn horizon() -> Option<Horizon> {
    Some(Horizon { epoch: 7, date: at(DATE) })
}

impl Cluster {
    fn new() -> Cluster {
        let coordinator = Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Blocking));
        Cluster { coordinator, owners: Default::default(), applied: Vec::new(), owners_know: SealVersion(0) }
    }

    fn advance(&mut self, seal: Seal) {
        let schema = &mut self.coordinator.schema;
        let tables: Vec<_> = schema.tables().map(|table| table.id).collect();
        schema.join(schema.advance_seals(&tables, seal));
    }

    /// Serves all sends, and returns the other effects.
    fn serve(&mut self, effects: Vec<Effect>) -> Vec<Effect> {
        let (mut effects, mut others) = (VecDeque::from(effects), Vec::new());
        while let Some(effect) = effects.pop_front() {
            let Effect::Send { to, tag, fence, op, .. } = effect else {
                others.push(effect);
                continue;
            };
            let owner = (0..3).find(|index| node(index + 1) == to).unwrap();
            let served = match &op {
                ReplicaOp::Apply { origin: Origin::Repair(known), .. } if *known < self.owners_know => {
                    Err(ReplicaError::StaleSeal)
                }
                ReplicaOp::Apply { mutation, origin } => {
                    self.applied.push((Mutation::decode(mutation).unwrap(), *origin));
                    self.owners[owner].serve(fence, &op)
                }
                _ => self.owners[owner].serve(fence, &op),
            };
            effects.extend(self.coordinator.step(Event::Replied { tag, answer: answered(served) }));
        }
        others
    }

    fn write(&mut self, write: KeyWrite) -> Result<crate::WriteAnswer, CoordinatorError> {
        self.applied.clear();
        let (_, effects) = self.coordinator.write(write);
        let answer = |effect| if let Effect::AnswerWrite { answer, .. } = effect { Some(answer) } else { None };
        self.serve(effects).into_iter().find_map(answer).unwrap()
    }

    fn read(&mut self, read: KeyRead) -> Vec<Effect> {
        self.applied.clear();
        let (_, effects) = self.coordinator.read(read);
        self.serve(effects)
    }
}

fn is_answered(effects: &[Effect]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::AnswerRead { answer: Ok(_), .. }))
}

#[test]
fn no_new_write_reaches_below_an_opened_round_even_with_a_clock_that_lags() {
    let mut cluster = Cluster::new();
    cluster.advance(Seal { opened: horizon(), ..Seal::default() });
    for write in [put("default", "a", "v"), put("lww", "a", "v")] {
        cluster.write(write).unwrap();
        assert!(!cluster.applied[0].0.delta.reaches_below(horizon().unwrap()), "{:?}", cluster.applied[0]);
    }
}

#[test]
fn any_timestamp_is_taken_as_given_and_lies_above_the_fence() {
    let mut cluster = Cluster::new();
    cluster.advance(Seal { sealed: horizon(), ..Seal::default() });
    for given in [Timestamp::MIN, at(5), at(1_700_000_000_000), Timestamp::MAX] {
        for write in [put("lww", "k", "v"), delete("lww", "k")] {
            cluster.write(KeyWrite { timestamp: Some(ClientDate::OfRequest(given)), ..write }).unwrap();
            let delta = &cluster.applied[0].0.delta;
            assert!(delta.date() == Some(given) && !delta.reaches_below(horizon().unwrap()), "{delta:?}");
            assert!(delta.reaches_below(Horizon { epoch: 8, date: Timestamp::MIN }), "{delta:?}");
        }
    }
    let above_all = cluster.write(KeyWrite { op_id: Some(OpId([1; 16])), ..put("lww", "k", "v") });
    assert!(matches!(above_all, Err(CoordinatorError::NoHigherTimestamp)), "{above_all:?}");
}

#[test]
fn a_write_that_meets_a_truncate_goes_to_the_new_generation_and_the_retry_of_an_earlier_one_does_not() {
    let mut cluster = Cluster::new();
    let keyed = || KeyWrite { op_id: Some(OpId([1; 16])), ..put("lww", "earlier", "v") };
    cluster.write(keyed()).unwrap();
    let old = table("lww");
    cluster.owners[1..].iter_mut().for_each(|owner| owner.refuses = Some(ReplicaError::UnknownTable { table: old.id }));
    let (_, sends) = cluster.coordinator.write(put("lww", "k", "v"));
    cluster.serve(sends);

    let (delta, new) = cluster.coordinator.schema.truncate_table(&old.keyspace, &old.name, at(DATE)).unwrap();
    cluster.coordinator.schema.join(delta);
    cluster.owners.iter_mut().for_each(|owner| owner.refuses = None);
    cluster.coordinator.advance(Duration::from_secs(1));
    let sends = cluster.coordinator.wake();
    assert!(cluster.serve(sends).iter().any(|effect| matches!(effect, Effect::AnswerWrite { answer: Ok(_), .. })));
    cluster.write(keyed()).unwrap();
    for owner in &cluster.owners {
        assert_eq!(["k", "earlier"].map(|name| owner.partitions[&(new.id, key(name))].rows.len()), [1, 0]);
    }
}

#[test]
fn an_addition_goes_to_the_new_generation_only_if_no_owner_can_have_it_in_the_old_one() {
    use kula_lattice::{Cell, CellId, Partition};
    use kula_schema::{TableDefinition, TableKind};
    for refusing in [2, 3] {
        let (mut cluster, keyspace) = (Cluster::new(), table("lww").keyspace.clone());
        let counters = TableDefinition::simple("n".parse().unwrap(), TableKind::Counter, Default::default());
        let (created, old) = cluster.coordinator.schema.create_table(&keyspace, &counters, at(1)).unwrap();
        cluster.coordinator.schema.join(created);
        let refusal = Some(ReplicaError::UnknownTable { table: old.id });
        cluster.owners[3 - refusing..].iter_mut().for_each(|owner| owner.refuses = refusal.clone());
        let partition =
            Partition::of_cell(Default::default(), CellId::simple(old.value_column()), Cell::delete(at(DATE)));
        let change = crate::Change::Delta(crate::Delta { partition, kind: crate::DeltaKind::New }.into());
        let (_, sends) = cluster.coordinator.write(KeyWrite { table: old.clone(), change, ..put("lww", "k", "v") });
        cluster.serve(sends);

        let (delta, new) = cluster.coordinator.schema.truncate_table(&keyspace, &old.name, at(DATE)).unwrap();
        cluster.coordinator.schema.join(delta);
        cluster.owners.iter_mut().for_each(|owner| owner.refuses = None);
        cluster.coordinator.advance(Duration::from_secs(1));
        let sends = cluster.coordinator.wake();
        let answer = |effect| if let Effect::AnswerWrite { answer, .. } = effect { Some(answer) } else { None };
        let answer = cluster.serve(sends).into_iter().find_map(answer).unwrap();
        let is_in_new = cluster.applied.iter().any(|(mutation, _)| mutation.table == new.id);
        assert_eq!((answer.is_ok(), is_in_new), (refusing == 3, refusing == 3), "{answer:?}");
    }
}

#[test]
fn a_retry_from_before_the_fence_is_never_sent_and_done_once_enough_owners_have_the_first_try() {
    let mut cluster = Cluster::new();
    let request = || KeyWrite { op_id: Some(OpId([1; 16])), ..put("default", "k", "v") };
    cluster.write(request()).unwrap();
    cluster.advance(Seal { fenced: horizon(), ..Seal::default() });
    assert!(cluster.write(request()).is_ok() && cluster.applied.is_empty());
    cluster.owners[1..].iter_mut().for_each(|owner| owner.partitions.clear());
    assert!(matches!(cluster.write(request()), Err(CoordinatorError::Timeout { acked: 1, .. })));
    cluster.advance(Seal { sealed: horizon(), ..Seal::default() });
    assert!(cluster.write(request()).is_ok() && cluster.applied.is_empty());
}

#[test]
fn a_retry_that_finds_only_an_announcement_from_before_a_round_is_unknown() {
    let mut cluster = Cluster::new();
    let request = || KeyWrite { op_id: Some(OpId([1; 16])), ..put("lww", "k", "v") };
    cluster.write(request()).unwrap();
    for partition in cluster.owners.iter_mut().flat_map(|owner| owner.partitions.values_mut()) {
        partition.rows.retain(|row, _| row.as_bytes() != [1; 16]);
    }
    cluster.advance(Seal { opened: horizon(), ..Seal::default() });
    assert!(matches!(cluster.write(request()), Err(CoordinatorError::Timeout { .. })));
    assert!(cluster.applied.iter().all(|(mutation, _)| mutation.delta.rows.is_empty()));
}

#[test]
fn a_read_whose_repair_is_refused_reads_again_under_the_new_seal() {
    let mut cluster = Cluster::new();
    cluster.write(put("lww", "k", "v")).unwrap();
    cluster.owners[0].partitions.clear();
    cluster.owners_know = SealVersion(14);
    assert!(!is_answered(&cluster.read(get("lww", "k"))));
    // The value was deleted meanwhile, and its tombstone is purged.
    cluster.owners.iter_mut().for_each(|owner| owner.partitions.clear());
    cluster.advance(Seal { sealed: horizon(), ..Seal::default() });
    cluster.coordinator.advance(Duration::from_secs(1));
    let effects = cluster.coordinator.wake();
    assert!(is_answered(&cluster.serve(effects)));
    assert!(cluster.applied.is_empty(), "{:?}", cluster.applied);
}

#[test]
fn a_context_whose_versions_are_purged_is_met() {
    let mut cluster = Cluster::new();
    let context = cluster.write(put("default", "k", "v")).unwrap().context;
    cluster.owners.iter_mut().for_each(|owner| owner.partitions.clear());
    assert!(!is_answered(&cluster.read(KeyRead { context: context.clone(), ..get("default", "k") })));
    cluster.advance(Seal { sealed: horizon(), ..Seal::default() });
    assert!(is_answered(&cluster.read(KeyRead { context, ..get("default", "k") })));
}

/// The context of a writer after a put in each of 300 rounds, each with the context of the one before.
fn write_in_every_round(cluster: &mut Cluster) -> Context {
    let mut context = None;
    for epoch in 1..=300 {
        cluster.advance(Seal { sealed: Some(Horizon { epoch, date: at(DATE) }), ..Seal::default() });
        context = cluster.write(KeyWrite { context, ..put("default", "k", "busy") }).unwrap().context;
    }
    context.unwrap()
}

fn values_of(owner: &Double) -> Vec<String> {
    shown(&owner.partitions[&(table("default").id, key("k"))], &table("default"), at(DATE), false).texts()
}

#[test]
fn the_context_of_a_busy_key_stays_short_and_covers_what_a_replica_has_missed() {
    let mut cluster = Cluster::new();
    let context = write_in_every_round(&mut cluster);
    assert!(context.dots.len() <= 6, "{context:?}");
    let stale = cluster.owners[2].partitions.clone();
    let context = cluster.write(KeyWrite { context: Some(context), ..put("default", "k", "missed") }).unwrap().context;
    cluster.owners[2].partitions = stale;
    cluster.write(KeyWrite { context, ..delete("default", "k") }).unwrap();
    assert!(cluster.owners.iter().all(|owner| values_of(owner).is_empty()));
}

#[test]
fn a_shortened_context_spares_an_old_sibling_that_its_writer_has_not_seen() {
    let mut cluster = Cluster::new();
    cluster.write(put("default", "k", "unseen")).unwrap();
    write_in_every_round(&mut cluster);
    assert_eq!(values_of(&cluster.owners[0]), ["unseen", "busy"]);
}

#[test]
fn a_barrier_waits_for_the_requests_from_before_it_and_for_no_later_one() {
    let mut cluster = Cluster::new();
    let has_passed = |effects: &[Effect]| effects.iter().any(|effect| matches!(effect, Effect::BarrierPassed { .. }));
    let (_, before) = cluster.coordinator.write(put("lww", "a", "v"));
    assert!(!has_passed(&cluster.coordinator.step(Event::Barrier { reply: Reply::ignored() })));
    let (_, between) = cluster.coordinator.write(put("lww", "b", "v"));
    assert!(!has_passed(&cluster.coordinator.step(Event::Barrier { reply: Reply::ignored() })));
    assert!(has_passed(&cluster.serve(before)));
    assert!(has_passed(&cluster.serve(between)), "a second barrier waits beside the first");
}

#[test]
fn state_from_between_a_fence_and_its_seal_goes_to_no_later_owner() {
    for (sealed, read_under, is_sent) in [(None, 1, false), (None, 2, true), (horizon(), 1, true)] {
        let mut cluster = Cluster::new();
        cluster.write(put("default", "k", "v")).unwrap();
        let seal = Seal { fenced: horizon(), sealed, ..Seal::default() };
        cluster.advance(seal);
        cluster.coordinator.ring = ring(2, 3, 3, ReadRepair::Blocking);
        let (partition, kind) = (cluster.applied[0].0.delta.clone(), crate::DeltaKind::WithState(seal.version()));
        let change = crate::Change::Delta(crate::Delta { partition, kind }.into());
        let answer = cluster.write(KeyWrite { change, read_under: Some(read_under), ..put("default", "k", "") });
        assert_eq!((answer.is_ok(), !cluster.applied.is_empty()), (is_sent, is_sent), "{answer:?}");
    }
}

#[test]
fn a_seal_that_comes_during_a_read_meets_no_context_for_its_earlier_answers() {
    let mut cluster = Cluster::new();
    let context = cluster.write(put("default", "k", "v")).unwrap().context;
    cluster.owners.iter_mut().for_each(|owner| owner.partitions.clear());
    let (_, asked) = cluster.coordinator.read(KeyRead { context, ..get("default", "k") });
    cluster.advance(Seal { sealed: horizon(), ..Seal::default() });
    assert!(!is_answered(&cluster.serve(asked)));
}

#[test]
fn a_write_that_an_owner_has_is_not_made_anew_after_a_round_that_may_purge_its_delete() {
    for (date, is_renewed) in [(WALL_START - 1, true), (WALL_START + 1, false)] {
        let mut cluster = Cluster::new();
        cluster.owners[1..].iter_mut().for_each(|owner| owner.refuses = Some(ReplicaError::StaleSeal));
        let (_, sends) = cluster.coordinator.write(put("lww", "k", "v"));
        assert!(matches!(cluster.serve(sends)[..], [Effect::PullSchema { .. }]));
        cluster.advance(Seal { sealed: Some(Horizon { epoch: 7, date: at(date) }), ..Seal::default() });
        cluster.coordinator.advance(Duration::from_secs(1));
        let effects = cluster.coordinator.wake();
        let is_unknown =
            matches!(effects[..], [Effect::AnswerWrite { answer: Err(CoordinatorError::Timeout { .. }), .. }]);
        assert_eq!((effects.len() == 3, is_unknown), (is_renewed, !is_renewed), "{effects:?}");
    }
}

#[test]
fn a_node_that_does_not_get_the_fence_sends_its_client_elsewhere_in_time() {
    let mut cluster = Cluster::new();
    cluster.owners.iter_mut().for_each(|owner| owner.refuses = Some(ReplicaError::StaleSeal));
    let (_, sends) = cluster.coordinator.write(put("lww", "k", "v"));
    cluster.serve(sends);
    let refused_at = (1..5).find(|_| {
        cluster.coordinator.advance(Duration::from_secs(1));
        let effects = cluster.coordinator.wake();
        let [Effect::AnswerWrite { answer: Err(error), .. }] = &cluster.serve(effects)[..] else { return false };
        matches!(error, CoordinatorError::Overloaded { applied: crate::Applied::No, .. })
    });
    assert_eq!(refused_at, Some(3));
}
