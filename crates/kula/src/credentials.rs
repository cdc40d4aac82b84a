//! The certificates and the password with which a command reaches a node.

use crate::{cli::Global, client::Failure, proxy};
use kula_tls::{ClientPem, ClientTls, Credentials, Login};
use std::{path::PathBuf, sync::OnceLock};
use ureq::tls::{ClientCert, PemItem, PrivateKey, RootCerts, TlsConfig, parse_pem};

/// The variable that holds the password of `--user`. No option takes it, because other users can read command lines.
pub const PASSWORD: &str = "KULA_PASSWORD";

impl Global {
    /// The directory of `--certs`, or else of `KULA_CERTS`. A node reads the option alone: the variable names a client's
    /// directory, and nodes that `kula cluster` starts inherit it.
    pub fn certs_of_client(&self) -> Option<PathBuf> {
        self.certs
            .clone()
            .or_else(|| std::env::var_os("KULA_CERTS").filter(|certs| !certs.is_empty()).map(PathBuf::from))
    }

    /// The credentials for the node at `--at`: with TLS if its URL begins with `https://`.
    pub fn credentials(&self) -> Result<Credentials, Failure> {
        let needed = || Failure::Usage(format!("{} needs --certs DIR, a directory with the cluster's ca.crt", self.at));
        let certs = self.at.starts_with("https://").then(|| self.certs_of_client().ok_or_else(needed)).transpose()?;
        let may_be_clear = self.clear_password || (self.certs.is_none() && proxy::is_here(&self.at));
        if self.user.is_some() && self.at.starts_with("http://") && !may_be_clear {
            return Err(Failure::Usage(
                "--user would send its password unencrypted; use https:// in --at, or allow that with --clear-password"
                    .into(),
            ));
        }
        let login = |user: &String| Ok::<_, Failure>(Login { user: user.clone(), password: password(user)? });
        Ok(Credentials::load(certs.as_deref(), self.user.as_ref().map(login).transpose()?)?)
    }
}

/// The password from the environment, or from the terminal, which is asked once.
fn password(user: &str) -> Result<String, Failure> {
    static TYPED: OnceLock<Option<String>> = OnceLock::new();
    let typed = || TYPED.get_or_init(|| rpassword::prompt_password(format!("password of {user}: ")).ok()).clone();
    let missing =
        || Failure::Usage(format!("--user needs a password: set {PASSWORD}, or run the command at a terminal"));
    std::env::var(PASSWORD).ok().or_else(typed).ok_or_else(missing)
}

/// Converts the TLS settings for the HTTP library. Without any, no server is trusted.
pub fn for_http(tls: Option<&ClientTls>) -> TlsConfig {
    let certificates = |pem: &[u8]| -> Vec<_> {
        let certificate =
            |item| if let Ok(PemItem::Certificate(certificate)) = item { Some(certificate) } else { None };
        parse_pem(pem).filter_map(certificate).collect()
    };
    let ClientPem { authorities, chain_and_key } = tls.map(ClientTls::pem).unwrap_or_default();
    let own = |pem: Vec<u8>| Some(ClientCert::new_with_certs(&certificates(&pem), PrivateKey::from_pem(&pem).ok()?));
    TlsConfig::builder()
        .unversioned_rustls_crypto_provider(kula_tls::provider())
        .root_certs(RootCerts::new_with_certs(&certificates(&authorities)))
        .client_cert(chain_and_key.and_then(own))
        .build()
}
