//! Rounds with more nodes than copies: a member holds its own ranges, and the others go on.

use super::{
    cluster::{Cluster, at, id},
    value,
};
use crate::{
    GetHolds, RepairConfig,
    machine::{Event, Note},
    owners,
    seal::mutant::{self, Mutant, plant},
};
use kula_lattice::{Join, Partition};
use kula_placement::{KeyspaceSettings, Mode, Phase, PhaseStep, Ring, RingFacts, StagedChange};
use kula_schema::{Table, TableDefinition, TableKind, TableOptions};
use kula_storage::{SyncMode, engine::Incomplete};
use kula_transport::Inbound;
use kula_types::{Horizon, Key, Seal, TableId, TokenSet};
use kula_wire::{
    Verb, decode, encode,
    verbs::{
        round::{AskWords, Cause, Done, NotDone, Round, Scope, Step, TakeStep, Words},
        seal::{Blocked, Blocker},
    },
};
use std::{cell::RefCell, collections::BTreeSet, rc::Rc, sync::Arc, time::Duration};

const INTERVAL: Duration = Duration::from_secs(40);

/// A cluster whose table is sealed once. In strict mode that is an ordinary CQL table, and otherwise `kv.default`.
fn cluster(members: usize, rf: u32, mode: Mode) -> Cluster {
    let config = RepairConfig { seal_every: Some(INTERVAL), interval: 10_000 * INTERVAL, ..RepairConfig::default() };
    let mut cluster = Cluster::with_config(members, rf, config);
    cluster.tick = INTERVAL / 8;
    change_facts(&mut cluster, |facts| facts.keyspaces.values_mut().for_each(|settings| settings.mode = mode));
    if mode == Mode::Strict {
        cluster.table = add_table(&mut cluster, "rows");
    }
    assert!(sealed_in(&mut cluster, 3).is_all());
    cluster
}

pub fn add_table(cluster: &mut Cluster, name: &str) -> TableId {
    let mut options = TableOptions::default();
    options.set_cql("gc_grace_seconds", "1").unwrap();
    let definition = TableDefinition::simple(name.parse().unwrap(), TableKind::Lww, options);
    let (delta, table) = cluster.schema.create_table(&"kv".parse().unwrap(), &definition, at(1)).unwrap();
    Arc::make_mut(&mut cluster.schema).join(delta);
    table.id
}

fn change_ring(cluster: &mut Cluster, next: impl FnOnce(&Ring) -> Ring) {
    cluster.ring = Arc::new(next(&cluster.ring).succeeding(&cluster.ring));
}

pub fn change_facts(cluster: &mut Cluster, change: impl FnOnce(&mut RingFacts)) {
    let mut facts = cluster.ring.facts().next();
    change(&mut facts);
    change_ring(cluster, |_| Ring::new(facts).unwrap());
}

fn table(cluster: &Cluster) -> Arc<Table> {
    cluster.schema.table(cluster.table).unwrap().clone()
}

fn owned(cluster: &Cluster, member: usize) -> TokenSet {
    owners::owned(&cluster.ring, &table(cluster), id(member))
}

/// The tokens that are sealed within so many intervals, by a round that is opened in them.
fn sealed_in(cluster: &mut Cluster, intervals: u32) -> TokenSet {
    let before = table(cluster).highest_seal().opened;
    cluster.run_for(intervals * INTERVAL);
    table(cluster).seals().tokens_where(|seal| seal.sealed > before)
}

fn held_for(cluster: &mut Cluster, intervals: u32) -> TokenSet {
    TokenSet::all().without(&sealed_in(cluster, intervals))
}

/// The holders of a token, as the last member tells an operator.
pub fn holders(cluster: &mut Cluster, tokens: &TokenSet) -> Vec<(kula_types::NodeId, Cause)> {
    let about = Some((cluster.table, tokens.spans()[0].last));
    let holds = cluster.command(cluster.members.len() - 1, |reply| Event::GetHolds(GetHolds::new(about, reply)));
    holds.unwrap().held.iter().map(|held| (held.member, held.cause)).collect()
}

