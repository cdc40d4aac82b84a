//! Properties of placement, tested on many clusters: loads are even, replicas share a rack only if there are too few
//! racks, few replicas move, every node gets a token, and every node computes the same result. `measure` prints the
//! figures of `docs/mechanism/placement.md`.

use super::*;
use crate::limits;
use kula_clock::{Clock, SystemClock};
use proptest::prelude::*;
use std::fmt::Write;
use target::{ONE, targets};

/// Rack of the i-th node: even, or the last rack with four shares.
fn rack_of(i: u64, racks: u64, uneven: bool) -> u64 {
    if uneven { (i % (racks + 3)).min(racks - 1) } else { i % racks }
}

fn weight_of(i: u64, mixed: bool) -> u32 {
    if mixed { [1, 2, 4][usize::try_from(i / 3 % 3).unwrap()] } else { 1 }
}

fn node(id: u64, weight: u32, rack: u64) -> RingNode {
    RingNode {
        id: NodeId(uuid::Uuid::from_u128(id.into())),
        name: format!("n{id}"),
        address: format!("n{id}:7000"),
        dc: "dc1".into(),
        rack: format!("r{rack}"),
        weight,
    }
}

fn cluster(nodes: u64, racks: u64, uneven: bool, mixed: bool) -> Vec<RingNode> {
    (0..nodes).map(|i| node(i + 1, weight_of(i, mixed), rack_of(i, racks, uneven))).collect()
}

fn q(partitions: usize) -> Partitions {
    Partitions::new(u32::try_from(partitions).unwrap()).unwrap()
}

/// A cluster with its placement.
#[derive(Clone)]
struct Placed {
    nodes: Vec<RingNode>,
    owners: Vec<u16>,
    rf: u32,
}

impl Placed {
    fn fresh(nodes: Vec<RingNode>, partitions: usize, rf: u32) -> Placed {
        let owners = place(&nodes, q(partitions), rf, None).unwrap();
        Placed { nodes, owners, rf }
    }

    fn next(&self, nodes: Vec<RingNode>) -> Placed {
        let old = OldPlacement { nodes: &self.nodes, owners: &self.owners, rf: self.rf };
        let owners = place(&nodes, q(self.owners.len()), self.rf, Some(old)).unwrap();
        Placed { nodes, owners, rf: self.rf }
    }

    /// As `next`, from cluster format 6 on.
    fn next_by_rack(&self, nodes: Vec<RingNode>) -> Placed {
        match within_racks(&nodes, OldPlacement { nodes: &self.nodes, owners: &self.owners, rf: self.rf }) {
            Some(owners) => Placed { nodes, owners, rf: self.rf },
            None => self.next(nodes),
        }
    }

    fn sets(&self) -> Vec<Vec<u16>> {
        let racks: Vec<&str> = self.nodes.iter().map(|node| node.rack.as_str()).collect();
        let circle = Circle::new(self.owners.clone(), &racks);
        (0..self.owners.len()).map(|partition| circle.walk(partition, self.rf as usize)).collect()
    }

    fn loads(&self) -> BTreeMap<NodeId, i64> {
        let mut loads: BTreeMap<NodeId, i64> = self.nodes.iter().map(|node| (node.id, 0)).collect();
        for set in self.sets() {
            for holder in set {
                *loads.entry(self.nodes[usize::from(holder)].id).or_default() += 1;
            }
        }
        loads
    }

    fn targets(&self) -> BTreeMap<NodeId, i64> {
        let mut sorted: Vec<&RingNode> = self.nodes.iter().filter(|node| node.weight > 0).collect();
        sorted.sort_by_key(|node| node.id);
        let names: BTreeSet<&str> = sorted.iter().map(|node| node.rack.as_str()).collect();
        let rack = |node: &RingNode| u16::try_from(names.iter().position(|name| *name == node.rack).unwrap()).unwrap();
        let members: Vec<Member> = sorted.iter().map(|node| Member { weight: node.weight, rack: rack(node) }).collect();
        let targets = targets(&members, names.len(), self.rf as usize, self.owners.len());
        sorted.iter().map(|node| node.id).zip(targets).collect()
    }

