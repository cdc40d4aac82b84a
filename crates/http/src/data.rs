//! Handlers for one key: GET, HEAD, PUT, DELETE.

use crate::{
    admission::{cost_of_values, end_turn},
    answer::{self, GetResponse, Participation},
    body::SizeLimit,
    conditional,
    front::Front,
    head::{self, Head},
    problem::Problem,
    refusal::Refusal,
    request::Request,
    route::{self, KeyQuery, TableName},
    translate,
};
use actix_web::HttpResponse;
use kula_actor::Reply;
use kula_kv::{Change, Found, Read, ReadAnswer, Target, Write};
use kula_types::{PartitionKey, limits::VALUE_BYTES_MAX};

/// A key as path and query name it, and how it is to be shown.
pub struct Keyed {
    pub target: Target,
    pub query: KeyQuery,
}

impl Keyed {
    pub fn parse(table: &TableName<'_>, key: &str, query: &str) -> Result<Self, Refusal> {
        let query = KeyQuery::parse(query)?;
        let key = route::key(key, query.encoding)?;
        Ok(Keyed { target: target(table, key), query })
    }
}

pub fn target(table: &TableName<'_>, key: PartitionKey) -> Target {
    Target { keyspace: table.keyspace.to_string(), table: table.name.to_string(), key }
}

pub(crate) async fn get(front: &Front, key: Keyed, request: &Request<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    let head = request.head;
    if head.if_match {
        return Err(Refusal::NotThereYet { what: "If-Match on a read" }.into());
    }
    if head.serial.is_some() {
        return Box::pin(conditional::get(front, key, request)).await;
    }
    let deadline = front.clock().mono().after(front.read_timeout(head));
    let turn = request.admission(front, deadline).read(&key.target).await?;
    let (reply, pending) = Reply::pair();
    front.keys.read(Read {
        target: key.target,
        context: head.context.map(str::to_string),
        resolve_lww: key.query.resolve_lww,
        consistency: head.consistency,
        deadline,
        reply,
    });
    let answer = front.await_answer(deadline, pending).await;
    shown(&end_turn(turn, answer, |answer| Some(cost_of_values([&answer.found])))?, head)
}

pub fn shown(answer: &ReadAnswer, head: &Head<'_>) -> Result<HttpResponse, Problem> {
    let participation = Participation::of_read(answer);
    let (context, etag) = (answer.context.as_deref(), answer.etag.as_deref());
    let response = GetResponse { context, etag, participation: Some(participation) };
    let is_known = head.if_none_match.zip(etag).is_some_and(|(known, etag)| answer::matches(known, etag));
    match &answer.found {
        Found::Nothing => {
            let headers = Participation::of_read(answer).headers().collect();
            Err(Problem { headers, ..translate::no_such_key(answer.context.clone()) })
        }
        _ if is_known => Ok(response.not_modified()),
        Found::One(value) => Ok(response.one(value.clone())),
        Found::Siblings { siblings, more } => Ok(response.siblings(siblings, *more)),
    }
}

pub(crate) async fn put(front: &Front, key: Keyed, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    let head = request.head;
    check_query(&key.query)?;
    if head.encoded {
        return Err(Refusal::BodyEncoded.into());
    }
    let limit = SizeLimit { bytes_max: VALUE_BYTES_MAX, past: |max| Refusal::ValueTooLarge { max } };
    let (value, _memory) = request.body(limit, front.clock()).await?;
    let content_type = head.content_type.map(str::to_string);
    write(front, key, Change::Put { value, content_type }, &request).await
}

pub(crate) async fn delete(front: &Front, key: Keyed, request: Request<'_>) -> Result<HttpResponse, Problem> {
    front.open()?;
    let head = request.head;
    check_query(&key.query)?;
    check_delete(head.ttl.is_some())?;
    write(front, key, Change::Delete, &request).await
}

async fn write(front: &Front, key: Keyed, change: Change, request: &Request<'_>) -> Result<HttpResponse, Problem> {
    let Request { head, share, .. } = request;
    if let Some(conditions) = head.preconditions.clone() {
        return Box::pin(conditional::write(front, key, change, (*conditions)?, request)).await;
    }
    head.check_not_serial()?;
    // The deadline begins after the upload, because a slow upload is not the replicas' fault.
    let deadline = front.clock().mono().after(front.write_timeout(head));
    let bytes = if let Change::Put { value, .. } = &change { value.len() } else { 0 };
    let _room = share.write(bytes, front.clock(), deadline).await?;
    let turn = request.admission(front, deadline).write(&key.target, &change).await?;
    let (reply, pending) = Reply::pair();
    front.keys.write(Write {
        target: key.target,
        change,
        context: head.context.map(str::to_string),
        timestamp: head.timestamp,
        ttl: head.ttl,
        idempotency_key: head::owned(head.idempotency_key),
        consistency: head.consistency,
        deadline,
        reply,
    });
    Ok(answer::written(&end_turn(turn, front.await_answer(deadline, pending).await, |_| None)?))
}

/// Refuses a delete with a time to live.
pub fn check_delete(has_ttl: bool) -> Result<(), Refusal> {
    if has_ttl {
        return Err(Refusal::Header { name: "Kula-TTL", accepts: "for PUT only: a delete has no time to live" });
    }
    Ok(())
}

/// Refuses a batch or a typed write with a condition, or with the query of a read.
pub fn check_write(head: &Head<'_>, query: &KeyQuery) -> Result<(), Refusal> {
    if head.if_match || head.if_none_match.is_some() {
        return Err(Refusal::ConditionalWrite);
    }
    check_query(query)
}

fn check_query(query: &KeyQuery) -> Result<(), Refusal> {
    if query.resolve_lww {
        return Err(Refusal::Parameter { name: "resolve".into(), accepts: "for GET and HEAD only" });
    }
    Ok(())
}
