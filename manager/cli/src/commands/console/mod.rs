//! `pgstead console`: serves the console on loopback, so that no browser has to trust the deployment's CA.

mod browser;
mod door;

use crate::args::ConsoleArgs;
use crate::exit::Failure;
use crate::screen::Screen;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use door::Door;
use pgstead_api::client::{Client, ConsoleRelay};
use pgstead_api::console::{FORM_BYTES_MAX, set_policies};
use std::net::Ipv4Addr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

struct Site {
    door: Door,
    relay: ConsoleRelay,
}

/// Runs until Ctrl-C.
pub async fn run(args: &ConsoleArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let relay = ConsoleRelay::new(client.another()).await?;
    let asked_port = args.port.unwrap_or(0);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, asked_port)).await.map_err(|error| {
        Failure::failed(format!("cannot listen on 127.0.0.1:{asked_port} ({error}); choose another --port, or none"))
    })?;
    let site = Arc::new(Site { door: Door::new(listener.local_addr()?.port())?, relay });
    let (mut interrupted, mut terminated) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let link = print_link(&site.door, screen)?;
    screen.note("The link logs one browser in. Press Enter for another link, and Ctrl-C to end the console.")?;
    let _page = if args.no_browser { None } else { browser::open(&link) };
    let serving = axum::serve(listener, axum::Router::new().fallback(answer).with_state(site.clone())).into_future();
    let mut enters = enters();
    let linking = async {
        while enters.recv().await.is_some() {
            print_link(&site.door, screen)?;
        }
        // The input has ended, as it does for a command in the background.
        std::future::pending().await
    };
    tokio::select! {
        ended = serving => Ok(ended?),
        failed = linking => failed,
        never = site.relay.watch_nodes() => match never {},
        _ = interrupted.recv() => Ok(()),
        _ = terminated.recv() => Ok(()),
    }
}

fn print_link(door: &Door, screen: &mut Screen<'_>) -> Result<String, Failure> {
    let link = door.new_link()?;
    screen.line(&serde_json::json!({ "link": link }), |_| link.clone())?;
    Ok(link)
}

/// One message for each line of the input. The screen holds the lock of the standard input, so this reads the descriptor itself.
fn enters() -> mpsc::Receiver<()> {
    let (sender, receiver) = mpsc::channel(1);
    // A command in the background of a shell is stopped if it reads the terminal.
    let is_in_background =
        rustix::termios::tcgetpgrp(std::io::stdin()).is_ok_and(|group| group != rustix::process::getpgrp());
    if !is_in_background {
        std::thread::spawn(move || {
            let mut byte = [0];
            while rustix::io::read(std::io::stdin(), &mut byte) == Ok(1) {
                if byte == *b"\n" && sender.blocking_send(()).is_err() {
                    return;
                }
            }
        });
    }
    receiver
}

async fn answer(State(site): State<Arc<Site>>, request: Request) -> Response {
    let (asked, body) = request.into_parts();
    let mut answer = match site.door.own_answer(&asked) {
        Some(answer) => answer,
        None => match axum::body::to_bytes(body, FORM_BYTES_MAX).await {
            Err(_) => (StatusCode::PAYLOAD_TOO_LARGE, "The form is too large, so nothing was done.\n").into_response(),
            Ok(body) => match site.relay.send(&asked, body).await {
                Ok(answer) => answer.map(axum::body::Body::from),
                Err(error) => (StatusCode::BAD_GATEWAY, format!("{error}\n")).into_response(),
            },
        },
    };
    let headers = answer.headers_mut();
    for name in [header::CONNECTION, header::TRANSFER_ENCODING] {
        headers.remove(name);
    }
    set_policies(headers);
    answer
}
