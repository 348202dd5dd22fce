//! Describes the rules for clients in events and in comparisons of specs. Events are recorded, so these texts must not change.

use super::rules::{Allow, ClientRules, TlsNeed};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fmt;

fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    format!("[{}]", items.join(", "))
}

/// Tells one PEM text from another in a few words.
fn describe_pem(text: &str) -> String {
    let hash: String = Sha256::digest(text.as_bytes()).iter().take(4).map(|byte| format!("{byte:02x}")).collect();
    format!("{} in PEM (checksum {hash})", text.matches("-----BEGIN CERTIFICATE-----").count())
}

impl fmt::Display for Allow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            self.from.as_ref().map(|networks| format!("from {}", list(networks))),
            self.roles.as_ref().map(|roles| format!("roles {}", list(roles))),
            self.databases.as_ref().map(|databases| format!("databases {}", list(databases))),
            (self.tls == TlsNeed::Optional).then(|| "TLS optional".to_string()),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        if parts.is_empty() { f.write_str("all clients") } else { f.write_str(&parts.join(" ")) }
    }
}

impl ClientRules {
    /// One line for each key of the table that is set.
    pub fn in_words(&self) -> BTreeMap<&'static str, String> {
        let allow = |rules: &Vec<Allow>| match rules.is_empty() {
            true => "no client".to_string(),
            false => rules.iter().map(Allow::to_string).collect::<Vec<_>>().join("; "),
        };
        let methods = self.methods.iter().map(|(role, method)| format!("{role} = {method}"));
        let ldap =
            self.ldap.as_ref().map(|ldap| format!("{} as {}, CAs: {}", ldap.url, ldap.dn, describe_pem(&ldap.ca)));
        let keys = [
            ("allow", self.allow.as_ref().map(allow)),
            ("methods", (!self.methods.is_empty()).then(|| list(methods))),
            ("client_ca", self.client_ca.as_deref().map(|pem| format!("CAs: {}", describe_pem(pem)))),
            ("ldap", ldap),
        ];
        keys.into_iter().filter_map(|(key, text)| Some((key, text?))).collect()
    }
}
