//! `pgstead balancer`.

use crate::args::BalancerCommands;
use crate::exit::Failure;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::{BalancerBody, BalancerView};

pub async fn run(command: &BalancerCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let view = match command {
        BalancerCommands::Enable { health_port, proxy_from, cluster, host_port } => {
            let proxy_from = proxy_from.iter().copied().collect();
            let (health_port, cluster) = (Some(*health_port), cluster.clone());
            let body = BalancerBody { health_port, cluster, proxy_from, host_port: *host_port };
            client.enable_balancer(&body).await?
        }
        BalancerCommands::Disable => client.disable_balancer().await?,
        BalancerCommands::Show => client.balancer().await?,
    };
    screen.show(&view, |view, _| describe(view))?;
    view.warnings.iter().try_for_each(|text| screen.warn(text))
}

fn describe(view: &BalancerView) -> String {
    if view.health_port.or(view.host_port).is_none() {
        return "gateways answer no health checks, and take no PROXY headers".to_string();
    }
    let name = view.cluster.as_deref();
    let mut lines = Vec::new();
    if let Some(port) = view.health_port {
        lines.push(format!("gateways answer /CLUSTER/writes and /CLUSTER/reads on port {port}"));
        lines.extend(name.map(|name| format!("paths without a name, such as /primary, are about {name}")));
    }
    lines.extend(view.host_port.zip(name).map(|(port, name)| {
        format!("port {port} leads to each host's own member of {name}; hosts without one open no port")
    }));
    lines.push(match view.proxy_from.is_empty() {
        true => "gateways take no PROXY headers".to_string(),
        false => format!("connections from {} must begin with a PROXY header", view.proxy_from.join(", ")),
    });
    lines.join("\n")
}
