//! Turns a method and a raw path into a route, and a raw path segment into the bytes of a key.
//!
//! The path is split before it is decoded, because keys are arbitrary bytes and `%2F` in a key is no separator.
//! Everything after the table is the key, slashes included.

use crate::refusal::Refusal;
use actix_web::http::Method;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use kula_operator::Steer;
use kula_types::{PartitionKey, limits::HTTP_KEY_BYTES_MAX};
use std::borrow::Cow;

/// A table as a path names it. It may not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableName<'a> {
    pub keyspace: Cow<'a, str>,
    pub name: Cow<'a, str>,
}

/// The meaning of a path. Names are decoded; keys are not, because their encoding is in the query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route<'a> {
    Key {
        table: TableName<'a>,
        key: &'a str,
    },
    Scan {
        table: TableName<'a>,
    },
    Batch {
        table: TableName<'a>,
    },
    /// A counter, set, flag, map or cart.
    Typed {
        table: TableName<'a>,
        key: &'a str,
    },
    TypedScan {
        table: TableName<'a>,
    },
    Replica {
        table: TableName<'a>,
        key: &'a str,
    },
    History {
        table: TableName<'a>,
        key: &'a str,
    },
    Tombstone {
        table: TableName<'a>,
        key: &'a str,
    },
    /// The change feed of a table.
    Changes {
        table: TableName<'a>,
    },
    /// The nodes' change logs.
    ChangeLogs,
    Status,
    Ring,
    Actors,
    Tap {
        actor: Cow<'a, str>,
    },
    Restart {
        actor: Cow<'a, str>,
    },
    LogLevels,
    Rates,
    Tasks,
    /// A command about one task.
    Task {
        task: Cow<'a, str>,
        steer: Steer,
    },
    OkToStop,
    Upgrade,
    FinalizeUpgrade,
    /// Planned changes of members.
    Plan,
    CommitPlan,
    AbortPlan,
    RecoverRing,
    CreateBackup,
    RestoreBackup,
    ResumeBackup,
    VerifyBackup,
    RestoreTable,
    BackupReport,
    ArchiveScope,
    FollowArchive,
    Restorable,
    Snapshots,
    /// One snapshot, on all nodes.
    Snapshot {
        snapshot: Cow<'a, str>,
    },
    Hints,
    /// Hints that could not be kept for a node.
    NotKept {
        target: Cow<'a, str>,
    },
    Keyspaces,
    Keyspace {
        keyspace: Cow<'a, str>,
    },
    Tables {
        keyspace: Cow<'a, str>,
    },
    Table {
        table: TableName<'a>,
    },
    Roles,
    Role {
        role: Cow<'a, str>,
    },
    Grant {
        role: Cow<'a, str>,
    },
    Revoke {
        role: Cow<'a, str>,
    },
    Config,
    Time,
    Events,
    Live,
    Ready,
    Serving,
    CountsAsReplica,
    Metrics,
    OpenApi,
    Dashboard,
    DashboardFile(&'a str),
    Samples,
    /// The figures of all members over a range of time.
    ClusterSeries,
    ClusterClients,
    /// The settings of all members, and their changes.
    ClusterConfig,
    /// A page of any member's audit of data access.
    ClusterAudit,
    /// The running CQL statements of all members.
    ClusterQueries,
    CancelQuery,
    DisconnectClients,
    /// One node's part of a bundle, from any node.
    Diagnostics,
    /// The recent use of tables, keys and statements.
    Usage,
    /// The route of an added actor, if the node has one of this name.
    Added {
        actor: Cow<'a, str>,
    },
}

