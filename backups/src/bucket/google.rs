//! Builds the client for Google Cloud Storage. A service account signs its own tokens, so only the store is ever asked.

use super::connection::{Connector, calc_endpoint, cannot_build, parse_prefix, retries};
use super::host_key::{KeySource, Login};
use crate::error::Result;
use object_store::gcp::{GcpCredential, GcpCredentialProvider, GcpSigningCredential, GoogleCloudStorageBuilder};
use object_store::prefix::PrefixStore;
use object_store::{CredentialProvider, ObjectStore, StaticCredentialProvider};
use pgstead_types::Secret;
use pgstead_types::backups::{AccessKey, Location, Service};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex, PoisonError};

pub fn open(location: &Location, bucket: &str, prefix: &str, key: AccessKey<'_>) -> Result<Box<dyn ObjectStore>> {
    pgstead_tls::install_provider();
    let endpoint = location.endpoint.as_deref().unwrap_or("https://storage.googleapis.com");
    let (endpoint, _) = calc_endpoint(endpoint.trim_end_matches('/'), None)?;
    let connector = Connector::new(location, None)?;
    let keys = Keys { source: KeySource::new(key), connector: connector.clone(), signer: Mutex::default() };
    // No URL is ever signed. Without this key the library would be ready to ask the metadata service for one.
    let no_signer = StaticCredentialProvider::new(GcpSigningCredential { email: String::new(), private_key: None });
    let store = GoogleCloudStorageBuilder::new()
        .with_bucket_name(bucket)
        .with_base_url(&endpoint)
        // A batch hides the status of each deletion, which tells an append-only bucket from a broken one.
        .with_disable_bulk_delete(true)
        .with_credentials(Arc::new(keys))
        .with_signing_credentials(Arc::new(no_signer))
        .with_retry(retries())
        .with_http_connector(connector)
        .build()
        .map_err(cannot_build)?;
    Ok(Box::new(PrefixStore::new(store, parse_prefix(prefix)?)))
}

#[derive(Debug)]
struct Keys {
    source: KeySource,
    connector: Connector,
    /// The last key file, with what makes and caches its tokens.
    signer: Mutex<Option<(Secret, GcpCredentialProvider)>>,
}

impl Keys {
    fn signer_of(&self, file: Secret) -> Option<GcpCredentialProvider> {
        let mut held = self.signer.lock().unwrap_or_else(PoisonError::into_inner);
        if held.as_ref().is_none_or(|(known, _)| *known != file) {
            let all: Value = serde_json::from_slice(file.expose().as_bytes()).ok()?;
            // The library also reads fields that switch the login off.
            let key = json!({
                "client_email": all["client_email"],
                "private_key": all["private_key"],
                "private_key_id": all["private_key_id"],
            });
            // Only a whole client gives access to the library's signer.
            let client = GoogleCloudStorageBuilder::new()
                .with_bucket_name("unused")
                .with_service_account_key(key.to_string())
                .with_http_connector(self.connector.clone())
                .build()
                .ok()?;
            *held = Some((file, Arc::clone(client.credentials())));
        }
        held.as_ref().map(|(_, signer)| Arc::clone(signer))
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Keys {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let key = match self.source.current(Service::Google).await? {
            Login::Bearer(token) => return Ok(Arc::new(GcpCredential { bearer: token.expose().to_string() })),
            Login::Key(key) => key,
        };
        let why = "expected a service account's key file with private_key_id and an RSA private_key; create a new key";
        let signer = self.signer_of(key.secret_access_key).ok_or_else(|| self.source.unusable(why))?;
        signer.get_credential().await
    }
}
