//! A transfer: a committed change of owners whose data is still being moved (`docs/mechanism/streaming.md`).
//!
//! The ring holds two placements meanwhile, and a phase for each partition. While a partition is in `Phase::Both`, each
//! request meets its consistency level among the owners of before *and* among those of after (as Raft's joint consensus
//! does for votes). So a write that was acknowledged or read under one of two neighbouring phases is found under the
//! other. Each function returns the next ring; the crate `ring` gets it agreed.

use crate::{
    Datacentre, KeyspaceSettings, PartitionsError, Replication, Ring, RingFacts, RingNode, RingValueError, TokenRange,
    limits::MEMBERS_MAX,
};
use kula_types::{Name, NodeId, Token};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// End of the name that a lost member has while its successor has its real name.
pub(crate) const REPLACED: &str = "-replaced";

/// The owners that serve the keys of a partition during a transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// The old owners.
    Old,
    /// The old and the new owners. The new owners fetch the data.
    Both {
        /// Ring version that began this phase. Data fetched under an earlier one does not count.
        since: u64,
    },
    /// The new owners.
    New,
}

/// A committed change of owners.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transfer {
    /// Ring version that began or reversed the transfer, or replaced a member during it.
    pub begun: u64,
    /// Whether an operator aborted the transfer, so that moved partitions move back.
    pub is_abort: bool,
    /// Whether an operator paused the transfer: no partition begins to move, and no data is fetched.
    pub is_paused: bool,
    /// By data centre: the owner of each partition after the transfer, an index into `RingFacts::nodes`.
    pub owners: Vec<Vec<u16>>,
    /// Phase of each partition of the first data centre (`Ring::partition`). A key has this phase in all data centres.
    pub phases: Vec<Phase>,
    /// Members that decide on the ring: the old members, without lost ones, whose votes go to members that join.
    pub voters: Vec<NodeId>,
    /// Members that were not in the ring before.
    pub joining: Vec<NodeId>,
    /// Members that are removed from the ring at the end.
    pub leaving: Vec<NodeId>,
    /// Members whose data is lost: nobody waits for them. Those that are not `leaving` are removed by the next transfer.
    pub lost: Vec<NodeId>,
    /// Whether no abort can take the `lost` members back. One that was given up midway may own data that it never got.
    pub is_loss_final: bool,
    /// Members whose data centre, rack or weight changes, as they were before.
    pub before: Vec<RingNode>,
    /// The members that were replaced during the transfer. They tell which keys are still with a dead member.
    pub replacements: crate::Replacements,
}

/// A change of members that is planned and not committed yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum StagedChange {
    Join {
        node: RingNode,
    },
    Leave {
        node: NodeId,
    },
    /// The new node takes the place of a member whose data is lost.
    Replace {
        old: NodeId,
        new: RingNode,
    },
    /// A member whose data is lost is removed, and the others share its partitions.
    Remove {
        node: NodeId,
    },
    Weight {
        node: NodeId,
        weight: u32,
    },
    Move {
        node: NodeId,
        dc: String,
        rack: String,
    },
    /// Another number of replicas of a keyspace.
    Replicate {
        keyspace: Name,
        replication: Replication,
    },
    /// More partitions. This moves no data.
    Partitions {
        partitions: u32,
    },
}

/// The reason why a change of members is refused. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    #[error(
        "data is being moved since ring {begun}; until it ends, only a plan that removes or replaces lost nodes can be committed"
    )]
    UnderWay { begun: u64 },
    #[error("no data is being moved")]
    NoneUnderWay,
    #[error("nothing is planned")]
    NothingStaged,
    #[error("node {name} is a member already")]
    IsMember { name: String },
    #[error("node {node} is not a member")]
    NotAMember { node: NodeId },
    #[error("there is no keyspace {keyspace}")]
    UnknownKeyspace { keyspace: Name },
    #[error("no node would be left that owns data")]
    NobodyLeft,
    #[error("keyspace {keyspace} would have no replica: no node would own data in the data centres that it names")]
    Stranded { keyspace: Name },
    #[error(
        "a cluster has at most {max} nodes, and would have {nodes} while the data moves; let others leave first, or give members more weight"
    )]
    TooManyNodes { nodes: usize, max: usize },
    #[error("a ring of {have} partitions can get more, and not {wanted}")]
    FewerPartitions { have: u32, wanted: u32 },
    #[error("{partitions} partitions have too few replicas left whose data is not lost")]
    TooFewSources { partitions: usize },
    #[error("data cannot move back to a node that has lost it")]
    LostNode,
    #[error(transparent)]
    Partitions(#[from] PartitionsError),
    #[error(transparent)]
    Value(#[from] RingValueError),
}

/// A step of one partition, which is made only if the partition is still in the phase `from`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PhaseStep {
    pub partition: u32,
    pub from: Phase,
    /// Whether the partition goes back to its old owners, because a new one is down.
    pub is_back: bool,
}

