//! The HTTP client below `object_store`. Its calls block, on the thread that `limit` has given the attempt.
//!
//! Failures become a `BackupError` here, where status and code are known. The library's own messages quote answers,
//! which may repeat credentials.

use crate::{BackupError, limits};
use http_body_util::BodyExt;
use object_store::{
    ClientOptions,
    client::{HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService},
};
use std::{error::Error, net::IpAddr, time::Duration};
use ureq::{
    Agent, Proxy,
    http::{HeaderMap, HeaderValue, Method, Request, Uri},
    tls::{Certificate, RootCerts, TlsConfig},
};

/// The codes with which S3, STS and their imitations refuse a request that may succeed later, whatever their status.
const PASSING_CODES: [&str; 13] = [
    "RequestTimeout",
    "RequestTimeoutException",
    "RequestLimitExceeded",
    "BandwidthLimitExceeded",
    "TooManyRequestsException",
    "PriorRequestNotComplete",
    "SlowDown",
    // The body was harmed on its way.
    "IncompleteBody",
    "BadDigest",
    "XAmzContentSHA256Mismatch",
    // STS cannot reach the issuer of a web identity, or the token's file has not been renewed yet.
    "IDPCommunicationError",
    "InvalidIdentityToken",
    "ExpiredTokenException",
];

#[derive(Clone, Debug)]
pub struct Http {
    direct: Agent,
    proxied: Agent,
}

/// A request that has failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{error}")]
pub struct Refusal {
    /// The answer's status; None if there was no answer, or if `error` says all.
    pub status: Option<u16>,
    pub error: BackupError,
}

impl Http {
    pub fn new(timeout: Duration, needs_roots: bool) -> Result<Http, BackupError> {
        let is_chosen = ["SSL_CERT_FILE", "SSL_CERT_DIR"].iter().any(|name| std::env::var_os(name).is_some());
        let roots =
            if needs_roots { roots(&rustls_native_certs::load_native_certs().certs, is_chosen)? } else { Vec::new() };
        let agent = |proxy| {
            let tls = TlsConfig::builder().unversioned_rustls_crypto_provider(kula_tls::provider());
            let config = Agent::config_builder()
                .http_status_as_error(false)
                .max_redirects(0)
                .max_redirects_will_error(false)
                .max_idle_connections(limits::REQUESTS_IN_FLIGHT)
                .max_idle_connections_per_host(limits::REQUESTS_IN_FLIGHT)
                .tls_config(tls.root_certs(RootCerts::new_with_certs(&roots)).build())
                .proxy(proxy)
                .timeout_global(Some(timeout));
            config.build().into()
        };
        Ok(Http { direct: agent(None), proxied: agent(Proxy::try_from_env()) })
    }

    fn send(&self, mut request: Request<&[u8]>) -> Result<HttpResponse, Refusal> {
        let agent = if is_local(request.uri()) { &self.direct } else { &self.proxied };
        // A server that refuses a body on its way closes the connection, and its reason would be lost. Waiting for its
        // consent costs a round trip, so small bodies go at once.
        if request.body().len() > limits::UNANNOUNCED_BYTES_MAX {
            request.headers_mut().insert("expect", HeaderValue::from_static("100-continue"));
        }
        let is_head = request.method() == Method::HEAD;
        let has_body = [Method::PUT, Method::POST].contains(request.method());
        let answer = if has_body { agent.run(request) } else { agent.run(request.map(drop)) };
        let (head, mut body) = answer.map_err(silent)?.into_parts();
        if !head.status.is_success() {
            let body = body.with_config().limit(limits::S3_ANSWER_BYTES_MAX).read_to_vec().unwrap_or_default();
            return Err(refusal(head.status.as_u16(), &String::from_utf8_lossy(&body)));
        }
        if is_archived(&head.headers) && is_head {
            return Err(Refusal { status: None, error: BackupError::Archived { object: String::new() } });
        }
        // A buffer of the announced size is never copied to grow.
        let announced = body.content_length().filter(|_| !is_head).and_then(|bytes| usize::try_from(bytes).ok());
        let mut bytes = Vec::with_capacity(announced.unwrap_or(0).min(2 * limits::OBJECT_BYTES));
        // The library refuses a body of exactly its limit.
        let mut reader = body.with_config().limit(limits::DOCUMENT_BYTES_MAX + 1).reader();
        std::io::Read::read_to_end(&mut reader, &mut bytes).map_err(|error| silent(error.into()))?;
        Ok(HttpResponse::from_parts(head, bytes.into()))
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        self.send(Request::from_parts(head, &body[..]))
            .map_err(|refusal| HttpError::new(HttpErrorKind::Unknown, refusal))
    }
}

impl From<object_store::Error> for Refusal {
    fn from(error: object_store::Error) -> Refusal {
        let mut causes = std::iter::successors(Some(&error as &dyn Error), |cause| Error::source(*cause));
        let unreadable =
            || Refusal { status: None, error: BackupError::Silent { why: "its answer cannot be read".into() } };
        causes.find_map(|cause| cause.downcast_ref::<Refusal>()).cloned().unwrap_or_else(unreadable)
    }
}

/// Whether an object cannot be read at once. A thawed copy does not count, because it is removed again after some days.
fn is_archived(headers: &HeaderMap) -> bool {
    let class = headers.get("x-amz-storage-class");
    class.is_some_and(|class| class == "GLACIER" || class == "DEEP_ARCHIVE")
        || headers.contains_key("x-amz-archive-status")
}

/// Whether no proxy can reach the host. The services that hand out credentials have link-local addresses.
fn is_local(uri: &Uri) -> bool {
    match uri.host().unwrap_or_default().trim_matches(['[', ']']) {
        "localhost" => true,
        host => host.parse().is_ok_and(|address: IpAddr| match address {
            IpAddr::V4(address) => address.is_loopback() || address.is_link_local(),
            IpAddr::V6(address) => address.is_loopback() || address.segments()[..2] == [0xfd00, 0xec2],
        }),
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

fn silent(error: ureq::Error) -> Refusal {
    let why = match error {
        ureq::Error::Io(error) => error.to_string(),
        ureq::Error::Timeout(_) => "no answer in time".into(),
        ureq::Error::BadUri(_) => "the endpoint is no valid URL".into(),
        other => other.to_string(),
    };
    Refusal { status: None, error: BackupError::Silent { why } }
}

/// Only the code of the server's error is quoted, because its message may repeat the credentials.
pub(super) fn refusal(status: u16, body: &str) -> Refusal {
    let code = body.split_once("<Code>").unwrap_or_default().1;
    let code: String = code.chars().take_while(|it| it.is_ascii_alphanumeric() || *it == '.').take(64).collect();
    let why = format!("status {status} {code}").trim_end().to_owned();
    // The key services of ECS and EKS answer in JSON or plain text.
    let is_throttled = if code.is_empty() { body } else { &code }.contains("Throttl");
    let error = match status {
        _ if status == 507 || code.contains("Quota") => BackupError::Full { why },
        _ if is_throttled || PASSING_CODES.contains(&&*code) => BackupError::Silent { why },
        _ if code == "InvalidObjectState" => BackupError::Archived { object: String::new() },
        404 => BackupError::NotFound { what: format!("the bucket does not exist: {why}") },
        408 | 409 | 429 | 500.. => BackupError::Silent { why },
        _ => BackupError::Denied { why },
    };
    // Without a status, a bucket that is gone is not taken for a missing object.
    Refusal { status: Some(status).filter(|_| code != "NoSuchBucket"), error }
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
