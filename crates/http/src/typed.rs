//! Handlers for typed values: counters, sets, flags, maps and carts (`docs/reference/http.md`, "Typed values").

use crate::{
    admission::{Admission, end_turn},
    answer::{self, Participation},
    body::SizeLimit,
    data::check_write,
    front::Front,
    head::Head,
    problem::{KULA_CONTEXT, Problem},
    refusal::Refusal,
    request::Request,
    route::{self, KeyQuery, Parameter, TableName, parameter, parameters},
    scan::{self, KeyJson, ScanQuery},
};
use actix_web::{
    HttpResponse,
    http::{Method, header::HeaderValue},
};
use kula_coordinator::{AnswerCost, Applied, RowsAnswer, WriteAnswer};
use kula_crdt::{
    CrdtError, Listed, Operation, Options, PageQuery, Target,
    limits::{BODY_BYTES_MAX, PAGE_ELEMENTS, PAGE_ELEMENTS_MAX},
};
use kula_operator::codes;
use kula_resources::{Kind, Turn, cost};
use serde::Serialize;
use serde_json::{Value, json};

/// A key of a typed table as path and query name it, and the page that is wanted of its value.
struct Named {
    target: Target,
    after: Option<String>,
    limit: Option<usize>,
}

#[derive(Serialize)]
struct ValueJson<'a> {
    #[serde(flatten)]
    key: Option<KeyJson<'a>>,
    #[serde(rename = "type")]
    kind: &'static str,
    value: &'a Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<&'a str>,
}

impl Named {
    fn parse(front: &Front, table: &TableName<'_>, key: &str, query: &str) -> Result<Named, Problem> {
        front.open()?;
        let (mut after, mut limit, mut keys) = (None, None, KeyQuery::default());
        for Parameter { name, value } in parameters(query) {
            match name.as_ref() {
                "after" => after = Some(value.text().into_owned()),
                "limit" => {
                    let number = value.text().parse().ok().filter(|number| (1..=PAGE_ELEMENTS_MAX).contains(number));
                    limit = Some(number.ok_or_else(|| parameter("limit", "it is 1 to 10000"))?);
                }
                "key-encoding" => drop(keys.take(&name, &value)?),
                other => return Err(parameter(other, "a typed value knows after, limit and key-encoding").into()),
            }
        }
        let key = route::key(key, keys.encoding)?;
        Ok(Named { target: Target { table: front.crdts.table(&table.keyspace, &table.name)?, key }, after, limit })
    }

    async fn turn<'f>(&self, admission: Admission<'f>, kind: Kind, cost: Option<u64>) -> Result<Turn<'f>, Problem> {
        admission.take(Some(&self.target.table), Some(&self.target.key), kind, cost).await
    }

    fn page(&self) -> PageQuery<'_> {
        PageQuery { after: self.after.as_deref(), limit: self.limit.unwrap_or(PAGE_ELEMENTS) }
    }
}

fn read_options(front: &Front, head: &Head<'_>) -> Options {
    Options { level: head.consistency, deadline: front.clock().mono().after(front.read_timeout(head)) }
}

pub(crate) async fn serve(
    front: &Front,
    table: &TableName<'_>,
    key: &str,
    request: Request<'_>,
) -> Result<HttpResponse, Problem> {
    let named = Named::parse(front, table, key, request.query)?;
    if request.method.is_safe() { get(front, &named, &request).await } else { write(front, named, request).await }
}

async fn get(front: &Front, named: &Named, request: &Request<'_>) -> Result<HttpResponse, Problem> {
    let head = request.head;
    if head.if_match {
        return Err(Refusal::NotThereYet { what: "If-Match on a read" }.into());
    }
    if head.context.is_some() {
        return Err(Refusal::Header { name: "Kula-Context", accepts: "for changes of a typed value only" }.into());
    }
    let options = read_options(front, head);
    let turn = named.turn(request.admission(front, options.deadline), Kind::Read, None).await?;
    let found = front.crdts.read(&named.target, named.page(), options).await;
    let found = end_turn(turn, found, |found| Some(found.read.cost()))?;
    let (kind, context) = (named.target.table.kind.as_str(), Some(found.context.as_str()));
    let body = ValueJson { key: None, kind, value: &found.page.value, context, next: found.page.next.as_deref() };
    let mut response = with_replicas(answer::json(&body), &found.read);
    if let Ok(context) = HeaderValue::from_str(&found.context) {
        response.headers_mut().insert(KULA_CONTEXT, context);
    }
    Ok(response)
}

