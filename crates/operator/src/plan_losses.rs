//! The losses of a plan that the ring cannot judge alone (`docs/mechanism/streaming.md`, "Plans that need `--accept-loss`").
//!
//! The ring refuses to give up a quorum of a key's owners. Whether a keyspace has data, and which of its fallbacks are down, is known
//! only to the node that takes the commit.

use crate::{Operator, OperatorError, by_number, limits, survey::listed};
use kula_clock::Clock;
use kula_placement::{KeyspaceSettings, Level, Mode, Ring, RingNode, StagedChange};
use kula_types::{Mono, Name, NodeId};
use kula_wire::verbs::status::AskNewest;
use std::collections::BTreeSet;

impl Operator {
    /// Refuses to commit the plan of `version` if it has such a loss. The ring refuses a plan that has changed since.
    pub(crate) async fn check_losses(&self, version: u64) -> Result<(), OperatorError> {
        let until = self.clock().mono().after(limits::PLAN_RING_TIMEOUT);
        while self.parts().ring.load().version < version && self.clock().mono() < until {
            tokio::time::sleep(limits::PLAN_RING_PAUSE).await;
        }
        let ring = self.parts().ring.load();
        if ring.version < version {
            let why = format!("this node has ring {}, and cannot check the plan of ring {version}", ring.version);
            let next = "kula plan show: the plan as it is now, with the version to commit".into();
            return Err(OperatorError::PlanConflict { why, next });
        }
        let losses = if ring.has_plan_of(version, false) { self.planned_losses(&ring).await } else { Vec::new() };
        if losses.is_empty() {
            return Ok(());
        }
        let why = format!("{}, so the commit needs --accept-loss", losses.join("; "));
        let next = format!(
            "kula plan commit --version {} --accept-loss: goes on; kula plan clear: drops the plan",
            ring.version
        );
        Err(OperatorError::PlanConflict { why, next })
    }

    /// The losses of the planned changes; none for a plan that the ring refuses in any case.
    pub(crate) async fn planned_losses(&self, ring: &Ring) -> Vec<String> {
        // A new placement is costly in a large cluster, and joins take nothing away.
        if ring.staged.iter().all(|change| matches!(change, StagedChange::Join { .. })) {
            return Vec::new();
        }
        match ring.begin_transfer(true) {
            Ok(next) if ring.transfer.is_some() || ring.stranded_by(&next).is_empty() => self.losses(ring, &next).await,
            Ok(_) | Err(_) => Vec::new(),
        }
    }

    /// A sentence for each loss that the step from `ring` to `next` can bring to the users' keyspaces.
    pub(crate) async fn losses(&self, ring: &Ring, next: &Ring) -> Vec<String> {
        // Members are asked, because gossip suspects all of them for a moment after this node has stalled.
        let are_given_up = |silent: &BTreeSet<NodeId>| silent.iter().all(|node| next.is_lost(*node));
        let silent = self.absent_members(ring, limits::PRESENCE_TIMEOUT, are_given_up).await;
        let answering = ring.nodes.iter().map(|it| it.id).filter(|it| !silent.contains(it) && !ring.is_lost(*it));
        let answering = BTreeSet::from_iter(answering);
        let (schema, deadline) = (self.parts().schema.load(), self.clock().mono().after(limits::HAS_DATA_TIMEOUT));
        let used =
            BTreeSet::from_iter(schema.tables().filter(|table| !table.is_internal()).map(|table| &table.keyspace));
        let (absent, mut losses) = (absent(ring, next, |node| answering.contains(&node)), Vec::new());
        for keyspace in used {
            let (fewer, hidden) = (fewer_copies(ring, next, keyspace), sloppy_quorum(ring, keyspace, &absent));
            if fewer.is_some() && self.may_have_data(ring, keyspace, answering.clone(), deadline).await {
                losses.extend(fewer);
            }
            losses.extend(hidden);
        }
        losses
    }

    /// False only if, for each table of the keyspace, a node of every quorum of its owners has answered that it is empty.
    async fn may_have_data(
        &self,
        ring: &Ring,
        keyspace: &Name,
        mut answering: BTreeSet<NodeId>,
        deadline: Mono,
    ) -> bool {
        let (parts, schema) = (self.parts(), self.parts().schema.load());
        for table in schema.tables().filter(|table| table.keyspace == *keyspace).map(|table| table.id) {
            let (others, ask) =
                (Vec::from_iter(answering.iter().copied().filter(|it| *it != parts.me)), AskNewest { table });
            let own = self.own_newest(table, deadline.since(self.clock().mono()));
            let (own, others) = futures::future::join(own, parts.peers.ask_all(others, &ask, deadline)).await;
            let others = others.into_iter().map(|(node, answer)| (node, answer.ok().map(|newest| newest.timestamp)));
            for (node, answer) in others.chain([(parts.me, own.ok())]) {
                match answer {
                    Some(Some(_)) => return true,
                    Some(None) => {}
                    None => _ = answering.remove(&node),
                }
            }
        }
        let strict = |settings: &KeyspaceSettings| KeyspaceSettings { mode: Mode::Strict, ..settings.clone() };
        ring.settings(keyspace).is_some_and(|it| has_quorum_among(ring, &strict(it), |node| !answering.contains(&node)))
    }
}

