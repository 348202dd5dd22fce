//! Lists the clusters in a repository, with their names and restorable times. Each rollback and each restore creates a cluster with a new
//! id, so several clusters can have had the same name.

use crate::backups::detached_threads::blocking;
use anyhow::anyhow;
use futures::StreamExt;
use pgstead_api::caller::Caller;
use pgstead_api::view::HeldClusterView;
use pgstead_backups::{Archive, Catalog, Repository};
use pgstead_types::record::{Record, RepositoryRecord};
use pgstead_types::{ClusterId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time limit for listing all clusters of a repository. The same request may already have spent time on its own cluster.
const LIST_TIME_MAX: Duration = Duration::from_secs(20);
/// How many archives are listed in parallel. Each listing takes a thread.
const LISTINGS_MAX: usize = 8;
/// The most clusters that one message lists.
const NAMED_MAX: usize = 8;

/// Lists a repository's clusters, oldest first, because ids are version 7 UUIDs. With `called`, lists only clusters that have had that
/// name.
pub async fn list(
    record: &Record,
    repository: &RepositoryRecord,
    called: Option<&str>,
) -> anyhow::Result<Vec<HeldClusterView>> {
    let (until, held) = (Tick::now() + LIST_TIME_MAX, repository.clone());
    let open = move || Repository::open(&held).and_then(|opened| Ok((opened.clusters()?, opened)));
    let (pairs, opened) = before(until, open).await?;
    let mut names = BTreeMap::<ClusterId, Vec<String>>::new();
    pairs.into_iter().for_each(|(id, name)| names.entry(id).or_default().push(name));
    names.retain(|_, names| called.is_none_or(|called| names.iter().any(|name| name == called)));
    let mut listings = Vec::new();
    // Read the archives of the newest clusters first, so that a listing that runs out of time lacks only details of the oldest.
    for (id, names) in names.into_iter().rev() {
        let present = record.clusters.get(&id).map(|cluster| cluster.spec.name.clone());
        listings.push(describe(opened.archive(id), present, names, until));
    }
    let mut all: Vec<_> = futures::stream::iter(listings).buffer_unordered(LISTINGS_MAX).collect().await;
    all.sort_by_key(|view| view.id);
    Ok(all)
}

async fn describe(archive: Archive, present: Option<String>, names: Vec<String>, until: Tick) -> HeldClusterView {
    let name = present.or_else(|| names.first().filter(|_| names.len() == 1).cloned());
    let mut view =
        HeldClusterView { id: archive.cluster, name, names, restorable: Vec::new(), stored_bytes: 0, failure: None };
    match before(until, move || Ok((Catalog::read(&archive)?, archive.newest_spec()?))).await {
        Ok((catalog, spec)) => {
            view.name = view.name.or_else(|| Some(spec?["name"].as_str()?.to_string()));
            view.restorable = catalog.restorable().into_iter().map(Into::into).collect();
            view.stored_bytes = catalog.size().0;
        }
        Err(why) => view.failure = Some(format!("{why:#}")),
    }
    view
}

async fn before<T: Send + 'static>(
    until: Tick,
    work: impl FnOnce() -> pgstead_backups::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let late = || anyhow!("not listed within {LIST_TIME_MAX:?}; try `pgstead backup list` with the cluster's id");
    match until.since(Tick::now()) {
        Duration::ZERO => Err(late()),
        left => tokio::time::timeout(left, blocking(work)).await.map_err(|_| late())?,
    }
}

/// The clusters that a message may name besides the request's `own`.
pub struct Others<'a> {
    pub record: &'a Record,
    pub own: Option<ClusterId>,
    /// Without a caller, a message names none, because it is recorded where every token of the cluster reads it.
    pub caller: Option<&'a Caller>,
}

impl Others<'_> {
    fn contains(&self, cluster: ClusterId) -> bool {
        Some(cluster) != self.own && self.caller.is_some_and(|caller| caller.sees_backups_of(cluster, self.record))
    }
}

