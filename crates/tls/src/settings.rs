//! The checked certificate files of a node, as the settings of its handshakes.

use crate::{
    CertificateError, HandshakeError, Identity, PeerName,
    certificate::Certificate,
    files::{Pair, PemFile},
    limits::EXPIRES_SOON,
    proofs::{Shown, Side},
    provider,
};
use kula_net::Socket;
use rustls::{
    ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme, SupportedProtocolVersion,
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
use std::{net::IpAddr, path::Path, sync::Arc, time::SystemTime};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// The protocol (RFC 7301) of a connection that only shows the present certificates for an earlier one.
const RENEWAL: &[u8] = b"kula-renewal";

pub(crate) struct Settings {
    /// Rises with each reload.
    pub number: u64,
    authorities: Vec<Certificate>,
    verifier: Arc<dyn ClientCertVerifier>,
    any_host: Arc<AnyHost>,
    pub ca: PemFile,
    pub pair: Pair,
    pub key: Arc<CertifiedKey>,
    pub expires: SystemTime,
    pub renewal_due: SystemTime,
    pub for_clients: TlsAcceptor,
    pub for_peers: TlsAcceptor,
    pub to_peers: TlsConnector,
    pub for_renewal: TlsConnector,
}

pub(crate) fn names_host(certificate: &CertificateDer<'_>, host: &str) -> bool {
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
    /// The other side's certificates, which rustls has verified, except for the end of their authority.
    pub fn shown(&self, stream: &TlsStream<Socket>) -> Result<Option<Shown>, HandshakeError> {
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let Some(certificate) = chain.first().and_then(|own| Certificate::parse(own).ok()) else { return Ok(None) };
        let end = Some(self.last_moment(&chain, &certificate)).filter(|end| crate::now() <= *end);
        Ok(Some(Shown {
            chain,
            certificate,
            judged: (end.ok_or_else(HandshakeError::ended)?, self.number),
            own: self.number,
        }))
    }

    /// As `shown`, and fails unless the certificate is a node's.
    pub fn of_peer(&self, stream: &TlsStream<Socket>, known: &PeerName) -> Result<Shown, HandshakeError> {
        let node = self
            .shown(stream)?
            .filter(|it| it.certificate.may_serve)
            .and_then(|it| Some((it.certificate.name.clone()?, it)));
        let why = || "the other side's certificate is not a node's".into();
        let (name, shown) = node.ok_or_else(|| HandshakeError::Certificate { why: why(), code: "K0621" })?;
        known.0.get_or_init(|| name);
        Ok(shown)
    }

    /// The time until which a verified chain leads from `certificate` to an authority.
    fn last_moment(&self, chain: &[CertificateDer<'_>], certificate: &Certificate) -> SystemTime {
        let mut others = Vec::from_iter(chain.iter().skip(1).filter_map(|der| Certificate::parse(der).ok()));
        others.sort_by_key(|it| it.expires);
        let (mut issuer, mut end) = (certificate.issuer.clone(), certificate.expires);
        loop {
            if let Some(last) = self.authorities.iter().filter(|it| it.subject == issuer).map(|it| it.expires).max() {
                return end.min(last);
            }
            let Some(next) = others.iter().rposition(|it| it.subject == issuer).map(|at| others.remove(at)) else {
                return end;
            };
            (issuer, end) = (next.issuer, end.min(next.expires));
        }
    }

    /// As `last_moment`, for a chain that other settings have verified. It lies in the past if the chain does not pass.
    pub fn end_of(&self, chain: &[CertificateDer<'_>], side: Side, now: SystemTime) -> SystemTime {
        let at = UnixTime::since_unix_epoch(now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default());
        let passes = |(own, others): &(&CertificateDer<'_>, &[CertificateDer<'_>])| match side {
            Side::Called => self.any_host.verify(own, others, at).is_ok(),
            Side::Client | Side::Caller => self.verifier.verify_client_cert(own, others, at).is_ok(),
        };
        let own = chain.split_first().filter(passes).and_then(|(own, _)| Certificate::parse(own).ok());
        own.map_or(SystemTime::UNIX_EPOCH, |own| self.last_moment(chain, &own))
    }

    pub fn new(
        ca: PemFile,
        pair: Pair,
        identity: &Identity,
        now: SystemTime,
        number: u64,
    ) -> Result<Settings, CertificateError> {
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
        let authorities = Vec::from_iter(ca.certificates()?.iter().filter_map(|der| Certificate::parse(der).ok()));
        let ends = authorities.iter().map(|ca| ca.expires);
        let expires = ends.max().map_or(own.expires, |end| end.min(own.expires));
        // An intermediate that has expired already is on no path, or the check above would have failed.
        let intermediates = key.cert[1..].iter().filter_map(|der| Certificate::parse(der).ok());
        let expires = intermediates.map(|ca| ca.expires).filter(|end| *end >= now).fold(expires, SystemTime::min);

        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider());
        let optional = verifier.clone().allow_unauthenticated().build().map_err(|error| ca.unusable(error))?;
        let verifier = verifier.clear_root_hint_subjects().build().map_err(|error| ca.unusable(error))?;
        let unusable = |error: rustls::Error| pair.chain.unusable(error);
        let for_clients = acceptor(&[&TLS13, &TLS12], optional, &key, &[]).map_err(unusable)?;
        let for_peers = acceptor(&[&TLS13], verifier.clone(), &key, &[RENEWAL]).map_err(unusable)?;
        let to_peers = connector(any_host.clone(), &key, &[]).map_err(unusable)?;
        let for_renewal = connector(any_host.clone(), &key, &[RENEWAL]).map_err(unusable)?;
        let lifetime = own.expires.duration_since(own.valid_from).unwrap_or_default();
        let renewal_due = expires - EXPIRES_SOON.min(lifetime / 3);
        Ok(Settings {
            number,
            authorities,
            verifier,
            any_host,
            ca,
            pair,
            key,
            expires,
            renewal_due,
            for_clients,
            for_peers,
            to_peers,
            for_renewal,
        })
    }
}

fn acceptor(
    versions: &[&'static SupportedProtocolVersion],
    verifier: Arc<dyn ClientCertVerifier>,
    key: &Arc<CertifiedKey>,
    protocols: &[&[u8]],
) -> Result<TlsAcceptor, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(key.clone())));
    // A resumed session would skip the check of a certificate that has expired since.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
    Ok(Arc::new(config).into())
}

fn connector(
    verifier: Arc<AnyHost>,
    key: &Arc<CertifiedKey>,
    protocols: &[&[u8]],
) -> Result<TlsConnector, rustls::Error> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key.clone())));
    config.resumption = Resumption::disabled();
    config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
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
