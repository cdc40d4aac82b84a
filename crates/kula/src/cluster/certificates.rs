//! The certificates of a secure development cluster. Its authority stands in `DIR/certs`, and each node reads its files
//! where they are issued, so `kula cert rotate --certs DIR/certs` needs no copying.

use super::Member;
use kula_tls::{Authority, CertificateError, Credentials, Subject, limits::LIFETIME};

/// Name of the authority's directory within the directory of the cluster.
pub const CERTS: &str = "certs";

/// Creates the authority and the certificates that these nodes lack, and renews those that expire soon.
pub fn provide(members: &[&Member]) -> Result<(), CertificateError> {
    let Some(certs) = members.first().and_then(|member| member.certs.as_deref()) else { return Ok(()) };
    let open = if Authority::exists(certs) { Authority::open } else { Authority::create };
    let authority = open(certs, kula_tls::now(), LIFETIME)?;
    for member in
        members.iter().filter(|member| !Authority::node_directory(certs, &member.name).join("node.crt").exists())
    {
        let hosts = vec![member.http.ip().to_string(), "localhost".into()];
        authority.issue(Subject::Node { name: member.name.clone(), hosts })?;
    }
    authority.renew(false)?;
    Credentials::load(Some(certs), None).map(drop)
}

/// The operator's credentials. If they cannot be read, the node counts as silent; a start says why.
pub fn operator(member: &Member) -> Credentials {
    Credentials::load(member.certs.as_deref(), None).unwrap_or_default()
}
