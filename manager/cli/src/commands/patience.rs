//! `pgstead patience`.

use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::view::PatienceBody;

pub(super) async fn run(choice: Option<PatienceBody>, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let view = match choice {
        Some(body) => client.set_patience(&body).await?,
        None => client.patience().await?,
    };
    screen.show(&view, render::patience)
}
