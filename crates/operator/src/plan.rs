//! Changes of members: planned, shown, committed, aborted (`docs/mechanism/streaming.md`).

use crate::{Operator, OperatorError, error::of_ring, limits, progress::waits_in_words, view::health};
use kula_actor::Reply;
use kula_gossip::{Membership, PeerView};
use kula_placement::{KeyspaceSettings, Replication, Ring, RingNode, StagedChange, TokenRange, TransferError};
use kula_ring::{Commit, RingChange, RingError};
use kula_types::{Name, NodeId};
use kula_wire::verbs::status::NodeView;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// A change to plan, as `POST /v1/plan` takes it. Nodes are named as `kula status` shows them.
#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "change", rename_all = "snake_case", deny_unknown_fields)]
pub enum PlanChange {
    Join {
        node: String,
    },
    Leave {
        node: String,
    },
    Replace {
        node: String,
        with: Option<String>,
    },
    Remove {
        node: String,
    },
    Weight {
        node: String,
        weight: u32,
    },
    Move {
        node: String,
        dc: Option<String>,
        rack: String,
    },
    Partitions {
        partitions: u32,
    },
    /// Drops all planned changes.
    Clear,
}

/// The body of `POST /v1/plan/commit`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommitPlan {
    /// The version that the plan was shown with.
    pub version: u64,
    /// Whether to go on although quorum writes may be lost, or a keyspace with data gets fewer copies than its factor.
    #[serde(default)]
    pub accept_loss: bool,
}

/// The body of `POST /v1/plan/recover`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecoverRing {
    /// Without this consent nothing is done, and the answer says which data may be lost.
    #[serde(default)]
    pub accept_loss: bool,
}

