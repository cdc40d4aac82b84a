//! One exchange with one node over HTTP/1.1, on connections that are kept open. Redirects are never followed.

use crate::{
    ArgumentError, Credentials, Proxy,
    https::Connector,
    limits::{ANSWER_GRACE, CONNECT_MAX, IDLE_CONNECTIONS_MAX, IDLE_TIME_MAX, RESPONSE_BYTES_MAX},
};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::{
    HeaderMap, Method, Request, Uri,
    body::Incoming,
    header::{AUTHORIZATION, HeaderValue},
};
use hyper_util::{
    client::legacy::{
        Client,
        connect::{HttpConnector, proxy::Tunnel},
    },
    rt::{TokioExecutor, TokioTimer},
};
use kula_types::span::millis;
use kula_wire::verbs::client as binary;
use std::time::Duration;

pub struct Http {
    connections: Client<Connector<HttpConnector>, Full<Bytes>>,
    proxied: Option<Proxied>,
    authorization: Option<HeaderValue>,
}

/// Connections through a proxy.
struct Proxied {
    connections: Client<Connector<Tunnel<HttpConnector>>, Full<Bytes>>,
    is_for: fn(&str) -> bool,
}

/// A request that can be sent to any node.
#[derive(Clone, Debug)]
pub struct Message {
    pub method: Method,
    /// Path and query.
    pub path: String,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// Number of items in a batch; None for any other request.
    pub batch_items: Option<usize>,
    /// Most bytes of the response.
    pub response_bytes_max: usize,
    /// The same request in the binary protocol, if that can carry it.
    pub binary: Option<binary::Request>,
}

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// The result in the binary protocol, in place of headers and body.
    pub served: Option<binary::Served>,
}

/// The body of a response that is still coming.
pub struct Stream {
    pub body: Incoming,
}

impl Message {
    /// A request that is no batch, goes over HTTP only, and takes a response of up to `limits::RESPONSE_BYTES_MAX`.
    pub const fn new(method: Method, path: String, headers: HeaderMap, body: Bytes) -> Message {
        Message { method, path, headers, body, batch_items: None, response_bytes_max: RESPONSE_BYTES_MAX, binary: None }
    }

    /// Number of keys that the request concerns.
    pub fn keys(&self) -> usize {
        self.batch_items.unwrap_or(1)
    }
}

impl Response {
    /// The context of a read or a write; empty if there is none.
    pub fn context(&self) -> &str {
        self.served.as_ref().and_then(|served| served.context.as_deref()).unwrap_or_else(|| self.header("kula-context"))
    }

    /// Names of the owners that served the request, separated by commas.
    pub fn acked_by(&self) -> &str {
        self.served.as_ref().map_or_else(|| self.header("kula-acked-by"), |served| served.acked_by.as_str())
    }

    /// The value of a header; empty if it is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }
}

#[derive(Debug)]
pub enum ExchangeError {
    /// Nothing was sent.
    Unsent(String),
    /// The request was sent, at least in part.
    Lost(String),
    TooLarge,
}

impl ExchangeError {
    pub fn late(address: &str) -> Self {
        ExchangeError::Lost(format!("{address}: no answer in time"))
    }

    pub fn lost(address: &str, why: &dyn std::error::Error) -> Self {
        ExchangeError::Lost(format!("{address}: {}", innermost(why)))
    }
}

