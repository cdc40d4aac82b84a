//! Transfers in racks and two data centres, while nodes stay down over several of them and return with their old rings.

use super::{Model, Write, settings};
use crate::fixture::{node, ring_of};
use kula_clock::Random;
use kula_placement::{Replication, Ring, RingNode, StagedChange};
use kula_types::{NodeId, Token};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const PLANS: u128 = 6;
/// The scopes of `QUORUM`, and of `LOCAL_QUORUM` in each data centre.
const SCOPES: [Option<&str>; 3] = [None, Some("dc1"), Some("dc2")];

/// A rule that a run can leave out, by telling the machines that an absent node has done its part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// The owners that know the phase meet every quorum of the old ones.
    Fence,
    /// An owner that goes is copied itself, and not a quorum in its place.
    CopyPredecessor,
    /// With fewer copies, a majority of the remaining owners has the data.
    MajorityFetches,
}

fn placed(number: u128, is_far: bool) -> RingNode {
    RingNode { dc: if is_far { "dc2" } else { "dc1" }.into(), ..node(number) }
}

fn replicate(copies: &str) -> StagedChange {
    StagedChange::Replicate { keyspace: "kv".parse().unwrap(), replication: Replication::parse(copies).unwrap() }
}

/// A cluster with `near` and `far` members in its two data centres, and two spare nodes for each plan.
fn cluster([near, far]: [u128; 2], rf: u32) -> Model {
    let ring = ring_of((1..=near + far).map(|number| placed(number, number > near)).collect(), 16, rf);
    Model::with_nodes(ring, near + far + 2 * PLANS)
}

/// The sets of owners in each of which a request needs its level.
fn sets(ring: &Ring, token: Token, scope: Option<&str>) -> Vec<BTreeSet<NodeId>> {
    let list = ring.owners(settings(ring), token);
    let sets = list.sets.map_or_else(|| vec![list.owners], |sets| vec![sets.before, sets.after]);
    let is_within = |id: &NodeId| scope.is_none_or(|dc| ring.node(*id).unwrap().dc == dc);
    sets.into_iter().map(|set| set.into_iter().filter(is_within).collect()).collect()
}

fn is_quorum(sets: &[BTreeSet<NodeId>], is_among: impl Fn(&NodeId) -> bool) -> bool {
    sets.iter().all(|set| 2 * set.iter().filter(|id| is_among(id)).count() > set.len())
}

