//! A range of addresses in CIDR notation, matched as `pg_hba.conf` matches it.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// A network such as `10.1.0.0/16`. An address without a prefix length is a network of one host.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network {
    first: IpAddr,
    prefix: u8,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{text:?} is not a network: {why}")]
pub struct BadNetwork {
    text: String,
    why: String,
}

const fn v4(a: u8, b: u8, prefix: u8) -> Network {
    Network { first: IpAddr::V4(Ipv4Addr::new(a, b, 0, 0)), prefix }
}

const fn v6(bits: u128, prefix: u8) -> Network {
    Network { first: IpAddr::V6(Ipv6Addr::from_bits(bits)), prefix }
}

/// The ranges that the internet does not route: private, shared (used by VPNs), loopback and link-local addresses.
const PRIVATE: [Network; 9] = [
    v4(10, 0, 8),
    v4(172, 16, 12),
    v4(192, 168, 16),
    v4(100, 64, 10),
    v4(127, 0, 8),
    v4(169, 254, 16),
    v6(0xfc00 << 112, 7),
    v6(0xfe80 << 112, 10),
    v6(1, 128),
];

/// Clears all bits after the first `prefix`.
fn masked(address: IpAddr, prefix: u8) -> IpAddr {
    let prefix = u32::from(prefix);
    match address {
        IpAddr::V4(it) => Ipv4Addr::from_bits(it.to_bits() & !u32::MAX.checked_shr(prefix).unwrap_or(0)).into(),
        IpAddr::V6(it) => Ipv6Addr::from_bits(it.to_bits() & !u128::MAX.checked_shr(prefix).unwrap_or(0)).into(),
    }
}

impl Network {
    pub fn is_ipv4(&self) -> bool {
        self.first.is_ipv4()
    }

    /// An IPv4 client of an IPv6 socket (`::ffff:10.1.2.3`) counts as IPv4. So `::/0` contains no IPv4 client.
    pub fn contains(&self, address: IpAddr) -> bool {
        masked(address.to_canonical(), self.prefix) == self.first
    }

    /// Whether every address of `other` is in this network.
    pub fn covers(&self, other: &Network) -> bool {
        self.prefix <= other.prefix && self.contains(other.first)
    }

    /// For `0.0.0.0` and `::` as single hosts, which no client has, returns the network of all addresses.
    pub(super) fn meant_as_all(&self) -> Option<Network> {
        let bits = if self.first.is_ipv4() { 32 } else { 128 };
        (self.first.is_unspecified() && self.prefix == bits).then_some(Self { prefix: 0, ..*self })
    }

    pub fn is_private(&self) -> bool {
        PRIVATE.iter().any(|private| private.covers(self))
    }
}

impl FromStr for Network {
    type Err = BadNetwork;

    fn from_str(text: &str) -> Result<Self, BadNetwork> {
        let bad = |why: String| BadNetwork { text: text.chars().take(80).collect(), why };
        let (address, prefix) = text.split_once('/').map_or((text, None), |(address, prefix)| (address, Some(prefix)));
        let Ok(first) = address.parse::<IpAddr>() else {
            return Err(bad("expected an address or a range such as 10.1.0.0/16; host names are not looked up".into()));
        };
        if first.to_canonical() != first {
            return Err(bad(format!("it is an IPv4 address in IPv6 form; write it as {}", first.to_canonical())));
        }
        let bits = if first.is_ipv4() { 32 } else { 128 };
        let Some(prefix) = prefix.map_or(Some(bits), |text| text.parse().ok()).filter(|prefix| *prefix <= bits) else {
            return Err(bad(format!("expected a prefix length of 0 to {bits} after the slash")));
        };
        let start = masked(first, prefix);
        if start != first {
            let why =
                format!("it has bits after the prefix; write {start}/{prefix} for the range, or {first} for one host");
            return Err(bad(why));
        }
        Ok(Self { first, prefix })
    }
}

impl From<IpAddr> for Network {
    fn from(address: IpAddr) -> Self {
        let first = address.to_canonical();
        Self { first, prefix: if first.is_ipv4() { 32 } else { 128 } }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.first, self.prefix)
    }
}

impl TryFrom<String> for Network {
    type Error = BadNetwork;

    fn try_from(text: String) -> Result<Self, BadNetwork> {
        text.parse()
    }
}

impl From<Network> for String {
    fn from(network: Network) -> Self {
        network.to_string()
    }
}
