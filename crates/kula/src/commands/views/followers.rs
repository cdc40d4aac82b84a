//! The lines of `kula status` about the archive and the open change feeds.

use super::{list, text};
use kula_types::span::in_words;
use serde_json::Value;

/// Feeds that get a line. The node sends those with the most lag first.
const FEEDS_MAX: usize = 20;

pub(super) fn lines(status: &Value) -> Vec<String> {
    let (feeds, unknown) = (list(&status["feeds"]), list(&status["followers_unknown_at"]));
    let mut lines = Vec::from_iter(status["archive"].is_object().then(|| archive(&status["archive"])));
    lines.extend(feeds.iter().take(FEEDS_MAX).map(feed));
    if feeds.len() > FEEDS_MAX {
        lines.push(format!("feeds: {} more (kula status --json)", feeds.len() - FEEDS_MAX));
    }
    if !lines.is_empty() && !unknown.is_empty() {
        lines.push(format!("archive and feeds: no word from {}", Vec::from_iter(unknown.iter().map(text)).join(", ")));
    }
    lines
}

fn archive(archive: &Value) -> String {
    let time = archive["restorable_ms"].as_i64().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    match time.zip(archive["age_ms"].as_u64()) {
        Some((time, age)) => format!("archive: the newest restorable time is {time}, {} ago", in_words(age, " ")),
        None => "archive: on; no restorable time is known".into(),
    }
}

fn feed(feed: &Value) -> String {
    let [table, node, state, first, last, client] =
        ["table", "node", "state", "first_token", "last_token", "client"].map(|key| text(&feed[key]));
    let lag = feed["lag_ms"].as_u64().map_or("unknown".into(), |lag| in_words(lag, " "));
    let mut line = format!("feed: {table} at {node}, {state}, lag {lag}");
    line.extend(feed["role"].as_str().map(|role| format!(", read by {} from {client}", role.escape_debug())));
    if (first.parse(), last.parse()) != (Ok(i64::MIN), Ok(i64::MAX)) {
        line += &format!(", tokens {first} to {last}");
    }
    line
}
