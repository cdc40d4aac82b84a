//! Decides which links this node keeps, and at which addresses. Pure.
//!
//! A member is identified by its node id; its address may change. A link that is up serves the node that answers there.
//! While no link to a member is up, its last known address is tried, and so are those of the seeds. A member that
//! answers at several addresses keeps one link: the one at its own address, if that is up.

use crate::{
    admission::{Admission, Member},
    error::Disconnect,
    limits,
    messages::{LinkEvent, SeedState},
};
use kula_types::{Map, NodeId};
use kula_wire::verbs::link::{Introduction, Refusal};
use std::collections::{BTreeMap, BTreeSet};

/// The node that a link found at its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    Node(NodeId),
    Ourselves,
    /// No node answers any more.
    Nobody,
}

impl Found {
    /// The finding of a connection that ended; None if it changes nothing.
    pub fn after(why: &Disconnect, was_up: bool) -> Option<Found> {
        match why {
            Disconnect::Refused(Refusal::Yourself) => Some(Found::Ourselves),
            _ => was_up.then_some(Found::Nobody),
        }
    }
}

/// A change of the links. Orders must be carried out in sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    Close {
        address: String,
    },
    Open {
        address: String,
        /// The link's name in paths and logs; no other link has it.
        label: String,
        /// The expected node's name for people.
        name: String,
        /// The expected node; `None` where any node may answer.
        member: Option<NodeId>,
    },
    /// There are more peers than `limits::PEERS_MAX`.
    TooManyPeers,
    /// Publishes a link event to the other crates. Comes after all other orders, because a receiver may send to the
    /// peer at once.
    Tell(LinkEvent),
}

#[derive(Clone, Debug)]
struct Link {
    label: String,
    member: Option<NodeId>,
    /// The node that answers now.
    up: Option<NodeId>,
}

pub struct Machine {
    me: NodeId,
    /// The address at which others reach this node.
    own: String,
    /// All members but this node.
    members: Map<NodeId, Member>,
    /// By address.
    links: BTreeMap<String, Link>,
    /// The addresses that each seed was last resolved to.
    seeds: BTreeMap<String, Vec<String>>,
    /// The node that answered last at each address. Invariant: only addresses of seeds and members are here.
    found: BTreeMap<String, Found>,
    is_crowded: bool,
    /// Nodes whose link is up according to the events that were published.
    connected: BTreeSet<NodeId>,
}

impl Machine {
    pub fn new(me: NodeId, own: &str) -> Self {
        Machine {
            me,
            own: own.to_owned(),
            members: Map::default(),
            links: BTreeMap::new(),
            seeds: BTreeMap::new(),
            found: BTreeMap::new(),
            is_crowded: false,
            connected: BTreeSet::new(),
        }
    }

    /// Replaces the members.
    pub fn admit(&mut self, admission: &Admission) -> Vec<Order> {
        let others = admission.members.iter().filter(|(node, _)| **node != self.me);
        let before =
            std::mem::replace(&mut self.members, others.map(|(node, member)| (*node, member.clone())).collect());
        // Earlier findings at a member's new address no longer count.
        for (node, member) in self.members.iter().filter(|(node, member)| before.get(*node) != Some(*member)) {
            self.found.retain(|address, found| *address != member.address || *found == Found::Node(*node));
        }
        self.arrange()
    }

    /// Sets the addresses that a seed was resolved to. Seeds are dialled again while a member is without a link, so an
    /// address of such a member is tried again, even if another node answered there before.
    pub fn dial(&mut self, seed: &str, addresses: Vec<String>) -> Vec<Order> {
        let kept = self.kept();
        let (linked, missing): (Vec<_>, Vec<_>) = self.members.iter().partition(|(node, _)| kept.contains_key(node));
        let is_missing = |address: &String| missing.iter().any(|(_, member)| member.address == *address);
        let is_linked = |address: &String| linked.iter().any(|(_, member)| member.address == *address);
        self.found.retain(|at, _| !addresses.contains(at) || !is_missing(at) || is_linked(at));
        if self.seeds.len() < limits::PEERS_MAX || self.seeds.contains_key(seed) {
            self.seeds.insert(seed.to_owned(), addresses);
        }
        self.arrange()
    }

    /// Records that a link is up, and the node that it leads to.
    pub fn linked(&mut self, address: &str, peer: Introduction) -> Vec<Order> {
        let mut orders = self.found(address, Found::Node(peer.node));
        // No event if the link was closed meanwhile.
        if self.connected.contains(&peer.node) {
            orders.push(Order::Tell(LinkEvent::Up { peer }));
        }
        orders
    }

