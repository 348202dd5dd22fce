//! `pgstead cluster sessions`, and the sessions that `--dry-run` lists.

use crate::args::SessionsArgs;
use crate::exit::{Exit, Failure};
use crate::render;
use crate::screen::Screen;
use pgstead_api::client::{Client, SessionsAsked};
use pgstead_api::view::{GatewaySessionsView, SwitchoverCheckView};
use serde::Serialize;

pub(super) async fn run(args: &SessionsArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    if let Some(id) = &args.end {
        return screen.show(&client.end_session(&args.name, id).await?, |_, _| format!("session {id} is ended"));
    }
    let view = client.sessions(&args.name, SessionsAsked::All).await?;
    view.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
    screen.show(&view, render::gateway_sessions)
}

pub(super) async fn show_restart(
    name: &str,
    now: bool,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Forecast {
        ending: GatewaySessionsView,
    }
    let ending = client.sessions(name, SessionsAsked::EndedByRestart).await?;
    let check = client.check_restart(name).await?;
    if let Some(why) = check.refused {
        return Err(Failure::new(Exit::Refused, why));
    }
    check.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
    ending.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
    screen.show(&Forecast { ending }, |forecast, width| render::ending_sessions(&forecast.ending, now, width))
}

/// Shows the check even if the sessions cannot be listed, as with an older controller.
pub(super) async fn show_switchover(
    name: &str,
    now: bool,
    check: &SwitchoverCheckView,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Forecast<'a> {
        #[serde(flatten)]
        check: &'a SwitchoverCheckView,
        ending: Option<GatewaySessionsView>,
    }
    let mut ending = None;
    if let Some(to) = &check.to {
        match client.sessions(name, SessionsAsked::EndedBySwitchoverTo(&to.name)).await {
            Ok(view) => ending = Some(view),
            Err(why) => screen.warn(&format!("the sessions that would end are unknown: {why}"))?,
        }
    }
    ending.iter().flat_map(|view| &view.warnings).try_for_each(|warning| screen.warn(warning))?;
    screen.show(&Forecast { check, ending }, |forecast, width| {
        let ending = forecast.ending.iter().map(|view| render::ending_sessions(view, now, width));
        Vec::from_iter([render::switchover_check(check, width)].into_iter().chain(ending)).join("\n\n")
    })
}
