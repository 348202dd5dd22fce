//! `pgstead logs`, `pgstead series` and `pgstead why`.

use crate::args::{LogsArgs, SeriesArgs, WhyArgs};
use crate::exit::Failure;
use crate::plain::one_line;
use crate::render;
use crate::screen::Screen;
use pgstead_api::Code;
use pgstead_api::client::{Client, ClientError, LogQuery, SeriesQuery};
use pgstead_api::view::ServerLogView;
use std::time::Duration;

const FOLLOW_PERIOD: Duration = Duration::from_secs(1);

pub(super) async fn logs(args: &LogsArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let query = LogQuery { member: args.member.as_deref(), since: args.since, tail: args.tail, after: None };
    let first = client.logs(&args.name, query).await?;
    tokio::select! {
        printed = print_log(first, args.follow, client, screen) => printed,
        // Ctrl-C is the usual end of following, and no failure.
        Ok(()) = tokio::signal::ctrl_c(), if args.follow => Ok(()),
    }
}

/// Stays with the member of the first page, also after a change of leader: a position means nothing in another log.
async fn print_log(
    mut page: ServerLogView,
    follows: bool,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let (cluster, member) = (page.cluster.id.to_string(), page.member.id.to_string());
    let mut source = None;
    loop {
        if source.replace(page.node.clone()).as_ref() != Some(&page.node) {
            note_source(&page.member.name, &page.node, page.copy, screen)?;
        }
        for line in &page.lines {
            if line.gap_before {
                screen.note("(lines are missing here: they were overwritten or not copied)")?;
            }
            screen.line(line, |line| one_line(&line.text.replace('\t', "    ")))?;
        }
        if !page.more && !follows {
            return Ok(());
        }
        let query = LogQuery { member: Some(&member), after: Some(page.next_after), ..LogQuery::default() };
        let (mut pauses, mut has_warned) = (!page.more, false);
        page = loop {
            if std::mem::replace(&mut pauses, true) {
                tokio::time::sleep(FOLLOW_PERIOD).await;
            }
            match client.logs(&cluster, query).await {
                Ok(page) => break page,
                Err(error) if !follows || !may_pass(&error) => return Err(error.into()),
                Err(_) if has_warned => {}
                Err(error) => {
                    screen.warn(&format!("{error}; trying again"))?;
                    has_warned = true;
                }
            }
        };
    }
}

/// A node is unreachable for now: the one that is asked, or the one with the log.
fn may_pass(error: &ClientError) -> bool {
    matches!(error, ClientError::Unreachable { .. } | ClientError::Lost { .. }) || error.code() == Some(Code::Conflict)
}

fn note_source(member: &str, node: &str, is_copy: bool, screen: &mut Screen<'_>) -> Result<(), Failure> {
    if !is_copy {
        return screen.note(&format!("{member} on {node}:"));
    }
    screen.warn(&format!(
        "the node of {member} did not answer, so this is the copy on {node}. It covers only the time as a leader, and may lack the \
         last 10 s"
    ))
}

pub(super) async fn series(args: &SeriesArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let member = args.member.as_deref();
    if args.oldest_sessions {
        let view = client.oldest_sessions(&args.name, member).await?;
        note_source(&view.member.name, &view.node, view.copy, screen)?;
        return screen.show(&view, render::oldest_sessions);
    }
    let query = SeriesQuery { names: &args.names, since: args.since, until: args.until, step: args.step, member };
    let view = client.series(&args.name, query).await?;
    warn_of_silent(&view.incomplete_nodes, screen)?;
    screen.show(&view, if args.names.is_empty() { render::series_summary } else { render::series_values })
}

pub(super) async fn why(args: &WhyArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let view = client.why(&args.name, args.member.as_deref(), args.since, args.until).await?;
    screen.show(&view, render::diagnosis)?;
    warn_of_silent(&view.incomplete_nodes, screen)
}

fn warn_of_silent(nodes: &[String], screen: &mut Screen<'_>) -> Result<(), Failure> {
    match nodes {
        [] => Ok(()),
        _ => screen.warn(&format!("samples may be missing: no answer from {}", nodes.join(", "))),
    }
}
