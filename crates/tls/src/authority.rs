//! The certificate authority of `kula cert`: one directory, with a directory to hand out for each node and client.
//!
//! ```text
//! ca.crt  ca.key            the authority
//! client.crt  client.key    the operator
//! nodes/NAME/               ca.crt, node.crt, node.key
//! clients/NAME/             ca.crt, client.crt, client.key
//! ca-cross.crt              during a rotation: the new authority, signed by the old one
//! ```
//!
//! The first step of a rotation trusts both authorities and issues everything anew, with the cross certificate in each
//! chain. So a machine that still has the old files accepts the new ones, and the reverse. The second step removes the old
//! authority. Either step may be repeated after a crash.

use crate::{
    CertificateError, OPERATOR, Signed,
    certificate::Certificate,
    files::{self, CA, PemFile},
    limits::{BACKDATED_BY, EXPIRES_SOON, LIFETIME_MAX, NAME_BYTES_MAX},
};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData,
};
use rustls::pki_types::{CertificateDer, ServerName};
use std::{
    fs::File,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

const CA_KEY: &str = "ca.key";
const CROSS: &str = "ca-cross.crt";
const NODES: &str = "nodes";
const CLIENTS: &str = "clients";

/// An authority whose directory is locked against other commands.
pub struct Authority {
    directory: PathBuf,
    now: SystemTime,
    /// Lifetime of the certificates that are issued.
    lifetime: Duration,
    issuer: Issuer<'static, KeyPair>,
    /// The certificate of `issuer`, one of `trusted`.
    own: CertificateDer<'static>,
    trusted: Vec<CertificateDer<'static>>,
    /// Set between the two steps of a rotation.
    cross: Option<CertificateDer<'static>>,
    _lock: File,
}

/// The holder of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// `hosts` are the names and addresses under which clients reach the node.
    Node {
        name: String,
        hosts: Vec<String>,
    },
    Client {
        name: String,
    },
}

/// A certificate in the authority's directory.
#[derive(Clone, Debug)]
pub struct Issued {
    pub subject: Subject,
    /// The directory that its holder needs.
    pub directory: PathBuf,
    pub expires: SystemTime,
}

/// A certificate that was issued earlier.
struct Stored {
    issued: Issued,
    der: CertificateDer<'static>,
    /// Whether the present authority signed it, and its key is beside it.
    is_current: bool,
}

impl Subject {
    pub fn name(&self) -> &str {
        match self {
            Subject::Node { name, .. } | Subject::Client { name } => name,
        }
    }

    /// `node` or `client`, as the files are named.
    pub const fn kind(&self) -> &'static str {
        match self {
            Subject::Node { .. } => "node",
            Subject::Client { .. } => "client",
        }
    }

    fn hosts(&self) -> &[String] {
        match self {
            Subject::Node { hosts, .. } => hosts,
            Subject::Client { .. } => &[],
        }
    }

    fn check(&self) -> Result<(), CertificateError> {
        let name = self.name();
        let is_allowed = |character: char| character.is_ascii_alphanumeric() || "_-.@".contains(character);
        if name.len() > NAME_BYTES_MAX
            || name.is_empty()
            || name.starts_with(['.', '-'])
            || !name.chars().all(is_allowed)
        {
            let why = format!("{name:?} is not a name of 1 to {NAME_BYTES_MAX} letters, digits, _, -, . and @");
            return Err(CertificateError::Refused { why, next: "use the name of the node or of the role" });
        }
        let is_host = |host: &&String| ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)).is_ok();
        self.hosts().iter().find(|host| !is_host(host)).map_or(Ok(()), |host| {
            let why = format!("{host:?} is neither a host name nor an address");
            Err(CertificateError::Refused { why, next: "name each host without a port, as in --host db1.example" })
        })
    }
}

impl Authority {
    /// Whether `directory` has an authority that can sign.
    pub fn exists(directory: &Path) -> bool {
        directory.join(CA_KEY).exists()
    }

    /// The directory of a node's files within the authority's `directory`.
    pub fn node_directory(directory: &Path, node: &str) -> PathBuf {
        directory.join(NODES).join(node)
    }

    /// Creates an authority and the operator's certificate. An existing authority is never replaced.
    pub fn create(directory: &Path, now: SystemTime, lifetime: Duration) -> Result<Authority, CertificateError> {
        check_lifetime(lifetime)?;
        files::make_directory(directory)?;
        let lock = files::lock(directory)?;
        if directory.join(CA).exists() {
            let why = format!("{} holds an authority already", directory.display());
            let next = "kula cert rotate --ca begin: replaces it; or name another directory with --certs";
            return Err(CertificateError::Refused { why, next });
        }
        let unsigned = |error: rcgen::Error| CertificateError::file(directory, error);
        let key = new_key().map_err(unsigned)?;
        let certificate = authority_params(&key, now).self_signed(&key).map_err(unsigned)?;
        files::write(&directory.join(CA_KEY), &key.serialize_pem())?;
        files::write(&directory.join(CA), &certificate.pem())?;
        let authority = Authority::read(directory, now, lifetime, lock)?;
        authority.issue(Subject::Client { name: OPERATOR.into() })?;
        Ok(authority)
    }

