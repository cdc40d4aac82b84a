//! Many keys in one request. The batch is not atomic and has no order; each item has its own outcome.

use crate::{
    admission::{Admission, cost_of_values, end_turn},
    answer::{self, Participation, SiblingsJson},
    body::SizeLimit,
    data,
    front::Front,
    limits,
    problem::Problem,
    refusal::Refusal,
    request::Request,
    route::{self, KeyQuery, TableName},
    translate,
};
use actix_web::HttpResponse;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::{StreamExt, stream};
use kula_access::Permission;
use kula_access_log::{Applied, Use};
use kula_actor::Reply;
use kula_kv::{Change, Found, Read, Value, Write};
use kula_operator::codes;
use kula_types::{
    PartitionKey, Timestamp,
    limits::{CONTENT_TYPE_BYTES_MAX, IDEMPOTENCY_KEY_BYTES_MAX, VALUE_BYTES_MAX},
};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{Error, SeqAccess, Visitor},
};
use std::{borrow::Cow, cell::Cell, fmt, time::Duration};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with items")]
struct Batch<'a> {
    #[serde(borrow)]
    items: Items<'a>,
}

/// The items, at most `limits::BATCH_ITEMS_MAX`. A longer list is refused while it is parsed, before it takes memory.
#[derive(Debug)]
struct Items<'a>(Vec<Item<'a>>);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with op and key")]
struct Item<'a> {
    op: Op,
    #[serde(borrow)]
    key: Cow<'a, str>,
    #[serde(default)]
    key_encoding: KeyEncoding,
    /// Base64, as siblings have it.
    #[serde(borrow, default)]
    value: Option<Cow<'a, str>>,
    #[serde(default)]
    content_type: Option<String>,
    #[serde(default)]
    context: Option<String>,
    /// Seconds.
    #[serde(default)]
    ttl: Option<u64>,
    /// Microseconds since 1970.
    #[serde(default)]
    timestamp: Option<i64>,
    #[serde(default)]
    idempotency_key: Option<String>,
    /// As `?resolve=lww`.
    #[serde(default)]
    resolve: Option<Resolve>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Op {
    Get,
    Put,
    Delete,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum KeyEncoding {
    /// The key is the text's UTF-8 bytes.
    #[default]
    Text,
    Base64Url,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Resolve {
    Lww,
}

impl<'de: 'a, 'a> Deserialize<'de> for Items<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bounded;
        impl<'de> Visitor<'de> for Bounded {
            type Value = Items<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list of items")
            }

            fn visit_seq<S: SeqAccess<'de>>(self, mut sequence: S) -> Result<Items<'de>, S::Error> {
                let mut items = Vec::new();
                while let Some(item) = sequence.next_element()? {
                    if items.len() == limits::BATCH_ITEMS_MAX {
                        return Err(S::Error::custom(TOO_MANY));
                    }
                    items.push(item);
                }
                Ok(Items(items))
            }
        }
        deserializer.deserialize_seq(Bounded)
    }
}

const TOO_MANY: &str = "the batch has more than 1000 items";
const _: () = assert!(limits::BATCH_ITEMS_MAX == 1_000);

/// An item that has passed all checks.
enum CheckedItem {
    Get { key: PartitionKey, context: Option<String>, resolve_lww: bool },
    Write(Box<CheckedWrite>),
}

struct CheckedWrite {
    key: PartitionKey,
    change: Change,
    context: Option<String>,
    ttl: Option<Duration>,
    timestamp: Option<Timestamp>,
    idempotency_key: Option<Bytes>,
}