impl Model {
    /// The promises that are broken now. Absent nodes count, because all of them may return at once.
    fn violations(&self) -> BTreeSet<&'static str> {
        let known = self.nodes.values().map(|node| node.intake.ring()).chain([&self.ring]);
        let rings: BTreeMap<u64, &Arc<Ring>> = known.map(|ring| (ring.version, ring)).collect();
        let mut found = BTreeSet::new();
        for (index, &Write { token, ring: ref planned, ref acked_by }) in self.writes.iter().enumerate() {
            let holds = |id: &NodeId| self.nodes[id].data.contains(&index);
            let is_at_one = sets(planned, token, None).iter().all(|set| !set.is_disjoint(acked_by));
            let was_on_lost_disk = self.nodes.iter().any(|(id, node)| node.is_lost && holds(id));
            if is_at_one && !was_on_lost_disk && !sets(&self.ring, token, None)[0].iter().any(holds) {
                found.insert("no owner has a write at ONE");
            }
            for scope in SCOPES {
                let now = sets(&self.ring, token, scope);
                let is_acknowledged = is_quorum(&sets(planned, token, scope), |id| acked_by.contains(id));
                if is_acknowledged && !is_quorum(&now[..1], holds) {
                    found.insert("a quorum write is on no quorum");
                }
                for ring in rings.values() {
                    let (then, serves) = (sets(ring, token, scope), |id: &NodeId| self.nodes[id].serves(ring, token));
                    if is_quorum(&then, serves) && !then.iter().any(|set| now.contains(set)) {
                        found.insert("former owners serve a quorum");
                    }
                    if is_acknowledged && is_quorum(&then, |id| serves(id) && !holds(id)) {
                        found.insert("a read misses a quorum write");
                    }
                }
            }
        }
        found
    }

    fn absent(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|(_, node)| !node.is_up && !node.is_lost).map(|(id, _)| *id).collect()
    }

    fn any_member(&self, random: &mut Random) -> RingNode {
        self.ring.nodes[random.below(self.ring.nodes.len())].clone()
    }

    /// Takes a node, a rack or a data centre down, or lets all absent nodes return.
    fn change_outage(&mut self, random: &mut Random) {
        let (one, kind) = (self.any_member(random), random.below(8));
        if kind == 0 {
            return self.absent().into_iter().for_each(|id| self.node(id).is_up = true);
        }
        let is_hit =
            |it: &&RingNode| it.id == one.id || it.dc == one.dc && (kind == 1 || kind < 4 && it.rack == one.rack);
        Arc::clone(&self.ring).nodes.iter().filter(is_hit).for_each(|it| self.crash(it.id));
    }

    /// Commits a plan that leaves each data centre a copy of every key.
    fn plan_beside_outage(&mut self, spare: u128, random: &mut Random) {
        let member = self.any_member(random);
        let new = RingNode { dc: member.dc.clone(), rack: member.rack.clone(), ..node(spare) };
        let has_peer = self.ring.final_owners_in(&member.dc) > 1;
        let may_be_lost = has_peer && settings(&self.ring).rf_in(&member.dc) > 1;
        let change = match random.below(9) {
            0..3 if may_be_lost => StagedChange::Replace { old: member.id, new },
            3 if may_be_lost => StagedChange::Remove { node: member.id },
            4 if has_peer => StagedChange::Leave { node: member.id },
            5 | 6 => replicate(&format!("dc1={},dc2={}", 1 + random.below(5), 1 + random.below(3))),
            _ => StagedChange::Join { node: new },
        };
        if self.commit([change]) && self.ring.is_lost(member.id) {
            self.lose(member.id);
        }
    }

    /// Sometimes replaces a node that the transfer waits for, if its data centre has other copies of all its keys.
    fn replace_awaited(&mut self, spare: u128, random: &mut Random) {
        let ring = Arc::clone(&self.ring);
        let Some(old) = ring.awaited(&|id| self.nodes[&id].is_up).nodes.first().and_then(|id| ring.node(*id)) else {
            return;
        };
        let has_copies = ring.fewest_copies(settings(&ring), Some(&old.dc)) > Some(1)
            && !ring.nodes.iter().any(|it| it.dc == old.dc && ring.is_lost(it.id));
        let new = RingNode { dc: old.dc.clone(), rack: old.rack.clone(), ..node(spare) };
        if has_copies && random.percent(40) && self.commit([StagedChange::Replace { old: old.id, new }]) {
            self.lose(old.id);
        }
    }

    /// Random steps, in which absent nodes serve writes among themselves, as behind a cut in the network.
    fn wander(&mut self, random: &mut Random) {
        for _ in 0..400 {
            let at = self.any_member(random).id;
            match random.below(100) {
                0..2 => {
                    let (ring, token) = (Arc::clone(self.nodes[&at].intake.ring()), Token(random.next().cast_signed()));
                    self.write(Arc::clone(&ring), token);
                    for id in ring.owners(settings(&ring), token).owners {
                        if !self.nodes[&id].is_up && self.nodes[&id].serves(&ring, token) && random.percent(70) {
                            let write = self.writes.len() - 1;
                            self.node(id).data.insert(write);
                            self.writes[write].acked_by.insert(id);
                        }
                    }
                }
                2..55 if !self.under_way.is_empty() => {
                    let message = self.under_way.swap_remove(random.below(self.under_way.len()));
                    self.deliver(message, random.percent(25));
                }
                _ if !self.nodes[&at].is_up => {}
                2..70 => self.learn(at),
                70..85 => self.tell(at),
                _ => self.conduct(at),
            }
        }
    }
}

