//! The client behind a connection: its handshake, its role, and the audit of its refusals (`docs/operate/roles.md`).

use crate::{
    connection::{End, Frames},
    server::Shared,
};
use bytes::{Bytes, BytesMut};
use kula_access::{Access, AccessError, Credentials, Principal};
use kula_access_log::{Client, Protocol};
use kula_http::{
    common::{self, Front, HeldSlot, Problem},
    limits::RETRY_AFTER_SECONDS,
};
use kula_net::Socket;
use kula_operator::CommandDone;
use kula_tls::{ClientCertificate, ClientHandshake};
use kula_wire::{
    Kind, Verb, encode,
    verbs::client::{self, Hello, Login, write_frame},
};
use std::{net::IpAddr, rc::Rc, sync::Arc};

pub struct Caller<'a> {
    pub shared: &'a Shared,
    pub slot: Rc<HeldSlot>,
    pub address: IpAddr,
    /// The role as it was at the login; `None` at a node without roles.
    principal: Option<Arc<Principal>>,
    has_sent_password: bool,
}

/// Does the TLS handshake, if the node has certificates, and answers the hello. Has no timeout.
pub async fn handshake(
    shared: &Shared,
    slot: Rc<HeldSlot>,
    socket: Socket,
    address: IpAddr,
) -> Result<(Caller<'_>, Frames), End> {
    let (socket, certificate) = match &shared.config.tls {
        None => (socket, None),
        Some(tls) => match tls.accept_client(socket).await {
            Ok(ClientHandshake::Done { socket, certificate }) => (socket, certificate),
            Ok(ClientHandshake::Plain { .. }) => return Err(End::Garbage),
            Err(error) => {
                shared.config.http.endpoint.handshake_failed(&error, address);
                return Err(End::Refused);
            }
        },
    };
    let mut frames = Frames::new(socket);
    let hello = frames.input.next::<Hello>().await?;
    let login = hello.message.login;
    let mut caller = Caller { shared, slot, address, principal: None, has_sent_password: login.is_some() };
    let answer: <Hello as Verb>::Answer = match caller.log_in(login, certificate).await {
        Ok(()) => Ok(caller.front().keys.coordinators().ring().load().cluster),
        Err(problem) => Err(caller.report(&problem, "login")),
    };
    let mut bytes = BytesMut::new();
    // Encoding plain fields does not fail. The client would refuse an empty answer.
    write_frame::<Hello>(Kind::Response, hello.id, 0, encode(&answer).unwrap_or_default(), &mut bytes);
    if answer.is_err() {
        frames.part(&bytes).await;
        return Err(End::Refused);
    }
    kula_net::send(&mut frames.writer, &mut bytes).await.map_err(|_| End::Closed)?;
    Ok((caller, frames))
}

impl<'a> Caller<'a> {
    pub fn front(&self) -> &'a Front {
        &self.shared.config.http.front
    }

    pub fn sender(&self, role: Option<&Principal>) -> kula_http::common::Sender {
        kula_access::sender(role, self.address)
    }

    /// A password goes before a certificate, as in HTTP.
    async fn log_in(&mut self, login: Option<Login>, certificate: Option<ClientCertificate>) -> Result<(), Problem> {
        let Some(access) = &self.front().access else { return Ok(self.slot.admit(false)?) };
        let credentials = match (&login, &certificate) {
            (Some(Login { role, password }), _) => Credentials::Password { role, password: &password.0 },
            (None, Some(certificate)) => Credentials::Certificate(&certificate.name),
            (None, None) => return Err(AccessError::LoginNeeded.into()),
        };
        self.principal = Some(access.log_in(credentials, self.address).await?);
        self.front().access_log.record_login(self.client(self.principal.as_deref()));
        Ok(self.slot.log_in()?)
    }

    pub fn client<'r>(&self, role: Option<&'r Principal>) -> Client<'r> {
        Client { protocol: Protocol::Binary, address: self.address, role }
    }

    /// The role as it is now.
    pub fn resume(&self, access: &Access) -> Result<Arc<Principal>, AccessError> {
        access.resume(self.principal.as_ref().ok_or(AccessError::LoginNeeded)?)
    }

    /// The role as it is now, even if it may not log in, or else as it was at the login.
    pub fn last_known_role(&self) -> Option<Arc<Principal>> {
        let (earlier, rights) = (self.principal.as_ref()?, self.front().access.as_ref()?.rights());
        Some(rights.get(earlier.name().as_str()).unwrap_or(earlier).clone())
    }

    /// Whether the role was dropped, may no longer log in, or has a new password.
    pub fn has_lost_login(&self) -> bool {
        let resumed = self.front().access.as_ref().map(|access| self.resume(access));
        matches!(resumed, Some(Err(AccessError::NoLogin { .. } | AccessError::WrongPassword { .. })))
    }

    /// Passes a problem to metrics, log and audit, and returns its form for the client.
    pub fn report(&self, problem: &Problem, operation: &str) -> client::Problem {
        let (config, status, trace) = (&self.shared.config, problem.status().as_u16(), self.front().trace(None));
        let help = "Problems that clients of the binary protocol were sent, by code";
        config.registry.counter("kula_rpc_errors", help, &[("code", problem.code.code)]).inc();
        common::report(&config.log, problem, &trace);
        if let (Some(access), 401 | 403) = (&self.front().access, status) {
            let fact = |name: &str| problem.facts.get(name).and_then(|value| value.as_str());
            access.report_refusal(|| CommandDone {
                command: match fact("resource") {
                    Some(resource) => format!("binary {operation} on {resource}"),
                    None => format!("binary {operation}"),
                },
                status,
                code: Some(problem.code.code),
                from: Some(self.address.to_string()),
                role: fact("role")
                    .filter(|role| self.principal.is_some() || !self.has_sent_password || access.may_show(role))
                    .map(str::to_owned),
                trace: Some(trace.clone()),
            });
        }
        let retry_after_seconds = if problem.retry { RETRY_AFTER_SECONDS } else { 0 };
        client::Problem { status, retry_after_seconds, document: Bytes::from(problem.json(&trace).to_string()).into() }
    }
}