/// Whether some nodes could acknowledge a write at `QUORUM` or `LOCAL_QUORUM` by themselves.
fn has_quorum_among(ring: &Ring, settings: &KeyspaceSettings, is_among: impl Fn(NodeId) -> bool) -> bool {
    let is_other = |node| !is_among(node);
    ring.range_groups(settings).iter().any(|group| !group.holders.have(Level::MeetsQuorums, None, &is_other))
}

/// The members with data that are lost under `next` or down, in the data centres in which it gives up a member. Those that are only
/// down count, because a later plan that gives them up no longer knows of this one.
fn absent(ring: &Ring, next: &Ring, is_up: impl Fn(NodeId) -> bool) -> BTreeSet<NodeId> {
    let owners = || ring.nodes.iter().filter(|node| node.weight > 0);
    let is_gone = |node: &RingNode| next.is_lost(node.id);
    let struck =
        BTreeSet::from_iter(owners().filter(|node| is_gone(node) && !ring.is_lost(node.id)).map(|node| &node.dc));
    owners()
        .filter(|node| struck.contains(&node.dc) && (is_gone(node) || !is_up(node.id)))
        .map(|node| node.id)
        .collect()
}

/// The sentence about a sloppy keyspace whose quorum writes may be at the `absent` members alone.
fn sloppy_quorum(ring: &Ring, keyspace: &Name, absent: &BTreeSet<NodeId>) -> Option<String> {
    let settings = ring.settings(keyspace).filter(|settings| settings.mode == Mode::Sloppy && !absent.is_empty())?;
    has_quorum_among(ring, settings, |node| absent.contains(&node)).then(|| {
        let mut names = Vec::from_iter(absent.iter().map(|node| ring.name_of(*node)));
        names.sort_by_cached_key(|name| by_number(name));
        format!("keyspace {keyspace} is sloppy, and may have quorum writes that only {} acknowledged", listed(&names))
    })
}