/// The planned changes and the transfer under way, as `GET /v1/plan` shows them.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PlanView {
    /// Version of the ring, which a commit names.
    pub version: u64,
    /// The planned changes, as sentences.
    pub changes: Vec<String>,
    /// The effect of a commit; None if nothing is planned.
    pub outcome: Option<PlanOutcome>,
    /// Nodes that run and are not in the ring.
    pub waiting: Vec<String>,
    /// Members at whose address, or under whose name, a node with a new directory waits.
    pub replaceable: Vec<String>,
    pub transfer: Option<TransferProgress>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct PlanOutcome {
    pub nodes: Vec<PlannedNode>,
    /// Data that moves, by sender and receiver.
    pub moves: Vec<PlannedMove>,
    pub bytes: u64,
    /// Estimate, from the data that the busiest node sends or receives.
    pub seconds: u64,
    /// The senders that did not report their size. `bytes` and `seconds` leave their data out.
    pub unknown_sources: Vec<String>,
    /// Whether the transfer needs members that are down. `seconds` leaves that wait out.
    pub is_blocked: bool,
    /// The members that the plan replaces or removes.
    pub given_up: Vec<String>,
    /// The fewest copies of any key that nodes within reach hold meanwhile.
    pub copies_min: usize,
    /// The fewest replicas of any key after the transfer.
    pub copies_after: usize,
    /// Keyspaces that would have no replica. The ring refuses such a commit.
    pub stranded: Vec<String>,
    /// Warnings to read before the commit.
    pub warnings: Vec<String>,
    /// Token ranges in which lost owners may have acknowledged quorum writes alone, each as `[after, through]`.
    pub unsure: Vec<[i64; 2]>,
    /// Whether a commit is refused without `accept_loss`. The warnings say why.
    pub needs_accept_loss: bool,
    /// Bytes that each node stores in addition, by name. A range that comes from several sources is stored once.
    #[serde(skip)]
    stored_bytes: BTreeMap<String, u64>,
    /// Warnings about disks that are too small for the data that they get. Any such warning forbids the commit.
    #[serde(skip)]
    small_disks: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PlannedNode {
    pub name: String,
    /// `stays`, `joins` or `leaves`.
    pub becomes: &'static str,
    /// Shares of the keys, 0.0 to 1.0.
    pub owns_before: f64,
    pub owns_after: f64,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PlannedMove {
    pub from: String,
    pub to: String,
    pub partitions: usize,
    pub bytes: u64,
}

impl PlanOutcome {
    /// Lengthens the estimate if no node receives more than this many bytes a second; 0 is no bound.
    fn keep_to_rate(&mut self, rate: u64) {
        let mut received = BTreeMap::<&str, u64>::new();
        self.moves.iter().for_each(|it| *received.entry(&it.to).or_default() += it.bytes);
        let slowest = received.into_values().max().and_then(|bytes| bytes.checked_div(rate));
        self.seconds = self.seconds.max(slowest.map_or(0, |seconds| seconds + limits::TRANSFER_STEPS_SECONDS));
    }
}

/// The progress of a transfer, as the members report it.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct TransferProgress {
    /// Ring version that began the transfer.
    pub begun: u64,
    pub is_abort: bool,
    pub is_paused: bool,
    /// Number of partitions that have their new owners, including those that never had to move.
    pub partitions_done: usize,
    pub partitions: usize,
    /// Bytes that have arrived at new owners.
    pub bytes_done: u64,
    pub joining: Vec<String>,
    pub leaving: Vec<String>,
    /// The reasons why the transfer waits, by node.
    pub causes: Vec<String>,
    /// The members that are down and not given up.
    pub down: Vec<String>,
}

impl Operator {
    /// The planned changes, what they would do, and how far the transfer under way is.
    pub async fn plan(&self) -> PlanView {
        let ring = self.parts().ring.load();
        let has_successor = |member: &&RingNode| self.successor(member).is_some() && !ring.is_lost(member.id);
        let planned = if ring.staged.is_empty() {
            None
        } else {
            let mut outcome = PlanOutcome { given_up: given_up(&ring), ..self.outcome(&ring).await };
            let losses = self.planned_losses(&ring).await;
            outcome.needs_accept_loss = !outcome.unsure.is_empty() || !losses.is_empty();
            outcome.warnings.retain(|warning| !losses.contains(warning));
            outcome.warnings.extend(losses.iter().map(|loss| format!("{loss}: a commit needs --accept-loss")));
            Some(outcome)
        };
        PlanView {
            version: ring.version,
            changes: ring.staged.iter().map(|change| self.sentence(&ring, change)).collect(),
            outcome: planned,
            waiting: self.newcomers(&ring).into_iter().map(|node| node.name).collect(),
            replaceable: ring.nodes.iter().filter(has_successor).map(|member| member.name.clone()).collect(),
            transfer: self.transfer_progress(&ring).await,
        }
    }

    fn sentence(&self, ring: &Ring, change: &StagedChange) -> String {
        let name = |node: &NodeId| ring.name_of(*node);
        match change {
            StagedChange::Join { node } if node.weight != 1 => {
                format!("{} joins with weight {}", node.name, node.weight)
            }
            StagedChange::Join { node } => format!("{} joins", node.name),
            StagedChange::Leave { node } => format!("{} leaves", name(node)),
            StagedChange::Replace { old, new } => format!("{} takes the place of {}", new.name, name(old)),
            StagedChange::Remove { node } => format!("{} is removed, and its data is fetched from others", name(node)),
            StagedChange::Weight { node, weight } => format!("{} gets weight {weight}", name(node)),
            StagedChange::Move { node, dc, rack } => format!("{} moves to rack {rack} of {dc}", name(node)),
            StagedChange::Partitions { partitions } => {
                format!("{partitions} partitions instead of {}", ring.partitions)
            }
            StagedChange::Replicate { keyspace, replication } => {
                let before = ring.settings(keyspace).cloned().unwrap_or_default().replication();
                format!("keyspace {keyspace} gets {replication} copies instead of {before}")
            }
        }
    }

    async fn outcome(&self, ring: &Ring) -> PlanOutcome {
        let next = match ring.begin_transfer(true) {
            Ok(next) => next,
            Err(error) => return PlanOutcome { warnings: vec![error.to_string()], ..PlanOutcome::default() },
        };
        let joining = next.transfer.as_ref().map_or(&[][..], |transfer| &transfer.joining);
        let (views, new) = futures::future::join(self.member_views(ring), self.views_at(joining)).await;
        let sent = loads(&views);
        let stored_bytes = needed_room(ring, &next, &sent);
        let mut outcome = outcome(ring, &next, &sent, |node| self.is_up(node));
        // The setting is mostly the same on all nodes.
        outcome.keep_to_rate(self.parts().registry.rates().streaming.get().unwrap_or(0));
        let free = views.iter().chain(&new).filter_map(|view| Some((next.name_of(view.node), view.free_bytes?)));
        outcome.small_disks = small_disks(&stored_bytes, free);
        outcome.warnings.extend(outcome.small_disks.iter().cloned());
        let (up, down): (Vec<NodeId>, Vec<NodeId>) = next.voters().into_iter().partition(|node| self.is_up(*node));
        if !down.is_empty() {
            let for_votes = self.wait_for_votes(&next, &self.transfer_reports(up).await);
            outcome.is_blocked |= for_votes.is_some();
            outcome.warnings.extend(for_votes);
        }
        outcome.warnings.extend(crate::master_keys::warnings(ring, &self.parts().gossip.membership().load()));
        let schema = self.parts().schema.load();
        let has_feeds = schema.tables().any(|table| table.options.cdc_since().is_some() || schema.archives(table));
        if has_feeds && next.transfer.as_ref().is_some_and(|transfer| !transfer.leaving.is_empty()) {
            let warning =
                "nodes that leave take their change logs along: a consumer that is stopped or far behind may get a gap";
            outcome.warnings.push(warning.into());
        }
        outcome
    }

    /// Estimate of what the transfer under way has still to move.
    pub(crate) async fn rest_of_transfer(&self, ring: &Ring) -> PlanOutcome {
        outcome(ring, ring, &self.loads(ring).await, |node| self.is_up(node))
    }

    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        is_up_in(&self.parts().gossip.membership().load(), node)
    }

    /// The view of each member that answers.
    async fn member_views(&self, ring: &Ring) -> Vec<NodeView> {
        let membership = self.parts().gossip.membership().load();
        let mut views: Vec<NodeView> = self.views_of(ring, &membership).await;
        views.push(self.own_view(limits::PART_TIMEOUT).await);
        views
    }

    /// Bytes of data on each member that answers.
    pub(crate) async fn loads(&self, ring: &Ring) -> BTreeMap<NodeId, u64> {
        loads(&self.member_views(ring).await)
    }

    /// Plans a change, beside those that are planned already.
    pub async fn plan_change(&self, change: PlanChange, timeout: Duration) -> Result<PlanView, OperatorError> {
        let change = match change {
            PlanChange::Clear => RingChange::ClearStaged,
            change => RingChange::Stage(self.staged(change)?),
        };
        self.change_ring(change, timeout).await?;
        self.await_keys(0).await;
        Ok(self.plan().await)
    }

    /// Plans another number of copies for a keyspace.
    pub(crate) async fn plan_replication(
        &self,
        keyspace: Name,
        replication: Replication,
        timeout: Duration,
    ) -> Result<(), OperatorError> {
        self.change_ring(RingChange::Stage(StagedChange::Replicate { keyspace, replication }), timeout).await
    }

    /// The id of a member that is given up. A member that is up is refused, because it can hand over its data itself.
    fn lost_member(&self, name: &str, member: &RingNode) -> Result<NodeId, OperatorError> {
        if self.is_up(member.id) {
            let why = format!("{name} is up; only a node that is down is given up");
            return Err(OperatorError::PlanConflict { why, next: format!("kula plan leave {name}") });
        }
        Ok(member.id)
    }

    /// Gives up all members that are down, if no majority of them is left. This node decides it alone.
    pub async fn recover(&self, recover: RecoverRing, timeout: Duration) -> Result<PlanView, OperatorError> {
        let ring = self.parts().ring.load();
        let members = ring.nodes.iter().map(|node| node.id).filter(|node| !ring.is_lost(*node));
        let (here, lost): (BTreeSet<NodeId>, BTreeSet<NodeId>) = members.partition(|node| self.is_up(*node));
        let names = |nodes: &BTreeSet<NodeId>| {
            let names: BTreeSet<String> = nodes.iter().map(|node| ring.name_of(*node)).collect();
            Vec::from_iter(names).join(", ")
        };
        let voters = ring.voters();
        let after_loss = &self.parts().join.load().after_loss;
        let counted = voters.iter().filter(|node| here.contains(node) && !after_loss.contains(node)).count();
        if lost.is_empty() || 2 * counted > voters.len() {
            let why = format!("a majority of the members is up: {}", names(&here));
            return Err(OperatorError::PlanConflict { why, next: "kula plan remove NODE: gives one up".into() });
        }
        if !recover.accept_loss {
            let next = ring.without_majority(&lost, self.parts().me).map_err(|error| of_ring(&error.into()))?;
            let unsure = next.unsure_partitions().map_err(|error| of_ring(&error.into()))?;
            let mut why = format!(
                "{} would be given up for good, and {} left. Writes that were acknowledged may be missing in {}. Make sure \
                 that they stay off: until they reach a node that is left, they may acknowledge writes that nobody keeps",
                names(&lost),
                names(&here),
                partitions_in_words(&ring, &unsure)
            );
            why.extend(ring.stranded_by(&next).iter().map(|name| format!(". Keyspace {name} loses all its replicas")));
            why.extend(self.losses(&ring, &next).await.iter().map(|loss| format!("; {loss}")));
            return Err(OperatorError::PlanConflict { why, next: "kula plan recover --accept-loss: does it".into() });
        }
        self.change_ring(RingChange::Recover { lost }, timeout).await?;
        Ok(self.plan().await)
    }

    /// Commits the planned changes. Answers when the transfer has begun.
    pub async fn commit_plan(&self, commit: CommitPlan, timeout: Duration) -> Result<PlanView, OperatorError> {
        let CommitPlan { version, accept_loss } = commit;
        self.check_commit(version, accept_loss).await?;
        self.change_ring(RingChange::BeginTransfer { version, accepts_loss: accept_loss }, timeout).await?;
        Ok(self.plan().await)
    }

    /// Refuses what this node can tell by itself. If its ring is older than `version`, the members' vote decides alone.
    async fn check_commit(&self, version: u64, accepts_loss: bool) -> Result<(), OperatorError> {
        let ring = self.parts().ring.load();
        if ring.version > version && !ring.has_plan_of(version, accepts_loss) {
            let changes: Vec<String> = ring.staged.iter().map(|change| self.sentence(&ring, change)).collect();
            let now = match &ring.transfer {
                Some(transfer) => format!("data is being moved since ring {}", transfer.begun),
                None if changes.is_empty() => "nothing is planned now".into(),
                None => format!("planned now: {}", changes.join(", ")),
            };
            let why = format!("{}; {now}", RingError::PlanChanged { shown: version, now: ring.version });
            let next = "kula plan show: the plan as it is now, with the version to commit".into();
            return Err(OperatorError::PlanConflict { why, next });
        }
        if ring.version < version {
            return Ok(());
        }
        for change in &ring.staged {
            if let StagedChange::Remove { node } | StagedChange::Replace { old: node, .. } = change
                && self.is_up(*node)
            {
                let why = format!("{} is up again; only a node that is down is given up", ring.name_of(*node));
                return Err(OperatorError::PlanConflict { why, next: "kula plan clear: drops the plan".into() });
            }
        }
        let small_disks = self.outcome(&ring).await.small_disks;
        if small_disks.is_empty() {
            return Ok(());
        }
        let next = "make room there, or give the node a smaller share: kula plan weight NODE WEIGHT".into();
        Err(OperatorError::PlanConflict { why: small_disks.join("; "), next })
    }

    /// Aborts the transfer: data that has moved goes back to its old owners.
    pub async fn abort_plan(&self, timeout: Duration) -> Result<PlanView, OperatorError> {
        self.change_ring(RingChange::AbortTransfer, timeout).await?;
        Ok(self.plan().await)
    }

    pub async fn change_ring(&self, change: RingChange, timeout: Duration) -> Result<(), OperatorError> {
        check_releases(&self.parts().ring.load(), &change, &self.parts().gossip.membership().load())?;
        if let RingChange::BeginTransfer { version, accepts_loss } = change {
            self.check_keys(version).await?;
            if !accepts_loss {
                self.check_losses(version).await?;
            }
        }
        let (reply, answer) = Reply::pair();
        self.parts().ring_actor.tell(Commit { change, reply })?;
        let answer = tokio::time::timeout(timeout, answer).await.map_err(|_| OperatorError::TimedOut)?;
        answer.map_err(|_| OperatorError::Lost)?.map(drop).map_err(|error| of_ring(&error))
    }

    fn staged(&self, change: PlanChange) -> Result<StagedChange, OperatorError> {
        let ring = self.parts().ring.load();
        let member = |name: &str| {
            let found = ring.nodes.iter().find(|node| node.name == name);
            found.ok_or_else(|| OperatorError::UnknownNode { node: name.into() })
        };
        let planned_join = |name: &str| {
            ring.staged.iter().find_map(|change| match change {
                StagedChange::Join { node } if node.name == name => Some(node.clone()),
                _ => None,
            })
        };
        Ok(match change {
            PlanChange::Join { node } => StagedChange::Join { node: self.newcomer(&ring, &node)? },
            PlanChange::Leave { node } => {
                let leaving = member(&node)?;
                if !self.is_up(leaving.id) {
                    let why = format!("{node} is down, and a node that leaves hands its data on");
                    let next = format!("start it; or, if it never returns, kula plan remove {node}");
                    return Err(OperatorError::PlanConflict { why, next });
                }
                StagedChange::Leave { node: leaving.id }
            }
            PlanChange::Remove { node } => StagedChange::Remove { node: self.lost_member(&node, member(&node)?)? },
            PlanChange::Replace { node, with } => {
                let old = member(&node)?;
                self.lost_member(&node, old)?;
                if ring.is_lost(old.id) && ring.is_leaving(old.id) {
                    let why = format!("{node} was given up already, and its data is on the way to other nodes");
                    let next = "replace its successor, if that is dead; or kula plan join, after the transfer".into();
                    return Err(OperatorError::PlanConflict { why, next });
                }
                let new = match with {
                    Some(with) => self.newcomer(&ring, &with)?,
                    None => self.successor(old).ok_or_else(|| OperatorError::PlanConflict {
                        why: format!("no new node stands at the address of {node}, {}", old.address),
                        next: format!("start one there, with a new directory and this node among its seeds; or kula plan replace {node} OTHER"),
                    })?,
                };
                StagedChange::Replace { old: old.id, new }
            }
            PlanChange::Weight { node, weight } => match planned_join(&node) {
                Some(joining) => StagedChange::Join { node: RingNode { weight, ..joining } },
                None => StagedChange::Weight { node: member(&node)?.id, weight },
            },
            PlanChange::Move { node, dc, rack } => {
                let member = member(&node)?;
                StagedChange::Move { node: member.id, dc: dc.unwrap_or_else(|| member.dc.clone()), rack }
            }
            PlanChange::Partitions { partitions } => StagedChange::Partitions { partitions },
            PlanChange::Clear => return Err(OperatorError::Internal { what: "a clearing is no change".into() }),
        })
    }
}

