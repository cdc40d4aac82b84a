//! The rounds of one proposer for one partition. A round has one ballot, one ring and one seal in all its phases.

use super::{
    electorate::{Electorate, Voter},
    host::{Count, Host, Later, Replicate},
    rules,
};
use crate::{
    Phase, Report, Serial, limits,
    mutant::{Mutant, planted},
};
use futures::{
    FutureExt, StreamExt,
    future::{Either, select, try_join_all},
    stream::FuturesUnordered,
};
use kula_coordinator::{Applied, CoordinatorError, ReplicaOutcome, ReplicaReport};
use kula_lattice::{Columns, Mutation, Partition};
use kula_placement::Ring;
use kula_replica::{ReplicaError, read_parts::cells_sent};
use kula_schema::Table;
use kula_types::{Consistency, DecoratedKey, Mono, NodeId, Overload, Seal, SealVersion};
use kula_wire::{
    Blob,
    verbs::paxos::{Answer, AskAcceptor, Ballot, Proposal, Refusal, Selection, Step},
};
use std::{rc::Rc, sync::Arc, time::Duration};

/// The facts that all rounds for a batch or a swept register share.
pub struct Subject {
    pub table: Arc<Table>,
    pub key: DecoratedKey,
    pub serial: Serial,
    pub proposer: u64,
    pub is_sweep: bool,
    pub deadline: Mono,
}

pub struct Rounds {
    pub host: Rc<dyn Host>,
    pub subject: Subject,
    pub report: Report,
    /// The highest number in a ballot so far, of this proposer or another.
    number: u64,
    failures: u32,
    /// The last ballot that this proposer has committed at a quorum.
    finished: Option<Ballot>,
}

pub struct Round<'a> {
    pub rounds: &'a mut Rounds,
    pub ring: Arc<Ring>,
    pub table: Arc<Table>,
    /// The key's seal.
    pub seal: Seal,
    pub ballot: Ballot,
    electorate: Electorate,
}

pub enum Failure {
    /// Another round may succeed.
    Retry,
    Final(CoordinatorError),
}

/// The answers of a quorum to a prepare.
pub struct Promises {
    pub latest: Proposal,
    /// Answers of a quorum whose rows together have every decision; `None` if `latest` must be finished first.
    pub current: Option<Vec<Answer>>,
}

/// The answers to one phase.
struct Poll {
    answers: Vec<(Voter, Answer)>,
    refusals: Vec<(NodeId, Refusal)>,
    pending: FuturesUnordered<Later<(NodeId, Result<Answer, Refusal>)>>,
}

impl Report {
    /// The error of a request whose outcome is unknown.
    pub(crate) fn unknown(&self) -> CoordinatorError {
        let need = self.rf / 2 + 1;
        CoordinatorError::Timeout { need, acked: self.acked.min(need - 1), replicas: self.replicas.clone() }
    }
}

impl Rounds {
    pub fn new(host: Rc<dyn Host>, subject: Subject) -> Rounds {
        Rounds { host, subject, report: Report::default(), number: 0, failures: 0, finished: None }
    }

    /// The next round, under the ring and the schema of now.
    pub fn begin(&mut self) -> Result<Round<'_>, CoordinatorError> {
        let Subject { ref table, ref key, serial, proposer, is_sweep, deadline } = self.subject;
        if self.host.now() >= deadline {
            return Err(self.report.unknown());
        }
        let (ring, schema) = (self.host.ring(), self.host.schema());
        let Some((table, settings)) = schema.current(table.id).cloned().zip(ring.settings(&table.keyspace)) else {
            return Err(CoordinatorError::UnknownTable {
                keyspace: table.keyspace.to_string(),
                table: table.name.to_string(),
            });
        };
        let electorate = Electorate {
            is_for_sweep: is_sweep,
            ..Electorate::new(&ring, settings, key.token, self.host.me(), serial)
        };
        self.number = self.number.saturating_add(1).max(self.host.wall().micros().max(0).unsigned_abs());
        let seal = table.seal_at(key.token);
        let (epoch, is_local) = (seal.epoch(), serial == Serial::Local);
        let ballot = Ballot { epoch, ring_version: ring.version, number: self.number, proposer, is_local };
        Ok(Round { rounds: self, ring, table, seal, ballot, electorate })
    }

    /// Waits after a failed round. The first retry comes at once, because a lagging clock alone causes one.
    pub async fn pause(&mut self) {
        if self.failures > 0 {
            let pause = self.patience() * u32::from(self.host.random().to_le_bytes()[0]) / 256;
            self.host.sleep(self.host.now().after(pause).min(self.subject.deadline)).await;
        }
        self.failures += 1;
    }

    fn patience(&self) -> Duration {
        limits::PAUSE * (1 << self.failures.min(limits::PAUSE_DOUBLINGS_MAX))
    }
}

