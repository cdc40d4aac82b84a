//! Each route's use of users' data (`docs/reference/audit-lines.md`). The match lists every route, so a new one does not
//! compile until it has its line here.

use crate::{
    audit::without_key,
    caller::Caller,
    front::Front,
    problem::{self, Problem},
    request::Request,
    route::Route,
};
use actix_web::{
    HttpRequest,
    http::{
        Method,
        header::{IF_MATCH, IF_NONE_MATCH},
    },
};
use kula_access::{Access, AccessError, Principal, Resource};
use kula_access_log::{AccessLog, Applied, Attempt, Client, Protocol, Receipt, Recorded, Use};
use kula_operator::codes;
use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

pub(crate) enum DataUse<'a> {
    /// The route shows and changes no row. Those that show keys leave out the audited ones.
    Nothing,
    Of(Use, Resource<&'a str>),
    /// The body decides, or the response is a stream that may outlast a change of the audit. The handler records it.
    InHandler,
}

impl<'a> DataUse<'a> {
    pub fn of(route: &'a Route<'_>, method: &Method, is_conditional: bool) -> DataUse<'a> {
        let is_delete = *method == Method::DELETE;
        match route {
            Route::Key { table, .. } | Route::Typed { table, .. } if !method.is_safe() => {
                DataUse::Of(if is_conditional { Use::ReadWrite } else { Use::Write }, table.resource())
            }
            Route::Key { table, .. }
            | Route::Typed { table, .. }
            | Route::Scan { table }
            | Route::TypedScan { table }
            | Route::Replica { table, .. }
            | Route::History { table, .. }
            | Route::Tombstone { table, .. } => DataUse::Of(Use::Read, table.resource()),
            Route::Table { table } if is_delete => DataUse::Of(Use::Drop, table.resource()),
            Route::Keyspace { keyspace } if is_delete => DataUse::Of(Use::Drop, Resource::Keyspace(keyspace)),
            Route::Batch { .. }
            | Route::Changes { .. }
            | Route::FollowArchive
            | Route::Table { .. }
            | Route::Tables { .. }
            | Route::Roles
            | Route::Role { .. }
            | Route::Revoke { .. }
            | Route::CreateBackup
            | Route::RestoreBackup
            | Route::ResumeBackup
            | Route::RestoreTable
            | Route::Added { .. } => DataUse::InHandler,
            Route::Live
            | Route::Ready
            | Route::Serving
            | Route::CountsAsReplica
            | Route::Ring
            | Route::Time
            | Route::OpenApi
            | Route::Keyspaces
            | Route::Keyspace { .. }
            | Route::Grant { .. }
            | Route::Status
            | Route::ChangeLogs
            | Route::Actors
            | Route::Tap { .. }
            | Route::Restart { .. }
            | Route::LogLevels
            | Route::Rates
            | Route::Tasks
            | Route::Task { .. }
            | Route::Plan
            | Route::CommitPlan
            | Route::AbortPlan
            | Route::OkToStop
            | Route::Upgrade
            | Route::FinalizeUpgrade
            | Route::RecoverRing
            | Route::VerifyBackup
            | Route::BackupReport
            | Route::ArchiveScope
            | Route::Restorable
            | Route::Snapshots
            | Route::Snapshot { .. }
            | Route::Hints
            | Route::NotKept { .. }
            | Route::Config
            | Route::Events
            | Route::Metrics
            | Route::Dashboard
            | Route::DashboardFile(_)
            | Route::Samples
            | Route::ClusterSeries
            | Route::ClusterClients
            | Route::ClusterConfig
            | Route::ClusterAudit
            | Route::ClusterQueries
            | Route::CancelQuery
            | Route::DisconnectClients
            | Route::Diagnostics
            | Route::Usage => DataUse::Nothing,
        }
    }
}

/// The use that a refused request would have made, as far as its head tells.
fn attempted<'a>(front: &Front, route: &'a Route<'_>, request: &HttpRequest) -> Option<(Use, Resource<&'a str>)> {
    let (method, all) = (request.method(), Resource::AllKeyspaces);
    let is_conditional = [IF_MATCH, IF_NONE_MATCH].iter().any(|name| request.headers().contains_key(name));
    match (DataUse::of(route, method, is_conditional), route) {
        (DataUse::Of(access, tables), _) => Some((access, tables)),
        (DataUse::InHandler, Route::Batch { table }) => Some((Use::ReadWrite, table.resource())),
        (DataUse::InHandler, Route::Changes { table }) => Some((Use::Read, table.resource())),
        (DataUse::InHandler, Route::Table { table }) if !method.is_safe() => Some((Use::Schema, table.resource())),
        (DataUse::InHandler, Route::CreateBackup | Route::FollowArchive) => Some((Use::Read, all)),
        (DataUse::InHandler, Route::RestoreBackup) => Some((Use::Write, all)),
        (DataUse::InHandler, Route::ResumeBackup | Route::RestoreTable) => Some((Use::ReadWrite, all)),
        (DataUse::InHandler, Route::Added { actor }) if front.routes.names().any(|name| name == &**actor) => {
            front.routes.is_audited(actor).then_some((Use::Read, all))
        }
        (DataUse::InHandler | DataUse::Nothing, _) => None,
    }
}

