//! `pgstead volume list` and `remove`.

use super::dialog::type_the_name;
use crate::args::VolumeCommands;
use crate::exit::{Exit, Failure};
use crate::render;
use crate::screen::Screen;
use pgstead_api::Code;
use pgstead_api::client::Client;
use pgstead_api::view::VolumeState;
use serde_json::json;

pub async fn run(command: &VolumeCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        VolumeCommands::List => screen.show(&client.volumes().await?, |volumes, width| render::volumes(volumes, width)),
        VolumeCommands::Remove { id, yes } => {
            let all = client.volumes().await?;
            let volume = all.iter().find(|volume| volume.id == *id);
            let unknown = || {
                Failure::new(Exit::Refused, format!("there is no volume {id}; `pgstead volume list` shows all volumes"))
            };
            // The list has no orphans while the controller changes. With --yes, the removal itself finds out.
            if volume.is_none() && !yes {
                return Err(unknown());
            }
            if let Some(volume) = volume.filter(|volume| volume.state == VolumeState::Orphaned && !yes) {
                let of = |name: Option<&String>| name.map_or("?", String::as_str).to_string();
                let member = of(volume.member.as_ref().map(|member| &member.name));
                let cluster = of(volume.cluster.as_ref().map(|cluster| &cluster.name));
                let text = format!(
                    "This permanently deletes volume {id} on {} with all its data. According to its tags it \
                     belonged to member {member} of cluster {cluster}; no member of this deployment uses it.",
                    volume.node.name
                );
                type_the_name(&volume.node.name, &text, "deleting a volume of", screen)?;
            }
            match client.remove_volume(*id).await {
                Err(error) if volume.is_none() && error.code() == Some(Code::NotFound) => return Err(unknown()),
                removed => removed?,
            }
            let node = volume.map_or("its node", |volume| &volume.node.name);
            screen.show(&json!({ "removed": id }), |_, _| {
                format!("volume {id} is removed; its data on {node} is deleted in the background")
            })
        }
    }
}
