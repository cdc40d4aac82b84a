//! Puts schema statements in one order, so that of two that conflict at most one takes effect (ADR 0086).
//!
//! 1. The node waits until a majority has reported the same schema as its own.
//! 2. If that schema lacks the delta that the ring has decided last, the node joins it, and goes back to 1.
//! 3. It judges the statements that wait, and proposes their delta to the ring as the successor of that last one.
//!
//! So a majority has each delta before the ring lets go of it, and step 1 finds all earlier ones. A node that loses step 3
//! begins again. Before cluster format 8 there is only step 1. Seals and the other entries of nodes need none of the steps.

use super::{Action, Effect, Machine, Operation, Origin, StepContext, Waiting, check_size};
use crate::{CatalogError, Changed, Command, limits};
use kula_lattice::Join;
use kula_placement::{ProposalId, Ring};
use kula_ring::{RingChange, RingError};
use kula_schema::{Schema, SchemaDigest, form};
use kula_types::{Mono, NodeId};
use kula_wire::verbs::catalog::SchemaStatus;
use std::{collections::BTreeSet, sync::Arc};

/// The statements that this node merges into the schema if it finds no majority, because an operator has said so.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Forced {
    /// Statements that remove data.
    pub removals: bool,
    /// All other statements.
    pub changes: bool,
}

#[derive(Default)]
pub(super) struct Statements {
    forced: Forced,
    poll: Option<Poll>,
    /// The proposal that is with the ring, or on its way to the disk.
    pub proposal: Option<Proposal>,
    /// The ring's last proposal, with its delta until the schema is known to include it.
    last: Option<(ProposalId, Option<Arc<Schema>>)>,
    /// The digest of the schema that was last compared with that delta.
    compared: Option<SchemaDigest>,
    /// The time at which another node's proposal last came before this node's.
    lost: Option<Mono>,
    /// The end of the pause after a contested win. Without it some nodes would win again and again, and others never.
    pauses_until: Mono,
}

/// The wait for a majority with this node's schema.
struct Poll {
    began: Mono,
    /// The members that have sent their status since.
    heard: BTreeSet<NodeId>,
    /// This node's status when it last asked, and that time.
    asked: Option<(SchemaStatus, Mono)>,
}

#[derive(Default)]
pub(super) struct Proposal {
    delta: Schema,
    /// The sum of the sizes of the statements' deltas.
    bytes: usize,
    /// The version of the ring under which the statements were judged.
    version: u64,
    /// Each statement's answer if the proposal wins. A refusal may be due to an earlier statement of the same proposal.
    judged: Vec<(Waiting, Result<Changed, CatalogError>)>,
}

impl Proposal {
    /// Whether a further statement goes with these. One about a keyspace changes the ring too, which may refuse it.
    fn takes(&self, further: &Command) -> bool {
        use Command::{CreateKeyspace, DropKeyspace};
        let fits = |(earlier, _): &(Waiting, _)| match (&earlier.change, further) {
            (CreateKeyspace { name, .. }, CreateKeyspace { name: other, .. }) => name != other,
            (CreateKeyspace { .. } | DropKeyspace { .. }, _) | (_, CreateKeyspace { .. } | DropKeyspace { .. }) => {
                false
            }
            _ => true,
        };
        self.judged.iter().all(fits) && self.bytes <= limits::PROPOSED_BYTES
    }
}

impl Statements {
    pub fn hear(&mut self, from: NodeId) {
        self.poll.iter_mut().for_each(|poll| poll.heard.extend([from]));
    }

    /// Whether this node is the proposer of the delta that it is storing.
    pub fn is_proposer(&self) -> bool {
        self.proposal.as_ref().is_some_and(|it| !it.judged.is_empty())
    }