    /// The largest |load − target|, in thousandths of the target and in partitions.
    fn worst(&self) -> (i64, i64) {
        let loads = self.loads();
        let deviations = self.targets().into_iter().map(|(id, target)| ((loads[&id] * ONE - target).abs(), target));
        deviations.fold((0, 0), |(a, b), (off, target)| (a.max(off * 1_000 / target), b.max(off / ONE)))
    }

    /// Q / (sum of weights / smallest weight).
    fn ratio(&self) -> usize {
        let weights = self.nodes.iter().map(|node| node.weight).filter(|weight| *weight > 0);
        self.owners.len() * weights.clone().min().unwrap() as usize / weights.sum::<u32>() as usize
    }

    /// Checks that exactly the nodes with weight own tokens, and that no replica set has two nodes of one rack while
    /// another rack has none.
    fn check(&self) {
        for (index, node) in self.nodes.iter().enumerate() {
            let owned = self.owners.iter().filter(|owner| usize::from(**owner) == index).count();
            assert_eq!(owned > 0, node.weight > 0, "{} owns {owned}", node.name);
        }
        let racks: BTreeSet<&str> =
            self.nodes.iter().filter(|node| node.weight > 0).map(|node| node.rack.as_str()).collect();
        for set in self.sets() {
            let distinct: BTreeSet<&str> = set.iter().map(|&x| self.nodes[usize::from(x)].rack.as_str()).collect();
            assert_eq!(distinct.len(), set.len().min(racks.len()), "racks of {set:?}");
        }
    }

    /// Replicas that moved since `old`, and the number that exact balance would need, in partitions.
    fn moved_since(&self, old: &Placed) -> (i64, i64) {
        let ids = |placed: &Placed, set: &[u16]| -> Vec<NodeId> {
            set.iter().map(|&x| placed.nodes[usize::from(x)].id).collect()
        };
        let gained = |(before, after): (&Vec<u16>, &Vec<u16>)| {
            let before = ids(old, before);
            ids(self, after).iter().filter(|id| !before.contains(id)).count()
        };
        let gained: usize = old.sets().iter().zip(&self.sets()).map(gained).sum();
        let loads = old.loads();
        let lacks = |(id, target): (NodeId, i64)| (target - loads.get(&id).unwrap_or(&0) * ONE).max(0);
        (i64::try_from(gained).unwrap(), self.targets().into_iter().map(lacks).sum::<i64>() / ONE)
    }
}

/// The bound on |load − target| that `docs/mechanism/placement.md` promises, in thousandths of the target.
fn bound(ratio: usize) -> i64 {
    match ratio {
        64.. => 50,
        16.. => 150,
        _ => 250,
    }
}

#[test]
fn loads_are_near_their_targets_and_no_rack_is_avoidably_met_twice() {
    for (nodes, racks, uneven, mixed) in [
        (1, 1, false, false),
        (2, 1, false, false),
        (3, 1, false, false),
        (3, 3, false, false),
        (4, 1, false, true),
        (4, 2, false, false),
        (5, 1, false, false),
        (6, 3, false, false),
        (7, 3, true, false),
        (8, 2, true, true),
        (11, 4, false, false),
        (16, 1, false, false),
    ] {
        for rf in [1, 2, 3, 5] {
            let placed = Placed::fresh(cluster(nodes, racks, uneven, mixed), 256, rf);
            placed.check();
            let ((thousandths, partitions), ratio) = (placed.worst(), placed.ratio());
            // A deviation of one token, about RF partitions, is allowed too.
            let near = thousandths <= bound(ratio) || partitions <= i64::from(rf);
            assert!(
                near,
                "n {nodes} racks {racks} rf {rf} ratio {ratio}: {thousandths} thousandths, {partitions} partitions"
            );
        }
    }
}

