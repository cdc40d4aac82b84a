//! Conditional writes (RFC 9110 §13.1) and serial reads of one key.

use crate::{
    admission::{cost_of_change, cost_of_values, end_turn},
    answer::{self, GetResponse, Participation},
    data::{self, Keyed},
    front::Front,
    problem::Problem,
    refusal::Refusal,
    request::Request,
};
use actix_web::{
    HttpResponse,
    http::{
        StatusCode,
        header::{HeaderMap, HeaderName, IF_MATCH, IF_NONE_MATCH},
    },
};
use kula_access::{Permission, Resource};
use kula_actor::Reply;
use kula_kv::{Change, ConditionalWrite, Found, Serial, SerialAnswer, SerialRequest, Versions};
use kula_operator::codes;
use kula_resources::{Kind, cost::DECISION};
use kula_types::Mono;

/// The parsed `If-Match` and `If-None-Match` of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preconditions {
    if_match: Option<Versions>,
    if_none_match: Option<Versions>,
}

impl Preconditions {
    pub fn of(headers: &HeaderMap) -> Result<Preconditions, Refusal> {
        Ok(Preconditions {
            if_match: versions(headers, &IF_MATCH, "If-Match")?,
            if_none_match: versions(headers, &IF_NONE_MATCH, "If-None-Match")?,
        })
    }
}

/// A malformed list is refused, because ignoring it would let the write pass unchecked.
fn versions(headers: &HeaderMap, header: &HeaderName, name: &'static str) -> Result<Option<Versions>, Refusal> {
    let lines = headers.get_all(header).map(|line| line.to_str().unwrap_or("?"));
    let items: Vec<&str> = lines.flat_map(|line| line.split(',')).map(str::trim).collect();
    if items.is_empty() || items == ["*"] {
        return Ok(items.first().map(|_| Versions::Any));
    }
    let mut etags = Vec::new();
    for item in items {
        let weak = item.strip_prefix("W/");
        let etag = weak.unwrap_or(item).strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        let etag = etag.ok_or(Refusal::Header { name, accepts: "*, or ETags with their double quotes" })?;
        // If-Match compares strongly, so a weak ETag matches nothing there.
        if weak.is_none() || header == IF_NONE_MATCH {
            etags.push(etag.to_owned());
        }
    }
    Ok(Some(Versions::Of(etags)))
}

pub(crate) async fn get(front: &Front, key: Keyed, request: &Request<'_>) -> Result<HttpResponse, Problem> {
    let head = request.head;
    if head.context.is_some() {
        return Err(Refusal::Header { name: "Kula-Context", accepts: "not for a read at a serial level" }.into());
    }
    let answer = ask(front, key, request, None, front.clock().mono().after(front.read_timeout(head))).await?;
    let timing = answer::timing_with_phases(&answer);
    match data::shown(&answer.read, head) {
        Ok(mut response) => {
            timing.into_iter().for_each(|(name, value)| drop(response.headers_mut().insert(name, value)));
            Ok(response)
        }
        Err(mut problem) => {
            problem.headers.extend(timing);
            Err(problem)
        }
    }
}

pub(crate) async fn write(
    front: &Front,
    key: Keyed,
    change: Change,
    conditions: Preconditions,
    request: &Request<'_>,
) -> Result<HttpResponse, Problem> {
    let Request { head, share, .. } = request;
    // The outcome reveals what is stored.
    request.need(Permission::Select, Resource::Table { keyspace: &key.target.keyspace, table: &key.target.table })?;
    if head.timestamp.is_some() {
        return Err(Refusal::Header {
            name: "Kula-Timestamp",
            accepts: "not for a conditional write, whose decision gives the timestamp",
        }
        .into());
    }
    if head.idempotency_key.is_some() {
        return Err(Refusal::Header {
            name: "Idempotency-Key",
            accepts: "not for a conditional write; after a timeout read at the level serial",
        }
        .into());
    }
    let deadline = front.clock().mono().after(front.write_timeout(head));
    let bytes = if let Change::Put { value, .. } = &change { value.len() } else { 0 };
    let _room = share.write(bytes, front.clock(), deadline).await?;
    let (Preconditions { if_match, if_none_match }, context) = (conditions, head.context.map(str::to_owned));
    let write = ConditionalWrite { change, ttl: head.ttl, if_match, if_none_match, context, commit: head.consistency };
    let answer = ask(front, key, request, Some(write), deadline).await?;
    let (read, timing) = (&answer.read, answer::timing_with_phases(&answer));
    let participation = Some(Participation::of_read(read));
    let mut response = GetResponse { context: read.context.as_deref(), etag: read.etag.as_deref(), participation }
        .start(StatusCode::NO_CONTENT);
    if let Some(timing) = timing {
        response.insert_header(timing);
    }
    let response = response.finish();
    if answer.is_applied {
        return Ok(response);
    }
    let headers = response.headers().iter().map(|(name, value)| (name.clone(), value.clone())).collect();
    let (values, more) = match &read.found {
        Found::Nothing => (Vec::new(), 0),
        Found::One(value) => (vec![answer::value_json(value)], 0),
        Found::Siblings { siblings, more } => {
            (siblings.iter().map(|sibling| answer::value_json(&sibling.value)).collect(), *more)
        }
    };
    let detail =
        if values.is_empty() { "the key has no value" } else { "the key has a value that the condition excludes" };
    let problem = Problem::new(
        &codes::CONDITION_UNMET,
        detail,
        "decide again from the present value, and send its ETag or context",
    );
    Err(Problem { headers, context: read.context.clone(), ..problem.fact("values", values).fact("more", more) })
}

async fn ask(
    front: &Front,
    key: Keyed,
    request: &Request<'_>,
    write: Option<ConditionalWrite>,
    deadline: Mono,
) -> Result<SerialAnswer, Problem> {
    let (serial, resolve_lww, (reply, pending)) =
        (request.head.serial.unwrap_or(Serial::Global), key.query.resolve_lww, Reply::pair());
    let (is_write, cost) = (write.is_some(), write.as_ref().map(|write| DECISION + cost_of_change(&write.change)));
    let kind = if is_write { Kind::Write } else { Kind::Read };
    let turn = request.admission(front, deadline).of_key(&key.target, kind, cost).await?;
    front.keys.serial(SerialRequest { target: key.target, serial, write, resolve_lww, deadline, reply });
    let answer = front.await_answer(deadline, pending).await.map_err(|problem| with_serial_hint(problem, is_write));
    end_turn(turn, answer, |answer| (!is_write).then(|| DECISION + cost_of_values([&answer.read.found])))
}

/// The usual advice, to repeat a write or to lower its level, is wrong for a request that a majority decides.
fn with_serial_hint(problem: Problem, is_write: bool) -> Problem {
    let hint = if is_write && [&codes::TIMEOUT, &codes::ANSWER_LOST].contains(&problem.code) {
        "read the key at the level serial and look for your value; a repeated write can fail because this one was applied"
    } else if problem.code == &codes::UNAVAILABLE {
        "kula status: which nodes are down; ask again when they are back, because a majority must answer at any level"
    } else {
        return problem;
    };
    Problem { hint: hint.into(), ..problem }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_outcome_is_settled_by_a_serial_read() {
        let hint = |is_write| with_serial_hint(crate::translate::silent(), is_write).hint;
        assert!(hint(true).starts_with("read the key at the level serial"));
        assert_ne!(hint(false), hint(true));
    }
}
