//! `pgstead node list`, `show`, `cordon`, `uncordon`, `drain` and `remove`.

use super::snapshot_loss::Leaving;
use crate::args::{NodeCommands, WaitArgs};
use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use crate::wait;
use pgstead_api::Code;
use pgstead_api::client::{Client, ClientError};
use pgstead_api::view::{NodeServiceView, NodeView};
use serde_json::json;

pub async fn run(command: &NodeCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        NodeCommands::List { edges: true } => {
            screen.show(&client.edges().await?, |all, width| render::edges(all, width))
        }
        NodeCommands::List { edges: false } => {
            let (nodes, edges) = (client.nodes().await?, client.edges().await?);
            screen.show(&nodes, |nodes, width| render::nodes_and_edges(nodes, &edges, width))
        }
        NodeCommands::Show { name } => match client.node(name).await {
            Ok(node) => screen.show(&node, render::node),
            Err(error) => screen.show(&try_as_edge(error, client.edge(name)).await?, render::edge),
        },
        NodeCommands::Cordon { name } => {
            let node = client.set_node_service(name, NodeServiceView::Cordoned).await?;
            screen.show(&node, |node, _| {
                format!("{} takes no new members until you run `pgstead node uncordon`", node.name)
            })
        }
        NodeCommands::Keepers { max: Some(max) } => screen.show(&client.limit_keepers(*max).await?, |view, _| {
            format!("at most {} nodes will keep the full record; `pgstead node keepers` lists them", view.max)
        }),
        NodeCommands::Keepers { max: None } => screen.show(&client.keepers().await?, |view, _| {
            let spares = if view.spares.is_empty() { "none".to_string() } else { view.spares.join(", ") };
            let (voters, workers, max) = (view.voters.join(", "), view.workers, view.max);
            format!("voters   {voters}\nspares   {spares}\nworkers  {workers}\nlimit    {max}")
        }),
        NodeCommands::Uncordon { name } => {
            let node = client.set_node_service(name, NodeServiceView::Open).await?;
            screen.show(&node, |node, _| format!("{} takes members again", node.name))
        }
        NodeCommands::Maintain(args) => super::maintain::run(args, client, screen).await,
        NodeCommands::Drain { name, yes, wait } => {
            let node = client.node(name).await?;
            if screen.rehearses {
                return show_drain(name, client, screen).await;
            }
            let members = node.members.iter().map(|held| held.member.id).collect();
            Leaving { members, name: &node.name, is_confirmed: *yes }.confirm(client, screen).await?;
            drain(name, *wait, client, screen).await
        }
        NodeCommands::Remove(args) if args.compromised => super::lock_out::lock_out(args, client, screen).await,
        NodeCommands::Remove(args) => {
            let name = &args.name;
            if let Err(error) = client.remove_node(name).await {
                try_as_edge(error, client.remove_edge(name)).await?;
            }
            screen.show(&json!({ "removed": name }), |_, _| format!("node {name} is removed"))
        }
    }
}

/// Repeats a request for an edge if no node has the name. If no edge has it either, the first error stays.
async fn try_as_edge<T>(
    for_node: ClientError,
    for_edge: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    if for_node.code() != Some(Code::NotFound) {
        return Err(for_node);
    }
    for_edge.await.map_err(|error| match error.code() {
        Some(Code::NotFound | Code::NoSuchRoute) => for_node,
        _ => error,
    })
}

async fn show_drain(name: &str, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let check = client.check_drain(name).await?;
    screen.show(&check, |check, _| {
        let snapshots = pgstead_types::text::counted(check.snapshots, "snapshot", "snapshots");
        let mut lines = vec![format!("a drain of {} would delete {snapshots}, and do this:", check.node.name)];
        lines.extend(check.members.iter().map(|one| {
            let first = if one.leads { "hands over, and " } else { "" };
            let then = match (&one.blocked, &one.to) {
                (Some(why), _) => format!("stays: {why}"),
                (None, Some(to)) => format!("moves to {}", to.name),
                (None, None) => "leaves".to_string(),
            };
            format!("  {} {first}{then}", one.member.name)
        }));
        lines.extend((check.left_out > 0).then(|| format!("  {} more members are not shown", check.left_out)));
        lines.join("\n")
    })?;
    check.refused.map_or(Ok(()), |why| Err(Failure::new(crate::exit::Exit::Refused, why)))
}

async fn drain(name: &str, asked: WaitArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let node = client.set_node_service(name, NodeServiceView::Draining).await?;
    if asked.no_wait {
        return screen.show(&node, |node, _| {
            format!("{} is being drained; follow it with `pgstead node show {}`", node.name, node.name)
        });
    }
    let drained = wait::for_empty(client, name, asked.timeout, screen).await?;
    drained.kept_copies().try_for_each(|kept| screen.warn(&kept.message))?;
    screen.show(&drained, |node: &NodeView, _| {
        let kind = if node.members.is_empty() { "" } else { " running" };
        format!(
            "{} has no{kind} members any more; stop it, or allow new members on it with `pgstead node uncordon {}`",
            node.name, node.name
        )
    })
}
