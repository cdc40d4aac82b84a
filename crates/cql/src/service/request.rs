//! The life of one request: from its text or id to a plan, from the plan and its values to a result.

use super::{
    arbiter::ClusterArbiter,
    caller::{self, Caller, Origin},
    client_clock,
    cluster::{Cluster, TombstoneCount},
    conditional::{self, serial_of},
    connection::Connection,
    data_use,
    failure::{self, Failure},
    limits,
    paging::{ForeignState, Query},
    prepared::PreparedStatement,
    running::{Progress, Running},
    shared::Shared,
    statement::{BoundStatement, Plan, Statement, StatementId},
    timing::{self, Timed},
    trace::Trace,
    write,
};
use crate::{
    connection::Session,
    define,
    definitions::Source,
    describe,
    guardrails::worst,
    markers::Datum,
    modify,
    moment::Moment,
    protocol::{
        self, Batch, BatchKind, ErrorKind, ErrorMessage, Message, Operation, QueryParameters, QueryResult,
        RequestOptions, Response, RowsMetadata, RowsWriter, Values, Version, WriteKind,
    },
    refusal::{Reason, Refusal},
    roles,
    select::{self, PageRequest, SelectError},
    syntax,
    timeout::Timeout,
};
use bytes::Bytes;
use bytestring::ByteString;
use kula_access::{AccessError, Limit, Permission, Principal};
use kula_access_log::{Applied, Client, Protocol, Receipt};
use kula_operator::codes;
use kula_resources::Sender;
use kula_types::{Mono, TableId, Timestamp, Token};
use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    net::SocketAddr,
    pin::pin,
    rc::Rc,
    sync::Arc,
    task::{Poll, Waker},
    time::Duration,
};

pub struct Request {
    connection: Rc<Connection>,
    client: SocketAddr,
    version: Version,
    /// The connection's keyspace when the request arrived.
    keyspace: Option<Arc<str>>,
    /// `None` at a node without roles.
    caller: Option<Caller>,
    /// The table under which all of the request's work takes its turns: that of its first statement.
    table: Cell<Option<TableId>>,
    /// The token for which the request has last been counted, so that the pages of one partition count once.
    pub(super) counted_token: Cell<Option<(TableId, Token)>>,
    /// Whether a guardrail or the wait for a turn has refused a part, which smaller reads would not help.
    pub(super) is_held_back: Cell<bool>,
    trace: Option<Box<Trace>>,
    warnings: RefCell<Vec<String>>,
    receipt: Receipt,
}

impl Request {
    pub fn new(connection: Rc<Connection>, session: &Session, is_traced: bool) -> Request {
        let trace = is_traced.then(|| Box::new(Trace::new(connection.shared.clone(), session.client.ip())));
        let (client, version, keyspace) = (session.client, session.version, session.keyspace.clone());
        Request {
            connection,
            client,
            version,
            keyspace,
            caller: None,
            table: Cell::new(None),
            counted_token: Cell::new(None),
            is_held_back: Cell::new(false),
            trace,
            warnings: RefCell::default(),
            receipt: Receipt::default(),
        }
    }

    /// The arguments are borrowed, because each future that takes one by value holds two copies of it.
    pub(crate) async fn answer(&mut self, operation: &mut Operation) -> Response {
        self.shared().metrics.count_request(operation);
        let role = self.connection.role.get().map(Arc::as_ref);
        let admit =
            |access| Caller::admit(access, role, self.client.ip(), operation, || self.is_of_connecting(operation));
        match self.shared().parts.access.as_ref().map(admit).transpose() {
            Ok(caller) => self.caller = caller,
            Err(error) => {
                if let AccessError::NoLogin { role } | AccessError::WrongPassword { role } = &error {
                    let origin = Origin { role: Some(role), ..self.origin() };
                    origin.report(Some(error.code()), || "a request of a role that cannot log in any more".into());
                }
                self.record_error(operation, &caller::refused(&error));
                if matches!(error, AccessError::Limited { .. }) {
                    Box::pin(self.connection.pace_refusal()).await;
                }
                let error = caller::refused(&error);
                self.shared().metrics.count_error(error.kind.code());
                return error.into();
            }
        }
        if self.caller.as_ref().is_some_and(Caller::is_exempt) {
            Box::pin(self.connection.pace_connecting(caller::request_bytes(operation))).await;
        }
        if self.trace.is_some()
            && let Some(Err(error)) = self.caller.as_ref().map(Caller::authorize_tracing)
        {
            self.trace = None;
            self.warnings.borrow_mut().push(format!("the request is not traced: {error}"));
        }
        let shared = self.shared();
        let mut response = match self.serve(operation).await {
            Ok(result) => {
                self.receipt.succeeded();
                self.connection.refusal_pause.relax();
                Response::from(result)
            }
            Err(error) => {
                self.record_error(operation, &error);
                shared.metrics.count_error(error.kind.code());
                if self.is_held_back.get() {
                    Box::pin(self.connection.pace_refusal()).await;
                }
                Response::from(error)
            }
        };
        if let (Some(caller), Message::Result(QueryResult::Rows(rows))) = (&self.caller, &response.message) {
            caller.charge(|| rows.bytes());
        }
        response.warnings = self.warnings.take();
        if let Some(trace) = &self.trace {
            match Box::pin(trace.store(&self.connection, self.moment())).await {
                Ok(id) => response.tracing_id = Some(id),
                Err(error) => response.warnings.push(format!("the trace could not be stored: {}", error.text)),
            }
        }
        response
    }

