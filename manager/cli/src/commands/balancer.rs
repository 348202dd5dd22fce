//! `pgstead balancer`.

use crate::args::BalancerCommands;
use crate::exit::Failure;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::{BalancerBody, BalancerView};

pub async fn run(command: &BalancerCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let view = match command {
        BalancerCommands::Enable { health_port, proxy_from, cluster } => {
            let proxy_from = proxy_from.iter().copied().collect();
            let body = BalancerBody { health_port: Some(*health_port), cluster: cluster.clone(), proxy_from };
            client.enable_balancer(&body).await?
        }
        BalancerCommands::Disable => client.disable_balancer().await?,
        BalancerCommands::Show => client.balancer().await?,
    };
    screen.show(&view, |view, _| describe(view))?;
    view.warnings.iter().try_for_each(|text| screen.warn(text))
}

fn describe(view: &BalancerView) -> String {
    let Some(port) = view.health_port else {
        return "gateways answer no health checks, and take no PROXY headers".to_string();
    };
    let mut lines = vec![format!("gateways answer /CLUSTER/writes and /CLUSTER/reads on port {port}")];
    lines.extend(view.cluster.iter().map(|name| format!("paths without a name, such as /primary, are about {name}")));
    lines.push(match view.proxy_from.is_empty() {
        true => "gateways take no PROXY headers".to_string(),
        false => format!("connections from {} must begin with a PROXY header", view.proxy_from.join(", ")),
    });
    lines.join("\n")
}
