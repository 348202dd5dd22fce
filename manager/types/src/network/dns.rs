//! The deployment's domain, and the state of a node's DNS server.

use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// How long resolvers keep an answer, also a negative one. A client may dial a lost gateway for this long.
pub const TTL_SECS: u32 = 5;
/// A DNS name has at most 253 characters. `_postgresql._tcp.REGION.ro.CLUSTER.` takes up to 102 of them.
const DOMAIN_CHARS_MAX: usize = 150;

/// The DNS server of a node that has `[dns]` in its `node.toml`, as its gateway reports it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DnsSeen {
    /// The address for resolvers to ask.
    pub address: SocketAddr,
    /// Why the gateway cannot listen there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bind_error: Option<String>,
    /// A few of the nodes' hosts for which the gateway has found no address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unresolved: Vec<String>,
}

impl DnsSeen {
    /// The fault and its repair, if there is a fault.
    pub fn problem(&self) -> Option<String> {
        if let Some(why) = &self.bind_error {
            return Some(format!(
                "the gateway cannot answer DNS queries on {}: {why}. Free the port for UDP and TCP, or change `listen` in [dns] of \
                 node.toml. The gateway retries automatically",
                self.address
            ));
        }
        (!self.unresolved.is_empty()).then(|| {
            format!(
                "the DNS server on {} finds no address for {}, and leaves those hosts out of its answers. Make the names resolve \
                 on this host, to other addresses than loopback",
                self.address,
                self.unresolved.join(", ")
            )
        })
    }
}

/// Returns the domain in lower case and without a final dot, or one sentence about its fault.
pub fn parse_domain(text: &str) -> Result<String, String> {
    let domain = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let ends_in_number = domain.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    let fault = if domain.len() > DOMAIN_CHARS_MAX {
        format!("is too long; expected at most {DOMAIN_CHARS_MAX} characters, so that the clusters' names fit below it")
    } else if ends_in_number || !domain.split('.').all(is_label) {
        "is no DNS name; expected letters, digits and hyphens between dots, such as pg.internal".to_string()
    } else if matches!(domain.rsplit('.').next(), Some("localhost" | "invalid" | "onion")) {
        "ends in a name that resolvers never look up; expected another domain, such as pg.internal".to_string()
    } else {
        return Ok(domain);
    };
    Err(format!("the domain {:?} {fault}", text.chars().take(80).collect::<String>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_loses_its_case_and_its_final_dot() {
        assert_eq!(parse_domain("PG.Example.com.").unwrap(), "pg.example.com");
        assert_eq!(parse_domain("internal").unwrap(), "internal");
    }

    #[test]
    fn each_mistake_in_a_domain_is_named() {
        for text in ["", ".", ".pg", "pg..internal", "*.pg", "pg_1.net", "-pg.net", "10.0.0.1", "bücher.de", "pg:53"] {
            assert!(parse_domain(text).unwrap_err().contains("no DNS name"), "{text}");
        }
        assert!(parse_domain(&"abc.".repeat(40)).unwrap_err().contains("too long"));
        assert!(parse_domain("pg.localhost").unwrap_err().contains("never look up"));
    }
}
