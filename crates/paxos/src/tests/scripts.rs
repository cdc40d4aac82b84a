//! Schedules under which other stores have failed, and the costs that the docs state. The oracle checks each history too.

use super::{
    history::{
        Request::{self, Append, AppendAt, Read},
        log,
    },
    world::{World, id, member, simulate, sleep},
};
use crate::{
    Decided, limits,
    machine::{rules, sweep::unswept},
};
use futures::future::{join, join_all};
use kula_coordinator::{Applied, CoordinatorError};
use kula_placement::StagedChange;
use kula_wire::verbs::paxos::{Ballot, Proposal, Refusal, Register, Vote};
use std::{rc::Rc, time::Duration};

macro_rules! scripts {
    ($($name:ident: $datacentres:expr, $rf:expr;)+) => {
        pub fn all() {
            $(simulate(0, &$datacentres, $rf, $name);)+
        }

        mod each {
            $(#[test]
            fn $name() {
                super::simulate(0, &$datacentres, $rf, super::$name);
            })+
        }
    };
}

scripts! {
    cassandra_12126_an_answer_ends_a_write_that_it_did_not_see: ["a"; 3], 3;
    scylladb_5251_a_move_keeps_the_latest_decision: ["a"; 3], 3;
    scylladb_6139_a_late_accept_loses_to_another_quorum: ["a"; 3], 3;
    scylladb_6149_state_goes_only_after_it_is_settled: ["a"; 3], 3;
    scylladb_6154_a_ballot_from_before_the_fence_is_refused: ["a"; 3], 3;
    scylladb_7243_former_owners_decide_nothing: ["a"; 3], 3;
    scylladb_24630_a_commit_reaches_a_quorum_before_the_next_decision: ["a"; 5], 5;
    a_node_that_lost_votes_counts_only_after_catching_up: ["a"; 3], 3;
    an_applied_write_is_synced_in_periodic_mode: ["a"; 3], 3;
    a_row_that_one_read_has_seen_is_seen_by_the_next: ["a"; 3], 3;
    a_clock_a_year_ahead_costs_one_round_trip: ["a"; 3], 3;
    a_data_centre_decides_while_it_is_cut_off: ["a", "a", "a", "b", "b", "b"], 3;
    full_disks_lose_nothing: ["a"; 3], 3;
    full_disks_hold_up_no_move_or_seal: ["a"; 3], 3;
    a_new_partition_takes_nothing_of_the_reserve: ["a"; 3], 3;
    a_held_range_keeps_its_votes_while_others_are_fenced: ["a"; 3], 3;
    a_vote_that_cannot_be_decided_holds_only_its_own_range: ["a"; 3], 3;
}

impl World {
    /// Lets each step reach only these nodes. Repairs go where prepares do.
    fn reach(&self, prepare: &'static [usize], accept: &'static [usize], commit: &'static [usize]) {
        self.route(move |_, to, step| match step {
            "prepare" | "repair" => prepare.contains(&to).then_some(1),
            "accept" => accept.contains(&to).then_some(1),
            "commit" | "hint" => commit.contains(&to).then_some(1),
            _ => Some(1),
        });
    }

    /// The log before a request that only these nodes serve.
    async fn via(&self, nodes: &'static [usize], request: Request) -> Vec<usize> {
        self.reach(nodes, nodes, nodes);
        let decided = self.send(nodes[0], request, 5_000).await.unwrap();
        sleep(50).await;
        log(&decided.before.partition)
    }

    async fn times_out(&self, node: usize) {
        assert_eq!(self.send(node, Append, 100).await.unwrap_err().applied(), Applied::Unknown);
        sleep(500).await;
    }

    /// Leaves node 2 with a vote for write 1, which write 2 has beaten at nodes 0 and 1.
    async fn with_a_beaten_vote(&self) {
        self.reach(&[1, 2], &[2], &[]);
        self.times_out(2).await;
        assert!(self.via(&[0, 1], Append).await.is_empty());
    }

    async fn exchange(&self, old: usize, new: usize) {
        self.transfer(
            vec![StagedChange::Join { node: member(new, "a") }, StagedChange::Leave { node: id(old) }],
            false,
        )
        .await;
        [old].into_iter().chain(self.members()).for_each(|node| self.learn(node));
    }
}

fn phases(decided: Result<Decided, CoordinatorError>) -> Vec<&'static str> {
    decided.unwrap().report.phases.iter().map(|phase| phase.name).collect()
}

async fn cassandra_12126_an_answer_ends_a_write_that_it_did_not_see(world: &Rc<World>) {
    for request in [Read, AppendAt(1)] {
        world.reach(&[0, 1], &[0], &[]);
        world.times_out(0).await;
        assert!(world.via(&[1, 2], request).await.is_empty());
        assert!(world.via(&[0, 1], Read).await.is_empty());
    }
}

