//! `pgstead cluster restore`, and a rollback from backups.

use super::dialog::{finish, type_the_name};
use crate::args::{RestoreArgs, RollbackArgs, WaitArgs};
use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use pgstead_api::backups::{RestoreBody, RestorePurpose};
use pgstead_api::client::Client;

pub async fn to_new_cluster(args: &RestoreArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let RestoreArgs { name, repository, members, keep_passwords, dry_run, .. } = args.clone();
    let done = format!(
        "cluster {name} serves; `pgstead cluster connection {name}` prints how to connect\n\
         It has no backups of its own until you run `pgstead cluster update {name} --repository NAME`"
    );
    let body = RestoreBody { name: Some(name), repository, members, keep_passwords, dry_run, ..args.target.body() };
    run(&args.source, &body, args.wait, &done, client, screen).await
}

pub async fn in_place(
    cluster: &str,
    args: &RollbackArgs,
    done: &str,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let RollbackArgs { repository, keep_as, dry_run, .. } = args.clone();
    let body = RestoreBody { purpose: RestorePurpose::InPlace, repository, keep_as, dry_run, ..args.target.body() };
    if !args.yes && !dry_run {
        let plan = client.restore(cluster, &RestoreBody { dry_run: true, ..body.clone() }).await?.plan;
        let text = format!(
            "Clients of {} will see the data of {}. The cluster keeps serving until the restore is complete. Later \
             writes are kept aside, and clients will not see them.",
            plan.source.name, plan.moment
        );
        type_the_name(&plan.source.name, &text, "rolling back", screen)?;
    }
    run(cluster, &body, args.wait, done, client, screen).await
}

pub async fn run(
    source: &str,
    body: &RestoreBody,
    wait: WaitArgs,
    done: &str,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let view = client.restore(source, body).await?;
    let Some(accepted) = &view.accepted else { return screen.show(&view, render::restore) };
    screen.note(&render::restore(&view, screen.width))?;
    finish(client, accepted, wait, screen, done).await
}
