//! Routes about one actor of this node: its tap and its restart (`docs/mechanism/actors.md`).

use actix_web::HttpResponse;
use kula_actor::{RestartError, Stats, Tap, TappedMessage};
use kula_clock::Clock;
use kula_http::{
    answer,
    front::Front,
    head::Head,
    problem::{Applied, Problem},
    request::Request,
    sse::Source,
};
use kula_operator::{Operator, codes};
use kula_types::span::micros;
use serde_json::json;
use std::sync::Arc;

pub fn tap(front: &Front, path: &str, request: &Request<'_>) -> Result<HttpResponse, Problem> {
    let source = TapSource { tap: Tap::new(find(front, path)?), operator: front.operator.clone() };
    front.taps.respond(request, source)
}

/// A node that is not ready restarts its actors too, because a restart may be what it needs.
pub(crate) async fn restart(front: &Front, path: &str, head: &Head<'_>) -> Result<HttpResponse, Problem> {
    let actor = find(front, path)?;
    let Ok(restarted) = tokio::time::timeout(front.write_timeout(head), actor.restart()).await else {
        let detail = format!("the thread of {path} is busy; the actor is restarted when the running handler returns");
        return Err(Problem::new(&codes::TIMEOUT, detail, "kula actors: what is stuck").applied(Applied::Unknown));
    };
    restarted.map_err(|error| {
        let hint = match error {
            RestartError::OwnsData => "stop the node and start it again; it replays what it has acknowledged",
            RestartError::ServesOneConnection => "restart the link to this node at the peer, which then connects again",
            RestartError::NotRunning => "kula actors: its state and its restarts",
        };
        Problem::new(&codes::ACTOR_NOT_RESTARTED, format!("{path} {error}"), hint).fact("actor", path)
    })?;
    Ok(answer::json(&json!({ "node": front.operator.node_name(), "actor": path, "restarts": actor.restarts() })))
}

fn find(front: &Front, path: &str) -> Result<Arc<Stats>, Problem> {
    front.operator.actor(path).ok_or_else(|| unknown(front, path))
}

/// The path of the first actor below `path`.
pub fn first_below(front: &Front, path: &str) -> Option<String> {
    let prefix = format!("{path}/");
    front.operator.actors().actors.iter().map(|actor| actor.path.to_string()).find(|path| path.starts_with(&prefix))
}

pub fn unknown(front: &Front, path: &str) -> Problem {
    let detail = match first_below(front, path) {
        Some(below) => format!("{path} is a group of actors; name one of them, such as {below}"),
        None => format!("this node has no actor {:?}", path.chars().take(64).collect::<String>()),
    };
    Problem::new(&codes::NO_SUCH_ACTOR, detail, "kula actors: every path")
}

struct TapSource {
    tap: Tap,
    operator: Operator,
}

impl Source for TapSource {
    fn read(&mut self) -> Option<String> {
        let page = self.tap.read()?;
        let dropped = (page.dropped > 0).then(|| json!({ "dropped": page.dropped }));
        let (wall, now) = (self.operator.clock().wall(), tokio::time::Instant::now());
        let messages = page.items.into_iter().map(|TappedMessage { kind, began, wait, took, depth }| {
            let ts = wall.saturating_sub(now - began).to_rfc3339();
            json!({ "ts": ts, "kind": &*kind, "wait_us": wait.map(micros), "took_us": micros(took), "depth": depth })
        });
        Some(dropped.into_iter().chain(messages).map(|event| format!("data: {event}\n\n")).collect())
    }
}
