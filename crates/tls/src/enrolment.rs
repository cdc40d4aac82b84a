//! A holder's side of getting a certificate from an authority elsewhere. The key never leaves the holder.

use crate::{
    CertificateError,
    authority::new_key,
    certificate::Certificate,
    files::{self, CA, Pair, PemFile},
    limits::BACKDATED_BY,
};
use rcgen::{CertificateParams, KeyPair};
use std::{
    path::{Path, PathBuf},
    time::SystemTime,
};

/// An authority's answer to a signing request, in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signed {
    /// The contents of `ca.crt`.
    pub authorities: String,
    pub chain: String,
}

/// A new key that waits for its certificate.
pub struct Enrolment {
    directory: PathBuf,
    key: KeyPair,
    /// The signing request (PKCS #10, in PEM).
    pub request: String,
}

/// The state of the certificate in a holder's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Unusable,
    /// Half of its life is over, or the authorities have changed. A renewal then comes before a node's warnings.
    Due,
    Current,
}

impl Enrolment {
    pub fn begin(directory: &Path) -> Result<Enrolment, CertificateError> {
        let failed = |error: rcgen::Error| CertificateError::file(directory, error);
        let key = new_key().map_err(failed)?;
        let request = CertificateParams::default().serialize_request(&key).and_then(|request| request.pem());
        Ok(Enrolment { directory: directory.into(), request: request.map_err(failed)?, key })
    }

    /// Writes the files of a node or of a client, whichever the certificate is for, and returns the name in it. An answer
    /// for another key changes nothing.
    pub fn finish(self, signed: &Signed) -> Result<String, CertificateError> {
        let answer = |text: &str| PemFile { path: self.directory.clone(), bytes: text.into() };
        answer(&signed.authorities).roots()?;
        let certificate = Certificate::of_file(&answer(&signed.chain).certificates()?[0], &self.directory)?;
        let kind = if certificate.may_serve { "node" } else { "client" };
        let key_file = self.directory.join(format!("{kind}.key"));
        if certificate.public_key != self.key.public_key_raw() {
            return Err(CertificateError::KeyMismatch { file: key_file });
        }
        files::make_directory(&self.directory)?;
        files::write(&self.directory.join(CA), &signed.authorities)?;
        files::write(&key_file, &self.key.serialize_pem())?;
        files::write(&self.directory.join(format!("{kind}.crt")), &signed.chain)?;
        Ok(certificate.name.unwrap_or_default())
    }
}

impl Standing {
    /// Judges the files in `directory` by the `ca.crt` in `trusted`.
    pub fn of(directory: &Path, trusted: &Path, now: SystemTime) -> Standing {
        Standing::read(directory, trusted, now).unwrap_or(Standing::Unusable)
    }

    fn read(directory: &Path, trusted: &Path, now: SystemTime) -> Result<Standing, CertificateError> {
        let pair = Pair::read(directory, "node").or_else(|_| Pair::read(directory, "client"))?;
        let certificate = Certificate::of_file(&pair.certified_key()?.cert[0], &pair.chain.path)?;
        certificate.check_dates(&pair.chain.path, now)?;
        let authorities = PemFile::read(trusted.join(CA))?.certificates()?;
        let has_signed = |der: &[u8]| Certificate::parse(der).is_ok_and(|it| it.subject == certificate.issuer);
        if !authorities.iter().any(|der| has_signed(der)) {
            return Ok(Standing::Unusable);
        }
        let issued = certificate.valid_from + BACKDATED_BY;
        let is_young = now < issued + certificate.expires.duration_since(issued).unwrap_or_default() / 2;
        let has_authorities = PemFile::read(directory.join(CA))?.certificates()? == authorities;
        Ok(if is_young && has_authorities { Standing::Current } else { Standing::Due })
    }
}
