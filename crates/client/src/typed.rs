//! Counters, sets, flags, maps and carts (`docs/develop/clients.md`, "Typed values").

use crate::http::Message;
use crate::{
    ClientError, Context, Table, Write, answer::ForeignResponse, limits::ELEMENTS_AT_ONCE, machine::Kind,
    table::foreign,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use hyper::Method;
use kula_types::PartitionKey;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    marker::PhantomData,
};

/// The value of one key in a typed table. `T` is what a read shows.
///
/// At `Quorum` and `All` each change takes effect once, however often the client has to send it. At lower levels a change whose
/// answer was lost is not sent again.
#[derive(Clone)]
pub struct Typed<T> {
    table: Table,
    key: PartitionKey,
    shows: PhantomData<T>,
}

pub type Counter = Typed<i64>;
pub type Set = Typed<BTreeSet<String>>;
pub type Flag = Typed<bool>;
/// Items with their quantities.
pub type Cart = Typed<BTreeMap<String, i64>>;
/// Fields by name, each as JSON such as `{"counter":3}`.
pub type Map = Typed<serde_json::Map<String, Value>>;

/// A value, or a part of a large one.
#[derive(Clone, Debug, Deserialize)]
pub struct Page<T> {
    pub value: T,
    /// A removal with this context takes nothing that was added since. It takes what the page shows, and the elements of
    /// other pages that were added by the same operations.
    pub context: Context,
    /// `after` of the next page; None if this is the last one.
    pub next: Option<String>,
}

impl Table {
    pub fn counter(&self, key: impl AsRef<[u8]>) -> Counter {
        self.typed(key)
    }

    pub fn set(&self, key: impl AsRef<[u8]>) -> Set {
        self.typed(key)
    }

    pub fn flag(&self, key: impl AsRef<[u8]>) -> Flag {
        self.typed(key)
    }

    pub fn cart(&self, key: impl AsRef<[u8]>) -> Cart {
        self.typed(key)
    }

    pub fn map(&self, key: impl AsRef<[u8]>) -> Map {
        self.typed(key)
    }

    /// A key of a table of any type; with `T = serde_json::Value` it is read as JSON.
    pub fn typed<T>(&self, key: impl AsRef<[u8]>) -> Typed<T> {
        Typed { table: self.clone(), key: PartitionKey::copy_from(key.as_ref()), shows: PhantomData }
    }
}

impl<T: DeserializeOwned> Typed<T> {
    /// The whole value. That of a key which was never written is empty: 0, false, or no elements.
    pub async fn get(&self) -> Result<T, ClientError> {
        let Page { mut value, mut next, .. } = self.page_as::<Value>(None).await?;
        while let Some(after) = next {
            let page = self.page_as(Some(&after)).await?;
            next = page.next.filter(|next| *next > after);
            append_page(&mut value, page.value);
        }
        serde_json::from_value(value).map_err(|error| crate::ArgumentError::OtherType { why: error.to_string() }.into())
    }

    /// The first page of the value, or the one after `after`, with its context.
    pub async fn page(&self, after: Option<&str>) -> Result<Page<T>, ClientError> {
        let Page { value, context, next } = self.page_as::<Value>(after).await?;
        let value = serde_json::from_value(value)
            .map_err(|error| crate::ArgumentError::OtherType { why: error.to_string() })?;
        Ok(Page { value, context, next })
    }

    async fn page_as<U: DeserializeOwned>(&self, after: Option<&str>) -> Result<Page<U>, ClientError> {
        let (limit, after) = (format!("&limit={ELEMENTS_AT_ONCE}"), after.map(|after| ("after", after)));
        let query = form_urlencoded::Serializer::for_suffix(limit, 0).extend_pairs(after).finish();
        let message = self.message(Method::GET, &query, Bytes::new())?;
        let subject = self.table.subject(Kind::Page, Some(&self.key), None);
        let answer = self.table.client.send(subject, message, self.table.timeout).await?;
        serde_json::from_slice(&answer.response.body)
            .map_err(|error| foreign(&answer, ForeignResponse(error.to_string())))
    }
}

impl<T> Typed<T> {
    /// Carries out an operation in the form of `docs/reference/http.md`. Only the context and the idempotency key of `write` are
    /// used.
    pub async fn apply(&self, operation: &Value, write: impl Into<Write>) -> Result<(), ClientError> {
        self.send(Method::POST, operation.to_string().into(), write.into()).await
    }

