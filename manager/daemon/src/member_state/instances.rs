//! The Postgres instances of this node's members, so that code outside the members' tasks can query them.

use super::served_copies::ServedCopies;
use super::shared_answers::SharedAnswers;
use crate::tasks;
use pgstead_replication::AnyInstance;
use pgstead_replication::guard::StopMode;
use pgstead_replication::instance::{CloneProgress, WalNeeded};
use pgstead_replication::proc::ProcessId;
use pgstead_types::queries::{QueriesSeen, StatementsSeen};
use pgstead_types::sessions::SessionsSeen;
use pgstead_types::software::SoftwareUsed;
use pgstead_types::{Bytes, Epoch, MemberId, Tick};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The instance of each member on this node. Clones share the map.
#[derive(Clone, Default)]
pub struct Instances {
    by_member: Arc<Mutex<BTreeMap<MemberId, Arc<AnyInstance>>>>,
    served_copies: ServedCopies,
    queries: SharedAnswers<Result<QueriesSeen, String>>,
    statements: SharedAnswers<Result<StatementsSeen, String>>,
    /// When the host last announced its shutdown.
    shutdown: Arc<Mutex<Option<Tick>>>,
}

impl Instances {
    pub fn served_copies(&self) -> &ServedCopies {
        &self.served_copies
    }
    pub async fn standby_minimums(&self, member: MemberId) -> Result<BTreeMap<String, u64>, String> {
        self.get(member)?.standby_minimums().await.map_err(|error| error.to_string())
    }
    pub fn put(&self, member: MemberId, instance: Arc<AnyInstance>) {
        self.by_member.lock().expect("nothing panics while it holds the instances").insert(member, instance);
    }
    pub fn remove(&self, member: MemberId) {
        self.by_member.lock().expect("nothing panics while it holds the instances").remove(&member);
    }
    pub fn note_shutdown(&self) {
        *self.shutdown.lock().expect("nothing panics while it holds the time") = Some(Tick::now());
    }
    pub fn expects_shutdown(&self) -> bool {
        let noted = *self.shutdown.lock().expect("nothing panics while it holds the time");
        noted.is_some_and(|at| Tick::now().since(at) < pgstead_core::SHUTDOWN_TIME_MAX)
    }
    /// Shuts every Postgres down cleanly, and kills one that takes longer than `time_max`. The members' tasks must have ended.
    pub async fn stop_all(&self, time_max: Duration) {
        let all = self.by_member.lock().expect("nothing panics while it holds the instances").clone();
        let stop = |(member, instance): (MemberId, Arc<AnyInstance>)| async move {
            if let Err(error) = instance.stop(StopMode::Fast, time_max).await {
                tracing::warn!(%member, %error, "Postgres has not stopped cleanly, and is killed");
                let _ = instance.fence().await;
            }
            let _ = instance.release_guard().await;
        };
        futures::future::join_all(all.into_iter().map(stop)).await;
    }
    /// Whether the member has a task on this node.
    pub fn has(&self, member: MemberId) -> bool {
        self.get(member).is_ok()
    }
    pub(crate) fn get(&self, member: MemberId) -> Result<Arc<AnyInstance>, String> {
        let held = self.by_member.lock().expect("nothing panics while it holds the instances").get(&member).cloned();
        held.ok_or_else(|| "the member is not on this node".to_string())
    }
    /// The member's guard process, which is the parent of its postmaster, if a guard is running.
    pub async fn guard(&self, member: MemberId) -> Option<ProcessId> {
        Some(self.get(member).ok()?.guard_if_any().await?.process())
    }
    /// The client sessions on a member's Postgres.
    pub async fn sessions(&self, member: MemberId) -> Result<SessionsSeen, String> {
        self.get(member)?.sessions().await.map_err(|error| error.to_string())
    }
    /// The running queries on a member's Postgres. All viewers share one answer per second.
    pub async fn queries(&self, member: MemberId) -> Result<QueriesSeen, String> {
        let instance = self.get(member)?;
        let read = async move { instance.queries().await.map_err(|error| crate::error_chain::chain(&error)) };
        self.queries.get(member, Duration::from_secs(1), read).await
    }
    /// The top statements of a member's Postgres. They are read less often, because Postgres loads all their texts from a file.
    pub async fn top_statements(&self, member: MemberId) -> Result<StatementsSeen, String> {
        let instance = self.get(member)?;
        let read = async move { instance.top_statements().await.map_err(|error| crate::error_chain::chain(&error)) };
        self.statements.get(member, Duration::from_secs(5), read).await
    }
    /// Makes the next list of queries a new one, so that it shows the effect of a cancel.
    pub fn forget_queries(&self, member: MemberId) {
        self.queries.forget(member);
    }
    /// The extensions and other software that the cluster's databases use. The member must be the leader in `epoch`.
    pub async fn software_used(&self, member: MemberId, epoch: Epoch) -> Result<SoftwareUsed, String> {
        self.get(member)?.software_used(epoch).await.map_err(|error| error.to_string())
    }
    /// Checks that a copy of the member's volume alone is enough to start another cluster.
    pub async fn check_self_contained(&self, member: MemberId) -> Result<(), String> {
        let checked = self.get(member)?.check_self_contained().await;
        checked.map_err(|error| crate::error_chain::chain(&error))
    }
    /// Copies a member's data into an empty directory while its Postgres runs. `pool_free` is the free space in the target's pool.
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
    /// The WAL that a copy of the member's data will need for recovery. Call this before copying the data and the WAL.
    pub async fn wal_needed(&self, member: MemberId) -> Result<Option<WalNeeded>, String> {
        self.get(member)?.wal_needed().await.map_err(|error| crate::error_chain::chain(&error))
    }
    /// Whether the member still has the WAL that a copy of its data needs for recovery. `needed` comes from `wal_needed`, called before the
    /// copy.
    pub async fn still_has_wal(&self, member: MemberId, needed: &WalNeeded) -> Result<bool, String> {
        let instance = self.get(member)?;
        async { instance.on_host()?.still_has_wal(needed).await }
            .await
            .map_err(|error| crate::error_chain::chain(&error))
    }
    /// The contents of the member's `pg_control`. `None` if the member has no data yet.
    pub async fn control_file(&self, member: MemberId) -> Option<Vec<u8>> {
        const CONTROL_FILE_BYTES: usize = 8192;
        let instance = self.get(member).ok()?;
        let (files, path) = (instance.files(), instance.config().data_dir.join("global/pg_control"));
        let read = move || {
            let mut bytes = vec![0; CONTROL_FILE_BYTES];
            let count = files.open(&path).ok()?.fill(&mut bytes, 0).ok()?;
            bytes.truncate(count);
            Some(bytes)
        };
        tasks::spawn_blocking(read).await.ok()?
    }
    /// Reads one of the member's WAL segments.
    pub async fn segment(&self, member: MemberId, name: &str) -> Result<Vec<u8>, String> {
        self.get(member)?.read_segment(name).await.map_err(|error| error.to_string())
    }
}
