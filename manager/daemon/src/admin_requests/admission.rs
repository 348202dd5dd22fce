//! Refuses a proposal for which a node has no CPU or memory left. Every request passes here; failovers never do.

use super::node_backend::{NodeBackend, PROPOSE_TIMEOUT, rejected_by_raft};
use pgstead_api::backend::{Accepted, Rejected};
use pgstead_core::{Claim, calc_claims, check_claims};
use pgstead_types::record::{ClusterChange, ClusterRecord, Command, Record, Refusal};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{Tick, WallTime};

/// How often a new cluster is placed, if simultaneous requests keep taking the room that it was to get.
const PLACEMENTS_MAX: usize = 8;

impl NodeBackend {
    /// Proposes a command. If the calling task works for a request, the Raft entry names the request's sender.
    pub(crate) async fn propose(&self, command: Command) -> Result<u64, Rejected> {
        let claims = self.claims_of(&command);
        if claims.is_empty() {
            return self.propose_admitted(command).await;
        }
        self.await_first_reports().await;
        let busy = |_| Rejected::NoQuorum { why: "earlier requests for CPU and memory are not recorded yet".into() };
        let mut admitted = tokio::time::timeout(2 * PROPOSE_TIMEOUT, self.admissions.lock()).await.map_err(busy)?;
        let term = Some(self.consensus.leadership().term);
        if admitted.confirmed_term != term {
            self.consensus.confirm_leadership(PROPOSE_TIMEOUT).await.map_err(rejected_by_raft)?;
            admitted.confirmed_term = term;
        }
        // A command that has become stale meanwhile has no claims. It gets the record's own refusal, which callers retry.
        self.check_claims_fit(&admitted.foresee(&self.consensus.record(), Tick::now()), &self.claims_of(&command))?;
        admitted.unsettled.push((Tick::now(), command.clone()));
        let answer = self.propose_admitted(command).await;
        if !matches!(answer, Err(Rejected::Unknown { .. })) {
            admitted.unsettled.pop();
        }
        answer
    }

    /// Creates an empty cluster. If another request has taken its room meanwhile, it is placed again.
    pub(crate) async fn create_where_it_fits(&self, spec: ClusterSpec) -> Result<Accepted, Rejected> {
        let (spec, mut placements) = (self.with_tuning(spec).await, 1);
        loop {
            let new = self.checked_cluster(spec.clone(), |record, spec| record.check_project(None, spec)).await?;
            let accepted = Accepted { operation: new.operation, cluster: new.id };
            let command = Command::CreateCluster { at: WallTime::now(), cluster: Box::new(new) };
            let answer = self.propose(command.clone()).await;
            let has_lost_its_room = matches!(answer, Err(Rejected::Refused(_)))
                && self.check_claims_fit(&self.consensus.record(), &self.claims_of(&command)).is_err();
            if !has_lost_its_room || placements == PLACEMENTS_MAX {
                return answer.map(|_| accepted);
            }
            placements += 1;
        }
    }

    /// Refuses a spec that the cluster's present nodes have no room for.
    pub(crate) fn check_room_for(&self, held: &ClusterRecord, spec: &ClusterSpec) -> Result<(), Rejected> {
        let before = self.consensus.record();
        // Claims depend only on the clusters.
        let mut after = Record { clusters: before.clusters.clone(), ..Record::default() };
        after.clusters.insert(held.id, ClusterRecord { spec: spec.clone(), ..held.clone() });
        self.check_claims_fit(&before, &calc_claims(&before, &after, |_| false))
    }

    fn claims_of(&self, command: &Command) -> Vec<Claim> {
        let before = self.consensus.record();
        // These two commands reserve nothing for another cluster, so they need no trial unless their own spec must fit.
        let may_claim = match command {
            Command::CreateCluster { cluster, .. } => cluster.spec.must_fit(),
            Command::ChangeCluster { change: ClusterChange::UpdateSpec { spec, .. }, .. } => spec.must_fit(),
            _ => true,
        };
        if !may_claim {
            return Vec::new();
        }
        let mut after = Record::clone(&before);
        if after.apply(command).is_err() {
            return Vec::new();
        }
        calc_claims(&before, &after, |old| self.facts().ok().is_none_or(|facts| facts.is_broken(old)))
    }

    fn check_claims_fit(&self, record: &Record, claims: &[Claim]) -> Result<(), Rejected> {
        let view = self.controller.view();
        if view.is_none() && !claims.is_empty() {
            return Err(Rejected::NotController);
        }
        let checked = check_claims(record, claims, |node| view.as_ref()?.observed.capacity_of(node));
        checked.map_err(|why| Rejected::Refused(Refusal::Conflict { why: why.to_string() }))
    }
}
