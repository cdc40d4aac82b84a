//! Routes for the archive's setting and its restorable time. They need a superuser, as those of backups do.

use actix_web::HttpResponse;
use kula_backup::ArchiveScope;
use kula_http::{
    command::{describe, read_order},
    front::Front,
    problem::Problem,
    request::Request,
};
use kula_types::Timestamp;
use serde::Deserialize;
use serde_json::json;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SetScope {
    scope: ArchiveScope,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Restorable {
    time: Timestamp,
    #[serde(default)]
    partial: bool,
}

pub(crate) async fn scope(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let mut has_changed = false;
    if !request.method.is_safe() {
        let SetScope { scope } = read_order(front, &mut request, "scope").await?;
        describe(&request, format!("ARCHIVE {}", json!(scope)));
        has_changed = front.backups.set_archive_scope(scope).await?;
    }
    let cluster = front.operator.catalog().ring.cluster;
    let (scope, source) = (front.backups.archive_scope(), front.backups.restored_from().await);
    Ok(HttpResponse::Ok()
        .json(json!({ "scope": scope, "changed": has_changed, "cluster_id": cluster, "restored_from": source })))
}

pub(crate) async fn restorable(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Restorable { time, partial } = read_order(front, &mut request, "time").await?;
    front.backups.note_restorable(time, partial);
    Ok(HttpResponse::Ok().json(json!({})))
}
