//! `pgstead cluster promote`. The command of `--stop-source` runs here, and never reaches a daemon.

use super::dialog::{finish, type_the_name};
use crate::args::PromoteArgs;
use crate::exit::{Exit, Failure};
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::imports::PromoteBody;

pub async fn run(args: &PromoteArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let name = &args.name;
    if let Some(link) = super::logical_import::link_of(name, client).await {
        return super::logical_import::promote(args, &link, client, screen).await;
    }
    if args.cancel {
        let cancelled = client.cancel_promotion(name).await?;
        return screen.show(&cancelled, |_, _| {
            format!("{name} goes on following. If you created standby.signal on the source, remove it")
        });
    }
    if args.accept_data_loss && !args.yes {
        let text =
            format!("Commits that have not reached {name} are lost. If the source still runs, both sides take writes.");
        type_the_name(name, &text, "promoting", screen)?;
    }
    let accepted = client
        .promote_cluster(name, PromoteBody { accept_data_loss: args.accept_data_loss, source_stopped_at: None })
        .await?;
    accepted.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
    let pending = format!(
        "{name} is still promoted when its source stops; `pgstead cluster promote {name} --cancel` prevents that"
    );
    if let Some(command) = &args.stop_source {
        // A failed command may have stopped the source all the same. After a cancellation, neither side would then take writes.
        run_shell(command).await.map_err(|why| Failure::failed(format!("--stop-source failed ({why}). {pending}")))?;
    }
    let mut done = format!("cluster {name} is promoted and takes writes");
    if client.cluster(name).await.is_ok_and(|cluster| cluster.imported.is_some()) {
        done += &format!(
            ". Next: run ANALYZE, turn on backups, and run `pgstead cluster import {name} --finish` when the source is gone"
        );
    }
    finish(client, &accepted, args.wait, screen, &done).await.map_err(|mut failure| {
        if matches!(failure.exit, Exit::Interrupted | Exit::InVain) {
            failure.message = format!("{}. {pending}", failure.message);
        }
        failure
    })
}

#[expect(clippy::disallowed_methods, reason = "the operator's own command, on the operator's machine")]
async fn run_shell(command: &str) -> Result<(), String> {
    // Standard output may be JSON for a program.
    match tokio::process::Command::new("sh").args(["-c", command]).stdout(std::io::stderr()).status().await {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(status.to_string()),
        Err(error) => Err(error.to_string()),
    }
}