/// Refuses a plan if a member, or a node that joins, could not read the ring that holds it. A plan that gives a
/// member up ignores those that are down, because they may be lost too.
fn check_releases(ring: &Ring, change: &RingChange, membership: &Membership) -> Result<(), OperatorError> {
    let RingChange::Stage(staged) = change else { return Ok(()) };
    let (new, gives_up) = match staged {
        StagedChange::Join { node } => (Some(node), false),
        StagedChange::Replace { new, .. } => (Some(new), true),
        StagedChange::Remove { .. } => (None, true),
        _ => (None, false),
    };
    let is_old = |node: &&RingNode| {
        let view = membership.get(node.id).filter(|view| !ring.is_lost(node.id) && (!gives_up || view.state.is_up()));
        view.and_then(PeerView::format_newest).is_some_and(|format| !ring.is_readable_by(format))
    };
    let old: Vec<&str> = ring.nodes.iter().chain(new).filter(is_old).map(|node| node.name.as_str()).collect();
    if old.is_empty() {
        return Ok(());
    }
    let names = old.join(", ");
    let why = format!("the cluster has format {}, and the release of {names} reads only older ones", ring.format);
    Err(OperatorError::PlanConflict { why, next: format!("start {names} with this release of kula, then plan again") })
}

/// The members that the planned changes replace or remove.
fn given_up(ring: &Ring) -> Vec<String> {
    let name = |change: &StagedChange| match change {
        StagedChange::Replace { old: node, .. } | StagedChange::Remove { node } => Some(ring.name_of(*node)),
        _ => None,
    };
    ring.staged.iter().filter_map(name).collect()
}

