//! Serves the console and the API of an invented deployment, without a login, for work on its look.
//!
//! `cargo run --example sample-console -- 8080 5 6 trouble` serves 5 clusters on 6 hosts.

mod deployment;
mod failover;

use axum::extract::Request;
use pgstead_api::fake::{FleetState, TOKEN};
use pgstead_api::view::Phase;
use pgstead_types::WallTime;

const USAGE: &str = "expected PORT [CLUSTERS [HOSTS [healthy|trouble|failover|no-quorum]]]";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let argument = |index: usize, default: &str| std::env::args().nth(index).unwrap_or_else(|| default.to_string());
    let number = |index: usize, default: &str| argument(index, default).parse::<u16>().map_err(|_| USAGE);
    let state = match argument(4, "trouble").as_str() {
        "healthy" | "failover" => FleetState::Healthy,
        "trouble" => FleetState::Trouble,
        "no-quorum" => FleetState::NoQuorum,
        _ => return Err(USAGE.into()),
    };
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", number(1, "")?)).await?;
    let fake = deployment::invent(number(2, "5")?.into(), number(3, "6")?.into(), state);
    if argument(4, "") == "failover" {
        let failover = failover::Failover { silent_since: WallTime(WallTime::now().0 - 1900), possible_loss: None };
        [Phase::Electing, Phase::Chosen, Phase::Promoted].into_iter().for_each(|phase| failover.enter(&fake, phase));
    }
    let bearer = http::HeaderValue::try_from(format!("Bearer {TOKEN}"))?;
    let api = pgstead_api::router(fake.clone());
    let console = api.clone().merge(pgstead_console::router(api, fake.clone()));
    let console = console.layer(axum::middleware::map_request(move |mut request: Request| {
        deployment::send_wal(&fake, WallTime::now());
        request.headers_mut().insert(http::header::AUTHORIZATION, bearer.clone());
        std::future::ready(request)
    }));
    println!("http://{}/ui", listener.local_addr()?);
    Ok(axum::serve(listener, console).await?)
}
