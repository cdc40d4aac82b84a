//! The interface of the service that answers clients' statements.

use super::limits::STREAMS_MAX;
use crate::protocol::{Response, StatementRequest, Version};
use bytes::Bytes;
use kula_actor::Reply;
use kula_tls::ClientCertificate;
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

/// Answers the requests of all connections.
pub trait Service: Send + Sync + 'static {
    /// Makes the handler of one connection's requests. Called on the connection's thread, once the connection has
    /// started.
    fn open(&self) -> Box<dyn RequestHandler>;

    /// Most requests of one connection without an answer, up to `STREAMS_MAX`. Further ones are not read yet.
    fn requests_max(&self) -> usize {
        STREAMS_MAX
    }

    /// Whether clients log in. One that does may then take the slot of a connection that has not.
    fn has_logins(&self) -> bool {
        false
    }

    /// Takes note of a handshake that failed for a certificate, with the error's code.
    fn certificate_refused(&self, _code: &'static str, _client: IpAddr) {}
}

/// Answers the requests of one connection, and may remember things about it.
pub trait RequestHandler {
    /// Begins to answer a request. Must not block. `reply` takes the answer on any thread, in any order; if it is
    /// dropped, the client is told that the outcome is unknown.
    fn answer(&mut self, request: StatementRequest, session: &Session, reply: Reply<Response>);

    /// The answer to STARTUP of a node that takes no such client now. It ends the connection.
    fn refuses(&self, _session: &Session) -> Option<Response> {
        None
    }

    /// Whether the client must send a password before its first statement. Called once, at STARTUP.
    fn needs_password(&mut self, _session: &Session) -> bool {
        false
    }

    /// Begins to check the token of an AUTH_RESPONSE, as `answer` begins a request. The answer is AUTH_SUCCESS or an
    /// error. Called only if a password is needed.
    fn log_in(&mut self, _token: Bytes, _session: &Session, _reply: Reply<Response>) {}

    /// Whether the client has logged in as a role that cannot do so any more.
    fn has_lost_login(&self) -> bool {
        false
    }
}

/// The facts about one connection.
#[derive(Clone, Debug)]
pub struct Session {
    pub client: SocketAddr,
    /// The certificate that the client presented, which is verified.
    pub certificate: Option<ClientCertificate>,
    pub is_encrypted: bool,
    pub version: Version,
    /// The keyspace of the last `USE` that was answered.
    pub keyspace: Option<Arc<str>>,
    /// The options of STARTUP, such as the driver's name, within `limits::OPTIONS_KEPT_MAX`.
    pub options: BTreeMap<String, String>,
}

impl Session {
    /// Whether the client is Kula's own, and no driver of Cassandra.
    pub(crate) fn is_of_kula(&self) -> bool {
        self.options.get("DRIVER_NAME").is_some_and(|name| name == crate::client::DRIVER_NAME)
    }

    /// Before the first message. An error that comes earlier travels in the latest version.
    pub(super) fn new(client: SocketAddr) -> Self {
        Session {
            client,
            certificate: None,
            is_encrypted: false,
            version: Version::V5,
            keyspace: None,
            options: BTreeMap::new(),
        }
    }
}