impl Item<'_> {
    fn checked(self) -> Result<CheckedItem, Refusal> {
        let key = self.key_bytes()?;
        let resolve_lww = self.resolve.is_some();
        if self.op == Op::Get {
            self.only("ttl, timestamp and value belong to a put", |item| {
                item.value.is_none() && item.ttl.is_none() && item.timestamp.is_none()
            })?;
            return Ok(CheckedItem::Get { key, context: self.context, resolve_lww });
        }
        self.only("resolve belongs to a get", |item| item.resolve.is_none())?;
        let ttl = match self.ttl {
            None => None,
            Some(seconds @ 1..=limits::TTL_SECONDS_MAX) if self.op == Op::Put => Some(Duration::from_secs(seconds)),
            Some(_) => return Err(Refusal::Header { name: "ttl", accepts: "whole seconds, 1 to 630720000, on a put" }),
        };
        let timestamp = self.timestamp.map(Timestamp::from_micros).transpose();
        let timestamp =
            timestamp.map_err(|_| Refusal::Header { name: "timestamp", accepts: "microseconds since 1970" })?;
        let idempotency_key = self.idempotency_key.as_deref().map(|key| Bytes::copy_from_slice(key.as_bytes()));
        if idempotency_key.as_ref().is_some_and(|key| key.is_empty() || key.len() > IDEMPOTENCY_KEY_BYTES_MAX) {
            return Err(Refusal::Header { name: "idempotency_key", accepts: "1 to 256 bytes" });
        }
        let change = match self.op {
            Op::Put => Change::Put { value: self.value_bytes()?, content_type: self.content_type()? },
            Op::Delete | Op::Get => Change::Delete,
        };
        let context = self.context;
        Ok(CheckedItem::Write(Box::new(CheckedWrite { key, change, context, ttl, timestamp, idempotency_key })))
    }

    fn only(&self, else_say: &str, is_fine: impl Fn(&Self) -> bool) -> Result<(), Refusal> {
        if is_fine(self) { Ok(()) } else { Err(Refusal::Json { what: else_say.into() }) }
    }

    fn key_bytes(&self) -> Result<PartitionKey, Refusal> {
        route::bounded(match self.key_encoding {
            KeyEncoding::Text => Bytes::copy_from_slice(self.key.as_bytes()),
            KeyEncoding::Base64Url => route::base64url(&self.key)?,
        })
    }

    fn value_bytes(&self) -> Result<Bytes, Refusal> {
        let text = self.value.as_deref().ok_or_else(|| Refusal::Json { what: "a put has a value".into() })?;
        let value = STANDARD.decode(text).map_err(|_| Refusal::Json { what: "value is not base64".into() })?;
        if value.len() > VALUE_BYTES_MAX {
            return Err(Refusal::ValueTooLarge { max: VALUE_BYTES_MAX });
        }
        Ok(Bytes::from(value))
    }

    fn content_type(&self) -> Result<Option<String>, Refusal> {
        match &self.content_type {
            Some(text) if text.len() > CONTENT_TYPE_BYTES_MAX || !text.bytes().all(|b| matches!(b, b' '..=b'~')) => {
                Err(Refusal::Header { name: "content_type", accepts: "at most 255 visible ASCII characters" })
            }
            text => Ok(text.clone()),
        }
    }
}

/// The outcome of one item, with the status that the same request would get alone.
#[derive(Serialize, Default)]
struct ItemOutcome {
    status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    replicas: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    etag: Option<String>,
    /// Base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    siblings: Option<serde_json::Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<serde_json::Value>,
}

#[derive(Serialize)]
struct BatchOutcome {
    items: Vec<ItemOutcome>,
}

/// The parts that all items of a batch share.
struct Run<'a> {
    front: &'a Front,
    table: &'a TableName<'a>,
    admission: Admission<'a>,
    /// The trace id of every problem in this batch.
    trace: String,
    /// Bytes of values that still fit the response.
    budget: Cell<usize>,
    /// The code of the first item that failed, or of the first whose outcome is unknown.
    failure: Cell<Option<(&'static str, Applied)>>,
    has_written: Cell<bool>,
}

pub(crate) async fn run(
    front: &Front,
    table: &TableName<'_>,
    mut request: Request<'_>,
) -> Result<HttpResponse, Problem> {
    front.open()?;
    let (head, share) = (request.head, request.share);
    data::check_write(head, &KeyQuery::default())?;
    head.check_json()?;
    // The wait for a turn comes before the body, which takes memory. Meanwhile the HTTP library reads no further.
    let turn_by = front.clock().mono().after(front.write_timeout(head));
    let _turn = share.bulk(front.clock(), turn_by).await?;
    let past = |_| Refusal::BatchTooLarge { what: "the batch has more than 16 MiB" };
    let limit = SizeLimit { bytes_max: limits::BATCH_BYTES_MAX, past };
    let (body, _memory) = request.body(limit, front.clock()).await?;
    let items = parse(&body)?;
    for item in &items {
        request.need(if item.op == Op::Get { Permission::Select } else { Permission::Modify }, table.resource())?;
    }
    let reads = items.iter().all(|item| item.op == Op::Get);
    let writes = if items.iter().any(|item| item.op == Op::Get) { Use::ReadWrite } else { Use::Write };
    request.record(front, if reads { Use::Read } else { writes }, &[table.resource()])?;
    let timeout = if reads { front.read_timeout(head) } else { front.write_timeout(head) };
    let deadline = front.clock().mono().after(timeout);
    let _room = if reads { None } else { share.write(body.len(), front.clock(), deadline).await? };
    let budget = Cell::new(share.batch_answer_bytes());
    let trace = front.trace(head.trace);
    let (failure, has_written) = Default::default();
    let run = Run { front, table, admission: request.admission(front, deadline), trace, budget, failure, has_written };
    let answers = items.into_iter().map(|item| run.one(item));
    let items = stream::iter(answers).buffered(limits::BATCH_IN_FLIGHT_MAX).collect().await;
    if let Some((code, applied)) = run.failure.get() {
        request.receipt.failed(Some(code), if run.has_written.get() { applied.max(Applied::Partly) } else { applied });
    }
    Ok(answer::json(&BatchOutcome { items }))
}