async fn write(front: &Front, named: Named, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Request { head, share, .. } = request;
    check_write(head, &KeyQuery::default())?;
    if named.after.is_some() || named.limit.is_some() {
        return Err(parameter(if named.after.is_some() { "after" } else { "limit" }, "for GET and HEAD only").into());
    }
    for (is_given, name) in [(head.ttl.is_some(), "Kula-TTL"), (head.timestamp.is_some(), "Kula-Timestamp")] {
        if is_given {
            return Err(Refusal::Header {
                name,
                accepts: "not for typed values, which have no date and do not expire",
            }
            .into());
        }
    }
    let (operation, bytes) = match *request.method {
        Method::DELETE => (Operation::clear(), 0),
        _ => {
            head.check_json()?;
            let limit = SizeLimit { bytes_max: BODY_BYTES_MAX, past: |max| Refusal::ValueTooLarge { max } };
            let (body, _memory) = request.body(limit, front.clock()).await?;
            let json = serde_json::from_slice(&body).map_err(|error| Refusal::Json { what: error.to_string() })?;
            let read = if *request.method == Method::PUT { Operation::assign } else { Operation::parse };
            (read(&named.target.table, &json)?, body.len())
        }
    };
    let options = Options { level: head.consistency, deadline: front.clock().mono().after(front.write_timeout(head)) };
    let _room = share.write(bytes, front.clock(), options.deadline).await?;
    let cost = Some(cost::of_write(1, bytes));
    let turn = named.turn(request.admission(front, options.deadline), Kind::Write, cost).await?;
    let written = front.crdts.apply(named.target, operation, head.context, head.idempotency_key, options).await;
    let WriteAnswer { acked, rf, hinted, guests, replicas, timing, .. } = end_turn(turn, written, |_| None)?;
    Ok(answer::written(&kula_kv::WriteAnswer { acked, rf, hinted, guests, context: None, replicas, timing }))
}

/// The stored entries of a page of a value.
pub(crate) async fn history(
    front: &Front,
    table: &TableName<'_>,
    key: &str,
    request: Request<'_>,
) -> Result<HttpResponse, Problem> {
    let named = Named::parse(front, table, key, request.query)?;
    let options = read_options(front, request.head);
    let turn = named.turn(request.admission(front, options.deadline), Kind::Read, None).await?;
    let history = front.crdts.history(&named.target, named.page(), options).await;
    let (entries, read) = end_turn(turn, history, |(_, read)| Some(read.cost()))?;
    let mut stored = Vec::new();
    kula_lattice::codec::encode_partition(&read.partition, &mut stored);
    let kind = named.target.table.kind.as_str();
    let body = json!({"type": kind, "entries": entries, "bytes": stored.len(), "more": read.next.is_some()});
    Ok(with_replicas(answer::json(&body), &read))
}

/// A page of a table's keys, each with the first page of its value.
pub(crate) async fn list(front: &Front, table: &TableName<'_>, request: Request<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    let query = ScanQuery::parse(request.query)?;
    let (table, options) = (front.crdts.table(&table.keyspace, &table.name)?, read_options(front, request.head));
    let turn = request.admission(front, options.deadline).take(Some(&table), None, Kind::Scan, None).await?;
    let listing = front.crdts.list(&table, query.after.clone(), query.limit as usize, options).await;
    let listing = end_turn(turn, listing, |listing| Some(cost::RANGES + listing.values.len() as u64 / 4))?;
    let lines = listing.values.iter().map(|Listed { key, page }| ValueJson {
        key: Some(KeyJson::of(key, query.keys.encoding)),
        kind: table.kind.as_str(),
        value: &page.value,
        context: None,
        next: page.next.as_deref(),
    });
    Ok(scan::lines(lines, listing.next.as_ref(), &query))
}

fn with_replicas(mut response: HttpResponse, read: &RowsAnswer) -> HttpResponse {
    let RowsAnswer { acked, rf, ref replicas, timing, .. } = *read;
    for (name, value) in (Participation { acked, rf, hinted: 0, guests: 0, replicas, timing }).headers() {
        response.headers_mut().insert(name, value);
    }
    response
}

impl From<CrdtError> for Problem {
    fn from(error: CrdtError) -> Self {
        let (detail, applied): (_, Applied) = (error.to_string(), error.applied());
        let code = codes::of_crdt(&error);
        let hint = match error {
            CrdtError::Coordinator(error) => return error.into(),
            CrdtError::BadContext(error) => return kula_kv::KvError::BadContext(error).into(),
            CrdtError::Untyped { .. } => "use /kv for this table; kula table create --type makes a typed one",
            CrdtError::Form { .. } => "correct the body; kula table show names the table's type",
            CrdtError::Limit { .. } => "send it as several smaller operations, or use shorter names",
            CrdtError::Overflow { .. } | CrdtError::Stored(_) => "add an amount of the other sign, or remove the value",
            CrdtError::TooManyAdditions { .. } => {
                "bring a majority of the key's owners back; remove an item and add it anew"
            }
            CrdtError::ContextOutdated { .. } => "read the value again, and remove with the new context",
            CrdtError::RetryTooLate { .. } => "read the value to see whether it has the operation",
        };
        Problem::new(code, detail, hint).applied(applied.into())
    }
}
