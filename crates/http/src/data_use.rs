//! Each route's use of users' data (`docs/reference/audit-lines.md`). The match lists every route, so a new one does not
//! compile until it has its line here.

use crate::{audit::without_key, front::Front, head::Head, request::Request, route::Route};
use actix_web::http::Method;
use kula_access::{Access, AccessError, Principal, Resource};
use kula_access_log::{AccessLog, Client, Protocol, Use};
use std::{net::IpAddr, sync::Arc};

pub(crate) enum DataUse<'a> {
    /// The route shows and changes no row. Those that show keys leave out the audited ones.
    Nothing,
    Of(Use, Resource<&'a str>),
    /// The body decides, or the response is a stream that may outlast a change of the audit. The handler records it.
    InHandler,
}

impl<'a> DataUse<'a> {
    pub fn of(route: &'a Route<'_>, method: &Method, head: &Head<'_>) -> DataUse<'a> {
        let is_delete = *method == Method::DELETE;
        match route {
            Route::Key { table, .. } | Route::Typed { table, .. } if !method.is_safe() => {
                DataUse::Of(if head.preconditions.is_some() { Use::ReadWrite } else { Use::Write }, table.resource())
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
            | Route::ClusterQueries
            | Route::CancelQuery
            | Route::DisconnectClients
            | Route::Diagnostics
            | Route::Usage => DataUse::Nothing,
        }
    }
}

impl<'a> Request<'a> {
    pub fn client(&self) -> Client<'a> {
        Client { protocol: Protocol::Http, address: self.address, role: self.caller.map(|caller| &*caller.principal) }
    }

    /// Records the request by its method and path, if it is audited, and returns whether it is. After an error it must not run.
    pub fn record(&self, front: &Front, access: Use, tables: &[Resource<&str>]) -> Result<bool, AccessError> {
        front.access_log.record(self.client(), access, tables, || self.statement())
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
        record.make_if_due().map(|()| record)
    }

    pub fn make_if_due(&mut self) -> Result<(), AccessError> {
        let Some(statement) = &self.statement else { return Ok(()) };
        let role = self.login.as_ref().map(|(access, earlier)| access.resume(earlier)).transpose()?;
        let client = Client { protocol: Protocol::Http, address: self.address, role: role.as_deref() };
        if self.log.record(client, Use::Read, &[self.tables.borrowed()], || statement)? {
            self.statement = None;
        }
        Ok(())
    }
}