    /// Whether drivers send this request when they connect, or applications when they start.
    fn is_of_connecting(&self, operation: &Operation) -> bool {
        match operation {
            Operation::Prepare { .. } => true,
            Operation::Query { text, parameters } => {
                let statement = || self.statement(text.clone(), parameters.options.keyspace.as_ref());
                // Drivers try `system.peers_v2` and other tables that a node may lack, and understand only that refusal.
                super::connecting::may_be_of_connecting(text)
                    && statement().ok().is_none_or(|it| it.plan.is_of_connecting())
            }
            Operation::Execute { id, .. } => {
                self.find_prepared(id).is_some_and(|it| it.statement.plan.is_of_connecting())
            }
            Operation::Batch(_) => false,
        }
    }

    /// Marks the request's line in the audit, or records its refusal if it has none.
    #[cold]
    fn record_error(&self, operation: &Operation, error: &ErrorMessage) {
        let (parts, applied) = (&self.shared().parts, data_use::applied_of(error));
        // A driver answers `Unprepared` by itself, and sends the request again.
        let is_refusal = applied == Applied::No && !matches!(error.kind, ErrorKind::Unprepared { .. });
        if self.receipt.failed(data_use::code_of(error), applied) || !is_refusal {
            return;
        }
        // A role that is at its limit, or may no longer log in, has no `Caller`.
        let rights = parts.access.as_ref().map(|access| access.rights());
        let role = self.connection.role.get().map(|earlier| {
            &**rights.as_ref().and_then(|rights| rights.get(earlier.name().as_str())).unwrap_or(earlier)
        });
        if parts.access_log.watches(role) {
            self.refused_statements(operation).record(&parts.access_log, Client { role, ..self.as_client() }, error);
        }
    }

    /// The statements are looked up again, so that requests which succeed keep nothing for this case.
    fn refused_statements(&self, operation: &Operation) -> data_use::Refused {
        let in_use = self.keyspace.as_deref();
        let mut refused = data_use::Refused::default();
        match operation {
            Operation::Query { text, parameters } => {
                let keyspace = parameters.options.keyspace.as_ref();
                match self.statement(text.clone(), keyspace) {
                    Ok(statement) => refused.add(&statement),
                    Err(_) => refused.add_text(text, keyspace.map(|own| &**own).or(in_use)),
                }
            }
            Operation::Prepare { text, keyspace } => {
                refused = data_use::Refused::named("PREPARE");
                refused.add_text(text, keyspace.as_deref().or(in_use));
            }
            Operation::Execute { id, .. } => self.find_prepared(id).iter().for_each(|it| refused.add(&it.statement)),
            Operation::Batch(batch) => {
                refused = data_use::Refused::named("BATCH");
                for run in batch.statements.chunk_by(|one, other| one.statement == other.statement) {
                    match &run[0].statement {
                        protocol::StatementId::Text(text) => {
                            refused.add_text(text, batch.options.keyspace.as_deref().or(in_use))
                        }
                        protocol::StatementId::Prepared(id) => {
                            self.find_prepared(id).iter().for_each(|it| refused.add(&it.statement))
                        }
                    }
                }
            }
        }
        refused
    }

    pub(super) fn shared(&self) -> &Shared {
        &self.connection.shared
    }

    pub(super) fn is_of_kula(&self) -> bool {
        self.connection.is_of_kula.get()
    }

    pub(super) fn client(&self) -> SocketAddr {
        self.client
    }

