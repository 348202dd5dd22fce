//! Creates the roles and databases that the record names, and sets their passwords. This runs in the background on the leader after every
//! change of the record. It also checks periodically whether a password was changed with SQL.

use super::recreated_objects::Recreated;
use crate::member::is_steady;
use crate::tasks;
use pgstead_replication::instance::{ObjectsWanted, PasswordsSeen};
use pgstead_replication::{AnyInstance, InstanceError};
use pgstead_types::objects::ObjectsSeen;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::{ClientAccess, MemberReport};
use pgstead_types::{Epoch, Tick};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

/// How often roles, databases and passwords are checked while the record does not change.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// How soon a check is retried after a temporary error. A statement that Postgres refused waits for the next regular check.
const RETRY_AFTER: Duration = Duration::from_secs(5);

struct Ensured {
    seen: Result<ObjectsSeen, InstanceError>,
    passwords: PasswordsSeen,
    /// The names of all objects in the spec.
    named: BTreeSet<String>,
    recreated: Vec<String>,
}

/// The state of the leader's checks of roles and databases.
#[derive(Default)]
pub struct ObjectsWatch {
    seen: Option<(Epoch, ObjectsSeen)>,
    passwords: PasswordsSeen,
    /// The check that is running in the background.
    running_check: Option<JoinHandle<Ensured>>,
    /// When the last check began, and the cluster's revision at that time.
    last: Option<(Tick, u64)>,
    failed: bool,
    pub recreated: Recreated,
}

impl ObjectsWatch {
    /// On the leader, starts a check of roles and databases if one is due. `done` is notified when the check ends.
    pub async fn look(
        &mut self,
        instance: &Arc<AnyInstance>,
        cluster: &ClusterRecord,
        report: &MemberReport,
        done: &Arc<Notify>,
    ) -> Option<ObjectsSeen> {
        if let Some(ended) = self.running_check.take_if(|running_check| running_check.is_finished()) {
            self.note(cluster, ended.await);
        }
        let leads = cluster.is_confirmed()
            && cluster.leadership.leader() == Some(report.member)
            && report.as_primary().is_some_and(|primary| primary.epoch == Some(cluster.epoch));
        if !leads || !is_steady(report) {
            self.seen = None;
            self.last = None;
            self.recreated.on_standby();
            return None;
        }
        let now = Tick::now();
        let every = if self.failed { RETRY_AFTER } else { CHECK_EVERY };
        let due = self.last.is_none_or(|(at, revision)| {
            let is_news = revision != cluster.revision && !self.failed;
            is_news || now.since(at) >= every
        });
        if due && self.running_check.is_none() && has_own_passwords(instance, cluster, report).await {
            self.last = Some((now, cluster.revision));
            self.running_check = Some(self.begin(instance, cluster, done));
        }
        let (_, seen) = self.seen.as_ref().filter(|(epoch, _)| *epoch == cluster.epoch)?;
        Some(ObjectsSeen { recreated: self.recreated.unrecorded(), ..seen.clone() })
    }

    fn begin(
        &mut self,
        instance: &Arc<AnyInstance>,
        cluster: &ClusterRecord,
        done: &Arc<Notify>,
    ) -> JoinHandle<Ensured> {
        let wanted = ObjectsWanted {
            roles: cluster.spec.roles.clone(),
            databases: cluster.spec.databases.clone(),
            passwords: cluster.passwords(),
            owner: cluster.spec.owner.clone(),
            cluster: Some(cluster.id),
        };
        let (instance, done, revision) = (Arc::clone(instance), Arc::clone(done), cluster.revision);
        let mut passwords = std::mem::take(&mut self.passwords);
        let named = wanted.names();
        let expected = self.recreated.expected(cluster, &named);
        tasks::spawn(async move {
            let mut recreated = Vec::new();
            let seen = instance.ensure_objects(&wanted, &mut passwords, &mut recreated, revision).await;
            recreated.retain(|object| expected.contains(object));
            done.notify_one();
            Ensured { seen, passwords, named, recreated }
        })
    }

    fn note(&mut self, cluster: &ClusterRecord, ended: Result<Ensured, tokio::task::JoinError>) {
        let Ok(Ensured { seen: ensured, passwords, named, recreated }) = ended else {
            self.failed = true;
            return;
        };
        self.passwords = passwords;
        self.failed = ensured.is_err();
        self.recreated.note(recreated, ensured.is_ok().then_some(named));
        match ensured {
            Ok(seen) => self.seen = Some((cluster.epoch, seen)),
            Err(error) => {
                let error = crate::error_chain::chain(&error);
                tracing::warn!(cluster = %cluster.spec.name, %error, "cannot maintain roles and databases now");
            }
        }
    }
}

/// Whether a fork or a restored cluster has its own passwords yet. Until just before it first admits clients, it has its source cluster's
/// passwords, which must not be reported as changed with SQL.
async fn has_own_passwords(instance: &AnyInstance, cluster: &ClusterRecord, report: &MemberReport) -> bool {
    let is_open = report.as_primary().is_some_and(|primary| primary.access == ClientAccess::Open);
    !cluster.has_source() || is_open || instance.is_isolated(cluster.id).await.unwrap_or(false)
}
