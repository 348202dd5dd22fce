//! Builds the record from which every exhaustive search starts.

use super::Bounds;
use super::bounds::{CLUSTER, node_id};
use crate::member::{REVISION, first_promotion, lsn, member_id};
use pgstead_types::record::{
    ClusterChange, ClusterPorts, ClusterSecrets, Command, Deployment, MemberRecord, NewCluster, NodeRecord, Record,
};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{DeploymentId, Epoch, OperationId, Secret, Timeline, VolumeId, WallTime};
use std::collections::BTreeSet;

/// A record with one cluster whose first epoch is confirmed.
pub(super) fn initial_record(bounds: &Bounds) -> Record {
    let at = WallTime(0);
    let node = |n: usize| NodeRecord {
        id: node_id(n),
        name: format!("n{n}"),
        host: format!("10.0.0.{n}"),
        port: 7480,
        region: "r".into(),
        zone: format!("z{n}"),
        labels: Default::default(),
        client_address: None,
        processor: Default::default(),
        postgres_majors: vec![15],
        pools: vec!["default".into()],
        joined_at: at,
        service: Default::default(),
    };
    let mut record = Record::default();
    let deployment = Deployment {
        id: DeploymentId::from_u128(9),
        created_at: at,
        ca_cert_pem: String::new(),
        ca_key_pem: Secret::default(),
        admin_token_sha256: String::new(),
        port_first: 6000,
        port_last: 6999,
        more_ports: Vec::new(),
        lease_ms: 10_000,
    };
    let mut apply = |command: Command| {
        record.apply(&command).expect("the commands of a beginning apply");
    };
    apply(Command::Found { at, deployment, node: node(0) });
    for n in 1..bounds.members {
        let id = pgstead_types::TokenId::from_u128(n as u128);
        let token = pgstead_types::record::JoinToken {
            id,
            secret_sha256: String::new(),
            expires_at: WallTime(i64::MAX),
            used_by: None,
        };
        apply(Command::AddJoinToken { at, token });
        apply(Command::AdmitNode { at, token: id, node: node(n) });
    }
    let secrets = ClusterSecrets {
        ca_cert_pem: String::new(),
        ca_key_pem: Secret::default(),
        server_cert_pem: String::new(),
        server_key_pem: Secret::default(),
        server_hosts: BTreeSet::new(),
        owner_password: Secret::default(),
        consumer_password: None,
        roles: Default::default(),
        trust: Default::default(),
    };
    let member = |n: usize| MemberRecord {
        id: member_id(n),
        name: format!("m{n}"),
        node: node_id(n),
        volume: VolumeId::from_u128(n as u128 + 1),
        incarnation: 1,
        restarts: 0,
        standing: pgstead_types::record::Standing::default(),
    };
    let operation = OperationId::from_u128(1);
    let cluster = NewCluster {
        id: CLUSTER,
        operation,
        spec: ClusterSpec {
            members: bounds.members as u8,
            sync_replicas: Some(bounds.needed),
            ..ClusterSpec::named("app")
        },
        postgres_major: 15,
        ports: ClusterPorts { postgres: 6000, read_write: 6001, read_only: 6002 },
        secrets,
        members: (0..bounds.members).map(member).collect(),
    };
    apply(Command::CreateCluster { at, cluster: Box::new(cluster) });
    let first = first_promotion(Epoch(1), member_id(0));
    let noted = ClusterChange::NotePromotion {
        epoch: first.epoch,
        timeline: Timeline(2),
        parent: first.parent,
        fork_lsn: lsn(1),
        end_of_recovery: lsn(2),
        system_identifier: "7".into(),
    };
    for (revision, change) in [(1, noted), (2, ClusterChange::Confirm { epoch: Epoch(1) })] {
        apply(Command::ChangeCluster { at, cluster: CLUSTER, revision, change });
    }
    apply(Command::EndOperation { at, operation, failure: None });
    if let Some(cluster) = record.clusters.get_mut(&CLUSTER) {
        cluster.revision = REVISION;
    }
    record
}
