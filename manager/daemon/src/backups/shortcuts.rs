//! Judges a replay that did not begin with a whole backup, but with some of its files or with a snapshot.

use super::detached_threads::stoppable;
use pgstead_backups::Shortcut;
use pgstead_replication::AnyInstance;
use pgstead_replication::instance::Replayed;
use pgstead_types::backups::{NeededTables, Objects};
use pgstead_types::record::{Recovers, Restored};
use std::sync::Arc;

/// The tables that suffice for the copy of a table recovery. A microVM takes in all files anyway.
pub fn needed_tables(instance: &AnyInstance, from: &Restored) -> Option<NeededTables> {
    let recovers = from.recovers.as_deref().filter(|_| from.drill && instance.on_host().is_ok())?;
    let mut needed = NeededTables { database: Some(recovers.wanted.database.clone()), ..NeededTables::default() };
    match &recovers.wanted.objects {
        _ if recovers.dry_run => {}
        Objects::Tables(tables) => needed.tables.extend(tables.iter().map(|table| match &table.schema {
            Some(schema) => format!("{schema}.{}", table.name),
            None => table.name.clone(),
        })),
        Objects::Schema(schema) => needed.schemas.push(schema.clone()),
        Objects::Database | Objects::Accident(_) => needed.is_whole_database = true,
    }
    Some(needed)
}

/// Replays the WAL. After any error, the caller begins again with more of the backup.
pub async fn replay(instance: &AnyInstance, from: &Restored, shortcut: &Shortcut) -> anyhow::Result<Replayed> {
    let stop = if let Shortcut::Snapshot { stop, .. } = shortcut { *stop } else { from.stop };
    if instance.replay_restored(stop).await? == Replayed::InPart {
        return Ok(Replayed::InPart);
    }
    let (finished, data_dir) = (shortcut.clone(), instance.config().data_dir.clone());
    stoppable(&Arc::default(), move |progress| finished.finish(&data_dir, progress)).await?;
    if let Shortcut::Partial { left_out } = shortcut {
        let Some(Recovers { wanted, dry_run, .. }) = from.recovers.as_deref() else {
            anyhow::bail!("only a table recovery can use a part of a backup");
        };
        // The files were chosen without Postgres. Its own catalogs have the last word.
        if !dry_run && instance.restored_databases().await?.contains(&wanted.database) {
            let files = instance.on_host()?.restored_files(wanted).await?;
            if let Some(file) = files.iter().find(|file| left_out.contains(*file)) {
                anyhow::bail!("the tables need {file}, which was not fetched");
            }
        }
    }
    Ok(Replayed::Whole)
}