/// Describes the other clusters that have had this name, with their restorable times, for an error message. Returns `None` if there are
/// none.
pub async fn namesakes(name: &str, only: Option<&str>, others: &Others<'_>) -> Option<String> {
    let record = others.record;
    let repositories: Vec<_> =
        record.repositories.values().filter(|held| only.is_none_or(|only| only == held.name)).collect();
    let lists = futures::future::join_all(repositories.iter().map(|held| list(record, held, Some(name)))).await;
    let mut lines = BTreeSet::new();
    for (repository, all) in repositories.iter().zip(lists) {
        for view in all.into_iter().flatten().filter(|view| others.contains(view.id)) {
            let Some((first, last)) = view.restorable.first().zip(view.restorable.last()) else { continue };
            let renamed = view.name.filter(|last| last != name).map(|last| format!(" (last called {last})"));
            let (id, renamed) = (view.id, renamed.unwrap_or_default());
            lines.insert(format!("{id}{renamed} in {}, from {} to {}", repository.name, first.from, last.until));
        }
    }
    let newest: Vec<String> = lines.into_iter().rev().take(NAMED_MAX).collect();
    (!newest.is_empty()).then(|| {
        format!(
            "These clusters have had the name {name}, and `pgstead cluster restore ID NAME` restores them: {}",
            newest.join("; ")
        )
    })
}

/// Returns a warning if other clusters have had this name, because the operator may mean one of them. It reads only names, not catalogs.
pub async fn warn_of_namesakes(
    repository: &RepositoryRecord,
    name: &str,
    own: ClusterId,
    lineage: &[ClusterId],
    others: &Others<'_>,
) -> Option<String> {
    let held = repository.clone();
    let pairs = before(Tick::now() + LIST_TIME_MAX, move || Repository::open(&held)?.clusters()).await.ok()?;
    warning(&repository.name, &pairs, name, own, lineage, others)
}

fn warning(
    repository: &str,
    pairs: &[(ClusterId, String)],
    name: &str,
    own: ClusterId,
    lineage: &[ClusterId],
    others: &Others<'_>,
) -> Option<String> {
    let others =
        pairs.iter().rev().filter(|(id, called)| called == name && others.contains(*id) && !lineage.contains(id));
    let others: Vec<String> = others.take(NAMED_MAX).map(|(id, _)| id.to_string()).collect();
    (!others.is_empty()).then(|| {
        format!(
            "{name} means the cluster {own} here, but other clusters have had that name: {}. `pgstead repository show \
             {repository}` has their times; give an id to restore one of them",
            others.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::access::tokens::{FOUNDING, Role, Scope};

    #[test]
    fn only_an_admin_is_told_of_a_namesake_that_is_gone() {
        let (record, gone, own) = (Record::default(), ClusterId::from_u128(1), ClusterId::from_u128(2));
        let pairs = [(gone, "app".to_string()), (own, "app".to_string())];
        let told = |role: Option<Role>| {
            let caller = role.map(|role| Caller { token: FOUNDING, name: "ci".into(), role, scope: Scope::Deployment });
            warning(
                "main",
                &pairs,
                "app",
                own,
                &[],
                &Others { record: &record, own: Some(own), caller: caller.as_ref() },
            )
        };
        assert!(told(Some(Role::Admin)).unwrap().contains(&format!("have had that name: {gone}. ")));
        assert_eq!((told(Some(Role::Owner)), told(None)), (None, None));
    }

    #[test]
    fn the_cluster_before_an_upgrade_is_no_namesake() {
        let (record, old, own) = (Record::default(), ClusterId::from_u128(1), ClusterId::from_u128(2));
        let pairs = [(old, "app".to_string()), (own, "app".to_string())];
        let caller = Caller { token: FOUNDING, name: "ci".into(), role: Role::Admin, scope: Scope::Deployment };
        let others = Others { record: &record, own: Some(own), caller: Some(&caller) };
        assert_eq!(warning("main", &pairs, "app", own, &[old], &others), None);
    }
}
