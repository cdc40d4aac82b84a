//! The plan of a request before anything is sent: its table, its owners, and the number of them that must answer.

use crate::{
    error::{Applied, CoordinatorError},
    events::{Tag, View},
    level::{Level, LevelRule},
    report::{ReplicaOutcome, ReplicaReport},
    shortfall::Shortfall,
};
use kula_fault::{Mutant, planted};
use kula_lattice::Digest;
use kula_placement::{Mode, PreferenceList, ReadRepair};
use kula_replica::{Fence, ReplicaError};
use kula_schema::Table;
use kula_types::{Consistency, Horizon, Mono, NodeId, PartitionKey, Token, limits::KEY_BYTES_MAX};
use std::{sync::Arc, time::Duration};

/// One small item for each owner. The usual replication factors need no allocation.
pub(crate) type ByOwner<T> = smallvec::SmallVec<[T; 4]>;

/// The owners of a request's key, and their answers so far.
#[derive(Debug)]
pub(crate) struct Plan {
    pub table: Arc<Table>,
    pub key: PartitionKey,
    pub token: Token,
    pub consistency: Consistency,
    pub ring_version: u64,
    /// The ring version since which the key has these owners.
    pub owned_since: u64,
    /// Number of nodes that must answer, as the consistency level asks for.
    pub need: u32,
    level: Level,
    /// Number of the key's owners.
    pub rf: u32,
    pub read_repair: ReadRepair,
    /// Whether an owner that misses a write gets a hint.
    pub hinted_handoff: bool,
    /// The owners, this node first, then in the order of preference. Behind the owners stand the fallbacks in use.
    pub owners: Vec<Owner>,
    /// The owner that looks for lost writes: the first in the order of preference within reach, so that
    /// coordinators which reach the same nodes choose the same one, and each lost write is counted once.
    pub counts_losses: Option<NodeId>,
    /// Unused fallbacks, in the order of preference (Dynamo §4.6, sloppy quorum).
    fallbacks: Vec<NodeId>,
    /// The last attempt under an earlier plan. Answers up to it are late.
    first_attempt: u16,
    /// An earlier send of this write, under an older ring or another date, may have been stored, and its answer will
    /// not be known.
    pub doubtful: bool,
    /// The latest seal of the key that a replica has told this request. This node's schema may lack it.
    pub told_seal: Option<Horizon>,
    /// Whether a guest is the last resort. A guest at `ANY` in a strict keyspace can become a late write, and a hint
    /// cannot.
    pub defers_guest: bool,
    /// Whether the request takes no fallbacks under any ring.
    is_strict: bool,
    /// Set for a read that must be monotonic, whatever the keyspace allows.
    monotonic: Option<Monotonic>,
}

/// The terms of a read that asks only replicas, and repairs them before it answers.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Monotonic {
    /// A node whose answer the read waits for beside its level, if the node is a replica and its data is intact.
    pub witness: Option<NodeId>,
}

impl Monotonic {
    pub fn including(witness: Option<NodeId>) -> Self {
        Monotonic { witness }
    }
}

/// The state of one owner, or of one fallback, in a request.
#[derive(Debug)]
pub(crate) struct Owner {
    pub node: NodeId,
    /// The owner that this fallback replaces; None for an owner.
    pub stands_for: Option<NodeId>,
    pub outcome: ReplicaOutcome,
    /// Number of the last request sent to this node. Answers with another number are late and ignored.
    pub attempt: u16,
    /// The refusal after which the node is asked again, because it and this node know different rings or schemas.
    pub retry: Option<ReplicaError>,
    /// Whether a read may ask this node again although it refused, for the same reason as `retry`.
    forgiven: bool,
    pub asked_at: Option<Mono>,
    /// Time of the last send.
    pub sent_at: Mono,
    pub wait: Duration,
    pub digest: Option<Digest>,
    pub repaired: bool,
    /// Whether gossip suspected the node while its answer was awaited. The answer may still come.
    pub suspected: bool,
    pub hint: Hint,
}

