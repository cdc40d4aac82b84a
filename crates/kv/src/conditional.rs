//! Translates conditional writes and serial reads of a key into requests for `kula_paxos`. Pure.

use crate::{
    Change, KvError, ReadAnswer, Target, Translator, row,
    translate::{Contexts, answered, change_of, check, read_answer, refuse},
    version::ValueVersion,
};
use kula_actor::Reply;
use kula_lattice::{Context, Join, Slice};
use kula_paxos::{Condition, Decide, Decided, Phase, Rows, Serial, State, Update};
use kula_types::{Consistency, Mono};
use std::{sync::Arc, time::Duration};

/// A linearizable read of one key, or a write that depends on what the key holds.
#[derive(Debug)]
pub struct SerialRequest {
    pub target: Target,
    pub serial: Serial,
    /// `None` for a read.
    pub write: Option<ConditionalWrite>,
    /// As in `Read`.
    pub resolve_lww: bool,
    pub deadline: Mono,
    pub reply: Reply<Result<SerialAnswer, KvError>>,
}

/// A write that replaces all values of its key, if all its conditions hold.
#[derive(Debug)]
pub struct ConditionalWrite {
    pub change: Change,
    pub ttl: Option<Duration>,
    /// The key must have one of these versions.
    pub if_match: Option<Versions>,
    /// The key must have none of these.
    pub if_none_match: Option<Versions>,
    /// A sealed context, which must cover every value of the key.
    pub context: Option<String>,
    /// The level that the write reaches before it is reported.
    pub commit: Consistency,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Versions {
    Any,
    /// ETags without quotes.
    Of(Vec<String>),
}

#[derive(Debug)]
pub struct SerialAnswer {
    pub is_applied: bool,
    /// The key just after the request.
    pub read: ReadAnswer,
    pub phases: Vec<Phase>,
}

impl Translator<'_> {
    /// As `write`.
    pub fn serial(&self, request: SerialRequest) -> Option<Decide> {
        let SerialRequest { target, serial, write, resolve_lww, deadline, reply } = request;
        let checked = match write {
            None => self
                .resolve(&target.keyspace, &target.table)
                .and_then(|table| Ok((row::stored_key(&table, target.key)?, None, table))),
            Some(write) => self.simple(&target, "has columns, which only CQL writes").and_then(|table| {
                check(&write.change, None)?;
                let context = self.open(write.context.as_deref(), &table, &target.key)?;
                Ok((target.key, Some(write.condition(table.clone(), context)), table))
            }),
        };
        let (key, condition, table) = match checked {
            Ok(checked) => checked,
            Err(error) => return refuse(reply, error),
        };
        let (contexts, of, named) = (Contexts::new(self.ring, &table), table.clone(), key.clone());
        let reply = answered(reply, move |decided| {
            let mut decided: Decided = decided?;
            let (applied, phases) = (decided.applied.take(), std::mem::take(&mut decided.report.phases));
            let (is_applied, mut after) = (applied.is_some(), kula_coordinator::ReadAnswer::from(decided));
            after.partition.join(applied.unwrap_or_default());
            Ok(SerialAnswer { is_applied, read: read_answer(after, &of, &named, &contexts, resolve_lww)?, phases })
        });
        Some(Decide { table, key, serial, rows: vec![Rows::first(Slice::all())], condition, deadline, reply })
    }
}

impl ConditionalWrite {
    fn condition(self, table: Arc<kula_schema::Table>, context: Option<Context>) -> Condition {
        let ConditionalWrite { change, ttl, if_match, if_none_match, commit, .. } = self;
        let bytes = if let Change::Put { value, .. } = &change { value.len() } else { 0 };
        let change = change_of(&table, change);
        let evaluate = move |state: &State| {
            let present = ValueVersion::of(&state.partition, &table, state.visible_at);
            let has = |versions: &Versions| present.as_ref().is_some_and(|present| versions.contains(present));
            let is_seen =
                present.as_ref().zip(context.as_ref()).is_none_or(|(present, context)| present.is_seen_by(context));
            let holds = is_seen && if_match.as_ref().is_none_or(has) && !if_none_match.as_ref().is_some_and(has);
            holds.then(|| Update { change: change.clone(), ttl })
        };
        Condition { evaluate: Box::new(evaluate), bytes, commit }
    }
}

impl Versions {
    fn contains(&self, version: &ValueVersion) -> bool {
        match self {
            Versions::Any => true,
            Versions::Of(etags) => {
                [false, true].into_iter().any(|resolve_lww| etags.contains(&version.etag(resolve_lww)))
            }
        }
    }
}