/// Nodes join one by one, then leave. Compares the replicas that move with the number that exact balance would need.
fn grow_and_shrink(partitions: usize, rf: u32, racks: u64, uneven: bool, up_to: u64) -> Vec<(Placed, Placed)> {
    let first = racks.max(u64::from(rf)) + u64::from(uneven);
    let mut steps = Vec::new();
    let mut now = Placed::fresh(cluster(first, racks, uneven, false), partitions, rf);
    for i in first..up_to {
        let mut nodes = now.nodes.clone();
        nodes.push(node(i + 1, 1, rack_of(i, racks, uneven)));
        steps.push((now.clone(), now.next(nodes)));
        now = steps[steps.len() - 1].1.clone();
    }
    let mut entropy = 12_345u64;
    while now.nodes.len() > 4.max(rf as usize + 1) {
        entropy = entropy.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let mut nodes = now.nodes.clone();
        nodes.remove(usize::try_from(entropy >> 33).unwrap() % now.nodes.len());
        if nodes.iter().map(|node| &node.rack).collect::<BTreeSet<_>>().len() < usize::try_from(racks).unwrap() {
            continue;
        }
        steps.push((now.clone(), now.next(nodes)));
        now = steps[steps.len() - 1].1.clone();
    }
    steps
}

#[test]
fn joins_and_leaves_move_little_more_than_they_must() {
    for (rf, racks, uneven) in [(3, 1, false), (3, 3, false), (2, 2, true), (1, 1, false)] {
        let (mut moved, mut needed) = (0, 0);
        for (before, after) in grow_and_shrink(512, rf, racks, uneven, 8) {
            after.check();
            let (step_moved, step_needed) = after.moved_since(&before);
            let share = 512 * i64::from(rf) / i64::try_from(after.nodes.len()).unwrap();
            assert!(step_moved <= step_needed + share, "one step moved {step_moved}, needed {step_needed}");
            assert!(after.worst().0 <= bound(after.ratio()), "{:?}", after.worst());
            (moved, needed) = (moved + step_moved, needed + step_needed);
        }
        assert!(moved * 100 <= needed * 115, "rf {rf} racks {racks}: moved {moved}, needed {needed}");
    }
}

#[test]
fn a_replacement_takes_exactly_what_its_predecessor_held() {
    let before = Placed::fresh(cluster(7, 3, true, true), 256, 3);
    let gone = &before.nodes[2];
    let mut nodes = before.nodes.clone();
    nodes[2] = RingNode { id: NodeId(uuid::Uuid::from_u128(99)), name: "n99".into(), ..gone.clone() };
    let after = before.next(nodes);
    assert_eq!(after.owners, before.owners);
    assert_eq!(after.moved_since(&before).0, before.loads()[&gone.id]);
}

#[test]
fn nothing_changed_moves_nothing() {
    for partitions in [64, 256] {
        let before = Placed::fresh(cluster(5, 3, false, false), partitions, 3);
        let after = before.next(before.nodes.clone());
        assert_eq!(after.moved_since(&before).0, 0);
    }
}

#[test]
fn as_many_nodes_as_partitions_own_one_each_and_more_are_refused() {
    let placed = Placed::fresh(cluster(16, 4, false, true), 16, 3);
    placed.check();
    let refused = place(&cluster(17, 4, false, true), q(16), 3, None);
    assert_eq!(refused, Err(PlacementError::TooFewPartitions { nodes: 17, partitions: 16 }));
    assert_eq!(place(&[node(1, 0, 0)], q(16), 3, None), Ok(Vec::new()));
}

#[test]
fn a_feather_beside_heavy_nodes_still_owns_a_token() {
    let mut nodes = cluster(6, 2, false, false);
    nodes.iter_mut().for_each(|node| node.weight = limits::WEIGHT_MAX);
    nodes.push(node(50, 1, 7));
    let placed = Placed::fresh(nodes, 256, 3);
    placed.check();
    let mut joined = placed.nodes.clone();
    joined.push(node(51, 1, 8));
    placed.next(joined).check();
}

