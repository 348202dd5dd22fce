//! `pgstead link`, and `pgstead cluster verify`.

use super::dialog::type_the_name;
use crate::args::{CreateLinkArgs, LinkCommands, WaitArgs};
use crate::exit::{Exit, Failure};
use crate::render::links as render;
use crate::screen::Screen;
use crate::wait;
use pgstead_api::client::Client;
use pgstead_api::links::{CreateLink, LinkView};
use serde_json::json;
use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

pub async fn run(command: &LinkCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        LinkCommands::Create(args) => create(args, client, screen).await,
        LinkCommands::List => screen.show(&client.links().await?, |all, width| render::list(all, width)),
        LinkCommands::Show { link } => screen.show(&client.link(link).await?, render::one),
        LinkCommands::Verify { link } => verify("links", link, client, screen).await,
        LinkCommands::HandBack { link, yes, wait } => {
            if screen.asks && !yes {
                let text = format!("The cluster of link {link} stops taking writes, and its source takes them again.");
                type_the_name(link, &text, "handing back", screen)?;
            }
            finish_cutover(client.hand_back_link(link).await?, *wait, client, screen).await
        }
        LinkCommands::Remove { link, force, wait, yes: _ } => {
            remove(&client.link(link).await?, *force, *wait, client, screen).await
        }
    }
}

async fn create(args: &CreateLinkArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let asked = CreateLink {
        name: args.name.clone().unwrap_or_else(|| format!("{}-{}", args.from, args.to)),
        from: args.from.clone(),
        to: args.to.clone(),
        database: args.database.clone(),
        tables: args.tables.iter().cloned().collect(),
        two_way: args.two_way,
    };
    // A repeated command follows the link that it has created.
    let is_same = |link: &LinkView| {
        (&link.from, &link.to) == (&asked.from, &asked.to)
            && link.kind == if asked.two_way { "two_way" } else { "one_way" }
            && link.tables.iter().eq(&asked.tables)
            && asked.database.iter().all(|database| link.databases.contains(database))
    };
    let begun = match client.link(&asked.name).await.ok().filter(is_same) {
        Some(link) => link,
        None => client.create_link(&asked).await?,
    };
    let link = await_steady(begun, args.wait, client, screen).await?;
    let Some(why) = &link.failure else { return screen.show(&link, render::one) };
    client.remove_link(&link.name, false).await?;
    await_removed(&link, args.wait, client, screen).await?;
    Err(Failure::new(Exit::Refused, format!("the link was not created: {why}")))
}

fn is_steady(link: &LinkView) -> bool {
    matches!(link.state.as_str(), "following" | "promoted")
}

fn how_to_follow(link: &LinkView) -> String {
    format!("`pgstead link show {}` shows its progress", link.name)
}

/// Waits until the link follows, is promoted, or cannot go on after a failure.
pub(super) async fn await_steady(
    begun: LinkView,
    wait: WaitArgs,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<LinkView, Failure> {
    if wait.no_wait {
        return Ok(begun);
    }
    let look = async || {
        let link = client.link(&begun.name).await?;
        let is_stuck = link.failure.is_some() && (link.state != "opening" || link.progress.problem.is_some());
        // Without a controller, a node answers from its own record, which may be older.
        let has_ended = link.revision >= begun.revision && (is_steady(&link) || is_stuck);
        Ok(if has_ended { Break(link) } else { Continue(render::progress(&link)) })
    };
    wait::until(look, wait.timeout, &how_to_follow(&begun), screen).await
}

pub(super) async fn finish_cutover(
    begun: LinkView,
    wait: WaitArgs,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let link = await_steady(begun, wait, client, screen).await?;
    let writer = link.writer.clone().unwrap_or_default();
    if let Some(why) = &link.failure {
        let fence = if is_steady(&link) { "" } else { " (pgstead cannot reach it, and lifts any fence when it can)" };
        return Err(Failure::new(Exit::Refused, format!("the writes stay with {writer}{fence}: {why}")));
    }
    screen.show(&link, |link, _| {
        let pause = link.progress.pause_ms.map(|ms| format!("; they paused for {:.1} s", ms as f64 / 1000.0)).unwrap_or_default();
        let (name, source, cluster) = (&link.name, &link.from, &link.to);
        let next = match link.state.as_str() {
            "promoted" if link.streams => format!(
                "{source} is fenced and follows. `pgstead link hand-back {name}` goes back, and `pgstead link remove {name}` ends the import.\n\
                 Until then, the source's ALWAYS and REPLICA triggers, NOT VALID checks and forced row security are off. To open the source \
                 without pgstead, run in each of its databases: SELECT {}.take_back()",
                link.sql_name
            ),
            "promoted" => format!("There is no way back. `pgstead link remove {name}` ends the import."),
            "following" => format!("Cluster {cluster} follows and takes no clients, until `pgstead cluster promote {cluster}`."),
            _ => return format!("started; {}", how_to_follow(link)),
        };
        format!("{writer} takes the writes{pause}\n{next}")
    })
}

pub(super) async fn remove(
    link: &LinkView,
    force: bool,
    wait: WaitArgs,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    client.remove_link(&link.name, force).await?;
    if wait.no_wait {
        return screen.show(&json!({ "removing": link.name }), |_, _| format!("started; {}", how_to_follow(link)));
    }
    await_removed(link, wait, client, screen).await?;
    if force {
        screen.warn(&format!(
            "if a side was unreachable, drop the slots, subscriptions, publication and schema {}* there",
            link.sql_name
        ))?;
    }
    if link.kind == "import" && link.state == "promoted" {
        let source = &link.from;
        match link.progress.unfenced.as_deref().filter(|_| link.progress.problem.is_none()) {
            Some([]) => {
                screen.note(&format!("{source} keeps its fence; ALTER DATABASE ... CONNECTION LIMIT -1 lifts it"))?
            }
            Some(open) => screen.warn(&format!("{source} has no fence, and admits clients to {}", open.join(", ")))?,
            None => {
                screen.warn(&format!("pgstead has not seen the fence of {source}; check that it admits no clients"))?
            }
        }
    }
    screen.show(&json!({ "removed": link.name }), |_, _| format!("link {} is removed", link.name))
}

async fn await_removed(
    link: &LinkView,
    wait: WaitArgs,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let look = async || {
        Ok(match client.links().await?.into_iter().find(|held| held.id == link.id) {
            None => Break(()),
            Some(LinkView { failure: Some(why), .. }) => {
                Continue(format!("removing: {why}; --force gives that side up"))
            }
            Some(_) => Continue("removing".to_string()),
        })
    };
    wait::until(look, wait.timeout, &how_to_follow(link), screen).await
}

/// `resource` is `links` or `clusters`.
pub async fn verify(resource: &str, name: &str, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let begun = client.begin_verification(resource, name).await?;
    let look = async || {
        let view = client.verification(resource, name).await?;
        Ok(if view.ended { Break(view) } else { Continue(render::verification(&view, u16::MAX)) })
    };
    let view = wait::until(look, Duration::MAX, "the same command follows it again", screen).await?;
    if view.began_at != begun.began_at {
        return Err(Failure::failed("the controller has changed meanwhile; verify again"));
    }
    screen.show(&view, render::verification)?;
    match view.error {
        Some(why) => Err(Failure::failed(format!("the comparison is incomplete: {why}"))),
        None if view.differing.is_empty() => Ok(()),
        None => Err(Failure::failed(
            "the rows differ, in their number or their values; export those tables on both sides to find the rows",
        )),
    }
}