/// The old and the new owners of a key, by data centre and then by preference.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OwnerSets {
    pub before: Vec<NodeId>,
    pub after: Vec<NodeId>,
}

impl Transfer {
    /// Whether all partitions have their new owners.
    pub fn is_moved(&self) -> bool {
        self.phases.iter().all(|phase| *phase == Phase::New)
    }

    /// The lost members that are still in the ring after this transfer.
    pub fn lost_staying(&self) -> Vec<NodeId> {
        self.lost.iter().copied().filter(|node| !self.leaving.contains(node)).collect()
    }
}

impl Ring {
    /// The members that decide on the next ring.
    pub fn voters(&self) -> Vec<NodeId> {
        match &self.transfer {
            Some(transfer) => transfer.voters.clone(),
            None => self.nodes.iter().map(|node| node.id).collect(),
        }
    }

    /// Whether the transfer under way removes this member from the ring.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| transfer.leaving.contains(&node))
    }

    /// Whether this member leaves, and all data is with its new owners. From then on it coordinates no writes, because
    /// it could not deliver their hints any more.
    pub fn has_handed_over(&self, node: NodeId) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| transfer.leaving.contains(&node) && transfer.is_moved())
    }

    /// Phase of a token's partition; `Phase::Old` without a transfer.
    pub fn phase(&self, token: Token) -> Phase {
        if self.transfer.is_none() { Phase::Old } else { self.phase_of(self.partition(token)) }
    }

    pub(crate) fn phase_of(&self, partition: u32) -> Phase {
        let phase = self.transfer.as_ref().and_then(|transfer| transfer.phases.get(partition as usize));
        phase.copied().unwrap_or(Phase::Old)
    }

    /// The next ring, with one more change planned. Earlier changes that it contradicts are dropped.
    pub fn with_staged(&self, change: StagedChange) -> Result<Ring, TransferError> {
        let mut staged = self.staged.clone();
        staged.retain(|other| !change.replaces(other));
        let is_replacement = matches!(change, StagedChange::Replace { .. });
        staged.push(change);
        let next = Ring::new(RingFacts { staged, ..self.facts().next() })?;
        // An impossible change is refused now, not at the commit.
        if next.transfer.is_none() || (is_replacement && next.only_gives_up()) {
            next.begin_transfer(true)?;
        }
        Ok(next)
    }

    /// The next ring, without planned changes.
    pub fn without_staged(&self) -> Result<Ring, TransferError> {
        Ok(Ring::new(RingFacts { staged: Vec::new(), ..self.facts().next() })?)
    }

    /// The next ring, in which the planned changes are committed and their transfer begins. A transfer that moves no
    /// data ends at once. During a transfer only a plan that removes or replaces members can be committed; it changes that
    /// transfer. Fails if data may be missing at the owners that are left, unless `accepts_loss`.
    pub fn begin_transfer(&self, accepts_loss: bool) -> Result<Ring, TransferError> {
        let ring = match &self.transfer {
            None => self.with_transfer(self.version + 1)?,
            Some(_) if self.only_gives_up() => self.with_lost(&self.staged)?,
            Some(transfer) => return Err(TransferError::UnderWay { begun: transfer.begun }),
        };
        if accepts_loss {
            return Ok(ring);
        }
        match ring.unsure_partitions()?.len() {
            0 => Ok(ring),
            partitions => Err(TransferError::TooFewSources { partitions }),
        }
    }

    /// The ring of this version, in which the transfer of the planned changes begins.
    pub(crate) fn with_transfer(&self, version: u64) -> Result<Ring, TransferError> {
        let Planned { base, nodes, keyspaces, lost } = self.planned()?;
        let target = base.with_heirs(&self.staged)?.with_nodes(nodes)?;
        let is_of = |ring: &Ring, node: &RingNode| ring.node(node.id).is_some();
        let leaving = base.nodes.iter().filter(|node| !is_of(&target, node));
        // The successor of a lost node may have the same name.
        let renamed = |node: &RingNode| match target.nodes.iter().any(|other| other.name == node.name) {
            true => RingNode { name: format!("{}{REPLACED}", node.name), ..node.clone() },
            false => node.clone(),
        };
        let mut nodes: Vec<RingNode> = target.nodes.iter().cloned().chain(leaving.clone().map(renamed)).collect();
        nodes.sort_by_key(|node| node.id);
        let present = |dc: &Datacentre| {
            let known = base.datacentres.iter().find(|known| known.name == dc.name);
            let owners = known.map_or_else(Vec::new, |known| reindexed(&known.owners, &base.nodes, &nodes));
            Datacentre { name: dc.name.clone(), owners }
        };
        let placed_by = |node: &RingNode| (node.dc.clone(), node.rack.clone(), node.weight);
        let is_changed = |node: &&RingNode| target.node(node.id).is_some_and(|new| placed_by(new) != placed_by(node));
        let transfer = Transfer {
            begun: version,
            is_abort: false,
            is_paused: false,
            owners: target.datacentres.iter().map(|dc| reindexed(&dc.owners, &target.nodes, &nodes)).collect(),
            phases: vec![Phase::Old; base.partitions as usize],
            voters: base.nodes.iter().map(|node| node.id).filter(|node| !lost.contains(node)).collect(),
            joining: target.nodes.iter().filter(|node| !is_of(&base, node)).map(|node| node.id).collect(),
            leaving: leaving.map(|node| node.id).collect(),
            lost,
            is_loss_final: false,
            replacements: Default::default(),
            before: base.nodes.iter().filter(is_changed).cloned().collect(),
        };
        let datacentres = target.datacentres.iter().map(present).collect();
        let facts = base.facts().next();
        let ring = Ring::new(RingFacts { version, nodes, datacentres, keyspaces, transfer: Some(transfer), ..facts })?;
        ring.without_idle_moves()?.ended_if_idle()
    }

    /// The members after the planned changes.
    fn planned(&self) -> Result<Planned, TransferError> {
        if self.staged.is_empty() {
            return Err(TransferError::NothingStaged);
        }
        let (mut nodes, mut lost, mut wanted) = (self.nodes.clone(), Vec::new(), self.partitions);
        let mut keyspaces = self.keyspaces.clone();
        let index = |nodes: &[RingNode], node: NodeId| {
            nodes.iter().position(|known| known.id == node).ok_or(TransferError::NotAMember { node })
        };
        for change in &self.staged {
            match change {
                StagedChange::Join { node } | StagedChange::Replace { new: node, .. }
                    if self.node(node.id).is_some() =>
                {
                    return Err(TransferError::IsMember { name: node.name.clone() });
                }
                StagedChange::Join { node } => nodes.push(node.clone()),
                StagedChange::Leave { node } => drop(nodes.remove(index(&nodes, *node)?)),
                StagedChange::Remove { node } => {
                    nodes.remove(index(&nodes, *node)?);
                    lost.push(*node);
                }
                StagedChange::Replace { old, new } => {
                    let left = nodes.remove(index(&nodes, *old)?);
                    nodes.push(RingNode { weight: left.weight, ..new.clone() });
                    lost.push(*old);
                }
                StagedChange::Weight { node, weight } => {
                    let index = index(&nodes, *node)?;
                    nodes[index].weight = *weight;
                }
                StagedChange::Move { node, dc, rack } => {
                    let index = index(&nodes, *node)?;
                    (nodes[index].dc, nodes[index].rack) = (dc.clone(), rack.clone());
                }
                StagedChange::Partitions { partitions } => wanted = *partitions,
                StagedChange::Replicate { keyspace, replication } => {
                    let unknown = || TransferError::UnknownKeyspace { keyspace: keyspace.clone() };
                    keyspaces.get_mut(keyspace).ok_or_else(unknown)?.next = Some(replication.clone());
                }
            }
        }
        if nodes.iter().all(|node| node.weight == 0) {
            return Err(TransferError::NobodyLeft);
        }
        // Members that leave still run beside those that join; lost ones do not.
        let joining = nodes.iter().filter(|node| self.node(node.id).is_none()).count();
        let running = (self.nodes.len() + joining).saturating_sub(lost.len());
        if joining > 0 && running > MEMBERS_MAX {
            return Err(TransferError::TooManyNodes { nodes: running, max: MEMBERS_MAX });
        }
        Ok(Planned { base: self.with_partitions(wanted)?, nodes, keyspaces, lost })
    }

    /// This ring with more partitions and without planned changes. Each partition is split, so every key keeps its owners.
    fn with_partitions(&self, wanted: u32) -> Result<Ring, TransferError> {
        let mut facts = RingFacts { staged: Vec::new(), ..self.facts().clone() };
        crate::Partitions::new(wanted)?;
        if wanted < self.partitions {
            return Err(TransferError::FewerPartitions { have: self.partitions, wanted });
        }
        let times = (wanted / self.partitions) as usize;
        facts.partitions = wanted;
        facts.owned_since = facts.owned_since.iter().flat_map(|since| std::iter::repeat_n(*since, times)).collect();
        for dc in &mut facts.datacentres {
            dc.owners = dc.owners.iter().flat_map(|owner| std::iter::repeat_n(*owner, times)).collect();
        }
        Ok(Ring::new(facts)?)
    }

    /// Partitions that keep their owners in each keyspace have nothing to move, and are in `Phase::New` at once.
    pub(crate) fn without_idle_moves(self) -> Result<Ring, TransferError> {
        let replications = self.replications();
        let stays = |partition: &u32| {
            let ranges = self.segments(*partition);
            let mut cases = ranges.iter().flat_map(|range| replications.iter().map(|of| (*of, range.through)));
            cases.all(|(settings, token)| {
                let OwnerSets { before, after } = self.owner_sets(settings, token);
                before.len() == after.len() && before.iter().all(|node| after.contains(node))
            })
        };
        let mut facts = self.facts().clone();
        let Some(transfer) = &mut facts.transfer else { return Err(TransferError::NoneUnderWay) };
        (0..self.partitions).filter(stays).for_each(|partition| transfer.phases[partition as usize] = Phase::New);
        Ok(Ring::new(facts)?)
    }

    /// This ring, with its transfer ended if nothing has to move and nobody has to leave.
    pub(crate) fn ended_if_idle(self) -> Result<Ring, TransferError> {
        let is_idle = self.transfer.as_ref().is_some_and(|transfer| transfer.is_moved() && transfer.leaving.is_empty());
        if is_idle { self.with_transfer_ended(self.version) } else { Ok(self) }
    }

    /// The next ring, with these steps made; None if others made them first.
    pub fn with_steps(&self, steps: &[PhaseStep]) -> Result<Option<Ring>, TransferError> {
        let version = self.version + 1;
        let mut facts = self.facts().next();
        let Some(transfer) = &mut facts.transfer else { return Ok(None) };
        let mut is_changed = false;
        for PhaseStep { partition, from, is_back } in steps {
            let Some(phase) = transfer.phases.get_mut(*partition as usize).filter(|phase| **phase == *from) else {
                continue;
            };
            *phase = match (*from, is_back) {
                (Phase::Old, false) => Phase::Both { since: version },
                (Phase::Both { .. }, false) => Phase::New,
                (Phase::Both { .. }, true) => Phase::Old,
                (Phase::Old, true) | (Phase::New, _) => continue,
            };
            if *phase == Phase::New {
                self.pass_votes_on(*partition, transfer);
            }
            facts.owned_since[*partition as usize] = version;
            is_changed = true;
        }
        if is_changed { Ok(Some(Ring::new(facts)?.with_plan_of(self))) } else { Ok(None) }
    }

    /// The next ring, in which the transfer that began with this version has ended; None if it had ended before.
    pub fn with_end_of(&self, begun: u64) -> Result<Option<Ring>, TransferError> {
        match &self.transfer {
            Some(transfer) if transfer.begun == begun && transfer.is_moved() => {
                Ok(Some(self.with_transfer_ended(self.version + 1)?.with_plan_of(self)))
            }
            Some(_) | None => Ok(None),
        }
    }

    /// The ring of this version after the transfer. If lost members are left in it, their removal has begun.
    pub(crate) fn with_transfer_ended(&self, version: u64) -> Result<Ring, TransferError> {
        let mut facts = RingFacts { version, ..self.facts().next() };
        let Some(transfer) = facts.transfer.take() else { return Err(TransferError::NoneUnderWay) };
        facts.nodes.retain(|node| !transfer.leaving.contains(&node.id));
        // After an aborted replacement the successor leaves, and the member gets its name back.
        let is_free = |name: &str| self.nodes.iter().any(|node| node.name == name && self.is_leaving(node.id));
        for node in &mut facts.nodes {
            if let Some(name) = node.name.strip_suffix(REPLACED).filter(|name| is_free(name)) {
                node.name = name.to_owned();
            }
        }
        for settings in facts.keyspaces.values_mut() {
            if let Some(next) = settings.next.take() {
                *settings = settings.clone().with_replication(next);
            }
        }
        for (dc, owners) in facts.datacentres.iter_mut().zip(&transfer.owners) {
            dc.owners = reindexed(owners, &self.nodes, &facts.nodes);
        }
        let (ended, lost) = (Ring::new(facts)?, transfer.lost_staying());
        if lost.is_empty() { Ok(ended) } else { ended.with_removal(&lost, version) }
    }

    /// The next ring, in which the transfer is paused or resumed; None if it is in that state already.
    pub fn with_pause(&self, is_paused: bool) -> Result<Option<Ring>, TransferError> {
        let mut facts = self.facts().next();
        let Some(transfer) = &mut facts.transfer else { return Err(TransferError::NoneUnderWay) };
        if std::mem::replace(&mut transfer.is_paused, is_paused) == is_paused {
            return Ok(None);
        }
        Ok(Some(Ring::new(facts)?))
    }

    /// The next ring, in which the transfer goes the other way. Partitions whose old owners still get all writes are back at
    /// once; the others move back through the same phases. Members that the plan gave up are members again, unless one
    /// of their partitions has moved.
    pub fn with_abort(&self) -> Result<Ring, TransferError> {
        let reversed = self.reversed(self.version + 1)?;
        let mut facts = reversed.facts().clone();
        let Some(transfer) = &mut facts.transfer else { return Err(TransferError::NoneUnderWay) };
        let brings_lost_back = transfer.lost.iter().any(|node| transfer.joining.contains(node));
        if !reversed.arrivals_at_lost().is_empty() || (transfer.is_loss_final && brings_lost_back) {
            return Err(TransferError::LostNode);
        }
        if !transfer.is_loss_final {
            transfer.lost.clear();
        }
        let ring = Ring::new(facts)?;
        ring.check_removal()?;
        ring.ended_if_idle()
    }

    /// The ring of this version, with old and new owners exchanged.
    pub(crate) fn reversed(&self, version: u64) -> Result<Ring, TransferError> {
        let mut facts = RingFacts { version, ..self.facts().next() };
        let Some(transfer) = &mut facts.transfer else { return Err(TransferError::NoneUnderWay) };
        for (dc, owners) in facts.datacentres.iter_mut().zip(&mut transfer.owners) {
            std::mem::swap(&mut dc.owners, owners);
        }
        for (phase, since) in transfer.phases.iter().zip(&mut facts.owned_since) {
            if let Phase::Both { .. } = phase {
                *since = version;
            }
        }
        for old in &mut transfer.before {
            if let Ok(index) = facts.nodes.binary_search_by_key(&old.id, |node| node.id) {
                std::mem::swap(&mut facts.nodes[index], old);
            }
        }
        for settings in facts.keyspaces.values_mut() {
            if let Some(next) = settings.next.take() {
                let before = settings.replication();
                *settings = KeyspaceSettings { next: Some(before), ..settings.clone().with_replication(next) };
            }
        }
        let mut replacements = std::mem::take(&mut transfer.replacements);
        replacements.reverse(transfer);
        transfer.replacements = replacements;
        (transfer.begun, transfer.is_abort, transfer.is_paused) = (version, !transfer.is_abort, false);
        Ring::new(facts)?.without_idle_moves()
    }

    /// The parts of a partition in which all keys have the same owners. Data centres cut the circle of tokens a little
    /// apart, so there may be as many parts as data centres.
    pub fn segments(&self, partition: u32) -> Vec<TokenRange> {
        let whole = self.range_in(0, partition);
        let mut ends: Vec<Token> = (1..self.datacentres.len())
            .map(|ordinal| self.range_in(ordinal, partition).through)
            .filter(|end| whole.contains(*end) && *end != whole.through)
            .collect();
        ends.sort_by_key(|end| end.to_unsigned().wrapping_sub(whole.after.to_unsigned()));
        ends.push(whole.through);
        let mut after = whole.after;
        let segment = |through| TokenRange { after: std::mem::replace(&mut after, through), through };
        ends.into_iter().map(segment).collect()
    }
}