    /// The role as it is now; None at a node without roles.
    pub(super) fn principal(&self) -> Option<&Principal> {
        self.caller.as_ref().map(|caller| &*caller.principal)
    }

    pub(super) fn warn(&self, text: String) {
        self.warnings.borrow_mut().push(text);
    }

    /// The statements of a batch may all have the same warning.
    #[inline]
    fn warn_once(&self, text: Option<&str>) {
        if let Some(text) = text.filter(|text| !self.warnings.borrow().iter().any(|it| it == text)) {
            self.warn(text.into());
        }
    }

    pub(super) fn sender(&self) -> Sender {
        kula_access::sender(self.principal(), self.client.ip())
    }

    pub(super) fn table(&self) -> Option<TableId> {
        self.table.get()
    }

    /// The end of the role's time limit, or else of the cluster's.
    fn time_limit(&self) -> Option<Mono> {
        let of_role = self.principal().map(|role| role.limit(Limit::StatementTimeoutMs)).filter(|millis| *millis > 0);
        let limit = of_role.map(Duration::from_millis).or_else(|| self.shared().statement_timeout())?;
        Some(self.shared().parts.coordinators.clock().mono().after(limit))
    }

    async fn serve(&self, operation: &mut Operation) -> Result<QueryResult, ErrorMessage> {
        self.shared().check_serving()?;
        match operation {
            Operation::Query { text, parameters } => {
                let statement = Arc::new(self.statement(text.clone(), parameters.options.keyspace.as_ref())?);
                self.run(&statement, statement.columns(), parameters).await
            }
            Operation::Prepare { text, keyspace } => self.prepare(text, keyspace.as_ref()),
            Operation::Execute { id, result_metadata_id, parameters } => {
                let (id, prepared) = self.prepared(id)?;
                let columns =
                    self.columns_to_send(&id, &prepared, result_metadata_id.take(), parameters.skips_metadata)?;
                self.run(&prepared.statement, columns, parameters).await
            }
            Operation::Batch(batch) => self.batch(batch).await,
        }
    }

    /// `keyspace` comes from the request, and overrides the keyspace of the connection.
    fn statement(&self, text: ByteString, keyspace: Option<&ByteString>) -> Result<Statement, ErrorMessage> {
        let own = keyspace.map(|keyspace| Arc::from(&**keyspace));
        Statement::new(text, own.as_ref().or(self.keyspace.as_ref()), &self.shared().names())
    }

    fn prepare(&self, text: &str, keyspace: Option<&ByteString>) -> Result<QueryResult, ErrorMessage> {
        if text.len() > limits::PREPARED_TEXT_BYTES_MAX {
            let (what, max) = ("bytes of a prepared statement", limits::PREPARED_TEXT_BYTES_MAX);
            return Err(refused(Reason::TooMany { what, max, found: text.len() }));
        }
        // A copy, because the request's text keeps the connection's buffer alive.
        let statement = self.statement(text.into(), keyspace)?;
        if matches!(statement.plan, Plan::Roles(roles::Plan::Change { .. })) {
            // Prepared statements stay in memory and are shared by all clients, and this one may hold a password.
            return Err(refused(Reason::rule("a change of roles", "cannot be prepared; send it as a query")));
        }
        let prepared = self.shared().prepare(statement);
        self.connection.note_prepared(prepared.statement.id(), &prepared);
        Ok(QueryResult::Prepared(prepared.statement.prepared(self.version)))
    }

    /// As `prepared`, without noting a miss for the connection.
    fn find_prepared(&self, id: &Bytes) -> Option<Arc<PreparedStatement>> {
        self.shared().prepared(&StatementId::try_from(&id[..]).ok()?).ok()?
    }

    fn prepared(&self, id: &Bytes) -> Result<(StatementId, Arc<PreparedStatement>), ErrorMessage> {
        let known = StatementId::try_from(&id[..]).map_err(|_| unprepared(id))?;
        Ok((known, self.shared().prepared(&known)?.ok_or_else(|| self.unprepared(&known))?))
    }

    #[cold]
    fn unprepared(&self, id: &StatementId) -> ErrorMessage {
        if self.connection.note_missed(*id) {
            let text = "a column of this prepared statement has another type now; prepare it in a new session";
            return failure::error(ErrorKind::Invalid, text, &codes::STATEMENT_UNPREPARED);
        }
        unprepared(id)
    }

