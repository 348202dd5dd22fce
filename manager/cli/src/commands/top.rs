//! Runs `pgstead top`, which shows what is reserved, used and waited for.

use crate::args::TopArgs;
use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use pgstead_api::TopParams;
use pgstead_api::client::Client;

pub async fn run(args: &TopArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let TopArgs { cluster, node, project, sort, window, limit, offset } = args.clone();
    let text = if cluster.is_some() || node.is_some() { render::top_members } else { render::top_clusters };
    let params =
        TopParams { node, cluster, project, sort: Some(sort), window: Some(window), limit: Some(limit.into()), offset };
    screen.show(&client.top(&params).await?, text)
}
