//! `pgstead dns`: sets, removes and shows the domain under which clusters have names.

use crate::args::DnsCommands;
use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use pgstead_api::client::Client;

pub async fn run(command: &DnsCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let view = match command {
        DnsCommands::Enable { domain } => client.enable_dns(domain).await?,
        DnsCommands::Disable => client.disable_dns().await?,
        DnsCommands::Show => client.dns().await?,
    };
    screen.show(&view, render::dns)?;
    let problems = view
        .servers
        .iter()
        .flatten()
        .filter_map(|server| server.problem.as_ref().map(|problem| format!("on {}, {problem}", server.node.name)));
    view.warnings.iter().cloned().chain(problems).try_for_each(|text| screen.warn(&text))
}