    /// The metadata of an execution's rows, so that no client reads them by columns that have changed.
    ///
    /// In version 5 the client says which columns it knows. In version 4 some drivers believe what is sent, so the columns
    /// are always sent; others believe their own copy, so they are made to prepare the statement again.
    fn columns_to_send(
        &self,
        id: &StatementId,
        prepared: &PreparedStatement,
        known_id: Option<Bytes>,
        skips_metadata: bool,
    ) -> Result<RowsMetadata, ErrorMessage> {
        let columns = prepared.statement.columns();
        match known_id {
            Some(known_id) if known_id == prepared.columns_id => {
                Ok(RowsMetadata { is_skipped: skips_metadata, ..columns })
            }
            Some(_) => Ok(RowsMetadata { changed_id: Some(prepared.columns_id.clone()), ..columns }),
            None if skips_metadata && self.connection.has_old_columns(id, prepared) => Err(self.unprepared(id)),
            None => Ok(columns),
        }
    }

    async fn run(
        &self,
        statement: &Arc<Statement>,
        columns: RowsMetadata,
        parameters: &QueryParameters,
    ) -> Result<QueryResult, ErrorMessage> {
        if let Some(trace) = &self.trace {
            // Other roles read traces, and the constants of a statement may be masked or audited values.
            let is_audited =
                data_use::has_audited_values(&self.shared().parts.access_log, self.as_client().role, statement);
            let without_values = (is_audited || statement.has_masks()).then(|| timing::shown(statement));
            trace.begin(without_values.as_deref().unwrap_or(&statement.text), parameters.options.consistency);
        }
        self.authorize(&statement.plan)?;
        data_use::record(&self.shared().parts.access_log, self.as_client(), statement, &self.receipt)
            .map_err(|it| self.refusal(&it))?;
        self.table.set(timing::table_of(statement));
        self.warn_once(statement.warning);
        let timed = Timed::begin(self, &**statement, false);
        let is_read = matches!(statement.plan, Plan::Select(_));
        let reader = poll_fn(|cx| Poll::Ready(is_read.then(|| cx.waker().clone()))).await;
        let running = timed.as_ref().and_then(|timed| self.enter(statement, false, timed.began, reader));
        match &statement.plan {
            Plan::Select(plan) => {
                let masked = plan.masked.as_deref().filter(|_| self.masks([&*plan.table]));
                self.select(statement, masked.unwrap_or(plan), columns, parameters, running.as_ref()).await
            }
            Plan::Modify(plan) => {
                let bound = bind(statement, &parameters.values)?;
                let cluster = self.within(self.cluster_for_write(&parameters.options)?, statement.timeout(&bound)?);
                let kind = match plan.batch {
                    None => WriteKind::Simple,
                    Some(syntax::BatchKind::Logged) => WriteKind::Batch,
                    Some(syntax::BatchKind::Unlogged) => WriteKind::UnloggedBatch,
                    Some(syntax::BatchKind::Counter) => WriteKind::Counter,
                };
                if plan.is_conditional() {
                    let bound = vec![BoundStatement { statement: statement.clone(), bound }];
                    let (serial, moment) = (parameters.options.serial_consistency, self.moment());
                    return Box::pin(conditional::carry_out(
                        cluster,
                        bound,
                        kind,
                        serial,
                        moment,
                        self.masks(plan.tables()),
                    ))
                    .await;
                }
                let moment = self.moment_of_write(cluster, plan.reads_lists());
                let mut writes = modify::Writes::of_statements(plan.tables().count());
                write::add_changes(&cluster, statement, plan, &bound, &moment, &mut writes).await?;
                drop(bound);
                let writes = write::finish(&cluster, writes);
                cluster.guard_writes(&writes, moment.now)?;
                self.warnings.borrow_mut().extend(client_clock::watch(cluster, self.client.ip(), moment.now, &writes));
                self.warnings.borrow_mut().extend(write::size_warning(&writes, kind));
                write::carry_out(cluster, writes, kind).await.map(|()| QueryResult::Void)
            }
            Plan::Define(plan) => Box::pin(self.define(plan)).await,
            Plan::Roles(plan) => Box::pin(self.roles(plan, columns)).await.map_err(|error| caller::refused(&error)),
            Plan::Describe(plan) => self.describe(statement, plan, columns, parameters),
            Plan::Use(keyspace) => {
                self.connection.client.get().inspect(|client| client.use_keyspace(keyspace));
                Ok(QueryResult::KeyspaceSet(keyspace.clone()))
            }
            Plan::Nothing => Ok(QueryResult::Void),
        }
    }