    /// Opens an authority. Waits while another command uses it.
    pub fn open(directory: &Path, now: SystemTime, lifetime: Duration) -> Result<Authority, CertificateError> {
        check_lifetime(lifetime)?;
        Authority::read(directory, now, lifetime, files::lock(directory)?)
    }

    fn read(directory: &Path, now: SystemTime, lifetime: Duration, lock: File) -> Result<Authority, CertificateError> {
        let trusted = PemFile::read(directory.join(CA))?.certificates()?;
        let file = PemFile::read_key(directory.join(CA_KEY))?;
        let key = KeyPair::from_pem(&String::from_utf8_lossy(&file.bytes))
            .map_err(|_| file.unusable("it holds no unencrypted private key in PKCS #8"))?;
        let has_key = |der: &CertificateDer<'_>| {
            Certificate::parse(der).is_ok_and(|certificate| certificate.public_key == key.public_key_raw())
        };
        let own = trusted.iter().find(|der| has_key(der)).cloned();
        let own = own.ok_or_else(|| CertificateError::KeyMismatch { file: file.path.clone() })?;
        let cross = directory.join(CROSS);
        let cross = cross.exists().then(|| PemFile::read(cross)?.certificates()).transpose()?;
        // A cross certificate of another key is left from a first step that crashed before the key was replaced.
        let cross = cross.into_iter().flatten().find(|der| has_key(der));
        let issuer = Issuer::from_ca_cert_der(&own, key).map_err(|error| file.unusable(error))?;
        Ok(Authority { directory: directory.into(), now, lifetime, issuer, own, trusted, cross, _lock: lock })
    }

    /// The end of the authority's own certificate.
    pub fn expires(&self) -> Result<SystemTime, CertificateError> {
        Ok(Certificate::of_file(&self.own, &self.directory.join(CA))?.expires)
    }

    /// Creates a key and a certificate, in place of earlier ones of this subject.
    pub fn issue(&self, subject: Subject) -> Result<Issued, CertificateError> {
        let directory = self.directory_of(&subject);
        let key = new_key().map_err(|error| CertificateError::file(&directory, error))?;
        let chain = self.chain_for(&subject, &key)?;
        files::make_directory(&directory)?;
        files::write(&directory.join(CA), &files::pem(&self.trusted))?;
        files::write(&directory.join(format!("{}.key", subject.kind())), &key.serialize_pem())?;
        files::write(&directory.join(format!("{}.crt", subject.kind())), &chain)?;
        Ok(Issued { subject, directory, expires: self.now + self.lifetime })
    }

    /// Certifies the key of a signing request (PKCS #10, in PEM) for `subject`, and stores nothing. The names and usages
    /// in the request are ignored, so that its sender cannot choose them.
    pub fn sign(&self, subject: &Subject, request: &str) -> Result<Signed, CertificateError> {
        let request =
            CertificateSigningRequestParams::from_pem(request).map_err(|error| CertificateError::Refused {
                why: format!("the signing request cannot be used: {error}"),
                next: "ask with kula cert request",
            })?;
        let chain = self.chain_for(subject, &request.public_key)?;
        Ok(Signed { authorities: files::pem(&self.trusted), chain })
    }

    /// A new certificate for `key`, followed by the cross certificate during a rotation.
    fn chain_for(&self, subject: &Subject, key: &impl PublicKeyData) -> Result<String, CertificateError> {
        subject.check()?;
        let unsigned = |error: rcgen::Error| CertificateError::file(&self.directory_of(subject), error);
        let mut params = CertificateParams::new(subject.hosts().to_vec()).map_err(unsigned)?;
        set_name_and_dates(&mut params, subject.name(), self.now, self.lifetime);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match subject {
            Subject::Node { .. } => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
            Subject::Client { .. } => vec![ExtendedKeyUsagePurpose::ClientAuth],
        };
        let certificate = params.signed_by(key, &self.issuer).map_err(unsigned)?;
        Ok(files::pem([certificate.der()].into_iter().chain(&self.cross)))
    }

    /// Issues anew the certificates that expire soon or are left from another authority; with `all`, every one.
    pub fn renew(&self, all: bool) -> Result<Vec<Issued>, CertificateError> {
        let is_due = |stored: &Stored| all || !stored.is_current || stored.issued.expires <= self.now + EXPIRES_SOON;
        self.stored()?.into_iter().filter(is_due).map(|stored| self.issue(stored.issued.subject)).collect()
    }

    /// The first step of a rotation. Returns all certificates, whose directories must be handed out.
    pub fn begin_rotation(self) -> Result<Vec<Issued>, CertificateError> {
        // Unreadable certificates are found before anything changes.
        self.stored()?;
        let authority = if self.cross.is_some() { self } else { self.replace_key()? };
        authority.renew(false)?;
        Ok(authority.stored()?.into_iter().map(|stored| stored.issued).collect())
    }

    fn replace_key(self) -> Result<Authority, CertificateError> {
        let unsigned = |error: rcgen::Error| CertificateError::file(&self.directory, error);
        let key = new_key().map_err(unsigned)?;
        let params = authority_params(&key, self.now);
        let new = params.self_signed(&key).map_err(unsigned)?;
        let cross = params.signed_by(&key, &self.issuer).map_err(unsigned)?;
        files::write(&self.directory.join(CA), &files::pem([new.der(), &self.own]))?;
        files::write(&self.directory.join(CROSS), &cross.pem())?;
        files::write(&self.directory.join(CA_KEY), &key.serialize_pem())?;
        Authority::read(&self.directory, self.now, self.lifetime, self._lock)
    }

    /// The second step of a rotation. Returns all certificates, whose directories must be handed out again.
    pub fn finish_rotation(self) -> Result<Vec<Issued>, CertificateError> {
        let all = self.stored()?;
        if self.cross.is_none() || all.iter().any(|stored| !stored.is_current) {
            let why = "the first step of the rotation is not done".into();
            return Err(CertificateError::Refused { why, next: "kula cert rotate --ca begin: the first step" });
        }
        let own = files::pem([&self.own]);
        for Stored { issued, der, .. } in &all {
            files::write(&issued.directory.join(format!("{}.crt", issued.subject.kind())), &files::pem([der]))?;
            files::write(&issued.directory.join(CA), &own)?;
        }
        files::write(&self.directory.join(CA), &own)?;
        let cross = self.directory.join(CROSS);
        files::remove_if_there(&cross).map_err(|error| CertificateError::file(&cross, error))?;
        Ok(all.into_iter().map(|stored| stored.issued).collect())
    }

    fn directory_of(&self, subject: &Subject) -> PathBuf {
        match subject {
            Subject::Node { name, .. } => Authority::node_directory(&self.directory, name),
            Subject::Client { name } if name == OPERATOR => self.directory.clone(),
            Subject::Client { name } => self.directory.join(CLIENTS).join(name),
        }
    }

    /// The certificates of all nodes and clients.
    fn stored(&self) -> Result<Vec<Stored>, CertificateError> {
        let nodes = files::directories(&self.directory.join(NODES))?.into_iter().map(|directory| (directory, "node"));
        let clients = [self.directory.clone()].into_iter().chain(files::directories(&self.directory.join(CLIENTS))?);
        let all = nodes.chain(clients.map(|directory| (directory, "client")));
        let there = all.filter(|(directory, kind)| directory.join(format!("{kind}.crt")).exists());
        there.map(|(directory, kind)| self.stored_in(directory, kind)).collect()
    }

    fn stored_in(&self, directory: PathBuf, kind: &str) -> Result<Stored, CertificateError> {
        let file = PemFile::read(directory.join(format!("{kind}.crt")))?;
        let der = file.certificates()?.swap_remove(0);
        let Certificate { name, may_serve, hosts, expires, issuer, .. } = Certificate::of_file(&der, &file.path)?;
        let name = name.unwrap_or_default();
        let subject = if may_serve { Subject::Node { name, hosts } } else { Subject::Client { name } };
        if self.directory_of(&subject) != directory || subject.kind() != kind {
            return Err(file.unusable(format!("it is the certificate of {} {:?}", subject.kind(), subject.name())));
        }
        let checked = files::Pair::read(&directory, kind).and_then(|pair| pair.certified_key());
        // A key that was moved to its holder is no fault.
        let is_torn = matches!(checked, Err(CertificateError::KeyMismatch { .. }));
        let is_current = !is_torn && issuer == Certificate::of_file(&self.own, &self.directory.join(CA))?.subject;
        Ok(Stored { issued: Issued { subject, directory, expires }, der, is_current })
    }
}

