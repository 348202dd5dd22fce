//! Tests whether this host can use the repositories of the clusters that it may come to lead. Only a leader writes to a repository, so a
//! share that a standby's host lacks would otherwise show only after a failover.

use super::detached_threads::blocking;
use pgstead_backups::Repository;
use pgstead_types::record::{ClusterRecord, Lifecycle, MemberRecord, Record, RepositoryRecord};
use pgstead_types::{Finding, FindingCode, NodeId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

/// A test makes about seven requests, which a bucket bills.
const TEST_EVERY: Duration = Duration::from_mins(10);
/// After a failure, so that the finding ends soon after the repair.
const RETRY_EVERY: Duration = Duration::from_secs(15);
/// A bucket's own errors come within this time. A share that hangs gives none.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(60);

/// The tests of one repository, for all clusters on this node. Dropping it ends them.
struct Tester {
    repository: RepositoryRecord,
    failure: watch::Receiver<Option<String>>,
    test_now: Arc<Notify>,
    _task: JoinSet<()>,
}

/// The testers, by the name of their repository.
#[derive(Clone, Default)]
pub struct StandbyAccess(watch::Sender<BTreeMap<String, Tester>>);

impl StandbyAccess {
    pub fn ensure_testers(&self, record: &Record, node: NodeId) {
        let names = candidates(record, node).flat_map(|(cluster, _)| &cluster.spec.repositories);
        let wanted = BTreeMap::from_iter(names.filter_map(|name| record.repositories.get_key_value(name)));
        self.0.send_modify(|all| {
            all.retain(|name, tester| wanted.get(name).is_some_and(|wanted| **wanted == tester.repository));
            for (name, repository) in wanted {
                all.entry(name.clone()).or_insert_with(|| Tester::start(repository));
            }
        });
    }

    pub fn stop(&self) {
        self.0.send_replace(BTreeMap::new());
    }

    pub fn test_now(&self, repository: &str) {
        if let Some(tester) = self.0.borrow().get(repository) {
            tester.test_now.notify_one();
        }
    }

    /// A leader gets no finding here, because it has `wal_late`.
    pub fn findings(&self, record: &Record, node: NodeId) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (name, tester) in self.0.borrow().iter() {
            let Some(why) = tester.failure.borrow().clone() else { continue };
            for (cluster, member) in candidates(record, node) {
                if cluster.spec.repositories.contains(name) && cluster.leadership.leader() != Some(member.id) {
                    let text = format!(
                        "the host of {0} cannot use repository {name}: {why}. If {0} became the leader, backups would stop",
                        member.name
                    );
                    let finding = Finding::warning(FindingCode::RepositoryUnusable, text);
                    findings.push(finding.on_cluster(cluster.id).on_member(member.id));
                }
            }
        }
        findings
    }
}

/// The members on this node that a failover could choose. The present leader is included, so that a change of leader restarts no tester.
fn candidates(record: &Record, node: NodeId) -> impl Iterator<Item = (&ClusterRecord, &MemberRecord)> {
    record.clusters_on(node).filter(|(cluster, member)| {
        cluster.lifecycle == Lifecycle::Active && cluster.members.len() > 1 && !cluster.never_leads(member.id)
    })
}

impl Tester {
    fn start(repository: &RepositoryRecord) -> Self {
        let ((tell, failure), test_now) = (watch::channel(None), Arc::new(Notify::new()));
        let task = JoinSet::from_iter([run(repository.clone(), tell, Arc::clone(&test_now))]);
        Self { repository: repository.clone(), failure, test_now, _task: task }
    }
}

async fn run(repository: RepositoryRecord, failure: watch::Sender<Option<String>>, test_now: Arc<Notify>) {
    loop {
        let owned = repository.clone();
        let mut test = std::pin::pin!(blocking(move || match owned.location.append_only {
            // Nothing could delete the object of a test there.
            true => Repository::open(&owned).map(drop),
            false => Repository::check_access(&owned).map(drop),
        }));
        let result = match tokio::time::timeout(ANSWER_TIME_MAX, &mut test).await {
            Ok(result) => result,
            Err(_) => {
                failure.send_replace(Some(format!("{} does not answer", repository.location.url)));
                // Each further test would block one more thread.
                test.await
            }
        };
        let pause = if result.is_ok() { TEST_EVERY } else { RETRY_EVERY };
        failure.send_replace(result.err().map(|error| format!("{error:#}")));
        _ = tokio::time::timeout(pause, test_now.notified()).await;
    }
}
