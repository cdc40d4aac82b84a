//! Google Cloud Storage, by its XML interface.
//!
//! A builder without credentials would read gcloud's login from the home directory, and would turn to the machine's metadata
//! service when the configured one fails. So every builder here has credentials, and `Metadata` asks one address.

use super::{
    Cloud,
    bucket::{Service, no_retries},
    environment::{denied, endpoint, is_url, variable},
    http::{Http, failure},
    keys::Keys,
    refusal::Refusal,
};
use crate::{BackupError, limits};
use bytes::Bytes;
use kula_clock::stopwatch::now;
use kula_types::Secret;
use object_store::{
    CredentialProvider, ObjectStore, PutMode,
    client::HttpRequestBody,
    gcp::{GcpCredential, GcpCredentialProvider, GoogleCloudStorage, GoogleCloudStorageBuilder},
    path::Path,
};
use serde::{Deserialize, Serialize};
use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::Mutex;
use ureq::http::Request;

/// The server and the credentials. There is no `Debug`, so that no log can show them.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GoogleSettings {
    /// URL of the server; None for Google's.
    pub endpoint: Option<String>,
    pub login: GoogleLogin,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GoogleLogin {
    /// Each process signs its tokens with this key, and asks no service for them.
    Key(GoogleKey),
    /// Each process gets and renews the tokens of its own pod or machine.
    Identity,
}

/// The fields of a service account's key file that sign a token. The others are dropped, because some name a server.
#[derive(Clone, Serialize, Deserialize)]
pub struct GoogleKey {
    client_email: String,
    private_key_id: String,
    private_key: Secret,
}

impl GoogleSettings {
    pub const ENDPOINT_VARIABLE: &str = "GOOGLE_BASE_URL";
}

pub(super) struct Google {
    store: GoogleCloudStorage,
    keys: Arc<Keys<GcpCredential>>,
}

impl Google {
    pub fn new(bucket: &str, settings: &GoogleSettings, timeout: Duration) -> Result<Google, BackupError> {
        let has_identity = matches!(settings.login, GoogleLogin::Identity);
        let server = endpoint(GoogleSettings::ENDPOINT_VARIABLE, settings.endpoint.as_deref(), has_identity)?
            .unwrap_or_else(|| "https://storage.googleapis.com".into());
        let http = Http::new(Cloud::Google, timeout, !server.starts_with("http://"))?;
        let builder = GoogleCloudStorageBuilder::new()
            .with_bucket_name(bucket)
            .with_base_url(&server)
            .with_disable_bulk_delete(true)
            .with_retry(no_retries())
            .with_http_connector(http.clone());
        let source: GcpCredentialProvider = match &settings.login {
            GoogleLogin::Key(key) => {
                let signer = builder.clone().with_service_account_key(serde_json::to_string(key)?).build();
                signer.map_err(|_| denied("the service account's private_key is no RSA key"))?.credentials().clone()
            }
            GoogleLogin::Identity => Arc::new(Metadata::new(http)?),
        };
        let keys = Arc::new(Keys::new(source, has_identity.then_some("the Google identity")));
        let store = builder.with_credentials(keys.clone()).build();
        Ok(Google { store: store.map_err(|_| denied("the settings of Google are invalid"))?, keys })
    }
}

impl Service for Google {
    type Client = GoogleCloudStorage;
    type Credential = GcpCredential;

    fn client(&self) -> &GoogleCloudStorage {
        &self.store
    }

    fn keys(&self) -> &Keys<GcpCredential> {
        &self.keys
    }

    fn put(&self, path: &Path, bytes: &Bytes, mode: PutMode) -> Result<(), Refusal> {
        self.keys.run(self.store.put_opts(path, bytes.clone().into(), mode.into())).map(drop)
    }
}

/// The metadata service of GKE or Compute Engine.
struct Metadata {
    http: Http,
    url: String,
    /// The last token, and the time from which it is renewed.
    token: Mutex<Option<(Arc<GcpCredential>, Instant)>>,
}

#[derive(Deserialize)]
struct Issued {
    access_token: Secret,
    expires_in: u32,
}

impl Metadata {
    fn new(http: Http) -> Result<Metadata, BackupError> {
        // The address needs no name server, and bypasses a proxy.
        let host = variable("GCE_METADATA_HOST").unwrap_or_else(|| "169.254.169.254".into());
        let url = format!("http://{host}/computeMetadata/v1/instance/service-accounts/default/token");
        if host.contains('/') || !is_url(&url) {
            return Err(denied("GCE_METADATA_HOST is not like host:port"));
        }
        Ok(Metadata { http, url, token: Mutex::new(None) })
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Metadata {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let mut last = self.token.lock().await;
        let asked = now();
        if let Some((token, _)) = last.as_ref().filter(|(_, renewed_from)| asked < *renewed_from) {
            return Ok(token.clone());
        }
        let request = Request::get(&self.url).header("metadata-flavor", "Google").body(HttpRequestBody::empty());
        let answer = self.http.fetch(request.map_err(failure)?).await?;
        let Issued { access_token, expires_in } = serde_json::from_slice(&answer).map_err(failure)?;
        let bearer = access_token.expose().clone();
        let (token, life) = (Arc::new(GcpCredential { bearer }), Duration::from_secs(expires_in.into()));
        // The service repeats a token until shortly before its end, so a short one is used for half of its time.
        *last = Some((token.clone(), asked + life.saturating_sub(limits::RENEWAL_AHEAD).max(life / 2)));
        Ok(token)
    }
}

impl fmt::Debug for Metadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Metadata")
    }
}
