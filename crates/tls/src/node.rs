//! The TLS of one node: its certificate directory, checked, and the handshakes at its ports.
//!
//! New files replace the settings as a whole, and only if they pass every check. Open connections keep the keys that they
//! have agreed on.

use crate::{
    CertificateError, ClientCertificate, HandshakeError,
    certificate::Certificate,
    files::{CA, Pair, PemFile},
    limits::{EXPIRES_SOON, HANDSHAKE_TIME_MAX},
    provider,
    stream::{Encrypted, part},
};
use arc_swap::ArcSwap;
use kula_net::Socket;
use rustls::{
    ClientConfig, CommonState, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme,
    SupportedProtocolVersion,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};
use std::{
    fmt,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::SystemTime,
};
use tokio::io::AsyncReadExt;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// The first byte of every TLS connection: the type of a handshake record (RFC 8446 §5.1).
const HANDSHAKE_RECORD: u8 = 22;

/// The names that a node's certificate must have.
#[derive(Clone, Debug)]
pub struct Identity {
    pub node: String,
    /// The host that the operator configured for others to reach the node.
    pub advertised: Option<String>,
    /// The one address on which the node listens. A certificate with host names alone need not name it.
    pub address: Option<IpAddr>,
}

/// The TLS of one node. Cheap to clone, usable from any thread.
#[derive(Clone)]
pub struct NodeTls {
    directory: PathBuf,
    identity: Identity,
    settings: Arc<ArcSwap<Settings>>,
}

struct Settings {
    ca: PemFile,
    pair: Pair,
    key: Arc<CertifiedKey>,
    expires: SystemTime,
    renewal_due: SystemTime,
    for_clients: TlsAcceptor,
    for_peers: TlsAcceptor,
    to_peers: TlsConnector,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reload {
    Unchanged,
    Loaded,
}

/// The name in a peer's certificate. Known before the first byte can be read from the peer's socket.
#[derive(Clone, Debug, Default)]
pub struct PeerName(Arc<OnceLock<String>>);

/// The outcome of a client's handshake.
pub enum ClientHandshake {
    Done {
        socket: Socket,
        certificate: Option<ClientCertificate>,
    },
    /// The client does not speak TLS, and must be told so in its own protocol. Its first byte is read already.
    Plain {
        socket: Socket,
        first: u8,
    },
}

impl PeerName {
    pub fn get(&self) -> Option<&str> {
        self.0.get().map(String::as_str)
    }
}

impl NodeTls {
    /// Reads and checks `ca.crt`, `node.crt` and `node.key`.
    pub fn load(directory: &Path, identity: Identity, now: SystemTime) -> Result<NodeTls, CertificateError> {
        let (ca, pair) = (PemFile::read(directory.join(CA))?, Pair::read(directory, "node")?);
        let settings = Arc::new(ArcSwap::from_pointee(Settings::new(ca, pair, &identity, now)?));
        Ok(NodeTls { directory: directory.into(), identity, settings })
    }

    /// Reads the files again. After an error the last good ones stay in use.
    pub fn reload(&self, now: SystemTime) -> Result<Reload, CertificateError> {
        let (ca, pair) = (PemFile::read(self.directory.join(CA))?, Pair::read(&self.directory, "node")?);
        let current = self.settings.load();
        if current.ca == ca && current.pair == pair {
            return Ok(Reload::Unchanged);
        }
        self.settings.store(Arc::new(Settings::new(ca, pair, &self.identity, now)?));
        Ok(Reload::Loaded)
    }

    /// The end of the certificate in use, or of its authorities if they end earlier.
    pub fn expires(&self) -> SystemTime {
        self.settings.load().expires
    }

    /// The start of the warnings: `EXPIRES_SOON` before the end, or a third of a shorter certificate's lifetime.
    pub fn renewal_due(&self) -> SystemTime {
        self.settings.load().renewal_due
    }