/// The bytes that each node must still store, of those to which the plan adds any. A disk that is too small for the
/// transfer under way must not keep a dead node from being replaced.
fn needed_room(ring: &Ring, next: &Ring, loads: &BTreeMap<NodeId, u64>) -> BTreeMap<String, u64> {
    let due = |ring: &Ring| BTreeSet::from_iter(ring.arrivals_left().iter().map(|it| (it.node, it.partition)));
    let get_more: BTreeSet<String> = due(next).difference(&due(ring)).map(|(node, _)| next.name_of(*node)).collect();
    let mut bytes = outcome(ring, next, loads, |node| loads.contains_key(&node)).stored_bytes;
    bytes.retain(|node, _| get_more.contains(node));
    bytes
}

/// A sentence for each node that gets more bytes than its disk has `free`.
fn small_disks(stored_bytes: &BTreeMap<String, u64>, free: impl Iterator<Item = (String, u64)>) -> Vec<String> {
    let sentence = |(node, free): (String, u64)| {
        let gets = stored_bytes.get(&node).copied().unwrap_or(0);
        let (gets_mib, free_mib) = (gets.div_ceil(1 << 20), free >> 20);
        (gets > free).then(|| format!("{node} gets {gets_mib} MiB, and its disk has room for {free_mib} MiB"))
    };
    free.filter_map(sentence).collect()
}

