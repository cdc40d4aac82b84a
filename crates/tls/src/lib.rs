//! Certificates and TLS for all listeners and clients.

/// The verified certificate of a client. A node's certificate never yields one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The common name, which is the client's role.
    pub name: String,
}

/// Name in the client certificate that `kula cert init` creates.
pub const OPERATOR: &str = "operator";
