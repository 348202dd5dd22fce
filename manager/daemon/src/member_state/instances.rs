//! The Postgres of this node's members, for questions from outside their tasks.

use pgstead_replication::Instance;
use pgstead_replication::instance::{CloneProgress, WalNeeded};
use pgstead_replication::proc::ProcessId;
use pgstead_types::sessions::SessionsSeen;
use pgstead_types::software::SoftwareUsed;
use pgstead_types::{Bytes, Epoch, MemberId};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

/// Cheap to clone; all clones are the same.
#[derive(Clone, Default)]
pub struct Instances(Arc<Mutex<BTreeMap<MemberId, Arc<Instance>>>>);

impl Instances {
    pub fn put(&self, member: MemberId, instance: Arc<Instance>) {
        self.0.lock().expect("nothing panics while it holds the instances").insert(member, instance);
    }
    pub fn remove(&self, member: MemberId) {
        self.0.lock().expect("nothing panics while it holds the instances").remove(&member);
    }
    /// Whether the member has a task here.
    pub fn has(&self, member: MemberId) -> bool {
        self.get(member).is_ok()
    }
    pub(crate) fn get(&self, member: MemberId) -> Result<Arc<Instance>, String> {
        let held = self.0.lock().expect("nothing panics while it holds the instances").get(&member).cloned();
        held.ok_or_else(|| "the member is not on this node".to_string())
    }
    /// The parent of a member's Postgres, if there is one.
    pub async fn guard(&self, member: MemberId) -> Option<ProcessId> {
        Some(self.get(member).ok()?.guard_if_any().await?.process())
    }
    /// What the clients of a member are at.
    pub async fn sessions(&self, member: MemberId) -> Result<SessionsSeen, String> {
        self.get(member)?.sessions().await.map_err(|error| error.to_string())
    }
    /// What the databases of a member use that leads in this epoch.
    pub async fn software_used(&self, member: MemberId, epoch: Epoch) -> Result<SoftwareUsed, String> {
        self.get(member)?.software_used(epoch).await.map_err(|error| error.to_string())
    }
    /// Whether a copy of a member's volume can be another cluster's data.
    pub async fn check_self_contained(&self, member: MemberId) -> Result<(), String> {
        let checked = self.get(member)?.check_self_contained().await;
        checked.map_err(|error| crate::error_chain::chain(&error))
    }
    /// Copies a member's data while its Postgres runs, into an empty directory. `pool_free`: what its pool can still take.
    pub async fn copy_running(
        &self,
        member: MemberId,
        into: &Path,
        pool_free: Bytes,
        progress: CloneProgress<'_>,
    ) -> Result<(), String> {
        let copied = self.get(member)?.copy_running(into, pool_free, progress).await;
        copied.map_err(|error| crate::error_chain::chain(&error))
    }
    /// What a member's data needs of its log, before both are copied.
    pub async fn wal_needed(&self, member: MemberId) -> Result<Option<WalNeeded>, String> {
        self.get(member)?.wal_needed().await.map_err(|error| crate::error_chain::chain(&error))
    }
    /// Whether all of that is there still.
    pub async fn still_has_wal(&self, member: MemberId, needed: &WalNeeded) -> Result<bool, String> {
        self.get(member)?.still_has_wal(needed).await.map_err(|error| crate::error_chain::chain(&error))
    }
    /// What a member's Postgres notes of itself; `None` where it has no data yet.
    pub async fn control_file(&self, member: MemberId) -> Option<Vec<u8>> {
        let path = self.get(member).ok()?.config().data_dir.join("global/pg_control");
        tokio::task::spawn_blocking(move || pgstead_nofollow::read(path)).await.ok()?.ok()
    }
    /// A segment of a member's log.
    pub async fn segment(&self, member: MemberId, name: &str) -> Result<Vec<u8>, String> {
        self.get(member)?.read_segment(name).await.map_err(|error| error.to_string())
    }
}