fn check_lifetime(lifetime: Duration) -> Result<(), CertificateError> {
    if (Duration::from_secs(1)..=LIFETIME_MAX).contains(&lifetime) {
        return Ok(());
    }
    let why = "a certificate is valid for at least a second and at most 3650 days".into();
    Err(CertificateError::Refused { why, next: "choose another span, as in --valid-for 90d" })
}

/// An ECDSA key on P-256. The library's default is P-384, with which a handshake takes ten times as long.
pub(crate) fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn authority_params(key: &KeyPair, now: SystemTime) -> CertificateParams {
    // Every stranger can read this name, so it tells nothing about the cluster. The key makes it unique.
    let unique = data_encoding::HEXLOWER.encode(&Vec::from_iter(key.public_key_raw().iter().rev().take(8).copied()));
    let mut params = CertificateParams::default();
    set_name_and_dates(&mut params, &format!("Kula CA {unique}"), now, LIFETIME_MAX);
    // The one authority below this one is its successor.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn set_name_and_dates(params: &mut CertificateParams, name: &str, now: SystemTime, lifetime: Duration) {
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = time::OffsetDateTime::from(now - BACKDATED_BY);
    params.not_after = time::OffsetDateTime::from(now + lifetime);
    params.use_authority_key_identifier_extension = true;
}
