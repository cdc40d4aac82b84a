//! The part of a status about those who follow the cluster's writes: the archive, and the open change feeds.
//!
//! A follower talks to one node, so a status asks every member.

use crate::{Operator, by_number, codes, limits};
use kula_clock::Clock;
use kula_types::{
    Timestamp,
    span::{in_words, millis},
};
use kula_wire::{Blob, Lane, Verb};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// Asks for the receiver's `NodeFollowers`, as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskFollowers;

impl Verb for AskFollowers {
    const CODE: u16 = 0x0730;
    const NAME: &'static str = "ask_followers";
    const LANE: Lane = Lane::Request;
    type Answer = Blob;
}

/// An open change feed, as of its last mark.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FeedReport {
    pub table: String,
    /// The consumer's role and address; None on a node without roles, and for an added actor.
    pub role: Option<String>,
    pub client: Option<String>,
    /// The tokens are texts, because JavaScript rounds such numbers.
    pub first_token: String,
    pub last_token: String,
    /// `starting`, `snapshot`, `following` or `stalled`.
    pub state: String,
    /// The time up to which all changes were sent, in ms since 1970; None until a mark has promised one.
    pub complete_until_ms: Option<i64>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeFollowers {
    pub restorable_ms: Option<i64>,
    pub all_restorable_ms: Option<i64>,
    pub feeds: Vec<FeedReport>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Followers {
    /// The state of the archive; None while it is off.
    archive: Option<ArchiveView>,
    /// The feeds without a known lag come first, and then the one with the most lag.
    feeds: Vec<FeedView>,
    /// The members whose feeds and restorable time are missing.
    followers_unknown_at: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
struct ArchiveView {
    /// The newest time that a follower has reported to a member, and its age.
    restorable_ms: Option<i64>,
    age_ms: Option<u64>,
    /// The newest time that was reported for all keyspaces.
    all_restorable_ms: Option<i64>,
    is_old: bool,
}

#[derive(Clone, Debug, Serialize)]
struct FeedView {
    node: String,
    #[serde(flatten)]
    report: FeedReport,
    lag_ms: Option<u64>,
}

impl Followers {
    /// `members` has None for one without an answer. `archive_since_ms` is None while the archive is off.
    fn of(mut members: Vec<(String, Option<NodeFollowers>)>, archive_since_ms: Option<i64>, now_ms: i64) -> Followers {
        members.sort_by_cached_key(|(name, _)| by_number(name));
        let age = |ms: i64| u64::try_from(now_ms.saturating_sub(ms)).unwrap_or(0);
        let (mut feeds, mut followers_unknown_at) = (Vec::new(), Vec::new());
        let (mut restorable_ms, mut all_restorable_ms) = (None::<i64>, None::<i64>);
        for (node, answer) in members {
            let Some(answer) = answer else {
                followers_unknown_at.push(node);
                continue;
            };
            restorable_ms = restorable_ms.max(answer.restorable_ms);
            all_restorable_ms = all_restorable_ms.max(answer.all_restorable_ms);
            for report in answer.feeds {
                feeds.push(FeedView { node: node.clone(), lag_ms: report.complete_until_ms.map(age), report });
            }
        }
        feeds.sort_by_key(|feed| feed.lag_ms.map(Reverse));
        let archive = archive_since_ms.map(|since| ArchiveView {
            restorable_ms,
            age_ms: restorable_ms.map(age),
            all_restorable_ms,
            is_old: age(restorable_ms.unwrap_or(since).max(since)) > millis(limits::RESTORABLE_OLD),
        });
        Followers { archive, feeds, followers_unknown_at }
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let archive = self.archive.as_ref()?;
        let what = match archive.age_ms {
            Some(age) if archive.is_old => format!("the newest restorable time is {} old", in_words(age, " ")),
            None if archive.is_old => "the archive is on, but no restorable time is known".into(),
            _ if archive.all_restorable_ms < archive.restorable_ms => {
                "some keyspaces cannot be restored to the newest restorable time".into()
            }
            _ => return None,
        };
        let unheard = match self.followers_unknown_at.as_slice() {
            [] => String::new(),
            names => format!(", but {} may know more", crate::survey::listed(names)),
        };
        Some(format!("{what}{unheard}; see the output of kula backup follow ({})", codes::NOT_RESTORABLE.code))
    }
}

impl Operator {
    pub(crate) async fn followers(&self) -> Followers {
        let (parts, ring) = (self.parts(), self.parts().ring.load());
        let answers = self.ask_members(&AskFollowers, limits::VIEW_TIMEOUT).await;
        let others = ring.nodes.iter().filter(|node| node.id != parts.me).map(|node| {
            let answer = answers.get(&node.id).and_then(|answer| answer.as_ref().ok());
            (node.name.clone(), answer.and_then(|json| serde_json::from_slice(&json.0).ok()))
        });
        let members = others.chain([(self.node_name().to_owned(), Some(self.sources.followers()))]).collect();
        let ms = |time: Timestamp| time.micros() / 1_000;
        Followers::of(members, parts.schema.load().archive_since().map(ms), ms(parts.clock.wall()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, restorable_ms: Option<i64>, marks: &[Option<i64>]) -> (String, Option<NodeFollowers>) {
        let feeds = marks.iter().map(|mark| FeedReport { complete_until_ms: *mark, ..FeedReport::default() }).collect();
        (name.into(), Some(NodeFollowers { restorable_ms, all_restorable_ms: restorable_ms, feeds }))
    }

    #[test]
    fn the_newest_report_counts_and_the_feed_with_the_most_lag_leads() {
        let members = vec![
            member("n1", Some(90), &[Some(99), Some(101)]),
            ("n2".into(), None),
            member("n3", Some(20), &[Some(40), None]),
        ];
        let all = Followers::of(members, Some(0), 100);
        assert_eq!(Vec::from_iter(all.feeds.iter().map(|feed| feed.lag_ms)), [None, Some(60), Some(1), Some(0)]);
        assert_eq!((all.archive.unwrap().age_ms, all.followers_unknown_at), (Some(10), vec!["n2".to_owned()]));
    }

    #[test]
    fn only_an_archive_that_is_on_and_behind_is_warned_of() {
        let warning = |member, since| Followers::of(vec![member], since, 600_000).warning().unwrap_or_default();
        assert!(warning(member("n1", Some(0), &[]), Some(0)).contains("10 min old"));
        assert!(warning(member("n1", None, &[]), Some(0)).contains("no restorable time"));
        let partial = NodeFollowers { restorable_ms: Some(599_000), ..NodeFollowers::default() };
        assert!(warning(("n1".into(), Some(partial)), Some(0)).contains("some keyspaces"));
        for (restorable, since) in
            [(Some(0), None), (Some(0), Some(599_000)), (None, Some(599_000)), (Some(599_000), Some(0))]
        {
            assert_eq!(warning(member("n1", restorable, &[]), since), "");
        }
    }

    #[test]
    fn the_bytes_between_nodes_stay() {
        let golden = concat!(
            r#"{"restorable_ms":7,"all_restorable_ms":7,"feeds":[{"table":"","role":null,"client":null,"#,
            r#""first_token":"","last_token":"","state":"","complete_until_ms":5}]}"#
        );
        assert_eq!(serde_json::to_string(&member("n1", Some(7), &[Some(5)]).1).unwrap(), golden);
        assert_eq!((kula_wire::encode(&AskFollowers).unwrap().len(), AskFollowers::CODE), (0, 0x0730));
    }
}
