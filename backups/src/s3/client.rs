//! Builds the S3 client for a location. It always gets an access key, so it never asks a cloud's metadata service for one.

use super::host_key::HostKey;
use super::trust;
use crate::error::{Error, Result};
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::client::{HttpClient, HttpConnector};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, ObjectStore, RetryConfig};
use pgstead_types::backups::{AccessKey, Location, Place};
use reqwest::Url;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

/// The largest pack gets through at 400 kB/s.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(120);
/// The default of `object_store`.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
/// Errors of a store are tried again for so long. Callers try again too, and tell people meanwhile.
const RETRY_TIME_MAX: Duration = Duration::from_secs(15);

pub fn open(location: &Location, bucket: &str, prefix: &str, key: AccessKey<'_>) -> Result<Box<dyn ObjectStore>> {
    // Fails only where the program has installed it already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let mut builder = AmazonS3Builder::new()
        .with_client_options(ClientOptions::new().with_timeout(REQUEST_TIME_MAX))
        .with_retry(RetryConfig { max_retries: 5, retry_timeout: RETRY_TIME_MAX, ..RetryConfig::default() })
        .with_bucket_name(bucket)
        .with_region(location.region.as_deref().unwrap_or("us-east-1"))
        .with_virtual_hosted_style_request(location.virtual_hosted)
        // Some stores lack `POST ?delete`, and each call deletes one object anyway.
        .with_disable_bulk_delete(true)
        .with_checksum_algorithm(Checksum::SHA256);
    builder = match key {
        AccessKey::HostFile(path) => builder.with_credentials(Arc::new(HostKey(path.into()))),
        AccessKey::Recorded(key) => {
            if let Some(token) = &key.session_token {
                builder = builder.with_token(token.expose());
            }
            builder.with_access_key_id(&key.access_key_id).with_secret_access_key(key.secret_access_key.expose())
        }
    };
    let mut loopback_name = None;
    if let Some(endpoint) = &location.endpoint {
        let (endpoint, url) = calc_endpoint(endpoint, location.virtual_hosted.then_some(bucket))?;
        loopback_name = url.domain().filter(|name| name.ends_with(".localhost")).map(str::to_string);
        builder = builder.with_endpoint(endpoint).with_allow_http(url.scheme() == "http");
    }
    if location.ca_pem.is_some() || loopback_name.is_some() {
        builder = builder.with_http_connector(Connector::new(location, loopback_name.as_deref())?);
    }
    let prefix = Path::parse(prefix).ok().filter(|_| location.literal_prefix).unwrap_or_else(|| prefix.into());
    Ok(Box::new(PrefixStore::new(builder.build().map_err(cannot_build)?, prefix)))
}

/// True if version 0.2.0 stored this prefix under another name than the one that is written.
pub fn has_two_spellings(location: &Location) -> bool {
    let Ok(Place::Bucket { prefix, .. }) = location.place() else { return false };
    Path::parse(prefix).is_ok_and(|literal| literal != Path::from(prefix))
}

/// `object_store` expects the bucket to be part of a virtual-hosted endpoint. It panics at an endpoint that is no URL.
fn calc_endpoint(endpoint: &str, bucket_in_host: Option<&str>) -> Result<(String, Url)> {
    let parse = |text: &str| text.parse::<Url>().ok().filter(|_| text.parse::<http::Uri>().is_ok());
    let url = parse(endpoint).ok_or_else(|| {
        Error::Refused(format!("{endpoint} is not a URL; expected one such as https://s3.example.com"))
    })?;
    let Some(bucket) = bucket_in_host else { return Ok((endpoint.to_string(), url)) };
    let hosted = endpoint.trim_end_matches('/').replacen("://", &format!("://{bucket}."), 1);
    let url = parse(&hosted).filter(|_| url.domain().is_some()).ok_or_else(|| {
        Error::Refused(format!(
            "the bucket's name cannot be put before {endpoint}; --virtual-hosted needs an endpoint with a host name"
        ))
    })?;
    Ok((hosted, url))
}

fn cannot_build(error: impl std::fmt::Display) -> Error {
    Error::Refused(format!("cannot set up the connection to the store: {error}"))
}

/// An HTTP client for the settings that `ClientOptions` lacks.
#[derive(Debug)]
struct Connector(reqwest::Client);

impl Connector {
    fn new(location: &Location, loopback_name: Option<&str>) -> Result<Self> {
        let mut builder = reqwest::Client::builder()
            .timeout(REQUEST_TIME_MAX)
            .connect_timeout(CONNECT_TIME_MAX)
            .http1_only()
            .https_only(location.endpoint.as_ref().is_none_or(|url| url.starts_with("https://")));
        if let Some(pem) = &location.ca_pem {
            builder = builder.tls_backend_preconfigured(trust::only(pem)?);
        }
        // Names below `localhost` are loopback by RFC 6761, but glibc would ask a DNS server for them.
        if let Some(name) = loopback_name {
            builder = builder.no_proxy().resolve(name, (Ipv4Addr::LOCALHOST, 0).into());
        }
        builder.build().map(Self).map_err(cannot_build)
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_goes_before_a_host_name_and_never_before_an_address() {
        assert_eq!(
            calc_endpoint("https://s3.example.com:9000/", Some("b")).unwrap().0,
            "https://b.s3.example.com:9000"
        );
        for endpoint in ["http://127.0.0.1:9000", "http://[::1]"] {
            assert!(calc_endpoint(endpoint, Some("b")).unwrap_err().to_string().contains("host name"));
        }
    }
}
