//! A small CQL client for `kula cql`, `kula bench cql` and tests: one connection to one node, many requests in flight.
//!
//! The client neither chooses nodes nor repeats requests, so each answer is the node's own. Applications use a driver
//! of Cassandra.
//!
//! ```no_run
//! use kula_cql_protocol::client::{Blocking, Config};
//!
//! let cql = Blocking::connect("127.0.0.1:9042", Config::default())?;
//! let insert = cql.prepare("INSERT INTO shop.stock (item, count) VALUES (?, ?)")?;
//! cql.execute(&insert, &["milk", "3"])?;
//! assert_eq!(cql.rows("SELECT item, count FROM shop.stock")?, [["milk", "3"]]);
//! # Ok::<(), kula_cql_protocol::client::ClientError>(())
//! ```

mod answer;
mod blocking;
mod connection;
mod error;
pub mod limits;
mod statement;
#[cfg(test)]
mod tests;

pub use answer::QueryAnswer;
pub use blocking::Blocking;
pub use error::ClientError;
pub use statement::Statement;

use crate::protocol::{
    Batch, BatchKind, BatchStatement, Consistency, ErrorKind, Event, EventKinds, Message, Operation, Prepared,
    QueryParameters, QueryResult, Request, RequestOptions, Response, StatementId, StatementRequest, Values, Version,
    limits::RESPONSE_BYTES_MAX,
};
use bytes::Bytes;
use connection::Connection;
use kula_net::{Net, OsNet, Socket};
use kula_tls::{Credentials, Login};
use limits::PREPARES_MAX;
use std::time::Duration;
use tokio::time::timeout;

/// The client's name in STARTUP. Nodes send it pages that end early, so it must follow every paging state.
pub const DRIVER_NAME: &str = "kula";

/// Settings of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    pub version: Version,
    /// Longest wait for the connection, and for each answer.
    pub timeout: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Config { version: Version::V5, timeout: limits::TIMEOUT }
    }
}

/// Settings of a request. The default is `QUORUM`, pages of 5,000 rows, and the node's own time.
#[derive(Clone, Debug)]
pub struct Options {
    pub consistency: Consistency,
    /// The level at which conditions are decided; `None` leaves it to the node.
    pub serial_consistency: Option<Consistency>,
    /// Rows of a page; `None` asks for all rows at once.
    pub page_rows: Option<u32>,
    /// [`QueryAnswer::paging_state`] of the page before; `None` for the first page.
    pub paging_state: Option<Bytes>,
    /// The client's time of a write in µs since 1970, as drivers send it.
    pub timestamp_micros: Option<i64>,
    pub is_traced: bool,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            consistency: Consistency::Quorum,
            page_rows: Some(limits::PAGE_ROWS),
            paging_state: None,
            timestamp_micros: None,
            serial_consistency: None,
            is_traced: false,
        }
    }
}

impl Options {
    fn of_request(&self) -> RequestOptions {
        RequestOptions {
            timestamp_micros: self.timestamp_micros,
            serial_consistency: self.serial_consistency,
            ..RequestOptions::new(self.consistency)
        }
    }

    fn parameters(&self, values: Values) -> QueryParameters {
        QueryParameters {
            options: self.of_request(),
            values,
            skips_metadata: false,
            page_size: self.page_rows,
            paging_state: self.paging_state.clone(),
        }
    }
}

/// One connection. Any number of tasks may use it at once. A connection that broke stays broken, and a dropped client
/// closes its connection. Needs a tokio runtime with I/O and timers.
pub struct Client {
    connection: Connection,
    config: Config,
}

impl Client {
    /// Connects to `host:port` and starts the conversation, without compression.
    pub async fn connect(address: &str, config: Config) -> Result<Self, ClientError> {
        Self::connect_with(address, config, &Credentials::default()).await
    }