/// The sentence about a keyspace that ends up with fewer copies than it has, and than its replication factor: in a data centre, or
/// in the whole cluster. A data centre that closes counts only for a keyspace that names it.
fn fewer_copies(ring: &Ring, next: &Ring, keyspace: &Name) -> Option<String> {
    let (before, after) = (ring.settings(keyspace)?, next.settings(keyspace)?);
    let final_copies = |ring: &Ring, settings: &KeyspaceSettings, dc: &str| {
        ring.final_owners_in(dc).min(settings.rf_after_in(dc) as usize)
    };
    let wanted = after.next.clone().unwrap_or_else(|| after.replication());
    let mut all_had = 0;
    for dc in &ring.datacentres {
        // The transfer under way has not added its copies yet, and the operator has accepted those that it takes.
        let owners = BTreeSet::from_iter(&dc.owners).len();
        let had = owners.min(before.rf_in(&dc.name) as usize).min(final_copies(ring, before, &dc.name));
        let (left, rf) = (final_copies(next, after, &dc.name), after.rf_after_in(&dc.name) as usize);
        if left < had.min(rf) && (left > 0 || !wanted.rf_by_dc.is_empty()) {
            return Some(format!("keyspace {keyspace} would keep {left} of its {rf} replicas in {}", dc.name));
        }
        all_had += had;
    }
    let (left, rf) = (next.rf_final(after), wanted.rf as usize);
    (left < all_had.min(rf)).then(|| format!("keyspace {keyspace} would keep {left} of its {rf} replicas"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{id, ring};
    use kula_placement::Replication;

    fn m() -> Name {
        "m".parse().unwrap()
    }

    /// So many nodes in dc1 and in dc2, on three racks, and the keyspace m.
    fn cluster(near: u128, far: u128, rf: &str, mode: Mode) -> Ring {
        let place = |(number, node): (u128, &RingNode)| {
            let dc = if number <= near { "dc1" } else { "dc2" };
            RingNode { dc: dc.into(), rack: format!("r{}", number % 3), ..node.clone() }
        };
        let flat = ring(near + far);
        let mut facts = flat.with_nodes((1..).zip(&flat.nodes).map(place).collect()).unwrap().facts().clone();
        let settings = KeyspaceSettings { mode, ..KeyspaceSettings::default() };
        facts.keyspaces.insert(m(), settings.with_replication(Replication::parse(rf).unwrap()));
        Ring::new(facts).unwrap()
    }

    fn committed(ring: &Ring, changes: &[StagedChange]) -> Ring {
        let staged = changes.iter().fold(ring.clone(), |ring, change| ring.with_staged(change.clone()).unwrap());
        staged.begin_transfer(true).unwrap()
    }

    fn fewer(ring: &Ring, changes: &[StagedChange]) -> Option<String> {
        fewer_copies(ring, &committed(ring, changes), &m()).map(|text| text.replace("keyspace m would keep ", ""))
    }

    fn leave(number: u128) -> StagedChange {
        StagedChange::Leave { node: id(number) }
    }

    fn remove(number: u128) -> StagedChange {
        StagedChange::Remove { node: id(number) }
    }

    fn replicate(rf: &str) -> StagedChange {
        StagedChange::Replicate { keyspace: m(), replication: Replication::parse(rf).unwrap() }
    }

    #[test]
    fn each_way_below_the_factor_is_a_loss_and_a_lower_factor_or_a_small_beginning_is_none() {
        let three = cluster(3, 0, "3", Mode::Strict);
        let moved = StagedChange::Move { node: id(3), dc: "dc2".into(), rack: "r1".into() };
        for change in [leave(3), remove(3), StagedChange::Weight { node: id(3), weight: 0 }, moved] {
            assert_eq!(fewer(&three, &[change]).unwrap(), "2 of its 3 replicas in dc1");
        }
        assert_eq!(fewer(&three, &[leave(3), replicate("2")]), None);
        assert_eq!(fewer(&three, &[replicate("5")]), None);
        assert_eq!(fewer(&cluster(4, 0, "3", Mode::Strict), &[leave(3)]), None);
        assert_eq!(fewer(&cluster(2, 0, "3", Mode::Strict), &[leave(2)]).unwrap(), "1 of its 3 replicas in dc1");
        let new = RingNode { id: id(7), ..three.nodes[2].clone() };
        assert_eq!(fewer(&three, &[StagedChange::Replace { old: id(3), new }]), None);
    }

    #[test]
    fn a_data_centre_closes_without_a_loss_if_the_others_hold_the_factor() {
        let closing = [leave(4), leave(5)];
        assert_eq!(fewer(&cluster(3, 2, "3", Mode::Strict), &closing), None);
        let named = cluster(3, 2, "dc1=3,dc2=2", Mode::Strict);
        assert_eq!(fewer(&named, &closing).unwrap(), "0 of its 2 replicas in dc2");
        assert_eq!(fewer(&named, &[leave(4), leave(5), replicate("dc1=3")]), None);
        assert_eq!(fewer(&named, &[replicate("dc2=3")]).unwrap(), "2 of its 3 replicas");
        let small = cluster(1, 2, "3", Mode::Strict);
        assert_eq!(fewer(&small, &[leave(2), leave(3)]).unwrap(), "1 of its 3 replicas");
    }

    #[test]
    fn copies_that_a_transfer_has_not_added_or_is_taking_already_are_no_further_loss() {
        let two = cluster(2, 0, "3", Mode::Strict);
        let node = RingNode { id: id(7), name: "n7".into(), ..two.nodes[0].clone() };
        assert_eq!(fewer(&committed(&two, &[StagedChange::Join { node }]), &[remove(7)]), None);
        let shrinking = committed(&cluster(3, 0, "3", Mode::Strict), &[leave(3)]);
        assert_eq!(fewer(&shrinking, &[remove(3)]), None);
        assert_eq!(fewer(&shrinking, &[remove(2), remove(3)]).unwrap(), "1 of its 3 replicas in dc1");
    }

    #[test]
    fn a_dead_rack_hides_quorum_writes_only_of_a_sloppy_keyspace() {
        let hides = |mode, changes: &[StagedChange], down: &[u128]| {
            let ring = cluster(6, 0, "3", mode);
            let next = committed(&ring, changes);
            assert!(next.unsure_partitions().unwrap().is_empty());
            sloppy_quorum(&ring, &m(), &absent(&ring, &next, |node| down.iter().all(|it| id(*it) != node))).is_some()
        };
        assert!(!hides(Mode::Strict, &[remove(1), remove(4)], &[1, 4]));
        assert!(hides(Mode::Sloppy, &[remove(1), remove(4)], &[1, 4]) && hides(Mode::Sloppy, &[remove(1)], &[1, 4]));
        assert!(!hides(Mode::Sloppy, &[remove(1)], &[1]) && !hides(Mode::Sloppy, &[leave(2)], &[1, 4]));
    }
}
