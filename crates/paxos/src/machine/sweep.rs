//! Decides this node's registers anew, so that nothing depends on their old votes any more.
//!
//! A round that proposes the latest proposal again changes no data (the identity transition of Rystsov's CASPaxos). No
//! vote is copied: each voter of the new round gives its own.

use super::{
    acceptor,
    electorate::Electorate,
    form,
    host::Host,
    round::{Failure, Rounds, Subject},
    rules,
};
use crate::{
    Serial, limits,
    mutant::{Mutant, planted},
};
use futures::{StreamExt, stream};
use kula_placement::{Phase, Ring};
use kula_replica::RangePage;
use kula_schema::{Schema, Table};
use kula_storage::votes;
use kula_types::{DecoratedKey, Horizon, NodeId, TableRanges, Token, TokenSet, TokenSpan};
use kula_wire::verbs::{paxos::Register, round::Scope};
use std::{collections::BTreeSet, rc::Rc, sync::Arc};

/// The purpose of a sweep. This node must know its ring or epoch before the sweep begins.
#[derive(Clone, Debug, PartialEq)]
pub enum Goal {
    Seal {
        horizon: Horizon,
        scope: Vec<TableRanges>,
    },
    /// The partitions that entered `Both` in this ring or an earlier one, but later than `after`.
    Move {
        ring: Arc<Ring>,
        after: u64,
    },
    /// The partitions of a member that lost votes before this ring was decided.
    CatchUp {
        member: NodeId,
        ring_version: u64,
    },
}

/// Whether the goal is reached.
pub async fn sweep(host: Rc<dyn Host>, goal: Goal) -> bool {
    unswept(host, goal).await.is_empty()
}

/// The tokens for which the goal is not reached. A seal goes on without them, so only a seal's sweep continues after
/// the first failure.
pub async fn unswept(host: Rc<dyn Host>, goal: Goal) -> Vec<TableRanges> {
    if planted(Mutant::MoveNotSwept) && matches!(goal, Goal::Move { .. }) {
        return Vec::new();
    }
    if planted(Mutant::CatchUpNotSwept) && matches!(goal, Goal::CatchUp { .. }) {
        return Vec::new();
    }
    let is_ready = match goal {
        Goal::Seal { .. } => !host.has_lost_votes(),
        Goal::Move { .. } => true,
        Goal::CatchUp { ring_version, .. } => host.ring().version >= ring_version,
    };
    if is_ready && goal.next_start(DecoratedKey::before(Token::MIN)).is_none() {
        return Vec::new();
    }
    if !is_ready || !host.barrier().await {
        return goal.scope(&host.schema());
    }
    let (schema, sweep) = (host.schema(), Sweep { proposer: host.random(), host, goal });
    let mut unswept = Vec::new();
    for TableRanges { tables, tokens } in sweep.goal.scope(&schema) {
        for table in tables.iter().filter_map(|id| schema.table(*id)) {
            let mut stuck = TokenSet::default();
            for shard in 0..sweep.host.shards() {
                sweep.shard(table, shard, &tokens, &mut stuck).await;
            }
            if sweep.gives_up(&stuck) {
                return sweep.goal.scope(&schema);
            }
            if planted(Mutant::StuckVoteNotReported) {
                continue;
            }
            if !stuck.is_empty() {
                unswept.push(TableRanges { tables: vec![table.id], tokens: stuck.intersection(&tokens) });
            }
        }
    }
    unswept
}

struct Sweep {
    host: Rc<dyn Host>,
    goal: Goal,
    proposer: u64,
}

impl Sweep {
    fn gives_up(&self, stuck: &TokenSet) -> bool {
        !stuck.is_empty() && !matches!(self.goal, Goal::Seal { .. })
    }

    /// Sweeps the registers of `tokens`. One that cannot be decided adds its whole ring partition to `stuck`: its
    /// neighbours have the same voters, and the seals need no border of their own for it.
    async fn shard(&self, table: &Arc<Table>, shard: usize, tokens: &TokenSet, stuck: &mut TokenSet) {
        let mut next = Some(DecoratedKey::before(Token::MIN));
        while !self.gives_up(stuck)
            && let Some(after) = next.and_then(|after| self.goal.next_start(first_within(tokens, after)?))
        {
            let Ok(RangePage { rows, resume, rest }) = self.host.scan(shard, votes::table_of(table.id), after).await
            else {
                // A move does not wait for votes that are lost anyway, because catching up may wait for the move.
                if !(self.host.has_lost_votes() && matches!(self.goal, Goal::Move { .. })) {
                    *stuck = TokenSet::all();
                }
                return;
            };
            let is_due =
                |(key, stored): &_| form::register(stored).is_none_or(|register| self.is_due(table, key, register));
            // A page ends before a partition that is too large for it.
            let keys = rows.into_iter().filter(is_due).map(|(key, _)| key).chain(rest.and(resume.clone()));
            let keys = keys.filter(|key| tokens.contains(key.token) && !stuck.contains(key.token));
            let decide = |key: DecoratedKey| async move { self.register(table, key.clone()).await.ok_or(key.token) };
            let decided: Vec<_> =
                stream::iter(keys).map(decide).buffer_unordered(limits::SWEPT_AT_ONCE).collect().await;
            let ring = self.host.ring();
            let spans =
                decided.into_iter().filter_map(Result::err).flat_map(|it| ring.range_in(0, ring.partition(it)).spans());
            *stuck = stuck.union(&spans.map(|span| TokenSpan { first: *span.start(), last: *span.end() }).collect());
            next = resume;
        }
    }

