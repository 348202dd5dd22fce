//! `pgstead backup create`, `list`, `verify`, `mark` and `drill`.

use super::restore;
use crate::args::BackupCommands;
use crate::exit::{Exit, Failure};
use crate::screen::Screen;
use crate::{render, secret_file, wait};
use pgstead_api::backups::{RestoreBody, RestorePurpose, TakeBackup, VerifyBackups};
use pgstead_api::client::Client;
use pgstead_api::view::ArchiveView;

pub async fn run(command: &BackupCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        BackupCommands::List(of) => screen
            .show(&client.backups(&of.cluster, of.repository.as_deref()).await?, |all, width| {
                render::archives(all, width)
            }),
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
            let (taken, outcome) = in_each(&of.cluster, &of.repository, take, client, screen).await?;
            screen.show(&taken, |all, width| render::archives(all, width)).and(outcome)
        }
        BackupCommands::Verify(of) => {
            let verify = async |repository: Option<String>, screen: &mut Screen<'_>| {
                let ask = async |id| {
                    client.verify_backups(&of.cluster, &VerifyBackups { id, repository: repository.clone() }).await
                };
                Ok(wait::for_job(ask, screen).await?.1)
            };
            let (read, outcome) = in_each(&of.cluster, &of.repository, verify, client, screen).await?;
            screen.show(&read, |all, width| render::archives(all, width)).and(outcome)?;
            let is_bad = |one: &&ArchiveView| {
                one.has_gap
                    || one.backups.is_empty()
                    || !one.damaged.is_empty()
                    || one.backups.iter().any(|backup| backup.flaw.is_some())
            };
            read.iter().find(is_bad).map_or(Ok(()), |bad| {
                Err(Failure::failed(format!("backups or WAL in {} are missing or damaged; only the times above can be restored. Check the store", bad.repository)))
            })
        }
        BackupCommands::Mark { cluster, name } => screen
            .show(&client.create_restore_point(cluster, name).await?, |point, _| {
                format!("restore point {name} is at {}; restore to it with --named {name}", point.position)
            }),
        BackupCommands::Drill { of, target, sql, wait } => {
            let sql: Option<String> =
                sql.as_ref().map(|path| secret_file::read("--sql", path, screen.input)).transpose()?;
            let drill = async |repository: Option<String>, screen: &mut Screen<'_>| {
                let body =
                    RestoreBody { purpose: RestorePurpose::Drill, repository, sql: sql.clone(), ..target.body() };
                let done =
                    "the drill has passed: replay reached the planned position, and all tables and b-trees are intact";
                restore::run(&of.cluster, &body, *wait, done, client, screen).await
            };
            in_each(&of.cluster, &of.repository, drill, client, screen).await?.1
        }
    }
}

/// Works on one repository after the other: one that fails does not keep the others from their turn.
async fn in_each<T>(
    cluster: &str,
    only: &Option<String>,
    work: impl AsyncFn(Option<String>, &mut Screen<'_>) -> Result<T, Failure>,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(Vec<T>, Result<(), Failure>), Failure> {
    let names = if only.is_some() { Default::default() } else { client.cluster(cluster).await?.spec.repositories };
    if names.len() <= 1 {
        return Ok((vec![work(only.clone(), screen).await?], Ok(())));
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
