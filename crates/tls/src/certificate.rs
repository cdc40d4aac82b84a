//! The fields of a certificate that Kula reads. Reading verifies no signature.

use crate::{CertificateError, limits::NAME_BYTES_MAX};
use std::{
    net::IpAddr,
    path::Path,
    time::{Duration, SystemTime},
};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, prelude::FromDer, time::ASN1Time};

#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    /// The common name; None unless there is exactly one, of printable characters and within its bound.
    pub name: Option<String>,
    /// Whether the extended key usages include `serverAuth`, which makes this a node's certificate.
    pub may_serve: bool,
    pub may_connect: bool,
    /// Host names and addresses.
    pub hosts: Vec<String>,
    pub valid_from: SystemTime,
    pub expires: SystemTime,
    pub public_key: Vec<u8>,
    /// The distinguished names of the subject and of its issuer, encoded.
    pub subject: Vec<u8>,
    pub issuer: Vec<u8>,
}

impl Certificate {
    pub fn parse(der: &[u8]) -> Result<Certificate, String> {
        let (_, parsed) = X509Certificate::from_der(der).map_err(|error| error.to_string())?;
        let usages = parsed.extended_key_usage().map_err(|error| error.to_string())?.map(|usages| usages.value);
        let alternatives = parsed.subject_alternative_name().map_err(|error| error.to_string())?;
        let names: Vec<_> = parsed.subject().iter_common_name().collect();
        let name = match names[..] {
            [name] => name.as_str().ok().filter(|name| is_printable(name)).map(str::to_owned),
            _ => None,
        };
        Ok(Certificate {
            name,
            may_serve: usages.is_some_and(|usages| usages.server_auth),
            may_connect: usages.is_some_and(|usages| usages.client_auth),
            hosts: alternatives.iter().flat_map(|names| &names.value.general_names).filter_map(host).collect(),
            valid_from: time(parsed.validity().not_before),
            expires: time(parsed.validity().not_after),
            public_key: parsed.public_key().subject_public_key.data.to_vec(),
            subject: parsed.subject().as_raw().to_vec(),
            issuer: parsed.issuer().as_raw().to_vec(),
        })
    }

    /// As `parse`, for a certificate that was read from `file`.
    pub fn of_file(der: &[u8], file: &Path) -> Result<Certificate, CertificateError> {
        Certificate::parse(der).map_err(|why| CertificateError::file(file, why))
    }

    pub fn check_dates(&self, file: &Path, now: SystemTime) -> Result<(), CertificateError> {
        if now < self.valid_from {
            return Err(CertificateError::NotYetValid { file: file.into(), from: self.valid_from, now });
        }
        if now > self.expires {
            return Err(CertificateError::Expired { file: file.into(), expired: self.expires, now });
        }
        Ok(())
    }
}

fn is_printable(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.chars().any(char::is_control)
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

fn time(time: ASN1Time) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(u64::try_from(time.timestamp()).unwrap_or(0))
}