    /// Lists a statement for operators while it runs.
    fn enter(
        &self,
        statement: &Arc<Statement>,
        is_batch: bool,
        began: Mono,
        reader: Option<Waker>,
    ) -> Option<Running<'_>> {
        Some(self.connection.client.get()?.running.enter(statement.clone(), is_batch, began, reader))
    }

    /// Whether the role sees masks in place of values of these tables.
    fn masks<'t>(&self, tables: impl IntoIterator<Item = &'t crate::definitions::Table>) -> bool {
        self.caller.as_ref().is_some_and(|caller| tables.into_iter().any(|table| caller.sees_masks(table)))
    }

    fn origin(&self) -> Origin<'_> {
        let role = self.caller.as_ref().map(|caller| caller.principal.name().as_str());
        Origin { shared: self.shared(), address: self.client.ip(), role }
    }

    /// Refuses a plan that the role may not carry out. The audit gets no text of the statement, which holds data.
    fn authorize(&self, plan: &Plan) -> Result<(), ErrorMessage> {
        self.caller.as_ref().map_or(Ok(()), |caller| caller.authorize(plan)).map_err(|error| self.refusal(&error))
    }

    #[cold]
    fn refusal(&self, error: &AccessError) -> ErrorMessage {
        if !matches!(error, AccessError::Unrecorded { .. }) {
            self.origin().report(Some(error.code()), || format!("CQL statement: {error}"));
        }
        caller::refused(error)
    }

    fn as_client(&self) -> Client<'_> {
        Client { protocol: Protocol::Cql, address: self.client.ip(), role: self.principal() }
    }

    async fn define(&self, plan: &define::Plan) -> Result<QueryResult, ErrorMessage> {
        let report = |code| self.origin().report(code, || plan.summary());
        self.guard(|guardrails| plan.breach(guardrails)).inspect_err(|_| report(Some(&codes::GUARDRAIL)))?;
        if let Some(Caller { access, principal, .. }) =
            self.caller.as_ref().filter(|_| plan.permission() == Permission::Create)
        {
            access.check_creation(principal).await.map_err(|error| caller::refused(&error))?;
        }
        let cluster = Cluster::internal(&self.connection, protocol::Consistency::Quorum);
        let arbiter = ClusterArbiter { cluster, moment: self.moment() };
        let outcome = plan.carry_out_with(&self.shared().parts.operator, &arbiter, report).await?;
        // A view has no permissions of its own.
        let created = outcome.created().filter(|_| plan.permission() == Permission::Create);
        if let (Some(Caller { access, principal, .. }), Some(resource)) = (&self.caller, created)
            && let Err(error) = access.created(principal, resource, self.client.ip()).await
        {
            self.warnings.borrow_mut().push(format!("the creator of {resource} has no permissions on it yet: {error}"));
        }
        // The batch log's keyspace needs a majority, which may be away at the first batch. That batch tries again.
        let has_peers = self.shared().parts.coordinators.ring().peek().nodes.len() > 1;
        if has_peers && matches!(outcome.created(), Some(kula_access::Resource::Keyspace(_))) {
            drop(super::stored::batch_log(self.shared()).await);
        }
        self.warnings.borrow_mut().extend(outcome.warnings);
        Ok(outcome.change.map_or(QueryResult::Void, QueryResult::SchemaChanged))
    }

    async fn roles(&self, plan: &roles::Plan, columns: RowsMetadata) -> Result<QueryResult, AccessError> {
        let Caller { access, principal, .. } = self.caller.as_ref().ok_or(AccessError::Off)?;
        let take_idle = |idle: &roles::Idle| {
            let warning = idle.check(principal, &access.rights());
            let report = |error: &AccessError| self.origin().report(Some(error.code()), || idle.command.clone());
            self.warnings.borrow_mut().push(warning.inspect_err(report)?);
            Ok(QueryResult::Void)
        };
        let (change, is_conditional) = match plan {
            roles::Plan::List(listing) => {
                let rows = listing.rows(&access.rights(), principal, columns).map(QueryResult::Rows);
                return rows.inspect_err(|error| self.origin().report(Some(error.code()), || "LIST".into()));
            }
            roles::Plan::Idle(idle) => return take_idle(idle),
            roles::Plan::Change { change, is_conditional } => (change, *is_conditional),
        };
        if let Some(idle) = roles::Idle::on_default_superuser(change, &access.rights()) {
            return take_idle(&idle);
        }
        self.receipt.keep(self.shared().parts.access_log.record_role_change(
            self.as_client(),
            change,
            &access.rights(),
        ));
        let outcome =
            access.change(principal, change.clone(), self.client.ip(), kula_access::limits::AGREE_TIMEOUT).await;
        self.origin().report(outcome.as_ref().err().map(AccessError::code), || change.to_string());
        if outcome.is_ok() {
            self.warnings.borrow_mut().extend(change.remainder(&access.rights()));
        } else if matches!(outcome, Err(AccessError::Exists { .. })) {
            self.warnings.borrow_mut().extend(change.kept_password(&access.rights()));
        }
        match outcome {
            Err(error) if !(is_conditional && roles::is_unmet_condition(&error)) => Err(error),
            Ok(()) | Err(_) => Ok(QueryResult::Void),
        }
    }

    async fn select(
        &self,
        statement: &Statement,
        plan: &select::Plan,
        metadata: RowsMetadata,
        parameters: &QueryParameters,
        running: Option<&Running<'_>>,
    ) -> Result<QueryResult, ErrorMessage> {
        let (memory, are_together) = (RefCell::new(None), Cell::new(false));
        let (bound, tombstones) = (bind(statement, &parameters.values)?, TombstoneCount::default());
        let cluster = self.within(self.cluster(&parameters.options)?, statement.timeout(&bound)?);
        let cluster = Cluster {
            page_memory: Some(&memory),
            are_together: Some(&are_together),
            tombstones: Some(&tombstones),
            cancellation: running.map(|running| &running.cancellation),
            ..cluster
        };
        let table = match &plan.table.source {
            Source::Rows(table) | Source::Bucket(table) | Source::Typed(table) => Some(table.identity()),
            Source::View(view) => Some(view.id),
            Source::Virtual => None,
        };
        // Drivers read the system's tables to connect.
        if table.is_some() {
            self.guard(|it| {
                let of_filtering = plan.allows_filtering.then(|| it.of_filtering()).flatten();
                worst([of_filtering, it.of_level(cluster.consistency, false)])
            })?;
        }
        let query = Query { statement, bound: &bound, table };
        let (position, moment) = (self.position(&query, parameters)?, self.moment());
        let (earlier, position) = position.as_deref().map(Progress::split).unzip();
        let resumed = running.zip(earlier.flatten());
        if let Some((running, earlier)) = resumed {
            running.resume(earlier);
            if self.shared().paged.is_cancelled(earlier.id) {
                running.cancellation.cancel();
            }
        }
        let page_size = if table.is_some() && !plan.may_sort() {
            self.allowed_page_size(parameters.page_size)
        } else {
            parameters.page_size
        };
        let request = PageRequest { bound: &bound, moment: &moment, page_size, position, metadata };
        if let Some(trace) = &self.trace {
            trace.note_access(plan.access_path());
        }
        let page = Running::unless_cancelled(running, pin!(plan.page(&cluster, request))).await;
        if let Some(((running, _), client)) = resumed.zip(self.connection.client.get()) {
            let has_next = matches!(&page, Some(Ok(page)) if page.next.is_some());
            self.shared().note_page(client, &running.execution(), has_next);
        }
        let Some(page) = page else { return Err(Failure::Cancelled.of_read(cluster.consistency)) };
        let page = page.map_err(|error| match error {
            SelectError::Refused(refusal) => statement.refused(&refusal),
            SelectError::Read(error) => error,
            SelectError::Changed => unreachable!("such a page begins again"),
        })?;
        let is_many = |count: &usize| {
            (1..*count as u64).contains(&self.shared().parts.guardrails.peek().tombstone_warn_threshold)
        };
        let many = Some(tombstones.highest.get()).filter(|count| *count > 0).filter(is_many);
        self.warnings.borrow_mut().extend(page.warnings(plan, many));
        if many.is_some()
            && let Source::Rows(table) | Source::Typed(table) = &plan.table.source
        {
            let (meter, now) = (&self.shared().parts.usage.statements, cluster.coordinators().clock().mono());
            meter.record_tombstones(table.id, timing::shown(statement), tombstones.highest.get() as u64, now);
        }
        let next = page.next.as_deref();
        let with_progress = next.zip(running).map(|(next, it)| self.shared().progress(&it.execution()).before(next));
        Ok(self.finish(page.rows, &query, with_progress.as_deref().or(next)))
    }

    /// The position of a page is the digest of the schema and the number of rows before the page.
    fn describe(
        &self,
        statement: &Statement,
        plan: &describe::Plan,
        metadata: RowsMetadata,
        parameters: &QueryParameters,
    ) -> Result<QueryResult, ErrorMessage> {
        let query = Query { statement, bound: &[], table: None };
        let (rows, digest) = self.shared().with_view(|view| (plan.rows(view), view.schema.digest().0.to_be_bytes()));
        let rows = rows.map_err(|refusal| statement.refused(&refusal))?;
        let first = match self.position(&query, parameters)? {
            None => 0,
            Some(position) => {
                let count = position.strip_prefix(&digest).and_then(|count| count.try_into().ok());
                let changed = || refused(Reason::rule("the schema", "has changed since the page before; ask again"));
                u32::from_be_bytes(count.ok_or_else(changed)?)
            }
        };
        let count = parameters.page_size.unwrap_or(u32::MAX);
        let mut page = RowsWriter::new(metadata);
        let shown = rows.iter().skip(first as usize).take(count as usize);
        shown.flat_map(|row| &row.0).for_each(|value| page.push(value.as_deref()));
        // As in Cassandra a full page has a position, even if no row follows.
        let end = Some(first.saturating_add(count)).filter(|end| count > 0 && (*end as usize) <= rows.len());
        let next = end.map(|end| [&digest[..], &end.to_be_bytes()].concat());
        Ok(self.finish(page, &query, next.as_deref()))
    }

    fn position<'p>(
        &self,
        query: &Query,
        parameters: &'p QueryParameters,
    ) -> Result<Option<std::borrow::Cow<'p, [u8]>>, ErrorMessage> {
        let Some(state) = parameters.paging_state.as_ref().filter(|state| !state.is_empty()) else { return Ok(None) };
        let foreign = |error: ForeignState| failure::error(ErrorKind::Invalid, error, &codes::PAGING_STATE);
        query.open(state, &self.shared().parts.coordinators.ring().peek()).map(Some).map_err(foreign)
    }

    fn finish(&self, rows: RowsWriter, query: &Query, next: Option<&[u8]>) -> QueryResult {
        let state = next.map(|next| query.seal(next, &self.shared().parts.coordinators.ring().peek()));
        QueryResult::Rows(rows.finish(state))
    }

    /// The cluster with the deadline of `USING TIMEOUT`, if there is one.
    fn within<'a>(&self, cluster: Cluster<'a>, timeout: Option<Timeout>) -> Cluster<'a> {
        let Some(timeout) = timeout else { return cluster };
        self.warnings.borrow_mut().extend(timeout.warning());
        Cluster { until: Some(cluster.coordinators().clock().mono().after(timeout.granted())), ..cluster }
    }

    /// A batch whose statements come one by one. All are checked before the first is written.
    async fn batch(&self, batch: &mut Batch) -> Result<QueryResult, ErrorMessage> {
        let (statements, options) = (&batch.statements, &batch.options);
        let kind = match batch.kind {
            BatchKind::Logged => WriteKind::Batch,
            BatchKind::Unlogged => WriteKind::UnloggedBatch,
            BatchKind::Counter => WriteKind::Counter,
        };
        if let Some(trace) = &self.trace {
            trace.begin(&format!("a batch of {} statements", statements.len()), options.consistency);
        }
        let cluster = self.cluster_for_write(options)?;
        // Most batches repeat one statement, which is found and checked once for each run of it.
        let (mut runs, mut timeout) = (Vec::new(), None);
        for run in statements.chunk_by(|one, other| one.statement == other.statement) {
            let statement = match &run[0].statement {
                protocol::StatementId::Text(text) => Arc::new(self.statement(text.clone(), options.keyspace.as_ref())?),
                protocol::StatementId::Prepared(id) => self.prepared(id)?.1.statement.clone(),
            };
            let Some(plan) = statement.modification().filter(|plan| plan.batch.is_none()) else {
                return Err(refused(Reason::rule("a batch", "holds INSERT, UPDATE and DELETE, and nothing else")));
            };
            self.authorize(&statement.plan)?;
            for sent in run.iter().filter(|_| !plan.timeouts.is_empty()) {
                timeout = timeout.into_iter().chain(statement.timeout(&bind(&statement, &sent.values)?)?).min();
            }
            self.warn_once(statement.warning);
            runs.push((statement, run));
        }
        let distinct = runs.iter().map(|(statement, _)| &**statement);
        data_use::record_batch(&self.shared().parts.access_log, self.as_client(), distinct, &self.receipt)
            .map_err(|it| self.refusal(&it))?;
        let cluster = self.within(cluster, timeout);
        self.table.set(runs.first().and_then(|(first, _)| timing::table_of(first)));
        let timed = runs.first().and_then(|(first, _)| Timed::begin(self, first.clone(), true));
        let _running = timed.as_ref().and_then(|timed| self.enter(&runs[0].0, true, timed.began, None));
        let plans = || runs.iter().filter_map(|(statement, _)| statement.modification());
        let each = runs.iter().flat_map(|(statement, run)| run.iter().map(move |sent| (statement, &sent.values)));
        if plans().any(modify::Plan::is_conditional) {
            let steps = each.map(|(statement, values)| {
                bind(statement, values).map(|bound| BoundStatement { statement: statement.clone(), bound })
            });
            let (steps, serial) = (steps.collect::<Result<_, _>>()?, options.serial_consistency);
            let masks = self.masks(plans().flat_map(modify::Plan::tables));
            return Box::pin(conditional::carry_out(cluster, steps, kind, serial, self.moment(), masks)).await;
        }
        // One moment, so that elements which the statements append to a list keep their order.
        let moment = self.moment_of_write(cluster, plans().any(modify::Plan::reads_lists));
        let (mut writes, mut bound) = (modify::Writes::of_statements(statements.len()), Vec::new());
        for (statement, values) in each {
            let Some(plan) = statement.modification() else { unreachable!("each statement was checked") };
            plan.markers.bind_into(values, &mut bound).map_err(|refusal| statement.refused(&refusal))?;
            write::add_changes(&cluster, statement, plan, &bound, &moment, &mut writes).await?;
        }
        // The values are released while they are in the processor's cache.
        drop((bound, runs));
        batch.statements = Vec::new();
        let writes = write::finish(&cluster, writes);
        cluster.guard_writes(&writes, moment.now)?;
        self.warnings.borrow_mut().extend(client_clock::watch(cluster, self.client.ip(), moment.now, &writes));
        self.warnings.borrow_mut().extend(write::size_warning(&writes, kind));
        write::carry_out(cluster, writes, kind).await.map(|()| QueryResult::Void)
    }

    fn cluster_for_write(&self, options: &RequestOptions) -> Result<Cluster<'_>, ErrorMessage> {
        if serial_of(options.consistency).is_some() {
            let rule = "are no consistency of a write; use QUORUM, and with IF a driver's serial consistency";
            return Err(refused(Reason::rule("SERIAL and LOCAL_SERIAL", rule)));
        }
        self.cluster(options)
    }

    fn cluster(&self, options: &RequestOptions) -> Result<Cluster<'_>, ErrorMessage> {
        let quorum = || serial_of(options.consistency).unwrap_or(kula_paxos::Serial::Global).quorum();
        let date = |micros| {
            let not_a_date = |_| refused(Reason::rule("the timestamp of a request", "is no date"));
            Timestamp::from_micros(micros).map_err(not_a_date)
        };
        Ok(Cluster {
            connection: &self.connection,
            consistency: options.consistency,
            level: options.consistency.level().unwrap_or_else(quorum),
            date: options.timestamp_micros.map(date).transpose()?,
            now: options.now_seconds.map(|seconds| date(i64::from(seconds) * 1_000_000)).transpose()?,
            trace: self.trace.as_deref(),
            page_memory: None,
            are_together: None,
            tombstones: None,
            until: None,
            time_limit: self.time_limit(),
            request: Some(self),
            cancellation: None,
        })
    }

    /// A request that sets an element by position cannot be retried anyway, and that element must stay before new ones.
    fn moment_of_write(&self, cluster: Cluster<'_>, reads_lists: bool) -> Moment {
        self.moment().requested_at(cluster.date.filter(|_| !reads_lists))
    }

    fn moment(&self) -> Moment {
        let coordinators = &self.shared().parts.coordinators;
        Moment::new(coordinators.clock().wall(), self.connection.random(), coordinators.ring().peek().partitioner)
    }
}

fn bind(statement: &Statement, values: &Values) -> Result<Vec<Datum>, ErrorMessage> {
    statement.markers().bind(values).map_err(|refusal| statement.refused(&refusal))
}

fn refused(reason: Reason) -> ErrorMessage {
    failure::of_refusal(&Refusal::from(reason), "")
}

fn unprepared(id: &[u8]) -> ErrorMessage {
    let kind = ErrorKind::Unprepared { id: Bytes::copy_from_slice(id) };
    failure::error(kind, "the statement must be prepared at this node again", &codes::STATEMENT_UNPREPARED)
}
