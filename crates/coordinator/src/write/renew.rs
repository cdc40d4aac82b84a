//! Writes a change again in the key's present epoch, after a round has overtaken its mutation (`docs/mechanism/write.md`,
//! "A coordinator with an old epoch"). Rounds go on without a coordinator that is away, so this is ordinary when it returns.

use super::{
    Attempt, Encoded,
    client::Client,
    date,
    delta::{self, Intent},
};
use crate::{
    error::CoordinatorError,
    messages::{Change, DeltaKind},
    plan::Plan,
    replicate::Terms,
    seal_mutant::SealMutant,
    turn::{Pending, Turn},
};
use bytes::Bytes;
use kula_lattice::{Basis, Mutation};
use kula_types::{Horizon, Timestamp};

/// The method by which an overtaken write gets a mutation in a later epoch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Renewal {
    /// The caller has made the dots or fixed the epoch, so only the caller can try again.
    ByCaller,
    /// The mutation gets a new id. Its timestamps are the client's, so no copy of the request is needed.
    NewId,
    /// The request begins again.
    Anew,
}

impl Intent {
    pub(super) fn renewal(&self) -> Renewal {
        let is_fixed = (self.epoch.is_some() || self.is_replay) && !SealMutant::FixedEpochRenewed.is_planted();
        match self.change {
            _ if is_fixed => Renewal::ByCaller,
            Change::Delta(_) => Renewal::ByCaller,
            Change::Rows(_) if self.timestamp.is_some() => Renewal::NewId,
            Change::Rows(_) | Change::PutSibling { .. } | Change::DeleteSiblings => Renewal::Anew,
        }
    }

    /// Whether a second mutation of this change would count twice (see `Outgoing`).
    pub(super) fn counts_each_time(&self) -> bool {
        match &self.change {
            Change::PutSibling { .. } => self.op_id.is_none() && !SealMutant::StoredSiblingRenewed.is_planted(),
            Change::Delta(delta) => delta.kind == DeltaKind::New,
            Change::Rows(_) | Change::DeleteSiblings => false,
        }
    }
}

/// The source of the next mutation.
pub(super) enum Source {
    Request(Box<Intent>),
    Mutation { encoded: Bytes, basis: Option<Basis> },
}

impl Client {
    /// Continues after `End::Overtaken`. Without a source the write fails, as not applied if no node can have it.
    pub(super) fn renew(
        self,
        turn: &mut Turn<'_, '_>,
        plan: &Plan,
        horizon: Horizon,
        source: Option<Source>,
    ) -> Option<Pending> {
        let client = self.after_sending(plan);
        let began = turn.view.wall.saturating_sub(turn.view.now.since(client.times.submitted));
        // A round that is dated after the write began may purge a delete of the first mutation.
        let may_be_purged = turn.seal(plan).opened.is_some_and(|opened| opened.date >= began);
        let counts_twice = matches!(&source, Some(Source::Request(intent)) if intent.counts_each_time());
        let Some(source) = source.filter(|_| !(client.was_sent && (may_be_purged || counts_twice))) else {
            let unknown =
                CoordinatorError::Timeout { need: plan.need, acked: plan.served(), replicas: plan.reports(turn.view) };
            let error = if client.was_sent { unknown } else { CoordinatorError::BelowSeal { date: horizon.date } };
            return client.refuse(turn, error);
        };
        client.replan(turn, plan, |client, turn, plan| match source {
            Source::Request(intent) => client.carry_out(turn, plan, *intent),
            Source::Mutation { encoded, basis } => {
                let (first, id) = (delta::decoded(&encoded), date::mint(turn, &plan, None));
                let renewed = first.redated(Timestamp::MIN, Timestamp::MIN, id.mid, id.previous);
                let attempt = Attempt {
                    mutation: Encoded::of(turn, &plan, &Mutation { table: plan.table.id, ..renewed }, Terms::Final),
                    terms: Terms::Final,
                    basis,
                    renewal: Renewal::NewId,
                    counts_each_time: false,
                    intent: None,
                };
                client.replicate(turn, plan, attempt)
            }
        })
    }
}
