//! The parts of the node that handlers use: its data, its operator and its added actors.

use crate::{
    head::Head, limits, problem::Problem, refusal::Refusal, request::Request, route::Route, sse::Streams, translate,
};
use actix_web::HttpResponse;
use futures::future::LocalBoxFuture;
use kula_access::Access;
use kula_access_log::AccessLog;
use kula_actor::{LiveLog, Lost, Pending, Rates};
use kula_backup::Backups;
use kula_clock::Clock;
use kula_crdt::Crdts;
use kula_extension::Routes;
use kula_kv::{KeyValues, KvError};
use kula_operator::{Operator, Stage};
use kula_types::{Mono, NodeId};
use std::{
    fmt::Write,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio_util::sync::CancellationToken;

pub type PendingResponse<'a> = LocalBoxFuture<'a, Result<HttpResponse, Problem>>;

/// The handler of the routes for operators, which `kula_http_admin` provides.
pub type AdminRoutes = for<'a> fn(&'a Front, Route<'a>, Request<'a>) -> PendingResponse<'a>;

/// The handles with which `HttpServer::admit` connects the server to its node.
pub struct NodeHandles {
    pub me: NodeId,
    pub rates: Arc<Rates>,
    pub admin: AdminRoutes,
    pub keys: KeyValues,
    pub crdts: Crdts,
    pub backups: Backups,
    pub feeds: kula_feed::Feeds,
    pub operator: Operator,
    pub log: Arc<LiveLog>,
    /// Routes of added actors.
    pub routes: Routes,
    /// `None` if clients do not log in.
    pub access: Option<Access>,
    pub access_log: AccessLog,
    /// The port that the CQL service has taken.
    pub cql_port: Option<u16>,
}

/// The fields of `NodeHandles`, the open streams, and the source of trace ids.
pub struct Front {
    pub me: NodeId,
    pub rates: Arc<Rates>,
    pub admin: AdminRoutes,
    pub keys: KeyValues,
    pub crdts: Crdts,
    pub backups: Backups,
    pub feeds: kula_feed::Feeds,
    pub operator: Operator,
    pub routes: Routes,
    pub access: Option<Access>,
    pub access_log: AccessLog,
    pub log: Arc<LiveLog>,
    pub cql_port: Option<u16>,
    pub event_streams: Streams,
    pub taps: Streams,
    pub feed_streams: Streams,
    pub traces: Arc<Traces>,
}

/// Makes trace ids for requests without one, from the start time of this front end and a counter. Unique, not secret.
pub struct Traces {
    /// Start of this front end, in µs since 1970.
    pub started: u64,
    next: AtomicU64,
}

impl Front {
    pub fn new(node: NodeHandles, traces: Arc<Traces>, stopping: &CancellationToken) -> Front {
        let NodeHandles {
            me,
            rates,
            admin,
            keys,
            crdts,
            backups,
            feeds,
            operator,
            log,
            routes,
            access,
            access_log,
            cql_port,
        } = node;
        let event_streams = Streams::new("http/events", limits::EVENT_STREAMS_MAX, stopping.clone());
        let taps = Streams::new("http/taps", limits::TAPS_MAX, stopping.clone());
        let feed_streams = Streams::new("http/changes", limits::FEEDS_MAX, stopping.clone());
        Front {
            me,
            rates,
            admin,
            keys,
            crdts,
            backups,
            feeds,
            operator,
            routes,
            access,
            access_log,
            log,
            cql_port,
            event_streams,
            taps,
            feed_streams,
            traces,
        }
    }

    pub fn clock(&self) -> &dyn Clock {
        &**self.operator.clock()
    }

    /// Refuses a balancer's probe unless the node is ready, trusts its roles, gives timestamps, and reaches enough members for `level`.
    pub(crate) fn check_serving(&self, level: kula_types::Consistency) -> Result<(), Refusal> {
        self.open()?;
        let stale = || self.access.as_ref()?.check_lease().err().map(|error| error.to_string());
        self.operator
            .lacks_members_for(level)
            .or_else(stale)
            .or_else(|| self.operator.lacks_lease())
            .map_or(Ok(()), |sentence| Err(Refusal::NotServing { sentence }))
    }

    /// Refuses a request for data unless the node is ready.
    pub fn open(&self) -> Result<(), Refusal> {
        let stage = self.operator.readiness().stage();
        if stage != Stage::Stopping
            && let Some(sentence) = self.operator.refused_by()
        {
            return Err(Refusal::RefusedByCluster { sentence });
        }
        match stage {
            Stage::Ready => Ok(()),
            Stage::Starting => Err(match self.operator.waits_for() {
                Some(sentence) => Refusal::Waiting { sentence },
                None => Refusal::Starting,
            }),
            Stage::Stopping => Err(Refusal::Stopping),
        }
    }

    /// Longest time for a read.
    pub fn read_timeout(&self, head: &Head<'_>) -> Duration {
        head.timeout.unwrap_or(self.keys.coordinators().read_timeout())
    }

    /// Longest time for a write or a command.
    pub fn write_timeout(&self, head: &Head<'_>) -> Duration {
        head.timeout.unwrap_or(self.keys.coordinators().write_timeout())
    }

    /// The trace id of a problem: the request's own, or a new one.
    pub fn trace(&self, asked: Option<&str>) -> String {
        asked.map_or_else(|| self.traces.next(), str::to_string)
    }

    /// Waits for a coordinator's answer, at most until shortly after the deadline.
    pub async fn await_answer<T>(&self, deadline: Mono, answer: Pending<Result<T, KvError>>) -> Result<T, Problem> {
        let timeout = deadline.since(self.clock().mono()).saturating_add(limits::DEADLINE_GRACE);
        match tokio::time::timeout(timeout, answer).await {
            Ok(Ok(Ok(answer))) => Ok(answer),
            Ok(Ok(Err(error))) => Err(error.into()),
            Ok(Err(lost @ Lost)) => Err(lost.into()),
            Err(_) => Err(translate::silent()),
        }
    }
}

impl Traces {
    pub fn new(clock: &dyn Clock) -> Self {
        Traces { started: clock.wall().micros().cast_unsigned(), next: AtomicU64::new(1) }
    }

    pub fn next(&self) -> String {
        let mut trace = String::with_capacity(32);
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let written = write!(trace, "{:016x}{number:016x}", self.started);
        debug_assert!(written.is_ok());
        trace
    }
}