async fn a_held_range_keeps_its_votes_while_others_are_fenced(world: &Rc<World>) {
    world.reach(&[0, 1], &[0, 1], &[0]);
    world.times_out(0).await;
    world.fence_range(false).await;
    assert_eq!(world.via(&[1, 2], Read).await, [1]);
}

async fn a_vote_that_cannot_be_decided_holds_only_its_own_range(world: &Rc<World>) {
    world.with_a_beaten_vote().await;
    world.reach(&[2], &[2], &[2]);
    let host = world.nodes[2].process.borrow().as_ref().unwrap().host.clone();
    for has_key in [true, false] {
        let goal = world.open(has_key);
        world.learn(2);
        let left = host.run(unswept(host.clone(), goal)).await.unwrap();
        assert_eq!(left.len(), usize::from(has_key));
        assert!(left.iter().all(|left| left.tokens.contains(world.key.token)));
    }
}

async fn scylladb_5251_a_move_keeps_the_latest_decision(world: &Rc<World>) {
    world.with_a_beaten_vote().await;
    join(world.exchange(0, 3), async {
        sleep(2_000).await;
        world.heal();
    })
    .await;
    assert_eq!(world.via(&[2, 3], Read).await, [2]);
}

async fn scylladb_6139_a_late_accept_loses_to_another_quorum(world: &Rc<World>) {
    world.route(|from, to, step| match (from, to, step) {
        (_, 2, "prepare") | (0, 1, "accept") | (1, 0, "accept") => None,
        (_, _, "accept") => Some(1_000),
        _ => Some(1),
    });
    let second = async {
        sleep(400).await;
        join(world.send(1, AppendAt(0), 9_000), async {
            sleep(100).await;
            world.heal();
        })
        .await
        .0
    };
    let (first, second) = join(world.send(0, AppendAt(0), 9_000), second).await;
    assert_ne!(first.unwrap().applied.is_some(), second.unwrap().applied.is_some());

    let vote = |number| Vote { ballot: Ballot { number, ..Ballot::default() }, proposal: Proposal::default() };
    let mut unprepared = Register::default();
    rules::add(&mut unprepared, rules::accept(&Register::default(), vote(2)).unwrap());
    assert_eq!(rules::accept(&unprepared, vote(1)), Err(Refusal::Outbid(vote(2).ballot)));
}

async fn scylladb_6149_state_goes_only_after_it_is_settled(world: &Rc<World>) {
    world.reach(&[1, 2], &[2], &[]);
    world.times_out(2).await;
    world.reach(&[0, 1], &[0, 1], &[0]);
    world.times_out(0).await;
    world.heal();
    world.fence().await;
    world.fence().await;
    assert_eq!(world.via(&[1, 2], Read).await, [2]);
}

async fn scylladb_6154_a_ballot_from_before_the_fence_is_refused(world: &Rc<World>) {
    world.route(|from, _, step| Some(if (from, step) == (0, "accept") { 3_000 } else { 1 }));
    let second = async {
        sleep(400).await;
        world.via(&[1, 0, 2], AppendAt(0)).await;
        world.fence().await;
    };
    let (first, ()) = join(world.send(0, AppendAt(0), 9_000), second).await;
    assert!(!first.is_ok_and(|decided| decided.applied.is_some()));
    assert_eq!(world.via(&[0, 1], Read).await, [2]);
}

async fn scylladb_7243_former_owners_decide_nothing(world: &Rc<World>) {
    world.exchange(0, 3).await;
    world.exchange(1, 4).await;
    world.via(&[3, 4], Append).await;
    world.route(|_, to, _| (to != 2).then_some(1));
    // Node 5 still has the first ring.
    assert_eq!(log(&world.send(5, Read, 5_000).await.unwrap().before.partition), [1]);
}

async fn scylladb_24630_a_commit_reaches_a_quorum_before_the_next_decision(world: &Rc<World>) {
    world.reach(&[0, 1, 2], &[0, 1, 2], &[0]);
    world.times_out(0).await;
    assert_eq!(world.via(&[0, 1, 2], Append).await, [1]);
    assert_eq!(world.via(&[2, 3, 4], Read).await, [1, 2]);
}

async fn a_node_that_lost_votes_counts_only_after_catching_up(world: &Rc<World>) {
    world.with_a_beaten_vote().await;
    world.restore_votes(0, Default::default());
    world.crash(1);
    world.heal();
    assert!(matches!(world.send(0, Read, 1_000).await, Err(CoordinatorError::Unavailable { need: 2, alive: 1, .. })));
    world.start(1);
    world.catch_up(0).await;
    assert_eq!(world.via(&[0, 2], Read).await, [2]);
}

async fn an_applied_write_is_synced_in_periodic_mode(world: &Rc<World>) {
    world.is_periodic.set(true);
    for length in 1..20 {
        world.send(0, Append, 1_000).await.unwrap();
        assert!(world.nodes.iter().filter(|node| log(&node.synced.borrow()).len() == length).count() >= 2);
    }
}

