//! The service's side of one connection: starts a task for each request, and remembers what its client was told.

use super::{
    caller::{self, Origin},
    clients::Client,
    limits,
    missed::MissedIds,
    prepared::PreparedStatement,
    request::Request,
    shared::Shared,
    statement::StatementId,
};
use crate::{
    connection::{RequestHandler, Service, Session, limits::OPEN_REQUEST_BYTES},
    protocol::{Message, Operation, Response, StatementRequest},
};
use bytes::Bytes;
use kula_access::{Access, AccessError, Principal};
use kula_actor::Reply;
use kula_operator::client_clocks::LagWatch;
use kula_resources::RefusalPause;
use kula_types::{Map, Mono};
use smallvec::SmallVec;
use std::{
    cell::{Cell, OnceCell, RefCell},
    rc::Rc,
    sync::Arc,
};
use tokio::sync::Semaphore;

pub struct StatementService(pub Arc<Shared>);

/// State that the requests of one connection share. The requests may outlive the connection.
pub struct Connection {
    pub shared: Arc<Shared>,
    /// Bounds the requests to coordinators, of which one statement may make many.
    pub room: Semaphore,
    /// The role as it was at the login.
    pub role: OnceCell<Arc<Principal>>,
    /// The connection's entry in `system_views.clients`, from STARTUP on.
    pub client: OnceCell<Arc<Client>>,
    /// Whether the client is Kula's own, which follows every paging state.
    pub is_of_kula: Cell<bool>,
    /// Set when the client has gone: long reads end, writes go on.
    pub is_closed: Cell<bool>,
    /// Time from which the client may be warned of its clock again.
    pub clock_warning_at: Cell<Mono>,
    pub lags: RefCell<LagWatch>,
    pub(super) connecting: Cell<kula_resources::RateLimiter>,
    pub(super) refusal_pause: RefusalPause,
    /// `columns_changed` of statements, as of their last PREPARE on this connection.
    reprepared: RefCell<Map<StatementId, u64>>,
    /// Ids that the client was told to prepare again. It expects each of them back.
    missed: RefCell<MissedIds>,
    /// Numbers of `Shared::randoms` that no request has used yet.
    randoms: RefCell<SmallVec<[u128; 4]>>,
}

struct Handler(Rc<Connection>);

impl Service for StatementService {
    fn open(&self) -> Box<dyn RequestHandler> {
        Box::new(Handler(Rc::new(Connection::new(self.0.clone()))))
    }

    fn requests_max(&self) -> usize {
        limits::REQUESTS_PER_CONNECTION
    }

    fn has_logins(&self) -> bool {
        self.0.parts.access.is_some()
    }

    fn certificate_refused(&self, code: &'static str, client: std::net::IpAddr) {
        if let Some(access) = &self.0.parts.access {
            access.report_refused_certificate(code, client, || format!("{:032x}", self.0.random()));
        }
    }
}

impl RequestHandler for Handler {
    fn answer(&mut self, request: StatementRequest, session: &Session, reply: Reply<Response>) {
        let StatementRequest { is_traced, operation } = request;
        self.0.client.get().inspect(|client| client.count_request());
        let mut parts = Box::new((Request::new(self.0.clone(), session, is_traced), operation));
        // The task ends by its deadlines, or with the worker's thread. A panic drops `reply`, which tells the client.
        // The future has several KiB. Without the box, the runtime copies it many times between its start and its end.
        // Memory that is allocated first lets the compiler build the future in place, if it captures only pointers.
        let task = Box::write(Box::new_uninit(), async move {
            let (request, operation) = &mut *parts;
            reply.send(request.answer(operation).await);
        });
        debug_assert!(size_of_val(&*task) + size_of::<(Request, Operation)>() < OPEN_REQUEST_BYTES);
        tokio::task::spawn_local(Box::into_pin(task));
    }

    /// Cassandra opens its port only once it serves. Drivers therefore count a node as up that has answered STARTUP, and those of
    /// Node.js and Go pass its refusals on to the application.
    fn refuses(&self, session: &Session) -> Option<Response> {
        let stale = || {
            let access = self.0.shared.parts.access.as_ref()?;
            let role = role_of_certificate(access, session);
            let checked = role.map_or_else(|| access.check_lease(), |role| access.resume(&role).map(drop));
            checked.err().filter(|error| *error == AccessError::Stale).as_ref().map(caller::refused)
        };
        self.0.shared.check_serving().err().or_else(stale).filter(|_| !session.is_of_kula()).map(Response::from)
    }

