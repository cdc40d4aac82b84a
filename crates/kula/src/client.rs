//! The HTTP client of the command line, and the failures that every command reports.

use crate::{
    cli::Global,
    cluster::ClusterError,
    commands::{cql::CqlFailure, top::RecordingError, transfer},
    credentials,
    exit::Verdict,
    proxy, sse,
};
use kula_operator::codes;
use kula_records::{Http, NodeClient, RequestError, TransferError};
use kula_sim::scenario::ScenarioError;
use kula_tls::{CertificateError, Credentials, HandshakeError};
use serde_json::Value;
use std::{io::BufReader, time::Duration};
use ureq::{Agent, Body, BodyReader, http};

/// Headers of a request whose body is JSON.
pub const JSON: &[(&str, &str)] = &[("Content-Type", "application/json")];

/// Why a command did not do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The node answered with a problem (RFC 9457).
    #[error("{}", .0["title"].as_str().unwrap_or("a problem without a title"))]
    Problem(Value),
    /// The node did not answer.
    #[error("{at} does not answer: {why}")]
    Unreachable { at: String, why: String },
    /// The node answered something that is not an answer.
    #[error("{at} answered something that is not Kula's: {why}")]
    Strange { at: String, why: String },
    /// The TLS handshake with the node failed, so no request was carried out.
    #[error("no secure connection to {at}: {}", .why.without_code())]
    Handshake { at: String, why: HandshakeError },
    /// A file of `--certs`, or a command of the certificate authority.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// The arguments of the command are wrong.
    #[error("{0}")]
    Usage(String),
    /// A development cluster on this machine.
    #[error("{0}")]
    Cluster(Box<ClusterError>),
    /// A statement of `kula cql`, or its connection.
    #[error("{0}")]
    Cql(Box<CqlFailure>),
    /// An import or export.
    #[error("{0}")]
    Transfer(Box<TransferError>),
    /// An import or export of a file whose format nobody said.
    #[error("what {file} holds cannot be told from its name")]
    UnknownFormat { file: String },
    /// A file of `kula top`.
    #[error(transparent)]
    Recording(#[from] RecordingError),
    /// A cluster that cannot be simulated.
    #[error(transparent)]
    Scenario(#[from] ScenarioError),
    /// The command did its work, and a part of its output could not be written.
    #[error("standard output cannot be written: {0}")]
    Output(String),
    /// A failure on this machine.
    #[error("{0:#}")]
    Local(anyhow::Error),
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Failure::Local(error)
    }
}

impl From<ClusterError> for Failure {
    fn from(error: ClusterError) -> Self {
        Failure::Cluster(Box::new(error))
    }
}

impl From<TransferError> for Failure {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::Request(error) => error.into(),
            TransferError::Client(error) => Failure::Usage(error.to_string()),
            TransferError::Panicked(what) => Failure::Local(anyhow::anyhow!(what)),
            other => Failure::Transfer(Box::new(other)),
        }
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Problem(problem) => Failure::Problem(problem),
            RequestError::Unreachable { url, why } => Failure::Unreachable { at: url, why },
            RequestError::Strange { url, why } => Failure::Strange { at: url, why },
        }
    }
}

impl Failure {
    /// The page behind it, where there is one.
    pub fn code(&self) -> Option<&str> {
        match self {
            Failure::Problem(problem) => problem["code"].as_str(),
            Failure::Cluster(error) => Some(error.page().code),
            Failure::Cql(failure) => failure.code.map(|code| code.code),
            Failure::Transfer(error) => transfer::code(error),
            Failure::UnknownFormat { .. } => Some(codes::FILE_FORMAT.code),
            Failure::Recording(error) => Some(error.page().code),
            Failure::Scenario(_) => Some(codes::SCENARIO.code),
            Failure::Unreachable { .. } => Some(codes::NO_ANSWER.code),
            Failure::Strange { .. } => Some(codes::FOREIGN_ANSWER.code),
            Failure::Handshake { why, .. } => Some(why.code()),
            Failure::Certificate(error) => Some(error.code()),
            Failure::Usage(_) | Failure::Output(_) | Failure::Local(_) => None,
        }
    }

    pub fn why(&self) -> Option<String> {
        match self {
            Failure::Problem(problem) => problem["detail"].as_str().map(str::to_string),
            Failure::Cluster(error) => Some(error.why()),
            Failure::Transfer(error) => transfer::why(error),
            _ => None,
        }
    }

    pub fn verdict(&self) -> Verdict {
        match self {
            Failure::Problem(problem) => match problem["status"].as_u64() {
                // The request names something that a later version brings.
                Some(501) => Verdict::Usage,
                Some(429 | 503 | 504 | 507) => Verdict::Unavailable,
                _ => Verdict::Error,
            },
            Failure::Unreachable { .. } => Verdict::Unavailable,
            Failure::Usage(_) | Failure::UnknownFormat { .. } | Failure::Scenario(_) => Verdict::Usage,
            Failure::Cluster(error) => error.verdict(),
            Failure::Cql(failure) => failure.verdict,
            Failure::Transfer(error) => transfer::verdict(error),
            Failure::Handshake { .. }
            | Failure::Certificate(_)
            | Failure::Recording(_)
            | Failure::Strange { .. }
            | Failure::Output(_)
            | Failure::Local(_) => Verdict::Error,
        }
    }
}