impl StagedChange {
    /// The data centre in which this change places a node.
    pub fn datacentre(&self) -> Option<&str> {
        match self {
            StagedChange::Join { node } | StagedChange::Replace { new: node, .. } => Some(&node.dc),
            StagedChange::Move { dc, .. } => Some(dc),
            StagedChange::Leave { .. }
            | StagedChange::Remove { .. }
            | StagedChange::Weight { .. }
            | StagedChange::Replicate { .. }
            | StagedChange::Partitions { .. } => None,
        }
    }

    /// The member that this change gives up without a successor.
    pub(crate) fn removed(&self) -> Option<NodeId> {
        if let StagedChange::Remove { node } = self { Some(*node) } else { None }
    }

    /// Whether an earlier change is dropped for this one. Only a node's weight and its move are planned side by side.
    fn replaces(&self, earlier: &StagedChange) -> bool {
        use StagedChange::{Move, Weight};
        let are_independent = matches!((self, earlier), (Weight { .. }, Move { .. }) | (Move { .. }, Weight { .. }));
        self.subject() == earlier.subject() && !are_independent
    }

    fn subject(&self) -> Subject<'_> {
        match self {
            StagedChange::Join { node } => Subject::Node(node.id),
            StagedChange::Leave { node }
            | StagedChange::Remove { node }
            | StagedChange::Weight { node, .. }
            | StagedChange::Move { node, .. } => Subject::Node(*node),
            StagedChange::Replace { old, .. } => Subject::Node(*old),
            StagedChange::Replicate { keyspace, .. } => Subject::Keyspace(keyspace),
            StagedChange::Partitions { .. } => Subject::Ring,
        }
    }
}

#[derive(PartialEq, Eq)]
enum Subject<'a> {
    Node(NodeId),
    Keyspace(&'a Name),
    Ring,
}

/// The ring that the planned changes start from, and its members after them.
struct Planned {
    base: Ring,
    nodes: Vec<RingNode>,
    /// The keyspaces, with the replication that they will have.
    keyspaces: BTreeMap<Name, KeyspaceSettings>,
    /// Members whose data is lost.
    lost: Vec<NodeId>,
}

/// The same owners, as indexes into another list of nodes, which contains them all.
pub(crate) fn reindexed(owners: &[u16], from: &[RingNode], to: &[RingNode]) -> Vec<u16> {
    let index = |node: &RingNode| to.binary_search_by_key(&node.id, |node| node.id).ok();
    let indexes: Vec<u16> =
        from.iter().map(|node| index(node).and_then(|at| u16::try_from(at).ok()).unwrap_or(u16::MAX)).collect();
    owners.iter().map(|owner| indexes[usize::from(*owner)]).collect()
}