/// Keeps a member from doing some steps. Returns the ids of the table's rounds in which it is asked for them.
fn stall(cluster: &mut Cluster, member: usize, at: fn(Step) -> bool) -> Rc<RefCell<BTreeSet<u64>>> {
    let ids = Rc::new(RefCell::new(BTreeSet::new()));
    let (seen, table) = (ids.clone(), cluster.table);
    cluster.members[member].lie = Some(Box::new(move |verb, body| {
        let asked = decode::<TakeStep>(body).ok().filter(|asked| verb == TakeStep::CODE && at(asked.step))?;
        seen.borrow_mut().extend(asked.round.scope.of(table).map(|_| asked.round.id));
        encode(&Err::<Done, NotDone>(Blocker::Busy.into())).ok()
    }));
    ids
}

// Promise: R19
#[test]
fn tombstones_go_exactly_where_the_absent_leader_is_no_owner_and_the_rest_after_its_return() {
    let mut cluster = cluster(6, 3, Mode::Strict);
    let owners = |cluster: &Cluster, key: u32| {
        Vec::from_iter((0..6).filter(|member| owned(cluster, *member).contains(cluster.key(key).token)))
    };
    let epoch = table(&cluster).seal.epoch();
    let floor = Some(Key::of(at(2), kula_types::Dot::new(kula_types::Actor(1), epoch, 1).unwrap()));
    for key in 0..40 {
        cluster.write(&owners(&cluster, key), key, value(1));
        cluster.write(&owners(&cluster, key)[2..], key, Partition { floor, ..Partition::default() });
    }
    cluster.members[0].is_up = false;
    let held = held_for(&mut cluster, 5);
    assert!(held == owned(&cluster, 0) && !held.is_all());
    assert_eq!(holders(&mut cluster, &held), [(id(0), Blocker::Unreachable.into())]);
    assert_eq!(table(&cluster).seal.epoch(), epoch, "a held range keeps its epoch");
    let is_gone =
        |cluster: &Cluster, key| owners(cluster, key).iter().all(|it| cluster.read(*it, key).unwrap().is_empty());
    assert!((0..40).all(|key| is_gone(&cluster, key) != held.contains(cluster.key(key).token)));
    cluster.members[0].is_up = true;
    assert!(sealed_in(&mut cluster, 5).is_all() && table(&cluster).seals().as_uniform().is_some());
    assert!((0..40).all(|key| is_gone(&cluster, key)));
    assert_eq!(holders(&mut cluster, &held), []);
}

#[test]
fn a_member_that_is_stuck_in_any_step_holds_its_own_ranges_under_one_horizon() {
    let steps: [fn(Step) -> bool; 6] = [
        |_| true,
        |step| step == Step::DrainRequests,
        |step| step == Step::SettleVotes,
        |step| matches!(step, Step::Settle { .. }),
        |step| matches!(step, Step::Compare { .. }),
        |step| step == Step::Confirm,
    ];
    for (case, step) in steps.into_iter().enumerate() {
        let mut cluster = cluster(5, 2, Mode::Strict);
        let epoch = table(&cluster).seal.epoch();
        stall(&mut cluster, 2, step);
        let own = owned(&cluster, 2);
        assert_eq!([held_for(&mut cluster, 3), held_for(&mut cluster, 3)], [own.clone(), own.clone()], "case {case}");
        assert_eq!(table(&cluster).seal.epoch(), epoch + 1, "case {case}");
        assert_eq!(holders(&mut cluster, &own), [(id(2), Blocker::Busy.into())], "case {case}");
        cluster.members[2].lie = None;
        assert!(sealed_in(&mut cluster, 3).is_all(), "case {case}");
    }
}

#[test]
fn the_lowest_member_with_rounds_off_holds_its_own_ranges_also_in_a_sloppy_keyspace() {
    let mut cluster = cluster(5, 2, Mode::Sloppy);
    cluster.config.seal_every = None;
    cluster.restart(0, Incomplete::default());
    let held = held_for(&mut cluster, 3);
    assert_eq!(held, owned(&cluster, 0));
    assert_eq!(holders(&mut cluster, &held), [(id(0), Blocker::RoundsOff.into())]);
}

#[test]
fn an_incomplete_range_and_a_restore_hold_nothing_of_another_table() {
    let mut cluster = cluster(3, 1, Mode::Strict);
    let (other, lost) = (add_table(&mut cluster, "other"), TokenSet::from(owned(&cluster, 1).spans()[0]));
    cluster.restart(1, Incomplete::Tables([(cluster.table, lost.clone())].into()));
    assert_eq!(held_for(&mut cluster, 3), lost);
    assert_eq!(holders(&mut cluster, &lost), [(id(1), Blocker::Incomplete.into())]);
    cluster.is_restoring = true;
    assert!(held_for(&mut cluster, 3).is_all());
    assert!(cluster.schema.table(other).unwrap().seal.sealed > table(&cluster).highest_seal().opened);
}

