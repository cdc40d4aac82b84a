//! The permission that each route needs (`docs/reference/permissions.md`). The match lists every route, so a new one does not compile
//! until it has its line here.

use crate::{
    command::BACKUP_ACTION,
    route::{Route, TableName},
};
use actix_web::http::Method;
use kula_access::{Permission, Resource};

/// The condition for a request, at a node with roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need<'a> {
    /// Probes of load balancers, which have no role.
    Nothing,
    /// Any role. Clients need the ring, the schema and the time to send their requests, as Cassandra's drivers do.
    Login,
    Permission(Permission, Resource<&'a str>),
    /// A superuser, for the action that a refusal names. No permission helps, so no refusal advises a grant.
    Superuser(&'static str),
    /// The body or the roles decide, so the handler checks. The usual permission is here for the text of a 401.
    InHandler(Permission, Resource<&'a str>),
}

impl<'a> Need<'a> {
    pub fn of(route: &'a Route<'_>, method: &Method) -> Need<'a> {
        use Permission::{Alter, Authorize, Create, Describe, Drop, Modify, Monitor, Operate, Select};
        let reads = method.is_safe();
        let change = if *method == Method::DELETE { Drop } else { Alter };
        match route {
            Route::Live | Route::Ready | Route::Serving | Route::CountsAsReplica => Need::Nothing,
            Route::Ring | Route::Time | Route::OpenApi => Need::Login,
            Route::Key { table, .. } | Route::Typed { table, .. } => {
                Need::Permission(if reads { Select } else { Modify }, table.resource())
            }
            Route::Scan { table }
            | Route::TypedScan { table }
            | Route::Changes { table }
            | Route::Replica { table, .. }
            | Route::History { table, .. }
            | Route::Tombstone { table, .. } => Need::Permission(Select, table.resource()),
            Route::Batch { table } => Need::InHandler(Modify, table.resource()),
            Route::Keyspaces | Route::Keyspace { .. } | Route::Table { .. } if reads => Need::Login,
            Route::Keyspaces => Need::Permission(Create, Resource::AllKeyspaces),
            Route::Keyspace { keyspace } => Need::Permission(change, Resource::Keyspace(keyspace)),
            Route::Tables { keyspace } => Need::Permission(Create, Resource::Keyspace(keyspace)),
            Route::Table { table } => Need::Permission(change, table.resource()),
            Route::Roles => Need::Permission(if reads { Describe } else { Create }, Resource::AllRoles),
            Route::Role { role } => Need::InHandler(if reads { Describe } else { change }, Resource::Role(role)),
            Route::ClusterConfig if !reads => Need::Superuser("change settings"),
            Route::CreateBackup
            | Route::RestoreBackup
            | Route::ResumeBackup
            | Route::VerifyBackup
            | Route::RestoreTable
            | Route::BackupReport
            | Route::ArchiveScope
            | Route::FollowArchive
            | Route::Restorable => Need::Superuser(BACKUP_ACTION),
            Route::Grant { .. } | Route::Revoke { .. } => Need::InHandler(Authorize, Resource::Everything),
            Route::Status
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
            | Route::Usage
            | Route::Added { .. } => Need::Permission(if reads { Monitor } else { Operate }, Resource::Everything),
        }
    }
}

impl TableName<'_> {
    pub fn resource(&self) -> Resource<&str> {
        Resource::Table { keyspace: &self.keyspace, table: &self.name }
    }
}
