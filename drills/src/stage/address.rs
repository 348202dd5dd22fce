//! The floating address through which a drill's clients connect.

use super::deployment::{Deployment, STEP_TIME, wait_for};
use crate::drill::aim::Hit;
use pgstead_api::view::{AddressBody, ConnectionView, Endpoints};
use pgstead_types::network::addresses::AddressKind;
use std::net::Ipv4Addr;

const NAME: &str = "drill";

pub async fn add(deployment: &Deployment, address: Ipv4Addr) -> anyhow::Result<()> {
    let body = AddressBody { address: address.into(), kind: AddressKind::Floating, names: Vec::new() };
    deployment.api.put_address(NAME, &body).await?;
    wait_for("a node holds the floating address", STEP_TIME, async || holder(deployment).await).await.map(drop)
}

/// The one node that holds the address.
pub async fn holder(deployment: &Deployment) -> Result<Hit, String> {
    let all = deployment.api.addresses().await.map_err(|error| error.to_string())?;
    let view = all.into_iter().find(|view| view.name == NAME).ok_or("the floating address is gone")?;
    match view.held_by.len() {
        1 => Ok(view.held_by.into_iter().collect()),
        count => {
            let reason = view.nodes.into_iter().find_map(|node| node.reason).map(|reason| format!(": {reason}"));
            Err(format!("{count} nodes hold the floating address{}", reason.unwrap_or_default()))
        }
    }
}

/// Replaces the gateways' hosts by the address.
pub fn through(address: Ipv4Addr, mut view: ConnectionView) -> ConnectionView {
    for Endpoints { url, hosts, port, .. } in [&mut view.read_write, &mut view.read_only] {
        let listed: Vec<String> = hosts.iter().map(|host| format!("{host}:{port}")).collect();
        *url = url.replace(&listed.join(","), &format!("{address}:{port}"));
        *hosts = vec![address.to_string()];
    }
    view
}
