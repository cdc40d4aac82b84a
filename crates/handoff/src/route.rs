//! Chooses the receivers of a hint whose target may no longer own the key. Pure.

use crate::{HandoffError, Kept, StoreHint, mark, record::Hint, step::Outcome};
use kula_actor::{FanIn, Lost, Message, Reply};
use kula_fault::{Mutant, planted};
use kula_gossip::{Membership, PeerView};
use kula_lattice::Mutation;
use kula_placement::{KeyspaceSettings, Ring};
use kula_schema::Schema;
use kula_types::NodeId;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Route {
    /// The target owns the key.
    Target,
    /// The target is about to hand the key over: these new owners get the write too, and first.
    TargetAfter(Vec<NodeId>),
    /// The target does not own the key any more. These nodes do.
    Owners(Vec<NodeId>),
    /// The keeper leaves while the target is away. The owners that are up get the write, and then `heir` keeps the hint.
    Heir { heir: NodeId, owners: Vec<NodeId> },
}

/// A hint that is ready to be sent.
#[derive(Debug)]
pub struct Parcel {
    pub hint: Hint,
    /// The node that gets it in the place of its target.
    pub heir: Option<Heir>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heir {
    pub node: NodeId,
    /// Whether no owner is up, so that repair could not bring the target this write.
    pub is_last_copy: bool,
}

/// Whether a keeper that is about to leave gives its hints for this target to other members.
pub(crate) fn bequeaths(ring: &Ring, membership: &Membership, target: NodeId) -> bool {
    ring.has_handed_over(membership.me) && is_away(membership, target) && !is_gone(ring, target)
}

/// A member that has been down since before this node's start may be unknown to its gossip.
fn is_away(membership: &Membership, node: NodeId) -> bool {
    node != membership.me && membership.get(node).is_none_or(PeerView::is_away)
}

/// Whether this member will never answer again: it was removed from the ring, or another one takes its place.
pub(crate) fn is_gone(ring: &Ring, target: NodeId) -> bool {
    has_left(ring, target) || (!ring.is_none() && ring.is_lost(target))
}

/// Whether the node is no member any more, so that no further write is meant for it.
pub fn has_left(ring: &Ring, target: NodeId) -> bool {
    !ring.is_none() && ring.node(target).is_none()
}

pub fn route(ring: &Ring, schema: &Schema, target: NodeId, hint: &Hint) -> Route {
    route_from(ring, schema, None, target, hint)
}

/// The route of a hint that this node holds.
pub fn route_here(ring: &Ring, schema: &Schema, membership: &Membership, target: NodeId, hint: &Hint) -> Route {
    match route_from(ring, schema, Some(membership.me), target, hint) {
        Route::Target if bequeaths(ring, membership, target) => {
            route_to_heir(ring, schema, target, hint, |node| is_away(membership, node))
        }
        route => route,
    }
}

/// The heir is a fallback in the target's data centre if one is up, because sloppy reads look for guests there.
fn route_to_heir(ring: &Ring, schema: &Schema, target: NodeId, hint: &Hint, is_away: impl Fn(NodeId) -> bool) -> Route {
    let Some(settings) = settings_of(ring, schema, hint) else { return Route::Owners(Vec::new()) };
    let list = ring.preference_list(settings, hint.token);
    let is_up = |node: &NodeId| !is_away(*node) && !ring.is_lost(*node);
    let owners: Vec<NodeId> = list.owners.into_iter().filter(is_up).collect();
    let (far, near): (Vec<NodeId>, Vec<NodeId>) =
        list.fallbacks.into_iter().filter(is_up).partition(|node| ring.are_distant(*node, target));
    let heir = near.first().or(owners.first()).or(far.first()).copied();
    heir.map_or(Route::Target, |heir| Route::Heir { heir, owners })
}

fn settings_of<'a>(ring: &'a Ring, schema: &Schema, hint: &Hint) -> Option<&'a KeyspaceSettings> {
    ring.settings(&schema.table(Mutation::decode(&mark::without(&hint.mutation)).ok()?.table)?.keyspace)
}

