//! A request as the audit sees it: whether it is recorded, and its line. Pure.

use crate::limits;
use kula_access::{Principal, Resource};
use kula_schema::{Audit, BATCH_LOG_KEYSPACE, BATCH_LOG_TABLE, Schema};
use kula_types::Timestamp;
use serde::{Serialize, Serializer};
use std::net::IpAddr;

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    Cql,
    Http,
    Binary,
}

/// The sender of a request.
#[derive(Clone, Copy)]
pub struct Client<'a> {
    pub protocol: Protocol,
    pub address: IpAddr,
    /// None at a node without roles.
    pub role: Option<&'a Principal>,
}

/// The way in which a request uses its tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    Read,
    Write,
    /// A write whose answer may show stored values, as that of a failed condition does.
    ReadWrite,
    /// A change of a table's definition, or a truncate.
    Schema,
    /// A drop ends the audit of its tables, so only a superuser may drop an audited one.
    Drop,
    /// A change of the audit itself, which is always recorded. A superuser's is never refused.
    Audit {
        needs_superuser: bool,
    },
    /// A successful login. It is never refused, so that an audited superuser can turn the audit off.
    Login,
}

impl Use {
    /// A change of the audit of an existing table. Any level but the highest may lower that of a node with a newer schema.
    pub fn setting(level: Audit) -> Use {
        Use::Audit { needs_superuser: level != Audit::All }
    }

    /// The lowest level at which such a request is recorded.
    pub(crate) fn recorded_from(self) -> Audit {
        match self {
            Use::Read => Audit::All,
            Use::Write | Use::ReadWrite | Use::Schema | Use::Drop | Use::Login => Audit::Writes,
            Use::Audit { .. } => Audit::None,
        }
    }

    pub(crate) fn word(self) -> &'static str {
        match self {
            Use::Read => "read",
            Use::Write => "write",
            Use::ReadWrite => "read_write",
            Use::Schema | Use::Drop => "schema",
            Use::Audit { .. } => "audit",
            Use::Login => "login",
        }
    }
}

/// The tables whose data a resource holds. The batch log, and so its keyspace, holds the changes of any table.
fn reach(resource: Resource<&str>) -> Resource<&str> {
    match resource {
        Resource::Table { keyspace: BATCH_LOG_KEYSPACE, table: BATCH_LOG_TABLE }
        | Resource::Keyspace(BATCH_LOG_KEYSPACE) => Resource::AllKeyspaces,
        other => other,
    }
}

/// The highest level of the tables that a resource reaches.
pub(crate) fn level_of(schema: &Schema, resource: Resource<&str>) -> Audit {
    let highest = schema.highest_audit();
    match reach(resource) {
        _ if highest == Audit::None => Audit::None,
        Resource::Everything | Resource::AllKeyspaces => highest,
        Resource::Table { keyspace, table } => {
            schema.resolve(keyspace, table).map_or(Audit::None, |it| it.options.audit())
        }
        Resource::Keyspace(keyspace) | Resource::AllTables(keyspace) => {
            schema.tables_of(keyspace).map(|(_, table)| table.options.audit()).max().unwrap_or_default()
        }
        Resource::AllRoles | Resource::Role(_) => Audit::None,
    }
}

/// The members of a line, but for its number.
pub(crate) struct Line<'a> {
    pub time: Timestamp,
    pub node: &'a str,
    pub client: Client<'a>,
    pub access: Use,
    pub tables: &'a [Resource<&'a str>],
    pub statement: &'a str,
}

#[derive(Serialize)]
struct LineJson<'a> {
    time: &'a str,
    node: &'a str,
    role: Option<&'a str>,
    client: IpAddr,
    protocol: Protocol,
    access: &'static str,
    #[serde(serialize_with = "as_names")]
    tables: &'a [Resource<&'a str>],
    statement: &'a str,
}

impl Line<'_> {
    /// An object of JSON. Its texts are escaped, so no client can end a line or add a member.
    pub fn encode(&self) -> Vec<u8> {
        let Line { time, node, client, access, tables, statement } = *self;
        let json = LineJson {
            time: &time.to_rfc3339(),
            node,
            role: client.role.map(|role| role.name().as_str()),
            client: client.address.to_canonical(),
            protocol: client.protocol,
            access: access.word(),
            tables,
            statement: start_of(statement, limits::STATEMENT_CHARS_MAX),
        };
        let mut line = Vec::with_capacity(256 + json.statement.len());
        let written = serde_json::to_writer(&mut line, &json);
        assert!(written.is_ok(), "a Vec takes all texts");
        line
    }
}

fn as_names<S: Serializer>(tables: &[Resource<&str>], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(tables.iter().map(|resource| name_of(*resource)))
}

pub(crate) fn name_of(resource: Resource<&str>) -> String {
    let short = |name| start_of(name, limits::NAME_CHARS_MAX);
    match reach(resource) {
        Resource::Table { keyspace, table } => [short(keyspace), ".", short(table)].concat(),
        Resource::Keyspace(keyspace) | Resource::AllTables(keyspace) => [short(keyspace), ".*"].concat(),
        Resource::Everything | Resource::AllKeyspaces | Resource::AllRoles | Resource::Role(_) => "*".into(),
    }
}

pub(crate) fn start_of(text: &str, chars: usize) -> &str {
    if text.len() <= chars { text } else { text.char_indices().nth(chars).map_or(text, |(end, _)| &text[..end]) }
}