    /// Lets the other proposers go first, for as long as this node has tried to win.
    fn pause_after_win(&mut self, now: Mono, asked: Mono, effects: &mut Vec<Effect>) {
        if self.lost.is_some_and(|lost| now.since(lost) < limits::STATEMENT_TIMEOUT) {
            let after = now.since(asked.max(self.pauses_until)).min(limits::WINNER_PAUSE_MAX);
            self.pauses_until = now.after(after);
            effects.push(Effect::Wake { after });
        }
    }

    pub fn begin_poll(&mut self, now: Mono) {
        self.poll.get_or_insert(Poll { began: now, heard: BTreeSet::new(), asked: None });
    }
}

impl Machine {
    pub fn set_forced(&mut self, forced: Forced) {
        self.statements.forced = forced;
    }

    /// The next operation that changes the schema without the ring's order. Statements take their steps on the way.
    pub(super) fn next_operation(&mut self, context: &StepContext, effects: &mut Vec<Effect>) -> Option<Waiting> {
        let ring = context.ring;
        if self.fenced || ring.is_none() {
            return self.waiting.pop_front();
        }
        let lacking = self.lacking_delta(ring);
        let is_behind = lacking.is_some();
        let is_paused = context.now < self.statements.pauses_until;
        let may_ask = |it: &Waiting| !is_paused || matches!(it.change, Command::TakeMajority | Command::Agree);
        if self.waiting.iter().any(|it| may_ask(it) && self.awaits_majority(it, is_behind)) {
            self.statements.begin_poll(context.now);
        } else if !is_behind {
            self.statements.poll = None;
        }
        let polled = self.poll(context, effects);
        if matches!(polled, Some(Ok(()))) && !is_behind {
            let served = self.take_waiting(|_, it| it.change == Command::TakeMajority);
            effects.extend(served.into_iter().map(|it| Effect::Answer { id: it.id, answer: Ok(Changed::Altered) }));
        }
        match (polled, lacking) {
            (None, _) => {}
            (Some(Err(missing)), _) => {
                for waiting in self.take_waiting(|machine, it| machine.awaits_majority(it, is_behind)) {
                    self.refuse_unless_forced(waiting, &missing, effects);
                }
            }
            (Some(Ok(())), Some(delta)) => {
                let proposal = Proposal { delta: Schema::clone(&delta), ..Proposal::default() };
                self.decided(context, proposal, Ok(()), effects);
            }
            (Some(Ok(())), None) if is_paused => {}
            // A sole member has nobody to race with.
            (Some(Ok(())), None) if !ring.orders_schema_changes() || ring.nodes.len() == 1 => {
                return self.waiting.pop_front();
            }
            (Some(Ok(())), None) => self.propose(context, effects),
        }
        if self.statements.proposal.is_some() {
            return None;
        }
        let next = self.waiting.iter().position(|it| !self.awaits_majority(it, is_behind))?;
        self.waiting.remove(next)
    }

    fn awaits_majority(&self, waiting: &Waiting, is_behind: bool) -> bool {
        match &waiting.change {
            Command::Agree => is_behind,
            change => change.is_statement() && !waiting.is_forced && !change.creates_known_name(&self.schema),
        }
    }

    /// The delta that the ring has decided last, unless the schema includes it.
    pub(super) fn lacking_delta(&mut self, ring: &Ring) -> Option<Arc<Schema>> {
        let (id, Statements { last, compared, .. }) = (ring.statements().last()?, &mut self.statements);
        if last.as_ref().is_none_or(|(known, _)| *known != id) {
            let delta = form::decode(ring.statements().delta().as_bytes()).ok();
            (*last, *compared) = (Some((id, delta.map(Arc::new))), None);
        }
        let (_, delta) = last.as_mut()?;
        if compared.replace(self.digest) != Some(self.digest) {
            delta.take_if(|delta| {
                let mut next = Schema::clone(&self.schema);
                next.join(Schema::clone(delta));
                next == *self.schema
            });
        }
        delta.clone()
    }