/// The state of the hint for an owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Hint {
    None,
    /// Hand-off has the hint and has not answered yet.
    Asked,
    Kept,
    /// Hand-off was busy. The hint is sent to it again.
    Again,
    NotKept,
}

impl Plan {
    /// Plans a request. Fails if the cluster cannot serve it, or if fewer nodes than needed can be reached.
    pub fn new(
        view: &View<'_>,
        table: Arc<Table>,
        key: PartitionKey,
        consistency: Consistency,
    ) -> Result<Plan, CoordinatorError> {
        Plan::of_table(view, table, key, consistency)?.with_fallbacks(view).with_enough_alive(view)
    }

    /// As `new`, without fallbacks.
    pub fn strict(
        view: &View<'_>,
        table: Arc<Table>,
        key: PartitionKey,
        consistency: Consistency,
    ) -> Result<Plan, CoordinatorError> {
        Plan::of_table(view, table, key, consistency)?.strictly().with_enough_alive(view)
    }

    /// As `new`, or as `strict` for a read on these terms.
    pub fn of_read(
        view: &View<'_>,
        table: Arc<Table>,
        key: PartitionKey,
        consistency: Consistency,
        monotonic: Option<Monotonic>,
    ) -> Result<Plan, CoordinatorError> {
        check_read(consistency)?;
        match monotonic {
            None => Plan::new(view, table, key, consistency),
            Some(_) => Ok(Plan::strict(view, table, key, consistency)?.on_terms(monotonic)),
        }
    }

    fn on_terms(mut self, monotonic: Option<Monotonic>) -> Plan {
        if monotonic.is_some() {
            (self.read_repair, self.monotonic) = (ReadRepair::Blocking, monotonic);
        }
        self
    }

    /// Index of the witness in `owners`, if the read has one and it is a replica.
    pub fn witness(&self) -> Option<usize> {
        let witness = self.monotonic?.witness?;
        if planted(Mutant::WitnessIgnored) {
            return None;
        }
        self.owners.iter().position(|owner| owner.node == witness)
    }

    /// Lets later plans of this request take no fallbacks, if the owners that have not failed are enough for its level.
    pub fn renounce_fallbacks(&mut self) -> bool {
        let may_serve = |owner: &Owner| match owner.outcome {
            ReplicaOutcome::NotAsked | ReplicaOutcome::Waiting => !owner.suspected,
            _ => matches!(owner.outcome, ReplicaOutcome::Applied | ReplicaOutcome::Data | ReplicaOutcome::Digest),
        };
        self.is_strict |= self.tally(|owner| owner.stands_for.is_none() && may_serve(owner)) >= self.need;
        self.is_strict
    }

    fn strictly(self) -> Plan {
        Plan { fallbacks: Vec::new(), is_strict: true, ..self }
    }

    /// Plans the request anew, under the current ring.
    pub fn again(&self, view: &View<'_>) -> Result<Plan, CoordinatorError> {
        self.under_new_ring(view)?.with_fallbacks(view).with_enough_alive(view)
    }

    /// As `again`, but without fallbacks and without the check that enough nodes can be reached: a node out of reach
    /// may have served the request already. The owners' answers to earlier sends become late.
    pub fn under_new_ring(&self, view: &View<'_>) -> Result<Plan, CoordinatorError> {
        let plan = Plan::of_table(view, Arc::clone(&self.table), self.key.clone(), self.consistency)?;
        let plan = Plan { told_seal: self.told_seal, ..plan };
        let plan = if self.is_strict { plan.strictly() } else { plan };
        Ok(plan.on_terms(self.monotonic).after_attempt(self.last_attempt()))
    }

    /// Whether this node knows a newer ring, or a newer generation of the table.
    pub fn is_outdated(&self, view: &View<'_>) -> bool {
        self.ring_version < view.ring.version || view.schema.successor(&self.table).is_some()
    }

    /// The highest attempt in which an owner was asked.
    pub fn last_attempt(&self) -> u16 {
        self.owners.iter().map(|owner| owner.attempt).max().unwrap_or(0)
    }

