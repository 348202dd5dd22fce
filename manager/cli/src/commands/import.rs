//! `pgstead cluster import`.

use crate::args::{CreateArgs, ImportArgs};
use crate::exit::{Exit, Failure};
use crate::screen::Screen;
use crate::{address_file, render, spec, wait};
use pgstead_api::client::Client;
use pgstead_api::imports::ImportBody;
use serde_json::json;

pub async fn run(
    args: &ImportArgs,
    create: &CreateArgs,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let name = &create.name;
    let Some(file) = &args.from_file else {
        if let Some(link) = super::logical_import::link_of(name, client).await {
            return super::link::remove(&link, false, create.wait, client, screen).await;
        }
        client.finish_import(name).await?;
        return screen.show(&json!({ "finished": name }), |_, _| format!("pgstead has forgotten the source of {name}"));
    };
    let body = ImportBody {
        source: address_file::read("--from-file", file, screen.input)?,
        spec: spec::read(create, screen.input)?,
        allow_superusers: args.allow_superuser.iter().cloned().collect(),
    };
    if args.logical {
        return super::logical_import::run(args, body, create.wait, client, screen).await;
    }
    if args.dry_run {
        let plan = client.check_import(&body).await?;
        screen.show(&plan, render::import_plan)?;
        return match plan.obstacles.is_empty() {
            true => Ok(()),
            false => Err(Failure::new(Exit::Refused, "the import has obstacles; nothing was changed")),
        };
    }
    let begun = client.import_cluster(&body).await?;
    begun.notes.iter().try_for_each(|note| screen.note(note))?;
    match begun.operation {
        Some(operation) if create.wait.no_wait => {
            return screen.show(&begun, |_, _| format!("started; follow it with `pgstead operation wait {operation}`"));
        }
        Some(operation) => drop(wait::for_end(client, operation, create.wait.timeout, screen).await?),
        None => {}
    }
    screen.show(&begun, |begun, _| {
        format!(
            "cluster {name} follows {} and serves reads. Next:\n  pgstead cluster verify {name}\n  \
             pgstead cluster connection {name} --with-source\n  pgstead cluster promote {name}",
            begun.source
        )
    })
}