/// Pins the result of some placements as FNV-1a hashes of the owners. Nodes of different versions must compute the same
/// placement, or they would plan different rings.
#[test]
fn the_placement_of_these_clusters_never_changes() {
    let hash = |placed: &Placed| {
        let bytes = placed.owners.iter().flat_map(|owner| owner.to_le_bytes());
        bytes.fold(0xcbf2_9ce4_8422_2325u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
    };
    let three = Placed::fresh(cluster(3, 1, false, false), 256, 3);
    let four = three.next(cluster(4, 1, false, false));
    let seven = Placed::fresh(cluster(7, 3, true, true), 256, 3);
    let expected = [14_239_972_503_197_329_854, 731_995_415_416_178_764, 903_063_124_427_408_427];
    assert_eq!([&three, &four, &seven].map(hash), expected);
}

fn some_cluster(ids: u64) -> impl Strategy<Value = Vec<RingNode>> {
    let some_node = (0u32..5, 0u64..4);
    prop::collection::btree_map(1..ids, some_node, 1..9)
        .prop_map(|nodes| nodes.into_iter().map(|(id, (weight, rack))| node(id, weight, rack)).collect())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 2))]

    /// The result is valid and independent of the order of its inputs, even if nodes, weights, racks and the
    /// replication factor change at the same time.
    #[test]
    fn any_change_gives_a_valid_ring_and_the_same_to_everybody(
        before in some_cluster(12), after in some_cluster(12), rf in 1u32..5, next_rf in 1u32..5, log2 in 4u32..7,
        turn in any::<prop::sample::Index>(),
    ) {
        let old = Placed::fresh(before, 1 << log2, rf);
        let old_placement = OldPlacement { nodes: &old.nodes, owners: &old.owners, rf };
        let old_placement = Some(old_placement).filter(|old| !old.owners.is_empty());
        let owners = place(&after, q(1 << log2), next_rf, old_placement).unwrap();
        let new = Placed { nodes: after, owners, rf: next_rf };
        if !new.owners.is_empty() {
            new.check();
        }

        let mut turned = new.nodes.clone();
        turned.rotate_left(turn.index(new.nodes.len()));
        let mut old_turned = old.nodes.clone();
        old_turned.rotate_left(turn.index(old.nodes.len()));
        let index_in = |nodes: &[RingNode], id: NodeId| u16::try_from(nodes.iter().position(|n| n.id == id).unwrap()).unwrap();
        let old_owners: Vec<u16> = old.owners.iter().map(|&o| index_in(&old_turned, old.nodes[usize::from(o)].id)).collect();
        let same_old = OldPlacement { nodes: &old_turned, owners: &old_owners, rf };
        let again = place(&turned, q(1 << log2), next_rf, Some(same_old).filter(|_| old_placement.is_some())).unwrap();
        let ids = |nodes: &[RingNode], owners: &[u16]| owners.iter().map(|&o| nodes[usize::from(o)].id).collect::<Vec<_>>();
        prop_assert_eq!(ids(&turned, &again), ids(&new.nodes, &new.owners));
    }
}

/// The figures of `docs/mechanism/placement.md`:
/// `cargo test --release -p kula-placement --lib -- --ignored --nocapture measure`
#[test]
#[ignore = "measures for a minute; run it when the algorithm changes"]
fn measure() {
    let clock = SystemClock::new();
    let mut out = String::new();
    for (from, to) in [(64, usize::MAX), (16, 64), (4, 16)] {
        let (mut high, mut tried, mut longest, mut clusters) = (0, 0, std::time::Duration::ZERO, 0);
        for partitions in [256, 512, 1_024, 4_096] {
            for n in [3, 4, 5, 8, 16, 32, 64] {
                for (racks, uneven) in [(1, false), (2, true), (3, false), (3, true), (4, false)] {
                    for (rf, mixed) in [(1, true), (2, false), (3, false), (3, true), (5, false)] {
                        let nodes = cluster(n, racks, uneven, mixed);
                        let weights: u32 = nodes.iter().map(|node| node.weight).sum();
                        if n < racks || !(from..to).contains(&(partitions / weights as usize)) {
                            continue;
                        }
                        let started = clock.mono();
                        let sorted: Vec<&RingNode> = nodes.iter().collect();
                        let (owners, evaluations) = place_sorted(&sorted, partitions, rf as usize, None);
                        longest = longest.max(clock.mono().since(started));
                        tried = tried.max(evaluations);
                        clusters += 1;
                        let placed = Placed { nodes, owners, rf };
                        placed.check();
                        high = high.max(placed.worst().0);
                    }
                }
            }
        }
        writeln!(out, "fresh Q/W {from}..: {clusters} clusters, worst {high} thousandths, {tried} tried, {longest:?}")
            .unwrap();
    }
    for (partitions, rf, racks, uneven, up_to) in [
        (256, 3, 1, false, 8),
        (256, 3, 3, false, 8),
        (4_096, 3, 1, false, 64),
        (4_096, 3, 2, true, 64),
        (4_096, 3, 3, false, 64),
        (4_096, 3, 4, true, 64),
        (1_024, 2, 2, false, 64),
        (1_024, 3, 2, false, 64),
        (1_024, 1, 1, false, 64),
        (1_024, 5, 3, false, 64),
    ] {
        let started = clock.mono();
        let steps = grow_and_shrink(partitions, rf, racks, uneven, up_to);
        let longest = clock.mono().since(started) / u32::try_from(steps.len()).unwrap();
        let is_join = |step: &&(Placed, Placed)| step.1.nodes.len() > step.0.nodes.len();
        let sum = |steps: Vec<&(Placed, Placed)>| {
            let moves = steps.iter().map(|(before, after)| after.moved_since(before));
            moves.fold((0, 0), |(a, b), (c, d)| (a + c, b + d))
        };
        let (join, leave) =
            (sum(steps.iter().filter(is_join).collect()), sum(steps.iter().filter(|s| !is_join(s)).collect()));
        let excess = steps.iter().map(|(before, after)| {
            after.check();
            let (moved, needed) = after.moved_since(before);
            (moved - needed) * 100 * i64::try_from(after.nodes.len()).unwrap()
                / (i64::from(rf) * i64::try_from(partitions).unwrap())
        });
        let worst = steps.iter().filter(|(_, after)| after.ratio() >= 64).map(|(_, after)| after.worst().0).max();
        let percent = |(moved, needed): (i64, i64)| moved * 100 / needed.max(1);
        writeln!(
            out,
            "Q {partitions} RF {rf} racks {racks}{} to {up_to}: join {}% leave {}% of needed; worst step +{}% of a share; worst load {worst:?} thousandths; {longest:?} a step",
            if uneven { " uneven" } else { "" },
            percent(join),
            percent(leave),
            excess.max().unwrap_or(0),
        )
        .unwrap();
    }
    println!("{out}");
}