    /// The plan of a request that has used the attempts up to `attempt`, so that answers to those are late.
    pub fn after_attempt(mut self, attempt: u16) -> Plan {
        self.first_attempt = attempt;
        self.owners.iter_mut().for_each(|owner| owner.attempt = attempt);
        self
    }

    fn of_table(
        view: &View<'_>,
        table: Arc<Table>,
        key: PartitionKey,
        consistency: Consistency,
    ) -> Result<Plan, CoordinatorError> {
        let table = view.schema.successor(&table).cloned().unwrap_or(table);
        let bytes = key.as_bytes().len();
        if bytes == 0 || bytes > KEY_BYTES_MAX {
            return Err(CoordinatorError::KeyLength { bytes, max: KEY_BYTES_MAX });
        }
        // Ring and schema change separately, so the ring may lack a keyspace that the schema has.
        let Some(settings) = view.ring.settings(&table.keyspace) else {
            return Err(CoordinatorError::UnknownKeyspace { keyspace: table.keyspace.to_string() });
        };
        let token = view.ring.token(&key);
        let mut mode = settings.mode;
        if planted(Mutant::GuestCountsInStrict) {
            mode = Mode::Sloppy;
        }
        // Fallbacks cost a walk over all nodes, and most requests may use none.
        let list = if mode == Mode::Sloppy || consistency == Consistency::Any {
            view.ring.preference_list(settings, token)
        } else {
            view.ring.owners(settings, token)
        };
        let level = Level::new(LevelRule { ring: view.ring, me: view.me, settings, consistency }, &list)?;
        let PreferenceList { owners: nodes, mut fallbacks, .. } = list;
        match mode {
            // A guest is stored as a hint, so without hinted hand-off there are no fallbacks.
            _ if !settings.hinted_handoff => fallbacks.clear(),
            // At the level `any` one copy on any node is enough, so this node can be the fallback.
            Mode::Strict if consistency == Consistency::Any => fallbacks.retain(|node| *node == view.me),
            Mode::Strict | Mode::Sloppy => {}
        }
        let defers_guest = !fallbacks.is_empty() && mode == Mode::Strict;
        let mut nodes: ByOwner<(NodeId, bool)> = nodes.into_iter().map(|node| (node, view.reaches(node))).collect();
        let counts_losses = nodes.iter().find_map(|(node, is_reached)| is_reached.then_some(*node));
        if let Some(at) = nodes.iter().position(|(node, _)| *node == view.me) {
            nodes[..=at].rotate_right(1);
        }
        let rf = u32::try_from(nodes.len()).unwrap_or(u32::MAX);
        let owners: Vec<Owner> = nodes.into_iter().map(|(node, is_reached)| Owner::new(node, is_reached)).collect();
        Ok(Plan {
            read_repair: read_repair_of(&table, settings),
            table,
            key,
            token,
            consistency,
            ring_version: view.ring.version,
            owned_since: view.ring.owned_since(token),
            need: level.need,
            level,
            rf,
            hinted_handoff: settings.hinted_handoff,
            owners,
            counts_losses,
            fallbacks,
            first_attempt: 0,
            doubtful: false,
            defers_guest,
            told_seal: None,
            is_strict: false,
            monotonic: None,
        })
    }

    fn with_fallbacks(mut self, view: &View<'_>) -> Plan {
        // Counters are exact only where quorums meet, so fallbacks are their last resort.
        if !self.fallbacks.is_empty() && self.table.has_entries() && self.alive() >= self.need {
            self.fallbacks.clear();
        }
        self.replace(view, |owner| matches!(owner.outcome, ReplicaOutcome::Unreachable));
        self
    }

