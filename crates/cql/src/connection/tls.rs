//! The TLS handshake of a connection, before its first message.

use super::{disconnect::Disconnect, limits::STARTUP_TIME_MAX, task::Accepted};
use crate::protocol::{EnvelopeEncoder, ErrorKind, Response, Version};
use kula_net::Socket;
use kula_tls::{ClientHandshake, HandshakeError, NodeTls};
use serde::{Deserialize, Serialize};
use tokio::{io::AsyncReadExt, time::timeout};

/// The setting `cql.tls`, which concerns only a node with certificates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    #[default]
    Required,
    Optional,
    Off,
}

/// The TLS of the CQL port.
#[derive(Clone)]
pub struct PortTls {
    node: NodeTls,
    is_required: bool,
}

impl TlsMode {
    /// None if the port speaks no TLS.
    pub fn of(self, node: Option<NodeTls>) -> Option<PortTls> {
        node.filter(|_| self != TlsMode::Off).map(|node| PortTls { node, is_required: self == TlsMode::Required })
    }
}

/// Does the handshake, if the port and the client speak TLS. A client that lacks a required TLS is told what to do instead.
pub async fn secure(tls: Option<&PortTls>, accepted: Accepted) -> Result<Accepted, Disconnect> {
    let Some(PortTls { node: tls, is_required }) = tls else { return Ok(accepted) };
    let handshake = tls.accept_client(accepted.socket).await;
    if let Err(HandshakeError::Certificate { code, .. }) = &handshake {
        accepted.service.certificate_refused(code, accepted.client.ip());
    }
    match handshake? {
        ClientHandshake::Done { socket, certificate } => {
            Ok(Accepted { socket, certificate, is_encrypted: true, ..accepted })
        }
        ClientHandshake::Plain { socket, first } if !is_required => {
            Ok(Accepted { socket, first: Some(first), ..accepted })
        }
        ClientHandshake::Plain { socket, first } => {
            refuse_plain(socket, first).await;
            Err(HandshakeError::Plain.into())
        }
    }
}

/// Answers the first message with an error, in its version and on its stream.
async fn refuse_plain(mut socket: Socket, version: u8) {
    let mut flags_and_stream = [0; 3];
    let Ok(Ok(_)) = timeout(STARTUP_TIME_MAX, socket.read_exact(&mut flags_and_stream)).await else { return };
    let [_, stream @ ..] = flags_and_stream;
    let version = Version::of_number(version).unwrap_or(Version::V5);
    let text = "this port speaks TLS: connect with it, as in kula cql --certs DIR or cqlsh --ssl, or start the node with cql.tls=optional (K1012)";
    let mut encoder = EnvelopeEncoder::default();
    Response::error(ErrorKind::Protocol, text).put(version, i16::from_be_bytes(stream), &mut encoder);
    kula_tls::part(socket, &encoder.take()).await;
}