impl Problem {
    /// Whether the problem is the right answer of a read that has worked.
    pub(crate) fn is_answer(&self) -> bool {
        self.code == &codes::NO_SUCH_KEY
    }

    pub(crate) fn audited_as(&self) -> Applied {
        if self.applied == problem::Applied::Unknown { Applied::Unknown } else { Applied::No }
    }

    /// Marks the line of a request that ended so. Returns whether it has none, and so was refused before it ran.
    pub fn mark(&self, receipt: &Receipt) -> bool {
        if self.is_answer() {
            receipt.succeeded();
            return false;
        }
        !receipt.failed(Some(self.code.code), self.audited_as()) && self.applied == problem::Applied::No
    }
}

/// Records a request that was refused before it had a line.
#[cold]
pub(crate) fn record_refusal(front: &Front, request: &HttpRequest, caller: Option<&Caller>, problem: &Problem) {
    // A role at its limit has logged in, and has no `Caller`. The name in a refused login is anybody's claim.
    let limited = problem.facts.get("role").filter(|_| caller.is_none() && problem.code == &codes::ROLE_LIMIT);
    let limited = limited.and_then(|name| front.access.as_ref()?.rights().get(name.as_str()?).cloned());
    let role = caller.map(|caller| &*caller.principal).or(limited.as_deref());
    if !front.access_log.watches(role) {
        return;
    }
    let (method, path) = (request.method(), request.uri().path());
    let Ok(route) = Route::of(method, path) else { return };
    let (access, tables) = attempted(front, &route, request).unzip();
    let address = request.peer_addr().map_or(Ipv4Addr::UNSPECIFIED.into(), |address| address.ip());
    let attempt =
        Attempt { access, tables: tables.as_slice(), statement: &[method.as_str(), " ", without_key(path)].concat() };
    front.access_log.record_refusal(
        Client { protocol: Protocol::Http, address, role },
        &attempt,
        Some(problem.code.code),
    );
}

impl<'a> Request<'a> {
    pub fn client(&self) -> Client<'a> {
        Client { protocol: Protocol::Http, address: self.address, role: self.caller.map(|caller| &*caller.principal) }
    }

    /// Records the request by its method and path, if it is audited, and returns whether it is. After an error it must not run.
    pub fn record(&self, front: &Front, access: Use, tables: &[Resource<&str>]) -> Result<bool, AccessError> {
        Ok(self.receipt.keep(front.access_log.record(self.client(), access, tables, || self.statement())?))
    }

    fn statement(&self) -> String {
        [self.method.as_str(), " ", without_key(self.path)].concat()
    }
}

/// The line of a response without an end. It is due at the start, or before the first part after an audit has begun.
pub(crate) struct StreamRecord {
    log: AccessLog,
    address: IpAddr,
    login: Option<(Access, Arc<Principal>)>,
    tables: Resource,
    /// None once the stream is recorded.
    statement: Option<String>,
}

impl StreamRecord {
    pub fn begin(front: &Front, request: &Request<'_>, tables: Resource<&str>) -> Result<StreamRecord, AccessError> {
        let mut record = StreamRecord {
            log: front.access_log.clone(),
            address: request.address,
            login: request.caller.map(|caller| (caller.access.clone(), caller.principal.clone())),
            tables: tables.owned(),
            statement: Some(request.statement()),
        };
        request.receipt.keep(record.make()?);
        Ok(record)
    }

    pub fn make_if_due(&mut self) -> Result<(), AccessError> {
        self.make().map(drop)
    }

    fn make(&mut self) -> Result<Option<Box<Recorded>>, AccessError> {
        let Some(statement) = &self.statement else { return Ok(None) };
        let role = self.login.as_ref().map(|(access, earlier)| access.resume(earlier)).transpose()?;
        let client = Client { protocol: Protocol::Http, address: self.address, role: role.as_deref() };
        let recorded = self.log.record(client, Use::Read, &[self.tables.borrowed()], || statement)?;
        if recorded.is_some() {
            self.statement = None;
        }
        Ok(recorded)
    }
}
