//! One request: its permission, the checks of its fields, the call of `kv`, and its answer.

use crate::{connection::Received, limits, login::Caller};
use bytes::Bytes;
use kula_access::{AccessError, Permission, Permit, Principal, Resource};
use kula_access_log::{Attempt, Receipt, Use};
use kula_actor::Reply;
use kula_http::common::{self, Admission, Participation, Problem, Refusal, cost_of_values, end_turn};
use kula_kv::{Change, Found, Read, ReadAnswer, Target, Write};
use kula_types::Consistency;
use kula_wire::{
    encode,
    verbs::client::{Answer, Operation, Request, Served, Value, WriteOptions},
};
use std::sync::Arc;

/// A request with its encoded answer.
pub struct Finished {
    pub id: u64,
    pub request_bytes: usize,
    pub body: Bytes,
    /// Whether the answer has values. Only then can it be large, and be replaced by a refusal.
    pub has_values: bool,
    /// Bytes of the values that were read, even if they are too large for the answer.
    pub value_bytes: usize,
    pub has_lost_login: bool,
}

/// Serves a request, at most until shortly after its deadline. Every failure becomes a problem.
pub async fn serve(caller: &Caller<'_>, received: Received<Request>) -> Finished {
    caller.shared.requests.inc();
    let (id, request_bytes) = (received.id, received.body_bytes);
    let (name, permission, creates) = match received.message.operation {
        Operation::Get => ("get", Permission::Select, false),
        Operation::Put(..) => ("put", Permission::Modify, true),
        Operation::Delete(_) => ("delete", Permission::Modify, false),
    };
    let outcome = authorized(caller, permission, name, received).await;
    let value_bytes = outcome.as_ref().map_or(0, value_bytes);
    let answer = match outcome {
        Ok(_) if value_bytes > limits::ANSWER_VALUE_BYTES_MAX => Answer::TooLarge,
        Ok(served) => Answer::Served(served),
        Err(problem) if creates => Answer::Problem(caller.report(&problem, name)),
        Err(problem) => Answer::Problem(caller.report(&problem.of_what_exists(), name)),
    };
    let has_values = matches!(&answer, Answer::Served(served) if !served.values.is_empty());
    let has_lost_login = matches!(&answer, Answer::Problem(problem) if problem.status == 401);
    Finished { id, request_bytes, body: body_of(&answer), has_values, value_bytes, has_lost_login }
}

fn value_bytes(served: &Served) -> usize {
    served.values.iter().map(|value| value.bytes.0.len()).sum()
}

pub fn body_of(answer: &Answer) -> Bytes {
    encode(answer).or_else(|_| encode(&Answer::TooLarge)).unwrap_or_default()
}

/// Carries out a request if its role has the permission now, and counts it against the limits of that role.
async fn authorized(
    caller: &Caller<'_>,
    permission: Permission,
    name: &'static str,
    received: Received<Request>,
) -> Result<Served, Problem> {
    let (front, Received { message: request, deadline_ms, body_bytes, .. }) = (caller.front(), received);
    let receipt = Receipt::default();
    let login = match admit(caller, permission, name, &request, body_bytes, &receipt) {
        Ok(login) => login,
        Err(error) => return Err(refused(caller, permission, name, &request, error)),
    };
    let outcome = carry_out(caller, login.as_ref().map(|(principal, _)| &**principal), request, deadline_ms).await;
    match &outcome {
        Ok(served) => {
            receipt.succeeded();
            if let (Some(access), Some((_, permit))) = (&front.access, &login) {
                access.charge(permit, || value_bytes(served));
            }
        }
        Err(problem) => _ = problem.mark(&receipt),
    }
    outcome
}

/// Checks the role's limits and permission, and records the request. The result is None at a node without roles.
#[inline]
fn admit(
    caller: &Caller<'_>,
    permission: Permission,
    name: &'static str,
    request: &Request,
    body_bytes: usize,
    receipt: &Receipt,
) -> Result<Option<(Arc<Principal>, Permit)>, AccessError> {
    let (front, table) = (caller.front(), table_of(request));
    let record = |role| front.access_log.record(caller.client(role), use_of(permission), &[table], || name);
    let Some(access) = &front.access else {
        receipt.keep(record(None)?);
        return Ok(None);
    };
    let principal = caller.resume(access)?;
    let permit = access.admit_from(&principal, caller.address, || body_bytes)?;
    access.decide_unmasked(&principal, permission, table)?;
    receipt.keep(record(Some(&principal))?);
    Ok(Some((principal, permit)))
}

