//! The view of the seals, the warnings of a status, and what a tombstone waits for. Pure.

use super::{Holder, SealView, Seals};
use crate::{codes, limits, survey::listed};
use kula_repair::{
    describe_hold, is_routine,
    limits::{CLOCK_STEADY_MAX, SEAL_LATE_SLACK},
    percent,
};
use kula_types::{
    Horizon,
    span::{in_words, millis, text},
};
use kula_wire::verbs::{
    repair::{Lag, LagCause},
    round::{Cause, Held},
    seal::Blocker,
};
use std::time::Duration;

/// Holders that get a warning each. A rack that is down has dozens.
const HOLDERS_NAMED_MAX: usize = 3;

impl Seals {
    pub fn view(&self) -> SealView {
        let holders = self.held().filter(|held| self.age.is_overdue || !is_routine(held.cause));
        SealView {
            age_ms: self.watch.interval.map(|_| millis(self.age.oldest)),
            held: self.age.held.iter().map(|(keyspace, share)| (keyspace.to_string(), *share)).collect(),
            holders: holders.map(|held| self.holder(held)).collect(),
        }
    }

    /// Whether a round takes longer than its interval.
    pub fn is_slow(&self) -> bool {
        let took = self.holds.as_ref().and_then(|holds| holds.running_ms.max(holds.last_ms));
        self.watch.interval.is_some_and(|it| took > Some(millis(it + SEAL_LATE_SLACK)))
    }

    pub fn warnings(&self) -> Vec<String> {
        // A transfer is no fault, so it is named only once some range has missed a round.
        let is_harmless = |cause| is_routine(cause) || (cause == Cause::Moving && self.age.held.is_empty());
        let mut lasting = Vec::from_iter(self.held().filter(|held| !is_harmless(held.cause)));
        // The largest holder of each cause comes first, so that the members of a rack hide no other cause.
        lasting.sort_by_cached_key(|held| self.held().find(|first| first.cause == held.cause) != Some(*held));
        let mut held = Vec::from_iter(lasting.iter().take(HOLDERS_NAMED_MAX).map(|held| self.warning(held)));
        if lasting.len() > held.len() {
            held.push(format!(
                "further holders of tombstones: {}; `kula status --json` names them",
                lasting.len() - held.len()
            ));
        }
        // A holder explains an old range, but not a slow comparison of the others.
        let cause = self.slowest().or_else(|| (self.age.is_overdue && held.is_empty()).then(|| self.obstacle()));
        let behind = cause.map(|cause| {
            let (age, code) = (text(self.age.oldest), codes::ROUNDS_BEHIND.code);
            format!("seal rounds are behind, and the oldest range keeps the tombstones of {age}: {cause} ({code})")
        });
        held.iter().map(|warning| format!("{warning} ({})", codes::RANGES_HELD.code)).chain(behind).collect()
    }

    /// The reason why an unsealed tombstone waits. `sealed` is the seal at its token.
    pub fn wait_in_words(&self, sealed: Option<Horizon>) -> String {
        if let Some(held) = self.held().find(|held| !is_routine(held.cause)) {
            return format!("the range is held: {}", self.why(held));
        }
        let Some((holds, interval_ms)) = self.holds.as_ref().and_then(|it| Some((it, it.interval_ms?))) else {
            return self.obstacle();
        };
        if !holds.held.is_empty() {
            return format!("the round waits: {}", self.slowest().unwrap_or_else(|| self.obstacle()));
        }
        let (interval, leader) = (Duration::from_millis(interval_ms), self.ring.name_of(holds.leader));
        let next = sealed.map_or_else(
            || format!("the first begins when {leader} has run for {}", text(interval.min(CLOCK_STEADY_MAX))),
            |sealed| match sealed.date.saturating_add(2 * interval) {
                due if due > self.watch.now => format!("the next is due at {}", due.to_rfc3339()),
                _ => "the next is under way or about to begin".into(),
            },
        );
        format!(
            "tombstones wait for a round, which comes every {}, and are usually gone after two, expired values {} later; {next}",
            text(interval),
            text(kula_lattice::limits::STUB_AFTER)
        )
    }

    fn held(&self) -> impl Iterator<Item = &Held> {
        self.holds.iter().filter(|holds| holds.interval_ms.is_some()).flat_map(|holds| &holds.held)
    }