pub fn begin_transfer(cluster: &mut Cluster, change: StagedChange) {
    change_ring(cluster, |ring| ring.with_staged(change).unwrap().begin_transfer(false).unwrap());
}

/// Takes each partition that has yet to move into its next phase.
fn advance_phases(cluster: &mut Cluster) {
    let phases = (0..).zip(cluster.ring.transfer.clone().unwrap().phases).filter(|(_, phase)| *phase != Phase::New);
    let steps = Vec::from_iter(phases.map(|(partition, from)| PhaseStep { partition, from, is_back: false }));
    change_ring(cluster, |ring| ring.with_steps(&steps).unwrap().unwrap());
}

fn move_all_partitions(cluster: &mut Cluster) {
    (0..2).for_each(|_| advance_phases(cluster));
}

#[test]
fn a_transfer_holds_the_ranges_that_have_yet_to_move() {
    let mut cluster = cluster(6, 2, Mode::Sloppy);
    let before = Vec::from_iter((0..6).map(|member| owned(&cluster, member)));
    begin_transfer(&mut cluster, StagedChange::Leave { node: id(3) });
    let held = held_for(&mut cluster, 3);
    assert!(holders(&mut cluster, &before[3]).contains(&(id(3), Cause::Moving)));
    move_all_partitions(&mut cluster);
    let moved = (0..6).fold(TokenSet::default(), |all, it| all.union(&before[it].without(&owned(&cluster, it))));
    assert!(held == moved && !held.is_all());
    assert!(sealed_in(&mut cluster, 3).is_all());
}

#[test]
fn a_missed_restore_leaves_incomplete_only_what_no_later_fetch_brings() {
    // The mark comes before the transfer, before the fetches, or while they may have begun.
    for moment in 0..3 {
        let mut cluster = cluster(4, 3, Mode::Strict);
        let before = owned(&cluster, 0);
        // Nobody answers, so the member heals nothing.
        (1..4).for_each(|member| cluster.members[member].is_up = false);
        cluster.crash(0);
        for step in 0..3 {
            match step {
                1 => begin_transfer(&mut cluster, StagedChange::Leave { node: id(3) }),
                2 => advance_phases(&mut cluster),
                _ => {}
            }
            if step == moment {
                cluster.members[0].machine.mark_incomplete(cluster.table);
            }
            cluster.run_for(crate::limits::TICK);
        }
        let (gained, incomplete) =
            (owned(&cluster, 0).without(&before), cluster.members[0].machine.incomplete_tokens(cluster.table));
        assert!(!gained.is_empty() && before.without(&incomplete).is_empty());
        assert_eq!(
            gained.intersection(&incomplete),
            if moment == 2 { gained } else { TokenSet::default() },
            "{moment}"
        );
    }
}

/// Whether a round that has compared everything must do so again after the event. Its horizon is sealed either way.
fn is_set_back(event: impl FnOnce(&mut Cluster)) -> bool {
    let (is_set_back, is_fenced_anew) = course_after(event);
    assert!(!is_fenced_anew);
    is_set_back
}

/// Whether a round that has compared everything does so again after the event, and whether under a later fence.
fn course_after(event: impl FnOnce(&mut Cluster)) -> (bool, bool) {
    let mut cluster = cluster(4, 4, Mode::Strict);
    let ids = stall(&mut cluster, 3, |step| step == Step::Confirm);
    cluster.run_for(2 * INTERVAL);
    let Seal { opened, sealed, .. } = table(&cluster).seal;
    assert!(sealed < opened && ids.borrow().len() == 1);
    event(&mut cluster);
    cluster.restart(0, Incomplete::default());
    cluster.run_for(3 * INTERVAL);
    let is_set_back = ids.borrow().len() > 1;
    let is_fenced_anew = table(&cluster).seal.fenced > opened;
    assert!(is_fenced_anew || table(&cluster).highest_seal().opened == opened);
    cluster.members[3].lie = None;
    assert!(sealed_in(&mut cluster, 3).is_all());
    (is_set_back, is_fenced_anew)
}

