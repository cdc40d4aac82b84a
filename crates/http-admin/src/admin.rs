//! Routes for operators: status, ring and schema as JSON, commands, metrics, the list of routes.

use actix_web::{
    HttpResponse,
    http::{Method, header::ContentType},
};
use kula_access::{Permission, Resource};
use kula_access_log::Use;
use kula_actor::METRICS_CONTENT_TYPE;
use kula_http::{
    answer::{self, GetResponse},
    body::SizeLimit,
    caller::Caller,
    data::Keyed,
    front::Front,
    head::Head,
    limits,
    problem::{Applied, Problem},
    refusal::Refusal,
    request::Request,
    route::{self, Parameter, TableName},
    translate,
};
use kula_kv::Found;
use kula_operator::{
    AlterKeyspace, AlterTable, CommitPlan, CreateKeyspace, CreateTable, OperatorError, PlanChange, RecoverRing,
    StartTask, Steer,
};
use serde::{Serialize, de::DeserializeOwned};

/// The OpenAPI document. A test compares it with the actual routes.
pub const OPENAPI: &str = include_str!("../../../docs/openapi.json");

pub fn openapi() -> HttpResponse {
    HttpResponse::Ok().content_type(ContentType::json()).body(OPENAPI)
}

pub(crate) async fn metrics(front: &Front) -> HttpResponse {
    HttpResponse::Ok().content_type(METRICS_CONTENT_TYPE).body(front.operator.metrics_with_tables().await)
}

/// Keys are data, so they need the permission to read their table.
/// Keys whose reads are audited are left out, because pages ask for these views every second.
pub(crate) fn may_read(front: &Front, request: &Request<'_>) -> impl Fn(&str, &str) -> bool {
    move |keyspace: &str, table: &str| {
        let table = Resource::Table { keyspace, table };
        let is_audited = front.access_log.covers(request.client().role, Use::Read, &[table]);
        !is_audited && request.need(Permission::Select, table).is_ok()
    }
}

pub(crate) async fn usage(front: &Front, request: &Request<'_>) -> Result<HttpResponse, Problem> {
    let mut table = None;
    for Parameter { name, value } in route::parameters(request.query) {
        match name.as_ref() {
            "table" => table = Some(value.text().into_owned()),
            other => return Err(route::parameter(other, "the route of usage knows table").into()),
        }
    }
    Ok(answer::json(&front.operator.usage_report(table.as_deref(), may_read(front, request)).await?))
}

pub fn ring(front: &Front, query: &str) -> Result<HttpResponse, Problem> {
    let mut keyspace = None;
    for Parameter { name, value } in route::parameters(query) {
        match name.as_ref() {
            "keyspace" => keyspace = Some(value.text().into_owned()),
            other => return Err(route::parameter(other, "the ring's route knows keyspace").into()),
        }
    }
    let ring = front.operator.ring(keyspace.as_deref())?;
    Ok(answer::json(&RingAtNode { ring, node_id: front.me, cql_port: front.cql_port }))
}

/// A ring, and the facts by which a client finds and recognises the CQL service of the node that answers.
#[derive(serde::Serialize)]
struct RingAtNode<R> {
    #[serde(flatten)]
    ring: R,
    node_id: kula_types::NodeId,
    cql_port: Option<u16>,
}

/// The cluster's time, for clients that date their own writes.
pub fn time(front: &Front) -> Result<HttpResponse, Problem> {
    front.open()?;
    Ok(answer::json(&serde_json::json!({ "now_us": front.clock().wall().micros() })))
}

pub(crate) async fn create_keyspace(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    let command: CreateKeyspace = read_command(front, &mut request).await?;
    let name = command.name.clone();
    check_creator(&request).await?;
    let made = front.operator.create_keyspace(command, request.head.change_timeout).await;
    answer_creator(made, Resource::Keyspace(&name), &request).await
}

pub fn keyspace(front: &Front, keyspace: &str) -> Result<HttpResponse, Problem> {
    Ok(answer::json(&front.operator.keyspace(keyspace)?))
}

pub(crate) async fn alter_keyspace(
    front: &Front,
    keyspace: &str,
    mut request: Request<'_>,
) -> Result<HttpResponse, Problem> {
    front.open()?;
    let command: AlterKeyspace = read_command(front, &mut request).await?;
    Ok(answer::json(&front.operator.alter_keyspace(keyspace, command, request.head.change_timeout).await?))
}

