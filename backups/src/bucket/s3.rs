//! Builds the S3 client for a location.

use super::conditional_writes::StopAt501;
use super::connection::{Connector, REQUEST_TIME_MAX, calc_endpoint, cannot_build, retries};
use super::host_key::{KeySource, Login};
use crate::error::Result;
use object_store::aws::{AmazonS3Builder, AwsCredential, Checksum};
use object_store::client::ReqwestConnector;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, CredentialProvider, ObjectStore};
use pgstead_types::backups::{AccessKey, Location, Place, Service};
use std::sync::Arc;

pub fn open(location: &Location, bucket: &str, prefix: &str, key: AccessKey<'_>) -> Result<Box<dyn ObjectStore>> {
    pgstead_tls::install_provider();
    let mut builder = AmazonS3Builder::new()
        .with_client_options(ClientOptions::new().with_timeout(REQUEST_TIME_MAX))
        .with_retry(retries())
        .with_bucket_name(bucket)
        .with_region(location.region.as_deref().unwrap_or("us-east-1"))
        .with_virtual_hosted_style_request(location.virtual_hosted)
        // Some stores lack `POST ?delete`, and each call deletes one object anyway.
        .with_disable_bulk_delete(true)
        .with_checksum_algorithm(Checksum::SHA256)
        .with_credentials(Arc::new(Keys(KeySource::new(key))));
    let mut loopback_name = None;
    if let Some(endpoint) = &location.endpoint {
        let (endpoint, url) = calc_endpoint(endpoint, location.virtual_hosted.then_some(bucket))?;
        loopback_name = url.domain().filter(|name| name.ends_with(".localhost")).map(str::to_string);
        builder = builder.with_endpoint(endpoint).with_allow_http(url.scheme() == "http");
    }
    builder = if location.ca_pem.is_some() || loopback_name.is_some() {
        builder.with_http_connector(StopAt501(Connector::new(location, loopback_name.as_deref())?))
    } else {
        builder.with_http_connector(StopAt501(ReqwestConnector::default()))
    };
    let prefix = Path::parse(prefix).ok().filter(|_| location.literal_prefix).unwrap_or_else(|| prefix.into());
    Ok(Box::new(PrefixStore::new(builder.build().map_err(cannot_build)?, prefix)))
}

/// True if version 0.2.0 stored this prefix under another name than the one that is written.
pub fn has_two_spellings(location: &Location) -> bool {
    let Ok(Place::Bucket { service: Service::S3, prefix, .. }) = location.place() else { return false };
    Path::parse(prefix).is_ok_and(|literal| literal != Path::from(prefix))
}

#[derive(Debug)]
struct Keys(KeySource);

#[async_trait::async_trait]
impl CredentialProvider for Keys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let Login::Key(key) = self.0.current(Service::S3).await? else {
            return Err(self.0.unusable("it gives a bearer token; S3 needs AccessKeyId and SecretAccessKey"));
        };
        Ok(Arc::new(AwsCredential {
            key_id: key.access_key_id,
            secret_key: key.secret_access_key.expose().to_string(),
            token: key.session_token.map(|token| token.expose().to_string()),
        }))
    }
}