#[test]
fn transfers_end_beside_absent_nodes_unless_the_plan_names_them_and_keep_every_write() {
    let seeds = std::env::var("KULA_MODEL_SEEDS").map_or(20, |seeds| seeds.parse().unwrap());
    let (mut ended, mut waited) = (0, 0);
    for seed in 0..seeds {
        let mut random = Random::new(seed);
        let layout = [[6, 0], [7, 0], [4, 3], [3, 3], [5, 1]][random.below(5)];
        let mut model = cluster(layout, [3, 3, 3, 2, 5][random.below(5)]);
        for plan in 1..=PLANS {
            let check = |model: &Model| assert_eq!(model.violations(), [].into(), "seed {seed}, plan {plan}");
            let fails_midway = random.percent(40);
            if !fails_midway {
                model.change_outage(&mut random);
            }
            model.plan_beside_outage(layout[0] + layout[1] + plan, &mut random);
            model.wander(&mut random);
            if fails_midway {
                model.change_outage(&mut random);
            }
            if model.ring.transfer.as_ref().is_some_and(|it| it.lost.is_empty()) && random.percent(20) {
                model.round();
                model.abort();
            }
            (0..3).for_each(|_| model.round());
            check(&model);
            model.replace_awaited(layout[0] + layout[1] + PLANS + plan, &mut random);
            // One return may free others from being awaited.
            while let Some(id) = model.ring.awaited(&|id| model.nodes[&id].is_up).nodes.pop_first() {
                model.node(id).is_up = true;
                waited += 1;
            }
            model.wander(&mut random);
            check(&model);
            let has_conductor = model.ring.voters().iter().any(|id| model.nodes[id].is_up);
            if !has_conductor {
                model.node(model.ring.voters()[0]).is_up = true;
            }
            assert!(model.settle(), "seed {seed}, plan {plan}: the transfer does not end");
            check(&model);
            ended += u64::from(!model.absent().is_empty());
        }
    }
    println!("{ended} plans ended beside absent nodes; {waited} nodes were awaited");
    assert!(ended > 2 * seeds && waited > seeds, "too little happened to mean anything");
}

#[test]
fn each_wait_is_needed() {
    let join = |number| StagedChange::Join { node: node(number) };
    let stories: [(_, _, &[u128], &[u128], _); 3] = [
        (Rule::Fence, join(7), &[1, 2], &[2, 3], "former owners serve a quorum"),
        (Rule::CopyPredecessor, join(9), &[3], &[3], "no owner has a write at ONE"),
        (Rule::MajorityFetches, replicate("dc1=3"), &[1, 4, 5, 6], &[2, 3], "a quorum write is on no quorum"),
    ];
    for (rule, change, holders, absent, violation) in stories {
        for without in [None, Some(rule)] {
            let mut model = Model { without, ..cluster([3, 3], 3) };
            model.write_all(|id| holders.contains(&id.0.as_u128()));
            absent.iter().for_each(|number| model.crash(node(*number).id));
            assert!(model.commit([change.clone()]));
            (0..6).for_each(|_| model.advance());
            assert_eq!(model.ring.transfer.is_none(), without.is_some(), "{rule:?}");
            assert_eq!(model.violations().contains(violation), without.is_some(), "{rule:?}");
        }
    }
}

#[test]
fn a_dead_rack_is_replaced_node_by_node_and_then_the_next() {
    let mut model = cluster([6, 0], 3);
    (0..3).for_each(|rack| assert_eq!(model.write_all(|id| id.0.as_u128() % 3 != rack), 16));
    for rack in [[3, 6], [1, 4], [2, 5]] {
        rack.into_iter().for_each(|number| model.lose(node(number).id));
        for number in rack {
            assert!(model.commit([StagedChange::Replace { old: node(number).id, new: node(number + 6) }]));
            assert!(model.settle());
            assert_eq!(model.violations(), [].into());
        }
    }
}

#[test]
fn a_source_that_goes_down_is_left_for_another() {
    for source in 4..=6 {
        let mut model = cluster([3, 3], 3);
        model.lose(node(1).id);
        assert!(model.commit([StagedChange::Replace { old: node(1).id, new: node(7) }]));
        model.round();
        model.crash(node(source).id);
        assert!(model.settle(), "n{source}");
    }
}

#[test]
fn copies_that_shift_between_data_centres_keep_the_local_quorums_of_both() {
    let mut model = cluster([3, 3], 3);
    for copies in ["dc1=3,dc2=1", "dc1=1,dc2=3"] {
        assert!(model.commit([replicate(copies)]) && model.settle());
        assert_eq!(model.violations(), [].into());
        model.write_all(|id| id.0.as_u128() < 3);
        model.write_all(|id| id.0.as_u128() > 3);
    }
}