    /// Asks the members for their status, until a majority has this node's schema and ring or cannot be expected.
    fn poll(&mut self, context: &StepContext, effects: &mut Vec<Effect>) -> Option<Result<(), RingError>> {
        let (mut poll, mine, ring) = (self.statements.poll.take()?, self.mine(context), context.ring);
        let agrees =
            |node| node == context.me || (poll.heard.contains(&node) && self.known.statuses.get(&node) == Some(&mine));
        if ring.is_joint_majority(&agrees) {
            return Some(Ok(()));
        }
        // The time during which another operation has kept this node from asking does not count.
        if poll.asked.is_none_or(|(_, at)| context.now.since(at) > limits::REQUEST_TIMEOUT) {
            poll.began = context.now;
        }
        let may_agree = |node| node == context.me || poll.heard.contains(&node) || context.live.contains_key(&node);
        let is_within_reach = ring.is_joint_majority(&may_agree);
        let patience = if is_within_reach { limits::MAJORITY_TIMEOUT } else { kula_ring::limits::MAJORITY_AWAITED };
        if context.now.since(poll.began) >= patience {
            let voters = ring.voters();
            let answered = voters.iter().filter(|voter| agrees(**voter)).count();
            return Some(Err(RingError::NoMajority { need: voters.len() / 2 + 1, answered }));
        }
        // Members report by themselves once they have caught up. The pauses grow, so that slow ones get no further load.
        let pause = |at: Mono| at.since(poll.began).clamp(limits::NOTIFY_AGAIN, limits::TICK);
        if poll.asked.is_none_or(|(status, at)| status != mine || context.now.since(at) >= pause(at)) {
            self.send_status(context, ring.nodes.iter().map(|node| node.id).filter(|node| !agrees(*node)), effects);
            effects.push(Effect::Wake { after: pause(context.now) });
            poll.asked = Some((mine, context.now));
        }
        self.statements.poll = Some(poll);
        None
    }

