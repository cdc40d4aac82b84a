//! Certificates for the pods of a Kubernetes cluster (`docs/operate/kubernetes-certificates.md`).
//!
//! A pod makes its own key, and sends a signing request with its service account's token to the issuer, which alone
//! holds the CA's key. The API server says which pod the token belongs to, and the certificate gets that pod's name.

mod client;
mod error;
pub mod limits;
mod messages;
mod policy;
mod server;
#[cfg(test)]
mod tests;

pub use client::request;
pub use error::IssuerError;
pub use policy::Policy;
pub use server::Issuer;
