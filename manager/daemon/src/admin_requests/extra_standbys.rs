//! Places and records new readers, warm standbys and early copies. The controller's decisions then give them their duties.

use super::in_progress::drains::Key;
use super::node_backend::NodeBackend;
use pgstead_api::backend::Rejected;
use pgstead_core::{PlacementRequest, is_early_copy_due, is_extra_due, place};
use pgstead_types::record::{ClusterChange, ClusterRecord, ExtraStep, MemberRecord, Record, Refusal, Standing};
use pgstead_types::{ClusterId, Finding, MemberId, Tick};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a refusal. A placement reads every node, so a cluster without room must not repeat it often.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);
/// The most early copies that are under way for one silent node.
const EARLY_COPIES_MAX: usize = 2;

impl NodeBackend {
    /// Runs until `stop`. It acts only on the controller, and sets no timer while no cluster lacks an extra standby.
    pub async fn run_extra_standbys(self, mut stop: watch::Receiver<bool>) {
        let is_needed = |record: &Record| record.clusters_lacking_extras().next().is_some();
        let (mut changes, mut refused) = (self.consensus.watch_record(), BTreeMap::new());
        loop {
            let record = changes.get();
            refused = self.add_lacking(&record, refused).await;
            self.extra_findings.send_replace(refused.values().map(|(_, finding)| finding.clone()).collect());
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                () = tokio::time::sleep(CHECK_INTERVAL), if is_needed(&record) => {}
                changed = changes.wait_until(|next| is_needed(next)), if !is_needed(&record) => if changed.is_err() { return },
            }
        }
    }

    /// Takes and returns the refusals, each with the time of the next attempt.
    async fn add_lacking(
        &self,
        record: &Record,
        mut before: BTreeMap<ClusterId, (Tick, Finding)>,
    ) -> BTreeMap<ClusterId, (Tick, Finding)> {
        let mut refused = BTreeMap::new();
        self.await_first_reports().await;
        let Some(view) = self.controller.view() else { return refused };
        let lacking: Vec<&ClusterRecord> = record.clusters_lacking_extras().collect();
        for cluster in lacking {
            if !is_extra_due(record, cluster, &view.observed, &self.policy) {
                continue;
            }
            if let Some(last) = before.remove(&cluster.id).filter(|(again, _)| Tick::now() < *again) {
                refused.insert(cluster.id, last);
                continue;
            }
            match self.add_extra(cluster, None).await {
                Ok(()) | Err(Rejected::Refused(Refusal::StaleRevision { .. }) | Rejected::NotController) => {}
                Err(why) => {
                    let (has, wanted) = (cluster.counted_extras().count(), cluster.extras_wanted());
                    let text = format!("the cluster has {has} of {wanted} readers and warm standbys: {why}");
                    let finding = Finding::warning("extra_standby_missing", text).on_cluster(cluster.id);
                    refused.insert(cluster.id, (Tick::now() + REFUSED_PAUSE, finding));
                }
            }
        }
        refused
    }

    /// Begins to copy the successor of a member on a silent node, if that is due. A refusal needs no finding, because the replacement
    /// after `replace_after` needs no room, and reports any other obstacle.
    pub(super) async fn copy_early(&self, record: &Record, cluster: &ClusterRecord, member: &MemberRecord) {
        let is_due = self
            .controller
            .view()
            .is_some_and(|view| is_early_copy_due(record, cluster, member, &view.observed, &self.policy));
        let key = Key { node: member.node, cluster: cluster.id, leads: false };
        if !is_due
            || self.draining.waits_still(key, Tick::now())
            || record.clusters_on(member.node).filter(|(held, _)| is_copying_early(held)).count() >= EARLY_COPIES_MAX
        {
            return;
        }
        if let Err(why) = self.add_extra(cluster, Some(member.id)).await {
            tracing::debug!(cluster = %cluster.spec.name, member = %member.name, %why, "no early copy");
            self.draining.put_off(key, Tick::now());
        }
    }

    async fn add_extra(&self, cluster: &ClusterRecord, early_for: Option<MemberId>) -> Result<(), Rejected> {
        let request = match early_for {
            Some(member) => PlacementRequest::EarlyCopy { cluster, member },
            None => PlacementRequest::Extra { cluster },
        };
        let placed = place(&self.consensus.record(), &self.facts()?, &cluster.spec, request).nodes();
        let (nodes, _) = placed.map_err(|error| Rejected::Conflict { why: error.to_string() })?;
        for added in super::move_members::new_members(cluster, nodes) {
            let step = ExtraStep::Add { added, early_for };
            self.change(cluster.id, Some(cluster.revision), ClusterChange::Extra { step }).await?;
        }
        Ok(())
    }
}

fn is_copying_early(cluster: &ClusterRecord) -> bool {
    let mut copies = cluster.extras.early_copies.keys().filter_map(|copy| cluster.members.get(copy));
    copies.any(|copy| copy.standing == Standing::Joining)
}
