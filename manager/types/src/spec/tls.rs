//! The spec's table `[tls]`: the names under which clients reach a cluster, besides the names of the hosts.

use super::error::SpecError;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Every name goes into every server certificate of the cluster.
pub const SERVER_NAMES_MAX: usize = 16;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsSpec {
    /// DNS names or addresses, such as that of a load balancer. Connection strings use the first one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
}

impl TlsSpec {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn check(&self) -> Result<(), SpecError> {
        let bad = |why: String| Err(SpecError::OutOfBounds { key: "tls.names", why });
        if self.names.len() > SERVER_NAMES_MAX {
            return bad(format!("{} names are too many; expected at most {SERVER_NAMES_MAX}", self.names.len()));
        }
        for (place, name) in self.names.iter().enumerate() {
            let twice = self.names[..place].contains(name).then_some("is listed twice; remove one");
            if let Some(why) = find_fault(name).or(twice) {
                return bad(format!("{:?} {why}", name.chars().take(80).collect::<String>()));
            }
        }
        Ok(())
    }
}

pub(super) fn find_fault(name: &str) -> Option<&'static str> {
    if let Ok(address) = name.parse::<IpAddr>() {
        return address.is_unspecified().then_some("stands for every address; expected the one that clients use");
    }
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    // A mistyped address, such as 10.0.1.256, is no DNS name either.
    let ends_in_number = name.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    match () {
        () if name.contains('*') => Some("is a wildcard; expected each name that clients use, such as db.example.com"),
        () if name.contains([':', '/', '[']) => {
            Some("has a port, a scheme or brackets; expected only the name or address")
        }
        () if !name.is_ascii() => Some("has letters outside ASCII; expected the form that DNS uses, with xn--"),
        () if name.bytes().any(|byte| byte.is_ascii_uppercase()) => {
            Some("has upper-case letters; write it in lower case")
        }
        () if name.ends_with('.') => Some("ends with a dot, which certificates do not have; leave the dot out"),
        () if name.len() > 253 || ends_in_number || !name.split('.').all(is_label) => {
            Some("is neither a DNS name nor an IP address; expected a name such as db.example.com")
        }
        () => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(names: &[&str]) -> Result<(), String> {
        TlsSpec { names: names.iter().map(ToString::to_string).collect() }.check().map_err(|error| error.to_string())
    }

    #[test]
    fn names_and_addresses_are_accepted() {
        check(&["db.example.com", "db", "xn--bcher-kva.example", "1db.example", "10.0.0.9", "fd00::9"]).unwrap();
    }

    #[test]
    fn each_mistake_is_named() {
        let long = "a".repeat(64);
        for (name, said) in [
            ("*.example.com", "wildcard"),
            ("db.example.com:6400", "port"),
            ("[fd00::9]", "brackets"),
            ("bücher.example", "xn--"),
            ("DB.example.com", "lower case"),
            ("db.example.com.", "dot"),
            ("0.0.0.0", "every address"),
            ("10.0.1.256", "neither"),
            ("", "neither"),
            ("a..b", "neither"),
            ("-db.example", "neither"),
            ("a,b", "neither"),
            (long.as_str(), "neither"),
        ] {
            let error = check(&[name]).unwrap_err();
            assert!(error.starts_with("tls.names: ") && error.contains(said), "{name}: {error}");
        }
        assert!(check(&["db", "db"]).unwrap_err().contains("twice"));
        assert!(check(&["db"; SERVER_NAMES_MAX + 1]).unwrap_err().contains("too many"));
    }
}
