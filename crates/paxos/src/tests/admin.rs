//! Transfers, seal rounds and catching up, in the steps that `streaming`, `repair` and the sweeper take.

use super::world::{World, id, index, sleep};
use crate::machine::sweep::{Goal, fellow_voters, sweep};
use futures::future::join_all;
use kula_lattice::{Join, Partition};
use kula_placement::{Phase, PhaseStep, Ring, StagedChange};
use kula_types::{Seal, TableRanges, Timestamp, TokenSet, TokenSpan};
use std::{rc::Rc, sync::Arc};

impl World {
    /// Each node learns the ring and the schema in its own time, and sweeps until it has succeeded.
    async fn sweep_at(&self, nodes: Vec<usize>, goal: Goal) {
        let at = async |node: usize| {
            loop {
                sleep(self.below(60)).await;
                self.learn(node);
                let host = self.nodes[node].process.borrow().as_ref().map(|process| process.host.clone());
                if let Some(host) = host
                    && host.run(sweep(host.clone(), goal.clone())).await == Some(true)
                {
                    return;
                }
            }
        };
        join_all(nodes.into_iter().map(at)).await;
    }

    fn publish(&self, ring: Ring) {
        self.ring.replace(Arc::new(ring));
    }

    fn step(&self, is_back: bool) {
        let phases = (0..).zip(self.ring().transfer.clone().unwrap().phases);
        let steps = Vec::from_iter(phases.map(|(partition, from)| PhaseStep { partition, from, is_back }));
        self.ring().with_steps(&steps).unwrap().into_iter().for_each(|ring| self.publish(ring));
    }

    /// Commits the changes and moves the data. With `goes_back` the partitions return to `Old` once.
    pub async fn transfer(&self, changes: Vec<StagedChange>, goes_back: bool) {
        changes.into_iter().for_each(|change| self.publish(self.ring().with_staged(change).unwrap()));
        self.publish(self.ring().begin_transfer(false).unwrap());
        let Some(begun) = self.ring().transfer.as_ref().map(|transfer| transfer.begun) else { return };
        for is_back in goes_back.then_some(true).into_iter().chain([false]) {
            self.step(false);
            if let Phase::Both { .. } = self.ring().phase(self.key.token) {
                self.hand_over().await;
            }
            self.step(is_back);
            sleep(self.below(60)).await;
        }
        self.publish(self.ring().with_end_of(begun).unwrap().unwrap());
    }

    async fn hand_over(&self) {
        let ring = self.ring();
        let list = ring.owners(ring.settings(&self.table().keyspace).unwrap(), self.key.token);
        // Some owners that the transfer can do without take no part in it.
        let (_, moving) = ring.partition_moves().find(|(at, _)| *at == ring.partition(self.key.token)).unwrap();
        let mut absent = Vec::new();
        for _ in 0..self.below(6) {
            absent.push(self.any(&list.owners));
            if !moving.awaited(&|node| !absent.contains(&node)).is_empty() {
                absent.pop();
            }
        }
        let takes_part = |node: &_| !ring.is_lost(*node) && !absent.contains(node);
        let alive = |nodes: &[_]| Vec::from_iter(nodes.iter().copied().filter(takes_part).map(index));
        self.sweep_at(alive(&list.owners), Goal::Move { ring: ring.clone(), after: 0 }).await;
        let sets = list.sets.unwrap();
        let stays = |node: &usize| sets.before.contains(&id(*node)) && sets.after.len() >= sets.before.len();
        for receiver in alive(&sets.after).into_iter().filter(|node| !stays(node)) {
            alive(&sets.before).into_iter().for_each(|source| self.nodes[receiver].copy(&self.nodes[source]));
        }
    }

    /// Publishes a phase for the key's token, or for all others.
    fn advance(&self, seal: Seal, has_key: bool) -> Vec<TableRanges> {
        let own = TokenSet::from(TokenSpan { first: self.key.token, last: self.key.token });
        let tokens = if has_key { own } else { TokenSet::all().without(&own) };
        let scope = vec![TableRanges { tables: vec![self.table().id], tokens }];
        let delta = self.schema.borrow().advance_ranges(&scope, seal, None, Timestamp::MIN);
        Arc::make_mut(&mut self.schema.borrow_mut()).join(delta);
        scope
    }

    /// Opens a round for the key's token, or one in which it is held.
    pub fn open(&self, has_key: bool) -> Goal {
        let opened = self.table().highest_seal().next_horizon(Timestamp::MIN);
        Goal::Seal { horizon: opened.unwrap(), scope: self.advance(Seal { opened, ..Seal::default() }, has_key) }
    }

    /// A round up to its fence.
    pub async fn fence(&self) {
        self.fence_range(true).await;
    }

