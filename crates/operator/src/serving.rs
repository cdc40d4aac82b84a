//! Decides whether a node reaches enough members to serve requests at a consistency level (`/healthz/serving`), and
//! whether it can give timestamps.
//!
//! A node serves if the members that it reaches give the level to more ranges than all other members together would, and if it has
//! most of the ranges or of the members.
//!
//! Asking for every range would be wrong: two nodes that are down take the quorum of some range from all coordinators alike,
//! and a balancer that dropped them all would turn that into an outage of every range.

use crate::{Operator, availability::replica_sets};
use kula_clock::Clock;
use kula_placement::{Holders, Level, Ring};
use kula_types::{Consistency, NodeId, Set};

/// Ring partitions that a probe looks at, because it runs on a request thread.
const SAMPLED_PARTITIONS: u32 = 256;
/// The distance between two of them. It is a prime, so that the sample follows no pattern of the ring and repeats no partition.
const SAMPLE_STEP: u32 = 1_000_003;

impl Operator {
    /// The reason why this node gives no timestamps, as a sentence; None while its clock has a lease.
    pub fn lacks_lease(&self) -> Option<String> {
        let has_run_out = self.parts().hlc.has_run_out(self.clock().wall());
        has_run_out.then(|| "the clock's lease has run out, because the disk has not stored the next one".into())
    }

    /// The reason why this node cannot serve a level, as a sentence; None if it reaches enough members.
    pub fn lacks_members_for(&self, level: Consistency) -> Option<String> {
        let (parts, membership) = (self.parts(), self.parts().gossip.membership().load());
        let reaches = |node| kula_coordinator::reaches(&membership, node, parts.peers.link_state(node).as_ref());
        lacks_members(&parts.ring.load(), parts.me, level, |node| node == parts.me || reaches(node))
    }
}

fn lacks_members(ring: &Ring, me: NodeId, level: Consistency, reaches: impl Fn(NodeId) -> bool) -> Option<String> {
    let dc = ring.node(me).map(|node| node.dc.as_str()).filter(|_| level == Consistency::LocalQuorum);
    let members = || ring.nodes.iter().filter(|node| dc.is_none_or(|dc| node.dc == dc)).map(|node| node.id);
    let away = Set::from_iter(members().filter(|node| !reaches(*node)));
    // A node that waits to join has no data centre in the ring yet.
    if away.is_empty() || (level == Consistency::LocalQuorum && dc.is_none()) {
        return None;
    }
    let (mut ranges, mut here, mut elsewhere) = (0, 0, 0);
    for settings in ring.replications() {
        for number in 0..ring.partitions.min(SAMPLED_PARTITIONS) {
            let sets = Vec::from_iter(replica_sets(ring, settings, number * SAMPLE_STEP % ring.partitions));
            let served_by = |has: &dyn Fn(NodeId) -> bool| u32::from(sets.iter().all(|it| gives(it, level, dc, has)));
            ranges += served_by(&|_| true);
            here += served_by(&|node| !away.contains(&node));
            elsewhere += served_by(&|node| away.contains(&node));
        }
    }
    let has_most_in = |dc: Option<&str>| {
        let among = || members().filter(|id| dc.is_none_or(|dc| ring.node(*id).is_some_and(|node| node.dc == dc)));
        2 * among().filter(|id| away.contains(id)).count() < among().count()
    };
    // With two copies, one absent node can cost most ranges their quorum. The other members must still stay in the balancer.
    let has_most_members = match level {
        Consistency::All => false,
        Consistency::EachQuorum => ring.nodes.iter().all(|node| node.weight == 0 || has_most_in(Some(&node.dc))),
        _ => has_most_in(None),
    };
    let serves = here == ranges || (here > elsewhere && (2 * here > ranges || has_most_members));
    (!serves).then(|| {
        let (count, place) = (members().count(), dc.map_or(String::new(), |dc| format!(" in {dc}")));
        let (reached, percent) = (count - away.len(), 100 * here / ranges);
        format!(
            "this node reaches {reached} of the {count} members{place}, which give {level} to {percent} % of the keys"
        )
    })
}

