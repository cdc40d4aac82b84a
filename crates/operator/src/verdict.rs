//! Turns a survey into the verdict, the first sentence that an operator reads.
//!
//! Pure. The sentence says whether all keys can be read and written at QUORUM and how many more nodes may fail, then
//! what is wrong, the worst first. The verdict's code explains the worst reason, or the lack of a quorum.

use crate::{
    availability::{Availability, DegradedKeyspace, has_local_quorums, without_spare_copy},
    codes::{self, Code},
    differences::Difference,
    limits,
    survey::{Survey, listed},
};
use kula_types::{
    NodeId,
    span::{in_words, millis},
};
use kula_wire::verbs::status::{Health, NodeView, Stage};
use serde::Serialize;
use std::collections::BTreeMap;

/// The state of the cluster as one node sees it. Determines the exit code of `kula status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    Ok,
    Degraded,
    Unavailable,
}

/// The verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub level: Level,
    pub sentence: String,
    /// The page to read next; `None` if all is well.
    pub code: Option<&'static Code>,
}

/// A reason for a bad verdict, with the code that explains it.
type Reason = (&'static Code, String);

pub(crate) fn verdict(survey: &Survey<'_>, differences: &[Difference]) -> Verdict {
    if let Some(early) = not_yet(survey) {
        return early;
    }
    let availability = Availability::of(survey.ring, |node| survey.serves(node));
    let mut reasons: Vec<Reason> = Vec::new();
    let cut = cut_datacentres(survey);
    reasons.extend(cut.iter().map(|dc| cut_reason(survey, dc)));
    reasons.extend(lost(survey, &cut));
    reasons.extend(survey.views().flat_map(|view| own(survey, view)));
    reasons.extend(differences.iter().map(|difference| (difference.code, difference.sentence.clone())));
    reasons.extend(hints(survey));

    if !cut.is_empty()
        && !availability.is_whole()
        && let Some(dc) = serves_locally(survey)
    {
        let headline = format!("every key readable and writable at LOCAL_QUORUM in {dc}, not at QUORUM");
        let sentence = [headline].into_iter().chain(joined(reasons)).collect::<Vec<_>>().join(".  ");
        return Verdict { level: Level::Degraded, sentence, code: Some(&codes::DATACENTRE_CUT) };
    }
    let is_alone_and_halt = survey.ring.nodes.len() == 1 && survey.mine.shards_silent > 0;
    let level = if !availability.is_whole() || is_alone_and_halt {
        Level::Unavailable
    } else if survey.mine.cut_off || !reasons.is_empty() {
        Level::Degraded
    } else {
        Level::Ok
    };
    let code = match reasons.first() {
        _ if survey.mine.cut_off => Some(&codes::CUT_OFF),
        _ if !availability.is_whole() => Some(&codes::QUORUM_LOST),
        first => first.map(|(code, _)| *code),
    };
    let mut parts = Vec::new();
    if survey.mine.cut_off {
        parts.push(cut_off(survey));
    }
    parts.push(headline(survey, &availability));
    parts.extend(joined(reasons));
    Verdict { level, sentence: parts.join(".  "), code }
}

/// The verdict of a node that serves no requests: only the reason.
fn not_yet(survey: &Survey<'_>) -> Option<Verdict> {
    if let (Stage::Starting | Stage::Ready, Some(refused)) = (survey.mine.stage, &survey.refused_by) {
        let sentence = format!("this node serves nobody: {refused}");
        return Some(Verdict { level: Level::Unavailable, sentence, code: Some(&codes::REFUSED_BY_CLUSTER) });
    }
    let (code, sentence) = match (survey.mine.stage, &survey.waits_for) {
        (Stage::Stopping, _) => (&codes::SHUTTING_DOWN, "this node is shutting down".to_string()),
        (_, Some(sentence)) => (&codes::WAITING_FOR_RING, sentence.clone()),
        (Stage::Starting, None) => (&codes::NOT_READY, "this node is starting and takes no requests yet".to_string()),
        (Stage::Ready, None) => return None,
    };
    Some(Verdict { level: Level::Unavailable, sentence, code: Some(code) })
}

fn headline(survey: &Survey<'_>, availability: &Availability) -> String {
    let mine = &survey.mine;
    if survey.ring.nodes.len() == 1 && mine.shards_silent > 0 {
        return format!("the keys of {} of {}'s shards can be neither read nor written", mine.shards_silent, mine.name);
    }
    if let Some(worst) = availability.lacking.first() {
        let local = serves_locally(survey).map(|dc| format!(", but all can at LOCAL_QUORUM in {dc}"));
        return lacking(worst, availability) + &local.unwrap_or_default();
    }
    if mine.lease_lost {
        return format!("every key readable, none writable through {}", mine.name);
    }
    // A damaged block may have held any key of its node, so the node does not count as complete.
    let is_whole = |node| survey.serves(node) && survey.view_of(node).is_none_or(|view| view.damaged_sstables == 0);
    if !Availability::of(survey.ring, is_whole).is_whole() {
        return "some keys may not be readable at QUORUM, because blocks on disk are damaged".into();
    }
    let is_incomplete = |node, partition| {
        survey.incomplete.get(&node).is_some_and(|ranges| ranges.partitions.binary_search(&partition).is_ok())
    };
    let readable = Availability::by_partition(survey.ring, |node, at| is_whole(node) && !is_incomplete(node, at));
    if !readable.is_whole() {
        return "some keys may not be readable at QUORUM, because ranges are incomplete".into();
    }
    let has_room = |node| survey.serves(node) && survey.view_of(node).is_none_or(|view| !is_nearly_full(view));
    let with_room = Availability::of(survey.ring, has_room);
    if !with_room.is_whole() {
        return "every key readable, writes are or will be refused".into();
    }
    let more = match with_room.spare.min(readable.spare) {
        0 => format!("0 more nodes{}", few_copies(survey).unwrap_or_default()),
        1 => "1 more node".to_string(),
        spare => format!("{spare} more nodes"),
    };
    format!("every key readable and writable at QUORUM; can lose {more}")
}

/// `, because keyspace logs has only 1 copy`; None if every keyspace has a copy to spare.
fn few_copies(survey: &Survey<'_>) -> Option<String> {
    let few = without_spare_copy(survey.ring);
    let named = few.iter().take(limits::NAMED_KEYSPACES_MAX).map(|(copies, keyspace)| {
        format!("keyspace {keyspace} has only {copies} {}", if *copies == 1 { "copy" } else { "copies" })
    });
    let more = few.len().saturating_sub(limits::NAMED_KEYSPACES_MAX);
    let phrases = Vec::from_iter(named.chain((more > 0).then(|| format!("{more} more with fewer than 3"))));
    (!few.is_empty()).then(|| format!(", because {}", listed(&phrases)))
}

/// `12 % of the keys of kv cannot be read or written at QUORUM`.
fn lacking(worst: &DegradedKeyspace, availability: &Availability) -> String {
    if availability.is_nothing_left {
        return "no key can be read or written at QUORUM".into();
    }
    let what = match worst.percent {
        100 => format!("no key of {} can be read or written at QUORUM", worst.keyspace),
        percent => format!("{percent} % of the keys of {} cannot be read or written at QUORUM", worst.keyspace),
    };
    match availability.lacking.len() - 1 {
        0 => what,
        1 => format!("{what}, nor some keys of 1 more keyspace"),
        more => format!("{what}, nor some keys of {more} more keyspaces"),
    }
}

fn cut_off(survey: &Survey<'_>) -> String {
    let others = survey.ring.nodes.iter().filter(|node| node.id != survey.mine.node);
    let heard = others.clone().filter(|node| survey.sight(node.id).0.is_heard()).count();
    format!("{} is cut off: it hears {heard} of {} other members", survey.mine.name, others.count())
}

fn own_datacentre<'a>(survey: &Survey<'a>) -> Option<&'a str> {
    survey.ring.node(survey.mine.node).map(|node| node.dc.as_str())
}