pub(crate) async fn drop_keyspace(front: &Front, keyspace: &str, head: &Head<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    Ok(removed(front.operator.remove_keyspace(keyspace, head.change_timeout).await?))
}

fn removed(warning: Option<String>) -> HttpResponse {
    let mut answer = HttpResponse::NoContent();
    if let Some(warning) = warning {
        // Names of nodes are their operator's text.
        answer.insert_header(("Kula-Warning", warning.escape_default().to_string()));
    }
    answer.finish()
}

/// Clears the count of hints that could not be kept for `target`, because an operator has repaired that node.
pub(crate) async fn healed(front: &Front, target: &str, head: &Head<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    front.operator.healed(target, front.write_timeout(head)).await?;
    Ok(HttpResponse::NoContent().finish())
}

pub(crate) async fn table(front: &Front, table: &TableName<'_>) -> Result<HttpResponse, Problem> {
    Ok(answer::json(&front.operator.table_definition(&table.keyspace, &table.name).await?))
}

pub(crate) async fn alter_table(
    front: &Front,
    table: &TableName<'_>,
    mut request: Request<'_>,
) -> Result<HttpResponse, Problem> {
    front.open()?;
    let command: AlterTable = read_command(front, &mut request).await?;
    match command.checked()?.audit() {
        Some(level) => record_audit(front, &request, Use::setting(level), table.resource(), level)?,
        None => request.record(front, Use::Schema, &[table.resource()]).map(drop)?,
    }
    let timeout = request.head.change_timeout;
    Ok(answer::json(&front.operator.alter_table(&table.keyspace, &table.name, command, timeout).await?))
}

pub(crate) async fn drop_table(front: &Front, table: &TableName<'_>, head: &Head<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    Ok(removed(front.operator.remove_table(&table.keyspace, &table.name, head.change_timeout).await?))
}

pub(crate) async fn create_table(
    front: &Front,
    keyspace: &str,
    mut request: Request<'_>,
) -> Result<HttpResponse, Problem> {
    front.open()?;
    let command: CreateTable = read_command(front, &mut request).await?;
    let name = command.name.clone();
    check_creator(&request).await?;
    if let Some(level) = command.clone().checked()?.options.audit() {
        let table = Resource::Table { keyspace, table: &*name };
        record_audit(front, &request, Use::Audit { needs_superuser: false }, table, level)?;
    }
    let made = front.operator.create_table(keyspace, command, request.head.change_timeout).await;
    answer_creator(made, Resource::Table { keyspace, table: &name }, &request).await
}

/// Records a command that sets the audit of a table.
fn record_audit(
    front: &Front,
    request: &Request<'_>,
    access: Use,
    table: Resource<&str>,
    level: kula_access::Audit,
) -> Result<(), Problem> {
    let statement = || format!("{} {} audit={level}", request.method, request.path);
    request.receipt.keep(front.access_log.record(request.client(), access, &[table], statement)?);
    Ok(())
}

async fn check_creator(request: &Request<'_>) -> Result<(), Problem> {
    let Some(Caller { access, principal, .. }) = request.caller else { return Ok(()) };
    Ok(access.check_creation(principal).await?)
}

/// Gives a role the permissions on what it has created, also if some nodes lack that yet.
async fn answer_creator(
    made: Result<impl Serialize, OperatorError>,
    resource: Resource<&str>,
    request: &Request<'_>,
) -> Result<HttpResponse, Problem> {
    if let (Ok(_) | Err(OperatorError::NotEverywhere { .. }), Some(Caller { access, principal, address, .. })) =
        (&made, request.caller)
    {
        access.created(principal, resource, *address).await.map_err(|error| {
            let detail = format!("{resource} is created, and its creator has no permissions on it yet: {error}");
            Problem { detail, ..Problem::from(error).applied(Applied::Unknown) }
        })?;
    }
    Ok(created(&made?))
}

/// Starts a long job on every node.
pub(crate) async fn start_task(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    let command: StartTask = read_command(front, &mut request).await?;
    let started = front.operator.start_task(command).await?;
    let body = serde_json::to_vec(&started).unwrap_or_default();
    Ok(HttpResponse::Accepted().content_type(ContentType::json()).body(body))
}

pub(crate) async fn steer_task(front: &Front, task: &str, steer: Steer) -> Result<HttpResponse, Problem> {
    front.open()?;
    Ok(answer::json(&front.operator.steer_task(task, steer).await?))
}

