//! The request and the answer, each one line of JSON.

use crate::limits::LINE_BYTES_MAX;
use kula_net::Socket;
use kula_types::Secret;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::io;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

/// A request to the issuer.
#[derive(Serialize, Deserialize)]
pub(crate) struct Request {
    pub token: Secret,
    /// PKCS #10, in PEM.
    pub signing_request: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Answer {
    Signed { authorities: String, chain: String },
    Refused { why: String },
}

pub(crate) async fn send(socket: &mut Socket, message: &impl Serialize) -> io::Result<()> {
    socket.write_all(format!("{}\n", serde_json::to_string(message)?).as_bytes()).await?;
    socket.flush().await
}

pub(crate) async fn receive<T: DeserializeOwned>(socket: &mut Socket) -> io::Result<T> {
    let mut line = Vec::new();
    BufReader::new(socket.take(LINE_BYTES_MAX)).read_until(b'\n', &mut line).await?;
    // The parser's own error may quote the token.
    let strange = |_| io::Error::other(format!("expected a line of the issuer's JSON, within {LINE_BYTES_MAX} bytes"));
    serde_json::from_slice(&line).map_err(strange)
}
