//! `pgstead mesh`: enables, shows and disables the mesh.

use crate::args::MeshCommands;
use crate::exit::{Exit, Failure};
use crate::render;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::view::{EnableMesh, MeshStage, MeshView};
use pgstead_types::Tick;
use std::collections::BTreeSet;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(500);

pub(super) async fn run(command: &MeshCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let view = match command {
        MeshCommands::Show => client.mesh().await?,
        MeshCommands::Disable { force } => client.disable_mesh(*force).await?,
        MeshCommands::Enable { network, mtu, wait } => {
            let view = client.enable_mesh(&EnableMesh { network: network.clone(), mtu_bytes: *mtu }).await?;
            if wait.no_wait { view } else { await_change_over(client, wait.timeout, screen).await? }
        }
    };
    screen.show(&view, render::mesh)
}

/// Prints each finding once, because it says what the change-over waits for.
async fn await_change_over(client: &Client, timeout: Duration, screen: &mut Screen<'_>) -> Result<MeshView, Failure> {
    let (began, mut printed) = (Tick::now(), BTreeSet::new());
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let view = client.mesh().await?;
        if view.is_complete() {
            return Ok(view);
        }
        if view.stage == MeshStage::Disabled && Tick::now().since(began) > 10 * LOOK_EVERY {
            return Err(Failure::failed("the mesh was disabled meanwhile"));
        }
        for finding in view.findings.iter().filter(|finding| printed.insert(finding.message.clone())) {
            screen.warn(&finding.message)?;
        }
        if Tick::now().since(began) >= timeout {
            let why = "not all tunnels carry traffic yet. The nodes keep trying: follow them with `pgstead mesh show`, or \
                       give up with `pgstead mesh disable`";
            return Err(Failure::new(Exit::InVain, why));
        }
    }
}
