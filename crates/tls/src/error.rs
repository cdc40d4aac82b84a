//! Errors of certificate files and of handshakes. Each has a code with a page in `docs/codes`. No error holds key material.

use crate::date;
use rustls::{AlertDescription, CertificateError as Invalid};
use std::{
    io,
    path::{Path, PathBuf},
    time::SystemTime,
};

/// Errors of the files in a certificate directory.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The file is missing, cannot be read or written, or holds something else.
    #[error("{} cannot be used: {why}", .file.display())]
    File { file: PathBuf, why: String },
    #[error("{} expired at {}; this machine's clock shows {}", .file.display(), date(*.expired), date(*.now))]
    Expired { file: PathBuf, expired: SystemTime, now: SystemTime },
    #[error("{} is valid from {}; this machine's clock shows {}", .file.display(), date(*.from), date(*.now))]
    NotYetValid { file: PathBuf, from: SystemTime, now: SystemTime },
    #[error("{} is the certificate of node {named:?}, and this is node {node:?}", .file.display())]
    OtherNode { file: PathBuf, named: String, node: String },
    #[error("{} names the hosts [{}], and this node is reached at {host}", .file.display(), .named.join(", ").escape_debug())]
    OtherHost { file: PathBuf, named: Vec<String>, node: String, host: String },
    #[error("{} is not a node's certificate: it lacks the extended key usages serverAuth and clientAuth", .file.display())]
    NotOfANode { file: PathBuf, node: String },
    #[error("{} is not signed by an authority in the ca.crt beside it: {why}", .file.display())]
    OtherAuthority { file: PathBuf, why: String },
    #[error("{} is not the key of the certificate beside it", .file.display())]
    KeyMismatch { file: PathBuf },
    #[error("{} is a private key that other users can read (mode {mode:03o})", .file.display())]
    KeyExposed { file: PathBuf, mode: u32 },
    /// A command of the authority was refused, and changed nothing.
    #[error("{why}")]
    Refused { why: String, next: &'static str },
}

impl CertificateError {
    pub(crate) fn file(file: &Path, why: impl ToString) -> Self {
        CertificateError::File { file: file.into(), why: why.to_string() }
    }

    /// The code that `kula explain` knows.
    pub const fn code(&self) -> &'static str {
        match self {
            CertificateError::File { .. } => "K0618",
            CertificateError::Expired { .. } => "K0619",
            CertificateError::NotYetValid { .. } => "K0620",
            CertificateError::OtherNode { .. }
            | CertificateError::OtherHost { .. }
            | CertificateError::NotOfANode { .. } => "K0621",
            CertificateError::OtherAuthority { .. } => "K0622",
            CertificateError::KeyMismatch { .. } => "K0623",
            CertificateError::KeyExposed { .. } => "K0624",
            CertificateError::Refused { .. } => "K0626",
        }
    }

    /// The user's next step.
    pub fn next(&self) -> String {
        match self {
            CertificateError::File { .. } => "check the directory after --certs; kula cert init: creates one".into(),
            CertificateError::Expired { .. } => "if the clock is right, kula cert rotate: renews it".into(),
            CertificateError::NotYetValid { .. } => "set this machine's clock right, or wait until then".into(),
            CertificateError::OtherNode { named, node, .. } => {
                let named = named.escape_debug();
                format!("start it with --name {named}; or kula cert issue node {node}: creates this node's own")
            }
            CertificateError::NotOfANode { node, .. } => {
                format!("kula cert issue node {node}: creates this node's own")
            }
            CertificateError::OtherHost { named, node, host, .. } => {
                // A new certificate has only the hosts that its command names.
                let kept: String = named.iter().map(|kept| format!(" --host {}", kept.escape_debug())).collect();
                format!("kula cert issue node {node} --host {host}{kept}: creates one that names it")
            }
            CertificateError::OtherAuthority { .. } | CertificateError::KeyMismatch { .. } => {
                "copy all three files of this directory again, from where they were issued".into()
            }
            CertificateError::KeyExposed { file, .. } => format!("chmod 600 {}", file.display()),
            CertificateError::Refused { next, .. } => (*next).into(),
        }
    }
}

/// Errors of a handshake. No request was carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeError {
    #[error("the other side does not speak TLS (K1012)")]
    Plain,
    #[error("the TLS handshake was not finished in time (K0627)")]
    Late,
    /// This side refuses the certificate of the other.
    #[error("{why} ({code})")]
    Certificate { why: String, code: &'static str },
    /// The other side refuses this side's certificate.
    #[error("{why} ({code})")]
    Distrusted { why: &'static str, code: &'static str },
    /// The connection broke, or the sides share no version or cipher.
    #[error("the TLS handshake failed: {0} (K0627)")]
    Failed(String),
}

impl HandshakeError {
    /// The failure of TLS within an error of a socket; None for other errors.
    pub fn within(error: &io::Error) -> Option<Self> {
        let inner = error.get_ref()?;
        inner
            .downcast_ref::<HandshakeError>()
            .cloned()
            .or_else(|| inner.downcast_ref::<rustls::Error>().map(Self::from))
    }

    pub(crate) fn of(error: &io::Error) -> Self {
        Self::within(error).unwrap_or_else(|| HandshakeError::Failed(error.to_string()))
    }

    /// The message, for a caller that shows the code by itself.
    pub fn without_code(&self) -> String {
        self.to_string().trim_end_matches(&format!(" ({})", self.code())).to_owned()
    }

    /// The code that `kula explain` knows.
    pub const fn code(&self) -> &'static str {
        match self {
            HandshakeError::Plain => "K1012",
            HandshakeError::Late | HandshakeError::Failed(_) => "K0627",
            HandshakeError::Certificate { code, .. } | HandshakeError::Distrusted { code, .. } => code,
        }
    }
}

impl From<&rustls::Error> for HandshakeError {
    fn from(error: &rustls::Error) -> Self {
        let refused = |code, why: &str| HandshakeError::Certificate { why: why.into(), code };
        let distrusted = |code, why| HandshakeError::Distrusted { why, code };
        match error {
            rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType) => HandshakeError::Plain,
            rustls::Error::InvalidCertificate(invalid) => {
                let code = match invalid {
                    Invalid::Expired | Invalid::ExpiredContext { .. } => "K0619",
                    Invalid::NotValidYet | Invalid::NotValidYetContext { .. } => "K0620",
                    Invalid::NotValidForName
                    | Invalid::NotValidForNameContext { .. }
                    | Invalid::InvalidPurpose
                    | Invalid::InvalidPurposeContext { .. } => "K0621",
                    _ => {
                        return refused(
                            "K0622",
                            "the other side's certificate is not signed by an authority in ca.crt",
                        );
                    }
                };
                let why = invalid.to_string().replace(char::is_control, "?");
                refused(code, &format!("the other side's certificate is refused: {why}"))
            }
            rustls::Error::NoCertificatesPresented => refused("K0622", "the other side has no certificate"),
            rustls::Error::AlertReceived(AlertDescription::CertificateExpired) => distrusted(
                "K0619",
                "by the other side's clock, this side's certificate has expired or is not valid yet",
            ),
            rustls::Error::AlertReceived(
                AlertDescription::UnknownCA | AlertDescription::BadCertificate | AlertDescription::DecryptError,
            ) => distrusted("K0622", "the other side does not trust this side's certificate"),
            other => HandshakeError::Failed(other.to_string()),
        }
    }
}

impl From<HandshakeError> for io::Error {
    fn from(error: HandshakeError) -> Self {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}
