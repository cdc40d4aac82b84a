//! Many keys in one call: a request to an owner of each part of them, and an outcome for each key.

use crate::{
    ArgumentError, ClientError, Context, Problem, Table, Write,
    answer::ForeignResponse,
    http::Message,
    limits::{BATCH_ITEMS_MAX, BATCH_RESPONSE_BYTES_MAX, BATCH_VALUE_BYTES_MAX},
    machine::{Group, Kind},
    table::{foreign, set},
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use bytes::Bytes;
use futures::future::join_all;
use hyper::{Method, header::CONTENT_TYPE};
use kula_clock::{Entropy, SystemEntropy};
use kula_types::PartitionKey;
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, collections::BTreeMap};

/// A value to store with [`Table::put_many`].
#[derive(Clone, Debug, Default)]
pub struct Put {
    pub key: Bytes,
    pub value: Bytes,
    pub write: Write,
}

#[derive(Serialize)]
struct Batch<'a> {
    items: Vec<&'a Item<'a>>,
}

#[derive(Default, Serialize)]
struct Item<'a> {
    op: &'static str,
    /// In base64url.
    key: String,
    key_encoding: &'static str,
    /// In base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'a str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    context: &'a str,
    /// Seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<u64>,
    /// Microseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    idempotency_key: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resolve: Option<&'static str>,
}

#[derive(Deserialize)]
struct Outcomes {
    items: Vec<Outcome>,
}

#[derive(Deserialize)]
struct Outcome {
    status: u16,
    #[serde(default)]
    context: Context,
    #[serde(default)]
    problem: Option<Box<Problem>>,
}

impl Table {
    /// Stores values under different keys, and returns the outcome of each put in the order of `puts`: some may fail
    /// while others succeed. Each owner gets the keys that it has, in requests of at most 1,000 puts and 12 MiB of
    /// values in base64.
    ///
    /// A request that failed is sent again if that does no harm: at `Quorum` and `All`, and if each put has a
    /// `timestamp`. A put that a node refused within an answered request is not sent again.
    pub async fn put_many(&self, puts: &[Put]) -> Vec<Result<Context, ClientError>> {
        let run = match self.consistency.is_majority().then(|| SystemEntropy.draw()).transpose() {
            Ok(run) => run,
            Err(error) => return vec![Err(ArgumentError::from(error).into()); puts.len()],
        };
        let items: Vec<Item<'_>> = puts.iter().enumerate().map(|(index, put)| put.item(run, index)).collect();
        let is_repeatable = items.iter().all(|item| item.timestamp.is_some() || item.idempotency_key.is_some());
        let kind = if is_repeatable { Kind::Batch } else { Kind::WriteOnce };
        self.send_many(kind, &items, puts.iter().map(|put| PartitionKey(put.key.clone())).collect()).await
    }

    /// The contexts of many keys, in their order, for writes that replace whatever the keys have.
    pub async fn contexts(&self, keys: &[Bytes]) -> Vec<Result<Context, ClientError>> {
        // The newest sibling is enough, because the context covers all siblings.
        let get = |key| Item { op: "get", resolve: Some("lww"), ..Item::of(key) };
        let items: Vec<Item<'_>> = keys.iter().map(get).collect();
        let outcomes = self.send_many(Kind::Page, &items, keys.iter().cloned().map(PartitionKey).collect()).await;
        let context = |outcome| match outcome {
            Err(ClientError::Problem(problem)) if problem.code == "K0404" => Ok(problem.context.unwrap_or_default()),
            outcome => outcome,
        };
        outcomes.into_iter().map(context).collect()
    }