impl Route<'_> {
    /// The methods of a route, as its `Allow` header lists them.
    pub const fn allow(&self) -> &'static str {
        match self {
            Route::Key { .. } => "GET, HEAD, PUT, DELETE",
            Route::Typed { .. } => "GET, HEAD, POST, PUT, DELETE",
            Route::Batch { .. }
            | Route::Tables { .. }
            | Route::Restart { .. }
            | Route::Task { .. }
            | Route::FinalizeUpgrade
            | Route::CommitPlan
            | Route::AbortPlan
            | Route::CreateBackup
            | Route::RestoreBackup
            | Route::ResumeBackup
            | Route::VerifyBackup
            | Route::RestoreTable
            | Route::BackupReport
            | Route::FollowArchive
            | Route::Restorable
            | Route::Grant { .. }
            | Route::Revoke { .. }
            | Route::CancelQuery
            | Route::DisconnectClients
            | Route::RecoverRing => "POST",
            Route::ArchiveScope
            | Route::LogLevels
            | Route::Rates
            | Route::Keyspaces
            | Route::Roles
            | Route::Tasks
            | Route::ClusterConfig
            | Route::Plan => "GET, HEAD, POST",
            Route::NotKept { .. } | Route::Snapshot { .. } => "DELETE",
            Route::Keyspace { .. } | Route::Table { .. } | Route::Role { .. } => "GET, HEAD, PATCH, DELETE",
            Route::Scan { .. }
            | Route::TypedScan { .. }
            | Route::Replica { .. }
            | Route::History { .. }
            | Route::Tombstone { .. }
            | Route::Changes { .. }
            | Route::ChangeLogs
            | Route::Status
            | Route::Ring
            | Route::Actors
            | Route::Tap { .. }
            | Route::Snapshots
            | Route::OkToStop
            | Route::Upgrade
            | Route::Hints
            | Route::Config
            | Route::Time
            | Route::Events
            | Route::Live
            | Route::Ready
            | Route::Serving
            | Route::CountsAsReplica
            | Route::Metrics
            | Route::OpenApi
            | Route::Dashboard
            | Route::DashboardFile(_)
            | Route::Samples
            | Route::ClusterSeries
            | Route::ClusterClients
            | Route::ClusterAudit
            | Route::ClusterQueries
            | Route::Diagnostics
            | Route::Usage
            | Route::Added { .. } => "GET, HEAD",
        }
    }

    /// Whether an operator needs the route while clients hold all connections.
    pub const fn is_for_incidents(&self) -> bool {
        matches!(
            self,
            Route::Status
                | Route::ClusterConfig
                | Route::ClusterQueries
                | Route::CancelQuery
                | Route::DisconnectClients
        )
    }

    /// The route of `path`, if it takes `method`.
    pub fn of<'a>(method: &Method, path: &'a str) -> Result<Route<'a>, Refusal> {
        let route = path_of(path).ok_or(Refusal::NoSuchRoute)?;
        let allow = route.allow();
        // Only the node knows whether it has this actor, and which methods the actor accepts.
        let may_be_none = matches!(route, Route::Added { .. });
        if may_be_none || allow.split(", ").any(|known| known == method.as_str()) {
            Ok(route)
        } else {
            Err(Refusal::MethodNotAllowed { allow })
        }
    }
}