/// An answer with its status, headers and body.
pub struct Response {
    pub status: u16,
    pub headers: http::HeaderMap,
    pub body: Vec<u8>,
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }

    pub fn json(&self, at: &str) -> Result<Value, Failure> {
        serde_json::from_slice(&self.body).map_err(|error| Failure::Strange { at: at.into(), why: error.to_string() })
    }
}

/// A client of one node.
pub struct Client {
    agent: Agent,
    pub at: String,
    pub credentials: Credentials,
    timeout: Duration,
}

/// Whether the URL has a host, and its port, if it has one, is valid.
fn names_a_node(at: &str) -> bool {
    let uri = at.parse::<http::Uri>().ok();
    let Some(authority) = uri.as_ref().and_then(http::Uri::authority) else { return false };
    let has_port = authority.as_str().rsplit(']').next().is_some_and(|end| end.contains(':'));
    !authority.host().is_empty() && (!has_port || authority.port_u16().is_some_and(|port| port > 0))
}

/// A path with these parameters as its query.
pub fn with_query<'a>(path: &str, parameters: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let start = path.find('?').unwrap_or(path.len()) + 1;
    let path = if start > path.len() { format!("{path}?") } else { path.into() };
    form_urlencoded::Serializer::for_suffix(path, start).extend_pairs(parameters).finish()
}

fn agent(at: &str, most: Duration, credentials: &Credentials) -> Agent {
    // Status 300 is an answer with siblings, not a redirect.
    let config = Agent::config_builder().http_status_as_error(false).max_redirects(0).max_redirects_will_error(false);
    let config = config.tls_config(credentials::for_http(credentials.tls.as_ref()));
    config.timeout_global(Some(most)).proxy(proxy::on_the_way_to(at)).build().into()
}

/// Answers larger than this are not Kula's: a value, or 64 siblings of one, in base64.
const ANSWER_BYTES_MAX: u64 = 768 << 20;

impl Client {
    pub fn new(global: &Global) -> Result<Self, Failure> {
        let at = global.at.trim_end_matches('/').to_string();
        if at.contains(['@', '?']) {
            return Err(Failure::Usage("--at takes no password and no query; use --user, and KULA_PASSWORD".into()));
        }
        if !at.starts_with("http://") && !at.starts_with("https://") {
            let example = if global.certs_of_client().is_some() { crate::cli::AT_WITH_TLS } else { crate::cli::AT };
            return Err(Failure::Usage(format!("--at takes a URL like {example}, not {at:?}")));
        }
        if !names_a_node(&at) {
            return Err(Failure::Usage(format!("--at has a host and a port from 1 to 65535, {at:?} has not")));
        }
        if global.timeout > Duration::from_secs(60) || global.timeout.is_zero() {
            return Err(Failure::Usage("--timeout is more than 0 and at most 60s".into()));
        }
        // The node keeps the deadline itself; the longer timeout is for a node that hangs.
        Ok(Client::with_deadline(&at, global.timeout, Duration::from_secs(2), global.credentials()?))
    }

    /// A client that gives up after `most`.
    pub fn with_timeout(at: &str, most: Duration, credentials: Credentials) -> Self {
        Client::with_deadline(at, most, Duration::ZERO, credentials)
    }

    /// A client that tells the node this deadline, and waits `more` beyond it.
    pub fn with_deadline(at: &str, deadline: Duration, more: Duration, credentials: Credentials) -> Self {
        Client { agent: agent(at, deadline + more, &credentials), at: at.to_string(), credentials, timeout: deadline }
    }

    /// A client of another node, with the same login and deadline.
    pub fn at_url(&self, at: &str) -> Self {
        Client::with_timeout(at, self.timeout, self.credentials.clone())
    }

    /// One request; any status is an answer.
    pub fn ask(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Result<Response, Failure> {
        let request = self.request(method, path, headers, body)?;
        self.whole(self.agent.run(request).map_err(|error| self.unreachable(&error))?)
    }

    /// Opens a stream for `sse::next_event`, after the event with `last_id`; a problem is a failure.
    pub fn stream(&self, path: &str, last_id: Option<&str>) -> Result<BufReader<BodyReader<'static>>, Failure> {
        let request = self.request("GET", path, last_id.map(|id| ("Last-Event-ID", id)).as_slice(), b"")?;
        self.open_stream(request, &["text/event-stream", "application/x-ndjson"])
    }

