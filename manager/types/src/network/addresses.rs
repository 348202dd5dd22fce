//! An IP address that belongs to the gateways together. Every gateway reaches the leader, so a failover moves no address.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Each address costs every gateway a socket for each port, and every certificate its names.
pub const ADDRESSES_MAX: usize = 16;
pub const NAMES_MAX: usize = 8;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SharedAddress {
    pub address: IpAddr,
    pub kind: AddressKind,
    /// The DNS names under which clients dial the address. The certificates of all gateways have them.
    #[serde(default)]
    pub names: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AddressKind {
    /// Every healthy gateway holds the address, and a routing daemon announces it.
    Anycast,
    /// One gateway of the address's subnet holds it, and announces it by ARP.
    Floating,
}

impl AddressKind {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Anycast => "anycast",
            Self::Floating => "floating",
        }
    }
}

impl SharedAddress {
    /// Checks everything that does not depend on the record. The error is a sentence for the operator.
    pub fn check(&self) -> Result<(), String> {
        let address = self.address;
        let is_special = match address {
            IpAddr::V4(v4) => v4.is_link_local() || matches!(v4.octets()[0], 0 | 240..),
            IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.to_ipv4().is_some(),
        };
        if is_special || address.is_loopback() || address.is_multicast() {
            return Err(format!(
                "{address} cannot be a shared address; expected an ordinary unicast address of your network"
            ));
        }
        if self.kind == AddressKind::Floating && address.is_ipv6() {
            return Err(format!(
                "{address} cannot float, because ARP is only for IPv4; use an IPv4 address, or anycast"
            ));
        }
        if self.names.len() > NAMES_MAX {
            return Err(format!("{} names are too many for one address; give at most {NAMES_MAX}", self.names.len()));
        }
        match self.names.iter().find(|name| !is_dns_name(name)) {
            Some(name) => {
                Err(format!("{name:?} is no DNS name; expected one such as db.example.com, without a wildcard"))
            }
            None => Ok(()),
        }
    }
}

fn is_dns_name(name: &str) -> bool {
    let is_label = |label: &str| {
        let is_plain = label.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
        is_plain && (1..=63).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-')
    };
    let ends_in_number = name.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    name.len() <= 253 && name.split('.').all(is_label) && !ends_in_number
}

/// The shared addresses at one gateway, by their names.
pub type AddressesSeen = BTreeMap<String, AddressSeen>;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AddressSeen {
    pub state: AddressState,
    /// The cause of the state, for the operator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The first port that the gateway cannot bind on this address, with the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_error: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AddressState {
    /// The address is on a device of this host.
    Held,
    /// Like `Held`, but a machine that is no gateway answers for the floating address too.
    Contested,
    /// Another gateway holds the floating address, and this one would take it over.
    Ready,
    /// The gateway checks whether the floating address is free.
    Probing,
    /// A machine that is no gateway answers for the floating address, so the gateway does not take it.
    Occupied,
    /// Another node would serve the clients better.
    Withdrawn,
    /// The host has no device on the floating address's subnet.
    OtherSubnet,
    /// The gateway cannot manage the address on this host.
    Failed,
    /// The gateway has not reported, or has reported a state of a newer version.
    #[default]
    #[serde(other)]
    Unknown,
}

impl AddressState {
    pub const fn is_held(self) -> bool {
        matches!(self, Self::Held | Self::Contested)
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Held => "held",
            Self::Contested => "contested",
            Self::Ready => "ready",
            Self::Probing => "probing",
            Self::Occupied => "occupied",
            Self::Withdrawn => "withdrawn",
            Self::OtherSubnet => "other_subnet",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(address: &str, kind: AddressKind, names: &[&str]) -> Result<(), String> {
        let names = names.iter().map(ToString::to_string).collect();
        SharedAddress { address: address.parse().unwrap(), kind, names }.check()
    }

    #[test]
    fn only_ordinary_unicast_addresses_are_shared() {
        assert_eq!(check("192.0.2.10", AddressKind::Floating, &["db.example.com", "db"]), Ok(()));
        assert_eq!(check("2001:db8::10", AddressKind::Anycast, &[]), Ok(()));
        assert!(check("2001:db8::10", AddressKind::Floating, &[]).unwrap_err().contains("ARP"));
        let special = ["0.0.0.0", "127.0.0.2", "169.254.0.7", "224.0.0.1", "255.255.255.255", "::", "::1", "fe80::1"];
        for address in special.into_iter().chain(["ff02::1", "::ffff:192.0.2.10"]) {
            assert!(check(address, AddressKind::Anycast, &[]).unwrap_err().contains("unicast"), "{address}");
        }
    }

    #[test]
    fn names_are_few_and_fit_a_certificate() {
        for name in ["", "a..b", "*.example.com", "-a.example.com", "192.0.2.1", "a b", "bü.example", &"a".repeat(64)]
        {
            assert!(check("192.0.2.10", AddressKind::Anycast, &[name]).unwrap_err().contains("DNS name"), "{name}");
        }
        assert!(check("192.0.2.10", AddressKind::Anycast, &["db"; NAMES_MAX + 1]).unwrap_err().contains("too many"));
    }

    #[test]
    fn a_state_of_a_newer_gateway_reads_as_unknown() {
        assert_eq!(serde_json::from_str::<AddressSeen>(r#"{"state":"new"}"#).unwrap(), AddressSeen::default());
    }
}