    /// Notes which node answers at a link's address.
    pub fn found(&mut self, address: &str, found: Found) -> Vec<Order> {
        let Some(link) = self.links.get_mut(address) else { return Vec::new() };
        link.up = match found {
            Found::Node(node) => Some(node),
            Found::Ourselves | Found::Nobody => None,
        };
        if found != Found::Nobody {
            self.found.insert(address.to_owned(), found);
        }
        self.arrange()
    }

    /// The address of the link to each node: one that is up, or otherwise the one that is being tried.
    pub fn routes(&self) -> BTreeMap<NodeId, &str> {
        let members = self.members.iter().filter(|(_, member)| self.links.contains_key(&member.address));
        let tried = members.map(|(node, member)| (*node, member.address.as_str()));
        tried.chain(self.kept()).collect()
    }

    /// Whether the seed was ever resolved to an address.
    pub fn knows(&self, seed: &str) -> bool {
        self.seeds.get(seed).is_some_and(|addresses| !addresses.is_empty())
    }

    /// Whether the address is a seed's, where any node may answer.
    pub fn is_seed(&self, address: &str) -> bool {
        self.seeds.values().flatten().any(|seed| seed == address)
    }

    pub fn seeds(&self) -> Vec<SeedState> {
        let kept = self.kept();
        let answer = |address: &String| match self.found.get(address) {
            _ if *address == self.own => Some(self.me),
            Some(Found::Ourselves) => Some(self.me),
            Some(Found::Node(node)) => Some(*node).filter(|node| kept.contains_key(node)),
            Some(Found::Nobody) | None => None,
        };
        let state = |(seed, addresses): (&String, &Vec<String>)| SeedState {
            seed: seed.clone(),
            answers: addresses.iter().map(|address| (address.clone(), answer(address))).collect(),
        };
        self.seeds.iter().map(state).collect()
    }

    /// The address of each node's link that is up.
    fn kept(&self) -> BTreeMap<NodeId, &str> {
        let mut kept = BTreeMap::new();
        for (address, link) in &self.links {
            let Some(node) = link.up else { continue };
            let is_own = self.members.get(&node).is_some_and(|member| member.address == *address);
            if is_own || !kept.contains_key(&node) {
                kept.insert(node, address.as_str());
            }
        }
        kept
    }

    /// The addresses to keep a link to, with the expected nodes.
    fn wanted(&self) -> BTreeMap<String, Option<NodeId>> {
        let seeds = self.seeds.values().flatten().map(|address| (address, None));
        let mut members: Vec<(&NodeId, &Member)> = self.members.iter().collect();
        // If two members have the same address, the member that was heard wins, because the other one's address is an
        // old entry of the ring.
        members.sort_unstable_by_key(|(node, member)| (member.life.is_some(), **node));
        let members = members.into_iter().map(|(node, member)| (&member.address, Some(*node)));
        let wanted: BTreeMap<&String, Option<NodeId>> = seeds.chain(members).collect();
        let kept = self.kept();
        let is_wanted = |(address, member): &(&String, Option<NodeId>)| match self.found.get(*address) {
            _ if **address == self.own => false,
            None | Some(Found::Nobody) => true,
            // A link to a member is kept even if this node itself answered: the member's host name may resolve to this
            // node until the name servers know its new address.
            Some(Found::Ourselves) => member.is_some(),
            Some(Found::Node(found)) => {
                *member == Some(*found) || kept.get(found).is_none_or(|kept| *kept == address.as_str())
            }
        };
        wanted.into_iter().filter(is_wanted).map(|(address, member)| (address.clone(), member)).collect()
    }