#[test]
fn restarts_another_leader_and_a_new_keyspace_set_no_comparison_back() {
    assert!(!is_set_back(|cluster| cluster.crash(2)));
    assert!(!is_set_back(|cluster| change_facts(cluster, |facts| {
        facts.keyspaces.insert("new".parse().unwrap(), KeyspaceSettings::default());
        facts.owned_since.clear();
    })));
}

// Promise: R25
#[test]
fn a_loss_sets_a_comparison_back_even_if_it_has_healed() {
    assert!(course_after(heals).0 && course_after(loses_unsynced_writes).0);
}

fn heals(cluster: &mut Cluster) {
    cluster.members[2].machine.mark_incomplete(cluster.table);
    cluster.run_for(INTERVAL);
}

fn loses_unsynced_writes(cluster: &mut Cluster) {
    cluster.sync = SyncMode::Periodic { ms: 10 };
    cluster.crash(2);
    cluster.sync = SyncMode::Group {};
}

#[test]
fn after_any_loss_a_later_fence_refuses_the_repairs_that_were_read_before() {
    let is_restored = |cluster: &mut Cluster| {
        cluster.restart(2, Incomplete::Everything);
        cluster.run_for(3 * INTERVAL);
    };
    for (case, loss) in [heals, loses_unsynced_writes, is_restored].into_iter().enumerate() {
        let and_a_restart = |cluster: &mut Cluster| {
            loss(cluster);
            cluster.crash(2);
        };
        assert_eq!([course_after(loss), course_after(and_a_restart)], [(true, true); 2], "case {case}");
    }
}

#[test]
fn a_loss_before_the_owner_has_settled_spends_the_horizon_only_in_its_own_ranges() {
    let mut cluster = cluster(5, 2, Mode::Strict);
    (1..5).for_each(|member| drop(stall(&mut cluster, member, |step| matches!(step, Step::Settle { .. }))));
    cluster.run_for(2 * INTERVAL);
    let Seal { fenced, sealed, .. } = table(&cluster).seal;
    assert!(sealed < fenced);
    loses_unsynced_writes(&mut cluster);
    cluster.members.iter_mut().for_each(|member| member.lie = None);
    let mut under_old_fence = TokenSet::default();
    for _ in 0..3 * INTERVAL.as_secs() {
        cluster.run_for(Duration::from_secs(1));
        under_old_fence = under_old_fence.union(&table(&cluster).seals().tokens_where(|seal| seal.sealed == fenced));
    }
    assert_eq!(under_old_fence, TokenSet::all().without(&owned(&cluster, 2)));
    assert!(table(&cluster).seal.sealed > fenced);
}

#[test]
fn a_member_gives_no_word_for_an_earlier_horizon() {
    let mut cluster = cluster(3, 3, Mode::Sloppy);
    let latest = table(&cluster).seal.opened.unwrap();
    for (horizon, is_given) in [(latest, true), (Horizon { epoch: latest.epoch - 1, ..latest }, false)] {
        let scope = Scope::new(vec![cluster.table], TokenSet::all());
        let body = encode(&AskWords { horizon, scope, known: Vec::new() }).unwrap();
        let (from, verb, deadline) = (id(1), AskWords::CODE, cluster.now.after(INTERVAL));
        let answer =
            cluster.command(2, |reply| Event::Inbound(Inbound { from, verb, body, deadline, trace: 0, reply }));
        assert_eq!(decode::<Result<Words, Blocker>>(&answer).unwrap().unwrap().holds.is_empty(), is_given);
    }
}

#[test]
fn at_the_end_of_a_transfer_a_round_also_needs_a_majority_of_the_members_that_stay() {
    let mut cluster = cluster(5, 1, Mode::Strict);
    begin_transfer(&mut cluster, StagedChange::Leave { node: id(2) });
    (3..5).for_each(|member| cluster.members[member].is_up = false);
    assert!(!sealed_in(&mut cluster, 3).is_empty());
    move_all_partitions(&mut cluster);
    assert!(sealed_in(&mut cluster, 3).is_empty());
    cluster.members[3].is_up = true;
    assert_eq!(held_for(&mut cluster, 3), owned(&cluster, 4));
}

#[test]
fn a_range_that_has_moved_away_and_back_unseen_is_compared_again() {
    assert!(is_set_back(|cluster| {
        begin_transfer(cluster, StagedChange::Leave { node: id(2) });
        move_all_partitions(cluster);
        change_ring(cluster, |ring| ring.with_abort().unwrap());
        move_all_partitions(cluster);
    }));
}