    /// As `connect`, with TLS and a login as far as `credentials` have them.
    pub async fn connect_with(address: &str, config: Config, credentials: &Credentials) -> Result<Self, ClientError> {
        Self::connect_bounded(address, config, credentials, RESPONSE_BYTES_MAX).await
    }

    /// As `connect_with`. A larger answer is skipped without taking memory, and its error [`ClientError::is_too_large`].
    pub async fn connect_bounded(
        address: &str,
        config: Config,
        credentials: &Credentials,
        response_bytes_max: usize,
    ) -> Result<Self, ClientError> {
        Self::connect_named(address, config, credentials, response_bytes_max, DRIVER_NAME).await
    }

    async fn connect_named(
        address: &str,
        config: Config,
        credentials: &Credentials,
        response_bytes_max: usize,
        driver_name: &str,
    ) -> Result<Self, ClientError> {
        let unreachable = |why: String| ClientError::Unreachable { address: address.into(), why };
        let connect = async {
            let socket = OsNet.connect(address).await.map_err(|error| unreachable(error.to_string()))?;
            let socket = credentials.secure(address, socket).await.map_err(|error| unreachable(error.to_string()))?;
            let started =
                Connection::start(socket, config.version, credentials.login.as_ref(), response_bytes_max, driver_name)
                    .await;
            started.map(|connection| Client { connection, config }).map_err(|error| match error {
                ClientError::Lost { why } | ClientError::Protocol { why } => unreachable(why),
                other => other,
            })
        };
        let late = |_| Err(unreachable(format!("no answer within {:?}", config.timeout)));
        timeout(config.timeout, connect).await.unwrap_or_else(late)
    }

    /// Starts the conversation on a connected socket. Has no timeout.
    pub async fn start(socket: Socket, config: Config) -> Result<Self, ClientError> {
        Self::start_as(socket, config, None).await
    }

    /// Starts a client like `start`, and logs in if the node asks for it.
    pub async fn start_as(socket: Socket, config: Config, login: Option<&Login>) -> Result<Self, ClientError> {
        Ok(Client {
            connection: Connection::start(socket, config.version, login, RESPONSE_BYTES_MAX, DRIVER_NAME).await?,
            config,
        })
    }

    /// Whether the connection has ended, so that no request can be sent any more.
    pub fn is_closed(&self) -> bool {
        self.connection.is_closed()
    }

    /// Sends any request. An ERROR of the node is a response like the others here.
    pub async fn request(&self, request: Request) -> Result<Response, ClientError> {
        let late = |_| Err(ClientError::Timeout { after: self.config.timeout });
        timeout(self.config.timeout, self.connection.exchange(request)).await.unwrap_or_else(late)
    }

    /// Runs a statement without bind markers. A `SELECT` answers one page.
    pub async fn query(&self, text: &str, options: &Options) -> Result<QueryAnswer, ClientError> {
        let parameters = options.parameters(Values::default());
        self.ask(Operation::Query { text: text.into(), parameters }, options.is_traced).await
    }

    pub async fn prepare(&self, text: &str) -> Result<Statement, ClientError> {
        Ok(Statement::new(text, self.prepared(text).await?))
    }

    /// Runs a prepared statement, and prepares it again if the node has forgotten it. A `SELECT` answers one page.
    pub async fn execute(
        &self,
        statement: &Statement,
        values: Values,
        options: &Options,
    ) -> Result<QueryAnswer, ClientError> {
        self.preparing_again(&[statement], || async {
            let known = statement.result();
            // Only version 5 tells a client that the columns have changed.
            let skips_metadata = self.config.version >= Version::V5 && !known.columns.is_empty();
            let parameters = QueryParameters { skips_metadata, ..options.parameters(values.clone()) };
            let operation = Operation::Execute { id: statement.id().clone(), result_metadata_id: known.id, parameters };
            let mut answer = self.ask(operation, options.is_traced).await?;
            if let QueryResult::Rows(rows) = &mut answer.result {
                if rows.metadata.is_skipped {
                    rows.metadata.columns = known.columns;
                } else if let Some(id) = &rows.metadata.changed_id {
                    statement.set_result(Some(id.clone()), rows.metadata.columns.clone());
                }
            }
            Ok(answer)
        })
        .await
    }

