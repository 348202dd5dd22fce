//! `pgstead events`: lists the recorded events, and follows new ones.

use crate::args::EventsArgs;
use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use pgstead_api::Code;
use pgstead_api::client::{Client, ClientError, EventQuery};
use pgstead_api::view::EventsView;
use std::time::Duration;

/// How many past events `--follow` begins with, for context.
const BEFORE: usize = 10;
const WAIT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(2);

pub async fn run(args: &EventsArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let (cluster, by, kinds) = (args.cluster.as_deref(), args.by.as_deref(), args.kinds.as_deref());
    let query = EventQuery { after: args.after, cluster, by, since: args.since, kinds };
    let mut view = client.all_events(query).await?;
    // A revoked token still has its events, so an unknown name is no error.
    if let Some(by) = query.by.filter(|_| view.unknown_token && view.events.is_empty()) {
        screen.note(&format!("no token has the name or id {by:?} now; `pgstead access list` shows the tokens"))?;
    }
    if !args.follow {
        note_missed(&view, screen)?;
        Doubt::note(Doubt::of(&view), screen)?;
        return screen.show(&view, |view, width| render::events(&view.events, width));
    }
    if args.after.is_none() && args.since.is_none() {
        let skip = view.events.len().saturating_sub(BEFORE);
        view.events.drain(..skip);
    }
    let mut told = None;
    loop {
        note_missed(&view, screen)?;
        for event in &view.events {
            screen.line(event, render::event)?;
        }
        let (after, doubt) = (view.next_after, Doubt::of(&view));
        if std::mem::replace(&mut told, doubt) != doubt {
            Doubt::note(doubt, screen)?;
        }
        let ask = async || {
            if doubt == Some(Doubt::NoQuorum) {
                client.use_next_server().await;
            }
            client.event_page(EventQuery { after, ..query }, if doubt.is_some() { RETRY } else { WAIT }).await
        };
        view = loop {
            let asked = tokio::select! {
                asked = ask() => asked,
                // Following ends by this; it is no failure.
                Ok(()) = tokio::signal::ctrl_c() => return Ok(()),
            };
            match asked {
                Ok(view) => break view,
                Err(error) if may_pass(&error) => {
                    screen.note(&format!("{error}; trying on"))?;
                    tokio::select! {
                        () = tokio::time::sleep(RETRY) => {}
                        Ok(()) = tokio::signal::ctrl_c() => return Ok(()),
                    }
                }
                Err(error) => return Err(error.into()),
            }
        };
    }
}

fn may_pass(error: &ClientError) -> bool {
    match error {
        ClientError::Problem(problem) => matches!(problem.code, Code::NoController | Code::ControllerUnreachable),
        other => matches!(other, ClientError::Unreachable { .. } | ClientError::Lost { .. }),
    }
}

/// Why an answer may lack the newest events.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Doubt {
    NoQuorum,
    CursorAhead,
}

impl Doubt {
    fn of(view: &EventsView) -> Option<Self> {
        match view.quorum {
            Some(false) => Some(Self::NoQuorum),
            _ => view.cursor_ahead.then_some(Self::CursorAhead),
        }
    }

    fn note(doubt: Option<Self>, screen: &mut Screen<'_>) -> Result<(), Failure> {
        match doubt {
            None => Ok(()),
            Some(Self::NoQuorum) => screen.note(
                "the node that answered has no quorum, so it may lack newer events; --follow tries the other nodes",
            ),
            Some(Self::CursorAhead) => {
                screen.note("the node that answered has no event with this sequence number yet; check --after")
            }
        }
    }
}

fn note_missed(view: &EventsView, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match view.missed {
        0 => Ok(()),
        missed => screen
            .note(&format!("up to {missed} events are missing here: they have expired, or no reachable node has them")),
    }
}