impl Http {
    pub fn new(proxy: Option<&Proxy>, credentials: &Credentials) -> Result<Self, ArgumentError> {
        let mut connector = HttpConnector::new();
        connector.set_connect_timeout(Some(CONNECT_MAX));
        connector.set_nodelay(true);
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIME_MAX);
        builder.pool_max_idle_per_host(IDLE_CONNECTIONS_MAX);
        let proxied = match proxy {
            Some(proxy) => {
                let connections =
                    builder.build(Connector { inner: proxy.tunnel(connector.clone())?, tls: credentials.tls.clone() });
                Some(Proxied { connections, is_for: proxy.is_for })
            }
            None => None,
        };
        // Base64 is valid in any header.
        let mut authorization = credentials.login.as_ref().and_then(|login| HeaderValue::try_from(login.basic()).ok());
        authorization.iter_mut().for_each(|value| value.set_sensitive(true));
        let connections = builder.build(Connector { inner: connector, tls: credentials.tls.clone() });
        Ok(Http { connections, proxied, authorization })
    }

    /// Sends a request with `timeout` as its deadline, and waits a little longer for the node's own answer.
    pub async fn exchange(
        &self,
        address: &str,
        message: &Message,
        timeout: Duration,
    ) -> Result<Response, ExchangeError> {
        let exchange = self.send(address, message, timeout);
        let ended = tokio::time::timeout(timeout.saturating_add(ANSWER_GRACE), exchange).await;
        ended.unwrap_or_else(|_| Err(ExchangeError::late(address)))
    }

    /// Sends a request whose response may have no end. Any other status than 200 is read whole.
    pub async fn open(
        &self,
        address: &str,
        message: &Message,
        timeout: Duration,
    ) -> Result<Result<Stream, Response>, ExchangeError> {
        let open = async {
            let response = self.request(address, message, timeout).await?;
            match response.status().as_u16() {
                200 => Ok(Ok(Stream { body: response.into_body() })),
                _ => read(address, response, message).await.map(Err),
            }
        };
        tokio::time::timeout(timeout, open).await.unwrap_or_else(|_| Err(ExchangeError::late(address)))
    }

    async fn send(&self, address: &str, message: &Message, timeout: Duration) -> Result<Response, ExchangeError> {
        read(address, self.request(address, message, timeout).await?, message).await
    }

    /// The head of the response.
    async fn request(
        &self,
        address: &str,
        message: &Message,
        timeout: Duration,
    ) -> Result<hyper::Response<Incoming>, ExchangeError> {
        let unsent = |error: hyper::http::Error| ExchangeError::Unsent(error.to_string());
        let mut request = Request::new(Full::new(message.body.clone()));
        *request.method_mut() = message.method.clone();
        *request.headers_mut() = message.headers.clone();
        let deadline_ms = millis(timeout).max(1);
        request.headers_mut().insert("kula-deadline-ms", HeaderValue::from(deadline_ms));
        request.headers_mut().extend(self.authorization.clone().map(|value| (AUTHORIZATION, value)));
        let uri = Uri::builder().path_and_query(&*message.path);
        // The scheme is not sent, and the connector knows whether it speaks TLS.
        *request.uri_mut() = uri.scheme("http").authority(address).build().map_err(unsent)?;
        let response = match self.proxied.as_ref().filter(|proxied| (proxied.is_for)(address)) {
            Some(proxied) => proxied.connections.request(request),
            None => self.connections.request(request),
        };
        response.await.map_err(|error| match error.is_connect() {
            true => ExchangeError::Unsent(format!("{address}: {}", innermost(&error))),
            false => ExchangeError::lost(address, &error),
        })
    }
}

/// Reads the body of the response to `message`.
async fn read(
    address: &str,
    response: hyper::Response<Incoming>,
    message: &Message,
) -> Result<Response, ExchangeError> {
    let (head, body) = response.into_parts();
    let body = Limited::new(body, message.response_bytes_max).collect().await;
    let body = body.map_err(|error| match error.is::<LengthLimitError>() {
        true => ExchangeError::TooLarge,
        false => ExchangeError::lost(address, &*error),
    })?;
    Ok(Response { status: head.status.as_u16(), headers: head.headers, body: body.to_bytes(), served: None })
}

impl Proxy {
    fn tunnel(&self, connector: HttpConnector) -> Result<Tunnel<HttpConnector>, ArgumentError> {
        let url = self.url.parse().map_err(|_| ArgumentError::Address { given: self.url.clone() })?;
        let tunnel = Tunnel::new(url, connector);
        Ok(match &self.authorization {
            Some(authorization) => tunnel.with_auth(checked("proxy-authorization", authorization)?),
            None => tunnel,
        })
    }
}

/// The value of a header; refused if no header can carry it.
pub fn checked(header: &'static str, value: &str) -> Result<HeaderValue, ArgumentError> {
    HeaderValue::from_str(value).map_err(|_| ArgumentError::Header { header, value: value.into() })
}

/// The innermost cause of an error, such as a refused connection: the one that a person can act on.
pub fn innermost<'a>(error: &'a (dyn std::error::Error + 'a)) -> &'a (dyn std::error::Error + 'a) {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost
}
