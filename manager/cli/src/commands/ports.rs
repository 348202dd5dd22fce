//! `pgstead ports`.

use crate::args::PortsCommands;
use crate::exit::Failure;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::view::PortRangesView;

pub async fn run(command: &PortsCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let view = match command {
        PortsCommands::Add { range } => client.add_ports(range.first, range.last).await?,
        PortsCommands::Show => client.port_ranges().await?,
    };
    screen.show(&view, |view, _| describe(view))
}

fn describe(PortRangesView { ranges, used, free }: &PortRangesView) -> String {
    let ranges = Vec::from_iter(ranges.iter().map(|range| format!("{}-{}", range.first, range.last))).join(", ");
    format!(
        "clusters get their ports from {ranges}\n{used} are used and {free} are free, for up to {} clusters with own ports",
        free / 3
    )
}