async fn a_row_that_one_read_has_seen_is_seen_by_the_next(world: &Rc<World>) {
    world.via(&[0, 1, 2], Append).await;
    // The rows are now as after an ordinary write that has reached one replica.
    world.nodes[1..].iter().for_each(|node| drop(node.data.take()));
    assert_eq!(world.via(&[0, 1], Read).await, [1]);
    assert_eq!(world.via(&[1, 2], Read).await, [1]);
}

async fn a_clock_a_year_ahead_costs_one_round_trip(world: &Rc<World>) {
    world.nodes[0].clock_ahead.set(Duration::from_secs(365 * 86_400));
    world.via(&[0, 1, 2], Append).await;
    assert_eq!(phases(world.send(1, Append, 100).await), ["prepare", "prepare", "accept", "commit"]);
    assert_eq!(world.via(&[2, 1], Read).await, [1, 2]);
}

async fn a_data_centre_decides_while_it_is_cut_off(world: &Rc<World>) {
    (2..6).for_each(|node| world.crash(node));
    assert!(matches!(world.send(0, Append, 100).await, Err(CoordinatorError::Unavailable { need: 4, alive: 2, .. })));
    world.history.is_local.set(true);
    world.via(&[0, 1], Append).await;
    assert_eq!(world.via(&[1, 0], Read).await, [2]);
}

async fn full_disks_lose_nothing(world: &Rc<World>) {
    for millis in 0..20 {
        let fill = async {
            sleep(millis).await;
            world.nodes[1..].iter().for_each(|node| node.is_full.set(true));
        };
        let (outcome, ()) = join(world.send(0, Append, 1_000), fill).await;
        assert!(matches!(outcome, Ok(_) | Err(CoordinatorError::DiskFull { .. })), "{outcome:?}");
        sleep(50).await;
        world.nodes.iter().for_each(|node| node.is_full.set(false));
        world.via(&[1, 2, 0], Read).await;
    }
}

async fn full_disks_hold_up_no_move_or_seal(world: &Rc<World>) {
    world.via(&[0, 1, 2], Append).await;
    world.nodes[..3].iter().for_each(|node| node.is_scarce.set(true));
    world.heal();
    world.exchange(0, 3).await;
    assert!(matches!(world.send(3, Append, 1_000).await, Err(CoordinatorError::DiskFull { .. })));
    world.fence().await;
    assert_eq!(world.via(&[3, 1], Read).await[0], 1);
}

async fn a_new_partition_takes_nothing_of_the_reserve(world: &Rc<World>) {
    world.nodes.iter().for_each(|node| node.is_scarce.set(true));
    let refused = world.send(0, Append, 1_000).await;
    assert!(matches!(refused, Err(CoordinatorError::DiskFull { applied: Applied::No })), "{refused:?}");
    sleep(50).await;
    assert!(world.nodes.iter().all(|node| node.votes.borrow().is_empty()));
    assert!(world.via(&[0, 1], Read).await.is_empty());
}

#[test]
fn a_write_takes_three_round_trips_an_unmet_condition_two_and_a_read_one() {
    simulate(0, &["a"; 3], 3, async |world| {
        let costs = [
            (Append, &["prepare", "accept", "commit"][..]),
            (Read, &["peek"]),
            (AppendAt(0), &["prepare", "accept"]),
            (Read, &["peek"]),
        ];
        for (turn, (request, expected)) in costs.into_iter().cycle().take(24).enumerate() {
            assert_eq!(phases(world.send(turn % 3, request, 1_000).await), expected, "{turn}");
        }
    });
}

#[test]
fn many_clients_of_one_row_all_get_a_definite_answer() {
    simulate(0, &["a"; 3], 3, async |world| {
        let client = async |number: usize| {
            for _ in 0..4 {
                world.send(number % 3, Append, 200).await.unwrap();
            }
        };
        join_all((0..64).map(client)).await;
        assert_eq!(world.via(&[0, 1], Read).await.len(), 256);
    });
}

#[test]
fn requests_past_the_bound_of_a_partition_are_refused() {
    simulate(0, &["a"; 3], 3, async |world| {
        let outcomes = join_all((0..limits::WAITING_MAX + 500).map(|_| world.send(0, AppendAt(0), 5_000))).await;
        assert_eq!(outcomes.iter().flatten().filter(|decided| decided.applied.is_some()).count(), 1);
        let errors = Vec::from_iter(outcomes.into_iter().filter_map(Result::err));
        assert!(
            !errors.is_empty()
                && errors.iter().all(|it| matches!(it, CoordinatorError::Overloaded { applied: Applied::No, .. }))
        );
    });
}

#[test]
fn a_timeout_names_the_voters_that_answered() {
    simulate(0, &["a"; 3], 3, async |world| {
        world.route(|_, to, _| Some(if to == 0 { 1 } else { 5_000 }));
        let error = world.send(0, Append, 100).await.unwrap_err();
        assert!(
            matches!(&error, CoordinatorError::Timeout { acked: 1, replicas, .. } if replicas.len() == 3),
            "{error:?}"
        );
    });
}