fn members_in<'a>(survey: &Survey<'a>, dc: &'a str) -> impl Iterator<Item = NodeId> + Clone + use<'a> {
    survey.ring.nodes.iter().filter(move |node| node.dc == dc).map(|node| node.id)
}

/// Other data centres of several members, of which none is heard. Members that were stopped in order are down, not cut off.
fn cut_datacentres<'a>(survey: &Survey<'a>) -> Vec<&'a str> {
    let is_cut = |dc: &&'a str| {
        let mut healths = members_in(survey, dc).map(|node| survey.sight(node).0);
        healths.clone().count() > 1
            && !healths.clone().any(|health| health.is_heard())
            && healths.any(|health| health == Health::Suspect)
    };
    survey.ring.datacentres.iter().map(|dc| dc.name.as_str()).filter(is_cut).collect()
}

/// `dc2 is cut off: none of n4, n5 and n6 was heard for 12 s`.
fn cut_reason<'a>(survey: &Survey<'a>, dc: &'a str) -> Reason {
    let since_ms = members_in(survey, dc).map(|node| survey.sight(node).1).min().unwrap_or(0);
    let (names, since) = (listed(&survey.names(members_in(survey, dc))), in_words(since_ms, " "));
    (&codes::DATACENTRE_CUT, format!("{dc} is cut off: none of {names} was heard for {since}"))
}

