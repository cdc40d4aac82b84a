//! Azure's blob store.
//!
//! A builder without credentials would ask the machine's metadata service. Only `identity` makes such a builder.

use super::{
    Cloud,
    bucket::{Service, no_retries},
    environment::{denied, endpoint, url, variable},
    http::{Http, failure},
    keys::Keys,
    refusal::Refusal,
};
use crate::BackupError;
use bytes::Bytes;
use kula_types::Secret;
use object_store::{
    CredentialProvider, ObjectStore, PutMode, StaticCredentialProvider,
    azure::{
        AzureAccessKey, AzureAuthorizer, AzureCredential, AzureCredentialProvider, MicrosoftAzure,
        MicrosoftAzureBuilder, split_sas,
    },
    client::HttpRequestBody,
    path::Path,
};
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};
use ureq::http::Request;

/// The storage account and the credentials. There is no `Debug`, so that no log can show them.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AzureSettings {
    pub account: String,
    /// URL of the account; None for the one in Azure's public cloud.
    pub endpoint: Option<String>,
    pub login: AzureLogin,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AzureLogin {
    /// The account's key in base64.
    Key(Secret),
    /// A shared access signature, as the query of a URL.
    Signature(Secret),
    /// Each process gets and renews the tokens of its own workload identity or managed identity.
    Identity,
}

impl AzureSettings {
    pub const ENDPOINT_VARIABLE: &str = "AZURE_STORAGE_SERVICE_ENDPOINT";
}

pub(super) struct Azure {
    store: MicrosoftAzure,
    keys: Arc<Keys<AzureCredential>>,
    http: Http,
    account: String,
    container_url: String,
}

impl Azure {
    pub fn new(container: &str, settings: &AzureSettings, timeout: Duration) -> Result<Azure, BackupError> {
        let (account, has_identity) = (settings.account.clone(), matches!(settings.login, AzureLogin::Identity));
        // The account is a part of the host's name.
        if !(3..=24).contains(&account.len())
            || !account.bytes().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit())
        {
            return Err(denied("AZURE_STORAGE_ACCOUNT must be 3 to 24 lower-case letters and digits"));
        }
        let account_url = endpoint(AzureSettings::ENDPOINT_VARIABLE, settings.endpoint.as_deref(), has_identity)?
            .unwrap_or_else(|| format!("https://{account}.blob.core.windows.net"));
        let http = Http::new(Cloud::Azure, timeout, has_identity || !account_url.starts_with("http://"))?;
        let builder = MicrosoftAzureBuilder::new()
            .with_account(&account)
            .with_container_name(container)
            .with_endpoint(account_url.clone())
            .with_retry(no_retries())
            .with_http_connector(http.clone());
        let source: AzureCredentialProvider = match &settings.login {
            AzureLogin::Key(text) => Arc::new(StaticCredentialProvider::new(key(text.expose())?)),
            AzureLogin::Signature(text) => Arc::new(StaticCredentialProvider::new(signature(text.expose())?)),
            AzureLogin::Identity => identity(builder.clone())?,
        };
        let keys = Arc::new(Keys::new(source, has_identity.then_some("the Azure identity")).not_found_in_updates());
        let store = built(builder.with_credentials(keys.clone()))?;
        Ok(Azure { store, keys, http, account, container_url: format!("{account_url}/{container}") })
    }
}

fn built(builder: MicrosoftAzureBuilder) -> Result<MicrosoftAzure, BackupError> {
    builder.build().map_err(|_| denied("the settings of Azure are invalid"))
}

fn key(text: &str) -> Result<AzureCredential, BackupError> {
    let key = AzureAccessKey::try_new(text.trim()).ok().filter(|_| !text.trim().is_empty());
    key.map(AzureCredential::AccessKey).ok_or_else(|| denied("AZURE_STORAGE_KEY is not a key in base64"))
}

fn signature(text: &str) -> Result<AzureCredential, BackupError> {
    let pairs = split_sas(text.trim()).unwrap_or_default();
    let names = || pairs.iter().map(|(name, _)| name);
    if !names().any(|name| name == "sig") || !names().all(|name| name.bytes().all(|it| it.is_ascii_alphanumeric())) {
        return Err(denied("AZURE_STORAGE_SAS_TOKEN is not a query like sv=..&sig=.."));
    }
    Ok(AzureCredential::SASToken(pairs))
}

/// The tokens of this process. A workload identity that is set up in part never falls back to the machine's.
fn identity(mut builder: MicrosoftAzureBuilder) -> Result<AzureCredentialProvider, BackupError> {
    let url_in = |name: &str| variable(name).map(|text| url(name, &text)).transpose();
    if let Some(authority) = url_in("AZURE_AUTHORITY_HOST")? {
        builder = builder.with_authority_host(authority);
    }
    if let Some(metadata) = url_in("IDENTITY_ENDPOINT")? {
        builder = builder.with_msi_endpoint(metadata);
    }
    let builder = match ["AZURE_FEDERATED_TOKEN_FILE", "AZURE_CLIENT_ID", "AZURE_TENANT_ID"].map(variable) {
        [Some(file), ..] if !std::path::Path::new(&file).is_file() => {
            return Err(denied("AZURE_FEDERATED_TOKEN_FILE names no file"));
        }
        [Some(file), Some(client), Some(tenant)] => builder
            .with_credential_type("workload_identity")
            .with_federated_token_file(file)
            .with_client_id(client)
            .with_tenant_id(tenant),
        [Some(_), ..] => return Err(denied("AZURE_FEDERATED_TOKEN_FILE needs AZURE_CLIENT_ID and AZURE_TENANT_ID")),
        [None, Some(client), _] => builder.with_credential_type("managed_identity").with_client_id(client),
        [None, None, _] => builder.with_credential_type("managed_identity"),
    };
    Ok(built(builder)?.credentials().clone())
}

impl Service for Azure {
    type Client = MicrosoftAzure;
    type Credential = AzureCredential;
    /// The size of the other clouds' pages. Azure's own has 5,000 names in some megabytes of XML.
    const PAGE: Option<usize> = Some(1_000);

    fn client(&self) -> &MicrosoftAzure {
        &self.store
    }

    fn keys(&self) -> &Keys<AzureCredential> {
        &self.keys
    }

    fn put(&self, path: &Path, bytes: &Bytes, mode: PutMode) -> Result<(), Refusal> {
        let put = || self.keys.run(self.store.put_opts(path, bytes.clone().into(), mode.clone().into())).map(drop);
        match put() {
            // A blob in the archive tier can be deleted, but not overwritten.
            Err(Refusal { error: BackupError::Archived { .. }, .. }) if mode == PutMode::Overwrite => {
                match self.delete(path) {
                    Ok(()) | Err(Refusal { status: Some(404), .. }) => put(),
                    Err(refusal) => Err(refusal),
                }
            }
            answer => answer,
        }
    }

    /// The library deletes only in batches, whose errors do not tell a lacking right from a busy server.
    fn delete(&self, path: &Path) -> Result<(), Refusal> {
        self.keys.run(async {
            let url = format!("{}/{path}", self.container_url);
            let mut request = Request::delete(url).body(HttpRequestBody::empty()).map_err(failure)?;
            let credential = self.keys.get_credential().await?;
            AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request)?;
            self.http.fetch(request).await.map(drop)
        })
    }
}
