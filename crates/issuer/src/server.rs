//! The issuer's server. It reads the CA's files for each request, so it follows a rotation without a restart.

use crate::{
    Policy,
    limits::{CHECK_EVERY, CONNECTIONS_MAX, EXCHANGE_TIME_MAX, RETRY_AFTER},
    messages::{self, Answer, Request},
};
use futures::{StreamExt, stream};
use kula_net::{Listener, Socket};
use kula_tls::{
    Authority, CertificateError, ClientHandshake, Enrolment, Identity, NodeTls, Signed, Standing, Subject, now,
};
use serde_json::Value;
use std::{convert::Infallible, path::PathBuf, time::Duration};

/// The name in the issuer's own certificate.
const NAME: &str = "issuer";

pub struct Issuer {
    pub policy: Policy,
    /// The directory with `ca.crt` and `ca.key`, which is only read.
    pub authority: PathBuf,
    pub lifetime: Duration,
    /// The directory for the issuer's own key and certificate.
    pub own_directory: PathBuf,
    /// The host under which pods reach the issuer.
    pub own_host: String,
}

impl Issuer {
    /// Answers requests for ever. `user_of` gives the API server's `userInfo` for a token, and `log` takes a line for
    /// each certificate and each refusal. Fails only if the CA cannot sign at the start.
    pub async fn serve(
        &self,
        mut listener: Box<dyn Listener>,
        user_of: impl AsyncFn(&str) -> Result<Value, String>,
        log: impl Fn(String),
    ) -> Result<Infallible, CertificateError> {
        self.certify_itself()?;
        let identity = Identity { node: NAME.into(), advertised: None, address: None };
        let tls = NodeTls::load(&self.own_directory, identity, now())?;
        let (tls, user_of, log) = (&tls, &user_of, &log);
        let accepted = stream::poll_fn(|context| listener.poll_accept(context).map(Some));
        let answering = accepted.for_each_concurrent(CONNECTIONS_MAX, |accepted| async move {
            let Ok((socket, from)) = accepted else { return tokio::time::sleep(RETRY_AFTER).await };
            let exchange = tokio::time::timeout(EXCHANGE_TIME_MAX, self.answer(tls, socket, user_of));
            if let Some(outcome) = exchange.await.unwrap_or_else(|_| Some("timed out".into())) {
                log(format!("{from}: {outcome}"));
            }
        });
        let renewing = async {
            loop {
                tokio::time::sleep(CHECK_EVERY).await;
                if Standing::of(&self.own_directory, &self.authority, now()) != Standing::Current
                    && let Err(error) = self.certify_itself().and_then(|()| tls.reload(now()))
                {
                    log(format!("the issuer's own certificate was not renewed: {error}"));
                }
            }
        };
        Ok(tokio::join!(renewing, answering).0)
    }

    fn certify_itself(&self) -> Result<(), CertificateError> {
        let enrolment = Enrolment::begin(&self.own_directory)?;
        let subject = Subject::Node { name: NAME.into(), hosts: vec![self.own_host.clone()] };
        let signed = self.sign(&subject, &enrolment.request)?;
        enrolment.finish(&signed).map(drop)
    }

    fn sign(&self, subject: &Subject, request: &str) -> Result<Signed, CertificateError> {
        Authority::open(&self.authority, now(), self.lifetime)?.sign(subject, request)
    }

    /// The outcome for the log; `None` without a handshake, because probes only open the port.
    async fn answer(
        &self,
        tls: &NodeTls,
        socket: Socket,
        user_of: impl AsyncFn(&str) -> Result<Value, String>,
    ) -> Option<String> {
        let Ok(ClientHandshake::Done { mut socket, .. }) = tls.accept_client(socket).await else { return None };
        let decided = async {
            let request: Request = messages::receive(&mut socket).await.map_err(|error| error.to_string())?;
            let subject = self.policy.subject_of(&user_of(request.token.expose()).await?)?;
            let signed = self.sign(&subject, &request.signing_request).map_err(|error| error.to_string())?;
            Ok::<_, String>((subject, signed))
        };
        let (outcome, answer) = match decided.await {
            Ok((subject, Signed { authorities, chain })) => {
                (format!("certified {} {}", subject.kind(), subject.name()), Answer::Signed { authorities, chain })
            }
            Err(why) => (format!("refused: {why}"), Answer::Refused { why }),
        };
        Some(match messages::send(&mut socket, &answer).await {
            Ok(()) => outcome,
            Err(error) => format!("{outcome}, and could not say so: {error}"),
        })
    }
}
