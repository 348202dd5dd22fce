//! A record for tests: the nodes n1 to n3 with enforced keys, and the cluster app, which leads on n1. Both CAs are real.

use crate::pki::authority::{announcement, make_ca_at};
pub use pgstead_api::fake::node;
use pgstead_types::record::{Command, Record};
use pgstead_types::trust::authority::RotationStep;
use pgstead_types::trust::change::TrustChange;
use pgstead_types::trust::cluster::TrustStage;
use pgstead_types::trust::deployment::NodeKey;
use pgstead_types::{ClusterId, WallTime};

/// The time at which the CAs were made.
pub const MADE: WallTime = WallTime(1_800_000_000_000);

pub fn record() -> Record {
    let mut record = pgstead_api::fake::record();
    let ca = || make_ca_at("test", MADE).unwrap().cert_pem;
    record.deployment.as_mut().unwrap().ca_cert_pem = ca();
    for cluster in record.clusters.values_mut() {
        cluster.secrets.ca_cert_pem = ca();
        cluster.secrets.server_hosts.clear();
        cluster.secrets.trust.stage = TrustStage::NodeKeys;
    }
    record.trust.node_keys = (1..=3).map(|n| (node(n), NodeKey { root_pem: String::new(), serial: 1 })).collect();
    (record.trust.keys_enforced, record.trust.serial) = (true, 2);
    record
}

pub fn app(record: &Record) -> ClusterId {
    record.cluster_named("app").unwrap().id
}

pub fn announce(record: &mut Record, cluster: Option<ClusterId>) {
    announce_at(record, cluster, MADE);
}

pub fn announce_at(record: &mut Record, cluster: Option<ClusterId>, at: WallTime) {
    let change = announcement(record, cluster, None, at).unwrap();
    record.apply(&Command::Trust { at, change }).unwrap();
}

pub fn step(record: &mut Record, cluster: Option<ClusterId>, step: RotationStep, at: WallTime) {
    let serial = record.check_ca_step(cluster, step).unwrap().serial;
    record.apply(&Command::Trust { at, change: TrustChange::StepCa { cluster, step, serial } }).unwrap();
}
