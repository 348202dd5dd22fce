//! The restore windows of several clusters, on one timeline.

use crate::visit::{Unread, Visit};
use crate::widgets::{Track, paths};
use futures::future::join_all;
use maud::html;
use pgstead_api::percent::encode;
use pgstead_api::view::{ArchiveView, ProtectionView, StatusClusterView};
use pgstead_types::WallTime;

/// A cluster in one of its repositories.
pub(crate) struct Window<'a> {
    pub(crate) cluster: &'a StatusClusterView,
    pub(crate) protection: &'a ProtectionView,
    /// The repository's listing, or the reason why there is none.
    pub(crate) archive: Result<ArchiveView, String>,
}

impl Window<'_> {
    pub(crate) fn track(&self, now: WallTime) -> Track {
        let label = html! {
            a href=(paths::cluster_page(&self.cluster.name, "backups")) { (self.cluster.name) }
            @if self.cluster.backups.len() > 1 { " " small { (self.protection.repository) } }
        };
        Track::new(label, self.archive.as_ref().ok(), Some(self.protection), now)
    }
}

/// Lists the repositories of the clusters that have any.
pub(crate) async fn read_windows<'a>(visit: &Visit, clusters: &[&'a StatusClusterView]) -> Vec<Window<'a>> {
    let clusters: Vec<&'a StatusClusterView> =
        clusters.iter().copied().filter(|cluster| !cluster.backups.is_empty()).collect();
    let requests: Vec<String> =
        clusters.iter().map(|cluster| format!("/v1/clusters/{}/backups", encode(&cluster.name))).collect();
    let mut reads = Vec::new();
    for request in &requests {
        reads.push(visit.get_slowly::<Vec<ArchiveView>>(request));
    }
    let mut windows = Vec::new();
    for (cluster, archives) in clusters.into_iter().zip(join_all(reads).await) {
        for protection in &cluster.backups {
            let archive = archives.iter().flatten().find(|archive| archive.repository == protection.repository);
            let why = || archives.as_ref().err().map_or_else(|| "not listed yet".to_string(), Unread::text);
            windows.push(Window { cluster, protection, archive: archive.cloned().ok_or_else(why) });
        }
    }
    windows
}