/// A warning for each data centre that a keyspace names, and that the plan leaves with too few nodes for its replicas.
fn shrunk_datacentres(ring: &Ring, next: &Ring) -> Vec<String> {
    let mut warnings = Vec::new();
    for (keyspace, settings) in &next.keyspaces {
        for dc in settings.rf_by_dc.keys() {
            let (rf, left) = (settings.rf_after_in(dc) as usize, next.final_owners_in(dc));
            if left < rf.min(ring.final_owners_in(dc)) {
                warnings.push(format!("keyspace {keyspace} would keep {left} of its {rf} replicas in {dc}"));
            }
        }
    }
    warnings
}

fn loads(views: &[NodeView]) -> BTreeMap<NodeId, u64> {
    views.iter().filter_map(|view| Some((view.node, view.load_bytes?))).collect()
}

/// `2 of 256 partitions, tokens (-1, 72057594037927935], ..`
fn partitions_in_words(ring: &Ring, partitions: &BTreeSet<u32>) -> String {
    let mut words = format!("{} of {} partitions", partitions.len(), ring.partitions);
    let ranges = ring.ranges_of(partitions);
    if ranges.is_empty() || partitions.len() == ring.partitions as usize {
        return words;
    }
    let in_words = |range: &TokenRange| format!("({}, {}]", range.after.0, range.through.0);
    let named: Vec<String> = ranges.iter().take(limits::RANGES_NAMED).map(in_words).collect();
    words += &format!(", tokens {}", named.join(", "));
    if ranges.len() > named.len() {
        words += &format!(" and {} more ranges", ranges.len() - named.len());
    }
    words
}

