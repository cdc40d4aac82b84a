//! A CQL connection to one of several nodes, which moves to the next node when its own fails.

use crate::{Node, RequestError};
use kula_client::Credentials;
use kula_cql_protocol::{
    client::{Blocking, ClientError, Config},
    protocol::Consistency as Level,
};
use kula_types::Consistency;
use serde_json::json;
use std::time::Duration;

/// The code of a name that a node does not know, or not yet.
const UNKNOWN_NAME: &str = "K1201";

pub struct Link<'a> {
    nodes: &'a [Node],
    port: u16,
    timeout: Duration,
    credentials: Credentials,
    /// Index of the node that is asked, modulo their number.
    home: usize,
    connection: Option<Blocking>,
}

impl<'a> Link<'a> {
    /// Connects with the first request. `nodes` is not empty.
    pub fn new(nodes: &'a [Node], home: usize, port: u16, timeout: Duration, credentials: Credentials) -> Self {
        Link { nodes, port, timeout, credentials, home, connection: None }
    }

    /// Makes requests at the present node. After a failure the next call asks the next node.
    pub fn ask<T>(&mut self, requests: impl FnOnce(&Blocking) -> Result<T, ClientError>) -> Result<T, RequestError> {
        let config = Config { timeout: self.timeout, ..Config::default() };
        let connection = self
            .connection
            .take()
            .map_or_else(|| Blocking::connect_with(&self.address(), config, &self.credentials), Ok);
        let answer = connection.and_then(|connection| requests(self.connection.insert(connection)));
        answer.map_err(|error| {
            let error = self.error(error);
            self.move_on();
            error
        })
    }

    /// As `ask`, at one node after the other until one answers.
    pub fn ask_any<T>(&mut self, requests: impl Fn(&Blocking) -> Result<T, ClientError>) -> Result<T, RequestError> {
        for _ in 1..self.nodes.len() {
            match self.ask(&requests) {
                Err(RequestError::Unreachable { .. }) => {}
                answered => return answered,
            }
        }
        self.ask(requests)
    }

    pub fn move_on(&mut self) {
        (self.connection, self.home) = (None, self.home + 1);
    }

    /// Converts an error of the present node to the form of an HTTP error, whose status says whether another attempt
    /// may succeed.
    pub fn error(&self, error: ClientError) -> RequestError {
        let url = self.address();
        match error {
            ClientError::Node(error) => {
                let coded = error.text.strip_suffix(')').and_then(|text| text.rsplit_once(" ("));
                let (title, code) = coded.filter(|(_, code)| code.starts_with('K')).unwrap_or((&error.text, ""));
                let status = if error.kind.is_temporary() || code == UNKNOWN_NAME { 503 } else { 400 };
                RequestError::Problem(json!({ "status": status, "title": title, "code": code }))
            }
            ClientError::Unreachable { why, .. } => RequestError::Unreachable { url, why },
            ClientError::Closed | ClientError::Lost { .. } | ClientError::Timeout { .. } => {
                RequestError::Unreachable { url, why: error.to_string() }
            }
            ClientError::Protocol { .. } | ClientError::IdChanged { .. } | ClientError::Values { .. } => {
                RequestError::Strange { url, why: error.to_string() }
            }
        }
    }

    fn address(&self) -> String {
        format!("{}:{}", self.nodes[self.home % self.nodes.len()].host(), self.port)
    }
}

/// The protocol's name of a level; None for a number of replicas that has none.
pub fn level(consistency: Consistency) -> Option<Level> {
    match consistency {
        Consistency::Exactly(1) => Some(Level::One),
        Consistency::Exactly(2) => Some(Level::Two),
        Consistency::Exactly(3) => Some(Level::Three),
        named => Level::ALL.into_iter().find(|level| level.level() == Some(named)),
    }
}