fn path_of(path: &str) -> Option<Route<'_>> {
    if let Some(rest) = path.strip_prefix("/kv/") {
        return data_path(rest);
    }
    if let Some(rest) = path.strip_prefix("/crdt/") {
        return Some(match data_path(rest)? {
            Route::Key { table, key } => Route::Typed { table, key },
            Route::Scan { table } => Route::TypedScan { table },
            _ => return None,
        });
    }
    if let Some(rest) = path.strip_prefix("/changes/") {
        let (keyspace, table) = rest.split_once('/').filter(|(_, table)| !table.is_empty() && !table.contains('/'))?;
        return Some(Route::Changes { table: TableName { keyspace: name(keyspace), name: name(table) } });
    }
    if let Some(file) = path.strip_prefix("/page/") {
        return Some(Route::DashboardFile(file));
    }
    if let Some(rest) = path.strip_prefix("/v1/replica/") {
        let (table, key) = table_and_key(rest)?;
        return Some(Route::Replica { table, key });
    }
    if let Some(rest) = path.strip_prefix("/v1/history/") {
        let (table, key) = table_and_key(rest)?;
        return Some(Route::History { table, key });
    }
    if let Some(rest) = path.strip_prefix("/v1/tombstone/") {
        let (table, key) = table_and_key(rest)?;
        return Some(Route::Tombstone { table, key });
    }
    if let Some(rest) = path.strip_prefix("/v1/actors/") {
        return match rest.rsplit_once('/')? {
            (actor, "tap") => Some(Route::Tap { actor: name(actor) }),
            (actor, "restart") => Some(Route::Restart { actor: name(actor) }),
            _ => None,
        };
    }
    if let Some(rest) = path.strip_prefix("/v1/hints/") {
        let target = rest.strip_suffix("/not_kept").filter(|target| !target.is_empty() && !target.contains('/'))?;
        return Some(Route::NotKept { target: name(target) });
    }
    if let Some(rest) = path.strip_prefix("/v1/tasks/") {
        let (task, steer) = rest.split_once('/').filter(|(task, _)| !task.is_empty())?;
        let steer = match steer {
            "pause" => Steer::Pause,
            "resume" => Steer::Resume,
            "cancel" => Steer::Cancel,
            _ => return None,
        };
        return Some(Route::Task { task: name(task), steer });
    }
    if let Some(snapshot) = path.strip_prefix("/v1/snapshots/") {
        let is_one = !snapshot.is_empty() && !snapshot.contains('/');
        return is_one.then(|| Route::Snapshot { snapshot: name(snapshot) });
    }
    if let Some(rest) = path.strip_prefix("/v1/roles/") {
        return role_path(rest);
    }
    if let Some(rest) = path.strip_prefix("/v1/keyspaces/") {
        let mut parts = rest.split('/');
        let keyspace = parts.next().filter(|keyspace| !keyspace.is_empty()).map(name)?;
        return match (parts.next(), parts.next(), parts.next()) {
            (None, ..) => Some(Route::Keyspace { keyspace }),
            (Some("tables"), None, _) => Some(Route::Tables { keyspace }),
            (Some("tables"), Some(table), None) if !table.is_empty() => {
                Some(Route::Table { table: TableName { keyspace, name: name(table) } })
            }
            _ => None,
        };
    }
    Some(match path {
        "/changes" => Route::ChangeLogs,
        "/v1/status" => Route::Status,
        "/v1/ring" => Route::Ring,
        "/v1/actors" => Route::Actors,
        "/v1/log/levels" => Route::LogLevels,
        "/v1/rates" => Route::Rates,
        "/v1/tasks" => Route::Tasks,
        "/v1/ok-to-stop" => Route::OkToStop,
        "/v1/upgrade" => Route::Upgrade,
        "/v1/upgrade/finalize" => Route::FinalizeUpgrade,
        "/v1/plan" => Route::Plan,
        "/v1/plan/commit" => Route::CommitPlan,
        "/v1/plan/abort" => Route::AbortPlan,
        "/v1/plan/recover" => Route::RecoverRing,
        "/v1/backups/create" => Route::CreateBackup,
        "/v1/backups/restore" => Route::RestoreBackup,
        "/v1/backups/resume" => Route::ResumeBackup,
        "/v1/backups/verify" => Route::VerifyBackup,
        "/v1/backups/restore-table" => Route::RestoreTable,
        "/v1/backups/report" => Route::BackupReport,
        "/v1/backups/archive" => Route::ArchiveScope,
        "/v1/backups/follow" => Route::FollowArchive,
        crate::archive::RESTORABLE => Route::Restorable,
        "/v1/snapshots" => Route::Snapshots,
        "/v1/hints" => Route::Hints,
        "/v1/keyspaces" => Route::Keyspaces,
        "/v1/roles" => Route::Roles,
        "/v1/config" => Route::Config,
        "/v1/time" => Route::Time,
        "/v1/events" => Route::Events,
        "/healthz/live" => Route::Live,
        "/healthz/ready" => Route::Ready,
        "/healthz/serving" => Route::Serving,
        "/healthz/replica" => Route::CountsAsReplica,
        "/metrics" => Route::Metrics,
        "/openapi.json" => Route::OpenApi,
        "/" => Route::Dashboard,
        "/v1/samples" => Route::Samples,
        "/v1/cluster/series" => Route::ClusterSeries,
        "/v1/cluster/clients" => Route::ClusterClients,
        "/v1/cluster/clients/disconnect" => Route::DisconnectClients,
        "/v1/cluster/audit" => Route::ClusterAudit,
        "/v1/cluster/config" => Route::ClusterConfig,
        "/v1/cluster/queries" => Route::ClusterQueries,
        "/v1/cluster/queries/cancel" => Route::CancelQuery,
        "/v1/diagnostics" => Route::Diagnostics,
        "/v1/usage" => Route::Usage,
        _ => {
            let actor = path.strip_prefix("/v1/").filter(|actor| !actor.is_empty() && !actor.contains('/'))?;
            Route::Added { actor: name(actor) }
        }
    })
}

