//! The handlers of HTTP's routes for operators (`docs/reference/http.md`).
//!
//! `kula_http` has found the route, and has checked the client's login and the route's permission. An `async fn` is compiled
//! in the crate that awaits it, so this crate keeps the commands of `operator` and `backup` out of that optimised one (ADR 0025).

#![allow(clippy::result_large_err, reason = "a problem is made once, for an answer that is about to be written")]

mod actors;
mod admin;
mod archive;
mod audit;
mod backups;
mod diagnostics;
mod incidents;
mod log;
mod plots;
mod rates;
mod roles;
mod stopping;

use actix_web::{HttpResponse, http::Method};
use kula_http::{
    answer, data,
    front::{Front, PendingResponse},
    problem::Problem,
    refusal::Refusal,
    request::Request,
    route::Route,
};

/// The handler for `kula_http::NodeHandles::admin`.
pub fn serve<'a>(front: &'a Front, route: Route<'a>, request: Request<'a>) -> PendingResponse<'a> {
    Box::pin(dispatch(front, route, request))
}

async fn dispatch(front: &Front, route: Route<'_>, request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Request { method, query, head, .. } = request;
    match route {
        Route::ChangeLogs => Ok(answer::json(&front.feeds.status().await)),
        Route::Events => log::events(front, &request),
        Route::Samples => plots::samples(front, query),
        Route::Replica { table, key } => admin::replica(front, data::Keyed::parse(&table, key, query)?, head).await,
        Route::Tombstone { table, key } => admin::tombstone(front, data::Keyed::parse(&table, key, query)?, head).await,
        Route::Keyspaces if *method == Method::POST => admin::create_keyspace(front, request).await,
        Route::Tables { keyspace } => admin::create_table(front, &keyspace, request).await,
        Route::Keyspace { keyspace } => match *method {
            Method::PATCH => admin::alter_keyspace(front, &keyspace, request).await,
            Method::DELETE => admin::drop_keyspace(front, &keyspace, head).await,
            _ => admin::keyspace(front, &keyspace),
        },
        Route::Table { table } => match *method {
            Method::PATCH => admin::alter_table(front, &table, request).await,
            Method::DELETE => admin::drop_table(front, &table, head).await,
            _ => admin::table(front, &table).await,
        },
        Route::Keyspaces => Ok(answer::json(&front.operator.keyspaces())),
        Route::Status => Ok(answer::json(&front.operator.status_for(admin::may_read(front, &request)).await)),
        Route::Ring => admin::ring(front, query),
        Route::Hints => Ok(answer::json(&front.operator.hints())),
        Route::NotKept { target } => admin::healed(front, &target, head).await,
        Route::Actors => Ok(answer::json(&front.operator.actors())),
        Route::Tap { actor } => actors::tap(front, &actor, &request),
        Route::Restart { actor } => actors::restart(front, &actor, head).await,
        Route::LogLevels if *method == Method::POST => log::set_level(front, request).await,
        Route::LogLevels => Ok(log::levels(front)),
        Route::Rates if *method == Method::POST => rates::set(front, request).await,
        Route::Rates => Ok(rates::show(front)),
        Route::Tasks if *method == Method::POST => admin::start_task(front, request).await,
        Route::Tasks => Ok(answer::json(&front.operator.task_listing().await)),
        Route::Task { task, steer } => admin::steer_task(front, &task, steer).await,
        Route::OkToStop => stopping::ok_to_stop(front, query).await,
        Route::CountsAsReplica => stopping::counts_as_replica(front).await,
        Route::Upgrade => Ok(answer::json(&front.operator.upgrade_plan())),
        Route::FinalizeUpgrade => admin::finalize_upgrade(front, request.head).await,
        Route::Plan if *method == Method::POST => admin::plan_change(front, request).await,
        Route::Plan => Ok(answer::json(&front.operator.plan().await)),
        Route::CommitPlan => admin::commit_plan(front, request).await,
        Route::AbortPlan => admin::abort_plan(front, request.head).await,
        Route::RecoverRing => admin::recover_ring(front, request).await,
        Route::CreateBackup => backups::create(front, request).await,
        Route::RestoreBackup => backups::restore(front, request).await,
        Route::ResumeBackup => backups::resume(front, request).await,
        Route::VerifyBackup => backups::verify(front, request).await,
        Route::RestoreTable => backups::restore_table(front, request).await,
        Route::BackupReport => backups::report(front, request).await,
        Route::ArchiveScope => archive::scope(front, request).await,
        Route::Restorable => archive::restorable(front, request).await,
        Route::Snapshots => Ok(answer::json(&front.operator.snapshots().await)),
        Route::Snapshot { snapshot } => admin::remove_snapshot(front, &snapshot).await,
        Route::Roles if *method == Method::POST => roles::create(front, request).await,
        Route::Roles => roles::list(&request),
        Route::Role { role } => match *method {
            Method::PATCH => roles::alter(front, &role, request).await,
            Method::DELETE => roles::drop(front, &role, request).await,
            _ => roles::show(&role, &request),
        },
        Route::Grant { role } => roles::grant(front, &role, request).await,
        Route::Revoke { role } => roles::revoke(front, &role, request).await,
        Route::Config => Ok(answer::json(&front.operator.settings_in_force())),
        Route::Time => admin::time(front),
        Route::Metrics => Ok(admin::metrics(front).await),
        Route::ClusterSeries => plots::series(front, query).await,
        Route::ClusterClients => Ok(answer::json(&front.operator.cluster_clients().await)),
        Route::ClusterConfig if *method == Method::POST => incidents::change_settings(front, request).await,
        Route::ClusterConfig => Ok(answer::json(&*front.operator.cluster_settings().await)),
        Route::ClusterAudit => audit::page(front, &request).await,
        Route::ClusterQueries => Ok(answer::json(&front.operator.cluster_queries().await)),
        Route::CancelQuery => incidents::cancel(front, request).await,
        Route::DisconnectClients => incidents::disconnect(front, request).await,
        Route::Diagnostics => diagnostics::show(front, query).await,
        Route::Usage => admin::usage(front, &request).await,
        Route::OpenApi => Ok(admin::openapi()),
        Route::Added { actor } => admin::added(front, &actor, request).await,
        // `kula_http` serves these routes itself.
        Route::Key { .. }
        | Route::Typed { .. }
        | Route::TypedScan { .. }
        | Route::History { .. }
        | Route::Batch { .. }
        | Route::Scan { .. }
        | Route::Changes { .. }
        | Route::FollowArchive
        | Route::Dashboard
        | Route::DashboardFile(_)
        | Route::Live
        | Route::Ready
        | Route::Serving => Err(Refusal::NoSuchRoute.into()),
    }
}
