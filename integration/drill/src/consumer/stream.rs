//! One request for the change feed. A thread reads its lines as they come, so the feed runs during the story's actions.

use crate::{model::schema::KEYSPACE, world::HANG};
use serde_json::{Value, json};
use std::{
    io::{BufRead, BufReader},
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// Lines that wait for the end of an action. A story has far fewer.
const LINES_MAX: usize = 1 << 14;
/// The silence after which a consumer resumes elsewhere (`docs/develop/changes.md`).
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Microseconds since 1970. The nodes and the drill share one clock.
pub type Micros = i64;

/// Its connection is closed at the first line after its drop.
pub struct Stream {
    lines: Receiver<Line>,
    /// Whether the node has answered with success.
    pub is_accepted: bool,
}

/// An event. A refused request is an `error` event, and a broken connection is one with the status 503.
pub struct Line {
    pub event: Value,
    pub arrived: Micros,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Form {
    #[default]
    Rows,
    Writes,
}

#[derive(Clone, Copy, Default)]
pub struct Options {
    pub form: Form,
    pub is_once: bool,
    /// Whether lines stay in the socket until they are taken, so that the node feels the consumer's pace.
    pub is_unbuffered: bool,
}

impl Stream {
    /// Returns once the node has answered. Without a cursor the feed begins with a snapshot.
    pub fn open(url: &str, table: &str, cursor: Option<&str>, options: Options) -> Stream {
        let Options { form, is_once, is_unbuffered } = options;
        let config = ureq::Agent::config_builder().http_status_as_error(false).proxy(None);
        let agent = ureq::Agent::from(config.build());
        let request = agent.get(format!("{url}/changes/{KEYSPACE}/{table}?snapshot=true&once={is_once}"));
        let request = request.query_pairs(cursor.map(|cursor| ("cursor", cursor)));
        let request = request.query_pairs((form == Form::Writes).then_some(("form", "writes")));
        let lines_max = if is_unbuffered { 0 } else { LINES_MAX };
        let ((sender, lines), (answered, answer)) = (sync_channel(lines_max), sync_channel(1));
        std::thread::spawn(move || {
            let last = match request.call() {
                Ok(answer) if answer.status().is_success() => {
                    answered.send(()).ok();
                    forward(BufReader::new(answer.into_body().into_reader()), &sender)
                }
                Ok(mut answer) => {
                    let body = answer.body_mut().read_to_string().unwrap_or_default();
                    let code = serde_json::from_str::<Value>(&body).unwrap_or_default()["code"].take();
                    json!({ "op": "error", "status": answer.status().as_u16(), "code": code, "detail": body })
                }
                Err(error) => broken(error),
            };
            // Without a buffer the line is taken only after `open` has returned.
            if is_unbuffered {
                drop(answered);
            }
            send(&sender, last);
        });
        Stream { lines, is_accepted: answer.recv_timeout(HANG).is_ok() }
    }

    /// The lines that have arrived.
    pub fn arrived(&self) -> Vec<Line> {
        self.lines.try_iter().collect()
    }

    pub fn wait(&self) -> Line {
        self.lines.recv_timeout(SILENCE_MAX).unwrap_or_else(|error| Line { event: broken(error), arrived: now() })
    }
}

/// Hands over whole lines until the connection or the consumer is gone, and returns the event that says so.
fn forward(mut body: impl BufRead, sender: &SyncSender<Line>) -> Value {
    loop {
        let mut line = String::new();
        match body.read_line(&mut line) {
            Ok(_) if line.ends_with('\n') => {}
            Ok(_) => return broken("the stream has ended"),
            Err(error) => return broken(error),
        }
        if !send(sender, serde_json::from_str(&line).unwrap_or(Value::String(line))) {
            return broken("the consumer is cut off");
        }
    }
}

fn send(sender: &SyncSender<Line>, event: Value) -> bool {
    sender.send(Line { event, arrived: now() }).is_ok()
}

fn broken(why: impl ToString) -> Value {
    json!({ "op": "error", "status": 503, "detail": why.to_string() })
}

pub fn now() -> Micros {
    Micros::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros()).unwrap()
}

/// Reads a time such as `2027-01-04T10:00:01.000000Z`, whose fraction may be shorter.
pub fn time(text: &Value) -> Option<Micros> {
    let padded = format!("{:0<26}", text.as_str()?.strip_suffix('Z')?);
    let parts = padded.split(['-', 'T', ':', '.']).map(|part| part.parse().ok());
    let [year, month, day, hour, minute, second, micros]: [i64; 7] =
        parts.collect::<Option<Vec<_>>>()?.try_into().ok()?;
    // Years begin in March here, so that a leap day is the last one.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469;
    Some((((days * 24 + hour) * 60 + minute) * 60 + second) * 1_000_000 + micros)
}
