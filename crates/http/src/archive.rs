//! The stream of the archive, which `kula backup follow` reads.
//!
//! The route needs a superuser, as those of backups do. The stream has every write, and the hashes of all passwords.

use crate::{
    changes::error_members,
    command::{BACKUP_ACTION, describe, read_order},
    data_use::StreamRecord,
    front::Front,
    problem::Problem,
    refusal::Refusal,
    request::Request,
};
use actix_web::{HttpResponse, http::header::CACHE_CONTROL};
use bytes::Bytes;
use futures::stream;
use kula_access::{Access, Principal, Resource};
use kula_backup::{ArchivePart, ArchiveSource, Frame};
use serde::Deserialize;
use std::{convert::Infallible, sync::Arc};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

/// The route by which a follower sets a metric every few seconds. The audit leaves it out.
pub const RESTORABLE: &str = "/v1/backups/restorable";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Follow {
    #[serde(default)]
    cursor: Option<String>,
    #[serde(default)]
    part: ArchivePart,
}

struct OpenSource {
    source: ArchiveSource,
    record: StreamRecord,
    /// The follower's login; None at a node without roles.
    login: Option<(Access, Arc<Principal>)>,
    stopping: CancellationToken,
    _permit: OwnedSemaphorePermit,
}

pub(crate) async fn follow(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Follow { cursor, part } = read_order(front, &mut request, "cursor and part, as in 2/4").await?;
    describe(&request, "FOLLOW THE ARCHIVE".into());
    let open = OpenSource {
        _permit: front.feed_streams.admit()?,
        record: StreamRecord::begin(front, &request, Resource::AllKeyspaces)?,
        source: front.backups.archive_source(front.feeds.clone(), cursor.as_deref(), part).await?,
        login: request.caller.map(|caller| (caller.access.clone(), caller.principal.clone())),
        stopping: front.feed_streams.stopping(),
    };
    let frames = stream::unfold(Some(open), |open| async move {
        let mut open = open?;
        Some(match open.next_frame().await {
            Ok(frame) => (Ok::<_, Infallible>(frame), Some(open)),
            Err(problem) => (Ok(Frame::of_problem(&error_members(&problem))), None),
        })
    });
    let mut response = HttpResponse::Ok();
    response.content_type("application/octet-stream").insert_header((CACHE_CONTROL, "no-store"));
    Ok(response.insert_header(("X-Accel-Buffering", "no")).streaming(frames))
}

impl OpenSource {
    async fn next_frame(&mut self) -> Result<Bytes, Problem> {
        let frame = self.stopping.run_until_cancelled(self.source.next()).await.ok_or(Refusal::Stopping)??;
        if let Some((access, principal)) = &self.login {
            access.resume_superuser(principal, BACKUP_ACTION)?;
        }
        self.record.make_if_due()?;
        Ok(frame)
    }
}