fn role_path(rest: &str) -> Option<Route<'_>> {
    match rest.split_once('/') {
        None if !rest.is_empty() => Some(Route::Role { role: name(rest) }),
        Some((role, "grant")) => Some(Route::Grant { role: name(role) }),
        Some((role, "revoke")) => Some(Route::Revoke { role: name(role) }),
        _ => None,
    }
}

/// `keyspace/table/key`; slashes after the table belong to the key.
fn table_and_key(rest: &str) -> Option<(TableName<'_>, &str)> {
    let (keyspace, rest) = rest.split_once('/')?;
    let (table, key) = rest.split_once('/')?;
    Some((TableName { keyspace: name(keyspace), name: name(table) }, key))
}

fn data_path(rest: &str) -> Option<Route<'_>> {
    let (keyspace, rest) = rest.split_once('/')?;
    let keyspace = name(keyspace);
    if let Some((table, key)) = rest.split_once('/') {
        return Some(Route::Key { table: TableName { keyspace, name: name(table) }, key });
    }
    let table = name(rest);
    Some(match table.strip_suffix(":batch") {
        Some(table) => Route::Batch { table: TableName { keyspace, name: table.to_string().into() } },
        None => Route::Scan { table: TableName { keyspace, name: table } },
    })
}

/// The name of a keyspace or table. A text that cannot be decoded stays as it is, because no keyspace has that name.
fn name(segment: &str) -> Cow<'_, str> {
    if !segment.contains('%') {
        return Cow::Borrowed(segment);
    }
    percent_encoding::percent_decode_str(segment).decode_utf8().unwrap_or(Cow::Borrowed(segment))
}

/// The encoding of the key in the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum KeyEncoding {
    #[default]
    Percent,
    Base64Url,
}

/// The options in the query of a key's route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct KeyQuery {
    pub encoding: KeyEncoding,
    pub resolve_lww: bool,
}

impl KeyQuery {
    pub fn parse(query: &str) -> Result<Self, Refusal> {
        let mut parsed = KeyQuery::default();
        for Parameter { name, value } in parameters(query) {
            if !parsed.take(&name, &value)? {
                return Err(parameter(&name, "a key's routes know key-encoding and resolve"));
            }
        }
        Ok(parsed)
    }

    /// Reads one parameter. False if it is not one of these options.
    pub fn take(&mut self, name: &str, value: &Written<'_>) -> Result<bool, Refusal> {
        match (name, value.text().as_ref()) {
            ("key-encoding", "base64url") => self.encoding = KeyEncoding::Base64Url,
            ("key-encoding", "percent") => self.encoding = KeyEncoding::Percent,
            ("key-encoding", _) => return Err(parameter("key-encoding", "it is base64url or percent")),
            ("resolve", "lww") => self.resolve_lww = true,
            ("resolve", _) => return Err(parameter("resolve", "it is lww")),
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// One pair of a query.
pub struct Parameter<'a> {
    pub name: Cow<'a, str>,
    pub value: Written<'a>,
}

/// A name or a value as written in a query. A query is a form (URL Standard, `application/x-www-form-urlencoded`), so
/// `+` is a space, unlike in a path.
#[derive(Clone, Copy)]
pub struct Written<'a>(&'a str);

pub fn parameters(query: &str) -> impl Iterator<Item = Parameter<'_>> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Parameter { name: Written(name).text(), value: Written(value) }
    })
}

