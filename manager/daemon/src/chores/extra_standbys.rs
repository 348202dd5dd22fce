//! Places and records new readers, warm standbys and early copies. The controller's decisions then give them their duties.

use super::runner::{Chore, InPause, Next};
use crate::admin_requests::move_members::new_members;
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_api::backend::Rejected;
use pgstead_core::{CopyLimits, PlacementRequest, is_extra_due, place};
use pgstead_types::record::{ClusterChange, ClusterRecord, ExtraStep, Record, Refusal};
use pgstead_types::{ClusterId, Finding, FindingCode, MemberId, NodeId, Tick};
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a refusal. A placement reads every node, so a cluster without room must not repeat it often.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct ExtraStandbys {
    /// The refusals, each with the time of the next attempt.
    refused: BTreeMap<ClusterId, (Tick, Finding)>,
}

#[async_trait]
impl Chore for ExtraStandbys {
    fn in_pause() -> InPause {
        InPause::GoesOn
    }

    fn has_work(record: &Record) -> bool {
        record.clusters_lacking_extras().next().is_some()
    }

    async fn step(&mut self, node: &NodeBackend, _: Uuid) -> Option<Next> {
        node.await_first_reports().await;
        let (record, view) = (node.consensus.record(), node.controller.view()?);
        let mut before = std::mem::take(&mut self.refused);
        let mut copies = None;
        for cluster in record.clusters_lacking_extras() {
            if !is_extra_due(&record, cluster, &view.observed, &node.policy) {
                continue;
            }
            if let Some(last) = before.remove(&cluster.id).filter(|(again, _)| Tick::now() < *again) {
                self.refused.insert(cluster.id, last);
                continue;
            }
            let (latest, observed) = (node.consensus.record(), &view.observed);
            let limits = copies.get_or_insert_with(|| CopyLimits::count(&latest, observed, &node.policy));
            let Ok(to) =
                limits.try_admit(&latest, observed, &node.policy, cluster, PlacementRequest::Extra { cluster })
            else {
                continue;
            };
            match add_extra(node, cluster, None, to).await {
                Ok(()) => copies = None,
                Err(Rejected::Refused(Refusal::StaleRevision { .. }) | Rejected::NotController) => {}
                Err(why) => {
                    let (has, wanted) = (cluster.counted_extras().count(), cluster.extras_wanted());
                    let text = format!("the cluster has {has} of {wanted} readers and warm standbys: {why}");
                    let finding = Finding::warning(FindingCode::ExtraStandbyMissing, text).on_cluster(cluster.id);
                    self.refused.insert(cluster.id, (Tick::now() + REFUSED_PAUSE, finding));
                }
            }
        }
        Some(Next::after(CHECK_INTERVAL).with(self.refused.values().map(|(_, finding)| finding.clone()).collect()))
    }
}

/// Without `to`, the best node gets the member.
pub async fn add_extra(
    node: &NodeBackend,
    cluster: &ClusterRecord,
    early_for: Option<MemberId>,
    to: Option<NodeId>,
) -> Result<(), Rejected> {
    let request = match early_for {
        Some(member) => PlacementRequest::EarlyCopy { cluster, member },
        None => PlacementRequest::Extra { cluster },
    };
    let nodes = match to {
        Some(to) => vec![to],
        None => {
            let placed = place(&node.consensus.record(), &node.facts()?, &cluster.spec, request).nodes();
            placed.map_err(|error| Rejected::Conflict { why: error.to_string() })?.0
        }
    };
    for added in new_members(cluster, nodes) {
        let step = ExtraStep::Add { added, early_for };
        node.change(cluster.id, Some(cluster.revision), ClusterChange::Extra { step }).await?;
    }
    Ok(())
}