/// Plans a change of members.
pub(crate) async fn plan_change(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    let change: PlanChange = read_command(front, &mut request).await?;
    Ok(answer::json(&front.operator.plan_change(change, request.head.change_timeout).await?))
}

/// Commits the planned changes, as they were shown.
pub(crate) async fn commit_plan(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    let commit: CommitPlan = read_command(front, &mut request).await?;
    Ok(answer::json(&front.operator.commit_plan(commit, request.head.change_timeout).await?))
}

pub(crate) async fn abort_plan(front: &Front, head: &Head<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    Ok(answer::json(&front.operator.abort_plan(head.change_timeout).await?))
}

pub(crate) async fn finalize_upgrade(front: &Front, head: &Head<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    front.operator.finalize_upgrade(head.change_timeout).await?;
    Ok(answer::json(&front.operator.upgrade_plan()))
}

pub(crate) async fn recover_ring(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    let recover: RecoverRing = read_command(front, &mut request).await?;
    Ok(answer::json(&front.operator.recover(recover, request.head.change_timeout).await?))
}

pub(crate) async fn remove_snapshot(front: &Front, snapshot: &str) -> Result<HttpResponse, Problem> {
    front.open()?;
    Ok(answer::json(&front.operator.remove_snapshot(snapshot).await?))
}

/// This node's own copy of a key, without its other replicas, as a GET would show it.
pub(crate) async fn replica(front: &Front, key: Keyed, head: &Head<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    let deadline = front.clock().mono().after(front.read_timeout(head));
    let Keyed { target, query } = key;
    let cell = front.operator.replica_cell(target, query.resolve_lww, deadline).await?;
    let response = GetResponse { context: cell.context.as_deref(), etag: Some(&cell.digest), participation: None };
    match cell.found {
        Found::Nothing => Err(translate::no_such_key(cell.context)),
        Found::One(value) => Ok(response.one(value)),
        Found::Siblings { ref siblings, more } => Ok(response.siblings(siblings, more)),
    }
}

pub(crate) async fn tombstone(front: &Front, key: Keyed, head: &Head<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    let deadline = front.clock().mono().after(front.read_timeout(head));
    Ok(answer::json(&front.operator.tombstone_with_seal(key.target, deadline).await?))
}

/// A question or a command for an actor that was added to the node.
pub(crate) async fn added(front: &Front, actor: &str, request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Request { method, query, head, .. } = request;
    if !front.routes.names().any(|name| name == actor) {
        return Err(Refusal::NoSuchRoute.into());
    }
    if front.routes.shows_data(actor) {
        request.need(Permission::Select, Resource::AllKeyspaces)?;
    }
    if front.routes.is_audited(actor) {
        request.record(front, Use::Read, &[Resource::AllKeyspaces])?;
    }
    let is_command = *method == Method::POST;
    if !is_command && !matches!(*method, Method::GET | Method::HEAD) {
        return Err(Refusal::MethodNotAllowed { allow: "GET, HEAD, POST" }.into());
    }
    let query = route::parameters(query).map(|pair| (pair.name.into_owned(), pair.value.text().into_owned())).collect();
    let timeout = if is_command { front.write_timeout(head) } else { front.read_timeout(head) };
    let deadline = front.clock().mono().after(timeout);
    match tokio::time::timeout(timeout, front.routes.ask(actor, is_command, query, deadline)).await {
        Ok(answer) => Ok(answer::json(&answer?)),
        Err(_) => Err(translate::silent()),
    }
}

pub fn created(value: &impl Serialize) -> HttpResponse {
    HttpResponse::Created().content_type(ContentType::json()).body(serde_json::to_vec(value).unwrap_or_default())
}

pub(crate) async fn read_command<T: DeserializeOwned>(front: &Front, request: &mut Request<'_>) -> Result<T, Problem> {
    request.head.check_json()?;
    let past = |max| Refusal::Json { what: format!("a command has at most {max} bytes") };
    let limit = SizeLimit { bytes_max: limits::COMMAND_BYTES_MAX, past };
    Ok(parse(&request.body(limit, front.clock()).await?.0)?)
}

/// Strict JSON: the refusal names line and column.
fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    serde_json::from_slice(body).map_err(|error| Refusal::Json { what: error.to_string() })
}