    /// Whether a client that connects to `host` accepts the certificate.
    pub fn names_host(&self, host: &str) -> bool {
        names_host(&self.settings.load().key.cert[0], host)
    }

    /// The handshake at a port for clients: TLS 1.2 or 1.3, with or without a client's certificate.
    pub async fn accept_client(&self, mut socket: Socket) -> Result<ClientHandshake, HandshakeError> {
        let handshake = async {
            let first = socket.read_u8().await.map_err(|error| HandshakeError::of(&error))?;
            if first != HANDSHAKE_RECORD {
                return Ok(ClientHandshake::Plain { socket, first });
            }
            let acceptor = self.settings.load().for_clients.clone();
            let stream = accept(&acceptor, socket, &[first]).await?;
            let client = presented(stream.get_ref().1).filter(|certificate| !certificate.may_serve);
            let certificate = client.and_then(|client| client.name).map(|name| ClientCertificate { name });
            Ok(ClientHandshake::Done { socket: Encrypted::open(stream), certificate })
        };
        tokio::time::timeout(HANDSHAKE_TIME_MAX, handshake).await.unwrap_or(Err(HandshakeError::Late))
    }

    /// Encrypts a connection from a peer: TLS 1.3, and a node's certificate is required. The first read or write does
    /// the handshake, so the caller's own time limit covers it.
    pub fn accept_peer(&self, socket: Socket) -> (Socket, PeerName) {
        let acceptor = self.settings.load().for_peers.clone();
        of_peer(async move { accept(&acceptor, socket, &[]).await })
    }

    /// As `accept_peer`, for a connection to a peer.
    pub fn connect_peer(&self, socket: Socket) -> (Socket, PeerName) {
        let connector = self.settings.load().to_peers.clone();
        of_peer(async move {
            // `AnyHost` ignores this name, and an address is never sent.
            let connected = connector.connect(ServerName::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), socket).await;
            connected.map(TlsStream::from).map_err(|error| HandshakeError::of(&error))
        })
    }
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTls").field("directory", &self.directory).finish_non_exhaustive()
    }
}

/// The server's side of a handshake, of which the bytes `begun` were read already.
async fn accept(acceptor: &TlsAcceptor, socket: Socket, mut begun: &[u8]) -> Result<TlsStream<Socket>, HandshakeError> {
    let handshake = acceptor.accept_with(socket, |connection| {
        if !begun.is_empty() {
            // Reading from memory into an empty buffer does not fail.
            drop(connection.read_tls(&mut begun));
        }
    });
    match handshake.into_fallible().await {
        Ok(stream) => Ok(stream.into()),
        Err((error, socket)) => {
            part(socket, &[]).await;
            Err(HandshakeError::of(&error))
        }
    }
}

/// A socket that passes no byte unless the handshake ends with a node's certificate.
fn of_peer(
    handshake: impl Future<Output = Result<TlsStream<Socket>, HandshakeError>> + Send + 'static,
) -> (Socket, PeerName) {
    let name = PeerName::default();
    let known = name.clone();
    let checked = async move {
        let stream = handshake.await?;
        let node = presented(stream.get_ref().1).filter(|certificate| certificate.may_serve);
        let why = || "the other side's certificate is not a node's".into();
        let node =
            node.and_then(|node| node.name).ok_or_else(|| HandshakeError::Certificate { why: why(), code: "K0621" })?;
        known.0.get_or_init(|| node);
        Ok(stream)
    };
    (Box::new(Encrypted::Handshaking(Box::pin(checked))), name)
}

/// The other side's certificate, which rustls has verified.
fn presented(connection: &CommonState) -> Option<Certificate> {
    Certificate::parse(connection.peer_certificates()?.first()?).ok()
}

fn names_host(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let (Ok(parsed), Ok(host)) = (ParsedCertificate::try_from(certificate), ServerName::try_from(host)) else {
        return false;
    };
    verify_server_name(&parsed, &host).is_ok()
}

