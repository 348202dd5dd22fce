//! `pgstead replay`.

use crate::args::ReplayCommands;
use crate::exit::Failure;
use crate::render::table;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::view::{ReplayBody, ReplayView};

pub async fn run(command: &ReplayCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        ReplayCommands::Add { name, cluster, port, backends } => {
            let mut body = ReplayBody { cluster: cluster.clone(), port: *port, backends: Default::default() };
            for (region, address) in backends {
                body.backends.entry(region.clone()).or_default().push(*address);
            }
            let view = client.put_replay(name, &body).await?;
            screen.show(&view, |_, _| format!("the replay {name} is on port {port}"))?;
            view.warnings.iter().try_for_each(|text| screen.warn(text))
        }
        ReplayCommands::List => {
            let all = client.replays().await?;
            screen.show(&all, |all, width| list(all, width))?;
            all.iter().flat_map(|view| &view.warnings).try_for_each(|text| screen.warn(text))
        }
        ReplayCommands::Remove { name } => {
            client.remove_replay(name).await?;
            screen.show(&serde_json::json!({ "removed": name }), |_, _| format!("replay {name} is removed"))
        }
    }
}

fn list(all: &[ReplayView], width: u16) -> String {
    if all.is_empty() {
        return "no replays; `pgstead replay add` adds one".to_string();
    }
    let row = |view: &ReplayView| {
        let backends =
            view.backends.iter().flat_map(|(region, all)| all.iter().map(move |one| format!("{region}={one}")));
        let leader = view.leader_region.clone().unwrap_or_else(|| "no such cluster".to_string());
        vec![
            view.name.clone(),
            view.port.to_string(),
            view.cluster.clone(),
            leader,
            backends.collect::<Vec<_>>().join(" "),
        ]
    };
    table(&["name", "port", "cluster", "leader in", "backends"], all.iter().map(row).collect(), width)
}
