//! The route of a key's history: its versions, who coordinated each, and what they replaced.

use crate::{
    admission::end_turn,
    answer::{self, Participation, SiblingJson},
    data::Keyed,
    front::Front,
    problem::Problem,
    request::Request,
    route, translate,
};
use actix_web::HttpResponse;
use kula_actor::Reply;
use kula_kv::{AskHistory, History, Replaced, Version};
use serde::Serialize;

#[derive(Serialize)]
struct HistoryJson<'a> {
    versions: Vec<VersionJson<'a>>,
    /// Number of versions that are not shown.
    more: u64,
    /// Versions that are kept no longer. Tables in which the last writer wins do not remember them.
    replaced: Option<Vec<ReplacedJson<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<String>,
}

#[derive(Serialize)]
struct VersionJson<'a> {
    node: Option<&'a str>,
    counter: u64,
    #[serde(flatten)]
    sibling: SiblingJson<'a>,
}

#[derive(Serialize)]
struct ReplacedJson<'a> {
    node: Option<&'a str>,
    actor: String,
    after: u64,
    to: u64,
}

pub(crate) async fn get(front: &Front, key: Keyed, request: &Request<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    let head = request.head;
    if key.query.resolve_lww {
        return Err(route::parameter("resolve", "a history shows all versions").into());
    }
    let deadline = front.clock().mono().after(front.read_timeout(head));
    let turn = request.admission(front, deadline).read(&key.target).await?;
    let (reply, pending) = Reply::pair();
    front.keys.history(AskHistory { target: key.target, consistency: head.consistency, deadline, reply });
    let answer = end_turn(turn, front.await_answer(deadline, pending).await, |_| None)?;
    let participation = Participation::of_history(&answer);
    if answer.history.is_empty() {
        return Err(Problem { headers: participation.headers().collect(), ..translate::no_such_key(None) });
    }
    let mut response = answer::json(&HistoryJson::of(&answer.history));
    for (name, value) in participation.headers() {
        response.headers_mut().insert(name, value);
    }
    Ok(response)
}

impl<'a> HistoryJson<'a> {
    fn of(history: &'a History) -> Self {
        let version = |version: &'a Version| VersionJson {
            node: version.node.as_deref(),
            counter: version.dot.seq(),
            sibling: SiblingJson::of(&version.value, version.dot),
        };
        let replaced = |run: &'a Replaced| ReplacedJson {
            node: run.node.as_deref(),
            actor: format!("{:016x}", run.actor.0),
            after: run.after,
            to: run.to,
        };
        HistoryJson {
            versions: history.versions.iter().map(version).collect(),
            more: history.more,
            replaced: history.replaced.as_ref().map(|runs| runs.iter().map(replaced).collect()),
            deleted: history.deleted.map(kula_types::Timestamp::to_rfc3339),
        }
    }
}