impl Identity {
    fn check(&self, certificate: &Certificate, der: &CertificateDer<'_>, file: &Path) -> Result<(), CertificateError> {
        let (file, node) = (file.to_owned(), self.node.clone());
        if !certificate.may_serve || !certificate.may_connect {
            return Err(CertificateError::NotOfANode { file, node });
        }
        if certificate.name.as_ref() != Some(&node) {
            let named = certificate.name.clone().unwrap_or_default();
            return Err(CertificateError::OtherNode { file, named, node });
        }
        let names_addresses = certificate.hosts.iter().any(|host| host.parse::<IpAddr>().is_ok());
        let address = self.address.filter(|_| names_addresses).map(|address| address.to_string());
        match self.advertised.clone().or(address) {
            Some(host) if !names_host(der, &host) => {
                Err(CertificateError::OtherHost { file, named: certificate.hosts.clone(), node, host })
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl Settings {
    fn new(ca: PemFile, pair: Pair, identity: &Identity, now: SystemTime) -> Result<Settings, CertificateError> {
        let (roots, key, file) = (Arc::new(ca.roots()?), Arc::new(pair.certified_key()?), &pair.chain.path);
        let own = Certificate::of_file(&key.cert[0], file)?;
        own.check_dates(file, now)?;
        identity.check(&own, &key.cert[0], file)?;
        let any_host =
            Arc::new(AnyHost { roots: roots.clone(), algorithms: provider().signature_verification_algorithms });
        let at = UnixTime::since_unix_epoch(now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default());
        let other_authority =
            |error: rustls::Error| CertificateError::OtherAuthority { file: file.clone(), why: error.to_string() };
        any_host.verify(&key.cert[0], &key.cert[1..], at).map_err(other_authority)?;
        let authorities = ca.certificates()?;
        let ends = authorities.iter().filter_map(|der| Certificate::parse(der).ok()).map(|ca| ca.expires);
        let expires = ends.max().map_or(own.expires, |end| end.min(own.expires));
        // An intermediate that has expired already is on no path, or the check above would have failed.
        let intermediates = key.cert[1..].iter().filter_map(|der| Certificate::parse(der).ok());
        let expires = intermediates.map(|ca| ca.expires).filter(|end| *end >= now).fold(expires, SystemTime::min);

        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider());
        let optional = verifier.clone().allow_unauthenticated().build().map_err(|error| ca.unusable(error))?;
        let required = verifier.clear_root_hint_subjects().build().map_err(|error| ca.unusable(error))?;
        let unusable = |error: rustls::Error| pair.chain.unusable(error);
        let for_clients = acceptor(&[&TLS13, &TLS12], optional, &key).map_err(unusable)?;
        let for_peers = acceptor(&[&TLS13], required, &key).map_err(unusable)?;
        let to_peers = connector(any_host, &key).map_err(unusable)?;
        let lifetime = own.expires.duration_since(own.valid_from).unwrap_or_default();
        let renewal_due = expires - EXPIRES_SOON.min(lifetime / 3);
        Ok(Settings { ca, pair, key, expires, renewal_due, for_clients, for_peers, to_peers })
    }
}

fn acceptor(
    versions: &[&'static SupportedProtocolVersion],
    verifier: Arc<dyn ClientCertVerifier>,
    key: &Arc<CertifiedKey>,
) -> Result<TlsAcceptor, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(key.clone())));
    // A resumed session would skip the check of a certificate that has expired since.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config).into())
}

fn connector(verifier: Arc<AnyHost>, key: &Arc<CertifiedKey>) -> Result<TlsConnector, rustls::Error> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key.clone())));
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config).into())
}

/// Verifies a server's chain and signature, but not its host. A peer is identified by its name, which transport compares
/// with its hello, so that nodes may come back at new addresses.
#[derive(Debug)]
struct AnyHost {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl AnyHost {
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)
    }
}

impl ServerCertVerifier for AnyHost {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verify(certificate, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
