//! A store in an S3 bucket. Requests are signed in their URLs, so no error may quote a URL.

use super::{Existing, Objects};
use crate::{BackupError, limits};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle, actions::ListObjectsV2};
use serde::{Deserialize, Serialize};
use std::{net::IpAddr, ops::Range, time::Duration};
use ureq::{
    Agent, Body, Proxy,
    http::Response,
    tls::{Certificate, RootCerts, TlsConfig},
};

/// The server and the credentials. There is no `Debug`, so that no log can show them.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct S3Settings {
    /// URL of the server; None for Amazon's.
    pub endpoint: Option<String>,
    pub region: String,
    pub access_key: String,
    pub secret_key: String,
    pub session_token: Option<String>,
}

pub struct S3 {
    agent: Agent,
    bucket: Bucket,
    prefix: String,
    credentials: Credentials,
}

impl S3 {
    pub fn new(bucket: String, prefix: String, settings: &S3Settings, timeout: Duration) -> Result<S3, BackupError> {
        let S3Settings { endpoint, region, access_key, secret_key, session_token } = settings.clone();
        // Amazon's certificate does not cover the host of a bucket with a dot in its name.
        let style = if endpoint.is_some() || bucket.contains('.') { UrlStyle::Path } else { UrlStyle::VirtualHost };
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let bucket = endpoint.parse().ok().and_then(|endpoint| Bucket::new(endpoint, style, bucket, region).ok());
        let what = "the S3 endpoint is not a URL like https://host:port".into();
        let bucket = bucket.ok_or(BackupError::NotFound { what })?;
        let credentials = match session_token {
            Some(token) => Credentials::new_with_token(access_key, secret_key, token),
            None => Credentials::new(access_key, secret_key),
        };
        Ok(S3 { agent: agent(&bucket, timeout)?, bucket, prefix, credentials })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }
}

/// The roots to trust. The container image has none of its own, but an operator's choice of them is never widened.
fn roots(of_system: &[impl AsRef<[u8]>], is_chosen: bool) -> Result<Vec<Certificate<'static>>, BackupError> {
    let owned = |root: &[u8]| Certificate::from_der(root).to_owned();
    match of_system {
        [] if is_chosen => {
            Err(BackupError::NotFound { what: "SSL_CERT_FILE and SSL_CERT_DIR name no root certificate".into() })
        }
        [] => Ok(webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().map(|root| owned(root)).collect()),
        _ => Ok(of_system.iter().map(|root| owned(root.as_ref())).collect()),
    }
}

fn agent(bucket: &Bucket, timeout: Duration) -> Result<Agent, BackupError> {
    let url = bucket.base_url();
    let is_chosen = ["SSL_CERT_FILE", "SSL_CERT_DIR"].iter().any(|name| std::env::var_os(name).is_some());
    let roots = if url.scheme() == "https" {
        roots(&rustls_native_certs::load_native_certs().certs, is_chosen)?
    } else {
        Vec::new()
    };
    let tls = TlsConfig::builder().unversioned_rustls_crypto_provider(kula_tls::provider());
    let host = url.host_str().unwrap_or_default();
    let is_local = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    let config = Agent::config_builder()
        .http_status_as_error(false)
        .max_redirects(0)
        .max_redirects_will_error(false)
        .tls_config(tls.root_certs(RootCerts::new_with_certs(&roots)).build())
        .proxy(Proxy::try_from_env().filter(|_| !is_local))
        .timeout_global(Some(timeout))
        .build();
    Ok(config.into())
}

impl Objects for S3 {
    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Vec<u8>>, BackupError> {
        let url = signed(&self.bucket.get_object(Some(&self.credentials), &self.key(name)));
        let request = self.agent.get(url).header("Range", format!("bytes={}-{}", range.start, range.end - 1));
        let answer = request.call().map_err(silent)?;
        match answer.status().as_u16() {
            200 | 206 => read(answer, range.end - range.start).map(Some),
            404 => Ok(None),
            // The object ends before the range.
            416 => Ok(Some(Vec::new())),
            _ => Err(refusal(answer)),
        }
    }