    /// Judges the statements that wait, each after those before it, and proposes them as one delta.
    fn propose(&mut self, context: &StepContext, effects: &mut Vec<Effect>) {
        let (ring, mut next) = (context.ring, Schema::clone(&self.schema));
        let mut proposal = Proposal { version: ring.version, ..Proposal::default() };
        while let Some(position) = self.waiting.iter().position(|it| self.awaits_majority(it, false)) {
            if !proposal.takes(&self.waiting[position].change) {
                break;
            }
            let Some(waiting) = self.waiting.remove(position) else { break };
            let answer = self.judge(&next, ring, waiting.now, &waiting.change).and_then(|(delta, done)| {
                let mut after = next.clone();
                after.join(delta.clone());
                if waiting.change.needs_room() {
                    check_size(&after, limits::DEFINED_BYTES_MAX)?;
                }
                next = after;
                proposal.bytes += delta.bytes();
                proposal.delta.join(delta);
                Ok(done)
            });
            match answer {
                Err(_) if proposal.judged.is_empty() => effects.push(Effect::Answer { id: waiting.id, answer }),
                answer => proposal.judged.push((waiting, answer)),
            }
        }
        let Some((first, _)) = proposal.judged.first() else { return };
        let delta = match form::encode(&proposal.delta) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) => return refuse(proposal.judged.into_iter().map(|(it, _)| it), &error.into(), effects),
        };
        let keyspaces = proposal.judged.iter().filter_map(|(waiting, answer)| match &waiting.change {
            Command::CreateKeyspace { name, settings } if answer.is_ok() => Some((name.clone(), settings.clone())),
            _ => None,
        });
        let keyspaces = keyspaces.collect();
        let (id, after) = (ProposalId { node: context.me, micros: first.now.micros() }, ring.statements().last());
        effects.push(Effect::Commit { change: RingChange::Statements { id, after, delta, keyspaces } });
        self.statements.proposal = Some(proposal);
    }

    /// Handles the ring's answer to the proposal.
    pub(super) fn decided(
        &mut self,
        context: &StepContext,
        proposal: Proposal,
        outcome: Result<(), RingError>,
        effects: &mut Vec<Effect>,
    ) {
        let Err(error) = outcome else {
            if let Some((oldest, _)) = proposal.judged.first() {
                self.statements.pause_after_win(context.now, oldest.asked, effects);
            }
            self.store(Origin::Statements, self.joined(proposal.delta.clone()));
            self.statements.proposal = Some(proposal);
            return;
        };
        for (waiting, _) in proposal.judged.into_iter().rev() {
            match error {
                RingError::Contested => {
                    self.statements.lost = Some(context.now);
                    self.waiting.push_front(waiting);
                }
                _ => self.refuse_unless_forced(waiting, &error, effects),
            }
        }
    }

    /// Answers the statements of the proposal, whose delta this node has stored unless there is a `failure`.
    pub(super) fn proposal_stored(
        &mut self,
        context: &StepContext,
        failure: Option<CatalogError>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(Proposal { judged, version, .. }) = self.statements.proposal.take() else {
            panic!("nothing was decided")
        };
        if let Some(error) = failure {
            let decided = if error.fences() { error.clone() } else { CatalogError::NotKept };
            refuse(judged.into_iter().map(|(it, _)| it), &decided, effects);
            // No statement can be judged without this delta, and the next tick tries to store it again.
            let error = if error.may_have_changed() { CatalogError::DiskFull } else { error };
            return refuse(self.take_waiting(|machine, it| machine.awaits_majority(it, true)), &error, effects);
        }
        for (Waiting { id, change, .. }, answer) in judged {
            match (change, answer) {
                (Command::DropKeyspace { name }, Ok(done)) => {
                    let clean_up = Action::CleanUp(RingChange::DropKeyspace { name, version });
                    self.go_on(context, Operation { id, actions: [clean_up].into(), done }, effects);
                }
                (_, Ok(done)) => self.agree(context, id, done, effects),
                (_, answer) => effects.push(Effect::Answer { id, answer }),
            }
        }
    }

    /// Refuses the statements that have found no turn within `limits::STATEMENT_TIMEOUT`.
    pub(super) fn refuse_overdue(&mut self, context: &StepContext, effects: &mut Vec<Effect>) {
        let is_overdue = |it: &Waiting| context.now.since(it.asked) >= limits::STATEMENT_TIMEOUT;
        let overdue = self.take_waiting(|_, it| it.change.is_statement() && is_overdue(it));
        refuse(overdue, &RingError::Contested.into(), effects);
    }

    fn refuse_unless_forced(&mut self, waiting: Waiting, error: &RingError, effects: &mut Vec<Effect>) {
        let Forced { removals, changes } = self.statements.forced;
        let can_merge = waiting.change.can_merge();
        let is_allowed = match &waiting.change {
            Command::TakeMajority => removals || changes,
            change if change.emptied_keyspace(&self.schema, waiting.now).is_some() => removals,
            _ => changes,
        };
        let error = match *error {
            // A full disk takes no vote, and a drop is what frees it.
            RingError::NoMajority { .. } | RingError::DiskFull if can_merge && is_allowed => {
                return self.waiting.push_front(Waiting { is_forced: true, ..waiting });
            }
            RingError::NoMajority { need, answered } if can_merge => CatalogError::NoMajority { need, answered },
            _ => error.clone().into(),
        };
        effects.push(Effect::Answer { id: waiting.id, answer: Err(error) });
    }

    fn take_waiting(&mut self, is_taken: impl Fn(&Machine, &Waiting) -> bool) -> Vec<Waiting> {
        let (taken, left): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.waiting).into_iter().partition(|it| is_taken(self, it));
        self.waiting = left.into();
        taken
    }
}

fn refuse(statements: impl IntoIterator<Item = Waiting>, error: &CatalogError, effects: &mut Vec<Effect>) {
    effects.extend(statements.into_iter().map(|it| Effect::Answer { id: it.id, answer: Err(error.clone()) }));
}