#[test]
fn an_absent_stranger_holds_a_sloppy_keyspace_until_it_is_removed() {
    let mut cluster = cluster(6, 3, Mode::Sloppy);
    let fenced = table(&cluster).seal.fenced;
    cluster.members[2].is_up = false;
    cluster.run_for(3 * INTERVAL);
    assert_eq!(table(&cluster).highest_seal().fenced, fenced);
    let foreign = TokenSet::all().without(&owned(&cluster, 2));
    assert_eq!(holders(&mut cluster, &foreign), [(id(2), Cause::NoWord)]);
    let held = cluster.members[0].machine.holds().unwrap().held;
    assert_eq!(Vec::from_iter(held.iter().map(|held| (held.member, held.millionths))), [(id(2), 1_000_000)]);
    begin_transfer(&mut cluster, StagedChange::Remove { node: id(2) });
    move_all_partitions(&mut cluster);
    assert!(sealed_in(&mut cluster, 3).is_all());
}

#[test]
fn a_word_outlasts_its_giver_its_leader_and_a_restart_of_all_others() {
    let mut cluster = cluster(6, 1, Mode::Sloppy);
    let sealed = table(&cluster).seal.sealed;
    cluster.members[1].is_up = false;
    cluster.run_for(2 * INTERVAL);
    cluster.members[0].is_up = false;
    (1..6).for_each(|member| cluster.crash(member));
    cluster.run_for(2 * INTERVAL);
    let held = table(&cluster).seals().tokens_where(|seal| seal.sealed == sealed);
    assert_eq!(held, owned(&cluster, 0).union(&owned(&cluster, 1)));
}

#[test]
fn words_are_collected_again_after_restarts_that_may_have_lost_writes() {
    let mut cluster = cluster(6, 1, Mode::Sloppy);
    cluster.members[1].is_up = false;
    cluster.run_for(2 * INTERVAL);
    let spent = table(&cluster).highest_seal().opened;
    (cluster.members[0].is_up, cluster.sync) = (false, SyncMode::Periodic { ms: 10 });
    (1..6).for_each(|member| cluster.crash(member));
    // A restarted member leads after one interval. Its first round learns of the losses, and the second opens those ranges.
    assert!(held_for(&mut cluster, 3).is_all());
    assert_eq!(table(&cluster).seals().tokens_where(|seal| seal.opened <= spent), owned(&cluster, 0));
    cluster.members[1].is_up = false;
    cluster.crash(0);
    cluster.run_for(2 * INTERVAL);
    let held = table(&cluster).seals().tokens_where(|seal| seal.sealed <= spent);
    assert_eq!(held, owned(&cluster, 0).union(&owned(&cluster, 1)));
}

#[test]
fn a_sloppy_keyspace_is_sealed_again_and_again_although_its_members_are_never_all_up() {
    let mut cluster = cluster(6, 3, Mode::Sloppy);
    for _ in 0..3 {
        let before = table(&cluster).seals();
        for member in 0..6 {
            cluster.members[member].is_up = false;
            cluster.run_for(2 * INTERVAL);
            cluster.crash(member);
        }
        assert_eq!(table(&cluster).seals().zip(&before, |now, then| now.sealed > then.sealed).values(), [true]);
    }
}

#[test]
fn each_range_whose_owners_stay_up_for_three_intervals_is_sealed_in_them() {
    for (seed, rf) in [(1, 3), (2, 1), (3, 2)] {
        let mut cluster = cluster(7, rf, Mode::Strict);
        cluster.round_trip = Duration::from_millis(900);
        let (mut history, mut down, mut checked) = (Vec::new(), [0, 0], 0);
        for tick in 0..200_usize {
            // The lowest members are down most often, so the leader changes in all steps.
            let [chance, slot, one, other, ..] =
                xxhash_rust::xxh3::xxh3_64_with_seed(&tick.to_le_bytes(), seed).to_le_bytes().map(usize::from);
            if chance % 8 == 0 {
                cluster.crash(std::mem::replace(&mut down[slot % 2], (one % 7).min(other % 7)));
            }
            down.iter().for_each(|member| cluster.members[*member].is_up = false);
            history.push((table(&cluster).seals(), owned(&cluster, down[0]).union(&owned(&cluster, down[1]))));
            cluster.run_for(INTERVAL / 8);
            let Some(window) = history.last_chunk::<24>() else { continue };
            let due = window.iter().fold(TokenSet::all(), |due, (_, held)| due.without(held));
            let stuck = table(&cluster).seals().zip(&window[0].0, |now, then| now.sealed == then.sealed);
            assert!(stuck.tokens_where(|it| *it).intersection(&due).is_empty(), "seed {seed}, tick {tick}");
            checked += usize::from(!due.is_empty());
        }
        assert!(checked > 50, "{checked}");
    }
}