    fn size(&self, name: &str) -> Result<Option<u64>, BackupError> {
        let url = signed(&self.bucket.head_object(Some(&self.credentials), &self.key(name)));
        let answer = self.agent.head(url).call().map_err(silent)?;
        let length = answer.headers().get("content-length").and_then(|length| length.to_str().ok()?.parse().ok());
        match answer.status().as_u16() {
            200 => Ok(Some(length.unwrap_or(0))),
            404 => Ok(None),
            _ => Err(refusal(answer)),
        }
    }

    fn put(&self, name: &str, bytes: &[u8], existing: Existing) -> Result<(), BackupError> {
        let key = self.key(name);
        let mut action = self.bucket.put_object(Some(&self.credentials), &key);
        let request = match existing {
            Existing::Kept => {
                action.headers_mut().insert("if-none-match", "*");
                self.agent.put(signed(&action)).header("if-none-match", "*")
            }
            Existing::Replaced => self.agent.put(signed(&action)),
        };
        // A server that refuses a body on its way closes the connection, and its reason would be lost.
        let request = request.header("Expect", "100-continue").content_type("application/octet-stream");
        let answer = request.send(bytes).map_err(silent)?;
        match answer.status().as_u16() {
            200 => Ok(()),
            412 if existing == Existing::Kept => Ok(()),
            _ => Err(refusal(answer)),
        }
    }

    fn list(&self, directory: &str) -> Result<Vec<String>, BackupError> {
        let prefix = self.key(directory) + "/";
        let (mut names, mut token) = (Vec::new(), None::<String>);
        for _ in 0..limits::LISTED_MAX / PAGE_NAMES {
            let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
            action.with_prefix(&prefix);
            token.into_iter().for_each(|token| action.with_continuation_token(token));
            let answer = self.agent.get(signed(&action)).call().map_err(silent)?;
            if answer.status() != 200 {
                return Err(refusal(answer));
            }
            let body = read(answer, limits::S3_ANSWER_BYTES_MAX)?;
            let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(&body));
            let page = page.map_err(|_| BackupError::Silent { why: "its list of objects cannot be read".into() })?;
            names.extend(page.contents.iter().filter_map(|object| object.key.strip_prefix(&prefix)).map(str::to_owned));
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(names);
            }
        }
        Err(BackupError::Full { why: format!("{directory} has more than {} objects", limits::LISTED_MAX) })
    }
}

/// Names in one page of a list, by the protocol.
const PAGE_NAMES: usize = 1_000;

fn signed<'a>(action: &impl S3Action<'a>) -> String {
    action.sign(limits::STORE_TIMEOUT_MAX).into()
}

fn read(mut answer: Response<Body>, bytes_max: u64) -> Result<Vec<u8>, BackupError> {
    // The library refuses a body of exactly its limit.
    answer.body_mut().with_config().limit(bytes_max + 1).read_to_vec().map_err(silent)
}

fn silent(error: ureq::Error) -> BackupError {
    let why = match error {
        ureq::Error::Io(error) => error.to_string(),
        ureq::Error::Timeout(_) => "no answer in time".into(),
        ureq::Error::BadUri(_) => "the endpoint is no valid URL".into(),
        other => other.to_string(),
    };
    BackupError::Silent { why }
}

/// Only the code of the server's error is quoted, because its message may repeat the credentials.
fn refusal(answer: Response<Body>) -> BackupError {
    let status = answer.status().as_u16();
    let body = read(answer, limits::S3_ANSWER_BYTES_MAX).unwrap_or_default();
    let body = String::from_utf8_lossy(&body);
    let code = body.split_once("<Code>").unwrap_or_default().1;
    let code: String = code.chars().take_while(char::is_ascii_alphanumeric).take(64).collect();
    let why = format!("status {status} {code}").trim_end().to_owned();
    match status {
        _ if status == 507 || code.contains("Quota") => BackupError::Full { why },
        _ if code == "RequestTimeout" => BackupError::Silent { why },
        404 => BackupError::NotFound { what: format!("the bucket does not exist: {why}") },
        408 | 409 | 429 | 500.. => BackupError::Silent { why },
        _ => BackupError::Denied { why },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_system_without_roots_gets_the_bundled_ones_unless_the_operator_chose_them() {
        let none: [&[u8]; 0] = [];
        assert!(roots(&none, false).unwrap().len() > 50);
        assert!(roots(&none, true).unwrap_err().to_string().contains("SSL_CERT_FILE"));
        assert_eq!(roots(&[b"own"], false).unwrap().len(), 1);
    }
}
