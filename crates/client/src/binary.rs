//! The binary connections of a client, one for each node (`docs/adr/0023-clients-on-the-peer-port.md`).
//!
//! Connections are opened when a ring is learned, so no request waits for one. An attempt goes over HTTP whenever it
//! certainly had no effect here.

use crate::{
    Applied, ClientError, Connection, Credentials,
    http::{ExchangeError, Response},
    limits::ANSWER_GRACE,
    machine::{Address, Member},
};
use bytes::Bytes;
use hyper::{HeaderMap, header::RETRY_AFTER};
use kula_types::{ClusterId, Map};
use kula_wire::verbs::client::{Answer, Problem, Request};
use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// The connections, by the HTTP address of their node.
#[derive(Default)]
pub struct Binary(Mutex<Map<Address, Connection>>);

impl Binary {
    /// Connects to a member, unless there is a connection. Behind a tunnel its address may lead to another cluster.
    pub async fn connect(&self, member: Member, cluster: ClusterId, credentials: &Credentials) {
        if self.to(&member.address).is_none()
            && let Ok(connection) = Connection::open(&member.peer_address, credentials).await
            && connection.cluster == cluster
        {
            let mut connections = self.connections();
            connections.retain(|_, known| known.is_open());
            connections.insert(member.address, connection);
        }
    }

    /// As `Http::exchange`; `None` if the request must go over HTTP.
    pub async fn exchange(
        &self,
        address: &str,
        request: &Request,
        timeout: Duration,
    ) -> Option<Result<Response, ExchangeError>> {
        let connection = self.to(address)?;
        match tokio::time::timeout(timeout.saturating_add(ANSWER_GRACE), connection.ask(request, timeout)).await {
            Ok(Ok(Answer::Served(served))) => {
                Some(Ok(Response { status: 200, headers: HeaderMap::new(), body: Bytes::new(), served: Some(served) }))
            }
            Ok(Ok(Answer::Problem(problem))) => Some(Ok(problem.into())),
            Ok(Err(ClientError::Unanswered { why, applied: Applied::Unknown })) => Some(Err(ExchangeError::Lost(why))),
            Ok(Ok(Answer::TooLarge) | Err(_)) => None,
            Err(_) => Some(Err(ExchangeError::late(address))),
        }
    }

    fn to(&self, address: &str) -> Option<Connection> {
        self.connections().get(address).filter(|connection| connection.is_open()).cloned()
    }

    fn connections(&self) -> MutexGuard<'_, Map<Address, Connection>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl From<Problem> for Response {
    fn from(Problem { status, retry_after_seconds, document }: Problem) -> Response {
        let headers = HeaderMap::from_iter([(RETRY_AFTER, retry_after_seconds.into())]);
        Response { status, headers, body: document.0, served: None }
    }
}