    async fn send_many(
        &self,
        kind: Kind,
        items: &[Item<'_>],
        keys: Vec<PartitionKey>,
    ) -> Vec<Result<Context, ClientError>> {
        let groups = self.client.split(&self.keyspace, &keys);
        let groups: Vec<Group> = groups.into_iter().flat_map(|group| in_batches(group, items)).collect();
        let outcomes = join_all(groups.iter().map(|group| self.send_group(kind, items, group))).await;
        let by_index = groups.into_iter().zip(outcomes).flat_map(|(group, outcomes)| match outcomes {
            Ok(outcomes) => group.indices.into_iter().zip(outcomes).collect::<Vec<_>>(),
            Err(error) => group.indices.into_iter().map(|index| (index, Err(error.clone()))).collect(),
        });
        by_index.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Sends the items of one group, and returns one outcome for each.
    async fn send_group(
        &self,
        kind: Kind,
        items: &[Item<'_>],
        group: &Group,
    ) -> Result<Vec<Result<Context, ClientError>>, ClientError> {
        let batch = Batch { items: group.indices.iter().map(|&index| &items[index]).collect() };
        let Ok(body) = serde_json::to_vec(&batch) else { unreachable!("items hold text and numbers") };
        let mut headers = self.headers()?;
        set(&mut headers, CONTENT_TYPE.as_str(), "application/json")?;
        let path = format!("/kv/{}/{}:batch", self.keyspace, self.table);
        let message = Message {
            batch_items: Some(batch.items.len()),
            response_bytes_max: BATCH_RESPONSE_BYTES_MAX,
            ..Message::new(Method::POST, path, headers, body.into())
        };
        let answer = self.client.send(self.subject(kind, None, group.owner.as_ref()), message, self.timeout).await?;
        let outcomes: Outcomes = serde_json::from_slice(&answer.response.body)
            .map_err(|error| foreign(&answer, ForeignResponse(error.to_string())))?;
        if outcomes.items.len() != batch.items.len() {
            let why = format!("{} outcomes for {} items", outcomes.items.len(), batch.items.len());
            return Err(foreign(&answer, ForeignResponse(why)));
        }
        let outcome = |outcome: Outcome| match outcome.problem {
            Some(problem) => Err(ClientError::Problem(problem)),
            None if outcome.status >= 400 => {
                Err(foreign(&answer, ForeignResponse(format!("status {}", outcome.status))))
            }
            None => Ok(outcome.context.answered_by(&answer.from)),
        };
        Ok(outcomes.items.into_iter().map(outcome).collect())
    }
}

/// Splits a group so that a node takes each part in one request.
fn in_batches(group: Group, items: &[Item<'_>]) -> Vec<Group> {
    let Group { owner, indices } = group;
    let (mut parts, mut bytes) = (Vec::<Group>::new(), 0);
    for index in indices {
        let more = items[index].value.as_ref().map_or(0, String::len);
        bytes += more;
        match parts.last_mut() {
            Some(part) if part.indices.len() < BATCH_ITEMS_MAX && bytes <= BATCH_VALUE_BYTES_MAX => {
                part.indices.push(index)
            }
            _ => {
                bytes = more;
                parts.push(Group { owner: owner.clone(), indices: vec![index] });
            }
        }
    }
    parts
}

impl Put {
    /// The item of this put. `run` makes it one write, however often it is sent, unless a timestamp does so already.
    fn item(&self, run: Option<u64>, index: usize) -> Item<'_> {
        let Write { context, content_type, ttl, timestamp, idempotency_key } = &self.write;
        let random = || run.filter(|_| timestamp.is_none()).map(|run| Cow::Owned(format!("{run:016x}-{index}")));
        Item {
            op: "put",
            value: Some(STANDARD.encode(&self.value)),
            content_type: content_type.as_deref(),
            context: context.as_str(),
            ttl: ttl.map(|ttl| ttl.as_secs()),
            timestamp: timestamp.map(|timestamp| timestamp.micros()),
            idempotency_key: idempotency_key.as_deref().map(Cow::Borrowed).or_else(random),
            ..Item::of(&self.key)
        }
    }
}

impl Item<'_> {
    fn of(key: &Bytes) -> Self {
        Item { key: URL_SAFE_NO_PAD.encode(key), key_encoding: "base64url", ..Item::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_gets_no_more_in_one_request_than_it_takes() {
        let key = Bytes::from_static(b"key");
        let item = |bytes: usize| Item { value: Some("v".repeat(bytes)), ..Item::of(&key) };
        let parts = |items: Vec<Item<'_>>| {
            let group = Group { owner: None, indices: (0..items.len()).collect() };
            in_batches(group, &items).into_iter().map(|part| part.indices.len()).collect::<Vec<_>>()
        };
        assert_eq!(parts((0..2_001).map(|_| item(1)).collect()), [1_000, 1_000, 1]);
        assert_eq!(parts((0..3).map(|_| item(5 << 20)).collect()), [2, 1]);
        assert_eq!(parts(vec![item(1), item(11 << 20), item(11 << 20)]), [2, 1]);
    }
}