    /// Adds a fallback for each owner that `is_away`, as long as there are fallbacks within reach, those of its data
    /// centre first. Returns whether any was added.
    pub fn replace(&mut self, view: &View<'_>, is_away: impl Fn(&Owner) -> bool) -> bool {
        if self.fallbacks.is_empty() || (self.defers_guest && self.may_succeed()) {
            return false;
        }
        let before = self.owners.len();
        let away = self.owners.iter().filter(|owner| owner.stands_for.is_none() && is_away(owner));
        let away: Vec<NodeId> = away.map(|owner| owner.node).filter(|owner| !self.has_guest(*owner, false)).collect();
        for owner in away {
            let dc_of = |node: NodeId| view.ring.node(node).map(|node| &node.dc);
            let near = self.fallbacks.iter().position(|node| dc_of(*node) == dc_of(owner) && view.reaches(*node));
            // A level that counts by data centre promises copies there.
            let is_by_dc =
                matches!(self.consistency, Consistency::LocalOne | Consistency::LocalQuorum | Consistency::EachQuorum);
            let far = || self.fallbacks.iter().position(|node| !is_by_dc && view.reaches(*node));
            let Some(next) = near.or_else(far) else { continue };
            let node = self.fallbacks.remove(next);
            let attempt = self.first_attempt;
            self.owners.push(Owner { stands_for: Some(owner), attempt, ..Owner::new(node, true) });
        }
        self.owners.len() > before
    }

    /// Whether enough nodes have acknowledged a write, or are expected to.
    fn may_succeed(&self) -> bool {
        let may_take_it = |owner: &Owner| match owner.outcome {
            ReplicaOutcome::Waiting => !owner.suspected && owner.retry.is_none(),
            _ => matches!(owner.outcome, ReplicaOutcome::NotAsked | ReplicaOutcome::Applied),
        };
        self.tally(may_take_it) >= self.need
    }

    /// Whether a fallback keeps the write for this owner or may still do so. With `overdue`, fallbacks that have not
    /// answered yet do not count.
    pub fn has_guest(&self, owner: NodeId, overdue: bool) -> bool {
        let keeps = |fallback: &Owner| match fallback.outcome {
            ReplicaOutcome::Waiting => !fallback.suspected && !overdue,
            ReplicaOutcome::NotAsked | ReplicaOutcome::Applied | ReplicaOutcome::Data | ReplicaOutcome::Digest => true,
            _ => false,
        };
        self.owners.iter().any(|other| other.stands_for == Some(owner) && keeps(other))
    }

    pub fn has_fallbacks(&self) -> bool {
        self.owners.iter().any(|owner| owner.stands_for.is_some())
    }

    /// Number of owners that served the request, without fallbacks.
    pub fn served(&self) -> u32 {
        let has_served = |outcome: &ReplicaOutcome| {
            matches!(outcome, ReplicaOutcome::Applied | ReplicaOutcome::Data | ReplicaOutcome::Digest)
        };
        let served = self.owners.iter().filter(|owner| owner.stands_for.is_none() && has_served(&owner.outcome));
        self.level.tally(served.map(|owner| owner.node))
    }

    /// Number of owners for which this holds, or for a fallback in their place, to be compared with `need`: as
    /// `Level::tally`.
    pub fn tally(&self, of: impl Fn(&Owner) -> bool) -> u32 {
        let holds = |owner: &&Owner| {
            of(owner) || self.owners.iter().any(|other| other.stands_for == Some(owner.node) && of(other))
        };
        let owners = self.owners.iter().filter(|owner| owner.stands_for.is_none());
        self.level.tally(owners.filter(holds).map(|owner| owner.node))
    }

    /// Number of owners that hold something, to be compared with `need`: as `Level::tally_of_one_set`.
    pub fn held_by(&self, holders: &[usize]) -> u32 {
        let node = |owner: &Owner| owner.stands_for.unwrap_or(owner.node);
        self.level.tally_of_one_set(holders.iter().map(|owner| node(&self.owners[*owner])))
    }

    /// Whether an owner counts both among those of before and those of after, if the key is being moved.
    pub fn is_in_all_sets(&self, owner: &Owner) -> bool {
        self.level.is_in_all_sets(owner.stands_for.unwrap_or(owner.node))
    }

