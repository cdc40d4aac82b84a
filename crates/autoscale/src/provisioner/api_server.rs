//! Requests to the API server of Kubernetes from within a pod, as the pod's service account.
//!
//! Requests are rare, so each has its own connection and reads the token and the CA again: the kubelet rotates them.
//! Those files are in memory (tmpfs) and all else is asynchronous, so the actor's thread is never blocked.

use super::ProvisionerError;
use crate::limits;
use http_body_util::{BodyExt, Limited};
use hyper::{
    Method, Request, Response,
    body::Bytes,
    client::conn::http1,
    header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT},
};
use hyper_util::rt::TokioIo;
use kula_net::{Net, OsNet};
use kula_tls::Credentials;
use kula_types::span;
use serde_json::{Value, json};
use std::{error::Error, path::PathBuf, time::Duration};

const JSON: &str = "application/json";

pub struct ApiServer {
    /// `host:port`; `None` outside a pod.
    pub address: Option<String>,
    /// Directory of the service account's `token`, `ca.crt` and `namespace`.
    pub account: PathBuf,
    /// Time for one request, from connecting to the last byte of the response.
    pub limit: Duration,
}

impl ApiServer {
    /// The server and the service account that Kubernetes gives to this pod.
    pub fn in_cluster() -> ApiServer {
        let [host, port] = ["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"].map(|name| std::env::var(name).ok());
        let host = host.map(|host| if host.contains(':') { format!("[{host}]") } else { host });
        ApiServer {
            address: host.zip(port).map(|(host, port)| format!("{host}:{port}")),
            account: "/var/run/secrets/kubernetes.io/serviceaccount".into(),
            limit: limits::API_TIMEOUT,
        }
    }

    /// The namespace of this pod.
    pub fn namespace(&self) -> Result<String, ProvisionerError> {
        self.read("namespace")
    }

    /// Sends a request and returns the JSON of the response, or null if it is none. Any status but 2xx is `ApiRefused`.
    pub(crate) async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ProvisionerError> {
        self.address()?;
        self.request_as(&self.read("token")?, method, path, body).await
    }

    /// The `userInfo` of another pod's token. Every user may ask who it is, so this pod needs no rights for it.
    pub async fn user_of(&self, token: &str) -> Result<Value, ProvisionerError> {
        let review = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview" });
        let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        Ok(self.request_as(token, Method::POST, path, Some(&review)).await?["status"]["userInfo"].clone())
    }

    fn address(&self) -> Result<&str, ProvisionerError> {
        let outside = || ProvisionerError::NoAccount { why: "KUBERNETES_SERVICE_HOST is not set".into() };
        self.address.as_deref().ok_or_else(outside)
    }

    async fn request_as(
        &self,
        token: &str,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ProvisionerError> {
        let no_account = |why: String| ProvisionerError::NoAccount { why };
        let address = self.address()?;
        let unanswered = |why: String| ProvisionerError::ApiUnanswered { address: address.into(), why };
        let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { JSON };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, address)
            .header(AUTHORIZATION, format!("Bearer {token}"))
            .header(USER_AGENT, concat!("kula/", env!("CARGO_PKG_VERSION")))
            .header(ACCEPT, JSON)
            .header(CONTENT_TYPE, content_type)
            .body(body.map(Value::to_string).unwrap_or_default())
            .map_err(|error| no_account(error.to_string()))?;
        let trusted = Credentials::load(Some(&self.account), None).map_err(|error| no_account(error.to_string()))?;
        let response = tokio::time::timeout(self.limit, exchange(address, &trusted, request))
            .await
            .map_err(|_| unanswered(format!("timed out after {}", span::text(self.limit))))?
            .map_err(|error| unanswered(error.to_string()))?;
        let answer: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if response.status().is_success() {
            return Ok(answer);
        }
        let message = answer["message"].as_str().unwrap_or("no reason is given").replace(char::is_control, " ");
        let message = message[..message.floor_char_boundary(limits::API_MESSAGE_BYTES_MAX)].to_owned();
        Err(ProvisionerError::ApiRefused { status: response.status().as_u16(), message })
    }

    #[allow(clippy::disallowed_methods, reason = "files of the kubelet, not this node's data")]
    fn read(&self, name: &str) -> Result<String, ProvisionerError> {
        let file = self.account.join(name);
        let text = std::fs::read_to_string(&file).map(|text| text.trim().to_owned());
        text.map_err(|error| ProvisionerError::NoAccount { why: format!("{}: {error}", file.display()) })
    }
}

/// One request on a new connection, which is closed when the future is dropped. Has no timeout.
async fn exchange(
    address: &str,
    trusted: &Credentials,
    request: Request<String>,
) -> Result<Response<Bytes>, Box<dyn Error + Send + Sync>> {
    let socket = trusted.secure(address, OsNet.connect(address).await?).await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(socket)).await?;
    let response = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, limits::API_RESPONSE_BYTES_MAX).collect().await?;
        Ok(Response::from_parts(head, body.to_bytes()))
    };
    let drive = async {
        // An error of the connection reaches the request.
        drop(connection.await);
        std::future::pending().await
    };
    tokio::select! {
        response = response => response,
        never = drive => never,
    }
}