/// The route of a hint that `keeper` holds, by the ring alone.
fn route_from(ring: &Ring, schema: &Schema, keeper: Option<NodeId>, target: NodeId, hint: &Hint) -> Route {
    // Before the first transfer every target owns the keys of its hints. A write that cannot be decoded, or whose
    // table is unknown, also goes to its target, whose answer decides.
    let Some(settings) = settings_of(ring, schema, hint) else {
        // A dropped table has no owners, and nobody misses its writes.
        return if is_gone(ring, target) { Route::Owners(Vec::new()) } else { Route::Target };
    };
    if planted(Mutant::HintForFormerOwner) {
        return Route::Target;
    }
    let list = ring.preference_list(settings, hint.token);
    let is_here = |node: &NodeId| !ring.is_lost(*node);
    // A lost member that leaves has successors, and its hints wait for them. One that stays has none in this transfer,
    // and the transfer cannot end while a leaving member keeps such a hint.
    if ring.is_lost(target) && !ring.is_leaving(target) {
        let owners: Vec<NodeId> = list.owners.into_iter().filter(is_here).collect();
        let can_wait = keeper.is_some_and(|keeper| !ring.is_leaving(keeper));
        // Without another owner the hint is the last copy, so it waits for the successor that the next transfer brings.
        return if owners.is_empty() && can_wait { Route::Target } else { Route::Owners(owners) };
    }
    match list.sets {
        None if list.owners.contains(&target) => Route::Target,
        Some(sets) if sets.after.contains(&target) => Route::Target,
        Some(sets) if sets.before.contains(&target) && is_here(&target) => Route::TargetAfter(
            sets.after.into_iter().filter(|node| !sets.before.contains(node) && is_here(node)).collect(),
        ),
        None | Some(_) => Route::Owners(list.owners.into_iter().filter(is_here).collect()),
    }
}

/// A write that this node itself lacks as an owner.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct OwnHint {
    pub hint: Hint,
    /// The answer is whether the write is durable here.
    pub reply: Reply<bool>,
}

/// The first step in the delivery of a hint.
pub enum FirstStep {
    /// The hint is sent to its target or heir.
    Deliver(Parcel),
    /// The write goes to the key's new owners: as hints, and directly if this node is one of them.
    PassOn { hints: Vec<StoreHint>, own: Option<OwnHint> },
}

/// The step that follows `FirstStep::PassOn`.
pub enum NextStep {
    /// The hint is sent to its target or heir.
    Deliver(Parcel),
    /// The delivery ends as if the target had given this answer.
    Conclude(Outcome),
}

