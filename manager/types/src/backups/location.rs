//! The location of a backup repository (a directory or an S3 bucket), and the credentials to access it.

use crate::Secret;
use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// The size limit for the CA certificates of an S3 server. They are kept in the replicated record, which must stay small.
const CA_BYTES_MAX: usize = 64 << 10;
/// The size limit for an S3 session token, which goes into a request header. Amazon's tokens have about 1 kB.
const TOKEN_BYTES_MAX: usize = 16 << 10;
/// The size limit for a repository's URL. S3 allows 1,024 bytes for an object's name, and the paths within a repository need some.
const URL_BYTES_MAX: usize = 512;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Location {
    /// An absolute path, or `s3://bucket/prefix`.
    pub url: String,
    /// The URL of an S3 server other than Amazon's.
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub credentials: Option<Credentials>,
    /// The credentials cannot delete objects. Retention must run elsewhere, with other credentials.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub append_only: bool,
    /// The path of a file on every host that holds the current S3 access key, or a command that prints the key. It replaces `credentials`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_credentials_file: Option<String>,
    /// S3 requests name the bucket in the host name, and not in the URL's path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub virtual_hosted: bool,
    /// The only certificates that are trusted for the S3 server: those of CAs, or the server's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_pem: Option<String>,
    /// S3 objects are stored under the URL's prefix exactly as written. Version 0.2.0 percent-encoded characters such as `~` and `ä` in
    /// the prefix. This flag is set only for a prefix that has such characters.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub literal_prefix: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Credentials {
    pub access_key_id: String,
    pub secret_access_key: Secret,
    /// Only a temporary access key has a session token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_token: Option<Secret>,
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
    Bucket { bucket: &'a str, prefix: &'a str, key: AccessKey<'a> },
}

/// True if the text has 1 to `URL_BYTES_MAX` bytes, and only ASCII letters, digits and the characters in `others`.
fn is_made_of(text: &str, others: &str) -> bool {
    (1..=URL_BYTES_MAX).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

impl Credentials {
    /// Refuses an S3 access key that cannot be put into a request header.
    pub fn check(&self) -> Result<(), &'static str> {
        if !is_made_of(&self.access_key_id, ".-_:@+=/$") {
            return Err("the access key id is not valid; expected letters and digits without spaces");
        }
        let is_token = |token: &str| {
            (1..=TOKEN_BYTES_MAX).contains(&token.len()) && token.bytes().all(|byte| byte.is_ascii_graphic())
        };
        match self.session_token.as_ref().is_none_or(|token| is_token(token.expose())) {
            true => Ok(()),
            false => Err("the session token is not valid; expected up to 16 KiB of ASCII without spaces"),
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

    /// Validates the location. An error never repeats the URL, because people put passwords into URLs.
    pub fn place(&self) -> Result<Place<'_>, &'static str> {
        const EXPECTED: &str =
            "the URL names no repository; expected an absolute path such as /mnt/backups, or s3://bucket/prefix";
        if self.url.len() > URL_BYTES_MAX || self.url.contains(char::is_control) {
            return Err(EXPECTED);
        }
        let Some(rest) = self.url.strip_prefix("s3://") else {
            let path = self.url.strip_prefix("file://").unwrap_or(&self.url);
            return match (path.starts_with('/'), &self.endpoint, &self.region, &self.credentials) {
                (true, None, None, None) if !self.has_safeguards() => Ok(Place::Folder(path)),
                (true, ..) => Err(
                    "a directory has no endpoint, region, credentials or certificates; leave out the options for S3",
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
        self.check_ca()?;
        Ok(Place::Bucket { bucket, prefix: prefix.trim_matches('/'), key: self.access_key()? })
    }

    fn access_key(&self) -> Result<AccessKey<'_>, &'static str> {
        let is_path =
            |path: &str| path.starts_with('/') && path.len() <= URL_BYTES_MAX && !path.contains(char::is_control);
        match (&self.credentials, &self.host_credentials_file) {
            (Some(credentials), None) => credentials.check().map(|()| AccessKey::Recorded(credentials)),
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

impl FromStr for Credentials {
    type Err = String;

    /// Parses S3 credentials from lines of `name = value`, as in TOML, in the credentials file of AWS or in an environment file.
    fn from_str(text: &str) -> Result<Self, String> {
        let value = |wanted: &str| {
            let pairs = text.trim_start_matches('\u{feff}').lines().filter_map(|line| line.split_once('='));
            let mut found = pairs.filter(|(name, _)| {
                name.trim().to_lowercase().trim_start_matches("export ").trim_start_matches("aws_") == wanted
            });
            let value = found.next().and_then(|(_, value)| value.split_whitespace().next());
            match found.next() {
                None => Ok(value.map(|value| value.trim_matches(['"', '\'']).to_string())),
                Some(_) => Err(format!("it has {wanted} twice; expected the key of one profile only")),
            }
        };
        let required = |wanted: &str| {
            value(wanted)?.ok_or_else(|| format!("it has no {wanted}; expected a line {wanted} = \"...\""))
        };
        Ok(Self {
            access_key_id: required("access_key_id")?,
            secret_access_key: Secret::new(required("secret_access_key")?),
            session_token: value("session_token")?.filter(|token| !token.is_empty()).map(Secret::new),
        })
    }
}