fn parse(body: &Bytes) -> Result<Vec<Item<'_>>, Refusal> {
    match serde_json::from_slice::<Batch<'_>>(body) {
        Ok(batch) => Ok(batch.items.0),
        Err(error) if error.to_string().starts_with(TOO_MANY) => Err(Refusal::BatchTooLarge { what: TOO_MANY }),
        Err(error) => Err(Refusal::Json { what: error.to_string() }),
    }
}

impl Run<'_> {
    async fn one(&self, item: Item<'_>) -> ItemOutcome {
        let outcome = match item.checked() {
            Ok(CheckedItem::Get { key, context, resolve_lww }) => self.get(key, context, resolve_lww).await,
            Ok(CheckedItem::Write(write)) => self.write(*write).await.inspect(|_| self.has_written.set(true)),
            Err(refusal) => Err(refusal.into()),
        };
        if let Err(problem) = &outcome
            && !problem.is_answer()
            && self.failure.get().is_none_or(|(_, applied)| applied < problem.audited_as())
        {
            self.failure.set(Some((problem.code.code, problem.audited_as())));
        }
        outcome.unwrap_or_else(|problem: Problem| ItemOutcome {
            status: problem.status().as_u16(),
            problem: Some(problem.json(&self.trace)),
            ..ItemOutcome::default()
        })
    }

    async fn write(&self, write: CheckedWrite) -> Result<ItemOutcome, Problem> {
        let (reply, pending) = Reply::pair();
        let CheckedWrite { key, change, context, ttl, timestamp, idempotency_key } = write;
        let target = data::target(self.table, key);
        let (consistency, deadline) = (self.admission.level, self.admission.deadline);
        let turn = self.admission.clone().write(&target, &change).await?;
        let write = Write { target, change, context, timestamp, ttl, idempotency_key, consistency, deadline, reply };
        self.front.keys.write(write);
        let answer = end_turn(turn, self.front.await_answer(deadline, pending).await, |_| None)?;
        let replicas = Some(Participation::of_write(&answer).replicas());
        let status = answer::written_status(&answer).as_u16();
        Ok(ItemOutcome { status, replicas, context: answer.context, ..ItemOutcome::default() })
    }

    async fn get(&self, key: PartitionKey, context: Option<String>, resolve_lww: bool) -> Result<ItemOutcome, Problem> {
        let (reply, pending) = Reply::pair();
        let target = data::target(self.table, key);
        let (consistency, deadline) = (self.admission.level, self.admission.deadline);
        let turn = self.admission.clone().read(&target).await?;
        self.front.keys.read(Read { target, context, resolve_lww, consistency, deadline, reply });
        let answer = self.front.await_answer(deadline, pending).await;
        let answer = end_turn(turn, answer, |answer| Some(cost_of_values([&answer.found])))?;
        if !spend(&self.budget, &answer.found) {
            let detail = "the answers of this batch together are too large";
            return Err(Problem::new(&codes::BATCH_TOO_LARGE, detail, "get this key alone, or in a smaller batch"));
        }
        let replicas = Some(Participation::of_read(&answer).replicas());
        let outcome = ItemOutcome {
            replicas,
            context: answer.context.clone(),
            etag: answer.etag.clone(),
            ..ItemOutcome::default()
        };
        match answer.found {
            Found::Nothing => Err(translate::no_such_key(answer.context)),
            Found::One(value) => Ok(ItemOutcome {
                status: 200,
                content_type: Some(answer::content_type(&value).to_string()),
                value: Some(STANDARD.encode(&value.value)),
                ..outcome
            }),
            Found::Siblings { siblings, more } => {
                let siblings = SiblingsJson::of(None, &siblings, more);
                Ok(ItemOutcome { status: 300, siblings: serde_json::to_value(siblings).ok(), ..outcome })
            }
        }
    }
}

