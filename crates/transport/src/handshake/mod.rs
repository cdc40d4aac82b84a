//! The handshake: decides which nodes may connect. Pure; both sides apply the same rules.
//!
//! If several rules are broken, an operator sees only the first one, so the order matters. For a node of another
//! cluster the reason must be the cluster, and not, for example, an address that is taken.

#[cfg(test)]
mod judgements;

use crate::{
    acceptance::{RefusedBy, is_of_directory},
    admission::{Admission, LocalNode},
    error::Disconnect,
    link::machine::Event,
    processes::{Processes, SecondProcess},
};
use bytes::Bytes;
use kula_clock::DirectoryAges;
use kula_types::{DirectoryAge, Mono, NodeId};
use kula_wire::{
    PROTOCOL_MAX, PROTOCOL_MIN, decode, encode,
    verbs::link::{Hello, Introduction, Ping, Refusal, Welcome},
};

/// The state on which the rules of the handshake depend.
pub struct HandshakeContext<'a> {
    pub me: &'a LocalNode,
    pub admission: &'a Admission,
    pub processes: &'a mut Processes,
    /// The ages of this node's data directory and of the members'.
    pub ages: &'a DirectoryAges,
}

impl HandshakeContext<'_> {
    /// Notes that the peer at this address refused this node.
    pub fn record_refusal(&mut self, now: Mono, address: &str, refusal: &Refusal) {
        if matches!(refusal, Refusal::WentBack { node, .. } if *node == self.me.node) {
            self.ages.refused();
        }
        if is_of_directory(refusal, self.me.node, self.admission.cluster.is_some()) {
            let member = self.admission.members.values().find(|member| member.address == address);
            let peer = member.map_or(address, |member| &member.name).to_owned();
            self.processes.acceptance.refused(now, address, RefusedBy { peer, why: refusal.clone() });
        }
    }

    /// Drops the refusals that no longer count after the admission has changed.
    pub fn recheck_refusals(&mut self) {
        let (me, has_ring) = (self.me.node, self.admission.cluster.is_some());
        self.processes.acceptance.recheck(|refusal| is_of_directory(refusal, me, has_ring));
    }

    /// Checks a connected peer again, because either side may have joined a cluster since the handshake.
    pub fn recheck(&self, node: NodeId) -> Result<(), Refusal> {
        if let Some(protocol) = self.processes.protocol_of(node) {
            negotiate((self.admission.protocol_min(), PROTOCOL_MAX), (protocol, protocol))?;
        }
        match (self.admission.cluster, self.admission.strangers.get(&node)) {
            (Some(ours), Some(theirs)) if ours != *theirs => {
                Err(Refusal::OtherClusterId { name: self.me.cluster_name.clone(), ours, theirs: *theirs })
            }
            _ => Ok(()),
        }
    }

    /// The answer to a link's `Effect::Ping`: the next ping, or the end of the connection if the peer must be refused
    /// by now.
    pub fn ping<W>(&self, peer: Option<NodeId>) -> Event<W> {
        match peer.map_or(Ok(()), |peer| self.recheck(peer)) {
            // Encoding a plain field does not fail. The peer would refuse an empty ping.
            Ok(()) => Event::Pinging { ping: encode(&Ping { directory_age: self.ages.own() }).unwrap_or_default() },
            Err(refusal) => Event::Broken(Disconnect::Refusing(refusal)),
        }
    }

    /// Handles a peer's ping. An error ends the session.
    pub fn pinged(&self, peer: NodeId, body: &[u8]) -> Result<(), Disconnect> {
        let Ping { directory_age } = decode(body).map_err(|error| Disconnect::Garbage(error.to_string()))?;
        self.record_age(peer, directory_age);
        self.recheck(peer).map_err(Disconnect::Refusing)
    }

    /// Notes the age of a peer's data directory, from its ping.
    pub fn record_age(&self, node: NodeId, age: DirectoryAge) {
        let members = &self.admission.members;
        if let Some(boot) = self.processes.boot_of(node).filter(|_| members.contains_key(&node)) {
            // A ping shows that the peer has accepted this process. The handshake cannot always record that, because
            // links are made before the first ring, when there are no members yet.
            self.ages.welcomed();
            self.ages.heard(node, boot, age, members);
        }
    }
}

/// The first message of the side that connected, encoded.
pub fn hello(me: &LocalNode, admission: &Admission) -> Bytes {
    let introduction = me.introduction(admission);
    // Encoding plain fields does not fail. The peer would refuse an empty hello.
    encode(&Hello { protocol_min: admission.protocol_min(), protocol_max: PROTOCOL_MAX, introduction })
        .unwrap_or_default()
}

/// A hello with the answer to it.
pub struct JudgedHello {
    /// The peer's hello; None if it cannot be read.
    pub hello: Option<Hello>,
    /// Reason why the peer is refused; None if it is welcome.
    pub refusal: Option<Refusal>,
    /// The encoded answer.
    pub answer: Bytes,
}

/// Reads and checks the hello of the side that connected. Its process is registered as by `check_hello`.
pub fn judge_hello(context: &mut HandshakeContext, body: &[u8]) -> JudgedHello {
    let hello = decode::<Hello>(body).ok();
    let judged = hello.as_ref().map_or(Err(Refusal::Malformed), |hello| check_hello(context, hello));
    JudgedHello { hello, answer: encode(&judged).unwrap_or_default(), refusal: judged.err() }
}

/// The other end of a link.
pub struct Destination<'a> {
    pub address: &'a str,
    /// The member for which the link was made.
    pub member: Option<NodeId>,
    /// The address belongs to a seed.
    pub is_seed: bool,
}