impl<'a> Written<'a> {
    /// The text. One that cannot be decoded stays as it is, because no parameter has such a value.
    pub fn text(self) -> Cow<'a, str> {
        if !self.0.contains(['+', '%']) {
            return Cow::Borrowed(self.0);
        }
        let decoded = self.bytes().ok().and_then(|bytes| String::from_utf8(bytes.into()).ok());
        decoded.map_or(Cow::Borrowed(self.0), Cow::Owned)
    }

    pub fn key(self, encoding: KeyEncoding) -> Result<PartitionKey, Refusal> {
        bounded(match encoding {
            KeyEncoding::Percent => self.bytes()?,
            KeyEncoding::Base64Url => base64url(&self.text())?,
        })
    }

    fn bytes(self) -> Result<Bytes, Refusal> {
        percent_decoded(self.0.replace('+', " ").as_bytes())
    }
}

pub fn parameter(name: &str, accepts: &'static str) -> Refusal {
    Refusal::Parameter { name: name.chars().take(64).collect(), accepts }
}

/// The bytes of a key from its form in the path.
pub fn key(raw: &str, encoding: KeyEncoding) -> Result<PartitionKey, Refusal> {
    bounded(match encoding {
        KeyEncoding::Percent if !raw.contains('%') => Bytes::copy_from_slice(raw.as_bytes()),
        KeyEncoding::Percent => percent_decoded(raw.as_bytes())?,
        KeyEncoding::Base64Url => base64url(raw)?,
    })
}

/// A key from bytes, if its length is valid.
pub fn bounded(bytes: Bytes) -> Result<PartitionKey, Refusal> {
    match bytes.len() {
        0 => Err(Refusal::KeyEmpty),
        1..=HTTP_KEY_BYTES_MAX => Ok(PartitionKey(bytes)),
        bytes => Err(Refusal::KeyTooLong { bytes, max: HTTP_KEY_BYTES_MAX }),
    }
}

/// The bytes of a text in base64url, whose length the caller has checked.
pub fn base64url(text: &str) -> Result<Bytes, Refusal> {
    URL_SAFE_NO_PAD.decode(text).map(Bytes::from).map_err(|_| Refusal::KeyBase64)
}

/// Decodes percent escapes. Unlike the library's decoder it refuses an invalid escape, which must not become another
/// key.
fn percent_decoded(raw: &[u8]) -> Result<Bytes, Refusal> {
    let mut decoded = Vec::with_capacity(raw.len());
    let mut at = 0;
    while let Some(&byte) = raw.get(at) {
        if byte == b'%' {
            let digits = (raw.get(at + 1).copied().and_then(hex), raw.get(at + 2).copied().and_then(hex));
            let (Some(high), Some(low)) = digits else { return Err(Refusal::KeyEscape { at }) };
            decoded.push(high << 4 | low);
            at += 3;
        } else {
            decoded.push(byte);
            at += 1;
        }
    }
    Ok(Bytes::from(decoded))
}

