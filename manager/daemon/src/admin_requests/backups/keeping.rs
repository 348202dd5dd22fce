//! Runs `backup keep` and its undo on the controller. It needs no leader, so it also serves clusters that are gone.

use super::api_errors::refused;
use super::find_archives::{self, Source};
use crate::backups::Backups;
use crate::backups::detached_threads::in_time;
use crate::backups::status::archive_view;
use pgstead_api::backend::Rejected;
use pgstead_api::stores::Keep;
use pgstead_api::view::ArchiveView;
use pgstead_backups::{keep, release};
use pgstead_types::BackupId;

pub async fn change(
    backups: &Backups,
    source: &str,
    only: Option<&str>,
    id: BackupId,
    how_long: Keep,
) -> Result<ArchiveView, Rejected> {
    let (repository, Source { archive, catalog, .. }) = find(backups, source, only, id).await?;
    // `keep` would notice a removal by itself, but might leave its mark on a backup that is half deleted.
    let turn = backups.removal_turn.clone().try_lock_owned();
    let turn =
        turn.map_err(|_| refused("backups are being removed or kept right now; try again when that has ended"))?;
    let (record, cluster) = (backups.nodes.consensus.record(), archive.cluster);
    let work = move || {
        let _turn = turn;
        match how_long {
            Keep::Forever => keep(&archive, &catalog, id),
            Keep::ByPolicy => release(&archive, id),
        }
    };
    let catalog = in_time(&record.repository(&repository)?.location, work).await.map_err(refused)?;
    tracing::info!(%cluster, %repository, backup = %id, ?how_long, "a backup's retention has changed");
    let mut view = archive_view(&record, cluster, &repository, &catalog);
    view.backups.retain(|backup| backup.id == id);
    Ok(view)
}

/// A backup's id exists in only one repository.
async fn find(backups: &Backups, source: &str, only: Option<&str>, id: BackupId) -> Result<(String, Source), Rejected> {
    let mut failures = Vec::new();
    for (repository, found) in find_archives::find(&backups.nodes, source, only).await? {
        match found {
            Ok(found) if found.catalog.backups.iter().any(|held| held.manifest.id == id) => {
                return Ok((repository, found));
            }
            Ok(_) => {}
            Err(why) => failures.push(format!("repository {repository}: {why:#}")),
        }
    }
    Err(refused(match failures.is_empty() {
        true => format!("no repository has a backup {id} of this cluster; `pgstead backup list` shows them"),
        false => failures.join("; "),
    }))
}
