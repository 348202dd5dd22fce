//! Where a repository is, and what opens it.

use crate::Secret;
use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// S3 allows 1,024 bytes for a name, and the names within a repository take some of them.
const URL_BYTES_MAX: usize = 512;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Location {
    /// An absolute path, or `s3://bucket/prefix`.
    pub url: String,
    /// Of a store other than Amazon's.
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub credentials: Option<Credentials>,
    /// The credentials cannot delete. Retention runs elsewhere, with others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub append_only: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Credentials {
    pub access_key_id: String,
    pub secret_access_key: Secret,
}

/// A location that was checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Place<'a> {
    Folder(&'a str),
    Bucket { bucket: &'a str, prefix: &'a str, credentials: &'a Credentials },
}

impl Location {
    /// A refusal never repeats the URL: people put passwords into URLs.
    pub fn place(&self) -> Result<Place<'_>, &'static str> {
        const EXPECTED: &str =
            "the URL names no repository; expected an absolute path such as /mnt/backups, or s3://bucket/prefix";
        let of = |text: &str, others: &str| {
            (1..=URL_BYTES_MAX).contains(&text.len())
                && text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
        };
        if self.url.len() > URL_BYTES_MAX || self.url.contains(char::is_control) {
            return Err(EXPECTED);
        }
        let Some(rest) = self.url.strip_prefix("s3://") else {
            let path = self.url.strip_prefix("file://").unwrap_or(&self.url);
            return match (path.starts_with('/'), &self.endpoint, &self.region, &self.credentials) {
                (true, None, None, None) => Ok(Place::Folder(path)),
                (true, ..) => Err("a folder has no endpoint, region or credentials; leave them out"),
                (false, ..) => Err(EXPECTED),
            };
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if !of(bucket, ".-_") {
            return Err(EXPECTED);
        }
        let is_server = |url: &str| {
            url.strip_prefix("https://").or(url.strip_prefix("http://")).is_some_and(|host| of(host, ".-_:/[]"))
        };
        if !self.endpoint.as_deref().is_none_or(is_server) {
            return Err(
                "the endpoint is not a server's URL; expected one such as https://s3.example.com:9000, without a password",
            );
        }
        if !self.region.as_deref().is_none_or(|region| of(region, "-_")) {
            return Err("the region is not valid; expected a name such as eu-central-1");
        }
        let credentials =
            self.credentials.as_ref().ok_or("a bucket needs an access key; give it with --credentials-file")?;
        if !of(&credentials.access_key_id, ".-_:@+=/$") {
            return Err("the access key id is not valid; expected letters and digits without spaces");
        }
        Ok(Place::Bucket { bucket, prefix: prefix.trim_matches('/'), credentials })
    }
}

impl FromStr for Credentials {
    type Err = String;

    /// Lines of `name = value`, as in TOML, in the credentials file of AWS or in a file for the environment.
    fn from_str(text: &str) -> Result<Self, String> {
        let value = |wanted: &str| {
            let pairs = text.trim_start_matches('\u{feff}').lines().filter_map(|line| line.split_once('='));
            let mut found = pairs.filter(|(name, _)| {
                name.trim().to_lowercase().trim_start_matches("export ").trim_start_matches("aws_") == wanted
            });
            match (found.next().and_then(|(_, value)| value.split_whitespace().next()), found.next()) {
                (Some(value), None) => Ok(value.trim_matches(['"', '\'']).to_string()),
                (None, _) => Err(format!("it has no {wanted}; expected a line {wanted} = \"...\"")),
                (_, Some(_)) => Err(format!("it has {wanted} twice; expected the key of one profile only")),
            }
        };
        Ok(Self { access_key_id: value("access_key_id")?, secret_access_key: Secret::new(value("secret_access_key")?) })
    }
}
