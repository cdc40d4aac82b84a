//! The path of every request: parse the head, find the route, send the response or the problem.

use crate::{
    answer, archive,
    audit::{self, AuditRecord},
    batch, body,
    caller::Caller,
    connection_slots::HeldSlot,
    dashboard, data,
    data_use::DataUse,
    front::{Front, NodeHandles, Traces},
    head::Head,
    history, limits,
    origin::HostNames,
    outgoing,
    permission::Need,
    problem::{Applied, KULA_CONTEXT, Problem},
    refusal::Refusal,
    request::Request,
    route::{Route, TableName},
    scan, translate,
    turns::Turns,
    typed,
};
use actix_web::{
    HttpRequest, HttpResponse,
    body::{BodySize, MessageBody},
    http::{
        ConnectionType, Method,
        header::{CROSS_ORIGIN_RESOURCE_POLICY, HeaderValue, X_FRAME_OPTIONS},
    },
    web::{Data, Payload},
};
use kula_access::{Access, RoleName};
use kula_clock::Clock;
use kula_operator::codes;
use kula_storage::{Progress, ProgressReport};
use kula_tls::{ClientCertificate, HandshakeError};
use kula_types::{Mono, span::micros};
use std::{
    cell::OnceCell,
    net::{IpAddr, Ipv4Addr},
    rc::Rc,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};
use tokio_util::sync::CancellationToken;

const LIVE: &str = "live\n";

/// The state that all workers share. Until `admit` is called, every request is answered that the node is starting.
pub struct Endpoint {
    front: OnceLock<Arc<Front>>,
    hosts: HostNames,
    pub(crate) serving_level: kula_types::Consistency,
    traces: Arc<Traces>,
    pub(crate) clock: Arc<dyn Clock>,
    opened: Mono,
    /// Progress of the replay of the commit log.
    pub replay: Progress,
    /// Cancelled when the server stops.
    pub stopping: CancellationToken,
    /// Time from which refused connections may be logged again.
    warn_at: Mutex<Mono>,
    log: slog::Logger,
}

/// The start of a request that gets a line in the log.
struct RequestLine {
    began: Mono,
    trace: String,
}

impl Endpoint {
    pub fn new(hosts: HostNames, clock: Arc<dyn Clock>, log: slog::Logger) -> Self {
        let (traces, opened) = (Arc::new(Traces::new(&*clock)), clock.mono());
        let warn_at = Mutex::new(opened);
        Endpoint {
            front: OnceLock::new(),
            hosts,
            serving_level: kula_types::Consistency::LocalQuorum,
            traces,
            clock,
            opened,
            replay: Progress::default(),
            stopping: CancellationToken::new(),
            warn_at,
            log,
        }
    }

    /// Connects the node's parts, so that requests are served from now on. Called once.
    pub fn admit(&self, node: NodeHandles) -> Arc<Front> {
        let front = Arc::new(Front::new(node, self.traces.clone(), &self.stopping));
        assert!(self.front.set(front.clone()).is_ok(), "an endpoint leads to one node");
        front
    }

