//! The words of `kula cert`.

use clap::{Args, Subcommand, ValueEnum};
use std::{net::SocketAddr, path::PathBuf, time::Duration};

/// Default directory of the certificate authority.
pub const CERTS: &str = "./kula-certs";

/// Create a certificate authority, and issue and renew the certificates of nodes and clients
///
/// Everything stands in the directory of --certs [default: ./kula-certs]: the authority, the operator's certificate, and
/// below nodes/ and clients/ one directory to copy to each holder. No node is asked.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  kula cert init\n  kula cert issue node db-1 --host db1.example --host 10.0.0.5\n  \
    kula cert issue client alice\n  kula cert rotate\n\nMore: docs/operate/certificates.md"
)]
pub struct Cert {
    #[command(subcommand)]
    pub what: CertCommand,
    /// Lifetime of the certificates that are issued
    #[arg(long, global = true, value_name = "SPAN", default_value = "365d", value_parser = humantime::parse_duration)]
    pub valid_for: Duration,
}

#[derive(Subcommand, Debug)]
pub enum CertCommand {
    /// Create the authority, and the certificate of the operator, who is the first superuser
    Init,
    /// Create a key and a certificate, in place of earlier ones of that name
    #[command(subcommand)]
    Issue(Holder),
    /// Renew the certificates that expire within 30 days, or the authority itself
    Rotate {
        /// Renew every certificate
        #[arg(long, conflicts_with = "ca")]
        all: bool,
        /// Replace the authority, in two steps; copy all directories to their holders after each
        #[arg(long, value_name = "STEP")]
        ca: Option<RotationStep>,
    },
    Serve(CertServe),
    Request(CertRequest),
}

/// In Kubernetes: sign certificates for the pods of this namespace, with the authority of --certs
///
/// The API server says which pod asks. The Helm chart runs this command: docs/operate/kubernetes-certificates.md.
#[derive(Args, Debug)]
pub struct CertServe {
    /// The address and port to listen on
    #[arg(long, value_name = "IP:PORT")]
    pub listen: SocketAddr,
    /// The host under which pods reach this issuer
    #[arg(long, value_name = "HOST")]
    pub own_host: String,
    /// A directory for the issuer's own key and certificate
    #[arg(long, value_name = "DIR")]
    pub own_directory: PathBuf,
    /// The StatefulSet of the nodes, whose service account must have the same name
    #[arg(long, value_name = "NAME")]
    pub statefulset: String,
    /// A host in each node's certificate, with {pod} for the pod's name; may be given several times
    #[arg(long = "host", value_name = "HOST", required = true)]
    pub hosts: Vec<String>,
    /// Give the pods of this service account a client's certificate for this role; may be given several times
    #[arg(long = "client", value_name = "ACCOUNT=ROLE", value_parser = account_and_role)]
    pub clients: Vec<(String, String)>,
}

fn account_and_role(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(account, role)| !account.is_empty() && !role.is_empty());
    pair.map(|(account, role)| (account.into(), role.into()))
        .ok_or("a service account and a role, as in backup=operator")
}

/// In Kubernetes: make a key for this pod, and get its certificate from `kula cert serve`
///
/// Trusts the ca.crt of --certs. If the issuer gives none, a certificate that is still valid stays in use.
#[derive(Args, Debug)]
pub struct CertRequest {
    /// The issuer
    #[arg(long, value_name = "HOST:PORT")]
    pub from: String,
    /// The directory for the key, the certificate and ca.crt
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,
    /// The token of the pod's service account
    #[arg(long, value_name = "FILE", default_value = "/var/run/secrets/kubernetes.io/serviceaccount/token")]
    pub token: PathBuf,
    /// Keep running, and renew the certificate after half of its life or when ca.crt changes
    #[arg(long)]
    pub renew: bool,
}

#[derive(Subcommand, Debug)]
pub enum Holder {
    /// For the node of this name
    Node {
        name: String,
        /// A host name or address under which clients reach the node; may be given several times [default: its name]
        #[arg(long = "host", value_name = "HOST")]
        hosts: Vec<String>,
    },
    /// For a client, which logs in as the role of this name
    Client { name: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RotationStep {
    /// Create a new authority, trust both, and issue every certificate anew
    Begin,
    /// Stop trusting the old authority
    Finish,
}
