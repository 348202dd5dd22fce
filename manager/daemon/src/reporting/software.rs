//! Periodically lists the Postgres extensions, libraries and locales on this host, and those that the clusters led from this node use. Each
//! controller gets the list once, and again after a change.

use crate::host::command;
use crate::member::settings_check::memory_of_host;
use crate::member_state::instances::Instances;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::software::{Installation, NAMES_MAX, SoftwareSeen, library_key, locale_key};
use pgstead_types::{ClusterId, MemberId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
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
        postgres: BTreeMap<u16, PathBuf>,
        mut stop: watch::Receiver<bool>,
    ) {
        loop {
            let installed = postgres.clone();
            let mut seen = tokio::task::spawn_blocking(move || list_installed(&installed)).await.unwrap_or_default();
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
            self.put(seen);
            let known = Arc::clone(&self.held().seen);
            if !await_next(&consensus, &mut stop, &known, wait).await {
                return;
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

fn list_installed(postgres: &BTreeMap<u16, PathBuf>) -> SoftwareSeen {
    let installations = postgres.iter().map(|(major, bin)| {
        let found = command::postgres_directories(bin).map(|(share, library)| installation(&share, &library));
        (*major, found.unwrap_or_default())
    });
    let locales = command::locales().unwrap_or_default();
    SoftwareSeen {
        postgres: installations.collect(),
        locales: locales.lines().take(NAMES_MAX).map(|name| locale_key(name.trim())).collect(),
        used: BTreeMap::new(),
        memory: memory_of_host(),
    }
}

fn installation(share: &Path, library: &Path) -> Installation {
    let files = |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let ends = |path: &PathBuf, with: &str| path.extension().is_some_and(|end| end == with);
    let extension = |path: PathBuf| {
        let name = path.file_stem()?.to_str()?.to_string();
        Some((name, default_version(&fs::read_to_string(&path).ok()?)?))
    };
    let controls = files(&share.join("extension")).filter(|path| ends(path, "control"));
    let libraries = files(library).filter(|path| ends(path, "so"));
    Installation {
        extensions: controls.filter_map(extension).take(NAMES_MAX).collect(),
        libraries: libraries
            .filter_map(|path| Some(library_key(path.to_str()?)))
            .take(NAMES_MAX)
            .collect::<BTreeSet<_>>(),
    }
}

/// Reads a line such as `default_version = '1.8'` from an extension's control file.
fn default_version(control: &str) -> Option<String> {
    let value = control.lines().find_map(|line| {
        let (name, value) = line.split_once('=')?;
        (name.trim() == "default_version").then_some(value)
    })?;
    let value = value.trim();
    let quoted = value.strip_prefix('\'').and_then(|value| value.split('\'').next());
    Some(quoted.unwrap_or_else(|| value.split('#').next().unwrap_or(value).trim()).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_installation_is_read_from_its_directories() {
        let directory = tempfile::tempdir().unwrap();
        let (share, library) = (directory.path().join("share"), directory.path().join("lib"));
        fs::create_dir_all(share.join("extension")).unwrap();
        fs::create_dir_all(&library).unwrap();
        for (name, text) in [
            ("hstore.control", "# hstore extension\ncomment = 'pairs = values'\ndefault_version = '1.8'\n"),
            ("plain.control", "default_version = 2.0 # the second\n"),
            ("broken.control", "comment = 'no version'\n"),
            ("hstore--1.4.sql", "SELECT 1"),
        ] {
            fs::write(share.join("extension").join(name), text).unwrap();
        }
        fs::write(library.join("hstore.so"), "").unwrap();
        fs::write(library.join("pgxs"), "").unwrap();
        let found = installation(&share, &library);
        let versions: Vec<_> =
            found.extensions.iter().map(|(name, version)| (name.as_str(), version.as_str())).collect();
        assert_eq!(versions, [("hstore", "1.8"), ("plain", "2.0")]);
        assert_eq!(Vec::from_iter(&found.libraries), ["hstore"]);
        assert_eq!(installation(Path::new("/nowhere"), Path::new("/nowhere")), Installation::default());
    }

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
