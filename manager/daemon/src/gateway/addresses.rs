//! Checks the gateway's word on its shared addresses against the host. A gateway that hangs cannot say that it has lost one.

use pgstead_types::network::addresses::{AddressState, AddressesSeen};
use pgstead_types::network::settings::NetworkSettings;
use std::io::ErrorKind;
use std::net::UdpSocket;

pub(super) fn confirm(mut seen: AddressesSeen, settings: &NetworkSettings) -> AddressesSeen {
    for (name, seen) in seen.iter_mut().filter(|(_, seen)| seen.state.is_held()) {
        let Some(shared) = settings.addresses.get(name) else { continue };
        if UdpSocket::bind((shared.address, 0)).is_err_and(|why| why.kind() == ErrorKind::AddrNotAvailable) {
            seen.state = AddressState::Failed;
            seen.reason = Some("the gateway has stopped renewing it; if the gateway hangs, kill its process".into());
        }
    }
    seen
}
