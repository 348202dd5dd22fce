//! `pause` and `resume`, for one cluster or, without one, for the deployment.

use crate::args::PauseArgs;
use crate::exit::Failure;
use crate::screen::Screen;
use pgstead_api::client::{Client, FindingQuery};
use pgstead_api::view::PauseBody;

fn subject(cluster: Option<&str>) -> String {
    cluster.map_or_else(|| "the deployment".to_string(), |name| format!("cluster {name}"))
}

pub(super) async fn pause(
    cluster: Option<&str>,
    args: &PauseArgs,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let for_seconds = args.length.map(|length| length.as_secs());
    let body = PauseBody { for_seconds, indefinitely: args.indefinitely, reason: args.reason.clone() };
    let pause = client.pause(cluster, &body).await?;
    screen.show(&pause, |pause, _| format!("{} is paused {}", subject(cluster), pause.in_words()))?;
    if args.reason.is_none() && pause.reason.is_some() {
        screen.warn("it was paused already, and keeps that reason; --reason gives another")?;
    }
    screen.note("A leader that reaches neither the controller nor its standbys still stops. It comes back in place.")
}

pub(super) async fn resume(cluster: Option<&str>, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    // The reads only choose the words, so their failure must not prevent the resume.
    let had_no_pause = match cluster {
        Some(name) => client.cluster(name).await.is_ok_and(|view| view.pause.is_none()),
        None => client.status().await.is_ok_and(|view| view.pause.is_none()),
    };
    client.resume(cluster).await?;
    let state = if had_no_pause { "was not paused" } else { "is resumed" };
    screen.show(&serde_json::json!({ "paused": false }), |_, _| format!("{} {state}", subject(cluster)))?;
    if cluster.is_none()
        && let Ok(paused) = client.findings(FindingQuery { code: Some("cluster_paused"), ..Default::default() }).await
    {
        for name in paused.items.iter().filter_map(|finding| finding.cluster.as_deref()) {
            screen.warn(&format!("{name} has a pause of its own, which `pgstead cluster resume {name}` ends"))?;
        }
    }
    Ok(())
}