    /// A certificate that names no role may serve the transport alone, so its client is asked for a password too.
    fn needs_password(&mut self, session: &Session) -> bool {
        self.0.client.get_or_init(|| self.0.shared.clients.add(session));
        self.0.is_of_kula.set(session.is_of_kula() || kula_fault::DrillMutant::DriversGetShortPages.is_planted());
        let Some(access) = &self.0.shared.parts.access else { return false };
        let role = role_of_certificate(access, session);
        role.map(|role| self.0.log_in_as(role, session.client.ip())).is_none()
    }

    fn has_lost_login(&self) -> bool {
        let (Some(access), Some(role)) = (&self.0.shared.parts.access, self.0.role.get()) else { return false };
        access.rights().current(role).is_err()
    }

    fn log_in(&mut self, token: Bytes, session: &Session, reply: Reply<Response>) {
        let (connection, address) = (self.0.clone(), session.client.ip());
        tokio::task::spawn_local(async move {
            let Some(access) = &connection.shared.parts.access else { return };
            match caller::log_in(access, &token, address).await {
                Ok(role) => {
                    connection.log_in_as(role, address);
                    reply.send(Message::AuthSuccess.into());
                }
                Err(error) => {
                    let role =
                        if let AccessError::WrongPassword { role } = &error { Some(role.as_str()) } else { None };
                    let role = role.filter(|role| access.may_show(role));
                    if error.code().status == Some(401) {
                        Origin { shared: &connection.shared, address, role }
                            .report(Some(error.code()), || "CQL login".into());
                    }
                    reply.send(caller::refused(&error).into());
                }
            }
        });
    }
}

fn role_of_certificate(access: &Access, session: &Session) -> Option<Arc<Principal>> {
    access.find(&session.certificate.as_ref()?.name)
}

impl Drop for Handler {
    fn drop(&mut self) {
        self.0.is_closed.set(true);
        self.0.client.get().inspect(|client| self.0.shared.clients.remove(client));
    }
}

impl Connection {
    pub fn new(shared: Arc<Shared>) -> Connection {
        let room = Semaphore::new(limits::REQUESTS_PER_CONNECTION);
        Connection {
            shared,
            room,
            role: OnceCell::new(),
            client: OnceCell::new(),
            clock_warning_at: Cell::default(),
            lags: RefCell::default(),
            connecting: Cell::default(),
            refusal_pause: RefusalPause::default(),
            is_of_kula: Cell::new(false),
            is_closed: Cell::new(false),
            reprepared: RefCell::default(),
            missed: RefCell::default(),
            randoms: RefCell::default(),
        }
    }

    /// As `Shared::random`, with one draw from its shared counter for four calls.
    pub fn random(&self) -> u128 {
        let mut randoms = self.randoms.borrow_mut();
        randoms.pop().unwrap_or_else(|| {
            let [first, rest @ ..] = self.shared.randoms();
            randoms.extend_from_slice(&rest);
            first
        })
    }

    /// Delays the refusal by a limit if it closely follows others.
    pub async fn pace_refusal(&self) {
        self.refusal_pause.wait(self.shared.parts.coordinators.clock().mono()).await;
    }

    fn log_in_as(&self, role: Arc<Principal>, address: std::net::IpAddr) {
        self.shared.parts.access_log.record_login(kula_access_log::Client {
            protocol: kula_access_log::Protocol::Cql,
            address,
            role: Some(&role),
        });
        let name = self.role.get_or_init(|| role).name();
        if let Some(client) = self.client.get() {
            client.role.get_or_init(|| name.as_str().into());
        }
    }

    /// Notes that the client was told the present columns of a statement.
    pub fn note_prepared(&self, id: StatementId, prepared: &PreparedStatement) {
        self.missed.borrow_mut().note_prepared(&id, self.shared.parts.coordinators.clock().mono());
        if prepared.columns_changed > 0 {
            let mut reprepared = self.reprepared.borrow_mut();
            if reprepared.len() >= limits::REPREPARED_MAX {
                reprepared.clear();
            }
            reprepared.insert(id, prepared.columns_changed);
        }
    }

    /// As `MissedIds::note_missed`.
    pub fn note_missed(&self, id: StatementId) -> bool {
        self.missed.borrow_mut().note_missed(id, self.shared.parts.coordinators.clock().mono())
    }

    /// Whether the columns of a statement have changed since this connection last prepared it.
    pub fn has_old_columns(&self, id: &StatementId, prepared: &PreparedStatement) -> bool {
        prepared.columns_changed > 0 && self.reprepared.borrow().get(id) != Some(&prepared.columns_changed)
    }
}