    async fn respond(
        &self,
        request: &HttpRequest,
        held: &HeldSlot,
        head: &Head<'_>,
        payload: &mut Payload,
        record: &AuditRecord<'_>,
    ) -> Result<HttpResponse, Problem> {
        let route = Route::of(request.method(), request.uri().path());
        // A load balancer's probe may use any host name, because it learns nothing about the data.
        let is_probe = matches!(route, Ok(Route::Live | Route::Ready | Route::Serving | Route::CountsAsReplica));
        // Other roles can take all ordinary slots, and the operator must still get through.
        let is_operator = request.conn_data::<ClientCertificate>().is_some_and(|it| *it.name == *RoleName::OPERATOR);
        let is_spared = is_probe || is_operator || route.as_ref().is_ok_and(Route::is_for_incidents);
        let admitted = held.admit(is_spared);
        // A login may still get a slot.
        if self.front.get().is_none_or(|front| front.access.is_none()) {
            admitted.clone()?;
        }
        if !is_probe {
            self.hosts.check(request.method(), head.sender)?;
        }
        match self.front.get() {
            Some(front) => {
                let (route, method) = (route?, request.method());
                let need = Need::of(&route, method);
                if let Some(access) = &front.access {
                    authorize(access, request, need, &record.caller).await?;
                    let has_slot = if record.caller.get().is_some() { held.log_in() } else { admitted };
                    if !is_spared {
                        has_slot?;
                    }
                }
                if matches!(route, Route::Serving | Route::CountsAsReplica) {
                    front.check_serving(self.serving_level)?;
                }
                let query = request.uri().query().unwrap_or("");
                let creates = *method == Method::PUT || matches!(route, Route::Tables { .. } | Route::Batch { .. });
                let (path, share) = (request.uri().path(), held.share());
                let address = request.peer_addr().map_or(Ipv4Addr::UNSPECIFIED.into(), |address| address.ip());
                let (caller, receipt) = (record.caller.get(), &record.receipt);
                let request = Request { method, path, address, query, head, payload, share, caller, need, receipt };
                let _memory = (!is_spared).then(|| share.memory().count_request(limits::OPEN_REQUEST_BYTES));
                if let DataUse::Of(access, tables) = DataUse::of(&route, method, head.preconditions.is_some()) {
                    request.record(front, access, &[tables])?;
                }
                let answer = if let Route::Key { table, key } = &route {
                    serve_key(front, table, key, request).await
                } else {
                    // The box keeps the state of the largest handler out of the future that every request allocates.
                    Box::pin(dispatch(front, route.clone(), request)).await
                };
                answer.map_err(|problem| if creates { problem } else { problem.of_what_exists() })
            }
            None if matches!(route, Ok(Route::Live)) => Ok(answer::text(LIVE)),
            None => Err(self.replaying()),
        }
    }

    /// The refusal of a node that starts, with the progress of its replay once the size of that is known.
    fn replaying(&self) -> Problem {
        let ProgressReport { bytes_done, bytes_total, .. } = self.replay.report();
        let Some(percent) = bytes_done.saturating_mul(100).checked_div(bytes_total) else {
            return Refusal::Starting.into();
        };
        let mut problem = Problem::from(Refusal::Replaying { seconds: self.clock.mono().since(self.opened).as_secs() });
        problem.detail += &format!(", and has replayed {percent}% of {} MiB", bytes_total.div_ceil(1 << 20));
        problem.fact("bytes_done", bytes_done).fact("bytes_total", bytes_total)
    }

    /// Begins a request's line in the log; None unless the level of `http` asks for one.
    fn request_line(&self, trace: Option<&str>) -> Option<RequestLine> {
        let front = self.front.get().filter(|front| slog::Level::Debug.is_at_least(front.log.level(|| "http")))?;
        Some(RequestLine { began: self.clock.mono(), trace: front.trace(trace) })
    }

    fn log_request(&self, request: &HttpRequest, status: u16, line: &RequestLine) {
        slog::debug!(self.log, "{} {}", request.method(), audit::without_key(request.uri().path());
            "event" => "request", "status" => status, "took_us" => micros(self.clock.mono().since(line.began)),
            "from" => request.peer_addr().map(|address| address.ip().to_string()), "trace" => &line.trace);
    }

    /// Reports a certificate that was refused to the audit.
    pub fn handshake_failed(&self, error: &HandshakeError, client: IpAddr) {
        let Some((front, access)) = self.front.get().and_then(|front| Some((front, front.access.as_ref()?))) else {
            return;
        };
        if let HandshakeError::Certificate { code, .. } = error {
            access.report_refused_certificate(code, client, || front.trace(None));
        }
    }