impl Round<'_> {
    /// The answers of a quorum at which no round is open or unfinished; `None` if there is no such quorum.
    pub async fn peek(
        &mut self,
        selections: Vec<Selection>,
        columns: Option<&Columns>,
    ) -> Result<Option<Vec<Answer>>, Failure> {
        let is_calm = |(_, answer): &(Voter, Answer)| {
            if planted(Mutant::PeekIgnoresPromises) {
                return true;
            }
            answer.register.promised == answer.register.committed
        };
        let step = match columns {
            Some(columns) => Step::PeekCells(selections, cells_sent(columns)),
            None => Step::Peek(selections),
        };
        let poll = self.poll(step, |round, poll| round.is_settled(poll)).await?;
        Ok((self.is_settled(&poll) && poll.answers.iter().all(is_calm)).then(|| poll.into_current()))
    }

    pub async fn prepare(
        &mut self,
        selections: Vec<Selection>,
        columns: Option<&Columns>,
    ) -> Result<Promises, Failure> {
        let is_finished = |round: &Round<'_>, poll: &Poll| round.rounds.finished == Some(poll.highest_vote());
        let is_enough = |round: &Round<'_>, poll: &Poll| {
            round.electorate.is_for_sweep || is_finished(round, poll) || round.is_settled(poll)
        };
        let step = match columns {
            Some(columns) => Step::PrepareCells(selections, cells_sent(columns)),
            None => Step::Prepare(selections),
        };
        let poll = self.poll(step, is_enough).await?;
        let fenced = self.seal.fenced.map_or(0, |fenced| fenced.epoch);
        let latest = rules::latest(poll.answers.iter().map(|(_, answer)| &answer.register), fenced);
        let mut is_any_quorum_current = is_finished(self, &poll);
        if planted(Mutant::VoteNotFinished) {
            is_any_quorum_current = true;
        }
        let current = match self.is_settled(&poll) {
            true => Some(poll.into_current()),
            false => is_any_quorum_current.then(|| poll.answers.into_iter().map(|(_, answer)| answer).collect()),
        };
        Ok(Promises { latest, current })
    }

    /// Whether a quorum had committed the highest vote before it read its rows.
    fn is_settled(&self, poll: &Poll) -> bool {
        let highest = poll.highest_vote();
        let current = poll.answers.iter().filter(|(_, answer)| answer.register.committed == highest);
        if planted(Mutant::OneCommitSuffices) {
            return current.count() > 0;
        }
        self.electorate.is_quorum(current.map(|(voter, _)| *voter))
    }

    /// Writes rows that some voter lacked to a quorum, so that no later request misses what this one has seen.
    pub async fn repair(&mut self, rows: Partition) -> Result<(), Failure> {
        let Rounds { host, subject, .. } = &*self.rounds;
        let (began, seal, level, deadline) =
            (host.now(), self.seal.version(), subject.serial.quorum(), subject.deadline);
        let write = |delta| {
            host.replicate(Replicate {
                table: self.table.clone(),
                key: subject.key.key.clone(),
                delta,
                seal,
                read_under: Some(self.ring.version),
                level,
                deadline,
            })
        };
        let repaired =
            try_join_all(kula_streaming::parts::parts(rows, limits::REPAIR_BYTES).into_iter().map(write)).await;
        self.note("repair", began);
        repaired.map(drop).map_err(|_| Failure::Retry)
    }

    /// Has a quorum accept the proposal and apply its mutation.
    pub async fn decide(&mut self, proposal: Proposal) -> Result<(), Failure> {
        self.poll(Step::Accept(proposal.clone()), |_, _| true).await?;
        match proposal.mutation.clone() {
            None if !self.electorate.is_for_sweep => drop(self.send(Step::Commit(proposal))),
            mutation => {
                let poll = self.poll(Step::Commit(proposal), |_, _| true).await?;
                if let Some(mutation) = mutation {
                    self.spread(mutation, poll);
                }
            }
        }
        self.rounds.finished = Some(self.ballot);
        Ok(())
    }

    /// Hands a committed mutation to ordinary replication if some owner lacks it, which then gets it or a hint.
    fn spread(&self, mutation: Blob, Poll { refusals, pending, .. }: Poll) {
        let (host, table) = (self.rounds.host.clone(), self.table.clone());
        let is_missed = self.electorate.has_other_owners || !refusals.is_empty();
        self.rounds.host.spawn(Box::pin(async move {
            let is_missed = is_missed || pending.any(async |(_, answer)| answer.is_err()).await;
            if is_missed && let Ok(Mutation { key, delta, .. }) = Mutation::decode(&mutation.0) {
                let deadline = host.now().after(limits::BACKGROUND_TIMEOUT);
                // The lowest version makes owners refuse a mutation from below their fence.
                drop(host.replicate(Replicate {
                    table,
                    key,
                    delta,
                    seal: SealVersion(0),
                    read_under: None,
                    level: Consistency::One,
                    deadline,
                }));
            }
        }));
    }

    /// Sends a step to the voters within reach, if those are a quorum.
    fn send(&self, step: Step) -> Poll {
        let Rounds { host, subject, .. } = &*self.rounds;
        let (near, away): (Vec<NodeId>, Vec<NodeId>) = self.electorate.voters.iter().partition(|it| host.reaches(**it));
        let refusals = away.into_iter().map(|node| (node, Refusal::Unavailable)).collect();
        let mut poll = Poll { answers: Vec::with_capacity(near.len()), refusals, pending: FuturesUnordered::new() };
        if self.may_succeed(&poll) {
            let key = Blob(subject.key.key.0.clone());
            let ask = AskAcceptor { table: self.table.id, key, ballot: self.ballot, seal: self.seal.version(), step };
            let answers = host.ask(&near, ask, subject.deadline).into_iter().zip(near);
            poll.pending.extend(answers.map(|(answer, node)| answer.map(move |answer| (node, answer)).boxed_local()));
        }
        poll
    }

    fn may_succeed(&self, poll: &Poll) -> bool {
        let left = self.electorate.voters.iter().filter(|node| poll.refusals.iter().all(|(other, _)| other != *node));
        self.electorate.is_quorum(left.map(|&node| Voter { node, has_lost_votes: false }))
    }

    /// Sends a step and waits for a quorum. The other voters get a little more time unless that `is_enough`.
    async fn poll(&mut self, step: Step, is_enough: impl Fn(&Round<'_>, &Poll) -> bool) -> Result<Poll, Failure> {
        let (name, served) = match step {
            Step::Peek(_) | Step::PeekCells(..) => ("peek", ReplicaOutcome::Data),
            Step::Prepare(_) | Step::PrepareCells(..) => ("prepare", ReplicaOutcome::Data),
            Step::Accept(Proposal { mutation: None, .. }) => ("accept", ReplicaOutcome::Data),
            Step::Accept(_) => ("accept", ReplicaOutcome::Applied),
            Step::Commit(_) => ("commit", ReplicaOutcome::Applied),
        };
        let (host, deadline) = (self.rounds.host.clone(), self.rounds.subject.deadline);
        let (began, mut poll) = (host.now(), self.send(step));
        let (mut timer, mut is_shortened) = (host.sleep(deadline), false);
        let has_quorum = loop {
            let has_quorum = self.electorate.is_quorum(poll.answers.iter().map(|(voter, _)| *voter));
            if (has_quorum && is_enough(self, &poll)) || !self.may_succeed(&poll) {
                break has_quorum;
            }
            // A silent voter must not hold up a request that another round can serve without it.
            if !is_shortened && (has_quorum || poll.is_worth_a_retry()) {
                let now = host.now();
                (timer, is_shortened) =
                    (host.sleep(now.after(now.since(began) + self.rounds.patience()).min(deadline)), true);
            }
            let Either::Left((Some((node, answer)), _)) = select(poll.pending.next(), &mut timer).await else {
                break has_quorum;
            };
            self.take(&mut poll, node, answer);
        };
        self.note(name, began);
        self.note_voters(&poll, &served, host.now().since(began));
        if has_quorum { Ok(poll) } else { Err(self.failure(&poll)) }
    }

    fn take(&mut self, poll: &mut Poll, node: NodeId, answer: Result<Answer, Refusal>) {
        match answer {
            Err(Refusal::Outbid(ballot)) => self.rounds.number = self.rounds.number.max(ballot.number),
            Err(Refusal::Stale) => self.rounds.host.pull(node),
            _ => {}
        }
        match answer.map(|answer| (Voter { node, has_lost_votes: answer.has_lost_votes }, answer)) {
            Ok((voter, answer)) if voter.counts() || self.electorate.is_for_sweep => poll.answers.push((voter, answer)),
            Ok(_) => poll.refusals.push((node, Refusal::Unavailable)),
            Err(refusal) => poll.refusals.push((node, refusal)),
        }
    }

    fn failure(&self, poll: &Poll) -> Failure {
        if poll.refusals.iter().any(|(_, refusal)| matches!(refusal, Refusal::Outbid(_))) {
            self.rounds.host.count(&self.table, Count::Contention);
        }
        if poll.is_worth_a_retry() || self.may_succeed(poll) {
            return Failure::Retry;
        }
        let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let cause = poll.refusals.iter().find_map(|&(node, refusal)| match refusal {
            Refusal::Overloaded { waiting, max } => {
                Some(Overload::at_peer(&self.ring.name_of(node), "paxos", waiting, max).into())
            }
            Refusal::DiskFull => Some(CoordinatorError::DiskFull { applied: Applied::No }),
            Refusal::TooLarge { bytes, max } => {
                Some(CoordinatorError::ChangeTooLarge { bytes: size(bytes), max: size(max) })
            }
            Refusal::Outbid(_) | Refusal::Stale | Refusal::Behind | Refusal::Unavailable | Refusal::Lost => None,
        });
        let need = count(self.electorate.need());
        let alive = count(self.electorate.voters.len() - poll.refusals.len()).min(need - 1);
        Failure::Final(cause.unwrap_or(CoordinatorError::Unavailable {
            need,
            alive,
            replicas: self.rounds.report.replicas.clone(),
        }))
    }

    fn note(&mut self, name: &'static str, began: Mono) {
        let Rounds { host, report, .. } = &mut *self.rounds;
        let took = host.now().since(began);
        host.count(&self.table, Count::Phase(name));
        report.timing.replicas += took;
        if report.phases.len() < limits::PHASES_MAX {
            report.phases.push(Phase { name, took });
        }
    }

    fn note_voters(&mut self, poll: &Poll, served: &ReplicaOutcome, wait: Duration) {
        let report = |&node: &NodeId| {
            let outcome = match poll.refusals.iter().find(|(other, _)| *other == node) {
                Some((_, Refusal::Unavailable)) if self.rounds.host.reaches(node) => {
                    ReplicaOutcome::Refused(ReplicaError::Damaged)
                }
                Some((_, Refusal::Behind)) => ReplicaOutcome::Refused(ReplicaError::Behind),
                Some((_, Refusal::Unavailable)) => ReplicaOutcome::Unreachable,
                Some(_) => ReplicaOutcome::Lost,
                None if poll.answers.iter().any(|(voter, _)| voter.node == node) => served.clone(),
                None => ReplicaOutcome::Waiting,
            };
            ReplicaReport { node, name: self.ring.name_of(node), outcome, wait, digest: None, repaired: false }
        };
        self.rounds.report.replicas = self.electorate.voters.iter().map(report).collect();
        (self.rounds.report.acked, self.rounds.report.rf) =
            (count(poll.answers.len()), count(self.electorate.voters.len()));
    }
}

impl Poll {
    fn highest_vote(&self) -> Ballot {
        self.answers.iter().map(|(_, answer)| rules::voted(&answer.register)).max().unwrap_or_default()
    }

    fn into_current(self) -> Vec<Answer> {
        let highest = self.highest_vote();
        self.answers
            .into_iter()
            .map(|(_, answer)| answer)
            .filter(|answer| answer.register.committed == highest)
            .collect()
    }

    fn is_worth_a_retry(&self) -> bool {
        self.refusals
            .iter()
            .any(|(_, it)| matches!(it, Refusal::Outbid(_) | Refusal::Stale | Refusal::Behind | Refusal::Lost))
    }
}

pub fn count(nodes: usize) -> u32 {
    u32::try_from(nodes).unwrap_or(u32::MAX)
}
