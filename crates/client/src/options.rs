//! Options of a client, for programs that the defaults do not fit.

use crate::{ClientError, Credentials};
use std::{fmt, sync::Arc};

#[derive(Clone)]
pub struct Options {
    /// Whether the client learns the ring, so that requests go to owners. True by default.
    pub learns_ring: bool,
    /// Whether gets, puts and deletes use the binary protocol at the nodes whose peer port answers. True by default. The
    /// addresses come from the ring, so this needs `learns_ring`.
    pub uses_binary: bool,
    /// The certificates that `https://` addresses need, and the login.
    pub credentials: Credentials,
    /// The HTTP proxy in front of the nodes.
    pub proxy: Option<Proxy>,
    /// Called for each failed attempt that another one replaces, for example to log it.
    pub on_retry: Option<OnRetry>,
}

pub type OnRetry = Arc<dyn Fn(&Retry) + Send + Sync>;

/// A failed attempt that another one replaces.
#[derive(Debug)]
pub struct Retry {
    pub error: ClientError,
    /// Number of keys in the request: more than one for a batch.
    pub keys: usize,
}

/// An HTTP proxy, through which the client opens its connections (`CONNECT`).
#[derive(Clone)]
pub struct Proxy {
    /// `http://host:port`.
    pub url: String,
    /// The value of `Proxy-Authorization`, such as `Basic dXNlcjpwYXNz`.
    pub authorization: Option<String>,
    /// Whether the proxy is on the way to this address (`host:port`). Others are reached directly.
    pub is_for: fn(&str) -> bool,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            learns_ring: true,
            uses_binary: true,
            credentials: Credentials::default(),
            proxy: None,
            on_retry: None,
        }
    }
}

/// Without `authorization`, which is a secret.
impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").field("url", &self.url).finish_non_exhaustive()
    }
}