const fn hex(digit: u8) -> Option<u8> {
    match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        b'A'..=b'F' => Some(digit - b'A' + 10),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(method: Method, path: &str) -> String {
        match Route::of(&method, path) {
            Ok(route) => format!("{route:?}"),
            Err(refusal) => format!("refused: {refusal}"),
        }
    }

    #[test]
    fn a_path_is_read_raw_and_after_the_table_all_is_key() {
        insta::assert_snapshot!(
            [
                (Method::GET, "/kv/kv/default/cart:42"),
                (Method::PUT, "/kv/kv/default/a%2Fb/c//"),
                (Method::GET, "/kv/kv/default/"),
                (Method::POST, "/kv/kv/default/x"),
                (Method::GET, "/kv/kv/default"),
                (Method::POST, "/kv/kv/default:batch"),
                (Method::POST, "/kv/kv/default%3Abatch"),
                (Method::GET, "/kv/kv/default:batch"),
                (Method::GET, "/kv/kv"),
                (Method::GET, "/v1/status"),
                (Method::DELETE, "/v1/status"),
                (Method::GET, "/v1/replica/kv/default/a/b"),
                (Method::GET, "/v1/history/kv/default/a/b"),
                (Method::POST, "/v1/keyspaces/shop/tables"),
                (Method::POST, "/v1/keyspaces/shop/tables/x"),
                (Method::DELETE, "/v1/keyspaces/shop/tables/x"),
                (Method::GET, "/v1/keyspaces/shop/tables/x/y"),
                (Method::PATCH, "/v1/keyspaces/shop"),
                (Method::GET, "/v1/keyspaces/shop/"),
                (Method::POST, "/v1/tasks/9f31c2d4/pause"),
                (Method::GET, "/v1/tasks/9f31c2d4/pause"),
                (Method::POST, "/v1/tasks/9f31c2d4"),
                (Method::POST, "/v1/tasks/9f31c2d4/stop"),
                (Method::GET, "/v1/snapshots"),
                (Method::DELETE, "/v1/snapshots/9f31c2d4"),
                (Method::DELETE, "/v1/snapshots/9f31c2d4/x"),
                (Method::GET, "/healthz/ready"),
                (Method::GET, "/healthz/ready/"),
                (Method::OPTIONS, "*"),
                (Method::CONNECT, ""),
                (Method::GET, "/"),
            ]
            .map(|(method, path)| format!("{method} {path}\n    {}", route(method.clone(), path)))
            .join("\n")
        );
    }

    #[test]
    fn a_key_is_any_bytes_and_a_broken_escape_is_refused() {
        let percent = |raw: &str| key(raw, KeyEncoding::Percent).map(|key| key.0.to_vec());
        assert_eq!(percent("a+b%2Fc%00%ff"), Ok(b"a+b/c\0\xff".to_vec()));
        assert_eq!(percent("/"), Ok(b"/".to_vec()));
        assert_eq!(percent("%"), Err(Refusal::KeyEscape { at: 0 }));
        assert_eq!(percent("ab%2"), Err(Refusal::KeyEscape { at: 2 }));
        assert_eq!(percent("%zz"), Err(Refusal::KeyEscape { at: 0 }));
        assert_eq!(percent(""), Err(Refusal::KeyEmpty));
        assert_eq!(percent(&"%41".repeat(4096)), Ok(vec![b'A'; 4096]));
        assert_eq!(percent(&"a".repeat(4097)), Err(Refusal::KeyTooLong { bytes: 4097, max: 4096 }));
        let base64 = |raw: &str| key(raw, KeyEncoding::Base64Url).map(|key| key.0.to_vec());
        assert_eq!(base64("AAEC_w"), Ok(vec![0, 1, 2, 255]));
        assert_eq!(base64("AAEC/w"), Err(Refusal::KeyBase64));
        assert_eq!(base64("AAEC_w=="), Err(Refusal::KeyBase64));
    }

    #[test]
    fn a_query_knows_two_parameters() {
        let both = KeyQuery { encoding: KeyEncoding::Base64Url, resolve_lww: true };
        assert_eq!(KeyQuery::parse("resolve=lww&key-encoding=base64url"), Ok(both));
        assert_eq!(KeyQuery::parse(""), Ok(KeyQuery::default()));
        assert_eq!(KeyQuery::parse("key%2Dencoding=base64%75rl&resolve=%6Cww"), Ok(both));
        for bad in ["resolve=newest", "key-encoding=hex", "limit=1", "resolve", "=", "resolve=lww&x"] {
            assert!(KeyQuery::parse(bad).is_err(), "{bad}");
        }
    }
}