    /// Removes what the context shows; with the default context, all that is there now.
    pub async fn clear(&self, seen: Context) -> Result<(), ClientError> {
        self.send(Method::DELETE, Bytes::new(), seen.into()).await
    }

    /// Replaces the value by one in the form that a read shows. A set of more than 10,000 elements takes several writes, between
    /// which readers see a part of it.
    pub async fn replace(&self, value: &Value) -> Result<(), ClientError> {
        let Some(elements) = value.as_array().filter(|elements| elements.len() > ELEMENTS_AT_ONCE) else {
            return self.send(Method::PUT, value.to_string().into(), Write::default()).await;
        };
        self.clear(Context::default()).await?;
        for some in elements.chunks(ELEMENTS_AT_ONCE) {
            self.apply(&json!({"add": some}), Write::default()).await?;
        }
        Ok(())
    }

    async fn send(&self, method: Method, body: Bytes, write: Write) -> Result<(), ClientError> {
        let table = &self.table;
        let mut message = self.message(method, "", body)?;
        let write = Write { content_type: Some("application/json".into()), ..write };
        write.describe(table.consistency, &mut message.headers)?;
        let kind = if message.headers.contains_key("idempotency-key") { Kind::Write } else { Kind::WriteOnce };
        table.client.send(table.subject(kind, Some(&self.key), None), message, table.timeout).await.map(drop)
    }

    fn message(&self, method: Method, query: &str, body: Bytes) -> Result<Message, ClientError> {
        let Table { keyspace, table, .. } = &self.table;
        let key = URL_SAFE_NO_PAD.encode(self.key.as_bytes());
        let (path, headers) =
            (format!("/crdt/{keyspace}/{table}/{key}?key-encoding=base64url{query}"), self.table.headers()?);
        Ok(Message::new(method, path, headers, body))
    }
}

impl Counter {
    pub async fn add(&self, amount: i64) -> Result<(), ClientError> {
        self.apply(&json!({"add": amount}), Write::default()).await
    }
}

impl Set {
    pub async fn add(&self, element: &str) -> Result<(), ClientError> {
        self.apply(&json!({"add": [element]}), Write::default()).await
    }

    /// Removes an element as the context shows it; with the default context, as it is now.
    pub async fn remove(&self, element: &str, seen: Context) -> Result<(), ClientError> {
        self.apply(&json!({"remove": [element]}), seen).await
    }
}

impl Flag {
    pub async fn enable(&self) -> Result<(), ClientError> {
        self.apply(&json!({"set": true}), Write::default()).await
    }

    /// Makes the flag false, unless somebody has enabled it whom the context does not show.
    pub async fn disable(&self, seen: Context) -> Result<(), ClientError> {
        self.apply(&json!({"set": false}), seen).await
    }
}

impl Cart {
    /// Adds to an item's quantity. A negative amount takes from it.
    pub async fn add(&self, item: &str, amount: i64) -> Result<(), ClientError> {
        self.apply(&json!({"add": {item: amount}}), Write::default()).await
    }

    /// Removes as many of an item as the context shows; with the default context, all that are there now.
    pub async fn remove(&self, item: &str, seen: Context) -> Result<(), ClientError> {
        self.apply(&json!({"remove": [item]}), seen).await
    }
}

impl Map {
    /// Changes a field: `map.update("visits", json!({"counter": {"add": 1}}))`.
    pub async fn update(&self, name: &str, change: Value) -> Result<(), ClientError> {
        self.apply(&json!({"update": {name: change}}), Write::default()).await
    }

    /// Removes a field as the context shows it; with the default context, as it is now.
    pub async fn remove(&self, name: &str, seen: Context) -> Result<(), ClientError> {
        self.apply(&json!({"remove": [name]}), seen).await
    }
}

/// Adds the next page of a typed value to the pages before it.
pub fn append_page(value: &mut Value, page: Value) {
    match (value, page) {
        (Value::Array(elements), Value::Array(more)) => elements.extend(more),
        (Value::Object(members), Value::Object(more)) => {
            for (name, part) in more {
                append_page(members.entry(name).or_insert(Value::Null), part);
            }
        }
        (value, page) => *value = page,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_that_two_pages_share_is_whole_again() {
        let mut value = json!({"a": {"counter": 1}, "b": {"set": ["x"]}});
        append_page(&mut value, json!({"b": {"set": ["y"], "flag": true}, "c": {"cart": {"milk": 2}}}));
        assert_eq!(
            value,
            json!({"a": {"counter": 1}, "b": {"set": ["x", "y"], "flag": true}, "c": {"cart": {"milk": 2}}})
        );
    }
}
