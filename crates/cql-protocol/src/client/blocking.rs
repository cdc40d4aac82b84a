//! The client for programs without a runtime, with values as text.

use super::{Client, ClientError, Config, DRIVER_NAME, Options, QueryAnswer, Statement};
use crate::protocol::{BatchKind, limits::RESPONSE_BYTES_MAX};
use kula_tls::Credentials;
use tokio::runtime::{Builder, Runtime};

/// A [`Client`] with a runtime of its own, whose calls return with their answers. Must not be used within a runtime.
pub struct Blocking {
    /// Settings of all requests.
    pub options: Options,
    client: Client,
    runtime: Runtime,
}

impl Blocking {
    /// Connects to `host:port`.
    pub fn connect(address: &str, config: Config) -> Result<Self, ClientError> {
        Self::connect_with(address, config, &Credentials::default())
    }

    /// As `connect`, with TLS and a login as far as `credentials` have them.
    pub fn connect_with(address: &str, config: Config, credentials: &Credentials) -> Result<Self, ClientError> {
        Self::connect_named(address, config, credentials, DRIVER_NAME)
    }

    /// As `connect`, under another name, so that the node treats the client as one of Cassandra's drivers.
    pub fn connect_as_driver(address: &str, config: Config) -> Result<Self, ClientError> {
        Self::connect_named(address, config, &Credentials::default(), "a driver")
    }

    /// As `connect_with`, under the given name of a driver.
    pub fn connect_named(
        address: &str,
        config: Config,
        credentials: &Credentials,
        name: &str,
    ) -> Result<Self, ClientError> {
        let unreachable = |error: std::io::Error| ClientError::Unreachable {
            address: address.into(),
            why: format!("cannot start a runtime: {error}"),
        };
        let runtime = Builder::new_current_thread().enable_all().build().map_err(unreachable)?;
        let client = runtime.block_on(Client::connect_named(address, config, credentials, RESPONSE_BYTES_MAX, name))?;
        Ok(Blocking { options: Options::default(), client, runtime })
    }

    /// Runs any calls of the client to their end: `cql.run(async |client| client.next_event().await)`.
    pub fn run<T>(&self, calls: impl AsyncFnOnce(&Client) -> T) -> T {
        self.runtime.block_on(calls(&self.client))
    }

    /// Runs a statement. A `SELECT` answers one page.
    pub fn query(&self, text: &str) -> Result<QueryAnswer, ClientError> {
        self.runtime.block_on(self.client.query(text, &self.options))
    }

    /// The pages of a `SELECT`, each asked for when it is taken. Nothing follows an error.
    pub fn pages(&self, text: &str) -> impl Iterator<Item = Result<QueryAnswer, ClientError>> {
        let mut next = Some(self.options.clone());
        std::iter::from_fn(move || {
            let options = next.take()?;
            let page = self.runtime.block_on(self.client.query(text, &options));
            let paging_state = page.as_ref().ok().and_then(QueryAnswer::paging_state);
            next = paging_state.is_some().then_some(Options { paging_state, ..options });
            Some(page)
        })
    }

    /// The rows of all pages, as [`QueryAnswer::texts`] gives them.
    pub fn rows(&self, text: &str) -> Result<Vec<Vec<String>>, ClientError> {
        let mut rows = Vec::new();
        for page in self.pages(text) {
            rows.extend(page?.texts()?);
        }
        Ok(rows)
    }

    pub fn prepare(&self, text: &str) -> Result<Statement, ClientError> {
        self.runtime.block_on(self.client.prepare(text))
    }

    /// Runs a prepared statement with values as [`Statement::bind`] takes them.
    pub fn execute(&self, statement: &Statement, texts: &[&str]) -> Result<QueryAnswer, ClientError> {
        self.runtime.block_on(self.client.execute(statement, statement.bind(texts)?, &self.options))
    }

    /// Runs prepared statements as one batch, each with values as [`Statement::bind`] takes them.
    pub fn batch(&self, kind: BatchKind, entries: &[(&Statement, &[&str])]) -> Result<QueryAnswer, ClientError> {
        let bound = entries.iter().map(|(statement, texts)| Ok((*statement, statement.bind(texts)?)));
        let entries: Vec<_> = bound.collect::<Result<_, ClientError>>()?;
        self.runtime.block_on(self.client.batch(kind, &entries, &self.options))
    }
}
