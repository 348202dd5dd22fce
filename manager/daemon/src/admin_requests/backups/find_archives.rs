//! Finds a cluster's archives in the repositories. A name means the cluster that has it now. If none has it, the repositories are searched.

use crate::backups::detached_threads::blocking;
use crate::backups::peer_requests::Nodes;
use anyhow::anyhow;
use pgstead_api::backend::Rejected;
use pgstead_backups::{Archive, Catalog, Repository};
use pgstead_types::WallTime;
use pgstead_types::backups::Moment;
use pgstead_types::record::{ClusterRecord, Record, RepositoryRecord};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::timeout;

/// The time limits for sending the leader's WAL and for listing a repository. Their sum is below the API's timeout, so that a hung
/// repository does not hide the answers of the others.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(20);
const LIST_TIME_MAX: Duration = Duration::from_secs(40);

pub struct Source {
    pub archive: Archive,
    pub catalog: Catalog,
    /// Whether the cluster may have commits that this repository lacks, because its leader could not send them.
    pub is_behind: bool,
    /// The times from the start of the cluster's sleep until the request. The repository has every commit before them.
    pub asleep: Option<RangeInclusive<Moment>>,
}

/// Finds the cluster in the record that has this id or name.
pub fn live<'a>(record: &'a Record, source: &str) -> Option<&'a ClusterRecord> {
    source.parse().ok().and_then(|id| record.clusters.get(&id)).or_else(|| record.cluster_named(source))
}

/// Like [`find_any`], but fails if no repository is found.
pub async fn find(
    nodes: &Nodes,
    source: &str,
    only: Option<&str>,
) -> Result<Vec<(String, anyhow::Result<Source>)>, Rejected> {
    let found = find_any(nodes, source, only).await?;
    let source: String = source.chars().take(80).collect();
    let why = format!(
        "no repository has backups of {source:?}; `pgstead repository show NAME` lists the clusters in one, and an id selects an earlier cluster of the same name"
    );
    if found.is_empty() { Err(Rejected::Conflict { why }) } else { Ok(found) }
}

/// Searches the repositories for a cluster's backups. Returns each repository that has them, or that cannot be read, by name, with the
/// cluster's archive or the error.
pub async fn find_any(
    nodes: &Nodes,
    source: &str,
    only: Option<&str>,
) -> Result<Vec<(String, anyhow::Result<Source>)>, Rejected> {
    let record = nodes.consensus.record();
    let live = live(&record, source);
    let own = live.map(|cluster| &cluster.spec.repositories).filter(|names| !names.is_empty());
    let repositories: Vec<&RepositoryRecord> = match only {
        Some(name) => vec![record.repository(name)?],
        None => record.repositories.values().filter(|held| own.is_none_or(|own| own.contains(&held.name))).collect(),
    };
    let read =
        futures::future::join_all(repositories.iter().map(|repository| read(nodes, repository, live, source))).await;
    let found: Vec<_> =
        repositories.iter().zip(read).filter_map(|(held, read)| Some((held.name.clone(), read.transpose()?))).collect();
    let clusters: BTreeSet<_> =
        found.iter().filter_map(|(_, found)| Some(found.as_ref().ok()?.archive.cluster)).collect();
    let source: String = source.chars().take(80).collect();
    let why = format!(
        "several clusters were called {source}; name one by its id, which `pgstead repository show NAME` lists"
    );
    if clusters.len() > 1 { Err(Rejected::Conflict { why }) } else { Ok(found) }
}

async fn read(
    nodes: &Nodes,
    repository: &RepositoryRecord,
    live: Option<&ClusterRecord>,
    source: &str,
) -> anyhow::Result<Option<Source>> {
    let sender = live.filter(|cluster| cluster.spec.repositories.contains(&repository.name)).map(|cluster| cluster.id);
    let has_all = sender.is_some() && live.is_some_and(ClusterRecord::has_sent_last_commit);
    let since = live.filter(|cluster| has_all && cluster.is_asleep()).and_then(|cluster| cluster.sleep.since);
    let asleep = since.map(|since| Moment::from(since)..=Moment::from(WallTime::now()));
    let is_behind = match live.filter(|cluster| cluster.check_active().is_ok() && !has_all) {
        Some(cluster) => !nodes.flush(cluster.id, &repository.name, FLUSH_TIME_MAX).await,
        None => false,
    };
    let (repository, asked) =
        (repository.clone(), live.map_or_else(|| source.to_string(), |cluster| cluster.id.to_string()));
    let list = blocking(move || {
        let repository = Repository::open(&repository)?;
        let archive =
            sender.map_or_else(|| repository.find(&asked), |cluster| Ok(Some(repository.archive(cluster))))?;
        archive.map(|archive| Ok(Source { catalog: Catalog::read(&archive)?, archive, is_behind, asleep })).transpose()
    });
    timeout(LIST_TIME_MAX, list).await.map_err(|_| {
        anyhow!("the repository was not listed within {LIST_TIME_MAX:?}; `pgstead backup fetch` has no such limit")
    })?
}
