//! A CQL connection to one of several nodes, which moves to the next node when its own fails.

use crate::{Identity, RequestError};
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
const OPTION: &str = "--cql HOST:PORT";

pub struct Link<'a> {
    addresses: Vec<String>,
    identity: &'a Identity,
    timeout: Duration,
    credentials: Credentials,
    /// Index of the node that is asked, modulo their number.
    home: usize,
    connection: Option<Blocking>,
}

impl<'a> Link<'a> {
    /// Connects with the first request. `addresses` is not empty.
    pub fn new(
        addresses: Vec<String>,
        home: usize,
        identity: &'a Identity,
        timeout: Duration,
        credentials: Credentials,
    ) -> Self {
        Link { addresses, identity, timeout, credentials, home, connection: None }
    }

    /// Makes requests at the present node. After a failure the next call asks the next node.
    pub fn ask<T>(&mut self, requests: impl FnOnce(&Blocking) -> Result<T, ClientError>) -> Result<T, RequestError> {
        let connection = self.connection.take().map_or_else(|| self.connect(), Ok)?;
        requests(self.connection.insert(connection)).map_err(|error| self.fail(error))
    }

    /// Connects to the present node, and passes over addresses at which another cluster answers.
    fn connect(&mut self) -> Result<Blocking, RequestError> {
        for _ in 0..self.addresses.len() {
            let config = Config { timeout: self.timeout, ..Config::default() };
            let connection =
                Blocking::connect_with(&self.address(), config, &self.credentials).map_err(|error| self.fail(error))?;
            if self.identity.answers_cql(&connection).map_err(|error| self.fail(error))? {
                return Ok(connection);
            }
            self.move_on();
        }
        Err(self.identity.refusal(&self.address(), OPTION))
    }

    fn fail(&mut self, error: ClientError) -> RequestError {
        let error = self.error(error);
        self.move_on();
        error
    }

    /// As `ask`, at one node after the other until one answers.
    pub fn ask_any<T>(&mut self, requests: impl Fn(&Blocking) -> Result<T, ClientError>) -> Result<T, RequestError> {
        for _ in 1..self.addresses.len() {
            match self.ask(&requests) {
                Err(RequestError::Unreachable { .. }) => {}
                answered => return answered,
            }
        }
        self.ask(requests).map_err(|error| match error {
            RequestError::Unreachable { url, why } => {
                RequestError::Unreachable { url, why: format!("{why}; {OPTION} names another address for CQL") }
            }
            other => other,
        })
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
        self.addresses[self.home % self.addresses.len()].clone()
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
