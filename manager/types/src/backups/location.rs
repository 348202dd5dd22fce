//! The location of a backup repository (a directory or a bucket), and where its access key comes from.

use super::credentials::{Credentials, is_made_of};
use serde::{Deserialize, Serialize};

/// The size limit for the CA certificates of an S3 server. They are kept in the replicated record, which must stay small.
const CA_BYTES_MAX: usize = 64 << 10;
/// The size limit for a repository's URL. S3 allows 1,024 bytes for an object's name, and the paths within a repository need some.
const URL_BYTES_MAX: usize = 512;
const EXPECTED: &str = "the URL names no repository; expected an absolute path such as /mnt/backups, s3://bucket/prefix, \
    gs://bucket/prefix, or azure://account/container/prefix";

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Location {
    /// An absolute path, `s3://bucket/prefix`, `gs://bucket/prefix` or `azure://account/container/prefix`.
    pub url: String,
    /// The URL of a server other than the public cloud's.
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub credentials: Option<Credentials>,
    /// The credentials cannot delete objects. Retention must run elsewhere, with other credentials.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub append_only: bool,
    /// The path of a file on every host that holds the current access key, or a command that prints the key. It replaces `credentials`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_credentials_file: Option<String>,
    /// S3 requests name the bucket in the host name, and not in the URL's path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub virtual_hosted: bool,
    /// The only certificates that are trusted for the server: those of CAs, or the server's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_pem: Option<String>,
    /// S3 objects are stored under the URL's prefix exactly as written. Version 0.2.0 percent-encoded characters such as `~` and `ä` in
    /// the prefix. This flag is set only for a prefix that has such characters.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub literal_prefix: bool,
}

/// Where the access key of a bucket comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AccessKey<'a> {
    Recorded(&'a Credentials),
    HostFile(&'a str),
}

/// A repository's location after its URL and options were validated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Place<'a> {
    Folder(&'a str),
    Bucket { service: Service<'a>, bucket: &'a str, prefix: &'a str, key: AccessKey<'a> },
}

/// The protocol of a bucket. Azure calls a bucket a container.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Service<'a> {
    S3,
    Azure { account: &'a str },
    Google,
}

impl Service<'_> {
    /// Refuses a key of another service or account, so that it is never sent there.
    pub fn check_key(self, key: &Credentials) -> Result<(), &'static str> {
        key.check()?;
        match self {
            Self::S3 if key.is_service_account() => Err("this is a key for Google Cloud Storage; use a gs:// URL"),
            Self::Azure { account } if key.access_key_id != account || key.session_token.is_some() => Err(
                "the key is not for the account in the URL; expected azure://account/container/prefix, and a file with the same account_name, and with account_key or sas_token",
            ),
            Self::Google if !key.is_service_account() || key.session_token.is_some() => {
                Err("gs:// needs the JSON key of a service account; HMAC keys are not supported")
            }
            _ => Ok(()),
        }
    }
}

impl Location {
    /// True if version 0.2.0 would ignore an option of this location.
    pub fn has_safeguards(&self) -> bool {
        self.host_credentials_file.is_some()
            || self.virtual_hosted
            || self.ca_pem.is_some()
            || self.literal_prefix
            || self.credentials.as_ref().is_some_and(|key| key.session_token.is_some())
    }

    /// True for a store that only builds with the record's format `OPERATOR` can reach.
    pub fn is_azure_or_google(&self) -> bool {
        self.url.starts_with("azure://") || self.url.starts_with("gs://")
    }

    /// Validates the location. An error never repeats the URL, because people put passwords into URLs.
    pub fn place(&self) -> Result<Place<'_>, &'static str> {
        if self.url.len() > URL_BYTES_MAX || self.url.contains(char::is_control) {
            return Err(EXPECTED);
        }
        let Some((service, rest)) = self.service()? else {
            let path = self.url.strip_prefix("file://").unwrap_or(&self.url);
            return match (path.starts_with('/'), &self.endpoint, &self.region, &self.credentials) {
                (true, None, None, None) if !self.has_safeguards() => Ok(Place::Folder(path)),
                (true, ..) => Err(
                    "a directory has no endpoint, region, credentials or certificates; leave out the options for buckets",
                ),
                (false, ..) => Err(EXPECTED),
            };
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if !is_made_of(bucket, ".-_") {
            return Err(EXPECTED);
        }
        let is_server = |url: &str| {
            url.strip_prefix("https://").or(url.strip_prefix("http://")).is_some_and(|host| is_made_of(host, ".-_:/[]"))
        };
        if !self.endpoint.as_deref().is_none_or(is_server) {
            return Err(
                "the endpoint is not a server's URL; expected one such as https://s3.example.com:9000, without a password",
            );
        }
        if !self.region.as_deref().is_none_or(|region| is_made_of(region, "-_")) {
            return Err("the region is not valid; expected a name such as eu-central-1");
        }
        if service != Service::S3 && (self.region.is_some() || self.virtual_hosted) {
            return Err("only S3 takes --region and --virtual-hosted; leave them out");
        }
        // This also refuses a URL with a SAS token, which would be shown wherever the URL is.
        if service != Service::S3 && !prefix.is_empty() && !is_made_of(prefix, ".-_/") {
            return Err("the URL's prefix is not valid; expected only ASCII letters, digits, and the characters .-_/");
        }
        self.check_ca()?;
        Ok(Place::Bucket { service, bucket, prefix: prefix.trim_matches('/'), key: self.access_key(service)? })
    }

    /// The service, and the URL from the bucket on. `None` if the URL names no bucket.
    fn service(&self) -> Result<Option<(Service<'_>, &str)>, &'static str> {
        Ok(match self.url.split_once("://") {
            Some(("s3", rest)) => Some((Service::S3, rest)),
            Some(("gs", rest)) => Some((Service::Google, rest)),
            Some(("azure", rest)) => {
                let parts = rest.split_once('/').filter(|(account, _)| is_made_of(account, ""));
                let (account, rest) = parts.ok_or(EXPECTED)?;
                Some((Service::Azure { account }, rest))
            }
            _ => None,
        })
    }

    fn access_key(&self, service: Service<'_>) -> Result<AccessKey<'_>, &'static str> {
        let is_path =
            |path: &str| path.starts_with('/') && path.len() <= URL_BYTES_MAX && !path.contains(char::is_control);
        match (&self.credentials, &self.host_credentials_file) {
            (Some(credentials), None) => service.check_key(credentials).map(|()| AccessKey::Recorded(credentials)),
            (None, Some(path)) if is_path(path) => Ok(AccessKey::HostFile(path)),
            (None, Some(_)) => Err("the hosts' credentials file is not valid; expected an absolute path"),
            (None, None) => {
                Err("a bucket needs an access key; give it with --credentials-file or --host-credentials-file")
            }
            (Some(_), Some(_)) => Err("there are two access keys; give either a key or a file on the hosts"),
        }
    }

    fn check_ca(&self) -> Result<(), &'static str> {
        match &self.ca_pem {
            Some(pem) if pem.contains("PRIVATE KEY") => {
                Err("the CA file holds a private key; give a file with certificates only")
            }
            Some(pem) if pem.len() > CA_BYTES_MAX || !pem.contains("-----BEGIN CERTIFICATE-----") => {
                Err("the CA file is not valid; expected up to 64 KiB of certificates in PEM format")
            }
            Some(_) if self.endpoint.as_ref().is_some_and(|url| url.starts_with("http://")) => {
                Err("an http:// endpoint has no certificate; use https://, or leave out the CA file")
            }
            _ => Ok(()),
        }
    }
}
