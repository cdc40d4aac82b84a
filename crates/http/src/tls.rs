//! The TLS handshake of a connection, before its first request.

use crate::problem::Problem;
use kula_net::Socket;
use kula_operator::codes;
use kula_tls::{ClientCertificate, ClientHandshake, HandshakeError, NodeTls};

/// A connection on which requests can be read.
pub struct Secured {
    pub socket: Socket,
    pub certificate: Option<ClientCertificate>,
}

/// Does the handshake, if the port speaks TLS. A client that sends plain HTTP is told what to type instead.
pub(crate) async fn secure(tls: Option<&NodeTls>, socket: Socket) -> Result<Secured, HandshakeError> {
    let Some(tls) = tls else { return Ok(Secured { socket, certificate: None }) };
    match tls.accept_client(socket).await? {
        ClientHandshake::Done { socket, certificate } => Ok(Secured { socket, certificate }),
        ClientHandshake::Plain { socket, .. } => {
            kula_tls::part(socket, use_https().as_bytes()).await;
            Err(HandshakeError::Plain)
        }
    }
}

/// The whole response to a request without TLS. The request is not parsed, so the response has no trace id.
fn use_https() -> String {
    let hint = "use https:// in place of http://, with --certs DIR (curl: --cacert DIR/ca.crt)";
    let body = Problem::new(&codes::WRONG_SCHEME, "this port speaks TLS, and the request came without it", hint)
        .json("")
        .to_string();
    let headers =
        format!("content-type: application/problem+json\r\ncontent-length: {}\r\nconnection: close", body.len());
    format!("HTTP/1.1 400 Bad Request\r\n{headers}\r\n\r\n{body}")
}
