//! Applies the levels in force to each line of the log, and keeps the lines that pass for `/v1/events`.
//!
//! Both happen on the thread that logs. So a line below its level takes no place in the log's queue, and a standard
//! error that blocks does not stop the stream of events.

use crate::logging;
use kula_actor::{LiveLog, limits::LOG_LINE_BYTES_MAX};
use serde_json::{Map, Value};
use slog::{Drain, KV, Level, OwnedKVList, Record};
use std::{fmt, sync::Arc};

/// The keys that remain of a line that is too long.
const MAIN_KEYS: [&str; 7] = ["ts", "level", "node", "actor", "event", "msg", "trace"];

pub struct Filtered<D> {
    pub drain: D,
    pub live: Arc<LiveLog>,
}

impl<D: Drain<Ok = ()>> Drain for Filtered<D> {
    type Ok = ();
    type Err = D::Err;

    fn log(&self, record: &Record, values: &OwnedKVList) -> Result<(), D::Err> {
        let actor = || actor_of(record, values);
        // An operator must not be able to hide commands by a change of levels.
        let is_audit = || record.level().is_at_least(self.live.configured()) && actor() == "audit";
        if !record.level().is_at_least(self.live.level(actor)) && !is_audit() {
            return Ok(());
        }
        if let Some(line) = event_line(record, values) {
            self.live.lines().push(line.into());
        }
        self.drain.log(record, values)
    }
}

/// A line's own key `actor` goes before its logger's, because a supervisor writes lines about its children.
fn actor_of(record: &Record, values: &OwnedKVList) -> String {
    let mut found = FoundActor(None);
    record.kv().serialize(record, &mut found).and_then(|()| values.serialize(record, &mut found)).ok();
    found.0.unwrap_or_default()
}

struct FoundActor(Option<String>);

impl slog::Serializer for FoundActor {
    fn emit_arguments(&mut self, key: slog::Key, value: &fmt::Arguments) -> slog::Result {
        if key == "actor" {
            self.0.get_or_insert_with(|| value.to_string());
        }
        Ok(())
    }

    fn emit_serde(&mut self, _: slog::Key, _: &dyn slog::SerdeValue) -> slog::Result {
        Ok(())
    }
}

/// A line as `/v1/events` shows it, of at most `LOG_LINE_BYTES_MAX` bytes; None for a routine line of the mailbox log.
fn event_line(record: &Record, values: &OwnedKVList) -> Option<String> {
    let mut bytes = Vec::new();
    logging::json_lines(&mut bytes).log(record, values).ok()?;
    let mut line: Map<String, Value> = serde_json::from_slice(&bytes).ok()?;
    let is_mailbox = line.get("event").is_some_and(|event| event == "mailbox");
    if is_mailbox && record.level() == Level::Info && !line.contains_key("cleared") {
        return None;
    }
    // A partition key is data, which MONITOR does not permit to read.
    line.remove("key");
    let text = serde_json::to_string(&line).ok()?;
    Some(if text.len() <= LOG_LINE_BYTES_MAX { text } else { truncated(&line) })
}

fn truncated(line: &Map<String, Value>) -> String {
    // A character takes at most six bytes in JSON. One share is left for the names of the keys.
    const CHARS_MAX: usize = LOG_LINE_BYTES_MAX / 6 / (MAIN_KEYS.len() + 1);
    let mut short = serde_json::json!({ "truncated": true });
    for key in MAIN_KEYS {
        if let Some(text) = line.get(key).and_then(Value::as_str) {
            short[key] = text.chars().take(CHARS_MAX).collect::<String>().into();
        }
    }
    short.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use slog::{Logger, debug, info, o, warn};
    use std::time::Duration;

    fn kept(write: impl FnOnce(&Logger, &LiveLog)) -> Vec<Value> {
        let live = Arc::new(LiveLog::new(Level::Info));
        write(&Logger::root(Filtered { drain: slog::Discard, live: live.clone() }, o!("actor" => "node")), &live);
        let lines = live.lines().read(&mut 0, 99).items;
        assert!(lines.iter().all(|line| line.len() <= LOG_LINE_BYTES_MAX && !line.contains(['\n', '\r'])));
        lines.iter().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[test]
    fn levels_hold_by_actor_and_never_hide_the_audit() {
        let lines = kept(|log, live| {
            debug!(log, "before"; "actor" => "storage/flush");
            live.set_level("storage", Level::Debug, Duration::from_secs(600)).unwrap();
            live.set_level("node", Level::Error, Duration::from_secs(600)).unwrap();
            debug!(log, "own key"; "actor" => "storage/flush");
            debug!(log.new(o!("actor" => "storage/shard/0")), "logger's key");
            warn!(log, "silenced"; "actor" => "gossip");
            info!(log, "command"; "actor" => "audit");
        });
        assert_eq!(lines.iter().map(|line| &line["msg"]).collect::<Vec<_>>(), ["own key", "logger's key", "command"]);
    }

    #[test]
    fn events_are_bounded_and_have_no_keys_and_no_routine_mailbox_lines() {
        let lines = kept(|log, _| {
            info!(log, "busy"; "event" => "mailbox");
            warn!(log, "full"; "event" => "mailbox");
            info!(log, "cleared"; "event" => "mailbox", "cleared" => true);
            warn!(log, "many\r\n"; "key" => "cart:42", "siblings" => 9);
            warn!(log, "{}", "\u{1}".repeat(9_000); "event" => "long", "why" => "x".repeat(9_000));
        });
        assert_eq!([&lines[0]["msg"], &lines[1]["msg"], &lines[3]["event"]], ["full", "cleared", "long"]);
        assert!(lines[2]["key"].is_null() && lines[2]["siblings"] == 9 && lines[3]["truncated"] == true, "{lines:?}");
    }
}