    /// Posts a JSON document, and opens the stream of bytes that answers it; a problem is a failure.
    pub fn post_for_stream(&self, path: &str, body: &Value) -> Result<BufReader<BodyReader<'static>>, Failure> {
        self.open_stream(self.request("POST", path, JSON, body.to_string().as_bytes())?, &["application/octet-stream"])
    }

    fn open_stream(
        &self,
        request: http::Request<&[u8]>,
        types: &[&str],
    ) -> Result<BufReader<BodyReader<'static>>, Failure> {
        let config = self.agent.configure_request(request).timeout_global(None).timeout_connect(Some(self.timeout));
        let request = config.timeout_per_read(Some(sse::SILENCE_MAX)).build();
        let answer = self.agent.run(request).map_err(|error| self.unreachable(&error))?;
        if !answer.body().mime_type().is_some_and(|ty| types.contains(&ty)) {
            return Err(self.problem(&self.whole(answer)?));
        }
        Ok(BufReader::new(answer.into_body().into_reader()))
    }

    fn request<'a>(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &'a [u8],
    ) -> Result<http::Request<&'a [u8]>, Failure> {
        let mut request = http::Request::builder().method(method).uri(format!("{}{path}", self.at));
        request = request.header("Kula-Deadline-Ms", self.timeout.as_millis().to_string());
        if let Some(login) = &self.credentials.login {
            request = request.header("Authorization", login.basic());
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(body).map_err(|error| Failure::Usage(error.to_string()))
    }

    fn whole(&self, mut answer: http::Response<Body>) -> Result<Response, Failure> {
        let body = self.read(answer.body_mut())?;
        Ok(Response { status: answer.status().as_u16(), headers: answer.headers().clone(), body })
    }

    /// One request; a problem is a failure.
    pub fn expect(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Result<Response, Failure> {
        let answer = self.ask(method, path, headers, body)?;
        if answer.status < 400 { Ok(answer) } else { Err(self.problem(&answer)) }
    }

    /// Gets a JSON document; an answer that is no success is a failure.
    pub fn get_json(&self, path: &str) -> Result<Value, Failure> {
        self.expect("GET", path, &[], b"")?.json(&self.at)
    }

    /// Posts a JSON document and returns the JSON answer; an answer that is no success is a failure.
    pub fn post_json(&self, path: &str, body: &Value) -> Result<Value, Failure> {
        self.expect("POST", path, JSON, body.to_string().as_bytes())?.json(&self.at)
    }

    /// The problem that an answer holds.
    pub fn problem(&self, answer: &Response) -> Failure {
        match serde_json::from_slice::<Value>(&answer.body) {
            Ok(problem) if problem["code"].is_string() => Failure::Problem(problem),
            _ => Failure::Strange { at: self.at.clone(), why: format!("status {}", answer.status) },
        }
    }

    fn read(&self, body: &mut Body) -> Result<Vec<u8>, Failure> {
        let read = body.with_config().limit(ANSWER_BYTES_MAX).read_to_vec();
        read.map_err(|error| self.unreachable(&error))
    }

    /// The failure for an error of the connection.
    pub fn unreachable(&self, error: &ureq::Error) -> Failure {
        let refused = match error {
            ureq::Error::Io(error) => HandshakeError::within(error),
            ureq::Error::Rustls(error) => Some(error.into()),
            _ => None,
        };
        if let Some(why) = refused {
            return Failure::Handshake { at: self.at.clone(), why };
        }
        let why = match error {
            ureq::Error::Io(error) => error.to_string(),
            ureq::Error::Timeout(_) => "no answer in time".to_string(),
            other => other.to_string(),
        };
        Failure::Unreachable { at: self.at.clone(), why }
    }
}

/// The client that import and export ask nodes with.
pub struct HttpClients(pub Credentials);

impl Http for HttpClients {
    fn client(&self, url: &str, deadline: Duration, grace: Duration) -> Box<dyn NodeClient> {
        Box::new(Client::with_deadline(url, deadline, grace, self.0.clone()))
    }

    fn proxy(&self) -> Option<kula_client::Proxy> {
        proxy::of_environment()
    }

    fn credentials(&self) -> Credentials {
        self.0.clone()
    }
}

impl NodeClient for Client {
    fn url(&self) -> &str {
        &self.at
    }

    fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<kula_records::Response, RequestError> {
        let answer = self.ask(method, path, headers, body).map_err(|failure| match failure {
            Failure::Unreachable { at, why } => RequestError::Unreachable { url: at, why },
            other => RequestError::Strange { url: self.at.clone(), why: other.to_string() },
        })?;
        let text = |value: &http::HeaderValue| value.to_str().map(str::to_string).ok();
        let headers =
            answer.headers.iter().filter_map(|(name, value)| Some((name.to_string(), text(value)?))).collect();
        Ok(kula_records::Response { status: answer.status, headers, body: answer.body })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_later_version_brings_is_a_fault_of_the_words() {
        let verdict = |status: u16| Failure::Problem(serde_json::json!({ "status": status })).verdict();
        assert_eq!([501, 503, 404].map(verdict), [Verdict::Usage, Verdict::Unavailable, Verdict::Error]);
    }

    #[test]
    fn a_url_names_a_host_and_a_port_that_exists() {
        for yes in ["http://h", "http://h:1", "http://127.0.0.1:65535", "http://[::1]:7080", "http://[::1]"] {
            assert!(names_a_node(yes), "{yes}");
        }
        for no in ["http://h:99999", "http://h:0", "http://h:", "http://h:x", "http://", "http:// h"] {
            assert!(!names_a_node(no), "{no}");
        }
    }
}