    /// Whether the answer of a node helps a request that waits for `wanted` answers. Owners that the level does not count help
    /// only a request that wants more than the level.
    pub fn helps(&self, owner: &Owner, wanted: u32) -> bool {
        wanted > self.level.need || self.level.counts(owner.stands_for.unwrap_or(owner.node))
    }

    /// Number of owners for which `of` holds, or holds for their fallback. An owner and its fallback count once, because reads ask
    /// one of the two.
    pub fn count_with_fallbacks(&self, of: impl Fn(&Owner) -> bool) -> u32 {
        let holds = |owner: &&Owner| {
            of(owner) || self.owners.iter().any(|other| other.stands_for == Some(owner.node) && of(other))
        };
        let owners = self.owners.iter().filter(|owner| owner.stands_for.is_none());
        u32::try_from(owners.filter(holds).count()).unwrap_or(u32::MAX)
    }

    /// Owners whose write a fallback alone keeps.
    pub fn guests(&self) -> u32 {
        let has_it = |owner: &Owner| matches!(owner.outcome, ReplicaOutcome::Applied);
        self.count_with_fallbacks(has_it) - self.count(|owner| owner.stands_for.is_none() && has_it(owner))
    }

    fn with_enough_alive(self, view: &View<'_>) -> Result<Plan, CoordinatorError> {
        match (self.need, self.alive()) {
            (need, alive) if alive < need => {
                Err(CoordinatorError::Unavailable { need, alive, replicas: self.reports(view) })
            }
            _ => Ok(self),
        }
    }

    /// Whether any two requests at this level share an owner.
    pub fn meets_itself(&self) -> bool {
        self.level.meets_itself(self.rf)
    }

    /// The rings under which this plan names the right owners.
    pub fn fence(&self) -> Fence {
        Fence { ring_version: self.ring_version, since: self.owned_since }
    }

    /// Number of nodes within reach, to be compared with `need`.
    pub fn alive(&self) -> u32 {
        self.tally(|owner| !matches!(owner.outcome, ReplicaOutcome::Unreachable))
    }

    pub fn count(&self, of: impl Fn(&Owner) -> bool) -> u32 {
        u32::try_from(self.owners.iter().filter(|owner| of(owner)).count()).unwrap_or(u32::MAX)
    }

    /// The reason why a request failed that only `acked` nodes served.
    pub fn shortfall(&self, acked: u32, applied: Applied) -> Shortfall<'_> {
        let refusals = self.owners.iter().filter_map(|owner| match &owner.outcome {
            ReplicaOutcome::Refused(error) => Some(error),
            _ => None,
        });
        let (alive, refusals) = (self.alive(), refusals.collect());
        Shortfall { table: &self.table, need: self.need, acked, alive, refusals, applied }
    }

    pub fn reports(&self, view: &View<'_>) -> Vec<ReplicaReport> {
        self.owners.iter().map(|owner| owner.report(view)).collect()
    }

    /// Whether some node may have stored the write.
    pub fn may_be_stored(&self) -> bool {
        if planted(Mutant::NotAppliedIsALie) {
            return false;
        }
        self.doubtful || self.owners.iter().any(Owner::may_have_served)
    }

    /// Records a node's answer. Returns false if the answer is late.
    pub fn answered(&mut self, view: &View<'_>, tag: Tag, outcome: ReplicaOutcome) -> bool {
        let Some(owner) = self.owners.get_mut(tag.owner).filter(|owner| owner.awaits(tag.attempt)) else {
            return false;
        };
        owner.wait = owner.asked_at.map_or(Duration::ZERO, |asked| view.now.since(asked));
        match outcome {
            ReplicaOutcome::Refused(error) if passes(view, &error) => owner.retry = Some(error),
            outcome => owner.outcome = outcome,
        }
        true
    }

    pub fn asks_retry(&self) -> bool {
        self.owners.iter().any(|owner| owner.retry.is_some())
    }

    /// Whether some node refused only because it and this node know different rings or schemas.
    pub fn may_catch_up(&self, view: &View<'_>) -> bool {
        self.owners.iter().any(|owner| owner.is_catching_up(view))
    }

    /// Allows a read to ask the nodes of `may_catch_up` again.
    pub fn forgive(&mut self, view: &View<'_>) {
        let catching_up = self.owners.iter_mut().filter(|owner| owner.is_catching_up(view));
        catching_up.for_each(|owner| owner.forgiven = true);
    }

    /// Index of `node` in `owners`, if its answer is awaited.
    pub fn waits_for(&self, node: NodeId) -> Option<usize> {
        self.owners.iter().position(|owner| owner.node == node && owner.is_waiting())
    }

    /// Number of durable hints for owners that have not acknowledged.
    pub fn hinted(&self) -> u32 {
        self.count(|owner| owner.hint == Hint::Kept && !matches!(owner.outcome, ReplicaOutcome::Applied))
    }
}