#[test]
fn a_member_that_returns_takes_the_place_of_a_stuck_one_in_the_majority() {
    let mut cluster = cluster(3, 1, Mode::Strict);
    cluster.members[1].is_up = false;
    stall(&mut cluster, 2, |_| true);
    assert!(held_for(&mut cluster, 2).is_all());
    cluster.members[1].is_up = true;
    assert_eq!(held_for(&mut cluster, 3), owned(&cluster, 2));
}

#[test]
fn a_leader_that_cannot_store_its_schema_lets_the_next_member_lead() {
    for hangs in [false, true] {
        let mut cluster = cluster(3, 3, Mode::Strict);
        let mut hanging = Vec::new();
        cluster.members[0].broken_catalog = Some(Box::new(move |change| hanging.extend(hangs.then_some(change))));
        assert!(sealed_in(&mut cluster, 3).is_all() && sealed_in(&mut cluster, 3).is_all(), "{hangs}");
    }
}

#[test]
fn a_damaged_block_without_another_copy_holds_only_the_ranges_of_its_member_and_table() {
    let mut cluster = cluster(3, 1, Mode::Strict);
    let other = add_table(&mut cluster, "other");
    super::fill(&mut cluster, &[0], 500);
    super::healing::damage(&mut cluster, 0, 50);
    let error = (0..500).find_map(|key| cluster.read(0, key).err()).unwrap();
    cluster.members[0].shards[0].met(&error);
    assert_eq!(held_for(&mut cluster, 3), owned(&cluster, 0));
    assert_eq!(cluster.schema.table(other).unwrap().seal.sealed, table(&cluster).highest_seal().sealed);
}

#[test]
fn a_leader_that_returns_resumes_the_comparison_that_began_without_it() {
    let mut cluster = cluster(5, 1, Mode::Strict);
    cluster.members[0].is_up = false;
    let ids = stall(&mut cluster, 3, |step| matches!(step, Step::Compare { .. }));
    cluster.run_for(4 * INTERVAL);
    let before = ids.take();
    (0..2).for_each(|member| cluster.crash(member));
    cluster.run_for(3 * INTERVAL);
    assert!(before.len() == 1 && ids.take() == before);
}

fn is_blamed_for_a_loss(cluster: &Cluster, member: usize) -> bool {
    let note = Note::SealBlocked(Blocked { member: id(member), by: Blocker::MayHaveLostData });
    cluster.members.iter().any(|leader| leader.notes.contains(&note))
}

#[test]
fn a_slow_member_is_blamed_for_no_loss_by_the_next_leader_and_a_damaged_one_is() {
    let steps: [fn(Step) -> bool; 2] = [|step| matches!(step, Step::Settle { .. }), |step| step == Step::Confirm];
    for (step, has_loss) in [(steps[0], false), (steps[1], false), (steps[1], true)] {
        let mut cluster = cluster(4, 4, Mode::Strict);
        stall(&mut cluster, 3, step);
        cluster.run_for(2 * INTERVAL);
        if has_loss {
            cluster.members[3].machine.mark_incomplete(cluster.table);
            cluster.run_for(INTERVAL);
        }
        cluster.crash(0);
        cluster.members[3].lie = None;
        assert!(sealed_in(&mut cluster, 4).is_all());
        assert_eq!(is_blamed_for_a_loss(&cluster, 3), has_loss);
    }
}

#[test]
fn a_cause_that_has_ended_is_not_shown_until_the_next_round() {
    let mut cluster = cluster(3, 3, Mode::Strict);
    let epoch = |cluster: &Cluster| cluster.schema.resolve("kv", "default").unwrap().seal.epoch();
    let before = epoch(&cluster);
    cluster.is_restoring = true;
    while epoch(&cluster) == before {
        cluster.run_for(INTERVAL / 8);
    }
    assert_eq!(holders(&mut cluster, &TokenSet::all())[0].1, Cause::Restoring);
    cluster.is_restoring = false;
    cluster.run_for(INTERVAL / 2);
    assert_eq!((holders(&mut cluster, &TokenSet::all()), epoch(&cluster)), (Vec::new(), before + 1));
}