    /// Logs a client that is refused for too many connections.
    fn warn(&self, request: &HttpRequest, problem: &Problem, trace: &str) {
        let mut warn_at = self.warn_at.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.clock.mono();
        if now >= *warn_at {
            *warn_at = now.after(limits::CONNECTIONS_WARNING_EVERY);
            let client = request.peer_addr().map(|address| address.ip().to_string()).unwrap_or_default();
            slog::warn!(self.log, "{client} is refused: {}", problem.detail; "event" => "connections_full", "client" => &client,
                "code" => problem.code.code, "trace" => trace);
        }
    }
}

/// Logs the client in, and refuses a role that lacks the route's permission.
async fn authorize(
    access: &Access,
    request: &HttpRequest,
    need: Need<'_>,
    caller: &OnceCell<Caller>,
) -> Result<(), Problem> {
    if need == Need::Nothing {
        return Ok(());
    }
    let logged_in = Caller::log_in(access, request, need).await?;
    let caller = caller.get_or_init(|| logged_in);
    match need {
        Need::Permission(permission, resource) => {
            Ok(access.decide_unmasked(&caller.principal, permission, resource)?)
        }
        Need::Superuser(action) => Ok(kula_access::need_superuser(&caller.principal, action)?),
        Need::Nothing | Need::Login | Need::InHandler(..) => Ok(()),
    }
}

/// Counts a response against its role's limits. A browser sends a remembered password or certificate for any page, so
/// no page of another origin may embed the response, even in a browser that does not say who asks (`origin`).
fn finish_for(caller: &Caller, response: &mut HttpResponse) {
    if let BodySize::Sized(bytes) = response.body().size() {
        caller.charge(usize::try_from(bytes).unwrap_or(usize::MAX));
    }
    response.headers_mut().insert(CROSS_ORIGIN_RESOURCE_POLICY, HeaderValue::from_static("same-origin"));
    response.headers_mut().insert(X_FRAME_OPTIONS, HeaderValue::from_static("DENY"));
}

/// Serves every request. Every failure becomes a problem response.
pub(crate) async fn serve(request: HttpRequest, mut payload: Payload, endpoint: Data<Endpoint>) -> HttpResponse {
    let Some(held) = request.conn_data::<Rc<HeldSlot>>() else {
        // Cannot happen: `server` gives every connection a slot.
        return HttpResponse::InternalServerError().finish();
    };
    let head = Head::parse(&request);
    let trace = head.as_ref().ok().and_then(|head| head.trace);
    let line = endpoint.request_line(trace);
    // The line, the audit and a problem must have the same id.
    let trace = line.as_ref().map(|line| line.trace.as_str()).or(trace);
    let head = head.map(|head| Head { trace, ..head });
    let mut record = AuditRecord::new(endpoint.front.get().map(Arc::as_ref), &request, trace);
    let response = match &head {
        Ok(head) => endpoint.respond(&request, held, head, &mut payload, &record).await,
        Err(refusal) => Err(refusal.clone().into()),
    };
    // The only write with a large response is a batch, some of whose items may be applied.
    let applied = if request.method().is_safe() { Applied::No } else { Applied::Unknown };
    let response = match response.map(|response| outgoing::within(response, held.share())) {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(full)) => Err(translate::overloaded(&full, applied)),
        Err(problem) => Err(problem),
    };
    let limits = [&codes::ROLE_LIMIT, &codes::PARTITION_RATE, &codes::PARTITION_DENIED];
    let is_overload =
        |it: &Problem| [&codes::OVERLOADED, &codes::TIMEOUT].contains(&it.code) || limits.contains(&it.code);
    let is_overloaded = response.as_ref().is_err_and(is_overload);
    let is_broken = response.as_ref().is_err_and(|problem| problem.close);
    let mut response = response.unwrap_or_else(|problem| {
        let trace = trace.map_or_else(|| endpoint.traces.next(), str::to_string);
        report(&endpoint.log, &problem, &trace);
        if problem.code == &codes::TOO_MANY_CONNECTIONS {
            endpoint.warn(&request, &problem, &trace);
        }
        record.refused(&problem, &trace);
        problem.response(&trace)
    });
    if request.method() == Method::HEAD {
        // The client did not receive the values that this context covers.
        response.headers_mut().remove(KULA_CONTEXT);
    }
    record.answered(&response);
    if let Some(line) = &line {
        endpoint.log_request(&request, response.status().as_u16(), line);
    }
    let caller = record.caller.take();
    // Otherwise a role that was dropped could keep its slots with requests that need no login.
    let is_limited = response.status() == actix_web::http::StatusCode::TOO_MANY_REQUESTS;
    let has_lost_login = caller.is_none() && held.has_logged_in() && !is_limited;
    if let Some(caller) = caller {
        finish_for(&caller, &mut response);
    }
    // The pause comes after the caller's end, so that it holds nothing of the role's limits.
    if is_overloaded {
        // The box keeps the timer out of the future that every request allocates.
        Box::pin(held.refusal_pause.wait(endpoint.clock.mono())).await;
    } else {
        held.refusal_pause.relax();
    }
    let announced = head.as_ref().ok().and_then(|head| head.content_length);
    let is_stream = response.body().size() == BodySize::Stream;
    if is_stream {
        held.cut_when_stopping(&endpoint.stopping);
        if let Some(reader) = response.extensions_mut().remove::<crate::patience::SlowReader>() {
            held.patience.get_or_init(|| reader);
        }
    }
    if is_broken || is_stream || !body::settle(&mut payload, announced).await || held.is_reserved() || has_lost_login {
        response.head_mut().set_connection_type(ConnectionType::Close);
    } else if let Some(turns) = request.conn_data::<Rc<Turns>>() {
        turns.answered();
    }
    response
}

