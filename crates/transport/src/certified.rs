//! The rules that hold under TLS, where a certificate proves a peer's name. Pure.
//!
//! A peer must introduce itself by the name in its certificate, and a member's id is valid with that member's name only. So
//! the sender of each frame is known, and a node that is not a member can be kept from the data and from the ring. Without
//! TLS any process can claim a member's id, so these rules would protect nothing.

use crate::{admission::Admission, error::Disconnect};
use kula_types::NodeId;
use kula_wire::{
    Service, Verb,
    verbs::{
        link::Introduction,
        ring::{Learn, PullRing},
        status::AskView,
    },
};

/// Compares an introduction with the name in its sender's certificate.
pub(crate) fn check_name(admission: &Admission, certified: &str, they: &Introduction) -> Result<(), Disconnect> {
    same_name(certified, &they.name).and_then(|()| check_member(admission, certified, they.node))
}

/// Refuses a member's id with another certificate than that member's. An open connection is checked again and again,
/// because its id may have become a member's since the handshake.
pub(crate) fn check_member(admission: &Admission, certified: &str, peer: NodeId) -> Result<(), Disconnect> {
    // Before the first ring, `members` are only the nodes that gossip has heard of.
    let member = admission.cluster.and(admission.members.get(&peer));
    member.map_or(Ok(()), |member| same_name(certified, &member.name))
}

/// Whether a refusal from the holder of this certificate is believed. One that says that this node's directory went back takes
/// it out of service, so only members may give it.
pub(crate) fn may_refuse(admission: &Admission, certified: &str) -> bool {
    admission.cluster.is_none() || admission.members.values().any(|member| member.name == certified)
}

fn same_name(certified: &str, claimed: &str) -> Result<(), Disconnect> {
    if certified == claimed {
        return Ok(());
    }
    Err(Disconnect::Impostor { certified: certified.into(), claimed: claimed.into() })
}

/// Whether a message from `peer` is passed to its crate. A non-member may gossip, and ask for the ring, whose owner tells it
/// only the version.
pub(crate) fn may_receive(admission: &Admission, peer: NodeId, verb: u16) -> bool {
    is_trusted(admission, peer) || Service::of(verb) == Some(Service::Gossip) || verb == PullRing::CODE
}

/// Whether a message is sent to `peer`. A non-member is not asked for a ring or a schema, because this node would adopt the
/// answer. Its view is only shown, and a ring is sent only to the nodes in it, which `admission` may not list yet.
pub(crate) fn may_send(admission: &Admission, peer: NodeId, verb: u16) -> bool {
    is_trusted(admission, peer)
        || Service::of(verb) == Some(Service::Gossip)
        || [AskView::CODE, Learn::CODE].contains(&verb)
}

/// A node without a ring cannot tell members from others, and must learn its first ring from any node with a certificate.
fn is_trusted(admission: &Admission, peer: NodeId) -> bool {
    admission.cluster.is_none() || admission.members.contains_key(&peer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::{LocalNode, Member};
    use kula_types::{ClusterId, Life};

    fn id(number: u8) -> NodeId {
        NodeId(uuid::Uuid::from_bytes([number; 16]))
    }

    /// A ring whose one member is n1.
    fn admission() -> Admission {
        let member = Member { name: "n1".into(), address: "h1".into(), life: None };
        let members = [(id(1), member)].into_iter().collect();
        Admission { cluster: Some(ClusterId(id(7).0)), ring_version: 1, members, ..Admission::default() }
    }

    // Promise: P20
    #[test]
    fn a_certificate_is_valid_for_one_name_and_no_other_members_id() {
        let is_accepted = |certified, number, name: &str| {
            let (cluster_name, name, address) = ("c".into(), name.into(), "h".into());
            let they = LocalNode {
                cluster_name,
                node: id(number),
                life: Life(1),
                boot: 1,
                name,
                address,
                directory_age: None,
            };
            check_name(&admission(), certified, &they.introduction(&Admission::default())).is_ok()
        };
        assert!(is_accepted("n1", 1, "n1") && is_accepted("n9", 9, "n9"));
        assert!(!is_accepted("n9", 1, "n1") && !is_accepted("n9", 9, "n8"));
        assert!(!is_accepted("n9", 1, "n9"), "its own name with a member's id");
    }

    // Promise: P20
    #[test]
    fn of_all_verbs_a_non_member_has_gossip_and_the_question_for_the_ring() {
        let (ring, none) = (admission(), Admission::default());
        let others = || (0..=u16::MAX).filter(|verb| Service::of(*verb) != Some(Service::Gossip));
        assert_eq!(others().filter(|verb| may_receive(&ring, id(9), *verb)).collect::<Vec<_>>(), [PullRing::CODE]);
        assert_eq!(
            others().filter(|verb| may_send(&ring, id(9), *verb)).collect::<Vec<_>>(),
            [Learn::CODE, AskView::CODE]
        );
        for (admission, peer) in [(&ring, id(1)), (&none, id(9))] {
            assert!((0..=u16::MAX).all(|verb| may_receive(admission, peer, verb) && may_send(admission, peer, verb)));
        }
    }

    #[test]
    fn only_a_member_is_believed_when_it_refuses() {
        assert!(may_refuse(&admission(), "n1") && !may_refuse(&admission(), "n2"));
    }
}
