//! The values of the keys `runtime`, `image` and `egress`: where a member's programs come from, and what its Postgres may reach.

use super::clients::Network;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Each destination is a firewall rule on every member's host.
pub const EGRESS_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Runtime {
    /// Postgres runs from the host's packages, as the node's `run_as`.
    #[default]
    Process,
    /// Postgres runs as the cluster's own user, in a root directory of its own.
    Container,
    /// Postgres runs from an image in a microVM, whose monitor runs in such a container.
    Vm,
}

impl Runtime {
    /// The runtime of a spec that names none.
    pub fn implied_by(image: Option<&String>) -> Self {
        image.map_or(Self::Process, |_| Self::Container)
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Process => "process",
            Self::Container => "container",
            Self::Vm => "vm",
        }
    }
}

impl fmt::Display for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The runtime and the image of a member. A change takes effect when the member restarts.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Environment {
    pub runtime: Runtime,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
}

impl fmt::Display for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.image {
            Some(image) => write!(f, "runtime {} with image {image}", self.runtime),
            None => write!(f, "runtime {}", self.runtime),
        }
    }
}

/// A host or network that Postgres may connect to: `db.example.com:5432`, `10.0.0.0/24`, `[2001:db8::1]:443`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Destination {
    pub host: DestinationHost,
    /// `None` allows every port.
    pub port: Option<u16>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DestinationHost {
    Network(Network),
    /// Each member's host resolves the name.
    Name(String),
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "{0:?} is no destination; expected a host, an address or a network, with an optional port: db.example.com:5432, 10.0.0.0/24, [2001:db8::1]:443"
)]
pub struct BadDestination(String);

impl DestinationHost {
    /// `None` if the text is neither an address, a network nor a host name.
    pub fn parse(text: &str) -> Option<Self> {
        if let Ok(network) = text.parse() {
            return Some(Self::Network(network));
        }
        let name = text.strip_suffix('.').unwrap_or(text);
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && !label.starts_with('-')
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
        };
        // A mistyped address such as 10.0.0 must not pass as a name: the resolver would read it as 10.0.0.0.
        let ends_in_number = name.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
        (name.len() <= 253 && name.split('.').all(is_label) && !ends_in_number)
            .then(|| Self::Name(name.to_ascii_lowercase()))
    }
}

impl FromStr for Destination {
    type Err = BadDestination;

    fn from_str(text: &str) -> Result<Self, BadDestination> {
        let bad = || BadDestination(text.chars().take(80).collect());
        let text = text.trim();
        let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((host, "")) => (host, None),
            Some((host, rest)) => (host, Some(rest.strip_prefix(':').ok_or_else(bad)?)),
            // More than one colon is an IPv6 address without a port.
            None => match text.split_once(':').filter(|(_, port)| !port.contains(':')) {
                Some((host, port)) => (host, Some(port)),
                None => (text, None),
            },
        };
        let port = port.map(|port| port.parse().ok().filter(|port| *port != 0).ok_or_else(bad)).transpose()?;
        Ok(Self { host: DestinationHost::parse(host).ok_or_else(bad)?, port })
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = match &self.host {
            DestinationHost::Network(network) => {
                let text = network.to_string();
                let single = if text.contains(':') { "/128" } else { "/32" };
                text.strip_suffix(single).unwrap_or(&text).to_string()
            }
            DestinationHost::Name(name) => name.clone(),
        };
        match self.port {
            Some(port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Some(port) => write!(f, "{host}:{port}"),
            None => f.write_str(&host),
        }
    }
}

impl TryFrom<String> for Destination {
    type Error = BadDestination;

    fn try_from(text: String) -> Result<Self, BadDestination> {
        text.parse()
    }
}

impl From<Destination> for String {
    fn from(destination: Destination) -> Self {
        destination.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn destinations_are_read_and_written_in_one_form() {
        for (given, written) in [
            ("DB.Example.com.:5432", "db.example.com:5432"),
            (" 10.0.0.0/24 ", "10.0.0.0/24"),
            ("10.0.0.7:443", "10.0.0.7:443"),
            ("2001:db8::1", "2001:db8::1"),
            ("[2001:db8::/32]:443", "[2001:db8::/32]:443"),
        ] {
            assert_eq!(given.parse::<Destination>().unwrap().to_string(), written);
        }
        for bad in ["", "10.0.0", "db:0", "db:65536", "db:", "*.example.com", "https://db", "a b", "[::1]5", "x;accept"]
        {
            assert!(bad.parse::<Destination>().is_err(), "{bad:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(35), ..ProptestConfig::default() })]
        #[test]
        fn an_accepted_destination_reads_back_as_itself(text in "[\\[\\]0-9a-f:./ _-]{0,16}") {
            if let Ok(destination) = text.parse::<Destination>() {
                prop_assert_eq!(destination.to_string().parse(), Ok(destination));
            }
        }
    }
}