    /// Only the key's owners take part, so other members go on proposing in their old epoch.
    pub async fn fence_range(&self, has_key: bool) {
        let (goal, ring) = (self.open(has_key), self.ring());
        let owners = ring.owners(ring.settings(&self.table().keyspace).unwrap(), self.key.token).owners;
        let owners = Vec::from_iter(owners.into_iter().map(index));
        self.sweep_at(owners.clone(), goal).await;
        self.advance(Seal { fenced: self.table().highest_seal().opened, ..Seal::default() }, has_key);
        for owner in owners {
            sleep(self.below(30)).await;
            self.learn(owner);
        }
    }

    /// Restarts a node with the votes that it had earlier.
    pub fn restore_votes(self: &Rc<Self>, node: usize, votes: Partition) {
        self.crash(node);
        self.nodes[node].votes.replace(votes);
        self.nodes[node].has_lost_votes.set(true);
        self.start(node);
    }

    pub async fn catch_up(&self, node: usize) {
        self.publish(Ring::new(self.ring().facts().next()).unwrap());
        self.learn(node);
        let others = fellow_voters(&self.ring(), id(node)).into_iter().map(index).collect();
        self.sweep_at(others, Goal::CatchUp { member: id(node), ring_version: self.ring().version }).await;
        self.nodes[node].has_lost_votes.set(false);
    }
}

#[test]
fn a_data_centre_whose_voters_stay_needs_no_majority_for_a_move_elsewhere() {
    super::world::simulate(1, &["a", "a", "a", "b"], 3, async |world| {
        world.history.is_local.set(true);
        world.send(0, super::history::Request::Append, 1_000).await.unwrap();
        [1, 2].into_iter().for_each(|node| world.crash(node));
        let planned = world.ring().with_staged(StagedChange::Join { node: super::world::member(4, "b") });
        world.publish(planned.unwrap().begin_transfer(false).unwrap());
        world.step(false);
        world.learn(0);
        let host = world.nodes[0].process.borrow().as_ref().unwrap().host.clone();
        assert_eq!(host.run(sweep(host.clone(), Goal::Move { ring: world.ring(), after: 0 })).await, Some(true));
    });
}

#[test]
fn a_dead_data_centre_holds_up_a_join_into_the_other_only_if_it_has_voted() {
    for is_local in [true, false] {
        super::world::simulate(1, &["a", "a", "b", "b"], 3, async |world| {
            world.history.is_local.set(is_local);
            world.send(0, super::history::Request::Append, 1_000).await.unwrap();
            [2, 3].into_iter().for_each(|node| world.crash(node));
            let planned = world.ring().with_staged(StagedChange::Join { node: super::world::member(4, "a") });
            world.publish(planned.unwrap().begin_transfer(false).unwrap());
            world.step(false);
            [0, 1, 4].into_iter().for_each(|node| world.learn(node));
            let host = world.nodes[0].process.borrow().as_ref().unwrap().host.clone();
            let goal = Goal::Move { ring: world.ring(), after: 0 };
            assert_eq!(host.run(sweep(host.clone(), goal)).await, Some(is_local));
            sleep(50).await;
            assert_eq!(world.nodes[4].votes.borrow().is_empty(), !is_local);
        });
    }
}

#[test]
fn a_node_that_lost_votes_catches_up_while_the_strangers_to_its_ranges_are_down() {
    super::world::simulate(1, &["a"; 10], 2, async |world| {
        let ring = world.ring();
        let owners = ring.owners(ring.settings(&world.table().keyspace).unwrap(), world.key.token).owners;
        let (node, fellows) = (index(owners[0]), fellow_voters(&ring, owners[0]));
        assert!(fellows.contains(&owners[1]) && fellows.len() < 9, "{fellows:?}");
        world.send(node, super::history::Request::Append, 1_000).await.unwrap();
        (0..10).filter(|other| !fellows.contains(&id(*other))).for_each(|other| world.crash(other));
        world.restore_votes(node, Partition::default());
        world.catch_up(node).await;
        assert!(!world.nodes[node].votes.borrow().is_empty());
    });
}

#[test]
fn a_sweep_serves_a_scope_that_has_shrunk_and_no_other() {
    let scope = |first, last| {
        let tokens = TokenSpan { first: kula_types::Token(first), last: kula_types::Token(last) }.into();
        vec![TableRanges { tables: vec![kula_types::TableId([1; 16])], tokens }]
    };
    let goal = |epoch, scope| Goal::Seal { horizon: kula_types::Horizon { epoch, date: Timestamp::MIN }, scope };
    let asked = [goal(1, scope(0, 5)), goal(1, scope(5, 10)), goal(2, scope(0, 5))];
    assert_eq!(asked.map(|asked| goal(1, scope(0, 9)).covers(&asked)), [true, false, false]);
    assert_eq!([4, 6].map(|first| goal(1, scope(0, 5)).part_of(scope(first, 9))), [scope(4, 5), Vec::new()]);
}