async fn serve_key(
    front: &Front,
    table: &TableName<'_>,
    key: &str,
    request: Request<'_>,
) -> Result<HttpResponse, Problem> {
    let key = data::Keyed::parse(table, key, request.query)?;
    match *request.method {
        Method::PUT => data::put(front, key, request).await,
        Method::DELETE => data::delete(front, key, request).await,
        _ => data::get(front, key, &request).await,
    }
}

async fn dispatch(front: &Front, route: Route<'_>, request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Request { query, head, .. } = request;
    head.check_not_serial()?;
    match route {
        Route::Key { table, key } => serve_key(front, &table, key, request).await,
        Route::Typed { table, key } => typed::serve(front, &table, key, request).await,
        Route::TypedScan { table } => typed::list(front, &table, request).await,
        Route::History { table, key } if front.crdts.table(&table.keyspace, &table.name).is_ok() => {
            typed::history(front, &table, key, request).await
        }
        Route::Batch { table } => batch::run(front, &table, request).await,
        Route::Scan { table } => scan::page(front, &table, request).await,
        Route::Changes { table } => crate::changes::follow(front, &table, &request).await,
        Route::Dashboard => Ok(dashboard::index(head)),
        Route::DashboardFile(name) => dashboard::file(name, head),
        Route::History { table, key } => history::get(front, data::Keyed::parse(&table, key, query)?, &request).await,
        Route::FollowArchive => archive::follow(front, request).await,
        Route::Live => Ok(answer::text(LIVE)),
        Route::Ready => {
            front.open()?;
            Ok(answer::text("ready\n"))
        }
        Route::Serving => Ok(answer::text("serving\n")),
        // `kula_http_admin` lists every route, so a new one does not compile without a handler.
        route => (front.admin)(front, route, request).await,
    }
}

/// Logs problems of the server. Problems that clients cause are not logged, because many clients would fill the log.
pub fn report(log: &slog::Logger, problem: &Problem, trace: &str) {
    match problem.status().as_u16() {
        500 => {
            slog::error!(log, "internal error"; "event" => "http_internal", "code" => problem.code.code, "trace" => trace)
        }
        501 => {}
        502.. => {
            slog::debug!(log, "{}", problem.detail; "event" => "http_problem", "code" => problem.code.code, "trace" => trace)
        }
        _ => {}
    }
}
