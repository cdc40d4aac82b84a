//! The files of a certificate directory, all in PEM: `ca.crt`, and a certificate chain with its private key.

#![allow(clippy::disallowed_methods, reason = "the operator's files, not the data directory")]

use crate::{CertificateError, limits::FILE_BYTES_MAX, provider};
use base64::{Engine, engine::general_purpose::STANDARD};
use rustix::fs::OFlags;
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::CertifiedKey,
};
use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

pub(crate) const CA: &str = "ca.crt";
/// Characters of a line in PEM (RFC 7468).
const PEM_LINE: usize = 64;

/// The contents of one file. Not `Debug`, because it may be a key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PemFile {
    pub path: PathBuf,
    pub bytes: Vec<u8>,
}

/// A certificate chain and its key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Pair {
    pub chain: PemFile,
    pub key: PemFile,
}

/// Whether other users have access to the file of a secret key. As in PostgreSQL, the group may read it only if root owns it,
/// which is how orchestrators mount secrets.
pub fn is_exposed(metadata: &fs::Metadata) -> bool {
    metadata.mode() & if metadata.uid() == 0 { 0o007 } else { 0o077 } != 0
}

impl PemFile {
    pub fn read(path: PathBuf) -> Result<PemFile, CertificateError> {
        PemFile::read_with_metadata(path).map(|(file, _)| file)
    }

    pub fn read_key(path: PathBuf) -> Result<PemFile, CertificateError> {
        let (file, metadata) = PemFile::read_with_metadata(path)?;
        if is_exposed(&metadata) {
            return Err(CertificateError::KeyExposed { file: file.path, mode: metadata.mode() & 0o777 });
        }
        Ok(file)
    }

    fn read_with_metadata(path: PathBuf) -> Result<(PemFile, fs::Metadata), CertificateError> {
        let read = || {
            // Without NONBLOCK a named pipe would keep the caller waiting.
            let file = File::options().read(true).custom_flags(OFlags::NONBLOCK.bits().cast_signed()).open(&path)?;
            let metadata = file.metadata()?;
            if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
                return Err(io::Error::other(format!("it is not a file of at most {FILE_BYTES_MAX} bytes")));
            }
            let mut bytes = Vec::new();
            file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
            Ok((bytes, metadata))
        };
        let (bytes, metadata) = read().map_err(|error| CertificateError::file(&path, error))?;
        Ok((PemFile { path, bytes }, metadata))
    }

    /// The certificates in the file; at least one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
        let all = CertificateDer::pem_slice_iter(&self.bytes).collect::<Result<Vec<_>, _>>().ok();
        all.filter(|all| !all.is_empty()).ok_or_else(|| self.unusable("it holds no certificate in PEM"))
    }

    pub fn roots(&self) -> Result<RootCertStore, CertificateError> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates()? {
            roots.add(certificate).map_err(|error| self.unusable(error))?;
        }
        Ok(roots)
    }

    pub fn unusable(&self, why: impl ToString) -> CertificateError {
        CertificateError::file(&self.path, why)
    }
}

impl Pair {
    /// Reads `STEM.crt` and `STEM.key`.
    pub fn read(directory: &Path, stem: &str) -> Result<Pair, CertificateError> {
        let chain = PemFile::read(directory.join(format!("{stem}.crt")))?;
        Ok(Pair { chain, key: PemFile::read_key(directory.join(format!("{stem}.key")))? })
    }

    pub fn certified_key(&self) -> Result<CertifiedKey, CertificateError> {
        // The parser's own error may quote the file.
        let key = PrivateKeyDer::from_pem_slice(&self.key.bytes)
            .map_err(|_| self.key.unusable("it holds no unencrypted private key in PEM"))?;
        CertifiedKey::from_der(self.chain.certificates()?, key, &provider()).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => CertificateError::KeyMismatch { file: self.key.path.clone() },
            rustls::Error::InvalidCertificate(error) => self.chain.unusable(error),
            other => self.key.unusable(other),
        })
    }
}

/// Certificates in PEM.
pub(crate) fn pem<'a>(certificates: impl IntoIterator<Item = &'a CertificateDer<'static>>) -> String {
    let block = |certificate: &CertificateDer<'_>| {
        let encoded = STANDARD.encode(certificate);
        let lines: Vec<_> = encoded.as_bytes().chunks(PEM_LINE).map(String::from_utf8_lossy).collect();
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
    };
    certificates.into_iter().map(block).collect()
}

/// Replaces a file at once, so that a reader never sees a part of it. Only the owner can read a `.key`.
pub(crate) fn write(path: &Path, text: &str) -> Result<(), CertificateError> {
    let mode = if path.extension().is_some_and(|extension| extension == "key") { 0o600 } else { 0o644 };
    let fresh = path.with_added_extension("new");
    let write = || {
        remove_if_there(&fresh)?;
        let mut file = File::options().write(true).create_new(true).mode(mode).open(&fresh)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&fresh, path)
    };
    write().map_err(|error| CertificateError::file(path, error))
}

pub(crate) fn remove_if_there(path: &Path) -> io::Result<()> {
    fs::remove_file(path).or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

pub(crate) fn make_directory(path: &Path) -> Result<(), CertificateError> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|error| CertificateError::file(path, error))
}

/// Locks a directory until the result is dropped. Waits while another process holds the lock.
pub(crate) fn lock(directory: &Path) -> Result<File, CertificateError> {
    let locked = File::open(directory).and_then(|file| file.lock().map(|()| file));
    locked.map_err(|error| CertificateError::file(directory, error))
}

/// The directories within `parent`, in order; none if `parent` is missing.
pub(crate) fn directories(parent: &Path) -> Result<Vec<PathBuf>, CertificateError> {
    let listed = fs::read_dir(parent).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = match listed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed.map_err(|error| CertificateError::file(parent, error))?,
    };
    paths.retain(|path| path.is_dir());
    paths.sort();
    Ok(paths)
}