impl Route {
    /// Begins the delivery of a hint by this route. After `FirstStep::PassOn`, `then` is called when all owners have answered.
    pub fn begin(self, me: NodeId, hint: Hint, then: impl FnOnce(NextStep) + Send + 'static) -> FirstStep {
        let (owners, when_durable) = match self {
            Route::Target => return FirstStep::Deliver(Parcel { hint, heir: None }),
            Route::TargetAfter(owners) => (owners, NextStep::Deliver(Parcel { hint: hint.clone(), heir: None })),
            Route::Heir { heir, owners } => {
                let heir = Some(Heir { node: heir, is_last_copy: owners.is_empty() });
                (owners, NextStep::Deliver(Parcel { hint: hint.clone(), heir }))
            }
            Route::Owners(owners) => (owners, NextStep::Conclude(Outcome::Applied)),
        };
        let all = FanIn::new(Reply::new(move |is_durable| {
            then(match is_durable {
                Ok(true) => when_durable,
                Ok(false) | Err(Lost) => NextStep::Conclude(Outcome::NotNow("the new owners could not be sent it")),
            });
        }));
        let hints = owners.iter().filter(|owner| **owner != me).map(|owner| StoreHint {
            is_guest: false,
            target: *owner,
            token: hint.token,
            mutation: hint.mutation.clone(),
            reply: all.reply(|kept: Result<Kept, HandoffError>| kept.is_ok()),
        });
        let hints = hints.collect();
        let own = owners.contains(&me).then(|| OwnHint { hint, reply: all.reply(|is_durable| is_durable) });
        FirstStep::PassOn { hints, own }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_lattice::Partition;
    use kula_placement::{Partitioner, PhaseStep, RingContextKey, RingNode, Secret, StagedChange};
    use kula_types::{Actor, ClusterId, Dot, PartitionKey, Timestamp};
    use uuid::Uuid;

    fn four_members() -> Ring {
        let node = |number: u128| {
            let (id, name) = (NodeId(Uuid::from_u128(number)), format!("n{number}"));
            RingNode { id, address: format!("{name}:7000"), name, dc: "dc1".into(), rack: "r1".into(), weight: 1 }
        };
        let key = RingContextKey { id: 1, secret: Secret::new([1; 32]), retired: None };
        let ring = Ring::first(
            ClusterId(Uuid::nil()),
            "test".into(),
            Partitioner::Murmur3,
            8,
            (1..=4).map(node).collect(),
            key,
        );
        let mut facts = ring.unwrap().facts().clone();
        facts.keyspaces.insert("kv".parse().unwrap(), Default::default());
        Ring::new(facts).unwrap()
    }

    /// scylladb#20558, as pull request 20488 describes it: a hint went only to a node that was leaving, after that node's
    /// data had been streamed, and so the successor never got the write.
    #[test]
    fn a_hint_for_a_leaving_node_is_not_done_before_its_successor_has_it() {
        let (ring, schema, key) = (four_members(), Schema::first(), PartitionKey("cart".into()));
        let (table, token, mid) =
            (schema.tables().next().unwrap().id, ring.token(&key), Dot::new(Actor(1), 0, 1).unwrap());
        let mutation = Mutation { table, token, key, mid, previous: 0, delta: Partition::default() }.encode();
        let hint = Hint { token, stored: Timestamp::from_micros(1).unwrap(), mutation };
        let owners = ring.owners(&Default::default(), token).owners;
        let (leaver, keeper) = (owners[0], owners[1]);
        let successor = ring.nodes.iter().map(|node| node.id).find(|node| !owners.contains(node)).unwrap();
        let next_phase = |ring: &Ring| {
            let step = PhaseStep { partition: ring.partition(token), from: ring.phase(token), is_back: false };
            ring.with_steps(&[step]).unwrap().unwrap()
        };

        let begun = ring.with_staged(StagedChange::Leave { node: leaver }).unwrap().begin_transfer(false).unwrap();
        let moving = next_phase(&begun);
        let (sender, next) = std::sync::mpsc::sync_channel(1);
        let first =
            route(&moving, &schema, leaver, &hint).begin(keeper, hint.clone(), move |step| sender.send(step).unwrap());
        let FirstStep::PassOn { hints, own: None } = first else { panic!("the hint went to the leaving node alone") };
        assert_eq!(hints.iter().map(|hint| hint.target).collect::<Vec<_>>(), [successor]);
        // The successor's copy is not stored, so the hint must stay.
        drop(hints);
        assert!(matches!(next.try_recv(), Ok(NextStep::Conclude(Outcome::NotNow(_)))));

        let Route::Owners(after) = route(&next_phase(&moving), &schema, leaver, &hint) else { panic!("not rerouted") };
        assert!(after.contains(&successor) && !after.contains(&leaver));

        let guest = Hint { mutation: mark::with(&hint.mutation), ..hint.clone() };
        assert_eq!(route(&next_phase(&moving), &schema, leaver, &guest), Route::Owners(after.clone()));

        // The leaving node's own hint for an absent owner goes to the other two, and one of them keeps it.
        let route = route_to_heir(&next_phase(&moving), &schema, after[0], &hint, |node| node == after[0]);
        assert_eq!(route, Route::Heir { heir: after[1], owners: after[1..].to_vec() });

        // The fallbacks of the first data centre come first in the list, and must not get the hints of the second.
        let far = |number: u128| {
            let (id, name) = (NodeId(Uuid::from_u128(number)), format!("n{number}"));
            RingNode { id, name, dc: "dc2".into(), ..ring.nodes[0].clone() }
        };
        let spread = ring.with_nodes(ring.nodes.iter().cloned().chain((5..=8).map(far)).collect()).unwrap();
        let target = spread.owners(&Default::default(), token).owners[5];
        let route = route_to_heir(&spread, &schema, target, &hint, |node| node == target);
        assert!(matches!(route, Route::Heir { heir, .. } if !spread.are_distant(heir, target)));
    }
}
