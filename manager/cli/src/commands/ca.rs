//! `pgstead ca`: the steps of a rotation, each with the wait for the nodes, and the CAs of the profile.

use crate::args::{CaArgs, CaCommands, GlobalArgs};
use crate::exit::Failure;
use crate::screen::Screen;
use crate::{render, secret_file};
use pgstead_api::ca_bundle;
use pgstead_api::certificates::{CaStep, CaStepBody};
use pgstead_api::client::{Client, Profile, pinned_tls};
use pgstead_api::view::{CaView, CaWaitView};
use pgstead_types::Tick;
use std::path::Path;
use std::time::Duration;

const ASK_AGAIN: Duration = Duration::from_millis(100);

pub async fn run(command: &CaCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        CaCommands::Status { cluster, pem } => {
            let view = client.ca(cluster.as_deref()).await?;
            if *pem { screen.text(&view.ca_pem) } else { screen.show(&view, render::ca) }
        }
        CaCommands::Rotate(args) => take(CaStep::Rotate, args, &[], client, screen).await,
        CaCommands::Switch(args) => take(CaStep::Switch, &args.ca, &args.without, client, screen).await,
        CaCommands::Back(args) => take(CaStep::Back, args, &[], client, screen).await,
        CaCommands::Retire(args) => take(CaStep::Retire, &args.ca, &args.without, client, screen).await,
        CaCommands::Trust { .. } => Err(Failure::usage("`pgstead ca trust` changes a profile, and asks no server")),
    }
}

async fn take(
    step: CaStep,
    args: &CaArgs,
    without: &[String],
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    if matches!(step, CaStep::Switch | CaStep::Retire) {
        // If the wait is in vain, the API refuses the step and names the nodes.
        wait_until_loaded(args, without, client).await?;
    }
    let taken = client.step_ca(args.cluster.as_deref(), &CaStepBody { step, without: without.to_vec() }).await?;
    // The step is recorded, so a failure of the wait is no failure of the command.
    let view = wait_until_loaded(args, without, client).await.unwrap_or(taken);
    screen.show(&view, render::ca)
}

/// Returns the last state when the time is up, or when only unreachable nodes and those in `without` are behind.
async fn wait_until_loaded(args: &CaArgs, without: &[String], client: &Client) -> Result<CaView, Failure> {
    let is_awaited = |one: &CaWaitView| {
        one.reachable && !without.iter().any(|name| *name == one.node.name || *name == one.node.id.to_string())
    };
    let until = Tick::now() + args.timeout;
    loop {
        let view = client.ca(args.cluster.as_deref()).await?;
        if view.waiting_for.as_ref().is_some_and(|all| !all.iter().any(is_awaited)) || Tick::now() >= until {
            return Ok(view);
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

/// Asks no server, because the profile may trust none of them yet.
pub fn trust(file: &Path, global: &GlobalArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let path = Profile::path(global.profile.as_deref())?;
    let mut profile = Profile::load(&path)?;
    let pem: String = secret_file::read_pem("`ca trust`", file, screen.input)?;
    let bad = |why: &dyn std::fmt::Display| Failure::usage(format!("{} cannot be used: {why}", file.display()));
    pinned_tls(&pem).map_err(|why| bad(&why))?;
    ca_bundle::check_for_profile(&profile.ca_pem, &pem).map_err(|why| bad(&why))?;
    let (ca_pem, added) = ca_bundle::add(&profile.ca_pem, &pem);
    let first: Vec<String> = global.server.iter().map(ToString::to_string).collect();
    profile.servers.retain(|server| !first.contains(server));
    profile.servers = [first, profile.servers].concat();
    profile.ca_pem = ca_pem;
    // Write to the target of a symbolic link, so that the link stays.
    profile.save(&path.canonicalize().unwrap_or_else(|_| path.clone()))?;
    let answer = serde_json::json!({ "added": added, "servers": profile.servers });
    screen.show(&answer, |_, _| {
        format!("the profile {} trusts the CAs of this file; newly added: {added}", path.display())
    })
}
