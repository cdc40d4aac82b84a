//! Reasons why a pod got no certificate. Its files are then as they were, unless writing them failed.

use kula_tls::CertificateError;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum IssuerError {
    #[error("no answer from the issuer at {address}: {why}")]
    Unanswered { address: String, why: String },
    #[error("the issuer refuses: {why}")]
    Refused { why: String },
    #[error(transparent)]
    Certificate(#[from] CertificateError),
}
