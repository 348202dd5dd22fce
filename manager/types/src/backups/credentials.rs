//! The access key of a bucket, and the forms of file that it is read from.

use crate::Secret;
use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// The size limit for a name, such as that of a key or a bucket.
const NAME_BYTES_MAX: usize = 512;
/// The size limit for a secret or a token. Amazon's tokens have about 1 kB, and Google's keys 2 kB.
const SECRET_BYTES_MAX: usize = 16 << 10;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Credentials {
    /// For Azure, the storage account. For Google, the address of the service account.
    pub access_key_id: String,
    /// For Azure, the account's key or a SAS token. For Google, the JSON key of the service account.
    pub secret_access_key: Secret,
    /// Only a temporary access key of S3 has a session token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_token: Option<Secret>,
}

/// True if the text has 1 to `NAME_BYTES_MAX` bytes, and only ASCII letters, digits and the characters in `others`.
pub(super) fn is_made_of(text: &str, others: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

impl Credentials {
    /// Refuses an access key that cannot be put into a request header.
    pub fn check(&self) -> Result<(), &'static str> {
        if !is_made_of(&self.access_key_id, ".-_:@+=/$") {
            return Err("the access key id is not valid; expected letters and digits without spaces");
        }
        if self.secret_access_key.expose().len() > SECRET_BYTES_MAX {
            return Err("the secret key is too long; expected up to 16 KiB");
        }
        match self.session_token.as_ref().is_none_or(|token| Self::is_token(token.expose())) {
            true => Ok(()),
            false => Err("the session token is not valid; expected up to 16 KiB of ASCII without spaces"),
        }
    }

    /// Whether a request header can carry this token.
    pub fn is_token(token: &str) -> bool {
        (1..=SECRET_BYTES_MAX).contains(&token.len()) && token.bytes().all(|byte| byte.is_ascii_graphic())
    }

    pub(super) fn is_service_account(&self) -> bool {
        let secret = self.secret_access_key.expose();
        secret.trim_start().starts_with('{') && secret.contains("\"private_key\"")
    }

    fn of_google(text: &str) -> Result<Self, String> {
        let json: serde_json::Value = serde_json::from_slice(text.as_bytes())
            .map_err(|_| "it is not valid JSON; expected the key file of a Google service account")?;
        match (json["type"].as_str(), json["client_email"].as_str()) {
            (Some("service_account"), Some(address)) => Ok(Self {
                access_key_id: address.to_string(),
                secret_access_key: Secret::new(text),
                session_token: None,
            }),
            _ => Err("it is JSON, but not the key file of a Google service account; for other logins, let a command \
                print a token, and name it with --host-credentials-file"
                .into()),
        }
    }

    /// `None` if the text has no key of Azure. A connection string has its settings on one line, between semicolons.
    fn of_azure(text: &str) -> Result<Option<Self>, String> {
        let lines = || text.lines().filter(|line| !line.trim_start().starts_with('#')).flat_map(|line| line.split(';'));
        let key = ["account_key", "accountkey", "azure_storage_key"];
        let token = ["sas_token", "sharedaccesssignature", "azure_storage_sas_token"];
        let secret = match (value_of(&mut lines(), &key)?, value_of(&mut lines(), &token)?) {
            (None, None) => return Ok(None),
            (Some(secret), None) | (None, Some(secret)) => secret,
            (Some(_), Some(_)) => return Err("it has both account_key and sas_token; expected one of them".into()),
        };
        let account = value_of(&mut lines(), &["account_name", "accountname", "azure_storage_account"])?
            .ok_or("it has no account_name; expected a line account_name = \"...\"")?;
        Ok(Some(Self { access_key_id: account, secret_access_key: Secret::new(secret), session_token: None }))
    }
}

/// The value of the one line `name = value` that has one of these names.
fn value_of(lines: &mut dyn Iterator<Item = &str>, names: &[&str]) -> Result<Option<String>, String> {
    let mut found = lines.filter_map(|line| line.split_once('=')).filter(|(name, _)| {
        names.contains(&name.trim().to_lowercase().trim_start_matches("export ").trim_start_matches("aws_"))
    });
    let value = found.next().and_then(|(_, value)| value.split_whitespace().next());
    match found.next() {
        None => Ok(value.map(|value| value.trim_matches(['"', '\'']).to_string())),
        Some(_) => Err(format!("it has {} twice; expected the key of one profile only", names[0])),
    }
}

impl FromStr for Credentials {
    type Err = String;

    /// Parses lines of `name = value`, as in TOML, in the credentials file of AWS or in an environment file. It also takes a connection
    /// string of Azure, and the key file of a Google service account.
    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim_start_matches('\u{feff}').trim();
        if text.starts_with('{') {
            return Self::of_google(text);
        }
        let value = |wanted: &str| value_of(&mut text.lines(), &[wanted]);
        let Some(access_key_id) = value("access_key_id")? else {
            return Self::of_azure(text)?.ok_or_else(|| {
                "it has no access_key_id; expected a line access_key_id = \"...\", or for Azure account_name and \
                 account_key or sas_token"
                    .to_string()
            });
        };
        let secret = value("secret_access_key")?
            .ok_or("it has no secret_access_key; expected a line secret_access_key = \"...\"")?;
        Ok(Self {
            access_key_id,
            secret_access_key: Secret::new(secret),
            session_token: value("session_token")?.filter(|token| !token.is_empty()).map(Secret::new),
        })
    }
}
