//! A sample record with a cluster of three members, and matching observations.

use crate::backend::{MemberSeen, NodeSeen, Observations};
use pgstead_types::access::tokens::Presented;
use pgstead_types::record::{
    ClusterChange, ClusterPorts, ClusterSecrets, Command, Deployment, MemberRecord, NewCluster, NodeRecord, Record,
    SyncSet,
};
use pgstead_types::report::{
    ClientAccess, DataIdentity, DataSeen, MemberReport, PostgresSeen, PrimarySeen, ReceiverSeen, SenderSeen,
    StandbySeen, Upstream,
};
use pgstead_types::routes::session_list::{Activity, Obstacle, SessionSeen};
use pgstead_types::slots::{SlotKind, SlotSeen, SlotsSeen};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::spec::gateway::PoolMode;
use pgstead_types::storage::{Orphan, OrphanState, PoolSeen, PoolState, StorageSeen};
use pgstead_types::{
    ClusterId, DeploymentId, Epoch, Incarnation, Lsn, MemberId, NodeId, OperationId, Position, Secret, Timeline,
    TokenId, VolumeId, WallTime,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Three nodes and cluster `app`, confirmed in epoch 1 under member 1.
pub fn record() -> Record {
    let mut record = Record::default();
    let at = WallTime(1_700_000_000_000);
    let deployment = Deployment {
        id: DeploymentId::from_u128(1),
        created_at: at,
        ca_cert_pem: "ca".into(),
        ca_key_pem: Secret::new("deployment-key"),
        admin_token_sha256: Presented::of(TOKEN).sha256,
        port_first: 6000,
        port_last: 6999,
        more_ports: Vec::new(),
        lease_ms: 10_000,
    };
    let host = |n: u128| NodeRecord {
        id: node(n),
        name: format!("n{n}"),
        host: format!("n{n}.example"),
        port: 7480,
        region: "local".into(),
        zone: format!("z{n}"),
        labels: Default::default(),
        client_address: None,
        processor: Default::default(),
        postgres_majors: vec![15],
        pools: vec!["default".into()],
        joined_at: at,
        service: Default::default(),
    };
    let mut apply = |command: Command| record.apply(&command).map(|_| ()).expect("the fake's history applies");
    apply(Command::Found { at, deployment, node: host(1) });
    for n in [2, 3] {
        let token = pgstead_types::record::JoinToken {
            id: TokenId::from_u128(n),
            secret_sha256: "hash".into(),
            expires_at: at.plus(Duration::from_secs(3600)),
            used_by: None,
        };
        let id = token.id;
        apply(Command::AddJoinToken { at, token });
        apply(Command::AdmitNode { at, token: id, node: host(n) });
    }
    let create = OperationId::from_u128(1000);
    let new = new_cluster(APP, create, ClusterSpec::named("app"), 10);
    apply(Command::CreateCluster { at, cluster: Box::new(new) });
    let changes = [
        ClusterChange::NotePromotion {
            epoch: Epoch(1),
            timeline: Timeline(2),
            parent: Timeline(1),
            fork_lsn: Lsn(0x0150_0000),
            end_of_recovery: Lsn(0x0150_0100),
            system_identifier: "7411".into(),
        },
        ClusterChange::Confirm { epoch: Epoch(1) },
    ];
    for (revision, change) in (1..).zip(changes) {
        apply(Command::ChangeCluster { at, cluster: APP, revision, change });
    }
    apply(Command::EndOperation { at: at.plus(Duration::from_secs(9)), operation: create, failure: None });
    record
}

pub(super) fn new_cluster(id: ClusterId, operation: OperationId, spec: ClusterSpec, first_member: u128) -> NewCluster {
    let port = if id == APP { 6000 } else { 6000 + 3 * (id.as_uuid().as_u128() as u16 % 1000).abs_diff(199) };
    let members = (1..=u128::from(spec.members)).map(|n| MemberRecord {
        id: MemberId::from_u128(first_member + n),
        name: format!("{}-{n}", spec.name),
        node: node(n),
        volume: VolumeId::from_u128(first_member + n),
        incarnation: 1,
        restarts: 0,
        standing: Default::default(),
    });
    NewCluster {
        id,
        operation,
        postgres_major: 15,
        ports: ClusterPorts { postgres: port, read_write: port + 1, read_only: port + 2 },
        secrets: ClusterSecrets {
            ca_cert_pem: "cluster-ca".into(),
            ca_key_pem: Secret::new("cluster-key"),
            server_cert_pem: "cert".into(),
            server_key_pem: Secret::new("server-key"),
            server_hosts: ["n1.example", "n2.example", "n3.example"].map(String::from).into(),
            owner_password: Secret::new(PASSWORD),
            consumer_password: None,
            roles: Default::default(),
            trust: Default::default(),
        },
        members: members.collect(),
        spec,
    }
}

/// The daemon of node 3 is too old to say its version.
fn seen(n: u128) -> NodeSeen {
    let version = (n < 3).then(|| "0.2.0".to_string());
    NodeSeen { reachable: true, silent_ms: Some(120), unreached: None, version }
}

/// Observations of a healthy cluster: member 1 leads, members 2 and 3 stream, and 3 lags a little.
pub fn observations(record: &Record) -> Observations {
    let cluster = &record.clusters[&APP];
    let flushed = Lsn(0x0200_0000);
    let first_incarnation = |n| Incarnation { member: member(n), number: 1 };
    let config = cluster.config();
    let report = |n: u128, postgres: PostgresSeen| MemberReport {
        revision: 1,
        cluster: APP,
        member: member(n),
        volume_present: true,
        volume_size: None,
        wal_volume_size: None,
        data: DataSeen::Present(DataIdentity {
            incarnation: first_incarnation(n),
            system_identifier: "7411".into(),
            postgres_major: 15,
        }),
        promised: Epoch(1),
        answer: None,
        postgres,
        restarts: 0,
        checkpointed: None,
        rest: None,
        set_by: None,
        lease: None,
        stopped: None,
        refusing: None,
        working: None,
        oldest_log: None,
        overrides: None,
        settings: None,
        fetched: None,
        slots: None,
        objects: None,
        limits: None,
        conversion: None,
        session: 1,
        kept: Default::default(),
        troubles: Vec::new(),
        findings: vec![],
        following: None,
        trust_serial: 0,
        lacks_checksums: false,
        service: Default::default(),
        marks: None,
        lost: None,
    };
    let sender = |n: u128, behind: u64| SenderSeen {
        name: first_incarnation(n).to_string(),
        incarnation: Some(first_incarnation(n)),
        streaming: true,
        flushed: Some(Lsn(flushed.0 - behind)),
        replayed: Some(Lsn(flushed.0 - behind)),
    };
    let primary = PostgresSeen::Primary(PrimarySeen {
        epoch: Some(Epoch(1)),
        timeline: Timeline(2),
        flushed,
        fork_lsn: Lsn(0x0150_0000),
        parent: None,
        end_of_recovery: Lsn(0x0150_0100),
        access: ClientAccess::Open,
        read_only: false,
        sync_set: config.map(|config| SyncSet { ..config.sync_set.clone() }),
        admitted: [first_incarnation(2), first_incarnation(3)].into(),
        slots: [first_incarnation(2), first_incarnation(3)].into(),
        senders: vec![sender(2, 0), sender(3, 4096)],
    });
    let standby = |behind: u64| {
        PostgresSeen::Standby(StandbySeen {
            upstream: Some(Upstream::of(member(1), Epoch(1))),
            receiver: Some(ReceiverSeen { streaming: true, silent_ms: 20 }),
            replayed: Lsn(flushed.0 - behind),
            position: Some(Position { timeline: Timeline(2), lsn: Lsn(flushed.0 - behind) }),
            expects: None,
            replay: None,
            may_have_had_more: false,
            relays_to: BTreeSet::new(),
            slots: BTreeSet::new(),
            unfinished: None,
            access: ClientAccess::Open,
        })
    };
    let slot = |name: String, kind: SlotKind, kept: u64| SlotSeen {
        name,
        kind,
        database: None,
        plugin: None,
        active: true,
        retained: Some(pgstead_types::Bytes(kept)),
        lost: false,
        failover: false,
        synced: false,
        temporary: false,
        rows_age: None,
        ahead: false,
    };
    let followed = SlotSeen {
        database: Some("app".into()),
        plugin: Some("pgoutput".into()),
        active: false,
        failover: true,
        ..slot("warehouse".into(), SlotKind::Logical, 3 << 20)
    };
    let of_member = |n: u128, kept: u64| slot(first_incarnation(n).to_string(), SlotKind::Physical, kept);
    let copies = SlotsSeen {
        budget: Some(pgstead_types::Bytes(4 << 30)),
        slots: vec![SlotSeen { synced: true, ..followed.clone() }],
        total: 1,
        ..SlotsSeen::default()
    };
    let slots = SlotsSeen {
        budget: Some(pgstead_types::Bytes(4 << 30)),
        slots: vec![followed, of_member(3, 4096), of_member(2, 0)],
        total: 3,
        ..SlotsSeen::default()
    };
    let with = |report: MemberReport, slots: SlotsSeen| MemberReport { slots: Some(slots), ..report };
    let second = PoolSeen {
        name: "disks".into(),
        class: "hdd".into(),
        metadata_used: None,
        ballast: pgstead_types::Bytes(0),
        copies_at_once: false,
        driver: "dir".into(),
        ..pool()
    };
    let storage = StorageSeen { pool: pool(), others: vec![second], orphans: Vec::new(), snapshots: Vec::new() };
    let members = [with(report(1, primary), slots), with(report(2, standby(0)), copies), report(3, standby(4096))];
    Observations {
        suspicion_ms: None,
        dns: Default::default(),
        addresses: BTreeMap::new(),
        archives: Vec::new(),
        replaceable: BTreeMap::new(),
        at: WallTime(1_700_000_100_000),
        controller_age_ms: 100_000,
        nodes: (1..=3).map(|n| (node(n), seen(n))).collect(),
        members: members
            .into_iter()
            .map(|report| (report.member, MemberSeen { report: report.into(), age_ms: 120, reachable: true }))
            .collect(),
        findings: Default::default(),
        storage: BTreeMap::from([(node(1), storage)]),
    }
}

fn pool() -> PoolSeen {
    let gib = |n: u64| pgstead_types::Bytes(n << 30);
    PoolSeen {
        name: "nvme".into(),
        driver: "lvm".into(),
        class: "nvme".into(),
        total: gib(900),
        used: gib(300),
        free: gib(600),
        metadata_used: Some(1240),
        ballast: gib(36),
        copies_at_once: true,
        state: PoolState::Fine,
    }
}

/// A volume on node 1 of a cluster and a member that the record does not know.
pub fn orphan() -> Orphan {
    let id = VolumeId::from_u128(900);
    let state = OrphanState::Whole {
        deployment: DeploymentId::from_u128(1),
        cluster: ClusterId::from_u128(901),
        member: MemberId::from_u128(902),
        created: WallTime(1_700_000_000_000),
        size: Some(pgstead_types::Bytes(20 << 30)),
    };
    Orphan { id, state, path: format!("/var/lib/pgstead/volumes/{id}/data") }
}
pub const APP: ClusterId = ClusterId::from_u128(100);
pub const TOKEN: &str = "the-admin-token";
pub const PASSWORD: &str = "pass/word";

/// Ids of the three nodes and of cluster `app`'s three members, member n on node n.
pub const fn node(n: u128) -> NodeId {
    NodeId::from_u128(n)
}

pub const fn member(n: u128) -> MemberId {
    MemberId::from_u128(10 + n)
}

/// An idle session on `member`.
pub fn session(id: u32, member: MemberId, cannot_move: &[Obstacle]) -> SessionSeen {
    SessionSeen {
        id,
        client: ([10, 0, 0, 9], 50000).into(),
        role: "app".into(),
        database: "app".into(),
        application: "shop".into(),
        read_only_port: false,
        pool: PoolMode::Session,
        activity: Activity::Idle,
        age_ms: 60_000 - u64::from(id),
        transaction_age_ms: None,
        backend: Some((member, 4000 + id)),
        pinned: Vec::new(),
        cannot_move: cannot_move.to_vec(),
        moves: 0,
    }
}
