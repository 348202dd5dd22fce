//! Places and records new readers, warm standbys and early copies. The controller's decisions then give them their duties.

use super::job::{Job, Outcome};
use super::round::{Decider, Round, Seen};
use crate::assessments::extras::is_extra_due;
use crate::placement::PlacementRequest;
use crate::situations::copy_limits::CopyLimits;
use pgstead_types::{ClusterId, Finding, FindingCode, Tick};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a refusal. A placement reads every node, so a cluster without room must not repeat it often.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct ExtraStandbys {
    /// The refusals, each with the time of the next attempt.
    refused: BTreeMap<ClusterId, (Tick, Finding)>,
    /// The rest of this round: the clusters, each with the revision at which its standby was due.
    left: VecDeque<(ClusterId, u64)>,
    /// They are counted when a standby is due, once in each round and again after each new one.
    copies: Option<CopyLimits>,
}

impl Decider for ExtraStandbys {
    fn decide(&mut self, seen: Seen<'_>) -> Option<Round> {
        let Seen { record, observed, policy, .. } = seen;
        let mut before = std::mem::take(self).refused;
        for cluster in record.clusters_lacking_extras().filter(|it| is_extra_due(record, it, observed, policy)) {
            match before.remove(&cluster.id).filter(|(again, _)| observed.now < *again) {
                Some(last) => drop(self.refused.insert(cluster.id, last)),
                None => self.left.push_back((cluster.id, cluster.revision)),
            }
        }
        let mut round = Round::every(CHECK_INTERVAL);
        self.add_next(seen, &mut round);
        Some(round)
    }

    fn on_outcome(&mut self, seen: Seen<'_>, job: Job, outcome: Outcome, round: &mut Round) {
        match (job, outcome) {
            (_, Ok(_)) => self.copies = None,
            (Job::AddExtra { cluster, .. }, Err(why))
                if !why.is_void()
                    && let Some(held) = seen.record.clusters.get(&cluster) =>
            {
                let (has, wanted) = (held.counted_extras().count(), held.extras_wanted());
                let text = format!("the cluster has {has} of {wanted} readers and warm standbys: {why}");
                let finding = Finding::warning(FindingCode::ExtraStandbyMissing, text).on_cluster(cluster);
                self.refused.insert(cluster, (seen.observed.now + REFUSED_PAUSE, finding));
            }
            (_, Err(_)) => {}
        }
        self.add_next(seen, round);
    }
}

impl ExtraStandbys {
    fn add_next(&mut self, Seen { record, observed, policy, .. }: Seen<'_>, round: &mut Round) {
        while let Some((id, revision)) = self.left.pop_front() {
            let Some(cluster) = record.clusters.get(&id).filter(|held| held.revision == revision) else { continue };
            let limits = self.copies.get_or_insert_with(|| CopyLimits::count(record, observed, policy));
            if let Ok(to) = limits.try_admit(record, observed, policy, cluster, PlacementRequest::Extra { cluster }) {
                return round.push(Job::AddExtra { cluster: id, revision, early_for: None, to });
            }
        }
        round.findings = self.refused.values().map(|(_, finding)| finding.clone()).collect();
    }
}