/// The levels of one replica always pass, because operators choose them to keep a node in service that is cut off.
fn gives(replicas: &Holders, level: Consistency, dc: Option<&str>, is_present: &dyn Fn(NodeId) -> bool) -> bool {
    let has_all = || replicas.have(Level::All, None, is_present);
    let has = |count: usize| replicas.nodes(None).filter(|node| is_present(*node)).count() >= count || has_all();
    match level {
        Consistency::Any | Consistency::One | Consistency::LocalOne | Consistency::Exactly(1) => true,
        Consistency::Two => has(2),
        Consistency::Three => has(3),
        Consistency::Exactly(count) => has(count.into()),
        Consistency::Quorum | Consistency::LocalQuorum => replicas.have(Level::Quorum, dc, is_present),
        Consistency::EachQuorum => replicas.datacentres().all(|dc| replicas.have(Level::Quorum, Some(dc), is_present)),
        Consistency::All => has_all(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        availability::Availability,
        fixture::{id, ring, with_keyspace},
    };

    /// Node n1 stands in the first of these places, each a data centre and a rack.
    fn placed(places: &str) -> Ring {
        let ring = ring(places.split(' ').count() as u128);
        let mut nodes = ring.nodes.clone();
        for (node, place) in nodes.iter_mut().zip(places.split(' ')) {
            (node.dc, node.rack) = (format!("dc{}", &place[..1]), place[1..].into());
        }
        ring.with_nodes(nodes).unwrap()
    }

    fn serves(ring: &Ring, level: Consistency, side: &[u128]) -> bool {
        lacks_members(ring, id(side[0]), level, |node| side.iter().any(|it| id(*it) == node)).is_none()
    }

    #[test]
    fn a_side_with_every_quorum_serves_one_without_any_does_not_and_never_do_both_sides_of_a_cut() {
        for (places, rf) in [("1a 1b 1c 1c 1c", 3), ("1a 1b 1c 1d 1e", 3), ("1a 1a 1b 1b 1c", 2), ("1a 1a 1a 1b 1c", 5)]
        {
            let ring = with_keyspace(&placed(places), "kv", rf);
            for bits in 1..31 {
                let (side, rest): (Vec<u128>, Vec<u128>) = (1..=5).partition(|number| (bits >> (number - 1)) & 1 == 1);
                let keys = Availability::of(&ring, |node| side.iter().any(|it| id(*it) == node));
                let is_right = match serves(&ring, Consistency::LocalQuorum, &side) {
                    true => !keys.is_nothing_left && !serves(&ring, Consistency::LocalQuorum, &rest),
                    false => !keys.is_whole(),
                };
                assert!(is_right, "{places} with {rf} copies, {side:?}");
            }
        }
    }

    #[test]
    fn the_loss_of_some_ranges_takes_no_node_out_of_service() {
        assert!(serves(&ring(7), Consistency::LocalQuorum, &[1, 2, 3, 4, 5]));
        assert!([1, 2].iter().all(|rf| serves(&with_keyspace(&ring(3), "kv", *rf), Consistency::Quorum, &[1, 2])));
        assert!(serves(&ring(7), Consistency::One, &[1]));
    }

    #[test]
    fn another_data_centre_counts_only_for_the_levels_and_the_keyspaces_that_need_it() {
        let both = placed("1a 1b 1c 2a 2b 2c");
        let mut facts = both.facts().clone();
        facts.keyspaces.values_mut().for_each(|it| it.rf_by_dc = [("dc1".into(), 3)].into());
        let levels = [Consistency::LocalQuorum, Consistency::Quorum, Consistency::EachQuorum, Consistency::All];
        assert_eq!(levels.map(|level| serves(&both, level, &[1, 2, 3])), [true, false, false, false]);
        let one = Ring::new(facts).unwrap();
        assert_eq!(levels.map(|level| serves(&one, level, &[1, 2, 3])), [true; 4]);
        let mixed = with_keyspace(&one, "everywhere", 3);
        assert_eq!(levels.map(|level| serves(&mixed, level, &[1, 2, 3])), [true, false, false, false]);
    }
}