#[test]
fn half_of_the_members_seal_nothing() {
    let mut cluster = cluster(4, 1, Mode::Strict);
    (0..2).for_each(|member| cluster.members[member].is_up = false);
    assert!(held_for(&mut cluster, 3).is_all());
    let own = owned(&cluster, 3);
    assert_eq!(holders(&mut cluster, &own), [(id(3), Cause::NoMajority)]);
}

#[test]
fn an_epoch_that_a_dead_leader_was_promised_is_given_to_no_other() {
    let mut cluster = cluster(3, 3, Mode::Strict);
    let last = table(&cluster).seal.opened.unwrap();
    let (horizon, ring_version) = (Horizon { epoch: last.epoch + 1, ..last }, cluster.ring.version);
    let mut propose = |known_epoch| {
        let round = Round { id: 1, ring_version, horizon, scope: Scope::default() };
        let body = encode(&TakeStep { round, step: Step::Propose { proposer: 7, known_epoch } }).unwrap();
        let (from, verb, deadline) = (id(1), TakeStep::CODE, cluster.now.after(INTERVAL));
        let answer =
            cluster.command(2, |reply| Event::Inbound(Inbound { from, verb, body, deadline, trace: 0, reply }));
        decode::<Result<Done, NotDone>>(&answer).unwrap().map(drop)
    };
    assert_eq!([propose(last.epoch - 1), propose(last.epoch)], [Err(Blocker::OtherRound.into()), Ok(())]);
    cluster.sync = SyncMode::Periodic { ms: 10 };
    cluster.crash(2);
    for _ in 0..16 {
        cluster.run_for(INTERVAL / 8);
        assert_ne!(table(&cluster).seal.epoch(), horizon.epoch);
    }
    assert!(table(&cluster).seal.sealed > Some(horizon));
}

#[test]
fn a_healthy_round_sends_few_bytes() {
    for (tables, expected) in [(0, 6_226), (50, 124_326)] {
        let mut cluster = cluster(5, 3, Mode::Sloppy);
        (0..tables).for_each(|table| _ = add_table(&mut cluster, &format!("t{table}")));
        let (epoch, bytes) = (table(&cluster).seal.epoch(), cluster.sent_bytes());
        assert!(sealed_in(&mut cluster, 3).is_all());
        let sent = (cluster.sent_bytes() - bytes) / (table(&cluster).seal.epoch() - epoch) as usize;
        assert_eq!(sent, expected, "the messages of a round have changed");
    }
}

#[test]
fn each_mutant_fails_a_test() {
    let cases: [(Mutant, fn()); mutant::ALL.len()] = [
        (Mutant::LossKeepsHorizon, after_any_loss_a_later_fence_refuses_the_repairs_that_were_read_before),
        (Mutant::MovingRangeKept, a_transfer_holds_the_ranges_that_have_yet_to_move),
        (Mutant::ChangedOwnersKept, a_range_that_has_moved_away_and_back_unseen_is_compared_again),
        (Mutant::LossKeepsComparisons, a_loss_sets_a_comparison_back_even_if_it_has_healed),
        (Mutant::ResumedRoundJoined, a_loss_sets_a_comparison_back_even_if_it_has_healed),
        (Mutant::OpenRangeOpenedAgain, a_member_that_is_stuck_in_any_step_holds_its_own_ranges_under_one_horizon),
        (Mutant::WordsNotAwaited, an_absent_stranger_holds_a_sloppy_keyspace_until_it_is_removed),
        (Mutant::WordsNotShared, a_word_outlasts_its_giver_its_leader_and_a_restart_of_all_others),
        (Mutant::EpochPromisedTwice, an_epoch_that_a_dead_leader_was_promised_is_given_to_no_other),
        (Mutant::MinoritySuffices, half_of_the_members_seal_nothing),
    ];
    for (mutant, test) in cases {
        // The new horizon after a loss would make up for these two.
        match mutant {
            Mutant::LossKeepsComparisons | Mutant::ResumedRoundJoined => {
                plant(&[Mutant::LossKeepsHorizon]);
                test();
                plant(&[mutant, Mutant::LossKeepsHorizon]);
            }
            _ => plant(&[mutant]),
        }
        let outcome = std::panic::catch_unwind(test);
        plant(&[]);
        assert!(outcome.is_err(), "{mutant:?}");
    }
}
