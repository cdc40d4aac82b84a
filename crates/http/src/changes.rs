//! The change feed as a response without an end: one JSON object per line (`docs/develop/changes.md`).
//!
//! The feed works only when the HTTP library has room for more. The permission is checked before each part is sent.

use crate::{
    data_use::StreamRecord,
    front::Front,
    patience::SlowReader,
    problem::Problem,
    refusal::Refusal,
    request::Request,
    route::{Parameter, TableName, parameter, parameters},
};
use actix_web::{
    HttpResponse,
    http::{Method, header::CACHE_CONTROL},
};
use bytes::Bytes;
use futures::stream;
use kula_access::{Access, Permission, Principal, Resource};
use kula_feed::{Feed, FeedError, FeedOptions, Form};
use kula_types::Token;
use serde_json::json;
use std::{convert::Infallible, sync::Arc};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

/// The last line of a feed, which tells its end from a broken connection.
const END: &[u8] = b"{\"op\":\"end\"}\n";

struct OpenFeed {
    feed: Feed,
    consumer: Arc<Consumer>,
    record: StreamRecord,
    stopping: CancellationToken,
    _permit: OwnedSemaphorePermit,
}

struct Consumer {
    keyspace: String,
    table: String,
    /// The reader's login; None at a node without roles.
    login: Option<(Access, Arc<Principal>)>,
}

fn options(query: &str) -> Result<FeedOptions, Refusal> {
    let mut options = FeedOptions::default();
    for Parameter { name, value } in parameters(query) {
        let value = value.text();
        let flag = || value.parse().map_err(|_| parameter(&name, "it is true or false"));
        let token = || value.parse().map(Token).map_err(|_| parameter(&name, "it is a signed number of 64 bits"));
        match (name.as_ref(), value.as_ref()) {
            // An empty cursor is refused like any damaged one, because a consumer that has lost its cursor must notice.
            ("cursor", cursor) => options.cursor = Some(cursor.into()),
            ("snapshot", _) => options.has_snapshot = flag()?,
            ("form", "rows") => options.form = Form::Rows,
            ("form", "writes") => options.form = Form::Writes,
            ("form", _) => return Err(parameter("form", "it is rows or writes")),
            ("first-token", _) => options.first_token = token()?,
            ("last-token", _) => options.last_token = token()?,
            ("local", _) => options.is_local = flag()?,
            ("once", _) => options.is_once = flag()?,
            ("skip-unreadable", _) => options.skips_unreadable = flag()?,
            (other, _) => {
                return Err(parameter(
                    other,
                    "a feed knows cursor, snapshot, form, first-token, last-token, local, once and skip-unreadable",
                ));
            }
        }
    }
    Ok(options)
}

pub(crate) async fn follow(
    front: &Front,
    table: &TableName<'_>,
    request: &Request<'_>,
) -> Result<HttpResponse, Problem> {
    front.open()?;
    let options = options(request.query)?;
    let permit = front.feed_streams.admit()?;
    let record = StreamRecord::begin(front, request, table.resource())?;
    let feed = front.feeds.open(&table.keyspace, &table.name, options).await;
    let mut response = HttpResponse::Ok();
    response.content_type("application/x-ndjson").insert_header((CACHE_CONTROL, "no-store"));
    // Without this header nginx holds events back until its buffer is full.
    response.insert_header(("X-Accel-Buffering", "no"));
    let feed = match feed {
        Err(FeedError::Dropped) => return Ok(response.body([b"{\"op\":\"drop\"}\n", END].concat())),
        feed => feed?,
    };
    if *request.method == Method::HEAD {
        return Ok(response.finish());
    }
    if let Some(caller) = request.caller {
        feed.set_consumer(caller.principal.name().to_string(), caller.address.to_string());
    }
    let consumer = Arc::new(Consumer {
        keyspace: table.keyspace.to_string(),
        table: table.name.to_string(),
        login: request.caller.map(|caller| (caller.access.clone(), caller.principal.clone())),
    });
    let open =
        OpenFeed { feed, consumer: consumer.clone(), record, stopping: front.feed_streams.stopping(), _permit: permit };
    response.extensions_mut().insert(SlowReader(Arc::new(move || consumer.check().is_ok())));
    let parts = stream::unfold(Some(open), |open| async move {
        let mut open = open?;
        match open.next_part().await {
            Ok(Some(events)) => Some((Ok::<_, Infallible>(events), Some(open))),
            Ok(None) => Some((Ok(Bytes::from_static(END)), None)),
            Err(problem) => Some((Ok(error_event(&problem)), None)),
        }
    });
    Ok(response.streaming(parts))
}

impl OpenFeed {
    async fn next_part(&mut self) -> Result<Option<Bytes>, Problem> {
        let events = self.stopping.run_until_cancelled(self.feed.next()).await.ok_or(Refusal::Stopping)??;
        self.consumer.check()?;
        self.record.make_if_due()?;
        Ok(events)
    }
}

impl Consumer {
    fn check(&self) -> Result<(), Problem> {
        if let Some((access, principal)) = &self.login {
            let table = Resource::Table { keyspace: self.keyspace.as_str(), table: self.table.as_str() };
            access.decide_unmasked(&*access.resume(principal)?, Permission::Select, table)?;
        }
        Ok(())
    }
}

/// A problem as a stream tells it, after the response has begun.
pub fn error_members(problem: &Problem) -> serde_json::Value {
    let (code, status) = (problem.code.code, problem.status().as_u16());
    json!({ "code": code, "status": status, "title": problem.code.title, "detail": problem.detail, "hint": problem.hint })
}

fn error_event(problem: &Problem) -> Bytes {
    let members = error_members(problem);
    // As in all events, `op` comes first.
    format!("{{\"op\":\"error\",{}\n", &members.to_string()[1..]).into()
}

impl From<FeedError> for Problem {
    fn from(error: FeedError) -> Problem {
        match error {
            FeedError::Coordinator(error) => Problem::from(error).of_what_exists(),
            error => Problem::new(error.code(), error.to_string(), error.next()),
        }
    }
}