    fn is_due(&self, table: &Table, key: &DecoratedKey, mut register: Register) -> bool {
        let seal = table.seal_at(key.token);
        rules::forget_below(&mut register, seal.fenced.map_or(0, |fenced| fenced.epoch));
        match &self.goal {
            Goal::Seal { horizon, .. } => {
                seal.epoch() >= horizon.epoch && rules::holds_up_seal(&register, horizon.epoch)
            }
            Goal::Move { ring, .. } => {
                // Voters that stay as they are need no new decision, and may lack the majority for one.
                let changes = |of| Electorate::new(ring, of, key.token, self.host.me(), serial_of(&register)).changes();
                matches!(ring.phase(key.token), Phase::Both { since } if rules::predates_ring(&register, since))
                    && ring.settings(&table.keyspace).is_some_and(changes)
            }
            Goal::CatchUp { member, ring_version } => {
                let ring = self.host.ring();
                let is_shared = |settings| ring.owners(settings, key.token).owners.contains(member);
                rules::predates_ring(&register, *ring_version) && ring.settings(&table.keyspace).is_some_and(is_shared)
            }
        }
    }

    async fn register(&self, table: &Arc<Table>, key: DecoratedKey) -> Option<()> {
        // The other owners sweep the same keys, and one of them may have been first.
        let register = acceptor::load(&*self.host, table.id, &key).await.ok()?;
        let serial = serial_of(&register);
        if !self.is_due(table, &key, register) {
            return Some(());
        }
        let deadline = self.host.now().after(limits::BACKGROUND_TIMEOUT);
        let subject = Subject { table: table.clone(), key, serial, proposer: self.proposer, is_sweep: true, deadline };
        let mut rounds = Rounds::new(self.host.clone(), subject);
        let error = loop {
            match repeat_latest(&mut rounds).await {
                Ok(()) => return Some(()),
                Err(Failure::Retry) => rounds.pause().await,
                Err(Failure::Final(error)) => break error,
            }
        };
        self.host.note_stuck(table, rounds.subject.key.token, &error);
        None
    }
}

fn serial_of(register: &Register) -> Serial {
    if register.promised.is_local { Serial::Local } else { Serial::Global }
}

async fn repeat_latest(rounds: &mut Rounds) -> Result<(), Failure> {
    let mut round = rounds.begin().map_err(Failure::Final)?;
    let promises = round.prepare(Vec::new(), None).await?;
    round.decide(promises.latest).await
}

/// The first position from `from` on that lies in `tokens`.
fn first_within(tokens: &TokenSet, from: DecoratedKey) -> Option<DecoratedKey> {
    let next = tokens.within(TokenSpan { first: from.token, last: Token::MAX }).next()?;
    Some(from.max(DecoratedKey::before(next.first)))
}

/// The scope of all tokens of all tables.
pub fn everything(schema: &Schema) -> Vec<TableRanges> {
    vec![TableRanges::whole(schema.tables().map(|table| table.id).collect())]
}

/// The members that must sweep for one that lost votes: those that share a range with it, before or after a running move.
/// A former owner has had its votes decided anew by these.
pub fn fellow_voters(ring: &Ring, member: NodeId) -> BTreeSet<NodeId> {
    let (replications, mut fellows) = (ring.replications(), BTreeSet::new());
    for segment in (0..ring.partitions).flat_map(|partition| ring.segments(partition)) {
        for sets in replications.iter().map(|settings| ring.owner_sets(settings, segment.through)) {
            if sets.before.contains(&member) || sets.after.contains(&member) {
                fellows.extend(sets.before.into_iter().chain(sets.after));
            }
        }
    }
    fellows.retain(|node| *node != member && !ring.is_lost(*node));
    fellows
}

impl Goal {
    /// Whether a sweep for this goal serves `other` too. A round's scope may shrink between two requests.
    pub fn covers(&self, other: &Goal) -> bool {
        match (self, other) {
            (Goal::Seal { horizon, scope }, Goal::Seal { horizon: of_other, scope: asked }) => {
                horizon == of_other
                    && Scope::from_iter(asked.clone()).without(&Scope::from_iter(scope.clone())).is_empty()
            }
            _ => self == other,
        }
    }

    /// Narrows the unswept tokens of a wider sweep to those of this goal.
    pub fn part_of(self, unswept: Vec<TableRanges>) -> Vec<TableRanges> {
        let Goal::Seal { scope, .. } = self else { return unswept };
        Scope::from_iter(unswept).intersection(&Scope::from_iter(scope)).to_ranges()
    }

    fn scope(&self, schema: &Schema) -> Vec<TableRanges> {
        match self {
            Goal::Seal { scope, .. } => scope.clone(),
            Goal::Move { .. } | Goal::CatchUp { .. } => everything(schema),
        }
    }

    /// The first position from `from` on that the sweep must read; `None` if there is none.
    fn next_start(&self, from: DecoratedKey) -> Option<DecoratedKey> {
        let Goal::Move { ring, after } = self else { return Some(from) };
        let here = ring.partition(from.token);
        let mut phases = (0..).zip(&ring.transfer.as_ref()?.phases).skip(here as usize);
        let (next, _) = phases.find(|(_, phase)| matches!(phase, Phase::Both { since } if since > after))?;
        Some(if next == here { from } else { DecoratedKey::before(Token(ring.range_in(0, next - 1).through.0 + 1)) })
    }
}
