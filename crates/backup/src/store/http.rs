//! The HTTP client below `object_store`. Its calls block, on the thread that `limit` has given the attempt.
//!
//! Failures become a `BackupError` here, where status and code are known. The library's own messages quote answers,
//! which may repeat credentials.

use super::{
    Cloud,
    refusal::{Refusal, is_archived, refusal},
};
use crate::{BackupError, limits};
use http_body_util::BodyExt;
use object_store::{
    ClientOptions,
    client::{HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService},
};
use std::{net::IpAddr, time::Duration};
use ureq::{
    Agent, Proxy,
    http::{HeaderValue, Method, Request, Uri},
    tls::{Certificate, RootCerts, TlsConfig},
};

#[derive(Clone, Debug)]
pub struct Http {
    cloud: Cloud,
    direct: Agent,
    proxied: Agent,
}

impl Http {
    pub fn new(cloud: Cloud, timeout: Duration, needs_roots: bool) -> Result<Http, BackupError> {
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
        Ok(Http { cloud, direct: agent(None), proxied: agent(Proxy::try_from_env()) })
    }

    /// Sends a request that the library has no call for, and returns the body of the answer.
    pub async fn fetch(&self, request: HttpRequest) -> object_store::Result<bytes::Bytes> {
        self.call(request).await.map_err(failure)?.into_body().bytes().await.map_err(failure)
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
        if !has_body {
            // The library announces an empty body to Azure, whose signature is the same without that header.
            request.headers_mut().remove("content-length");
        }
        let answer = if has_body { agent.run(request) } else { agent.run(request.map(drop)) };
        let (head, mut body) = answer.map_err(silent)?.into_parts();
        if !head.status.is_success() {
            let body = body.with_config().limit(limits::S3_ANSWER_BYTES_MAX).read_to_vec().unwrap_or_default();
            return Err(refusal(self.cloud, head.status.as_u16(), &head.headers, &String::from_utf8_lossy(&body)));
        }
        // Azurite answers so to a range that begins at the object's end, and the library cannot read that answer.
        if head.status.as_u16() == 206 && head.headers.get("content-length").is_some_and(|bytes| bytes == "0") {
            return Err(refusal(self.cloud, 416, &head.headers, ""));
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

/// An error in the library's form, of which only a `Refusal` among the causes is ever shown.
pub(super) fn failure(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> object_store::Error {
    object_store::Error::Generic { store: "bucket", source: cause.into() }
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
