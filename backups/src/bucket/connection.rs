//! What the clients of all services share: time limits, retries, the endpoint, and the HTTP client.

use super::trust;
use crate::error::{Error, Result};
use object_store::client::{HttpClient, HttpConnector};
use object_store::path::Path;
use object_store::{ClientOptions, RetryConfig};
use pgstead_types::backups::Location;
use reqwest::Url;
use std::net::Ipv4Addr;
use std::time::Duration;

/// The largest pack gets through at 400 kB/s.
pub const REQUEST_TIME_MAX: Duration = Duration::from_secs(120);
/// The default of `object_store`.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
/// Errors of a store are tried again for so long. Callers try again too, and tell people meanwhile.
const RETRY_TIME_MAX: Duration = Duration::from_secs(15);

pub fn retries() -> RetryConfig {
    RetryConfig { max_retries: 5, retry_timeout: RETRY_TIME_MAX, ..RetryConfig::default() }
}

pub fn parse_prefix(prefix: &str) -> Result<Path> {
    Path::parse(prefix)
        .map_err(|_| Error::Refused("the URL's prefix has an empty part, . or ..; leave that out".into()))
}

/// `object_store` expects the bucket to be part of a virtual-hosted endpoint. It panics at an endpoint that is no URL.
pub fn calc_endpoint(endpoint: &str, bucket_in_host: Option<&str>) -> Result<(String, Url)> {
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

pub fn cannot_build(error: impl std::fmt::Display) -> Error {
    Error::Refused(format!("cannot set up the connection to the store: {error}"))
}

/// An HTTP client for the settings that `ClientOptions` lacks.
#[derive(Clone, Debug)]
pub struct Connector(reqwest::Client);

impl Connector {
    pub fn new(location: &Location, loopback_name: Option<&str>) -> Result<Self> {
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

    pub fn client(&self) -> HttpClient {
        HttpClient::new(self.0.clone())
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(self.client())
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
