//! Periodically lists the Postgres extensions, libraries and locales on this host, and those that the clusters led from this node use. Each
//! controller gets the list once, and again after a change.

use crate::host::command;
use crate::host::installations::Installations;
use crate::images::Images;
use crate::images::installation::{self, Files};
use crate::member::settings_check::memory_of_host;
use crate::member_state::instances::Instances;
use crate::member_state::latest_reports::Reports;
use crate::tasks;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::software::SoftwareSeen;
use pgstead_types::{ClusterId, MemberId, NodeId};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;

/// How often the installed software is listed. An operator who has installed a package waits up to this long for pgstead to notice.
const LIST_EVERY: Duration = Duration::from_secs(30);
/// How often the software is listed while a leader on this node could not yet be asked which extensions, libraries and locales its cluster
/// uses.
const LIST_SOON: Duration = Duration::from_secs(2);

/// The latest list of installed and used software. Clones share it.
#[derive(Clone, Default)]
pub struct Software(Arc<Mutex<Held>>);

#[derive(Default)]
struct Held {
    seen: Arc<SoftwareSeen>,
    /// A counter that increases whenever the list of installed and used software changes. It is 0 before the first listing.
    change: u64,
}

impl Software {
    fn held(&self) -> MutexGuard<'_, Held> {
        self.0.lock().expect("nothing panics while it holds what was seen")
    }

    /// The list of installed and used software. `None` before the first listing.
    pub fn latest(&self) -> Option<Arc<SoftwareSeen>> {
        let held = self.held();
        (held.change > 0).then(|| Arc::clone(&held.seen))
    }

    fn put(&self, seen: SoftwareSeen) {
        let mut held = self.held();
        if held.change == 0 || *held.seen != seen {
            (held.seen, held.change) = (Arc::new(seen), held.change + 1);
        }
    }

    /// Lists the software periodically until `stop`.
    pub async fn run(
        self,
        consensus: Consensus<TokioRuntime>,
        instances: Instances,
        postgres: Installations,
        images: Images,
        reports: Reports,
        mut stop: watch::Receiver<bool>,
    ) {
        let (mut news, mut directories) = (images.watch_news(), Directories::new());
        loop {
            let installed = postgres.by_major.clone();
            let list = tasks::spawn_blocking(move || (list_installed(&installed, &mut directories), directories));
            let (mut seen, known) = list.await.unwrap_or_default();
            directories = known;
            seen.passed_over.clone_from(&postgres.passed_over);
            seen.containers = Some(images.observe().await);
            let record = consensus.record();
            seen.used = self.held().seen.used.clone();
            // Keep reporting which software a cluster uses even after its leader has moved to another node. The list is useful until that
            // node has reported its own.
            seen.used.retain(|cluster, _| record.clusters.contains_key(cluster));
            let mut wait = LIST_EVERY;
            for (cluster, leader) in led_from(&record, consensus.node()) {
                match instances.software_used(leader, cluster.epoch).await {
                    Ok(used) => _ = seen.used.insert(cluster.id, used),
                    Err(error) => {
                        tracing::debug!(cluster = %cluster.spec.name, %error, "cannot check which software it uses now");
                        wait = LIST_SOON;
                    }
                }
            }
            let has_image_news = self.held().seen.containers != seen.containers;
            self.put(seen);
            if has_image_news {
                reports.changed.notify_one();
            }
            let known = Arc::clone(&self.held().seen);
            tokio::select! {
                goes_on = await_next(&consensus, &mut stop, &known, wait) => if !goes_on { return },
                Ok(()) = news.changed() => {}
            }
        }
    }
}

/// Waits until this host's software is due to be listed again, or only briefly if a member on this node has just become a leader. Returns
/// `false` if the daemon is stopping.
async fn await_next(
    consensus: &Consensus<TokioRuntime>,
    stop: &mut watch::Receiver<bool>,
    seen: &SoftwareSeen,
    wait: Duration,
) -> bool {
    let mut record = consensus.watch_record();
    let is_new = |consensus: &Consensus<TokioRuntime>| {
        let epoch = |cluster: ClusterId| seen.used.get(&cluster).map(|used| used.epoch);
        let record = consensus.record();
        led_from(&record, consensus.node()).any(|(cluster, _)| epoch(cluster.id) != Some(cluster.epoch))
    };
    let soon = async {
        while !is_new(consensus) {
            if record.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
        tokio::time::sleep(LIST_SOON).await;
    };
    tokio::select! {
        () = crate::stop_signal::stopped(stop) => false,
        () = tokio::time::sleep(wait) => true,
        () = soon => true,
    }
}

fn led_from(record: &Record, node: NodeId) -> impl Iterator<Item = (&ClusterRecord, MemberId)> {
    record.clusters_on(node).filter_map(|(cluster, member)| {
        let leads = cluster.is_confirmed() && cluster.leadership.leader() == Some(member.id);
        leads.then_some((cluster, member.id))
    })
}

/// The share and library directories for the real path of each directory of programs. Asking for them starts two processes.
type Directories = BTreeMap<PathBuf, (PathBuf, PathBuf)>;

fn list_installed(postgres: &BTreeMap<u16, PathBuf>, directories: &mut Directories) -> SoftwareSeen {
    let installations = postgres.iter().map(|(major, bin)| {
        let read = |(share, library): (PathBuf, PathBuf)| installation::read(Files::OfHost, &share, &library);
        let found = bin.canonicalize().ok().and_then(|real| {
            let found = directories.get(&real).cloned().or_else(|| command::postgres_directories(bin))?;
            directories.insert(real, found.clone());
            Some(read(found))
        });
        (*major, found.unwrap_or_default())
    });
    let locales = command::locales().unwrap_or_default();
    SoftwareSeen {
        postgres: installations.collect(),
        locales: installation::locales_in(&locales),
        used: BTreeMap::new(),
        memory: memory_of_host(),
        containers: None,
        passed_over: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_replaced_only_when_something_has_changed() {
        let software = Software::default();
        assert!(software.latest().is_none(), "nothing was looked at");
        software.put(SoftwareSeen::default());
        let first = software.latest().unwrap();
        software.put(SoftwareSeen::default());
        assert!(Arc::ptr_eq(&first, &software.latest().unwrap()));
        software.put(SoftwareSeen { locales: ["C.utf8".to_string()].into(), ..SoftwareSeen::default() });
        assert_ne!(software.latest(), Some(first));
    }
}