#[cold]
fn refused(caller: &Caller<'_>, permission: Permission, name: &str, request: &Request, error: AccessError) -> Problem {
    let attempt = Attempt { access: Some(use_of(permission)), tables: &[table_of(request)], statement: name };
    let role = caller.last_known_role();
    caller.front().access_log.record_refusal(caller.client(role.as_deref()), &attempt, Some(error.code().code));
    error.into()
}

fn table_of(request: &Request) -> Resource<&str> {
    Resource::Table { keyspace: &request.keyspace, table: &request.table }
}

fn use_of(permission: Permission) -> Use {
    if permission == Permission::Select { Use::Read } else { Use::Write }
}

async fn carry_out(
    caller: &Caller<'_>,
    role: Option<&Principal>,
    request: Request,
    deadline_ms: u32,
) -> Result<Served, Problem> {
    let (front, share) = (caller.front(), caller.slot.share());
    front.open()?;
    let Request { keyspace, table, key, consistency, context, operation } = request;
    let target = Target { keyspace, table, key: common::bounded_key(key.0)? };
    let consistency = consistency.parse::<Consistency>().map_err(Refusal::from)?;
    let timeout = (deadline_ms > 0).then(|| common::timeout(Some(deadline_ms.into()))).transpose()?;
    let deadline_or = |default| front.clock().mono().after(timeout.unwrap_or(default));
    let admission = |deadline| Admission { front, sender: caller.sender(role), level: consistency, deadline };
    let (change, WriteOptions { idempotency_key, timestamp_micros, ttl_seconds }) = match operation {
        Operation::Get => {
            let (deadline, (reply, pending)) = (deadline_or(front.keys.coordinators().read_timeout()), Reply::pair());
            let _permit = share.pipelined(front.clock(), deadline).await?;
            let turn = admission(deadline).read(&target).await?;
            front.keys.read(Read { target, context, resolve_lww: false, consistency, deadline, reply });
            let answer = front.await_answer(deadline, pending).await;
            return end_turn(turn, answer, |answer| Some(cost_of_values([&answer.found]))).map(shown);
        }
        Operation::Put(Value { bytes, content_type }, options) => {
            content_type.as_ref().map(|text| common::content_type(text.as_bytes())).transpose()?;
            (Change::Put { value: bytes.0, content_type }, options)
        }
        Operation::Delete(options) => {
            common::check_delete(options.ttl_seconds.is_some())?;
            (Change::Delete, options)
        }
    };
    let idempotency_key = idempotency_key.map(|key| key.0);
    idempotency_key.as_deref().map(common::idempotency_key).transpose()?;
    let timestamp = timestamp_micros.map(|micros| common::timestamp(Some(micros))).transpose()?;
    let ttl = ttl_seconds.map(|seconds| common::ttl(Some(seconds))).transpose()?;
    let (deadline, (reply, pending)) = (deadline_or(front.keys.coordinators().write_timeout()), Reply::pair());
    let _permit = share.pipelined(front.clock(), deadline).await?;
    let turn = admission(deadline).write(&target, &change).await?;
    front.keys.write(Write { target, change, context, timestamp, ttl, idempotency_key, consistency, deadline, reply });
    let answer = end_turn(turn, front.await_answer(deadline, pending).await, |_| None)?;
    Ok(Served { acked_by: Participation::of_write(&answer).acked_by(), context: answer.context, ..Served::default() })
}

fn shown(answer: ReadAnswer) -> Served {
    let acked_by = Participation::of_read(&answer).acked_by();
    let value = |value: kula_kv::Value| Value { bytes: value.value.into(), content_type: value.content_type };
    let (values, more) = match answer.found {
        Found::Nothing => (Vec::new(), 0),
        Found::One(one) => (vec![value(one)], 0),
        Found::Siblings { siblings, more } => (siblings.into_iter().map(|one| value(one.value)).collect(), more),
    };
    Served { values, more, context: answer.context, acked_by }
}