/// Takes the bytes of an item's values from the budget, because the whole response is held in memory. False if the
/// budget is used up: the client must then get this key alone. The last item may exceed the rest of the budget.
fn spend(budget: &Cell<usize>, found: &Found) -> bool {
    let bytes = |value: &Value| value.value.len();
    let needed = match found {
        Found::Nothing => 0,
        Found::One(value) => bytes(value),
        Found::Siblings { siblings, .. } => siblings.iter().map(|sibling| bytes(&sibling.value)).sum(),
    };
    let left = budget.get();
    budget.set(left.saturating_sub(needed));
    left > 0 || needed == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(json: &str) -> String {
        let body = Bytes::copy_from_slice(json.as_bytes());
        let story = |item: Item<'_>| match item.checked() {
            Ok(CheckedItem::Get { key, context, resolve_lww }) => format!("get {key:?} {context:?} {resolve_lww}"),
            Ok(CheckedItem::Write(write)) => {
                let CheckedWrite { key, change, context, ttl, timestamp, idempotency_key } = *write;
                format!("{change:?} {key:?} {context:?} {ttl:?} {timestamp:?} {idempotency_key:?}")
            }
            Err(refusal) => format!("refused: {refusal}"),
        };
        match parse(&body) {
            Ok(items) => items.into_iter().map(story).collect::<Vec<_>>().join(" | "),
            Err(refusal) => format!("the batch is refused: {refusal}"),
        }
    }

    #[test]
    fn each_item_is_checked_alone() {
        let bodies = [
            r#"{"items":[]}"#,
            r#"{"items":[{"op":"get","key":"a"},{"op":"get","key":"AAEC_w","key_encoding":"base64url","resolve":"lww"}]}"#,
            r#"{"items":[{"op":"put","key":"a","value":"bWlsaw==","content_type":"text/plain","ttl":60,"timestamp":5,"idempotency_key":"x","context":"AQ"}]}"#,
            r#"{"items":[{"op":"delete","key":"a","context":"AQ"},{"op":"delete","key":"a","ttl":1},{"op":"get","key":"a","context":"AQ"}]}"#,
            r#"{"items":[{"op":"put","key":"a"},{"op":"put","key":"a","value":"%%"},{"op":"put","key":"","value":""}]}"#,
            r#"{"items":[{"op":"get","key":"a","ttl":1},{"op":"put","key":"a","value":"","resolve":"lww"}]}"#,
            r#"{"items":[{"op":"put","key":"a","value":"","ttl":0},{"op":"put","key":"a","value":"","content_type":"é"}]}"#,
            r#"{"items":[{"op":"patch","key":"a"}]}"#,
            r#"{"items":[{"op":"get"}]}"#,
            r#"{"items":[{"op":"get","key":"a","wait":true}]}"#,
            r#"{"things":[]}"#,
            r#"not json"#,
        ];
        insta::assert_snapshot!(bodies.map(|json| format!("{json}\n    {}", checked(json))).join("\n"));
    }

    // Promise: P24
    #[test]
    fn a_batch_has_at_most_a_thousand_items() {
        let batch = |count: usize| format!(r#"{{"items":[{}]}}"#, vec![r#"{"op":"get","key":"a"}"#; count].join(","));
        let parsed = |count| parse(&Bytes::from(batch(count))).map(|items| items.len());
        assert_eq!(parsed(1_000), Ok(1_000));
        assert_eq!(parsed(1_001), Err(Refusal::BatchTooLarge { what: TOO_MANY }));
    }

    #[test]
    fn a_batch_answers_no_more_than_its_budget() {
        let value = |bytes: usize| {
            let written = Timestamp::MIN;
            Found::One(Value { value: Bytes::from(vec![0; bytes]), content_type: None, written, expires: None })
        };
        let budget = Cell::new(10_000);
        assert!(spend(&budget, &value(6_000)), "the first fits");
        assert!(spend(&budget, &value(6_000)), "the one that uses the rest");
        assert!(!spend(&budget, &value(1)), "used by those before");
        assert!(spend(&budget, &Found::Nothing));
        assert!(spend(&Cell::new(10), &value(6_000)), "none before it");
    }

    // Promise: P24
    #[test]
    fn nesting_without_end_is_refused() {
        let deep = format!(r#"{{"items":{}"#, "[".repeat(100_000));
        assert!(parse(&Bytes::from(deep)).is_err());
    }
}
