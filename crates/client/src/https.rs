//! Connections under TLS, which are kept open for further requests.

use crate::{
    Proxy,
    http::ExchangeError,
    limits::{CONNECT_WITH_TLS_MAX, IDLE_CONNECTIONS_MAX, IDLE_TIME_MAX, PROXY_ANSWER_BYTES_MAX},
};
use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    Request, Response,
    body::Incoming,
    client::conn::http1::{self, SendRequest},
    rt::Executor,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kula_clock::stopwatch::now;
use kula_net::{Net, OsNet, Socket};
use kula_tls::{ClientTls, HandshakeError};
use kula_types::Map;
use std::{
    io,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Instant,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

pub type Connection = SendRequest<Full<Bytes>>;

pub struct Https {
    tls: ClientTls,
    proxy: Option<Proxy>,
    /// Connections without a request, by address, the newest last.
    idle: Mutex<Map<String, Vec<Idle>>>,
}

struct Idle {
    connection: Connection,
    since: Instant,
}

impl Https {
    pub fn new(tls: ClientTls, proxy: Option<Proxy>) -> Self {
        Https { tls, proxy, idle: Mutex::default() }
    }

    /// Sends a request. Once the body of the response is read, the connection may be passed to `keep`.
    pub async fn request(
        &self,
        address: &str,
        mut request: Request<Full<Bytes>>,
    ) -> Result<(Response<Incoming>, Connection), ExchangeError> {
        let unsent = |why: &dyn std::fmt::Display| ExchangeError::Unsent(format!("{address}: {why}"));
        loop {
            let kept = self.take(address);
            let is_new = kept.is_none();
            let mut connection = match kept {
                Some(connection) => connection,
                None => {
                    let connected = tokio::time::timeout(CONNECT_WITH_TLS_MAX, self.connect(address)).await;
                    connected.map_err(|_| unsent(&"no connection in time"))?.map_err(|error| unsent(&error))?
                }
            };
            // A connection that has ended meanwhile returns the request below.
            connection.ready().await.ok();
            let mut failed = match connection.try_send_request(request).await {
                Ok(response) => return Ok((response, connection)),
                Err(failed) => failed,
            };
            request = match failed.take_message() {
                Some(request) if !is_new => request,
                Some(_) => return Err(unsent(&crate::http::innermost(&failed.into_error()))),
                None => return Err(ExchangeError::lost(address, &failed.into_error())),
            };
        }
    }

    pub fn keep(&self, address: &str, connection: Connection) {
        let mut all = self.idle();
        let idle = all.entry(address.to_owned()).or_default();
        if idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push(Idle { connection, since: now() });
        }
    }

    fn take(&self, address: &str) -> Option<Connection> {
        let mut all = self.idle();
        let idle = all.get_mut(address)?;
        let fresh = idle.pop().filter(|newest| newest.since.elapsed() < IDLE_TIME_MAX);
        if fresh.is_none() {
            all.remove(address);
        }
        fresh.map(|idle| idle.connection)
    }

    fn idle(&self) -> MutexGuard<'_, Map<String, Vec<Idle>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        let socket = match self.proxy.as_ref().filter(|proxy| (proxy.is_for)(address)) {
            Some(proxy) => tunnel(proxy, address).await?,
            None => OsNet.connect(address).await?,
        };
        let socket = self.tls.connect(address, socket).await.map_err(|error| match error {
            HandshakeError::Plain => io::Error::other(format!("{error}; use http://{address}")),
            other => other.into(),
        })?;
        let (connection, task) = http1::handshake(TokioIo::new(socket)).await.map_err(io::Error::other)?;
        // The task ends with the connection, and its error reaches the request that is in flight.
        TokioExecutor::new().execute(async move { drop(task.await) });
        Ok(connection)
    }
}

/// A connection to `address` through a proxy (RFC 9110 §9.3.6).
async fn tunnel(proxy: &Proxy, address: &str) -> io::Result<Socket> {
    let mut socket = OsNet.connect(proxy.url.trim_start_matches("http://").trim_end_matches('/')).await?;
    let login = proxy.authorization.iter().map(|value| format!("Proxy-Authorization: {value}\r\n")).collect::<String>();
    socket.write_all(format!("CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n{login}\r\n").as_bytes()).await?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && head.len() < PROXY_ANSWER_BYTES_MAX {
        head.push(socket.read_u8().await?);
    }
    match String::from_utf8_lossy(&head).split(' ').nth(1) {
        Some("200") => Ok(socket),
        status => Err(io::Error::other(format!("the proxy answered with status {:?}", status.unwrap_or_default()))),
    }
}