/// Whether the cause of a refusal ends as soon as both nodes know the same ring and schema.
pub(crate) fn passes(view: &View<'_>, error: &ReplicaError) -> bool {
    match error {
        ReplicaError::StaleRing { .. } | ReplicaError::Behind | ReplicaError::StaleSeal => true,
        // A table that this node does not know either was dropped, so asking again is useless.
        ReplicaError::UnknownTable { table } => view.schema.current(*table).is_some(),
        _ => false,
    }
}

impl Owner {
    fn new(node: NodeId, reached: bool) -> Self {
        let outcome = if reached { ReplicaOutcome::NotAsked } else { ReplicaOutcome::Unreachable };
        Owner {
            node,
            stands_for: None,
            outcome,
            attempt: 0,
            retry: None,
            forgiven: false,
            asked_at: None,
            sent_at: Mono::default(),
            wait: Duration::ZERO,
            digest: None,
            repaired: false,
            suspected: false,
            hint: Hint::None,
        }
    }

    /// Records a send. From now on only the answer to this send counts.
    pub fn ask(&mut self, now: Mono) {
        self.attempt = self.attempt.wrapping_add(1);
        (self.retry, self.forgiven) = (None, false);
        self.asked_at.get_or_insert(now);
        self.sent_at = now;
        self.outcome = ReplicaOutcome::Waiting;
    }

    /// Whether the node can be asked: it was not asked yet, or may be asked again.
    pub fn is_free(&self) -> bool {
        self.forgiven || matches!(self.outcome, ReplicaOutcome::NotAsked)
    }

    /// Allows a read to ask the node again after its refusal.
    pub fn forgive(&mut self) {
        self.forgiven = true;
    }

    fn is_catching_up(&self, view: &View<'_>) -> bool {
        matches!(&self.outcome, ReplicaOutcome::Refused(error) if passes(view, error))
    }

    fn awaits(&self, attempt: u16) -> bool {
        attempt == self.attempt && self.retry.is_none() && self.is_waiting()
    }

    /// Turns a refusal into a retry, because its cause is temporary.
    pub fn ask_later(&mut self) {
        if let ReplicaOutcome::Refused(error) = &self.outcome {
            self.retry = Some(error.clone());
            self.outcome = ReplicaOutcome::Waiting;
        }
    }

    /// Ends the retries: the refusal is final.
    pub fn give_up(&mut self) {
        if let Some(error) = self.retry.take() {
            self.outcome = ReplicaOutcome::Refused(error);
        }
    }

    /// Ignores the awaited answer, so that the node can be asked for something else.
    pub fn forget(&mut self) {
        if self.is_waiting() {
            self.attempt = self.attempt.wrapping_add(1);
            (self.retry, self.outcome) = (None, ReplicaOutcome::NotAsked);
        }
    }

    /// Whether the node cannot be reached or is suspected, so that the write misses it for now.
    pub fn is_missed(&self) -> bool {
        match &self.outcome {
            ReplicaOutcome::Unreachable | ReplicaOutcome::Refused(ReplicaError::Unreachable) => true,
            ReplicaOutcome::Waiting => self.suspected,
            _ => false,
        }
    }

