//! Applies the rule for ranges (`kula_placement::Holders`) to the members that would remain after a stop. Pure.
//!
//! Each range needs a quorum in the cluster and in each data centre, and while it moves, of its old and its new replicas.

use super::{Absent, Loss, OkToStop, witnesses::Witnesses};
use crate::{by_number, survey::listed};
use kula_placement::{Holders, KeyspaceSettings, Level, Mode, Ring};
use kula_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Missing {
    Quorum,
    /// The quorum needs all of its members, so waiting would not help.
    QuorumWithoutSpare,
}

/// The ranges of one replication that miss a quorum, by data centre (None for the cluster), and their missing replicas.
#[derive(Default)]
struct Tally {
    ranges: usize,
    missing: BTreeMap<(Option<String>, Missing), (usize, BTreeSet<NodeId>)>,
}

struct Judge<'a> {
    ring: &'a Ring,
    witnesses: &'a Witnesses,
    stopped: &'a [NodeId],
    /// The members that stay and count, apart from their incomplete ranges.
    staying: BTreeSet<NodeId>,
    answer: OkToStop,
}

pub(super) fn judge(ring: &Ring, witnesses: &Witnesses, stopped: &[NodeId]) -> OkToStop {
    let answer = OkToStop { idle: true, ..OkToStop::default() };
    let mut judge = Judge { ring, witnesses, stopped, staying: BTreeSet::new(), answer };
    judge.members();
    judge.keyspaces();
    judge.voters();
    let mut answer = judge.answer;
    if let Some(ahead) = witnesses.views.values().find(|view| view.ring_version > ring.version) {
        let sentence = format!("{} knows a newer ring than the node that answers; ask again", ahead.name);
        answer.obstacles.push(Loss { sentence, ..Loss::default() });
        answer.idle = false;
    }
    OkToStop { ok: answer.obstacles.is_empty(), ..answer }
}

impl Judge<'_> {
    fn members(&mut self) {
        for node in &self.ring.nodes {
            let away = self.witnesses.away(node.id, self.stopped);
            let is_away = away.is_some();
            let why = away.or_else(|| self.witnesses.fault(node.id));
            if why.is_none() && !self.stopped.contains(&node.id) {
                self.staying.insert(node.id);
            }
            let is_incomplete = !self.witnesses.incomplete_of(node.id).is_empty();
            let why = why.or_else(|| is_incomplete.then(|| "has incomplete ranges".into()));
            self.answer.absent.extend(why.map(|why| Absent { name: node.name.clone(), why, is_away }));
        }
        self.answer.absent.sort_by_cached_key(|absent| by_number(&absent.name));
    }

    fn keyspaces(&mut self) {
        let (ring, mut tallies) = (self.ring, BTreeMap::new());
        for (keyspace, settings) in &ring.keyspaces {
            let tally = tallies.entry((settings.replication(), &settings.next)).or_insert_with(|| self.tally(settings));
            for ((datacentre, missing), (ranges, nodes)) in &tally.missing {
                let level = datacentre.as_ref().map_or("QUORUM".into(), |dc| format!("LOCAL_QUORUM in {dc}"));
                let sentence =
                    format!("keyspace {keyspace}: {ranges} of {} ranges would have no {level}", tally.ranges);
                let (keyspace, datacentre) = (Some(keyspace.to_string()), datacentre.clone());
                self.report(*missing, nodes, Loss { keyspace, datacentre, ranges: *ranges, sentence });
            }
        }
    }

    fn tally(&mut self, settings: &KeyspaceSettings) -> Tally {
        let (ring, mut tally) = (self.ring, Tally::default());
        let ranges = (0..ring.partitions).flat_map(|at| ring.segments(at).into_iter().map(move |range| (at, range)));
        for (partition, range) in ranges {
            tally.ranges += 1;
            let is_complete = |node| self.witnesses.incomplete_of(node).binary_search(&partition).is_err();
            let stays = |node: NodeId| self.staying.contains(&node) && is_complete(node);
            let list = ring.owners(settings, range.through);
            let mut counted = BTreeSet::new();
            for replicas in list.sets.map_or_else(|| vec![list.owners], |sets| vec![sets.before, sets.after]) {
                let holders = Holders::new(ring, &replicas, Mode::Strict);
                let has_several = holders.datacentres().count() > 1;
                for scope in holders.datacentres().filter(|_| has_several).map(Some).chain([None]) {
                    self.answer.idle &= !self.takes_part(&holders, scope);
                    let Some(missing) = missing(&holders, scope, &stays) else { continue };
                    let key = (scope.map(String::from), missing);
                    let (ranges, nodes) = tally.missing.entry(key.clone()).or_default();
                    *ranges += usize::from(counted.insert(key));
                    nodes.extend(holders.nodes(scope).filter(|node| !stays(*node)));
                }
            }
        }
        tally
    }

    /// The next voters count throughout a transfer, because it may end while the nodes are stopped.
    fn voters(&mut self) {
        for (voters, whose) in [(Some(self.ring.voters()), "the ring"), (self.ring.next_voters(), "the next ring")] {
            let Some(voters) = voters else { continue };
            let holders = Holders::new(self.ring, &voters, Mode::Strict);
            self.answer.idle &= !self.takes_part(&holders, None);
            let is_gone = |node: &NodeId| self.stopped.contains(node) || !self.witnesses.runs(*node);
            let gone = BTreeSet::from_iter(voters.into_iter().filter(is_gone));
            if let Some(missing) = missing(&holders, None, &|node| !gone.contains(&node)) {
                self.report(
                    missing,
                    &gone,
                    Loss { sentence: format!("{whose} would have no majority"), ..Loss::default() },
                );
            }
        }
    }

    /// Whether a stopped node is in a quorum of several nodes that may work now. A doubtful member counts here.
    fn takes_part(&self, holders: &Holders, scope: Option<&str>) -> bool {
        let runs = |node| self.witnesses.runs(node);
        holders.nodes(scope).any(|node| self.stopped.contains(&node) && runs(node))
            && holders.nodes(scope).count() > 1
            && holders.have(Level::Quorum, scope, &runs)
    }

    fn report(&mut self, missing: Missing, without: &BTreeSet<NodeId>, mut loss: Loss) {
        let mut names = Vec::from_iter(without.iter().filter_map(|id| Some(self.ring.node(*id)?.name.clone())));
        names.sort_by_cached_key(|name| by_number(name));
        loss.sentence += &format!(" without {}", listed(&names));
        match missing {
            Missing::Quorum => self.answer.obstacles.push(loss),
            Missing::QuorumWithoutSpare => {
                loss.sentence += "; it has fewer than 3 copies, so it can spare none";
                self.answer.warnings.push(loss);
            }
        }
    }
}

fn missing(holders: &Holders, scope: Option<&str>, stays: &dyn Fn(NodeId) -> bool) -> Option<Missing> {
    if holders.have(Level::Quorum, scope, stays) {
        return None;
    }
    // Any restart takes one replica. A second one that is missing can be waited for.
    match holders.nodes(scope).filter(|node| !stays(*node)).count() {
        0 => None,
        1 => Some(Missing::QuorumWithoutSpare),
        _ => Some(Missing::Quorum),
    }
}