/// The effect of the step from `ring` to `next`. `loads` are the bytes on each member.
fn outcome(ring: &Ring, next: &Ring, loads: &BTreeMap<NodeId, u64>, is_up: impl Fn(NodeId) -> bool) -> PlanOutcome {
    let copies_after = next.keyspaces.values().map(|settings| next.rf_final(settings)).min().unwrap_or(0);
    let Some(transfer) = &next.transfer else {
        let warnings = vec!["no data moves; the change takes effect at once".into()];
        return PlanOutcome { warnings, copies_after, ..PlanOutcome::default() };
    };
    let name = |node: NodeId| next.name_of(node);
    let replications = next.replications();
    let (mut copies, mut owned_after, mut copies_min) = (BTreeMap::<NodeId, u64>::new(), BTreeMap::new(), copies_after);
    let mut doubled = BTreeSet::new();
    // The owners at the start of the transfer keep their data until it ends. A ring without the replacements has them
    // as its old owners.
    let mut facts = next.facts().clone();
    facts.transfer.iter_mut().for_each(|transfer| transfer.replacements = Default::default());
    let at_start = Ring::new(facts).ok();
    for partition in 0..next.partitions {
        let token = next.range_in(0, partition).through;
        let mut holders = BTreeSet::new();
        for settings in &replications {
            let sets = next.owner_sets(settings, token);
            let here = sets.before.iter().filter(|node| is_up(**node) && !next.is_lost(**node)).count();
            copies_min = copies_min.min(here);
            holders.extend(sets.before);
            holders.extend(at_start.iter().flat_map(|ring| ring.owner_sets(settings, token).before));
            let mut racks = BTreeSet::new();
            let places = sets.after.iter().filter_map(|node| next.node(*node)).map(|node| (&node.dc, &node.rack));
            doubled.extend(places.filter(|place| !racks.insert(*place)));
        }
        holders.into_iter().for_each(|node| *copies.entry(node).or_default() += 1);
        let first = next.owner_sets(&KeyspaceSettings { rf: 1, ..KeyspaceSettings::default() }, token).after;
        first.into_iter().for_each(|node| *owned_after.entry(node).or_insert(0u32) += 1);
    }
    // A node's data is spread evenly over the partitions that it holds.
    let copy_bytes = |node: NodeId| {
        let held = copies.get(&node).copied().unwrap_or(0);
        loads.get(&node).copied().unwrap_or(0).checked_div(held).unwrap_or(0)
    };
    let mut moves: BTreeMap<(NodeId, NodeId), BTreeSet<u32>> = BTreeMap::new();
    let mut largest_copy = BTreeMap::<(NodeId, u32), u64>::new();
    for arrival in next.arrivals_left() {
        let chosen = arrival.choose(&is_up);
        for source in chosen.as_deref().unwrap_or(arrival.sources()).iter().take(arrival.need()) {
            moves.entry((*source, arrival.node)).or_default().insert(arrival.partition);
            let largest = largest_copy.entry((arrival.node, arrival.partition)).or_default();
            *largest = copy_bytes(*source).max(*largest);
        }
    }
    let mut stored_bytes = BTreeMap::<String, u64>::new();
    for ((node, _), bytes) in largest_copy {
        *stored_bytes.entry(name(node)).or_default() += bytes;
    }
    let (mut sent, mut received) = (BTreeMap::<NodeId, u64>::new(), BTreeMap::<NodeId, u64>::new());
    let mut moves: Vec<PlannedMove> = moves
        .into_iter()
        .map(|((from, to), partitions)| {
            let bytes = copy_bytes(from) * partitions.len() as u64;
            *sent.entry(from).or_default() += bytes;
            *received.entry(to).or_default() += bytes;
            PlannedMove { from: name(from), to: name(to), partitions: partitions.len(), bytes }
        })
        .collect();
    moves.sort_by(|one, other| (&one.from, &one.to).cmp(&(&other.from, &other.to)));
    let unknown_sources = sent.keys().copied().filter(|node| !loads.contains_key(node)).map(name).collect();
    let busiest_bytes = sent.into_values().chain(received.into_values()).max().unwrap_or(0);
    let share = |node: NodeId| f64::from(owned_after.get(&node).copied().unwrap_or(0)) / f64::from(next.partitions);
    let nodes = next.nodes.iter().map(|node| PlannedNode {
        name: node.name.clone(),
        becomes: match node.id {
            id if transfer.leaving.contains(&id) || next.is_lost(id) => "leaves",
            id if transfer.joining.contains(&id) => "joins",
            _ => "stays",
        },
        owns_before: ring.load(node.id),
        owns_after: if next.is_lost(node.id) { 0.0 } else { share(node.id) },
    });
    let stranded = ring.stranded_by(next);
    let mut warnings: Vec<String> =
        stranded.iter().map(|keyspace| TransferError::Stranded { keyspace: keyspace.clone() }.to_string()).collect();
    warnings.extend(shrunk_datacentres(ring, next));
    // A data centre with a single rack gets no warning, because no other placement is possible there.
    let has_racks = |dc: &str| {
        let racks = next.nodes.iter().filter(|node| node.dc == dc && !transfer.leaving.contains(&node.id));
        racks.map(|node| &node.rack).collect::<BTreeSet<_>>().len() > 1
    };
    let doubled: Vec<String> =
        doubled.into_iter().filter(|(dc, _)| has_racks(dc)).map(|(dc, rack)| format!("{rack} of {dc}")).collect();
    if !doubled.is_empty() {
        warnings.push(format!("some keys will have two copies in one rack: {}", doubled.join(", ")));
    }
    let staying = next.nodes.len() - transfer.leaving.len();
    let most = replications.iter().map(|settings| settings.next.as_ref().map_or(settings.rf, |next| next.rf)).max();
    if let Some(rf) = most.filter(|rf| *rf as usize > staying) {
        warnings.push(format!("{staying} nodes hold fewer copies than the {rf} that a keyspace asks for"));
    }
    // Members refuse the connections of a new node at a lost one's address until the transfer begins.
    let awaited = next.awaited(&|node| is_up(node) || ring.node(node).is_none());
    warnings.extend(waits_in_words(next, &awaited));
    if ring.plan_reverses_transfer() {
        warnings.push("the transfer under way is reversed, because it would bring data to a lost node".into());
    }
    let inherit_leave = transfer.leaving.iter().filter(|node| ring.node(**node).is_none()).map(|node| name(*node));
    warnings.extend(inherit_leave.map(|node| format!("{node} replaces a node that was leaving, so it leaves too")));
    let removed_later: Vec<String> = transfer.lost_staying().into_iter().map(name).collect();
    if !removed_later.is_empty() {
        warnings.push(format!("a second transfer follows by itself, and removes {}", removed_later.join(", ")));
    }
    let unsure = next.unsure_partitions().unwrap_or_default();
    if !unsure.is_empty() {
        let which = partitions_in_words(next, &unsure);
        warnings.push(format!("too few owners are left to be sure of {which}: a commit needs --accept-loss"));
    }
    let forfeited = next.forfeited_partitions();
    if !forfeited.is_empty() {
        let which = partitions_in_words(next, &forfeited);
        warnings.push(format!(
            "DATA ON HEALTHY NODES IS DROPPED: the transfer assigns {which} to a lost node. Save the keyspaces with few \
             copies by kula export before the commit"
        ));
    }
    let mut nodes: Vec<PlannedNode> = nodes.collect();
    nodes.sort_by(|one, other| (one.name.len(), &one.name).cmp(&(other.name.len(), &other.name)));
    PlanOutcome {
        nodes,
        bytes: moves.iter().map(|planned| planned.bytes).sum(),
        seconds: busiest_bytes / limits::MOVED_PER_SECOND + limits::TRANSFER_STEPS_SECONDS,
        unknown_sources,
        is_blocked: !awaited.nodes.is_empty(),
        moves,
        copies_min,
        copies_after,
        stranded: stranded.iter().map(Name::to_string).collect(),
        warnings,
        unsure: next.ranges_of(&unsure).iter().map(|range| [range.after.0, range.through.0]).collect(),
        stored_bytes,
        ..PlanOutcome::default()
    }
}

