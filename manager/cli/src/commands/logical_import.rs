//! `pgstead cluster import --logical`, and `pgstead cluster promote` for such a cluster.

use super::dialog::type_the_name;
use super::link::{await_steady, finish_cutover};
use crate::args::{ImportArgs, PromoteArgs, WaitArgs};
use crate::exit::{Exit, Failure};
use crate::render::links as render;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::imports::ImportBody;
use pgstead_api::links::{LinkSourceBody, LinkView, LogicalImportBody, PromoteLink};

/// The link that imports this cluster. After an error, the caller's own request reports it.
pub async fn link_of(cluster: &str, client: &Client) -> Option<LinkView> {
    let name = client.cluster(cluster).await.ok()?.name;
    client.links().await.ok()?.into_iter().find(|link| link.kind == "import" && link.to == name)
}

pub async fn run(
    args: &ImportArgs,
    body: ImportBody,
    wait: WaitArgs,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let (name, also_databases) = (body.spec.name.clone(), args.also_database.iter().cloned().collect());
    let body = LogicalImportBody {
        spec: body.spec,
        source: body.source,
        allow_superusers: body.allow_superusers,
        also_databases,
    };
    if args.dry_run {
        let plan = client.check_logical_import(&body).await?;
        screen.show(&plan, render::import_plan)?;
        return match plan.obstacles.is_empty() {
            true => Ok(()),
            false => Err(Failure::new(Exit::Refused, "the import has obstacles; nothing was changed")),
        };
    }
    let begun = match link_of(&name, client).await {
        Some(link) => client.change_link_source(&link.name, &LinkSourceBody { source: body.source }).await?,
        None => {
            client.import_logically(&body).await?.notes.iter().try_for_each(|note| screen.note(note))?;
            client.link(&name).await?
        }
    };
    let link = await_steady(begun, wait, client, screen).await?;
    if let Some(why) = &link.failure {
        let next = format!(
            "pgstead keeps trying. Correct that and repeat this command, or run `pgstead cluster delete {name}`"
        );
        return Err(Failure::failed(format!("{why}\n{next}")));
    }
    screen.show(&link, |link, width| match link.state.as_str() {
        "following" => format!(
            "cluster {name} follows {}, and takes no clients yet. Next:\n  pgstead cluster verify {name}\n  pgstead cluster promote {name}",
            link.from
        ),
        _ => render::one(link, width),
    })
}

pub async fn promote(
    args: &PromoteArgs,
    link: &LinkView,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let (name, source) = (&link.to, &link.from);
    if args.stop_source.is_some() {
        return Err(Failure::usage(
            "a logical import fences its source, which must keep running; leave out --stop-source",
        ));
    }
    if args.cancel {
        return screen.show(&client.cancel_cutover(&link.name).await?, |_, _| "the cutover is cancelled".to_string());
    }
    if link.state == "promoted" {
        return screen.show(link, |_, _| format!("{name} already takes the writes"));
    }
    if args.accept_data_loss {
        let text = format!(
            "Commits and large objects that have not reached {name} are lost, and materialized views need a refresh. Sequences outside serial and identity columns may repeat values. {source} is not fenced, and must stay closed."
        );
        if args.yes { screen.warn(&text)? } else { type_the_name(name, &text, "promoting", screen)? }
    }
    let asked = PromoteLink { no_way_back: args.no_way_back, accept_data_loss: args.accept_data_loss };
    finish_cutover(client.promote_link(&link.name, asked).await?, args.wait, client, screen).await
}
