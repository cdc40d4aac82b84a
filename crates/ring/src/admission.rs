//! Derives from the ring which nodes transport admits. Pure.

use kula_gossip::PeerView;
use kula_placement::{Ring, RingNode, StagedChange};
use kula_transport::{Admission, Member};
use kula_types::{Map, NodeId};
use std::collections::BTreeMap;

/// Admits the ring's members, or all known nodes while there is no ring. Addresses are those that the members announce
/// by gossip. For a member that was not heard yet the address in the ring is used, which may be out of date.
pub fn admission(ring: &Ring, known: &BTreeMap<NodeId, PeerView>) -> Admission {
    if ring.version == 0 {
        let everybody = known.iter().map(|(id, view)| {
            let said = &view.introduction;
            (*id, Member { name: said.name.clone(), address: said.address.clone(), life: Some(said.life) })
        });
        return Admission { members: everybody.collect(), ..Admission::default() };
    }
    let member = |node: &RingNode| {
        let said = known.get(&node.id).map(|view| &view.introduction);
        let address = said.map_or(&node.address, |said| &said.address).clone();
        (node.id, Member { name: node.name.clone(), address, life: said.map(|said| said.life) })
    };
    let members: Map<NodeId, Member> = ring.nodes.iter().filter(|node| !ring.is_lost(node.id)).map(member).collect();
    let strangers = known.iter().filter_map(|(id, view)| Some((*id, view.cluster()?)));
    let strangers = strangers.filter(|(_, cluster)| *cluster != ring.cluster).collect();
    // Gossip must know a successor before the commit, which refuses one without a master key.
    let successors = ring.staged.iter().filter_map(|change| match change {
        StagedChange::Replace { new, .. } => Some(new.id),
        _ => None,
    });
    let successors = successors.collect();
    let (cluster, refuses_last_release) = (Some(ring.cluster), !ring.admits_last_release());
    Admission { cluster, ring_version: ring.version, members, strangers, successors, refuses_last_release }
}
