//! `pgstead cluster clients`: shows the rules and the sessions, or the verdict on one client.

use crate::args::ClientsArgs;
use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use pgstead_api::client::Client;

pub(super) async fn run(args: &ClientsArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    if let (Some(address), Some(role)) = (args.from, &args.role) {
        let verdict = client.check_client(&args.name, address, role, args.database.as_deref()).await?;
        return screen.show(&verdict, |verdict, _| render::admission(verdict));
    }
    let view = client.clients(&args.name).await?;
    view.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
    screen.show(&view, render::clients)
}
