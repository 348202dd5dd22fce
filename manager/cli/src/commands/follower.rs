//! `pgstead follower`.

use crate::args::FollowerCommands;
use crate::exit::Failure;
use crate::follower_files;
use crate::render::table;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::view::FollowerView;
use pgstead_types::Bytes;
use pgstead_types::text::shell_word;
use serde_json::json;

pub async fn run(command: &FollowerCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        FollowerCommands::Add { cluster, name, save } => {
            follower_files::prepare(save)?;
            let credentials = client.add_follower(cluster, name).await?;
            follower_files::save(save, &credentials)?;
            let directory = shell_word(&save.to_string_lossy());
            let script = shell_word(&save.join(follower_files::SCRIPT).to_string_lossy());
            screen.show(&json!({ "added": name, "slot": credentials.slot() }), |_, _| {
                format!(
                    "follower {name} is added. The files in {directory} give access to all data of {cluster}; keep them secret.\n\
                     in another deployment  pgstead cluster create {name} --follow {directory}\n\
                     on plain Postgres      bash {script} NEW_DATA_DIRECTORY"
                )
            })
        }
        FollowerCommands::List { cluster } => {
            screen.show(&client.followers(cluster).await?, |all, width| list(all, width))
        }
        FollowerCommands::Remove { cluster, name } => {
            client.remove_follower(cluster, name).await?;
            screen.show(&json!({ "removed": name }), |_, _| format!("follower {name} is removed"))
        }
    }
}

fn list(all: &[FollowerView], width: u16) -> String {
    if all.is_empty() {
        return "no followers; `pgstead follower add` adds one".to_string();
    }
    let size = |bytes: Option<u64>| bytes.map_or_else(|| "-".to_string(), |bytes| Bytes(bytes).to_string());
    let row = |view: &FollowerView| {
        let state =
            view.member.as_ref().map_or_else(|| "disconnected".to_string(), |from| format!("streams from {from}"));
        vec![view.name.clone(), state, size(view.lag_bytes), size(view.retained_bytes)]
    };
    table(&["name", "state", "lag", "retained WAL"], all.iter().map(row).collect(), width)
}
