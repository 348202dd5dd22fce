//! `pgstead autoscale`.

use crate::args::AutoscaleCommands;
use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use pgstead_api::FiguresBody;
use pgstead_api::client::Client;

pub async fn run(command: &AutoscaleCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command.clone() {
        AutoscaleCommands::Explain { cluster } => {
            screen.show(&client.explain_autoscale(&cluster).await?, render::autoscale)
        }
        AutoscaleCommands::Post { cluster, load, cpu, memory, valid_for } => {
            let posted = client.post_figures(&cluster, &FiguresBody { load, cpu, memory, valid_for }).await?;
            screen.show(&posted, |posted, _| format!("posted: {}", render::posted_figures(posted)))
        }
    }
}
