//! `pgstead queries` and `pgstead queries cancel`.

use crate::args::{CancelArgs, QueriesArgs, QueriesCommands};
use crate::exit::{Exit, Failure};
use crate::render;
use crate::screen::Screen;
use pgstead_api::CancelParams;
use pgstead_api::client::Client;

pub(super) async fn run(args: &QueriesArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let (name, member) = (args.name.as_deref().unwrap_or_default(), args.member.as_deref());
    match &args.command {
        Some(QueriesCommands::Cancel(args)) => cancel(args, client, screen).await,
        None if args.top => screen.show(&client.statements(name, member).await?, render::statements),
        None => screen.show(&client.queries(name, member).await?, render::queries),
    }
}

async fn cancel(args: &CancelArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let (name, pid) = (&args.name, args.pid);
    let listed = client.queries(name, args.member.as_deref()).await?;
    let query = listed.queries.iter().find(|query| query.pid == pid);
    let Some(started) = args.started.clone().or_else(|| query.map(|query| query.started_at.clone())) else {
        let why = format!("{} has no query {pid}; `pgstead queries {name}` lists the present ones", listed.member.name);
        return Err(Failure::new(Exit::NotFound, why));
    };
    let params = CancelParams {
        started: Some(started),
        // A pooled backend may have gone on to another client's statement.
        query_started: query.filter(|_| !args.end).and_then(|query| query.query_started_at.clone()),
        // The leader may change meanwhile.
        member: Some(listed.member.id.to_string()),
        end: args.end,
    };
    if args.dry_run {
        let check = client.check_cancel(name, pid, &params).await?;
        screen.show(&check, render::cancel_check)?;
        return check.refused.map_or(Ok(()), |why| Err(Failure::new(Exit::Refused, why)));
    }
    let done =
        if args.end { format!("backend {pid} was told to end") } else { format!("query {pid} was told to stop") };
    screen.show(&client.cancel_query(name, pid, &params).await?, |_, _| done)
}