/// This node's data centre, if a majority of each key's owners there serves.
fn serves_locally<'a>(survey: &Survey<'a>) -> Option<&'a str> {
    own_datacentre(survey).filter(|own| has_local_quorums(survey.ring, own, |node| survey.serves(node)))
}

/// Members that serve no requests, without those of the data centres that are `cut` off.
fn lost(survey: &Survey<'_>, cut: &[&str]) -> impl Iterator<Item = Reason> {
    let members = survey.nodes().into_iter().filter(|node| node.is_member && !survey.serves(node.id));
    let members = members.filter(|node| !cut.contains(&node.dc.as_str()));
    members.map(|node| {
        let (health, since_ms) = survey.sight(node.id);
        let stage = survey.view_of(node.id).map(|view| view.stage);
        match stage {
            Some(Stage::Starting) if health.is_heard() => (&codes::NOT_READY, format!("{} is starting", node.name)),
            Some(Stage::Stopping) if health.is_heard() => {
                (&codes::SHUTTING_DOWN, format!("{} is shutting down", node.name))
            }
            _ => {
                let since = in_words(since_ms, " ");
                let seen_by = survey.seen_by(node.id);
                let by = match seen_by.is_empty() {
                    true => format!(" (not heard of since {} started)", survey.mine.name),
                    false => format!(" (seen by {})", seen_by.join(", ")),
                };
                (&codes::NODE_DOWN, format!("{} {} {since}{by}", node.name, health.name()))
            }
        }
    })
}

