//! The interface to HTTP. The calling program brings its own client, with its proxies and timeouts.

use kula_client::{Credentials, Proxy};
use serde_json::Value;
use std::time::Duration;

/// The program's HTTP client.
pub trait Http: Sync {
    /// Creates a client for the node at `url` (`http://10.0.0.1:7080`), with connections of its own. The client sends
    /// `deadline` in the header `Kula-Deadline-Ms`, and waits `grace` longer for the response.
    fn client(&self, url: &str, deadline: Duration, grace: Duration) -> Box<dyn NodeClient>;

    /// The program's proxy. Records are sent by `kula-client`, which must take the same way.
    fn proxy(&self) -> Option<Proxy> {
        None
    }

    /// The program's certificates and login, for `kula-client` and for CQL.
    fn credentials(&self) -> Credentials {
        Credentials::default()
    }
}

/// Requests to one node.
pub trait NodeClient: Send + Sync {
    fn url(&self) -> &str;

    /// Sends one request. Every status is a response, not an error.
    fn send(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Result<Response, RequestError>;
}

/// A node's response.
#[derive(Clone, Debug, Default)]
pub struct Response {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// Errors of an HTTP request. Whether a write was applied is unknown, unless the problem says so.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The node answered with a problem (RFC 9457).
    #[error("{}", .0["title"].as_str().unwrap_or("a problem without a title"))]
    Problem(Value),
    #[error("{url} does not answer: {why}")]
    Unreachable { url: String, why: String },
    /// The server at this address is not Kula, or of another version.
    #[error("{url} answered something that is not Kula's: {why}")]
    Strange { url: String, why: String },
}

impl Response {
    /// The value of a header, whose name is compared without case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }
}

/// Sends a GET. Any status other than success is an error.
pub(crate) fn get(client: &dyn NodeClient, path: &str, headers: &[(&str, &str)]) -> Result<Response, RequestError> {
    let response = client.send("GET", path, headers, b"")?;
    if response.status < 400 { Ok(response) } else { Err(problem(client, &response)) }
}

pub(crate) fn get_json(client: &dyn NodeClient, path: &str) -> Result<Value, RequestError> {
    let response = get(client, path, &[])?;
    serde_json::from_slice(&response.body).map_err(|error| strange(client, error.to_string()))
}

/// The problem that a response holds.
pub(crate) fn problem(client: &dyn NodeClient, response: &Response) -> RequestError {
    match serde_json::from_slice::<Value>(&response.body) {
        Ok(problem) if problem["code"].is_string() => RequestError::Problem(problem),
        _ => strange(client, format!("status {}", response.status)),
    }
}

pub(crate) fn strange(client: &dyn NodeClient, why: String) -> RequestError {
    RequestError::Strange { url: client.url().to_string(), why }
}
