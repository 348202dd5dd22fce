//! Adds and removes shared addresses.

use crate::codes::EventKind;
use crate::network::addresses::{ADDRESSES_MAX, SharedAddress};
use crate::record::Record;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::time::WallTime;

impl Record {
    /// With a copied `node.toml`, connection strings would name one server several times, and clients could not outlast its loss.
    pub(crate) fn check_client_address(&self, node: &crate::record::NodeRecord) -> Result<(), Refusal> {
        let Some(address) = node.client_address else { return Ok(()) };
        let mut others = self.nodes.values().filter(|other| other.id != node.id);
        let is_taken = others.any(|other| other.client_address == Some(address) || other.host.parse() == Ok(address))
            || self.network.addresses.values().any(|shared| shared.address == address);
        match is_taken {
            true => Err(conflict(format!(
                "client_address {address} belongs to another node, or is shared; correct node.toml"
            ))),
            false => Ok(()),
        }
    }

    pub(super) fn put_address(&mut self, at: WallTime, name: &str, address: &SharedAddress) -> Result<(), Refusal> {
        let mut others = self.network.addresses.iter().filter(|(other, _)| *other != name);
        if let Some((other, _)) = others.find(|(_, held)| held.address == address.address) {
            return Err(conflict(format!("{} is the shared address {other}; choose another", address.address)));
        }
        if let Some(node) = self.nodes.values().find(|node| node.client_address == Some(address.address)) {
            return Err(conflict(format!(
                "{} is the client_address of node {}; choose another",
                address.address, node.name
            )));
        }
        let hosts = self.nodes.values().map(|node| (&node.name, &node.host));
        let mut hosts = hosts.chain(self.network.edges.values().map(|edge| (&edge.name, &edge.host)));
        let is_taken = |host: &str| {
            host.parse() == Ok(address.address) || address.names.iter().any(|name| name.eq_ignore_ascii_case(host))
        };
        if let Some((node, host)) = hosts.find(|(_, host)| is_taken(host)) {
            return Err(conflict(format!(
                "{host} is the host of node {node}; expected an address and names that no host has"
            )));
        }
        match self.network.addresses.get(name) {
            Some(held) if held == address => return Ok(()),
            // A typing mistake must not take a serving address from its clients.
            Some(held) if (held.address, held.kind) != (address.address, address.kind) => {
                let (kind, held) = (held.kind.as_str(), held.address);
                return Err(conflict(format!(
                    "{name} is the {kind} address {held}; choose another name, or run `pgstead address remove {name}` first"
                )));
            }
            None if self.network.addresses.len() >= ADDRESSES_MAX => {
                return Err(conflict(format!(
                    "a deployment has at most {ADDRESSES_MAX} shared addresses; remove one first"
                )));
            }
            _ => {}
        }
        self.network.addresses.insert(name.to_string(), address.clone());
        // Gateways repeat the serial once their certificates name the address.
        self.trust.serial += 1;
        self.note(at, EventKind::AddressAdded, format!("the shared address {name} is {}", address.address), None, None);
        Ok(())
    }

    pub(super) fn remove_address(&mut self, at: WallTime, name: &str) -> Result<(), Refusal> {
        self.network.addresses.remove(name).ok_or_else(|| not_found("shared address", name))?;
        self.note(at, EventKind::AddressRemoved, format!("the shared address {name} is removed"), None, None);
        Ok(())
    }
}
