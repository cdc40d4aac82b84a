//! The certificates of secure plans. They are real files, which lie beside the executable and serve all its runs.

use kula_tls::{Authority, CertificateError, Identity, NodeTls, Subject, limits::LIFETIME};
use std::sync::Mutex;

/// The TLS of the node with this name. The authority and the certificate are made on first use.
///
/// # Panics
/// If the files cannot be written or read.
pub fn of_node(name: &str) -> NodeTls {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _turn = ONE_AT_A_TIME.lock();
    load(name).unwrap_or_else(|error| panic!("no certificate for {name}: {error}"))
}

fn load(name: &str) -> Result<NodeTls, CertificateError> {
    let certs = std::env::current_exe().unwrap_or_default().with_added_extension("certs");
    let open = if Authority::exists(&certs) { Authority::open } else { Authority::create };
    let authority = open(&certs, kula_tls::now(), LIFETIME)?;
    authority.renew(false)?;
    let directory = Authority::node_directory(&certs, name);
    if !directory.exists() {
        authority.issue(Subject::Node { name: name.into(), hosts: vec![name.into()] })?;
    }
    NodeTls::load(&directory, Identity { node: name.into(), advertised: None, address: None }, kula_tls::now())
}
