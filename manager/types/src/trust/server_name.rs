//! Matches the name that a client asks for against the names in a certificate, as TLS clients do.

use std::net::IpAddr;

/// Whether a certificate with these subject alternative names is valid for `name`. A wildcard stands for exactly one label.
pub fn is_covered(certified: &[String], name: &str) -> bool {
    if let Ok(address) = name.parse::<IpAddr>() {
        return certified.iter().any(|one| one.parse() == Ok(address));
    }
    let parent = name.split_once('.').map(|(_, parent)| parent);
    certified.iter().any(|one| match one.strip_prefix("*.") {
        Some(domain) => parent.is_some_and(|parent| parent.eq_ignore_ascii_case(domain)),
        None => one.eq_ignore_ascii_case(name),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stands_for_one_label_and_never_for_an_address() {
        let certified = ["*.Example.com", "db.corp", "fd00::9", "*.0.0.9"].map(String::from);
        for name in ["db.example.com", "DB.corp", "fd00:0::9"] {
            assert!(is_covered(&certified, name), "{name}");
        }
        for name in ["example.com", "a.db.example.com", "a.db.corp", "10.0.0.9", ""] {
            assert!(!is_covered(&certified, name), "{name}");
        }
    }
}
