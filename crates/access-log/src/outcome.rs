//! The lines of refusals and failures. Pure.
//!
//! They have every member of an access's line, so that older queries of the files do not break. Their `access` is a word of
//! its own, and their `tables` and `statement` are empty, so that no such query counts them.

use crate::{
    Protocol, Use, limits,
    request::{name_of, start_of},
};
use kula_access::{Resource, RoleName};
use kula_codes as codes;
use kula_types::Timestamp;
use serde::Serialize;
use std::net::IpAddr;

/// Whether a request that failed has changed something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Applied {
    No,
    /// Some items of a batch are written, and the others are not.
    Partly,
    Unknown,
}

/// A request that was refused before it had a line.
pub struct Attempt<'a> {
    /// None if the request reaches no rows.
    pub access: Option<Use>,
    pub tables: &'a [Resource<&'a str>],
    /// A text without keys and values.
    pub statement: &'a str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Ending {
    Refused,
    Failed,
}

/// The sender of a request, and its tables by name.
#[derive(Clone, Debug)]
pub(crate) struct Subject {
    pub role: Option<RoleName>,
    pub address: IpAddr,
    pub protocol: Protocol,
    pub tables: Vec<String>,
}

/// The members that tell the kinds of these lines apart.
#[derive(Serialize)]
#[serde(tag = "access", rename_all = "lowercase")]
pub(crate) enum Outcome<'a> {
    Refused {
        code: Option<&'a str>,
    },
    Failed {
        /// The number of the request's own line.
        of: u64,
        code: Option<&'a str>,
        applied: Applied,
    },
    Omitted {
        kind: Ending,
        count: u64,
        /// The lowest and the highest number of the lines whose failures are counted.
        #[serde(skip_serializing_if = "Option::is_none")]
        between: Option<[u64; 2]>,
    },
}

pub(crate) struct OutcomeLine<'a> {
    pub time: Timestamp,
    pub node: &'a str,
    pub subject: &'a Subject,
    pub outcome: Outcome<'a>,
    pub access: Option<Use>,
    pub statement: Option<&'a str>,
}

#[derive(Serialize)]
struct LineJson<'a> {
    time: &'a str,
    node: &'a str,
    role: Option<&'a RoleName>,
    client: IpAddr,
    protocol: Protocol,
    #[serde(flatten)]
    outcome: &'a Outcome<'a>,
    attempt: AttemptJson<'a>,
    tables: [&'a str; 0],
    statement: &'a str,
}

#[derive(Serialize)]
struct AttemptJson<'a> {
    access: Option<&'static str>,
    tables: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    statement: Option<&'a str>,
}

impl OutcomeLine<'_> {
    /// An object of JSON, without its number.
    pub fn encode(&self) -> Vec<u8> {
        let Subject { role, address, protocol, tables } = self.subject;
        let statement = self.statement.map(|text| start_of(text, limits::REFUSED_CHARS_MAX));
        let json = LineJson {
            time: &self.time.to_rfc3339(),
            node: self.node,
            role: role.as_ref(),
            client: address.to_canonical(),
            protocol: *protocol,
            outcome: &self.outcome,
            attempt: AttemptJson { access: self.access.map(Use::word), tables, statement },
            tables: [],
            statement: "",
        };
        let mut line = Vec::with_capacity(384);
        let written = serde_json::to_writer(&mut line, &json);
        assert!(written.is_ok(), "a Vec takes all texts");
        line
    }
}

impl Subject {
    /// Adds a table, or `*` if the list is full.
    pub fn add_table(&mut self, name: String) {
        let name = if self.tables.len() < limits::ATTEMPT_TABLES_MAX || self.tables.contains(&name) {
            name
        } else {
            "*".into()
        };
        if !self.tables.contains(&name) {
            self.tables.push(name);
        }
    }

    pub fn of(client: crate::Client<'_>, tables: &[Resource<&str>]) -> Subject {
        let role = client.role.map(|role| role.name().clone());
        let mut subject = Subject { role, address: client.address, protocol: client.protocol, tables: Vec::new() };
        tables.iter().for_each(|table| subject.add_table(name_of(*table)));
        subject
    }
}

/// Whether a code says that the client may not do something, and not that its request is malformed or the node unable.
pub(crate) fn is_denial(code: &str) -> bool {
    [&codes::LOGIN_NEEDED, &codes::LOGIN_REFUSED, &codes::NOT_PERMITTED, &codes::ROLE_LIMIT, &codes::GUARDRAIL]
        .iter()
        .any(|denial| denial.code == code)
}
