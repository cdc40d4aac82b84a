//! The TLS of one node: its certificate directory, checked, and the handshakes at its ports.
//!
//! New files replace the settings as a whole, and only if they pass every check. An open connection lasts while the
//! other side's certificate would pass a handshake (`docs/mechanism/security.md`).

use crate::{
    CertificateError, ClientCertificate, HandshakeError,
    files::{CA, Pair, PemFile},
    limits::{EXPIRES_SOON, HANDSHAKE_TIME_MAX, REPORTED_FOR, SHORT_LIFE},
    proofs::{Binding, Proof, Proofs, Shown, Side, Verdict},
    settings::{Settings, names_host},
    stream::{Encrypted, Open, Renew, part},
};
use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use kula_net::Socket;
use rustls::pki_types::ServerName;
use std::{
    fmt, io,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::SystemTime,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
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
    proofs: Arc<Proofs>,
    /// The client whose certificate ends first among those that are due, and when it was last connected.
    expiring: Arc<Mutex<Option<(ExpiringClient, SystemTime)>>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiringClient {
    pub name: String,
    pub expires: SystemTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reload {
    Unchanged,
    Loaded,
}

/// The name in a peer's certificate. Known before the first byte can be read from the peer's socket.
#[derive(Clone, Debug, Default)]
pub struct PeerName(pub(crate) Arc<OnceLock<String>>);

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
        let settings = Arc::new(ArcSwap::from_pointee(Settings::new(ca, pair, &identity, now, 0)?));
        Ok(NodeTls {
            directory: directory.into(),
            identity,
            settings,
            proofs: Arc::default(),
            expiring: Arc::default(),
        })
    }

    /// Reads the files again. After an error the last good ones stay in use.
    pub fn reload(&self, now: SystemTime) -> Result<Reload, CertificateError> {
        let (ca, pair) = (PemFile::read(self.directory.join(CA))?, Pair::read(&self.directory, "node")?);
        let current = self.settings.load();
        if current.ca == ca && current.pair == pair {
            return Ok(Reload::Unchanged);
        }
        self.settings.store(Arc::new(Settings::new(ca, pair, &self.identity, now, current.number + 1)?));
        Ok(Reload::Loaded)
    }

    /// Ends the connections whose certificates no longer pass, and has links renew theirs. Returns the client whose
    /// certificate needs renewal most.
    pub fn review(&self, now: SystemTime) -> Option<ExpiringClient> {
        let settings = self.settings.load();
        self.expiring.lock().unwrap_or_else(PoisonError::into_inner).take_if(|(_, seen)| *seen + REPORTED_FOR < now);
        for proof in self.proofs.open() {
            let mut shown = proof.shown();
            if shown.judged.1 != settings.number {
                shown.judged = (settings.end_of(&shown.chain, proof.side, now), settings.number);
            }
            proof.judge(match (now <= shown.judged.0, proof.side) {
                (true, Side::Called) if shown.own != settings.number => Verdict::Outdated,
                (true, _) => Verdict::Valid,
                (false, Side::Called) => Verdict::Failing,
                (false, _) => Verdict::Ended,
            });
            if proof.side == Side::Client {
                self.note_client(&shown, now);
            }
        }
        self.expiring.lock().unwrap_or_else(PoisonError::into_inner).clone().map(|(client, _)| client)
    }

    fn note_client(&self, Shown { certificate, judged: (expires, _), .. }: &Shown, now: SystemTime) {
        let life = certificate.expires.duration_since(certificate.valid_from).unwrap_or_default();
        if now <= *expires && *expires <= now + if life < SHORT_LIFE { life / 3 } else { EXPIRES_SOON } {
            let mut first = self.expiring.lock().unwrap_or_else(PoisonError::into_inner);
            if first.as_ref().is_none_or(|(first, _)| *expires <= first.expires) {
                *first = Some((
                    ExpiringClient { name: certificate.name.clone().unwrap_or_default(), expires: *expires },
                    now,
                ));
            }
        }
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
            let settings = self.settings.load_full();
            let stream = accept(&settings.for_clients, socket, &[first]).await?;
            let shown = settings.shown(&stream)?;
            shown.iter().for_each(|shown| self.note_client(shown, crate::now()));
            let client = shown.as_ref().map(|shown| &shown.certificate).filter(|certificate| !certificate.may_serve);
            let certificate = client.and_then(|client| client.name.clone()).map(|name| ClientCertificate { name });
            let proof = shown.map(|shown| self.proofs.add(Side::Client, Binding::default(), shown));
            Ok(ClientHandshake::Done {
                socket: Box::new(Encrypted::Open(Box::new(Open::new(stream, proof, None)))),
                certificate,
            })
        };
        tokio::time::timeout(HANDSHAKE_TIME_MAX, handshake).await.unwrap_or(Err(HandshakeError::Late))
    }

    /// Encrypts a connection from a peer: TLS 1.3, and a node's certificate is required. The first read or write does
    /// the handshake, so the caller's own time limit covers it.
    pub fn accept_peer(&self, socket: Socket) -> (Socket, PeerName) {
        let (settings, proofs, name) = (self.settings.load_full(), self.proofs.clone(), PeerName::default());
        let known = name.clone();
        let handshake = async move {
            let mut stream = accept(&settings.for_peers, socket, &[]).await?;
            let shown = settings.of_peer(&stream, &known)?;
            if stream.get_ref().1.alpn_protocol().is_some() {
                take_renewal(&mut stream, &proofs, &shown).await.map_err(|error| HandshakeError::of(&error))?;
            }
            let proof = proofs.add(Side::Caller, binding(&stream)?, shown);
            Ok(Open::new(stream, Some(proof), None))
        };
        (Box::new(Encrypted::Handshaking(Box::pin(handshake))), name)
    }

    /// As `accept_peer`, for a connection to a peer. It ends with the certificate that the peer shows now.
    pub fn connect_peer(&self, socket: Socket) -> (Socket, PeerName) {
        self.connect_link(socket, || Box::pin(async { Err(io::ErrorKind::Unsupported.into()) }))
    }

    /// As `connect_peer`, for a connection that outlasts the renewal of certificates. `dial` connects to the same peer again.
    pub fn connect_link(
        &self,
        socket: Socket,
        dial: impl Fn() -> BoxFuture<'static, io::Result<Socket>> + Send + 'static,
    ) -> (Socket, PeerName) {
        let (settings, proofs, name) = (self.settings.load_full(), self.proofs.clone(), PeerName::default());
        let (known, present) = (name.clone(), self.settings.clone());
        let renew: Renew = Box::new(move |proof| Box::pin(renew(proof, dial(), present.load_full())));
        let handshake = async move {
            let stream = connect(&settings.to_peers, socket).await?;
            let proof = proofs.add(Side::Called, binding(&stream)?, settings.of_peer(&stream, &known)?);
            Ok(Open::new(stream, Some(proof), Some(renew)))
        };
        (Box::new(Encrypted::Handshaking(Box::pin(handshake))), name)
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

async fn connect(connector: &TlsConnector, socket: Socket) -> Result<TlsStream<Socket>, HandshakeError> {
    // `AnyHost` ignores this name, and an address is never sent.
    let connected = connector.connect(ServerName::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), socket).await;
    connected.map(TlsStream::from).map_err(|error| HandshakeError::of(&error))
}

