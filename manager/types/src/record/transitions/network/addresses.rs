//! Adds and removes shared addresses.

use crate::network::addresses::SharedAddress;
use crate::record::Record;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::time::WallTime;

impl Record {
    pub(super) fn put_address(&mut self, at: WallTime, name: &str, address: &SharedAddress) -> Result<(), Refusal> {
        let mut others = self.network.addresses.iter().filter(|(other, _)| *other != name);
        if let Some((other, _)) = others.find(|(_, held)| held.address == address.address) {
            return Err(conflict(format!("{} is the shared address {other}; choose another", address.address)));
        }
        self.network.addresses.insert(name.to_string(), address.clone());
        // Gateways repeat the serial once their certificates name the address.
        self.trust.serial += 1;
        self.note(at, "address_added", format!("the shared address {name} is {}", address.address), None, None);
        Ok(())
    }

    pub(super) fn remove_address(&mut self, at: WallTime, name: &str) -> Result<(), Refusal> {
        self.network.addresses.remove(name).ok_or_else(|| not_found("shared address", name))?;
        self.note(at, "address_removed", format!("the shared address {name} is removed"), None, None);
        Ok(())
    }
}
