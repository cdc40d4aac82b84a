//! Responses without an end: Server-Sent Events (HTML Standard §9.2).
//!
//! A stream reads its source only when the HTTP library has room for more, and at most once in
//! `limits::STREAM_READ_EVERY`. So a slow client holds one read in memory, and a fast one cannot take a thread. The
//! permission is checked before every read.

use crate::{
    limits,
    problem::{Applied, Problem},
    request::Request,
    translate,
};
use actix_web::{
    HttpResponse,
    http::{Method, header::CACHE_CONTROL},
};
use bytes::Bytes;
use futures::{StreamExt, stream};
use kula_access::{Access, Permission, Principal, Resource};
use kula_types::Overload;
use std::{convert::Infallible, sync::Arc};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

/// A comment, which clients ignore.
const HEARTBEAT: Bytes = Bytes::from_static(b":\n\n");

/// The origin of a stream's events.
pub trait Source: 'static {
    /// The events since the last call in their wire form, which may be empty. None ends the stream.
    fn read(&mut self) -> Option<String>;
}

/// The open streams of one route.
pub struct Streams {
    /// Name of the bound in a problem, in place of a full mailbox.
    path: Arc<str>,
    streams_max: usize,
    free: Arc<Semaphore>,
    stopping: CancellationToken,
}

impl Streams {
    pub fn new(path: &str, streams_max: usize, stopping: CancellationToken) -> Self {
        Streams { path: path.into(), streams_max, free: Arc::new(Semaphore::new(streams_max)), stopping }
    }

    /// Streams `source` until it ends, the client leaves or loses MONITOR, or the server stops. 429 past the bound.
    pub fn respond(&self, request: &Request<'_>, source: impl Source) -> Result<HttpResponse, Problem> {
        let mut response = HttpResponse::Ok();
        response.content_type("text/event-stream").insert_header((CACHE_CONTROL, "no-store"));
        // Without this header nginx holds events back until its buffer is full.
        response.insert_header(("X-Accel-Buffering", "no"));
        if *request.method == Method::HEAD {
            return Ok(response.finish());
        }
        let permit = self.admit()?;
        let login = request.caller.map(|it| Login { access: it.access.clone(), principal: it.principal.clone() });
        let open = OpenStream { source, login, stopping: self.stopping.clone(), has_ended: false, _permit: permit };
        let chunks = stream::unfold(open, |mut open| async move { open.next_chunk().await.map(|chunk| (chunk, open)) });
        // Some browsers report a stream as open only after its first bytes.
        Ok(response.streaming(stream::iter([HEARTBEAT]).chain(chunks).map(Ok::<_, Infallible>)))
    }

    /// The place of one more stream. 429 past the bound.
    pub fn admit(&self) -> Result<OwnedSemaphorePermit, Problem> {
        self.free.clone().try_acquire_owned().map_err(|_| self.full())
    }

    /// Cancelled when the server stops.
    pub fn stopping(&self) -> CancellationToken {
        self.stopping.clone()
    }

    fn full(&self) -> Problem {
        let overload = Overload::count(&self.path, self.streams_max, self.streams_max);
        Problem {
            detail: format!("{} such streams are open, as many as a node serves", self.streams_max),
            hint: "close one of them, and repeat after a few seconds".into(),
            ..translate::overloaded(&overload, Applied::No)
        }
    }
}

struct Login {
    access: Access,
    principal: Arc<Principal>,
}

struct OpenStream<S> {
    source: S,
    /// The reader's login; None at a node without roles.
    login: Option<Login>,
    stopping: CancellationToken,
    has_ended: bool,
    _permit: OwnedSemaphorePermit,
}

impl<S: Source> OpenStream<S> {
    async fn next_chunk(&mut self) -> Option<Bytes> {
        let began = Instant::now();
        while !self.has_ended {
            // One more read follows a stop, so that the client gets the line which announces it.
            self.has_ended = self.stopping.run_until_cancelled(sleep(limits::STREAM_READ_EVERY)).await.is_none();
            if let Some(Login { access, principal }) = &self.login {
                access.resume(principal).ok()?.decide(Permission::Monitor, Resource::Everything).ok()?;
            }
            let events = self.source.read()?;
            if !events.is_empty() {
                return Some(events.into());
            }
            if began.elapsed() >= limits::STREAM_HEARTBEAT_EVERY {
                return Some(HEARTBEAT);
            }
        }
        None
    }
}
