//! `pgstead cluster restore`, and a rollback from backups.

use super::dialog::{finish, type_the_name};
use crate::args::{RestoreArgs, RollbackArgs, WaitArgs};
use crate::exit::Failure;
use crate::screen::Screen;
use crate::{render, spec_file};
use pgstead_api::backups::{RestoreBody, RestorePurpose};
use pgstead_api::client::Client;
use pgstead_api::view::Health;
use pgstead_api::{Code, SpecChange};
use pgstead_types::EventKind;
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;

pub async fn to_new_cluster(args: &RestoreArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let RestoreArgs { name, repository, members, keep_passwords, dry_run, from_backup, .. } = args.clone();
    let file = read_file(args, client, screen).await?;
    let mut done = format!("cluster {name} serves; `pgstead cluster connection {name}` prints how to connect");
    if file.repositories.as_ref().is_none_or(|names| names.is_empty()) {
        done +=
            &format!("\nIt has no backups of its own until you run `pgstead cluster update {name} --repository NAME`");
    }
    let spec = args.settings.over(args.runtime.over(SpecChange { memory: args.memory.or(file.memory), ..file }));
    let name = Some(name);
    let body =
        RestoreBody { name, repository, members, keep_passwords, dry_run, from_backup, spec, ..args.target.body() };
    screen.note("checking the backups and the settings; on a busy host this can take minutes")?;
    match run(&args.source, &body, args.wait, &done, client, screen).await {
        Err(failure) if failure.code == Some(Code::Exists) => {
            Err(explain_taken_name(failure, &args.name, client).await)
        }
        outcome => outcome,
    }
}

/// Adds to "exists already" that the cluster with this name is deleted, or is still being created by an interrupted command.
async fn explain_taken_name(mut failure: Failure, name: &str, client: &Client) -> Failure {
    let cause = match client.cluster(name).await {
        Ok(held) if held.deleted_until.is_some() => {
            format!(
                "That cluster is deleted; `pgstead cluster delete {name} --purge` removes its data and frees the name"
            )
        }
        Ok(held) if held.health == Health::Creating => {
            "That cluster is still being created or restored; `pgstead operation list` shows the operation".to_string()
        }
        _ => return failure,
    };
    failure.message = format!("{}. {cause}", failure.message);
    failure
}

/// The changes that `--file` makes to the source's spec.
async fn read_file(args: &RestoreArgs, client: &Client, screen: &mut Screen<'_>) -> Result<SpecChange, Failure> {
    let Some(path) = &args.file else { return Ok(SpecChange::default()) };
    let source = client.backup(&args.source, args.repository.as_deref(), None).await?.newest_spec;
    let source: ClusterSpec = pgstead_types::json::from_value(&source).map_err(|why| {
        Failure::failed(format!("the source's spec is from a newer pgstead ({why}); upgrade pgstead"))
    })?;
    let source = ClusterSpec { name: args.name.clone(), ..source };
    let change = spec_file::read_change(path, screen.input, &source)?;
    change.check_schedule(&source).map_err(Failure::usage)?;
    if change.backups.is_some() || change.recovery_window.is_some() {
        super::removal::note_policy(&change.apply_to(source), screen)?;
    }
    Ok(change)
}

pub async fn in_place(
    cluster: &str,
    args: &RollbackArgs,
    done: &str,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let RollbackArgs { repository, keep_as, dry_run, from_backup, .. } = args.clone();
    let body = RestoreBody {
        purpose: RestorePurpose::InPlace,
        repository,
        keep_as,
        dry_run,
        from_backup,
        ..args.target.body()
    };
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
    view.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
    let Some(accepted) = &view.accepted else { return screen.show(&view, render::restore) };
    screen.note(&render::restore(&view, screen.width))?;
    let outcome = finish(client, accepted, wait, screen, done).await;
    if outcome.is_ok() && !wait.no_wait {
        // The restore has succeeded, whether or not its events can be read.
        let events = client.events(None, Some(&accepted.cluster.to_string()), Duration::ZERO).await;
        for event in events.map(|view| view.events).unwrap_or_default() {
            if matches!(event.kind, EventKind::RestoreFromOlderBackup | EventKind::RestoredPreparedTransactions) {
                screen.warn(&event.message)?;
            }
        }
    }
    outcome
}
