//! Tests of the stages, on a record with the members a and b. The node g has only a gateway.

use super::*;
use crate::observed::testing::{lag, node, world};
use pgstead_types::record::{Command, EpochReason, Leadership, NodeService, Refusal};
use pgstead_types::{ClusterId, Secret, WallTime};

const APP: ClusterId = ClusterId::from_u128(1);

struct Deployment {
    record: Record,
    observed: Observed,
}

/// A deployment whose keys are enforced and whose gateways are new, with a cluster in the stage `Shared`.
fn upgraded() -> Deployment {
    let mut world = world().leader("a").standby("b", lag(0)).standby("g", lag(0));
    world.record.members.retain(|_, member| member.node != node("g"));
    world.record.secrets.server_key_pem = Secret::new("shared key");
    let mut record = Record::default();
    record.trust.keys_enforced = true;
    record.clusters.insert(APP, world.record);
    for name in ["a", "b", "g"] {
        let held = NodeRecord {
            id: node(name),
            name: name.into(),
            host: name.into(),
            port: 1,
            region: String::new(),
            zone: String::new(),
            labels: Default::default(),
            client_address: None,
            processor: Default::default(),
            postgres_majors: vec![15],
            pools: Vec::new(),
            joined_at: WallTime(0),
            service: NodeService::default(),
        };
        record.nodes.insert(held.id, held);
    }
    world.observed.nodes.values_mut().for_each(|seen| seen.report.trust.gateway_form = Some(ACCESS));
    Deployment { record, observed: world.observed }
}

impl Deployment {
    fn apply(&mut self, change: TrustChange) -> Result<(), Refusal> {
        self.record.apply(&Command::Trust { at: WallTime(0), change }).map(drop)
    }
    /// Applies the controller's decisions until it has none, and returns the cluster's stage.
    fn settle(&mut self) -> TrustStage {
        while let Some(change) = decide_stages(&self.record, &self.observed).pop() {
            self.apply(change).unwrap();
        }
        self.record.clusters[&APP].secrets.trust.stage
    }
    fn gateway_loads(&mut self, name: &str) {
        self.observed.nodes.get_mut(&node(name)).unwrap().report.trust.gateway_serial = self.record.trust.serial;
    }
    fn member_loads(&mut self, name: &str) {
        self.observed.nodes.get_mut(&node(name)).unwrap().report.members[0].trust_serial = self.record.trust.serial;
    }
    fn findings(&self) -> Vec<Finding> {
        stage_findings(&self.record, &self.observed, &Policy::default())
    }
}

#[test]
fn each_stage_waits_for_the_processes_that_depend_on_the_previous_one() {
    let mut deployment = upgraded();
    assert_eq!(deployment.settle(), TrustStage::BothTrusted);
    for name in ["a", "b"] {
        deployment.gateway_loads(name);
        deployment.member_loads(name);
    }
    assert_eq!(deployment.settle(), TrustStage::BothTrusted, "the gateway of g has no signer");
    assert_eq!(deployment.findings(), [], "a reachable node needs no help");
    deployment.gateway_loads("g");
    assert_eq!(deployment.settle(), TrustStage::OwnLeaves);
    deployment.member_loads("a");
    assert_eq!(deployment.settle(), TrustStage::OwnLeaves, "b has a replication certificate from the CA");
    assert_eq!(deployment.record.clusters[&APP].secrets.server_key_pem.expose(), "shared key");
    deployment.member_loads("b");
    assert_eq!(deployment.settle(), TrustStage::NodeKeys);
    assert_eq!(deployment.record.clusters[&APP].secrets.server_key_pem.expose(), "");
    assert!(!has_stages_left(&deployment.record));
}

#[test]
fn an_old_gateway_stops_everything_and_is_named() {
    let mut deployment = upgraded();
    deployment.observed.nodes.get_mut(&node("g")).unwrap().report.trust.gateway_form = Some(0);
    assert_eq!(deployment.settle(), TrustStage::Shared);
    let findings = deployment.findings();
    assert!(findings[0].code == "gateway_needs_restart" && findings[0].node == Some(node("g")), "{findings:?}");
    assert!(findings[1].code == "certificate_shared" && findings[1].message.contains("waits for g."), "{findings:?}");
}

#[test]
fn a_host_that_is_off_is_awaited_until_it_is_removed() {
    let mut deployment = upgraded();
    deployment.observed.nodes.remove(&node("g"));
    assert_eq!(deployment.settle(), TrustStage::Shared);
    assert!(deployment.findings()[0].message.contains("waits for g."));
    deployment.record.removed_nodes.insert(node("g"));
    assert_eq!(deployment.settle(), TrustStage::BothTrusted);
}

#[test]
fn no_stage_begins_before_keys_are_enforced_or_during_an_election() {
    let mut deployment = upgraded();
    deployment.record.trust.keys_enforced = false;
    assert_eq!(decide_stages(&deployment.record, &deployment.observed), []);
    deployment.record.trust.keys_enforced = true;
    let electing = Leadership::Electing { reason: EpochReason::Created, preferred: None };
    deployment.record.clusters.get_mut(&APP).unwrap().leadership = electing;
    assert_eq!(deployment.settle(), TrustStage::Shared);
}

#[test]
fn the_record_refuses_a_skipped_stage_and_a_stale_decision() {
    let mut deployment = upgraded();
    let revision = deployment.record.clusters[&APP].revision;
    let raise = |revision, stage| TrustChange::RaiseStage { cluster: APP, revision, stage };
    assert!(deployment.apply(raise(revision, TrustStage::BothTrusted)).is_err(), "gateways may be old");
    deployment.apply(TrustChange::NoteGatewaysRebind).unwrap();
    assert!(deployment.apply(raise(revision, TrustStage::OwnLeaves)).is_err());
    deployment.apply(raise(revision, TrustStage::BothTrusted)).unwrap();
    assert!(deployment.apply(raise(revision, TrustStage::OwnLeaves)).is_err());
}