    /// Whether a fallback should replace this owner in a write, because no acknowledgement is to be expected soon.
    pub fn is_away(&self) -> bool {
        let refuses = |error: &ReplicaError| {
            matches!(error, ReplicaError::Closed | ReplicaError::Fenced | ReplicaError::DiskFull { .. })
        };
        match &self.outcome {
            ReplicaOutcome::Lost => true,
            ReplicaOutcome::Refused(error) if refuses(error) => true,
            _ => self.is_missed(),
        }
    }

    /// Whether an accepted write needs a hint for this owner. With `overdue`, an owner that has not answered yet needs
    /// one too.
    pub fn is_owed(&self, overdue: bool) -> bool {
        match &self.outcome {
            ReplicaOutcome::Unreachable | ReplicaOutcome::Lost => true,
            ReplicaOutcome::Waiting => overdue || self.suspected,
            // The owner would refuse the hint for the same reason.
            ReplicaOutcome::Refused(
                ReplicaError::InvalidMutation(_)
                | ReplicaError::Malformed
                | ReplicaError::Misplaced
                | ReplicaError::TooLarge { .. },
            ) => false,
            ReplicaOutcome::Refused(_) => true,
            ReplicaOutcome::NotAsked
            | ReplicaOutcome::Applied
            | ReplicaOutcome::Data
            | ReplicaOutcome::Digest
            | ReplicaOutcome::Guest
            | ReplicaOutcome::Hinted => false,
        }
    }

    pub fn is_waiting(&self) -> bool {
        matches!(self.outcome, ReplicaOutcome::Waiting)
    }

    /// Whether the node may have stored a write that was sent to it.
    pub fn may_have_served(&self) -> bool {
        match &self.outcome {
            ReplicaOutcome::NotAsked | ReplicaOutcome::Unreachable => false,
            ReplicaOutcome::Refused(error) => !error.refused_before_applying(),
            // A node that is to be asked again has refused the last send.
            ReplicaOutcome::Waiting => self.retry.is_none(),
            ReplicaOutcome::Applied
            | ReplicaOutcome::Data
            | ReplicaOutcome::Digest
            | ReplicaOutcome::Lost
            | ReplicaOutcome::Guest
            | ReplicaOutcome::Hinted => true,
        }
    }

    fn report(&self, view: &View<'_>) -> ReplicaReport {
        let wait = match (self.is_waiting(), self.asked_at) {
            (true, Some(asked)) => view.now.since(asked),
            _ => self.wait,
        };
        ReplicaReport {
            node: self.node,
            name: view.ring.node(self.node).map_or_else(String::new, |node| node.name.clone()),
            outcome: match (&self.outcome, self.hint) {
                // The node was asked, and then its answer was no longer needed (`forget`).
                (ReplicaOutcome::NotAsked, _) if self.asked_at.is_some() => ReplicaOutcome::Waiting,
                (ReplicaOutcome::Applied, _) if self.stands_for.is_some() => ReplicaOutcome::Guest,
                (ReplicaOutcome::Applied, _) | (_, Hint::None | Hint::Asked | Hint::Again | Hint::NotKept) => {
                    self.outcome.clone()
                }
                (_, Hint::Kept) => ReplicaOutcome::Hinted,
            },
            wait,
            digest: self.digest,
            repaired: self.repaired,
        }
    }
}

/// The keyspace's setting, unless the table has `read_repair = 'NONE'`.
pub(crate) fn read_repair_of(table: &Table, settings: &kula_placement::KeyspaceSettings) -> ReadRepair {
    if table.options.has_read_repair() { settings.read_repair } else { ReadRepair::Off }
}

/// Refuses the level `any` for reads: its only copy may be one that reads do not find.
pub(crate) fn check_read(consistency: Consistency) -> Result<(), CoordinatorError> {
    if consistency == Consistency::Any { Err(CoordinatorError::ReadAtAny) } else { Ok(()) }
}
