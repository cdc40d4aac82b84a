//! The credentials of a client: the authorities that it trusts, and its certificate or its password.

use crate::{
    CertificateError, HandshakeError,
    certificate::Certificate,
    files::{CA, Pair, PemFile},
    limits::REREAD_AFTER,
    provider,
    stream::Encrypted,
};
use arc_swap::ArcSwap;
use base64::{Engine, engine::general_purpose::STANDARD};
use kula_net::Socket;
use rustls::{ClientConfig, pki_types::ServerName, sign::SingleCertAndKey};
use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio_rustls::TlsConnector;

/// The means by which a client connects and logs in. The default is neither TLS nor a login.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    pub tls: Option<ClientTls>,
    pub login: Option<Login>,
}

/// The name of a role and its password. `Debug` omits the password.
#[derive(Clone)]
pub struct Login {
    pub user: String,
    pub password: String,
}

/// The TLS of a client. Cheap to clone. Each connection uses the files as they are then, so a program that runs for long
/// follows a rotation.
#[derive(Clone)]
pub struct ClientTls {
    directory: PathBuf,
    has_certificate: bool,
    settings: Arc<ArcSwap<Settings>>,
}

/// The checked files of a client, for an HTTP library that does its own TLS.
#[derive(Default)]
pub struct ClientPem {
    pub authorities: Vec<u8>,
    /// The certificate chain, followed by its key; None for a client without a certificate.
    pub chain_and_key: Option<Vec<u8>>,
}

struct Settings {
    ca: PemFile,
    pair: Option<Pair>,
    connector: TlsConnector,
}

impl Credentials {
    /// Trusts `ca.crt` in the directory `certs`. A client without a `login` presents `client.crt`, if it is there.
    pub fn load(certs: Option<&Path>, login: Option<Login>) -> Result<Credentials, CertificateError> {
        let load = |certs: &Path| ClientTls::load(certs, login.is_none() && certs.join("client.crt").exists());
        Ok(Credentials { tls: certs.map(load).transpose()?, login })
    }

    /// Encrypts a connection to `address` (`host:port`), unless these credentials are without TLS. Has no timeout.
    pub async fn secure(&self, address: &str, socket: Socket) -> Result<Socket, HandshakeError> {
        match &self.tls {
            Some(tls) => tls.connect(address, socket).await,
            None => Ok(socket),
        }
    }
}

impl Login {
    /// The value of HTTP's header `Authorization` (RFC 7617).
    pub fn basic(&self) -> String {
        format!("Basic {}", STANDARD.encode(format!("{}:{}", self.user, self.password)))
    }

    /// The token of SASL PLAIN (RFC 4616), with which CQL drivers log in.
    pub fn sasl_plain(&self) -> Vec<u8> {
        format!("\0{}\0{}", self.user, self.password).into_bytes()
    }
}

impl ClientTls {
    fn load(directory: &Path, has_certificate: bool) -> Result<ClientTls, CertificateError> {
        let load = || read(directory, has_certificate).and_then(|(ca, pair)| Settings::new(ca, pair));
        let settings = match load() {
            Err(CertificateError::KeyMismatch { .. }) => {
                std::thread::sleep(REREAD_AFTER);
                load()
            }
            loaded => loaded,
        };
        let settings = Arc::new(ArcSwap::from_pointee(settings?));
        Ok(ClientTls { directory: directory.into(), has_certificate, settings })
    }

    /// The client's side of a handshake. The node's certificate must name the host of `address` (`host:port`).
    pub async fn connect(&self, address: &str, socket: Socket) -> Result<Socket, HandshakeError> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let host = ServerName::try_from(host.to_owned()).map_err(|error| HandshakeError::Failed(error.to_string()))?;
        let connected = self.current().connector.connect(host, socket).await;
        connected.map(Encrypted::open).map_err(|error| HandshakeError::of(&error))
    }

    pub fn pem(&self) -> ClientPem {
        let settings = self.current();
        let both = |pair: &Pair| [&pair.chain.bytes[..], b"\n", &pair.key.bytes].concat();
        ClientPem { authorities: settings.ca.bytes.clone(), chain_and_key: settings.pair.as_ref().map(both) }
    }

    /// The settings of the present files, or of the last good ones.
    fn current(&self) -> Arc<Settings> {
        let known = self.settings.load_full();
        let changed = read(&self.directory, self.has_certificate).ok();
        let changed = changed.filter(|(ca, pair)| known.ca != *ca || known.pair != *pair);
        let Some(new) = changed.and_then(|(ca, pair)| Settings::new(ca, pair).ok()).map(Arc::new) else { return known };
        self.settings.store(new.clone());
        new
    }
}

fn read(directory: &Path, has_certificate: bool) -> Result<(PemFile, Option<Pair>), CertificateError> {
    Ok((PemFile::read(directory.join(CA))?, has_certificate.then(|| Pair::read(directory, "client")).transpose()?))
}

impl Settings {
    fn new(ca: PemFile, pair: Option<Pair>) -> Result<Settings, CertificateError> {
        let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| ca.unusable(error))?.with_root_certificates(ca.roots()?);
        let config = match &pair {
            None => builder.with_no_client_auth(),
            Some(pair) => {
                let (key, file) = (pair.certified_key()?, &pair.chain.path);
                Certificate::of_file(&key.cert[0], file)?.check_dates(file, crate::now())?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)))
            }
        };
        Ok(Settings { ca, pair, connector: Arc::new(config).into() })
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").field("directory", &self.directory).finish_non_exhaustive()
    }
}
