//! `pgstead backup create`, `list`, `show`, `find`, `verify`, `keep`, `mark` and `drill`.

use super::{removal, restore};
use crate::args::{ArchiveArgs, BackupCommands};
use crate::exit::{Exit, Failure};
use crate::screen::Screen;
use crate::{render, secret_file, wait};
use pgstead_api::backups::{RestoreBody, RestorePurpose, TakeBackup, VerifyBackups};
use pgstead_api::client::Client;
use pgstead_api::stores::Keep;
use pgstead_api::view::ArchiveView;
use pgstead_api::{Code, SpecChange};
use pgstead_types::backups::{LossFilter, Moment};

pub async fn run(command: &BackupCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        BackupCommands::List(of) => {
            let all = client.backups(&of.cluster, of.repository.as_deref()).await?;
            screen.show(&all, |all, width| render::archives(all, width))?;
            let unread = all.iter().filter_map(|one| Some(format!("{}: {}", one.repository, one.failure.as_ref()?)));
            let unread = unread.collect::<Vec<_>>().join("; ");
            if unread.is_empty() {
                Ok(())
            } else {
                Err(Failure::failed(format!("cannot list the backups in {unread}")))
            }
        }
        BackupCommands::Show { of, backup } => {
            screen.show(&client.backup(&of.cluster, of.repository.as_deref(), *backup).await?, render::backup)
        }
        BackupCommands::Find(args) => {
            let filter = LossFilter {
                database: args.database.clone(),
                schema: args.schema.clone(),
                table: args.table.clone(),
                since: args.since.map(Moment::from),
                until: args.until.map(Moment::from),
                rows_min: args.min_rows,
            };
            let found = client.losses(&args.of.cluster, args.of.repository.as_deref(), &filter, args.limit).await?;
            screen.show(&found, render::losses)?;
            found.warnings.iter().try_for_each(|warning| screen.warn(&format!("losses may be missing: {warning}")))
        }
        BackupCommands::Create { of, member, full } => {
            let take = async |repository: Option<String>, screen: &mut Screen<'_>| {
                let body = TakeBackup { id: None, repository, member: member.clone(), full: *full };
                let (id, mut archive) = wait::for_job(
                    async |id| client.take_backup(&of.cluster, &TakeBackup { id, ..body.clone() }).await,
                    screen,
                )
                .await?;
                archive.backups.retain(|backup| backup.id == id);
                Ok(archive)
            };
            let (taken, outcome) = in_each(own_repositories(of, client).await?, of, take, screen).await?;
            screen.show(&taken, |all, width| render::archives(all, width)).and(outcome)
        }
        BackupCommands::Verify(of) => {
            let verify = async |repository: Option<String>, screen: &mut Screen<'_>| {
                let ask = async |id| {
                    client.verify_backups(&of.cluster, &VerifyBackups { id, repository: repository.clone() }).await
                };
                Ok(wait::for_job(ask, screen).await?.1)
            };
            let (read, outcome) = in_each(holding_repositories(of, client).await?, of, verify, screen).await?;
            screen.show(&read, |all, width| render::archives(all, width)).and(outcome)?;
            let is_bad = |one: &&ArchiveView| {
                one.has_gap
                    || one.restorable.is_empty()
                    || !one.damaged.is_empty()
                    || one.backups.iter().any(|backup| backup.flaw.is_some())
            };
            read.iter().find(is_bad).map_or(Ok(()), |bad| {
                Err(Failure::failed(format!("backups or WAL in {} are missing or damaged; only the times above can be restored. Check the store", bad.repository)))
            })
        }
        BackupCommands::Keep { of, backup, undo } => {
            let how_long = if *undo { Keep::ByPolicy } else { Keep::Forever };
            let archive = client.keep_backup(&of.cluster, of.repository.as_deref(), *backup, how_long).await?;
            let outcome = match how_long {
                Keep::Forever => format!("is kept; restore it with --backup {backup}"),
                Keep::ByPolicy => "is not kept; if the policy does not need it, retention deletes it in a day".into(),
            };
            screen.show(&archive, |archive, _| format!("backup {backup} in {} {outcome}", archive.repository))
        }
        BackupCommands::Remove(args) => removal::run(args, client, screen).await,
        BackupCommands::Mark { cluster, name } => screen
            .show(&client.create_restore_point(cluster, name).await?, |point, _| {
                format!("restore point {name} is at {}; restore to it with --named {name}", point.position)
            }),
        BackupCommands::Drill { of, target, from_backup, settings, sql, wait } => {
            let sql: Option<String> =
                sql.as_ref().map(|path| secret_file::read("--sql", path, screen.input)).transpose()?;
            let drill = async |repository: Option<String>, screen: &mut Screen<'_>| {
                let body = RestoreBody {
                    purpose: RestorePurpose::Drill,
                    repository,
                    sql: sql.clone(),
                    from_backup: *from_backup,
                    spec: settings.over(SpecChange::default()),
                    ..target.body()
                };
                let done = "the drill has passed: replay reached the planned position, all tables and b-trees are intact, and Postgres starts";
                restore::run(&of.cluster, &body, *wait, done, client, screen).await
            };
            in_each(holding_repositories(of, client).await?, of, drill, screen).await?.1
        }
    }
}

/// The repositories that the cluster backs up to. Empty if the command names one.
async fn own_repositories(of: &ArchiveArgs, client: &Client) -> Result<Vec<String>, Failure> {
    match of.repository {
        Some(_) => Ok(Vec::new()),
        None => Ok(Vec::from_iter(client.cluster(&of.cluster).await?.spec.repositories)),
    }
}

/// The cluster's repositories. For a cluster that is gone or has none, the repositories that hold its backups.
async fn holding_repositories(of: &ArchiveArgs, client: &Client) -> Result<Vec<String>, Failure> {
    let own = own_repositories(of, client).await;
    let is_gone = own.as_ref().is_err_and(|failure| failure.code == Some(Code::NotFound));
    if of.repository.is_some() || !(is_gone || own.as_ref().is_ok_and(Vec::is_empty)) {
        return own;
    }
    match client.backups(&of.cluster, None).await {
        Ok(all) => Ok(all.into_iter().map(|one| one.repository).collect()),
        // The request itself gives the reason.
        Err(_) => Ok(Vec::new()),
    }
}

/// Works on one repository after the other: one that fails does not keep the others from their turn.
async fn in_each<T>(
    names: Vec<String>,
    of: &ArchiveArgs,
    work: impl AsyncFn(Option<String>, &mut Screen<'_>) -> Result<T, Failure>,
    screen: &mut Screen<'_>,
) -> Result<(Vec<T>, Result<(), Failure>), Failure> {
    if names.len() <= 1 {
        return Ok((vec![work(of.repository.clone(), screen).await?], Ok(())));
    }
    let (mut done, mut failed) = (Vec::new(), Vec::new());
    for name in names {
        match work(Some(name.clone()), screen).await {
            Ok(result) => done.push(result),
            Err(failure) if failure.exit == Exit::Interrupted => return Err(failure),
            Err(failure) => failed.push(format!("{name}: {failure}")),
        }
    }
    Ok((done, if failed.is_empty() { Ok(()) } else { Err(Failure::failed(failed.join("\n"))) }))
}