    /// Runs at most 65,535 prepared statements as one batch, and prepares again those that the node has forgotten.
    pub async fn batch(
        &self,
        kind: BatchKind,
        entries: &[(&Statement, Values)],
        options: &Options,
    ) -> Result<QueryAnswer, ClientError> {
        if entries.len() > usize::from(u16::MAX) {
            return Err(ClientError::Values { why: format!("a batch of {} statements; at most 65535", entries.len()) });
        }
        let entry = |(statement, values): &(&Statement, Values)| BatchStatement {
            statement: StatementId::Prepared(statement.id().clone()),
            values: values.clone(),
        };
        let batch = || Batch { kind, statements: entries.iter().map(entry).collect(), options: options.of_request() };
        let mut statements: Vec<&Statement> = entries.iter().map(|(statement, _)| *statement).collect();
        statements.sort_by_key(|statement| statement.id());
        statements.dedup_by_key(|statement| statement.id());
        self.preparing_again(&statements, || self.ask(Operation::Batch(batch()), options.is_traced)).await
    }

    /// Asks for events, which [`Client::next_event`] returns.
    pub async fn register(&self, kinds: EventKinds) -> Result<(), ClientError> {
        error::expect_ready(self.request(Request::Register(kinds)).await?)
    }

    /// Waits for the next event, as long as for an answer. At most [`limits::EVENTS_MAX`] wait; later ones are dropped.
    pub async fn next_event(&self) -> Result<Event, ClientError> {
        let late = |_| Err(ClientError::Timeout { after: self.config.timeout });
        timeout(self.config.timeout, self.connection.next_event()).await.unwrap_or_else(late)
    }

    async fn ask(&self, operation: Operation, is_traced: bool) -> Result<QueryAnswer, ClientError> {
        let response = self.request(Request::Statement(StatementRequest { is_traced, operation })).await?;
        let Response { tracing_id, warnings, message } = response;
        match message {
            Message::Result(result) => Ok(QueryAnswer { result, warnings, tracing_id }),
            Message::Error(error) => Err(ClientError::Node(error)),
            Message::Ready
            | Message::Authenticate(_)
            | Message::AuthSuccess
            | Message::Supported(_)
            | Message::Event(_) => Err(ClientError::unexpected("a result")),
        }
    }

    async fn prepared(&self, text: &str) -> Result<Prepared, ClientError> {
        match self.ask(Operation::Prepare { text: text.into(), keyspace: None }, false).await?.result {
            QueryResult::Prepared(prepared) => Ok(prepared),
            _ => Err(ClientError::unexpected("a prepared statement")),
        }
    }

    /// Repeats `attempt` while the node answers that one of `statements` is not prepared.
    async fn preparing_again<F: Future<Output = Result<QueryAnswer, ClientError>>>(
        &self,
        statements: &[&Statement],
        attempt: impl Fn() -> F,
    ) -> Result<QueryAnswer, ClientError> {
        let mut prepares_left = PREPARES_MAX * statements.len();
        loop {
            let outcome = attempt().await;
            let forgotten = match outcome.as_ref().err().and_then(ClientError::kind) {
                Some(ErrorKind::Unprepared { id }) => statements.iter().find(|statement| statement.id() == id),
                _ => None,
            };
            let Some(statement) = forgotten.filter(|_| prepares_left > 0) else { return outcome };
            prepares_left -= 1;
            let prepared = self.prepared(statement.text()).await?;
            if prepared.id != statement.id() {
                return Err(ClientError::IdChanged { text: statement.text().into() });
            }
            statement.set_result(prepared.result_metadata_id, prepared.result.columns);
        }
    }
}