fn binding(stream: &TlsStream<Socket>) -> Result<Binding, HandshakeError> {
    const LABEL: &[u8] = b"EXPORTER-kula-renewal";
    let exported = match stream {
        TlsStream::Client(stream) => stream.get_ref().1.export_keying_material(Binding::default(), LABEL, None),
        TlsStream::Server(stream) => stream.get_ref().1.export_keying_material(Binding::default(), LABEL, None),
    };
    exported.map_err(|error| HandshakeError::of(&io::Error::other(error)))
}

/// Shows both present certificates on a second connection, which names the first by its binding. The first carries on meanwhile.
async fn renew(proof: Arc<Proof>, dialled: BoxFuture<'static, io::Result<Socket>>, settings: Arc<Settings>) {
    let attempt = async {
        let mut stream = connect(&settings.for_renewal, dialled.await.ok()?).await.ok()?;
        let shown = settings.of_peer(&stream, &PeerName::default()).ok()?;
        if stream.get_ref().1.alpn_protocol().is_none() {
            // This peer takes no renewals, so its link lasts as long as the certificate that it has shown there.
            proof.shown().own = settings.number;
        }
        stream.get_ref().1.alpn_protocol().filter(|_| shown.certificate.name == proof.shown().certificate.name)?;
        stream.write_all(&proof.binding).await.and(stream.flush().await).ok()?;
        (stream.read_u8().await.ok()? == 1).then_some(shown)
    };
    match tokio::time::timeout(HANDSHAKE_TIME_MAX, attempt).await {
        Ok(Some(shown)) => *proof.shown() = shown,
        _ if proof.verdict() == Verdict::Failing => proof.judge(Verdict::Ended),
        // The next review asks for another attempt.
        _ => {}
    }
    proof.judge(Verdict::Valid);
}

async fn take_renewal(stream: &mut TlsStream<Socket>, proofs: &Proofs, shown: &Shown) -> io::Result<()> {
    let mut named = Binding::default();
    stream.read_exact(&mut named).await?;
    let is_named = |proof: &Arc<Proof>| {
        proof.side == Side::Caller && proof.shown().certificate.name == shown.certificate.name && proof.binding == named
    };
    let renewed = proofs.open().into_iter().find(is_named).map(|proof| *proof.shown() = shown.clone());
    stream.write_u8(renewed.is_some().into()).await?;
    stream.flush().await
}
