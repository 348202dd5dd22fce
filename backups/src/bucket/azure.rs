//! Builds the client for Azure Blob Storage, and deletes blobs.

use super::connection::{Connector, calc_endpoint, cannot_build, parse_prefix, retries};
use super::host_key::{KeySource, Login};
use crate::error::Result;
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential, MicrosoftAzureBuilder, split_sas};
use object_store::client::{HttpClient, HttpRequestBody};
use object_store::prefix::PrefixStore;
use object_store::{CredentialProvider, ObjectStore};
use pgstead_types::backups::{AccessKey, Location, Service};
use reqwest::Url;
use std::sync::Arc;
use std::time::Duration;

/// The pauses between attempts at a deletion.
const PAUSES: [Duration; 3] = [Duration::from_millis(100), Duration::from_millis(500), Duration::from_secs(2)];

pub fn open(
    location: &Location,
    (account, container, prefix): (&str, &str, &str),
    key: AccessKey<'_>,
) -> Result<(Box<dyn ObjectStore>, Deleter)> {
    pgstead_tls::install_provider();
    let public = format!("https://{account}.blob.core.windows.net");
    let (endpoint, mut root) =
        calc_endpoint(location.endpoint.as_ref().unwrap_or(&public).trim_end_matches('/'), None)?;
    let (connector, prefix) = (Connector::new(location, None)?, parse_prefix(prefix)?);
    let keys = Arc::new(Keys { source: KeySource::new(key), account: account.to_string() });
    let store = MicrosoftAzureBuilder::new()
        .with_account(account)
        .with_container_name(container)
        .with_endpoint(endpoint)
        .with_credentials(Arc::<Keys>::clone(&keys))
        .with_retry(retries())
        .with_http_connector(connector.clone())
        .build()
        .map_err(cannot_build)?;
    let folder = format!("{}/{container}/{prefix}", root.path().trim_end_matches('/'));
    root.set_path(folder.trim_end_matches('/'));
    Ok((Box::new(PrefixStore::new(store, prefix)), Deleter { http: connector.client(), root, keys }))
}

#[derive(Debug)]
struct Keys {
    source: KeySource,
    account: String,
}

#[async_trait::async_trait]
impl CredentialProvider for Keys {
    type Credential = AzureCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AzureCredential>> {
        let credential = match self.source.current(Service::Azure { account: &self.account }).await? {
            Login::Bearer(token) => Some(AzureCredential::BearerToken(token.expose().to_string())),
            // An account's key is Base64, so it has no `&`.
            Login::Key(key) => match key.secret_access_key.expose() {
                token if token.contains('&') => split_sas(token).ok().map(AzureCredential::SASToken),
                "" => None,
                key => AzureAccessKey::try_new(key).ok().map(AzureCredential::AccessKey),
            },
        };
        let why = "expected an account_key in Base64, or a sas_token such as sv=...&sig=...";
        credential.map(Arc::new).ok_or_else(|| self.source.unusable(why))
    }
}

/// Sends a plain `DELETE`. The library sends a batch even for one blob, and drops the error code of its answer. Only that code tells a
/// missing right from an expired token.
pub struct Deleter {
    http: HttpClient,
    /// The URL of the repository.
    root: Url,
    keys: Arc<Keys>,
}

impl Deleter {
    pub async fn delete(&self, name: &str) -> object_store::Result<()> {
        let mut pauses = PAUSES.into_iter();
        loop {
            let (status, body) = self.send(name).await?;
            let is_busy = status.is_server_error() || status == http::StatusCode::TOO_MANY_REQUESTS;
            // Worded as by the library, so that `store_failure` reads it.
            let source = format!("Server returned non-2xx status code: {status}: {body}");
            match pauses.next().filter(|_| is_busy) {
                Some(pause) => tokio::time::sleep(pause).await,
                None if status.is_success() => return Ok(()),
                None if status == http::StatusCode::NOT_FOUND => {
                    return Err(object_store::Error::NotFound { path: name.to_string(), source: source.into() });
                }
                None => return Err(failed(source)),
            }
        }
    }

    async fn send(&self, name: &str) -> object_store::Result<(http::StatusCode, String)> {
        let request = http::Request::delete(format!("{}/{name}", self.root)).header(http::header::CONTENT_LENGTH, "0");
        let mut request = request.body(HttpRequestBody::empty()).map_err(failed)?;
        let credential = self.keys.get_credential().await?;
        AzureAuthorizer::new(&credential, &self.keys.account).try_authorize(&mut request)?;
        let (head, body) = self.http.execute(request).await.map_err(failed)?.into_parts();
        Ok((head.status, String::from_utf8_lossy(&body.bytes().await.map_err(failed)?).into_owned()))
    }
}

fn failed(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> object_store::Error {
    object_store::Error::Generic { store: "MicrosoftAzure", source: source.into() }
}
