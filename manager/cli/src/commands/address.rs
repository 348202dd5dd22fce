//! `pgstead address`.

use super::bird;
use crate::args::{AddAddressArgs, AddressCommands, BirdArgs};
use crate::exit::Failure;
use crate::render::table;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::view::{AddressBody, AddressNodeView, AddressView};
use pgstead_types::Tick;
use pgstead_types::network::addresses::{AddressKind, AddressState};
use std::collections::BTreeSet;
use std::time::Duration;

/// A gateway needs 5 s to be sure that another machine has the address.
const HOLDER_WAIT: Duration = Duration::from_secs(15);
const ASK_EVERY: Duration = Duration::from_millis(200);

pub async fn run(command: &AddressCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        AddressCommands::Add(args) => add(args, client, screen).await,
        AddressCommands::List => screen.show(&client.addresses().await?, |all, width| list(all, width)),
        AddressCommands::Remove { name } => {
            client.remove_address(name).await?;
            screen.show(&serde_json::json!({ "removed": name }), |_, _| format!("the shared address {name} is removed"))
        }
        AddressCommands::Bird(args) => {
            let text = configure_bird(args, &client.addresses().await?)?;
            screen.show(&serde_json::json!({ "configuration": text }), |_, _| text.clone())
        }
    }
}

async fn add(args: &AddAddressArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let (name, address) = (&args.name, args.address);
    let kind = if args.floating { AddressKind::Floating } else { AddressKind::Anycast };
    let mut view = client.put_address(name, &AddressBody { address, kind, names: args.dns_names.clone() }).await?;
    view.warnings.iter().try_for_each(|text| screen.warn(text))?;
    if args.no_wait {
        return screen.show(&view, |_, _| format!("the shared address {name} is {address}"));
    }
    let deadline = Tick::now() + HOLDER_WAIT;
    while !is_settled(&view) && Tick::now() < deadline {
        tokio::time::sleep(ASK_EVERY).await;
        view = find(&client.addresses().await?, name)?.clone();
    }
    if view.held_by.is_empty() {
        let reasons: Vec<String> = view.nodes.iter().map(describe).collect();
        return Err(Failure::failed(format!(
            "{address} is recorded, but no node holds it ({}). The gateways keep trying; `pgstead address remove {name}` ends that",
            reasons.join("; ")
        )));
    }
    screen.show(&view, |view, _| {
        format!("{address} serves every cluster on its ports; held by {}", view.held_by.join(", "))
    })?;
    view.nodes.iter().filter(|node| has_trouble(node)).try_for_each(|node| screen.warn(&describe(node)))?;
    match kind {
        AddressKind::Anycast => screen
            .note(&format!("Routers must learn the address. `pgstead address bird {name}` configures BIRD for that.")),
        AddressKind::Floating => Ok(()),
    }
}

/// Whether waiting longer would change the answer.
fn is_settled(view: &AddressView) -> bool {
    let pending = [AddressState::Unknown, AddressState::Probing, AddressState::Ready].map(AddressState::as_str);
    let is_floating_and_held = view.kind == AddressKind::Floating && !view.held_by.is_empty();
    is_floating_and_held || view.nodes.iter().all(|node| !pending.contains(&node.state.as_str()))
}

fn has_trouble(node: &AddressNodeView) -> bool {
    node.reason.is_some() || node.port_error.is_some() || node.state == AddressState::Unknown.as_str()
}

fn describe(node: &AddressNodeView) -> String {
    let port = node.port_error.as_ref().map(|error| format!("cannot listen on {error}"));
    let parts: Vec<String> =
        [Some(node.state.replace('_', " ")), node.reason.clone(), port].into_iter().flatten().collect();
    format!("{}: {}", node.node.name, parts.join(": "))
}

fn find<'a>(all: &'a [AddressView], name: &str) -> Result<&'a AddressView, Failure> {
    let missing = || Failure::failed(format!("there is no shared address {name:?}; `pgstead address list` shows them"));
    all.iter().find(|view| view.name == name).ok_or_else(missing)
}

fn configure_bird(args: &BirdArgs, all: &[AddressView]) -> Result<String, Failure> {
    let mut addresses = BTreeSet::new();
    for name in &args.names {
        let view = find(all, name)?;
        if view.kind != AddressKind::Anycast {
            return Err(Failure::usage(format!(
                "{name} is a floating address, and needs no BIRD; name an anycast address"
            )));
        }
        addresses.insert(view.address);
    }
    bird::configuration(args, &addresses).map_err(Failure::usage)
}

fn list(all: &[AddressView], width: u16) -> String {
    if all.is_empty() {
        return "no shared addresses; `pgstead address add` adds one".to_string();
    }
    let row = |view: &AddressView| {
        let held_by = if view.held_by.is_empty() { "none".to_string() } else { view.held_by.join(" ") };
        vec![view.name.clone(), view.address.to_string(), view.kind.as_str().to_string(), held_by, view.names.join(" ")]
    };
    let mut lines =
        vec![table(&["name", "address", "kind", "held by", "dns names"], all.iter().map(row).collect(), width)];
    for view in all {
        let shown = view.nodes.iter().filter(|node| view.held_by.is_empty() || has_trouble(node));
        lines.extend(shown.map(|node| format!("{} on {}", view.name, describe(node))));
    }
    lines.join("\n")
}
