//! Linearizable reads and conditional writes of a table's keys. A write that may be applied is never sent again.

use crate::{
    ArgumentError, ClientError, Context, Read, Table, Value, answer,
    http::Message,
    machine::{Applied, Kind, Subject},
    table::{foreign, set},
};
use bytes::Bytes;
use hyper::{HeaderMap, Method};
use kula_clock::{Clock, SystemClock};
use kula_types::PartitionKey;
use serde::Deserialize;
use std::time::Duration;

/// A table at the level `serial` or `local_serial`.
#[derive(Clone)]
pub struct SerialTable {
    table: Table,
    is_local: bool,
    ttl: Option<Duration>,
    content_type: Option<String>,
}

/// The state that a key must be in.
#[derive(Clone, Debug)]
pub enum Expected {
    Absent,
    /// The key still has the value of the read or write that gave this context.
    Unchanged(Context),
}

#[derive(Clone, Debug)]
#[must_use]
pub enum Decision {
    /// With the context of the write.
    Applied(Context),
    /// With what the key holds.
    NotApplied(Read),
}

/// The members of the problem K0137 that show the key.
#[derive(Deserialize)]
struct Present {
    values: Vec<Value>,
    more: u64,
}

impl From<&Read> for Expected {
    fn from(read: &Read) -> Expected {
        if read.values.is_empty() { Expected::Absent } else { Expected::Unchanged(read.context.clone()) }
    }
}

impl Table {
    /// The table for conditional writes that a majority of all replicas decides.
    pub fn serial(&self) -> SerialTable {
        SerialTable { table: self.clone(), is_local: false, ttl: None, content_type: None }
    }

    /// As `serial`, within one data centre. Requests go only to the addresses that the client was given, so all writers of a key
    /// must be given nodes of the same data centre.
    pub fn local_serial(&self) -> SerialTable {
        SerialTable { is_local: true, ..self.serial() }
    }
}

impl SerialTable {
    /// Sets the lifetime of the values that are put, in whole seconds.
    #[must_use]
    pub fn with_ttl(self, ttl: Duration) -> SerialTable {
        SerialTable { ttl: Some(ttl), ..self }
    }

    #[must_use]
    pub fn with_content_type(self, content_type: impl Into<String>) -> SerialTable {
        SerialTable { content_type: Some(content_type.into()), ..self }
    }

    /// Reads a key, and settles a write whose outcome was unknown.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Read, ClientError> {
        let (table, key) = (&self.table, PartitionKey::copy_from(key.as_ref()));
        let message = Message::new(Method::GET, table.path_of(&key), self.headers()?, Bytes::new());
        table.read(self.subject(Kind::Page, &key), message).await
    }

    pub async fn put_if(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        expected: Expected,
    ) -> Result<Decision, ClientError> {
        let mut headers = self.headers()?;
        if let Some(ttl) = self.ttl {
            set(&mut headers, "kula-ttl", &ttl.as_secs().to_string())?;
        }
        if let Some(content_type) = &self.content_type {
            set(&mut headers, "content-type", content_type)?;
        }
        self.write(Method::PUT, key.as_ref(), headers, value.into(), expected).await
    }

    pub async fn delete_if(&self, key: impl AsRef<[u8]>, expected: Expected) -> Result<Decision, ClientError> {
        self.write(Method::DELETE, key.as_ref(), self.headers()?, Bytes::new(), expected).await
    }

    /// Reads a key and stores what `change` makes of it, again while others are faster, within the table's timeout.
    /// `None` from `change` leaves the key as it is. An error whose `applied` is `Unknown` ends the call.
    pub async fn update(
        &self,
        key: impl AsRef<[u8]>,
        mut change: impl FnMut(&Read) -> Option<Bytes>,
    ) -> Result<Decision, ClientError> {
        let clock = SystemClock::new();
        let (began, mut read) = (clock.mono(), self.get(&key).await?);
        loop {
            if read.more > 0 {
                let why = "the key has more siblings than one read shows; merge them by ordinary puts first".into();
                return Err(ClientError::Unanswered { why, applied: Applied::No });
            }
            let Some(value) = change(&read) else { return Ok(Decision::NotApplied(read)) };
            read = match self.put_if(&key, value, Expected::from(&read)).await? {
                Decision::NotApplied(present) => present,
                applied @ Decision::Applied(_) => return Ok(applied),
            };
            if clock.mono().since(began) >= self.table.timeout {
                return Err(ClientError::Unanswered {
                    why: "other writers were faster each time".into(),
                    applied: Applied::No,
                });
            }
        }
    }

    async fn write(
        &self,
        method: Method,
        key: &[u8],
        mut headers: HeaderMap,
        value: Bytes,
        expected: Expected,
    ) -> Result<Decision, ClientError> {
        match expected {
            Expected::Unchanged(context) if !context.as_str().trim().is_empty() => {
                set(&mut headers, "if-match", "*")?;
                set(&mut headers, "kula-context", context.as_str())?;
            }
            Expected::Unchanged(_) | Expected::Absent => set(&mut headers, "if-none-match", "*")?,
        }
        let (table, key) = (&self.table, PartitionKey::copy_from(key));
        // An ordinary level on a conditional write means `serial`, and is the level of its commit.
        if !self.is_local {
            headers.extend(table.headers()?);
        }
        let message = Message::new(method, table.path_of(&key), headers, value);
        let answer = table.client.send(self.subject(Kind::WriteOnce, &key), message, table.timeout).await?;
        let context = Context::new(answer.response.context(), &answer.from);
        if answer.response.status == 204 {
            return Ok(Decision::Applied(context));
        }
        let Present { values, more } = answer::json(&answer.response.body).map_err(|error| foreign(&answer, error))?;
        Ok(Decision::NotApplied(Read { values, more, context }))
    }

    fn subject<'a>(&'a self, kind: Kind, key: &'a PartitionKey) -> Subject<'a> {
        Subject { is_local: self.is_local, ..self.table.subject(kind, Some(key), None) }
    }

    fn headers(&self) -> Result<HeaderMap, ArgumentError> {
        let mut headers = HeaderMap::new();
        set(&mut headers, "kula-consistency", if self.is_local { "local_serial" } else { "serial" })?;
        Ok(headers)
    }
}