    fn arrange(&mut self) -> Vec<Order> {
        let mut wanted = self.wanted();
        let kept = self.kept();
        let stays = |address: &String, link: &Link| match link.up {
            Some(node) => {
                let belongs = self.members.contains_key(&node) || self.is_seed(address);
                belongs && kept.get(&node) == Some(&address.as_str())
            }
            None => wanted
                .get(address)
                .is_some_and(|member| link.member.is_none() || link.member == *member || self.is_seed(address)),
        };
        let gone: Vec<String> = self
            .links
            .iter()
            .filter(|(address, link)| !stays(address, link))
            .map(|(address, _)| address.clone())
            .collect();
        let mut orders = Vec::new();
        for address in gone {
            self.links.remove(&address);
            orders.push(Order::Close { address });
        }
        wanted.retain(|address, _| !self.links.contains_key(address));
        let room = limits::PEERS_MAX.saturating_sub(self.links.len());
        let was_crowded = std::mem::replace(&mut self.is_crowded, wanted.len() > room);
        orders.extend((self.is_crowded && !was_crowded).then_some(Order::TooManyPeers));
        for (address, member) in wanted.into_iter().take(room) {
            let name =
                member.and_then(|member| self.members.get(&member)).map_or(&address, |member| &member.name).clone();
            let is_taken = self.links.values().any(|link| link.label == name);
            let label = if is_taken { address.clone() } else { name.clone() };
            self.links.insert(address.clone(), Link { label: label.clone(), member, up: None });
            orders.push(Order::Open { address, label, name, member });
        }
        let seeds: Vec<&String> = self.seeds.values().flatten().collect();
        let members: BTreeSet<&String> = self.members.values().map(|member| &member.address).collect();
        self.found.retain(|address, _| seeds.contains(&address) || members.contains(&address));
        let connected: BTreeSet<NodeId> = self.links.values().filter_map(|link| link.up).collect();
        let lost = self.connected.difference(&connected).map(|node| Order::Tell(LinkEvent::Lost { node: *node }));
        orders.extend(lost);
        self.connected = connected;
        orders
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::Life;

    fn id(number: u8) -> NodeId {
        NodeId(uuid::Uuid::from_bytes([number; 16]))
    }

    /// The ring knows n1 to n3; `heard` has the addresses of those that were heard of.
    fn admission(heard: &[(u8, &str)]) -> Admission {
        let member = |number: u8| {
            let said = heard.iter().find(|(who, _)| *who == number).map(|(_, address)| address.to_string());
            let life = said.is_some().then_some(Life(1));
            (id(number), Member { name: format!("n{number}"), address: said.unwrap_or(format!("old{number}")), life })
        };
        Admission { members: (1..=3).map(member).collect(), ..Admission::default() }
    }

    /// n1, at `own`.
    fn machine(own: &str) -> Machine {
        Machine::new(id(1), own)
    }

    fn shown(orders: Vec<Order>) -> String {
        let line = |order| match order {
            Order::Close { address } => format!("-{address}"),
            Order::Open { address, label, member, .. } => {
                let whoever = if member.is_none() { "?" } else { "" };
                if label == address {
                    format!("+{address}{whoever}")
                } else {
                    format!("+{address}{whoever} as {label}")
                }
            }
            Order::TooManyPeers => "crowded".into(),
            Order::Tell(LinkEvent::Up { peer }) => format!("up {}", peer.name),
            Order::Tell(LinkEvent::Lost { node }) => format!("lost n{}", node.0.as_bytes()[0]),
        };
        orders.into_iter().map(line).collect::<Vec<_>>().join(" ")
    }

    fn route(machine: &Machine, to: u8) -> String {
        machine.routes().get(&id(to)).map(|address| address.to_string()).unwrap_or_default()
    }

    /// Of the only seed.
    fn answers(machine: &Machine) -> Vec<Option<NodeId>> {
        machine.seeds()[0].answers.values().copied().collect()
    }

    #[test]
    fn members_that_all_moved_are_found_by_their_seeds_and_served_at_once() {
        let mut machine = machine("new1");
        assert_eq!(shown(machine.admit(&admission(&[]))), "+old2 as n2 +old3 as n3");
        assert_eq!(shown(machine.dial("seed2", vec!["new2".into()])), "+new2?");
        assert_eq!(shown(machine.found("new2", Found::Node(id(2)))), "", "the link that was tried stays beside it");
        assert_eq!((route(&machine, 2), route(&machine, 3)), ("new2".into(), "old3".into()));
        assert_eq!(shown(machine.admit(&admission(&[(2, "new2")]))), "-old2", "it said where it is");
        assert_eq!(
            shown(machine.admit(&admission(&[(2, "new2"), (3, "new3")]))),
            "-old3 +new3 as n3",
            "others said so"
        );
    }

    #[test]
    fn of_several_addresses_of_a_member_its_own_is_kept_and_the_others_come_back_with_need() {
        let mut machine = machine("n1:7");
        assert_eq!(shown(machine.dial("kula:7", vec!["ip1".into(), "ip2".into()])), "+ip1? +ip2?");
        assert_eq!(shown(machine.found("ip1", Found::Ourselves)), "-ip1");
        assert_eq!(answers(&machine), [Some(id(1)), None]);
        machine.found("ip2", Found::Node(id(2)));
        assert_eq!(answers(&machine), [Some(id(1)), Some(id(2))]);
        machine.admit(&admission(&[(2, "n2:7")]));
        assert_eq!(route(&machine, 2), "ip2");
        assert_eq!(shown(machine.found("n2:7", Found::Node(id(2)))), "-ip2");
        assert_eq!(shown(machine.dial("kula:7", vec!["ip1".into(), "ip2".into()])), "", "both are known");
        assert_eq!(answers(&machine), [Some(id(1)), Some(id(2))]);
        assert_eq!(shown(machine.found("n2:7", Found::Nobody)), "+ip2? lost n2");
        assert_eq!(
            shown(machine.dial("kula:7", vec!["ip1".into(), "ip5".into()])),
            "-ip2 +ip5?",
            "it has a new address"
        );
    }

    #[test]
    fn a_rumour_of_another_address_does_not_end_a_link_that_is_up() {
        let mut machine = machine("n1:7");
        machine.admit(&admission(&[(2, "n2:7")]));
        machine.found("n2:7", Found::Node(id(2)));
        assert_eq!(shown(machine.admit(&admission(&[(2, "copy:7")]))), "+copy:7", "its copy says so, perhaps");
        assert_eq!(route(&machine, 2), "n2:7");
        assert_eq!(shown(machine.found("n2:7", Found::Nobody)), "-n2:7 lost n2");
        assert_eq!(shown(machine.found("copy:7", Found::Node(id(2)))), "");
        assert_eq!(route(&machine, 2), "copy:7");
    }

    #[test]
    fn members_that_exchanged_their_addresses_are_told_apart() {
        let mut machine = machine("old2");
        // Our own is n2's of before.
        assert_eq!(shown(machine.admit(&admission(&[]))), "+old3 as n3");
        assert_eq!(shown(machine.dial("s", vec!["old2".into(), "old3".into()])), "", "tried already");
        assert!(machine.is_seed("old3"), "so that whoever answers is welcome");
        machine.found("old3", Found::Node(id(2)));
        assert_eq!((route(&machine, 2), route(&machine, 3)), ("old3".into(), "old3".into()));
        assert_eq!(shown(machine.admit(&admission(&[(2, "old3")]))), "");
        assert_eq!(
            shown(machine.admit(&admission(&[(2, "old3"), (3, "old1")]))),
            "+old1",
            "the other link has its label"
        );
        assert_eq!(route(&machine, 3), "old1");
    }

    #[test]
    fn a_member_is_found_again_at_an_address_that_another_one_had_meanwhile() {
        let mut machine = machine("n1:7");
        machine.admit(&admission(&[(2, "n2:7"), (3, "n3:7")]));
        machine.dial("n3:7", vec!["n3:7".into()]);
        machine.found("n3:7", Found::Node(id(2)));
        assert_eq!(shown(machine.found("n2:7", Found::Node(id(2)))), "-n3:7", "n2 has left it");
        assert_eq!(shown(machine.dial("n3:7", vec!["n3:7".into()])), "+n3:7 as n3");
        assert_eq!(shown(machine.found("n3:7", Found::Node(id(3)))), "");
        assert_eq!(route(&machine, 3), "n3:7");
    }

    #[test]
    fn who_belongs_no_more_has_no_link() {
        let mut machine = machine("n1:7");
        machine.admit(&admission(&[(2, "n2:7"), (3, "n3:7")]));
        machine.found("n2:7", Found::Node(id(2)));
        assert_eq!(shown(machine.admit(&Admission::default())), "-n2:7 -n3:7 lost n2");
        assert_eq!(route(&machine, 2), "");
    }

    fn introduction(number: u8) -> Introduction {
        Introduction {
            cluster: None,
            cluster_name: "c".into(),
            node: id(number),
            life: Life(1),
            boot: 1,
            name: format!("n{number}"),
            address: format!("n{number}:7"),
            ring_version: 0,
            directory_age: None,
        }
    }

    #[test]
    fn others_are_told_of_a_node_whose_link_is_up_and_when_its_last_one_is_gone() {
        let mut machine = machine("n1:7");
        machine.admit(&admission(&[(2, "n2:7")]));
        machine.dial("seed", vec!["ip2".into()]);
        assert_eq!(shown(machine.linked("ip2", introduction(2))), "up n2");
        assert_eq!(shown(machine.linked("n2:7", introduction(2))), "-ip2 up n2");
        assert_eq!(shown(machine.found("ip2", Found::Nobody)), "", "it was closed");
        assert_eq!(shown(machine.linked("gone", introduction(3))), "", "nothing leads there any more");
        assert_eq!(shown(machine.found("n2:7", Found::Nobody)), "+ip2? lost n2");
    }

    #[test]
    fn links_are_bounded_and_it_is_said_once() {
        let mut machine = machine("n1:7");
        let addresses = |count: usize| (0..count).map(|number| format!("a{number}")).collect::<Vec<_>>();
        let orders = machine.dial("many", addresses(limits::PEERS_MAX + 3));
        assert_eq!((orders.len(), &orders[0]), (1 + limits::PEERS_MAX, &Order::TooManyPeers));
        assert_eq!(machine.dial("many", addresses(limits::PEERS_MAX + 4)), []);
    }
}