    fn holder(&self, held: &Held) -> Holder {
        Holder {
            node: self.ring.name_of(held.member),
            share: f64::from(held.millionths) / 1e6,
            keyspaces: held.keyspaces.clone(),
            age_ms: held.sealed.map(|date| millis(self.watch.since(date))),
            why: self.why(held),
        }
    }

    fn warning(&self, held: &Held) -> String {
        let Holder { node, share, mut keyspaces, age_ms, why } = self.holder(held);
        if keyspaces.len() > limits::NAMED_KEYSPACES_MAX {
            keyspaces.truncate(limits::NAMED_KEYSPACES_MAX);
            keyspaces.push("more".into());
        }
        let keyspaces = if keyspaces.is_empty() { "all keyspaces".into() } else { listed(&keyspaces) };
        let age = age_ms.map_or("some not sealed yet".into(), |age| format!("sealed up to {} ago", in_words(age, " ")));
        format!("{node} holds the tombstones in up to {} % of {keyspaces}, {age}: {why}", percent(share).max(1))
    }

    /// The cause, with the commands that end it.
    fn why(&self, held: &Held) -> String {
        let (node, cause) = (self.ring.name_of(held.member), describe_hold(held.member, held.cause, &self.ring));
        let replace = format!("`kula plan replace {node}` or `kula plan remove {node}`");
        let remedy = match held.cause {
            Cause::Step(Blocker::Unreachable) => format!(" with {replace}"),
            Cause::NoWord => format!("; if it is down, start it, or run {replace}"),
            Cause::BatchLog => {
                format!(", so new tombstones stay in sealed ranges too; if it is down, start it, or run {replace}")
            }
            Cause::Step(Blocker::Batches) => {
                "; it only keeps their records, which are replayed within minutes; if replicas of their rows are down, start those"
                    .into()
            }
            Cause::Step(Blocker::Incomplete) => {
                "; `kula scrub` names them, and with `--accept-loss` gives them up".into()
            }
            Cause::Step(Blocker::Hints { .. }) => "; see `kula hints`".into(),
            Cause::Step(Blocker::ComparisonFailed { .. }) => "; `kula repair` says why".into(),
            Cause::Moving => "; see `kula plan show`".into(),
            Cause::Restoring => format!(
                "; it ends once every participant has finished, so start those that are down ({})",
                codes::RESTORE_UNFINISHED.code
            ),
            Cause::NoMajority | Cause::Step(_) => String::new(),
        };
        cause + &remedy
    }

    fn slowest(&self) -> Option<String> {
        let (member, Lag { took_ms, read_bytes, cause }) = self.lags.iter().max_by_key(|(_, lag)| lag.took_ms)?;
        let cause = match cause {
            LagCause::Budget => {
                "which is all that repair.budget allows; raise it, at once with `kula rate repair=RATE`"
            }
            LagCause::Differences => "because the replicas lack many of each other's writes",
            LagCause::Machine => {
                "which is less than repair.budget allows: hashing takes at most a quarter of its cores, a disk or a link may be \
                 slow, or a peer has a lower repair.budget"
            }
        };
        let (node, took) = (self.ring.name_of(*member), in_words(*took_ms, " "));
        Some(format!("{node} has compared {} MiB in {took}, {cause}", read_bytes >> 20))
    }

    /// The reason why no round ends, if no member holds ranges for good.
    fn obstacle(&self) -> String {
        let interval_ms = self.holds.as_ref().map_or(self.watch.interval.map(millis), |holds| holds.interval_ms);
        match (&self.holds, self.held().next()) {
            _ if interval_ms.is_none() => "rounds are off: set repair.seal_every on all nodes".into(),
            (None, _) => "no leader of the rounds answers in time; it may be overloaded or cut off".into(),
            (Some(_), Some(held)) => self.why(held),
            (Some(holds), None) => {
                let (leader, steady) = (self.ring.name_of(holds.leader), text(CLOCK_STEADY_MAX));
                match holds.running_ms {
                    Some(running) => format!("{leader} has led a round for {}", in_words(running, " ")),
                    None => {
                        format!("{leader} leads them, and waits up to {steady} after its start or a jump of its clock")
                    }
                }
            }
        }
    }
}
