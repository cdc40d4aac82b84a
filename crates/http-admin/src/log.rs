//! Routes about this node's log: its stream of events, and its levels (`docs/operate/logs.md`).

use crate::{actors, admin};
use actix_web::HttpResponse;
use kula_actor::LiveLog;
use kula_clock::Clock;
use kula_http::{answer, front::Front, limits, problem::Problem, request::Request, route, sse::Source};
use kula_operator::{Operator, codes};
use kula_types::span;
use serde::Deserialize;
use serde_json::json;
use slog::Level;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Names in the log's key `actor` that have no mailbox.
const WITHOUT_MAILBOX: [&str; 4] = ["node", "http", "rpc", "dependency"];
/// Groups whose actors all log under the group's name, so that a level for one of them would have no effect.
const WITH_ONE_LOG: [&str; 3] = ["transport", "cql", "access"];

pub fn events(front: &Front, request: &Request<'_>) -> Result<HttpResponse, Problem> {
    if let Some(parameter) = route::parameters(request.query).next() {
        return Err(route::parameter(&parameter.name, "the stream of events has no parameters").into());
    }
    let first_id = front.traces.started;
    let position = start_position(request.head.last_event_id, first_id, front.log.lines().end());
    let source = EventSource { log: front.log.clone(), operator: front.operator.clone(), first_id, position };
    front.event_streams.respond(request, source)
}

/// The number of a stream's first line. A client with an id of an earlier process has seen no line of this one.
fn start_position(last_event_id: Option<&str>, first_id: u64, end: u64) -> u64 {
    let Some(id) = last_event_id else { return end.saturating_sub(limits::EVENTS_AT_START) };
    let seen = id.parse::<u64>().ok().and_then(|id| id.checked_sub(first_id));
    seen.filter(|seen| *seen < end).map_or(0, |seen| seen + 1)
}

struct EventSource {
    log: Arc<LiveLog>,
    operator: Operator,
    /// Id of line 0: the start of this process in µs since 1970, so that the ids of two processes differ.
    first_id: u64,
    position: u64,
}

impl EventSource {
    /// The line that takes the place of those which a client has missed.
    fn gap(&self, dropped: u64) -> Arc<str> {
        let line = json!({
            "ts": self.operator.clock().wall().to_rfc3339(),
            "level": "WARN",
            "node": self.operator.node_name(),
            "actor": "http",
            "event": "events_dropped",
            "msg": "this stream fell behind, and skips lines of the node's log",
            "dropped": dropped,
        });
        line.to_string().into()
    }
}

impl Source for EventSource {
    fn read(&mut self) -> Option<String> {
        let mut page = self.log.lines().read(&mut self.position, limits::EVENTS_PER_READ);
        if page.dropped > 0 {
            // The gap gets the id of the last line that it stands for.
            page.items.insert(0, self.gap(page.dropped));
        }
        let ids = self.first_id + self.position - page.items.len() as u64..;
        Some(ids.zip(page.items).map(|(id, line)| format!("id: {id}\ndata: {line}\n\n")).collect())
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SetLevel {
    actor: String,
    level: String,
    for_ms: Option<u64>,
}

pub fn levels(front: &Front) -> HttpResponse {
    let name = |level: Level| level.as_str().to_lowercase();
    let overrides = front.log.overrides().into_iter().map(|(actor, set)| {
        let left = set.until.saturating_duration_since(Instant::now());
        json!({ "actor": actor, "level": name(set.level), "left_ms": span::millis(left) })
    });
    let (node, overrides) = (front.operator.node_name(), overrides.collect::<Vec<_>>());
    answer::json(&json!({ "node": node, "level": name(front.log.base()), "overrides": overrides }))
}

pub(crate) async fn set_level(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let SetLevel { actor, level, for_ms } = admin::read_command(front, &mut request).await?;
    check_actor(front, &actor)?;
    let mut command = format!("log level {actor}={level}");
    if let Some(level) = parse_level(&level)? {
        let lasts = for_ms.map_or(limits::LEVEL_SPAN_DEFAULT, Duration::from_millis);
        front.log.set_level(&actor, level, lasts).map_err(|error| refused(error.to_string()))?;
        command += &format!(" for {}", span::text(lasts));
    } else {
        front.log.reset_level(&actor);
    }
    if let Some(caller) = request.caller {
        caller.command.get_or_init(|| command);
    }
    Ok(levels(front))
}

/// The words of `log.level`; None for `default`.
fn parse_level(word: &str) -> Result<Option<Level>, Problem> {
    Ok(Some(match word.to_lowercase().as_str() {
        "trace" => Level::Trace,
        "debug" => Level::Debug,
        "info" => Level::Info,
        "warn" | "warning" => Level::Warning,
        "error" => Level::Error,
        "critical" => Level::Critical,
        "default" => return Ok(None),
        _ => return Err(refused("a level is trace, debug, info, warning, error, critical or default".into())),
    }))
}

fn check_actor(front: &Front, path: &str) -> Result<(), Problem> {
    if let Some((group, _)) = path.split_once('/').filter(|(group, _)| WITH_ONE_LOG.contains(group)) {
        return Err(refused(format!("the actors below {group} share one log; set the level of {group}")));
    }
    let is_known = WITHOUT_MAILBOX.contains(&path)
        || front.operator.actor(path).is_some()
        || actors::first_below(front, path).is_some();
    if is_known { Ok(()) } else { Err(actors::unknown(front, path)) }
}

fn refused(detail: String) -> Problem {
    Problem::new(&codes::LOG_LEVEL, detail, "kula log level: the levels in force")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_goes_on_after_an_id_of_this_process_and_starts_over_after_any_other() {
        let start = |id| start_position(id, 5_000, 300);
        assert_eq!(start(None), 300 - limits::EVENTS_AT_START);
        assert_eq!([Some("5000"), Some("5299")].map(start), [1, 300]);
        assert_eq!(["4999", "5300", "18446744073709551615", "x"].map(Some).map(start), [0; 4]);
    }
}