/// A slow node counts as up: it must neither be given up as lost nor hold up a command.
fn is_up_in(membership: &Membership, node: NodeId) -> bool {
    node == membership.me || membership.get(node).is_some_and(|view| health(view).is_heard())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixture::{id, ring},
        progress::lost_votes_in_words,
    };
    use kula_placement::Phase;

    #[test]
    fn a_plan_names_moves_copies_and_disks_that_are_too_small() {
        let ring = ring(4).with_staged(StagedChange::Leave { node: id(4) }).unwrap();
        let loads = (1..=4).map(|number| (id(number), 192 << 20)).collect();
        let planned = outcome(&ring, &ring.begin_transfer(false).unwrap(), &loads, |node| node != id(3));
        let moves: Vec<(&str, &str)> = planned.moves.iter().map(|planned| (&*planned.from, &*planned.to)).collect();
        assert_eq!(moves, [("n4", "n1"), ("n4", "n2"), ("n4", "n3")]);
        assert_eq!((planned.bytes >> 20, planned.copies_min, planned.seconds), (192, 2, 9));
        let mut bounded = planned.clone();
        bounded.keep_to_rate(1 << 20);
        assert!(bounded.seconds > 60, "{}", bounded.seconds);
        assert!(matches!(&planned.warnings[..], [only] if only.starts_with("the transfer waits for n3 (down): ")));
        let free = [("n1".to_owned(), 1 << 30), ("n2".to_owned(), 10 << 20)];
        assert_eq!(
            small_disks(&planned.stored_bytes, free.into_iter()),
            ["n2 gets 64 MiB, and its disk has room for 10 MiB"]
        );
    }

    /// Each partition had counted once for each of its two sources, so a disk of the right size was refused.
    #[test]
    fn a_successor_needs_room_for_one_copy() {
        let old = ring(3);
        let new = RingNode { id: id(7), name: "n7".into(), ..old.nodes[1].clone() };
        let ring = old.with_staged(StagedChange::Replace { old: id(2), new }).unwrap();
        let loads = [(id(1), 256 << 20), (id(3), 256 << 20)].into();
        let planned = outcome(&ring, &ring.begin_transfer(false).unwrap(), &loads, |node| node != id(2));
        assert_eq!((planned.bytes >> 20, planned.stored_bytes["n7"] >> 20), (512, 256));
    }

    #[test]
    fn during_a_transfer_only_the_successor_needs_room_and_only_for_its_share() {
        let old = ring(4);
        let leaving = old.with_staged(StagedChange::Leave { node: id(4) }).unwrap().begin_transfer(false).unwrap();
        let mut facts = leaving.facts().clone();
        facts.transfer.as_mut().unwrap().phases[..200].fill(Phase::New);
        let replace = StagedChange::Replace { old: id(2), new: RingNode { id: id(7), ..old.nodes[1].clone() } };
        let ring = Ring::new(facts).unwrap().with_staged(replace).unwrap();
        let loads = [(id(1), 242 << 20), (id(3), 242 << 20), (id(4), 192 << 20)].into();
        let room = needed_room(&ring, &ring.begin_transfer(false).unwrap(), &loads);
        assert!(room.len() == 1 && (245..270).contains(&(room["n2"] >> 20)), "{room:?}");
    }

    #[test]
    fn a_plan_names_the_ranges_whose_writes_may_be_missing() {
        let remove = |ring: Ring, number| ring.with_staged(StagedChange::Remove { node: id(number) }).unwrap();
        let ring = remove(remove(ring(5), 1), 2);
        let next = ring.begin_transfer(true).unwrap();
        let planned = outcome(&ring, &next, &BTreeMap::new(), |_| true);
        let [after, through] = planned.unsure[0];
        let owners = ring.preference_list(&KeyspaceSettings::default(), kula_types::Token(through)).owners;
        assert!(owners.contains(&id(1)) && owners.contains(&id(2)));
        let named = format!("of 256 partitions, tokens ({after}, {through}], ");
        assert!(planned.warnings.iter().any(|warning| warning.contains(&named)), "{:?}", planned.warnings);
    }

    /// The view of n1, in which n2 has this state and an older release.
    fn membership_with(ring: &Ring, state_of_n2: kula_gossip::State) -> Membership {
        use kula_gossip::{FactKey, RingFact};
        use kula_wire::verbs::{gossip::About, link::Introduction};
        let view = |node: &RingNode| {
            let RingNode { id, name, address, dc, rack, weight } = node.clone();
            let (cluster, cluster_name, life) = (Some(ring.cluster), ring.name.clone(), kula_types::Life(1));
            let introduction = Introduction {
                cluster,
                cluster_name,
                node: id,
                life,
                boot: 1,
                name,
                address,
                ring_version: 1,
                directory_age: None,
            };
            let mut view = PeerView::up(introduction, About { http_address: String::new(), dc, rack, weight });
            view.facts.insert(FactKey::RING, RingFact { version: 1, cluster: ring.cluster }.to_bytes());
            view.facts.extend((node.name != "n2").then(|| (FactKey::FORMAT, vec![ring.format].into())));
            view.state = if node.name == "n2" { state_of_n2 } else { view.state };
            (id, view)
        };
        Membership { me: id(1), cut_off: false, lacks_roles_of: None, nodes: ring.nodes.iter().map(view).collect() }
    }

    #[test]
    fn a_slow_member_is_up() {
        use kula_gossip::State::{Down, Slow, Suspect, Up};
        let is_up = |state| is_up_in(&membership_with(&ring(3), state), id(2));
        assert_eq!([Up, Slow, Suspect, Down].map(is_up), [true, true, false, false]);
    }

    #[test]
    fn nothing_is_planned_while_a_member_could_not_read_it() {
        let ring = ring(3);
        let membership = membership_with(&ring, kula_gossip::State::Down);
        let check = |change| check_releases(&ring, &RingChange::Stage(change), &membership);
        let refusal = check(StagedChange::Leave { node: id(3) }).unwrap_err().to_string();
        assert!(refusal.contains("the release of n2 reads only older ones"), "{refusal}");
        assert!(check(StagedChange::Remove { node: id(3) }).is_ok());
    }

    #[test]
    fn a_plan_names_a_keyspace_that_loses_one_of_its_data_centres() {
        let to = |number, dc: &str| StagedChange::Move { node: id(number), dc: dc.into(), rack: "r1".into() };
        let mut facts = ring(2).facts().clone();
        let settings = KeyspaceSettings::default().with_replication(Replication::parse("dc1=2,dc2=1").unwrap());
        facts.keyspaces.insert("m".parse().unwrap(), settings);
        let ring = Ring::new(facts).unwrap().with_staged(to(1, "dc2")).unwrap().with_staged(to(2, "east")).unwrap();
        let planned = outcome(&ring, &ring.begin_transfer(false).unwrap(), &BTreeMap::new(), |_| true);
        assert_eq!(
            (planned.warnings[0].as_str(), planned.copies_after),
            ("keyspace m would keep 0 of its 2 replicas in dc1", 1)
        );
    }

    /// Five nodes with five copies, of which n5 is to be replaced.
    fn replacing_one_of_five() -> Ring {
        let facts = crate::fixture::with_keyspace(&ring(5), "kv", 5).facts().clone();
        let new = RingNode { id: id(7), ..facts.nodes[4].clone() };
        let old = Ring::new(facts).unwrap();
        old.with_staged(StagedChange::Replace { old: id(5), new }).unwrap()
    }

    #[test]
    fn a_dead_source_is_avoided_or_has_an_unknown_size() {
        let ring = replacing_one_of_five();
        let with_first = |count: u128| {
            let loads = BTreeMap::from_iter((1..=count).map(|number| (id(number), 256 << 20)));
            outcome(&ring, &ring.begin_transfer(false).unwrap(), &loads, |node| loads.contains_key(&node))
        };
        let (avoided, needed) = (with_first(3), with_first(2));
        assert_eq!((avoided.bytes >> 20, avoided.unknown_sources.len()), (3 * 256, 0));
        assert_eq!(needed.unknown_sources, ["n3", "n4"]);
        assert!(needed.is_blocked && !with_first(4).is_blocked);
        assert_eq!(given_up(&ring), ["n5"]);
    }

    #[test]
    fn lost_votes_are_named() {
        let ring = replacing_one_of_five().begin_transfer(false).unwrap();
        let warning = lost_votes_in_words(&ring, &|node| node != id(4), &|node| node == id(1));
        assert_eq!(warning.unwrap(), "the transfer waits for n4 (down): n1 lost Paxos state");
    }
}