/// Reads and checks the answer to this node's hello. On `Ok` the peer's process is registered.
pub fn judge_welcome(
    context: &mut HandshakeContext,
    now: Mono,
    Destination { address, member, is_seed }: Destination,
    body: &[u8],
) -> Result<Introduction, Disconnect> {
    // At a seed's address any node may answer, even if a member was there before.
    let expected = member.filter(|_| !is_seed);
    match decode::<Result<Welcome, Refusal>>(body) {
        Ok(Ok(welcome)) => {
            check_welcome(context, address, expected, &welcome).map_err(Disconnect::Refusing)?;
            Ok(welcome.introduction)
        }
        Ok(Err(refusal)) => {
            context.record_refusal(now, address, &refusal);
            Err(Disconnect::Refused(refusal))
        }
        Err(error) => Err(Disconnect::Garbage(error.to_string())),
    }
}

/// Checks the side that connected. On `Ok` its process is registered, except in a dry run.
pub fn check_hello(context: &mut HandshakeContext, hello: &Hello) -> Result<Welcome, Refusal> {
    let protocol =
        negotiate((context.admission.protocol_min(), PROTOCOL_MAX), (hello.protocol_min, hello.protocol_max))?;
    judge(context, &hello.introduction, protocol)?;
    if hello.introduction.boot == crate::dry_run::BOOT {
        // The real node would otherwise be refused as a second process.
        context.processes.remove(hello.introduction.node);
    }
    Ok(Welcome { protocol, introduction: context.me.introduction(context.admission) })
}

/// The highest protocol version in both ranges.
fn negotiate(ours: (u8, u8), theirs: (u8, u8)) -> Result<u8, Refusal> {
    match theirs {
        (0, _) => Err(Refusal::Malformed),
        (min, max) if min > max => Err(Refusal::Malformed),
        (_, max) if max < ours.0 => Err(Refusal::ProtocolTooOld { ours: ours.0, theirs: max }),
        (min, _) if min > ours.1 => Err(Refusal::ProtocolTooNew { ours: ours.1, theirs: min }),
        (_, max) => Ok(max.min(ours.1)),
    }
}

/// Checks the side that answered at `address`. `expected` is the node that should be there, if that is known. On `Ok`
/// its process is registered.
pub fn check_welcome(
    context: &mut HandshakeContext,
    address: &str,
    expected: Option<NodeId>,
    welcome: &Welcome,
) -> Result<(), Refusal> {
    if !(PROTOCOL_MIN..=PROTOCOL_MAX).contains(&welcome.protocol) {
        return Err(Refusal::Malformed);
    }
    // This node may have got its ring since it sent the hello.
    let protocol = negotiate((context.admission.protocol_min(), PROTOCOL_MAX), (welcome.protocol, welcome.protocol))?;
    let found = welcome.introduction.node;
    match expected {
        Some(expected) if expected != found => {
            Err(Refusal::AnotherNode { address: address.to_owned(), expected, found })
        }
        _ => {
            judge(context, &welcome.introduction, protocol)?;
            let is_member = context.admission.members.contains_key(&found);
            if is_member {
                context.ages.welcomed();
            }
            if is_member || context.admission.cluster.is_none() {
                context.processes.acceptance.welcomed(address);
            }
            Ok(())
        }
    }
}

fn judge(context: &mut HandshakeContext, they: &Introduction, protocol: u8) -> Result<(), Refusal> {
    let HandshakeContext { me, admission, processes, ages } = context;
    if !they.is_sound() {
        return Err(Refusal::Malformed);
    }
    if they.cluster_name != me.cluster_name {
        return Err(Refusal::OtherCluster { ours: me.cluster_name.clone(), theirs: they.cluster_name.clone() });
    }
    if let (Some(ours), Some(theirs)) = (admission.cluster, they.cluster)
        && ours != theirs
    {
        return Err(Refusal::OtherClusterId { name: me.cluster_name.clone(), ours, theirs });
    }
    let node = they.node;
    if node == me.node {
        let itself = they.boot == me.boot;
        let copy = Refusal::SameNodeIdOtherBoot { node, address: me.address.clone() };
        return Err(if itself { Refusal::Yourself } else { copy });
    }
    let member = admission.members.get(&node);
    if member.and_then(|member| member.life).is_some_and(|life| life != they.life) {
        return Err(Refusal::LifeChanged { node });
    }
    let is_stranger = member.is_none() && !admission.successors.contains(&node);
    if is_stranger && let Some(owner) = admission.members.values().find(|member| member.address == they.address) {
        let (address, member) = (they.address.clone(), owner.name.clone());
        return Err(Refusal::StrangerAtMembersAddress { address, member });
    }
    if is_stranger && admission.cluster.is_some() && admission.members.values().any(|member| member.name == they.name) {
        return Err(Refusal::StrangerWithMembersName { member: they.name.clone() });
    }
    processes
        .check(node, they.boot)
        .map_err(|SecondProcess { address }| Refusal::SameNodeIdOtherBoot { node, address })?;
    // Checked after the boot id. A delayed hello of an earlier process also has a lower age than its successor, but
    // must be refused as a second process.
    if member.is_some()
        && let Some(claimed) = they.directory_age
        && let Some(known) = ages.went_back(node, they.boot, claimed)
    {
        return Err(Refusal::WentBack { node, claimed, known });
    }
    processes.add(node, they.boot, &they.address, protocol);
    Ok(())
}