/// Problems that a node reports about itself.
fn own(survey: &Survey<'_>, view: &NodeView) -> Vec<Reason> {
    let name = survey.name(view.node);
    let mut reasons: Vec<Reason> = Vec::new();
    if view.shards_silent > 0 {
        let what = match view.shards_silent {
            1 => format!("a shard of {name} does not answer"),
            shards => format!("{shards} shards of {name} do not answer"),
        };
        reasons.push((&codes::ACTOR_STUCK, what));
    }
    if view.lease_lost {
        reasons.push((&codes::CLOCK_LEASE, format!("the lease of {name}'s clock has run out")));
    }
    let off_ms = view.clock_ahead_ms.unsigned_abs();
    if off_ms > millis(kula_clock::limits::AHEAD_MAX) {
        let off = in_words(off_ms, " ");
        let way = if view.clock_ahead_ms > 0 { "ahead of" } else { "behind" };
        reasons.push((&codes::NODE_CLOCK_OFF, format!("{name}'s clock is {off} {way} the cluster's time")));
    }
    if view.time_unknown {
        let what = format!("{name} hears too few members to know the cluster's time");
        reasons.push((&codes::TIME_UNKNOWN, what));
    }
    if let Some(free) = view.free_bytes.filter(|_| is_nearly_full(view)) {
        reasons.push((&codes::DISK_FULL, format!("{name}'s disk has {} MiB left", free >> 20)));
    }
    if let Some(ranges) = survey.incomplete.get(&view.node) {
        let (count, cause) = (ranges.partitions.len(), &ranges.cause);
        let noun = if count == 1 { "range is" } else { "ranges are" };
        reasons.push((&codes::RANGE_UNKNOWN, format!("{count} {noun} incomplete at {name} ({cause})")));
    } else if view.damaged_sstables > 0 {
        let tables = if view.damaged_sstables == 1 { "SSTable has" } else { "SSTables have" };
        let what = format!("{} {tables} damaged blocks at {name}: `kula scrub` names them", view.damaged_sstables);
        reasons.push((&codes::RANGE_UNKNOWN, what));
    }
    if !view.stuck.is_empty() {
        let named: Vec<String> = view.stuck.iter().take(limits::NAMED_ACTORS_MAX).cloned().collect();
        let what = format!("work does not move at {} of {name}; requests may time out", listed(&named));
        reasons.push((&codes::ACTOR_STUCK, what));
    }
    reasons
}

pub(crate) fn is_nearly_full(view: &NodeView) -> bool {
    view.free_bytes.is_some_and(|free| free < limits::FREE_BYTES_MIN)
}

/// Hints that wait although their target is alive, and hints that could not be kept. Hints for a node that is down are
/// normal.
fn hints(survey: &Survey<'_>) -> Vec<Reason> {
    let mut waiting: BTreeMap<NodeId, (u64, Vec<NodeId>)> = BTreeMap::new();
    let mut not_kept: BTreeMap<NodeId, (u64, Vec<NodeId>)> = BTreeMap::new();
    for view in survey.views() {
        for hints in &view.hints {
            for (counts, count) in [(&mut waiting, hints.count), (&mut not_kept, hints.not_kept)] {
                if count > 0 {
                    let (sum, holders) = counts.entry(hints.target).or_default();
                    *sum = sum.saturating_add(count);
                    holders.push(view.node);
                }
            }
        }
    }
    waiting.retain(|target, _| survey.sight(*target).0.is_heard());
    let findings_of = |counts: BTreeMap<NodeId, (u64, Vec<NodeId>)>, code: &'static Code, kept: bool| {
        counts.into_iter().map(move |(target, (count, holders))| {
            let (target, holders) = (survey.name(target), listed(&survey.names(holders)));
            let (noun, verb) = if count == 1 { ("hint", "waits") } else { ("hints", "wait") };
            let what = match kept {
                true => format!("{count} {noun} for {target} {verb} at {holders}"),
                false => format!("{count} {noun} for {target} could not be kept at {holders}"),
            };
            (code, what)
        })
    };
    findings_of(waiting, &codes::HINTS_WAIT, true).chain(findings_of(not_kept, &codes::HINTS_NOT_KEPT, false)).collect()
}

/// The first reasons as one text, with the number of the others.
fn joined(mut reasons: Vec<Reason>) -> Option<String> {
    let more = reasons.len().saturating_sub(limits::REASONS_MAX);
    reasons.truncate(limits::REASONS_MAX);
    let mut phrases: Vec<String> = reasons.into_iter().map(|(_, what)| what).collect();
    if more > 0 {
        phrases.push(format!("and {more} more"));
    }
    (!phrases.is_empty()).then(|| phrases.join("; "))
}
