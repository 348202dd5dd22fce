//! `pgstead shared-port`.

use crate::args::SharedPortCommands;
use crate::exit::Failure;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::view::SharedPortView;

pub async fn run(command: &SharedPortCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let view = match command {
        SharedPortCommands::Enable { port } => client.enable_shared_port(*port).await?,
        SharedPortCommands::Disable => client.disable_shared_port().await?,
        SharedPortCommands::Show => client.shared_port().await?,
    };
    screen.show(&view, |view, _| describe(view))?;
    view.warnings.iter().try_for_each(|text| screen.warn(text))
}

fn describe(view: &SharedPortView) -> String {
    let Some(port) = view.port else { return "the shared port is closed".to_string() };
    let mut lines = vec![format!("the shared port is {port}")];
    for cluster in &view.clusters {
        let mut ways = cluster.server_names.clone();
        ways.push(format!("options='-c pgstead.cluster={}'", cluster.name));
        let edges = if cluster.on_edges { ", also on edges" } else { "" };
        lines.push(format!("  {}: {}{edges}", cluster.name, ways.join(" or ")));
    }
    lines.join("\n")
}
