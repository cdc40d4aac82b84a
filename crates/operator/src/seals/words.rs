//! The view of the seals, the warnings of a status, and what a tombstone waits for. Pure.

use super::{Holder, SealView, Seals, Sight};
use crate::{codes, limits, survey::listed};
use kula_repair::{
    describe_hold, is_routine,
    limits::{CLOCK_STEADY_MAX, SEAL_LATE_SLACK},
    percent,
};
use kula_types::{
    Horizon, NodeId,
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
/// Time in which a member that has stopped or started may be in the middle of a restart, unless rounds are more frequent.
const RESTART_TAKES_MAX: Duration = Duration::from_secs(900);

impl Seals {
    pub fn view(&self) -> SealView {
        let holders = self.held().filter(|held| self.age.is_overdue || self.is_lasting(held));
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
        let mut lasting = Vec::from_iter(self.held().filter(|held| self.is_lasting(held)));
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
        if let Some(held) = self.held().find(|held| self.is_lasting(held)) {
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

    /// Whether a hold has cost a round. The leader also reports what stood in the way of its last attempt only, as it does
    /// at each start or stop of a member.
    fn is_lasting(&self, held: &Held) -> bool {
        let (sight, is_late) = (self.sight(held.member), self.age.is_overdue || !self.age.held.is_empty());
        match held.cause {
            Cause::Step(Blocker::Unreachable) | Cause::NoWord => {
                is_late && (self.is_settled(sight) || (self.age.is_overdue && !sight.is_heard))
            }
            // Seals go on meanwhile, so their age does not tell.
            Cause::BatchLog => self.is_settled(sight),
            Cause::NoMajority => is_late && self.sights.values().all(|it| !it.is_heard || self.is_settled(*it)),
            Cause::Moving | Cause::Restoring | Cause::Step(_) => is_late && !is_routine(held.cause),
        }
    }

    fn sight(&self, member: NodeId) -> Sight {
        self.sights.get(&member).copied().unwrap_or(Sight { is_heard: false, lasts: self.watch.running })
    }

    /// Whether a member has been up, or away, for longer than a restart takes.
    fn is_settled(&self, sight: Sight) -> bool {
        sight.lasts > self.watch.interval.unwrap_or(RESTART_TAKES_MAX).min(RESTART_TAKES_MAX) + SEAL_LATE_SLACK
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
        let cause = describe_hold(held.member, held.cause, &self.ring);
        let remedy = match held.cause {
            Cause::Step(Blocker::Unreachable) => return self.unreachable(held.member),
            Cause::NoWord => self.remedy_of_absence(held.member),
            Cause::BatchLog => format!(", so new tombstones stay in sealed ranges too{}", self.remedy_of_absence(held.member)),
            Cause::Step(Blocker::Batches) => {
                "; it only keeps their records, which are replayed within minutes; if replicas of their rows are down, start those"
                    .into()
            }
            Cause::Step(Blocker::Incomplete) => "; they heal from whole replicas, and `kula scrub` names those that cannot".into(),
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

    /// The leader's complaint about a member, in words that agree with this node's sight of it.
    fn unreachable(&self, member: NodeId) -> String {
        let (node, sight) = (self.ring.name_of(member), self.sight(member));
        match &self.holds {
            Some(holds) if sight.is_heard && self.is_settled(sight) => {
                let leader = self.ring.name_of(holds.leader);
                format!(
                    "{node} is up, but {leader}, which leads the rounds, could not reach it; check the link between them"
                )
            }
            _ if sight.is_heard => format!(
                "{node} was away at the last attempt, and has been up for {}",
                in_words(millis(sight.lasts), " ")
            ),
            _ => format!("{node} cannot be reached{}", self.remedy_of_absence(member)),
        }
    }

    /// A removal gives up the writes that only the member has, so it is advised only for one that stays away.
    fn remedy_of_absence(&self, member: NodeId) -> String {
        let (node, sight) = (self.ring.name_of(member), self.sight(member));
        match (sight.is_heard, self.is_settled(sight)) {
            (true, _) => String::new(),
            (false, false) => "; start it, unless it is restarting".into(),
            (false, true) => {
                format!("; start it, or replace it with `kula plan replace {node}` or `kula plan remove {node}`")
            }
        }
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
        match (&self.holds, self.held().min_by_key(|held| is_routine(held.cause))) {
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
