//! A node's requests as its clients saw them, in a file that outlives the node. The audit is judged against it.

use crate::{
    consumer::{Micros, now},
    model::schema::KEYSPACE,
};
use kula_cql_protocol::{client::ClientError, protocol::ErrorKind};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
};

pub const FILE: &str = "requests.jsonl";

pub struct Requests(PathBuf);

#[derive(Debug)]
pub struct Request {
    /// A statement, or a method and a path.
    pub text: String,
    pub began: Micros,
    pub ended: Micros,
    pub answer: Answer,
    /// The time of the node's next kill, unless an orderly stop came first.
    pub killed: Option<Micros>,
}

#[derive(Debug)]
pub enum Answer {
    Done,
    /// The node's error.
    Error {
        text: String,
        may_be_applied: bool,
    },
    /// The client cannot know whether the node got the request. A refused feed counts here too.
    Missing,
}

impl Answer {
    pub fn of<T>(answer: &Result<T, ClientError>) -> Answer {
        match answer {
            Ok(_) => Answer::Done,
            Err(ClientError::Node(error)) => {
                let may_be_applied = matches!(
                    error.kind,
                    ErrorKind::WriteTimeout { .. }
                        | ErrorKind::WriteFailure { .. }
                        | ErrorKind::ConditionalUnknown { .. }
                        | ErrorKind::Truncate
                        | ErrorKind::Server
                );
                Answer::Error { text: error.text.to_string(), may_be_applied }
            }
            Err(_) => Answer::Missing,
        }
    }
}

impl Requests {
    pub fn of_node(directory: &Path) -> Requests {
        Requests(directory.join(FILE))
    }

    /// Notes a request that has just ended, if it may concern the story's keyspace.
    pub fn note(&self, text: &str, began: Micros, answer: Answer) {
        let answer = match answer {
            Answer::Done => json!("done"),
            Answer::Error { text, may_be_applied } => json!({ "text": text, "may_be_applied": may_be_applied }),
            Answer::Missing => Value::Null,
        };
        if text.contains(KEYSPACE) {
            self.append(&json!({ "text": text, "began": began, "ended": now(), "answer": answer }));
        }
    }

    pub fn note_end(&self, is_kill: bool) {
        self.append(&json!({ "end": now(), "is_kill": is_kill }));
    }

    /// One write for each line keeps the lines of concurrent clients whole.
    fn append(&self, line: &Value) {
        let mut file = File::options().create(true).append(true).open(&self.0).unwrap();
        file.write_all(format!("{line}\n").as_bytes()).unwrap();
    }

    pub fn read(&self) -> Vec<Request> {
        let (mut requests, mut killed) = (Vec::new(), None);
        for line in fs::read_to_string(&self.0).unwrap().lines().rev() {
            let line: Value = serde_json::from_str(line).unwrap();
            let (Some(began), Some(ended)) = (line["began"].as_i64(), line["ended"].as_i64()) else {
                killed = line["end"].as_i64().filter(|_| line["is_kill"] == true);
                continue;
            };
            let answer = match &line["answer"] {
                Value::Null => Answer::Missing,
                Value::String(_) => Answer::Done,
                error => {
                    Answer::Error { text: super::text(&error["text"]), may_be_applied: error["may_be_applied"] == true }
                }
            };
            requests.push(Request { text: super::text(&line["text"]), began, ended, answer, killed });
        }
        requests.reverse();
        requests
    }
}
