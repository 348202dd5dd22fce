//! Shows and verifies backups without their cluster, which may be gone. The controller reads the repository itself.

use super::api_errors::refused;
use super::find_archives::{self, Source};
use super::restored_spec::newest_spec;
use crate::backups::detached_threads::{blocking, stoppable};
use crate::backups::peer_requests::Nodes;
use crate::backups::status::archive_view;
use pgstead_api::backend::Rejected;
use pgstead_api::view::{ArchiveView, BackupDetailView};
use pgstead_backups::{Progress, verify_stored};
use pgstead_types::{BackupId, WallTime};
use std::sync::Arc;

/// Verifies the cluster's archive in the first repository that holds it. Returns `None` if no repository does.
pub async fn verify(
    nodes: Nodes,
    source: String,
    only: Option<String>,
    progress: Arc<Progress>,
) -> anyhow::Result<Option<ArchiveView>> {
    let found = find_archives::find_any(&nodes, &source, only.as_deref()).await?;
    let Some((repository, found)) = found.into_iter().min_by_key(|(_, found)| found.is_err()) else { return Ok(None) };
    let archive = found?.archive;
    let cluster = archive.cluster;
    let catalog =
        stoppable(&progress, move |progress| verify_stored(&archive, WallTime::now().into(), progress)).await?;
    Ok(Some(archive_view(&nodes.consensus.record(), cluster, &repository, &catalog)))
}

/// Describes the backup `id`, or else the cluster's newest backup in any repository.
pub async fn show(
    nodes: &Nodes,
    source: &str,
    only: Option<&str>,
    id: Option<BackupId>,
) -> Result<BackupDetailView, Rejected> {
    let (mut candidates, mut failures) = (Vec::new(), Vec::new());
    for (repository, found) in find_archives::find(nodes, source, only).await? {
        match found {
            Ok(found) => {
                let place = found.catalog.backups.iter().rposition(|held| id.is_none_or(|id| id == held.manifest.id));
                candidates.extend(place.map(|place| (repository, found, place)));
            }
            Err(why) => failures.push(format!("repository {repository}: {why:#}")),
        }
    }
    let newest = candidates.into_iter().max_by_key(|(_, found, place)| found.catalog.backups[*place].manifest.end);
    let Some((repository, Source { archive, catalog, .. }, place)) = newest else {
        return Err(refused(match failures.is_empty() {
            true => "no repository has such a backup of this cluster; `pgstead backup list` shows them".to_string(),
            false => failures.join("; "),
        }));
    };
    let (record, cluster) = (nodes.consensus.record(), archive.cluster);
    let stored = blocking(move || archive.newest_spec()).await.map_err(refused)?;
    let manifest = &catalog.backups[place].manifest;
    Ok(BackupDetailView {
        cluster,
        backup: archive_view(&record, cluster, &repository, &catalog).backups.swap_remove(place),
        repository,
        postgres_major: manifest.postgres_major,
        timeline: manifest.end.timeline.0,
        start_position: manifest.start.to_string(),
        end_position: manifest.end.lsn.to_string(),
        spec: without_secrets(manifest.spec.clone()),
        newest_spec: without_secrets(newest_spec(record.clusters.get(&cluster), stored, &catalog).0),
    })
}

/// A stored spec may be of a newer pgstead, so it stays JSON.
fn without_secrets(mut spec: serde_json::Value) -> serde_json::Value {
    for (name, value) in spec.get_mut("settings").and_then(serde_json::Value::as_object_mut).into_iter().flatten() {
        if value.as_str().is_some_and(|text| pgstead_api::is_secret(name, text)) {
            *value = pgstead_api::HIDDEN.into();
        }
    }
    spec
}
