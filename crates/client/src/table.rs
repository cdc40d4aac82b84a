//! The keys of one table.

use crate::{
    ArgumentError, Client, ClientError, Context, Entry, Read,
    answer::{self, ForeignResponse},
    client::NodeAnswer,
    http::{Message, checked},
    limits::{TIMEOUT_DEFAULT, TIMEOUT_MAX},
    machine::{Applied, Kind, Subject},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use hyper::{HeaderMap, Method, header::CONTENT_TYPE};
use kula_clock::{Entropy, SystemEntropy};
use kula_types::{Consistency, Name, PartitionKey, Timestamp};
use kula_wire::{
    limits::CLIENT_VALUE_BYTES_MAX,
    verbs::client::{Operation, Request, Value, WriteOptions},
};
use std::time::Duration;

/// A table, with the consistency and deadline of its requests.
#[derive(Clone)]
pub struct Table {
    pub(crate) client: Client,
    pub(crate) keyspace: Name,
    pub(crate) table: Name,
    pub(crate) consistency: Consistency,
    pub(crate) timeout: Duration,
}

/// Options of a put or a delete.
#[derive(Clone, Debug, Default)]
pub struct Write {
    /// The context of the read that this write follows.
    pub context: Context,
    pub content_type: Option<String>,
    /// Lifetime of the value, in whole seconds.
    pub ttl: Option<Duration>,
    /// The write's own date in place of the cluster's time, for last-writer-wins tables only.
    pub timestamp: Option<Timestamp>,
    /// Identifies the write, so that a restarted program can send it again. It needs a level at which more than half of
    /// the replicas answer. At `Quorum` and `All` it is random for each write by default, at lower levels there is none.
    pub idempotency_key: Option<String>,
}

impl From<Context> for Write {
    fn from(context: Context) -> Self {
        Write { context, ..Write::default() }
    }
}

/// All keys of a table, a page at a time.
pub struct Scan {
    table: Table,
    /// The start of the next page; None after the last one.
    after: Option<String>,
}

impl Table {
    pub(crate) const fn new(client: Client, keyspace: Name, table: Name) -> Self {
        Table { client, keyspace, table, consistency: Consistency::Quorum, timeout: TIMEOUT_DEFAULT }
    }

    /// Sets the consistency of this table's requests. The default is `Quorum`.
    #[must_use]
    pub fn at(mut self, consistency: Consistency) -> Self {
        self.consistency = consistency;
        self
    }

    /// Sets the time for a request including its retries. The default is 5 s, the maximum 60 s.
    #[must_use]
    pub fn within(mut self, timeout: Duration) -> Self {
        self.timeout = timeout.min(TIMEOUT_MAX);
        self
    }

    /// Reads a key. A key without a value is no error: its `values` are empty.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Read, ClientError> {
        self.get_after(key, &Context::default()).await
    }

    /// Reads a key and shows no less than the earlier read or write of this key from which the context comes. At levels
    /// below `Quorum` a program needs this to be sure to see its own writes; at `Quorum` it sees them anyway. Fails with
    /// K0312 if no replica within reach has what the context names.
    pub async fn get_after(&self, key: impl AsRef<[u8]>, context: &Context) -> Result<Read, ClientError> {
        let key = PartitionKey::copy_from(key.as_ref());
        let mut headers = self.headers()?;
        context.describe(&mut headers)?;
        let mut message = Message::new(Method::GET, self.path_of(&key), headers, Bytes::new());
        message.binary = Some(self.binary(&key, context, Operation::Get));
        let subject = self.subject(Kind::Read, Some(&key), context.owner());
        self.read(subject, message).await
    }

    pub(crate) async fn read(&self, subject: Subject<'_>, message: Message) -> Result<Read, ClientError> {
        let answer = self.client.send(subject, message, self.timeout).await?;
        let read = answer::read(&answer.response, &answer.from).map_err(|error| foreign(&answer, error))?;
        read.ok_or_else(|| foreign(&answer, ForeignResponse(format!("status {}", answer.response.status))))
    }

    /// Stores a value. Returns the context of this value, for a further write or read by the same program.
    pub async fn put(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        write: impl Into<Write>,
    ) -> Result<Context, ClientError> {
        self.write(Method::PUT, key.as_ref(), value.into(), write.into()).await
    }

    /// Deletes the values that the context covers, or without a context all present values. Returns the context of the
    /// delete.
    pub async fn delete(&self, key: impl AsRef<[u8]>, write: impl Into<Write>) -> Result<Context, ClientError> {
        self.write(Method::DELETE, key.as_ref(), Bytes::new(), write.into()).await
    }

    /// All keys, in the order of the ring.
    pub fn scan(&self) -> Scan {
        Scan { table: self.clone(), after: Some(String::new()) }
    }

    async fn write(&self, method: Method, key: &[u8], value: Bytes, write: Write) -> Result<Context, ClientError> {
        let key = PartitionKey::copy_from(key);
        let mut headers = self.headers()?;
        write.describe(self.consistency, &mut headers)?;
        let mut message = Message::new(method, self.path_of(&key), headers, value);
        if message.body.len() <= CLIENT_VALUE_BYTES_MAX {
            message.binary = Some(self.binary(&key, &write.context, write.operation(&message)));
        }
        let subject = self.subject(Kind::Write, Some(&key), write.context.owner());
        let answer = self.client.send(subject, message, self.timeout).await?;
        if answer.response.status >= 300 {
            return Err(foreign(&answer, ForeignResponse(format!("status {}", answer.response.status))));
        }
        Ok(Context::new(answer.response.context(), &answer.from))
    }

    pub(crate) const fn subject<'a>(
        &'a self,
        kind: Kind,
        key: Option<&'a PartitionKey>,
        preferred: Option<&'a crate::machine::Address>,
    ) -> Subject<'a> {
        Subject { kind, keyspace: &self.keyspace, key, preferred, is_local: false }
    }

    /// The path of a key, in base64url so that no proxy can change it.
    pub(crate) fn path_of(&self, key: &PartitionKey) -> String {
        let key = URL_SAFE_NO_PAD.encode(key.as_bytes());
        format!("/kv/{}/{}/{key}?key-encoding=base64url", self.keyspace, self.table)
    }

    pub(crate) fn headers(&self) -> Result<HeaderMap, ArgumentError> {
        let mut headers = HeaderMap::new();
        set(&mut headers, "kula-consistency", &self.consistency.to_string())?;
        Ok(headers)
    }

    fn binary(&self, key: &PartitionKey, context: &Context, operation: Operation) -> Request {
        Request {
            keyspace: self.keyspace.as_str().into(),
            table: self.table.as_str().into(),
            key: key.0.clone().into(),
            consistency: self.consistency.to_string(),
            context: Some(context.as_str().trim().to_owned()).filter(|_| !context.as_str().is_empty()),
            operation,
        }
    }
}

