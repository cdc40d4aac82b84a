//! The words of `kula cert`.

use clap::{Args, Subcommand, ValueEnum};
use std::time::Duration;

/// Default directory of the certificate authority.
pub const CERTS: &str = "./kula-certs";

/// Create a certificate authority, and issue and renew the certificates of nodes and clients
///
/// Everything stands in the directory of --certs [default: ./kula-certs]: the authority, the operator's certificate, and
/// below nodes/ and clients/ one directory to copy to each holder. No node is asked.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  kula cert init\n  kula cert issue node db-1 --host db1.example --host 10.0.0.5\n  \
    kula cert issue client alice\n  kula cert rotate\n\nMore: docs/security.md"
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
