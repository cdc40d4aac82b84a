//! Certificates and TLS for all listeners and clients (`docs/operate/security.md`).
//!
//! A cluster trusts what the certificate authorities (CA) in `ca.crt` have signed. A certificate that may serve
//! (`serverAuth`) is a node's, any other a client's, and its common name is the name of that node or client. rustls does
//! all cryptography and validates all chains.

mod authority;
mod certificate;
mod client;
mod enrolment;
mod error;
mod files;
pub mod limits;
mod node;
mod proofs;
mod settings;
mod stream;
#[cfg(test)]
mod tests;

pub use authority::{Authority, Issued, Subject};
pub use client::{ClientPem, ClientTls, Credentials, Login};
pub use enrolment::{Enrolment, Signed, Standing};
pub use error::{CertificateError, HandshakeError};
pub use files::is_exposed;
pub use node::{ClientHandshake, ExpiringClient, Identity, NodeTls, PeerName, Reload};
pub use stream::part;

use rustls::{crypto::CryptoProvider, pki_types::UnixTime};
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

/// The verified certificate of a client. A node's certificate never yields one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The common name, which is the client's role.
    pub name: String,
}

/// Name in the client certificate that `kula cert init` creates.
pub const OPERATOR: &str = "operator";

/// The cryptography of all connections.
#[allow(deprecated, reason = "ring has no post-quantum key exchange, and is the provider that builds without cmake")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The time by which rustls judges certificates: this machine's own, because the cluster's time needs connections.
pub fn now() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(UnixTime::now().as_secs())
}

/// A time as messages show it: `2027-01-31T12:00:00Z`.
pub fn date(time: SystemTime) -> String {
    let last = SystemTime::UNIX_EPOCH + limits::DATE_MAX;
    humantime::format_rfc3339_seconds(time.clamp(SystemTime::UNIX_EPOCH, last)).to_string()
}