/// The first nodes had kept all keys: four times their share among twelve nodes.
#[test]
fn fewer_nodes_than_copies_grow_evenly_in_one_step() {
    for (from, to) in [(1, 4), (1, 12), (2, 6)] {
        let grown = Placed::fresh(cluster(from, 1, false, false), 256, 3).next(cluster(to, 1, false, false));
        let (per_mille, _) = grown.worst();
        assert!(per_mille <= 50, "{from} to {to} nodes: {per_mille} thousandths off");
    }
}

/// Four racks cannot reach 110 % with loads within 5 %; `docs/mechanism/placement.md` says why.
#[test]
fn a_join_into_36_nodes_moves_little_more_than_the_new_share() {
    for (racks, rack) in [(1, 0), (2, 0), (3, 0), (4, 1), (4, 3), (5, 1), (6, 0)] {
        let percent = if racks == 4 { 120 } else { 110 };
        let before = Placed::fresh(cluster(36, racks, false, false), 4_096, 3);
        let after = before.next_by_rack([before.nodes.clone(), vec![node(37, 1, rack)]].concat());
        after.check();
        let (moved, ideal) = (after.moved_since(&before).0, after.targets()[&after.nodes[36].id] / ONE);
        assert!(moved * 100 <= ideal * percent, "{racks} racks: moved {moved} for {ideal}");
        assert!(after.worst().0 <= bound(after.ratio()), "{racks} racks: {:?}", after.worst());
    }
}

/// The table of joins in `docs/mechanism/placement.md`.
#[test]
#[ignore = "measures; run it when the algorithm changes"]
fn measure_joins() {
    for (racks, uneven) in [(2, false), (4, false), (5, false), (6, false), (2, true), (4, true), (6, true)] {
        let first = Placed::fresh(cluster(36, racks, uneven, false), 4_096, 3);
        for is_format_6 in [false, true] {
            let (mut now, mut steps) = (first.clone(), Vec::new());
            for nodes in (37..=40).map(|count| cluster(count, racks, uneven, false)) {
                let joiner = nodes[nodes.len() - 1].id;
                let next = if is_format_6 { now.next_by_rack(nodes) } else { now.next(nodes) };
                next.check();
                steps.push((next.moved_since(&now).0, next.targets()[&joiner] / ONE, next.worst().0));
                now = next;
            }
            println!("racks {racks} uneven {uneven} format 6 {is_format_6}: (moved, ideal, thousandths off) {steps:?}");
        }
    }
}