impl Scan {
    /// The next page; None after the last one. A page may be empty without being the last. After an error the same page
    /// can be requested again.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Entry>>, ClientError> {
        let Some(after) = &self.after else { return Ok(None) };
        let table = &self.table;
        let path = format!("/kv/{}/{}?limit=1000&key-encoding=base64url&after={after}", table.keyspace, table.table);
        let message = Message::new(Method::GET, path, table.headers()?, Bytes::new());
        let answer = table.client.send(table.subject(Kind::Page, None, None), message, table.timeout).await?;
        let page = answer::page(&answer.response).map_err(|error| foreign(&answer, error))?;
        if page.next.as_ref() == Some(after) {
            return Err(foreign(&answer, ForeignResponse("the page after this one is this one".into())));
        }
        self.after = page.next;
        Ok(Some(page.entries))
    }
}

impl Write {
    /// The binary form of `message`. Both forms have one idempotency key, because attempts may use either.
    fn operation(&self, message: &Message) -> Operation {
        let key = message.headers.get("idempotency-key");
        let options = WriteOptions {
            // HTTP drops the white space around a header's value.
            idempotency_key: key.map(|key| Bytes::copy_from_slice(key.as_bytes().trim_ascii()).into()),
            timestamp_micros: self.timestamp.map(Timestamp::micros),
            ttl_seconds: self.ttl.map(|ttl| ttl.as_secs()),
        };
        if message.method == Method::DELETE {
            return Operation::Delete(options);
        }
        let content_type = self.content_type.as_ref().map(|text| text.trim_ascii().to_owned());
        Operation::Put(Value { bytes: message.body.clone().into(), content_type }, options)
    }

    pub(crate) fn describe(&self, consistency: Consistency, headers: &mut HeaderMap) -> Result<(), ArgumentError> {
        if let Some(key) = &self.idempotency_key {
            set(headers, "idempotency-key", key)?;
        } else if consistency.is_majority() {
            let random = format!("{:016x}{:016x}", SystemEntropy.draw()?, SystemEntropy.draw()?);
            set(headers, "idempotency-key", &random)?;
        }
        self.context.describe(headers)?;
        if let Some(content_type) = &self.content_type {
            set(headers, CONTENT_TYPE.as_str(), content_type)?;
        }
        if let Some(ttl) = self.ttl {
            set(headers, "kula-ttl", &ttl.as_secs().to_string())?;
        }
        if let Some(timestamp) = self.timestamp {
            set(headers, "kula-timestamp", &timestamp.micros().to_string())?;
        }
        Ok(())
    }
}

impl Context {
    fn describe(&self, headers: &mut HeaderMap) -> Result<(), ArgumentError> {
        if self.as_str().is_empty() { Ok(()) } else { set(headers, "kula-context", self.as_str()) }
    }
}

pub fn set(headers: &mut HeaderMap, header: &'static str, value: &str) -> Result<(), ArgumentError> {
    headers.insert(header, checked(header, value)?);
    Ok(())
}

/// The error for a successful status whose content is not Kula's.
pub fn foreign(answer: &NodeAnswer, ForeignResponse(why): ForeignResponse) -> ClientError {
    ClientError::Foreign { address: answer.from.to_string(), why, applied: Applied::Unknown }
}
