//! An IP address that belongs to the gateways together. Every gateway reaches the leader, so a failover moves no address.

use serde::{Deserialize, Serialize};
use std::net::IpAddr;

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
