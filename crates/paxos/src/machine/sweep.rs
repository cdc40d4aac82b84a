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
use kula_schema::Table;
use kula_storage::votes;
use kula_types::{DecoratedKey, Horizon, NodeId, Token};
use kula_wire::verbs::paxos::Register;
use std::{rc::Rc, sync::Arc};

/// The purpose of a sweep. This node must know its ring or epoch before the sweep begins.
#[derive(Clone, Debug, PartialEq)]
pub enum Goal {
    Seal(Horizon),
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
    if planted(Mutant::MoveNotSwept) && matches!(goal, Goal::Move { .. }) {
        return true;
    }
    if planted(Mutant::CatchUpNotSwept) && matches!(goal, Goal::CatchUp { .. }) {
        return true;
    }
    let is_ready = match goal {
        Goal::Seal(_) => !host.has_lost_votes(),
        Goal::Move { .. } => true,
        Goal::CatchUp { ring_version, .. } => host.ring().version >= ring_version,
    };
    if goal.next_start(DecoratedKey::before(Token::MIN)).is_none() || !host.ring().has_epochs() {
        return is_ready;
    }
    if !is_ready || !host.barrier().await {
        return false;
    }
    let sweep = Sweep { proposer: host.random(), host, goal };
    for table in sweep.host.schema().tables() {
        for shard in 0..sweep.host.shards() {
            if sweep.shard(table, shard).await.is_none() {
                return false;
            }
        }
    }
    true
}

struct Sweep {
    host: Rc<dyn Host>,
    goal: Goal,
    proposer: u64,
}

impl Sweep {
    async fn shard(&self, table: &Arc<Table>, shard: usize) -> Option<()> {
        let mut next = Some(DecoratedKey::before(Token::MIN));
        while let Some(after) = next.and_then(|after| self.goal.next_start(after)) {
            let Ok(RangePage { rows, resume, rest }) = self.host.scan(shard, votes::table_of(table.id), after).await
            else {
                // A move does not wait for votes that are lost anyway, because catching up may wait for the move.
                return (self.host.has_lost_votes() && matches!(self.goal, Goal::Move { .. })).then_some(());
            };
            let is_due =
                |(key, stored): &_| form::register(stored).is_none_or(|register| self.is_due(table, key, register));
            // A page ends before a partition that is too large for it.
            let keys = rows.into_iter().filter(is_due).map(|(key, _)| key).chain(rest.and(resume.clone()));
            let decided =
                stream::iter(keys).map(|key| self.register(table, key)).buffer_unordered(limits::SWEPT_AT_ONCE);
            decided.collect::<Vec<_>>().await.into_iter().collect::<Option<()>>()?;
            next = resume;
        }
        Some(())
    }

    fn is_due(&self, table: &Table, key: &DecoratedKey, mut register: Register) -> bool {
        rules::forget_below(&mut register, table.seal.fenced.map_or(0, |fenced| fenced.epoch));
        match &self.goal {
            Goal::Seal(horizon) => {
                table.seal.epoch() >= horizon.epoch && rules::holds_up_seal(&register, horizon.epoch)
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
    let promises = round.prepare(Vec::new()).await?;
    round.decide(promises.latest).await
}

impl Goal {
    /// The first position from `from` on that the sweep must read; `None` if there is none.
    fn next_start(&self, from: DecoratedKey) -> Option<DecoratedKey> {
        let Goal::Move { ring, after } = self else { return Some(from) };
        let here = ring.partition(from.token);
        let mut phases = (0..).zip(&ring.transfer.as_ref()?.phases).skip(here as usize);
        let (next, _) = phases.find(|(_, phase)| matches!(phase, Phase::Both { since } if since > after))?;
        Some(if next == here { from } else { DecoratedKey::before(Token(ring.range_in(0, next - 1).through.0 + 1)) })
    }
}
