//! The stored form of log entries, and what happens to entries of a newer version.

use super::*;
use pgstead_types::backups::{Credentials, Location, Moment, RestoreEnd};
use pgstead_types::objects::{DatabaseSpec, RoleSpec};
use pgstead_types::record::{
    Aside, ClusterChange, ClusterPorts, ClusterSecrets, Deleted, Deployment, Forked, JoinToken, LogFetch, MemberRecord,
    Moving, NewCluster, NodeRecord, NodeService, OperationState, RepositoryRecord, Restored, Standing, TakesPlace,
};
use pgstead_types::settings::RestartWhen;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{
    BackupId, Bytes, ClusterId, DeploymentId, Epoch, Incarnation, Lsn, MemberId, OperationId, Position, RecoveryId,
    RepositoryId, Secret, SnapshotId, Timeline, TokenId, VolumeId, WallTime,
};
use std::path::Path;
use std::time::Duration;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/log_entries.json");

fn node() -> NodeRecord {
    NodeRecord {
        id: NodeId::from_u128(1),
        name: "a".into(),
        host: "10.0.0.1".into(),
        port: 7480,
        region: "eu".into(),
        zone: "eu-1".into(),
        labels: Default::default(),
        client_address: None,
        processor: Default::default(),
        postgres_majors: vec![15],
        pools: vec!["default".into()],
        joined_at: WallTime(1_700_000_000_000),
        service: Default::default(),
    }
}

/// One of every kind. A new kind without a line here fails `every_kind_is_in_the_golden_file`.
fn one_of_each() -> Vec<Command> {
    let at = WallTime(1_700_000_000_000);
    let deployment = Deployment {
        id: DeploymentId::from_u128(9),
        created_at: at,
        ca_cert_pem: "certificate".into(),
        ca_key_pem: Secret::new("key"),
        admin_token_sha256: "00".into(),
        port_first: 6000,
        port_last: 6999,
        more_ports: Vec::new(),
        lease_ms: 10_000,
    };
    let token = JoinToken { id: TokenId::from_u128(5), secret_sha256: "11".into(), expires_at: at, used_by: None };
    let cluster = NewCluster {
        id: ClusterId::from_u128(100),
        operation: OperationId::from_u128(200),
        spec: ClusterSpec::named("app"),
        postgres_major: 15,
        ports: ClusterPorts { postgres: 6000, read_write: 6001, read_only: 6002 },
        secrets: ClusterSecrets {
            ca_cert_pem: "certificate".into(),
            ca_key_pem: Secret::new("key"),
            server_cert_pem: "certificate".into(),
            server_key_pem: Secret::new("key"),
            server_hosts: BTreeSet::from(["10.0.0.1".to_string()]),
            owner_password: Secret::new("password"),
            consumer_password: None,
            roles: Default::default(),
            trust: Default::default(),
        },
        members: vec![MemberRecord {
            id: MemberId::from_u128(300),
            name: "app-1".into(),
            node: NodeId::from_u128(1),
            volume: VolumeId::from_u128(400),
            incarnation: 1,
            restarts: 0,
            standing: Default::default(),
        }],
    };
    let forked = Forked {
        cluster: ClusterId::from_u128(100),
        name: "app".into(),
        member: MemberId::from_u128(300),
        snapshot: SnapshotId::from_u128(500),
        taken: at,
        first: MemberId::from_u128(300),
        keeps_passwords: true,
        renumbered: true,
        seeds: Default::default(),
        begins_on: None,
        catch_up: None,
        verifiers: None,
    };
    let takes_place = TakesPlace {
        operation: OperationId::from_u128(202),
        of: ClusterId::from_u128(100),
        kept_as: "app-kept".into(),
    };
    let rollback =
        Command::RollBackCluster { at, cluster: Box::new(cluster.clone()), forked: forked.clone(), takes_place };
    let fork = Command::ForkCluster { at, cluster: Box::new(cluster.clone()), forked };
    vec![
        Command::Found { at, deployment, node: node() },
        Command::UpdateNode { at, node: node() },
        Command::AdmitNode { at, token: token.id, node: node() },
        Command::RemoveNode { at, node: NodeId::from_u128(1) },
        Command::AddJoinToken { at, token },
        Command::CreateCluster { at, cluster: Box::new(cluster) },
        Command::ChangeCluster {
            at,
            cluster: ClusterId::from_u128(100),
            revision: 7,
            change: ClusterChange::Confirm { epoch: Epoch(3) },
        },
        Command::EndOperation { at, operation: OperationId::from_u128(200), failure: Some("why".into()) },
        Command::RecoverQuorum {
            at,
            recovery: RecoveryId::from_u128(6),
            node: NodeId::from_u128(1),
            by: "ann@a".into(),
            lost: BTreeSet::from([NodeId::from_u128(2)]),
            skips_events: false,
        },
        fork,
        Command::SetNodeService { at, node: NodeId::from_u128(1), service: NodeService::Draining },
        rollback,
        Command::TakePlace { at, cluster: ClusterId::from_u128(101), revision: 7, of_revision: 8 },
    ]
}

/// Changes of a cluster that came after the first version. A voter of an older one stops at them.
fn later_changes() -> Vec<Command> {
    let member = MemberId::from_u128(301);
    let added = MemberRecord {
        id: member,
        name: "app-2".into(),
        node: NodeId::from_u128(2),
        volume: VolumeId::from_u128(401),
        incarnation: 1,
        restarts: 0,
        standing: Standing::Joining,
    };
    let first_incarnation = |member| Incarnation { member, number: 1 };
    let fetch = LogFetch {
        epoch: Epoch(3),
        from: first_incarnation(member),
        to: first_incarnation(MemberId::from_u128(300)),
        upto: Position { timeline: Timeline(2), lsn: Lsn(0x0300_0028) },
    };
    let (operation, spec) = (OperationId::from_u128(201), Box::new(ClusterSpec::named("app")));
    let logical = Box::new(ClusterSpec { logical_replication: true, ..ClusterSpec::named("app") });
    let consumer_password = Some(Secret::new("consumers"));
    let reporter = RoleSpec { member_of: ["pg_read_all_data".to_string()].into(), ..RoleSpec::default() };
    let shop = DatabaseSpec {
        owner: Some("reporter".into()),
        extensions: ["pg_trgm".to_string()].into(),
        ..DatabaseSpec::default()
    };
    let tuned = Box::new(ClusterSpec {
        settings: [("work_mem".to_string(), "8MB".to_string())].into(),
        roles: [("reporter".to_string(), reporter)].into(),
        databases: [("shop".to_string(), shop)].into(),
        ..ClusterSpec::named("app")
    });
    let deleted =
        Deleted::new(OperationId::from_u128(202), WallTime(1_700_000_000_000), Duration::from_secs(24 * 3600));
    let another = added.clone();
    let changes = [
        ClusterChange::ChangeMembers { operation, spec: spec.clone(), added: Vec::new(), consumer_password: None },
        ClusterChange::ChangeMembers { operation, spec, added: vec![added.clone()], consumer_password: None },
        ClusterChange::MarkLeaving { member, instead_of: None },
        ClusterChange::MarkLeaving { member, instead_of: Some(MemberId::from_u128(300)) },
        ClusterChange::RemoveMember { member, lost: false },
        ClusterChange::RemoveMember { member, lost: true },
        ClusterChange::LeaveVolume { member },
        ClusterChange::ReleaseData { member, session: 5, snapshots: Vec::new() },
        ClusterChange::FetchLog { fetch },
        ClusterChange::SetUpstreams {
            epoch: Epoch(3),
            upstreams: [(first_incarnation(member), first_incarnation(MemberId::from_u128(300)))].into(),
        },
        ClusterChange::UpdateSpec { operation, spec: logical, consumer_password },
        ClusterChange::MoveMember { operation, member: MemberId::from_u128(300), added },
        ClusterChange::CancelMove { operation, why: "why".into() },
        ClusterChange::SetAside { to: ClusterId::from_u128(101) },
        ClusterChange::TakeBackPlace { operation, kept_as: "app-undone".into() },
        ClusterChange::CancelPlace { operation, why: "why".into() },
        ClusterChange::DeleteForNow { operation, deleted },
        ClusterChange::Undelete { operation },
        ClusterChange::AlsoMoveMember { operation, member: MemberId::from_u128(300), added: another },
        ClusterChange::ChangeSettings {
            operation,
            spec: tuned,
            added: None,
            consumer_password: None,
            restart: Some(RestartWhen::InWindow),
            passwords: [("reporter".to_string(), Secret::new("reporters"))].into(),
        },
        ClusterChange::RevertSettings { member, why: "why".into() },
        ClusterChange::SettleSettings { settings: 7 },
        ClusterChange::PlanRestart { operation },
        ClusterChange::BeginPlannedRestart { operation },
        ClusterChange::CancelPlannedRestart,
        ClusterChange::ChangePassword { role: "app".into(), password: Some(Secret::new("apps")), has_it: true },
        ClusterChange::ChangePassword { role: "reporter".into(), password: None, has_it: false },
        ClusterChange::SettlePasswords,
    ];
    let (at, cluster) = (WallTime(1_700_000_000_000), ClusterId::from_u128(100));
    changes.map(|change| Command::ChangeCluster { at, cluster, revision: 7, change }).into()
}

/// A repository is added, used for a drill, and removed.
fn of_backups() -> [Command; 4] {
    let Command::CreateCluster { at, mut cluster } = one_of_each().remove(5) else {
        panic!("the sixth creates a cluster")
    };
    cluster.spec = ClusterSpec { members: 1, backups: "weekly keep 8w".parse().unwrap(), ..cluster.spec };
    let credentials =
        Some(Credentials { access_key_id: "id".into(), secret_access_key: Secret::new("secret"), session_token: None });
    let location = Location { url: "s3://backups".into(), credentials, ..Location::default() };
    let repository = RepositoryRecord {
        id: RepositoryId::from_u128(600),
        name: "far".into(),
        location,
        key: Secret::new("key"),
        encrypted: true,
        wrapped_key: None,
    };
    let restored = Restored {
        repository: "far".into(),
        cluster: ClusterId::from_u128(99),
        name: "source".into(),
        backup: BackupId::from_u128(700),
        stop: Position { timeline: Timeline(3), lsn: Lsn(1 << 30) },
        moment: Moment(1),
        last_timeline: Timeline(4),
        size: Bytes(2),
        wal: Bytes(3),
        keeps_passwords: false,
        verifiers: None,
        drill: true,
        sql: None,
        recovers: None,
        snapshot: None,
    };
    let end = Command::EndRestore {
        at,
        cluster: cluster.id,
        deletion: OperationId::from_u128(209),
        end: RestoreEnd { took_ms: 5, failure: None },
    };
    [
        Command::AddRepository { at, repository },
        Command::RestoreCluster { at, cluster, restored, takes_place: None },
        end,
        Command::RemoveRepository { at, name: "far".into() },
    ]
}

#[test]
fn a_stored_note_changes_the_backup_of_a_running_restore_only() {
    let (mut record, [add, restore, end, _]) = (Record::default(), of_backups());
    for command in [&one_of_each()[0], &add, &restore] {
        record.apply(command).unwrap();
    }
    let (cluster, older) = (*record.clusters.keys().next().unwrap(), BackupId::from_u128(699));
    let stored = serde_json::json!({ "kind": "note_backups", "body": { "at": 1, "cluster": cluster, "note": {
        "older_backup": { "why": "a pack is damaged", "older": { "backup": older, "size": 2, "wal": 9 } } } } });
    let note: Command = serde_json::from_value(stored).unwrap();
    record.apply(&note).unwrap();
    let restored = record.clusters[&cluster].restored.as_ref().unwrap();
    assert_eq!((restored.backup, restored.wal, restored.stop.lsn), (older, Bytes(9), Lsn(1 << 30)));
    record.apply(&end).unwrap();
    assert!(record.apply(&note).is_err());
}

#[test]
fn the_end_of_a_restore_never_deletes_a_cluster_that_has_led_and_older_builds_refuse_the_record() {
    let (mut record, [add, restore, end, remove]) = (Record::default(), of_backups());
    for command in [&one_of_each()[0], &add, &restore] {
        record.apply(command).unwrap();
    }
    assert!(record.apply(&remove).is_err());
    let mut promoted = record.clone();
    promoted.clusters.values_mut().for_each(|cluster| cluster.system_identifier = Some("1".into()));
    assert!(promoted.apply(&end).is_err());
    record.apply(&end).unwrap();
    assert!(matches!(record.operations[&OperationId::from_u128(200)].state, OperationState::Succeeded { .. }));

    let snapshot = SnapshotEnvelope::Known(Arc::new(record));
    let text = serde_json::to_string(&snapshot).unwrap();
    assert!(text.contains(r#""version":7,"kind":"record""#), "{text}");
    assert_eq!(serde_json::from_str::<SnapshotEnvelope>(&text).unwrap(), snapshot);
}

/// The compiler asks for a line here when a kind is added; the line belongs in `one_of_each` as well.
fn kind(command: &Command) -> &'static str {
    match command {
        Command::Found { .. } => "found",
        Command::UpdateNode { .. } => "update_node",
        Command::AdmitNode { .. } => "admit_node",
        Command::AdmitNodeWithKey { .. } => "admit_node_with_key",
        Command::RemoveNode { .. } => "remove_node",
        Command::AddJoinToken { .. } => "add_join_token",
        Command::CreateCluster { .. } => "create_cluster",
        Command::ChangeCluster { .. } => "change_cluster",
        Command::EndOperation { .. } => "end_operation",
        Command::RecoverQuorum { .. } => "recover_quorum",
        Command::ForkCluster { .. } => "fork_cluster",
        Command::Upgrade { .. } => "upgrade",
        Command::ForkForUpgrade { .. } => "fork_for_upgrade",
        Command::SetNodeService { .. } => "set_node_service",
        Command::RollBackCluster { .. } => "roll_back_cluster",
        Command::TakePlace { .. } => "take_place",
        Command::RestoreCluster { .. } => "restore_cluster",
        Command::EndRestore { .. } => "end_restore",
        Command::NoteBackups { .. } => "note_backups",
        Command::AddRepository { .. } => "add_repository",
        Command::RemoveRepository { .. } => "remove_repository",
        Command::Access { .. } => "access",
        Command::Audit { .. } => "audit",
        Command::Trust { .. } => "trust",
        Command::BeginConsole { .. } => "begin_console",
        Command::Source { .. } => "source",
        Command::BeginMoving { .. } => "begin_moving",
        Command::BeginFleet { .. } => "begin_fleet",
        Command::BeginRuntimes { .. } => "begin_runtimes",
        Command::BeginRights { .. } => "begin_rights",
        Command::BeginOperator { .. } => "begin_operator",
        Command::BeginSites { .. } => "begin_sites",
        Command::Image { .. } => "image",
        Command::Patience { .. } => "patience",
        Command::Pause { .. } => "pause",
        Command::TableRecovery { .. } => "table_recovery",
        Command::Maintenance { .. } => "maintenance",
        Command::CreateStandby { .. } => "create_standby",
        Command::ChangeLeader { .. } => "change_leader",
        Command::Notices { .. } => "notices",
        Command::Project { .. } => "project",
        Command::KeepSessions { .. } => "keep_sessions",
        Command::Follower { .. } => "follower",
        Command::Network { .. } => "network",
        Command::Webhook { .. } => "webhook",
        Command::Link { .. } => "link",
        Command::ImportByLink { .. } => "import_by_link",
        Command::Requested { .. } => "requested",
    }
}

fn entries() -> Vec<Entry> {
    let membership = StoredMembership {
        voter_sets: vec![BTreeSet::from([NodeId::from_u128(1)])],
        nodes: BTreeMap::from([
            (NodeId::from_u128(1), RaftAddress { host: "10.0.0.1".into(), port: 7480 }),
            (NodeId::from_u128(2), RaftAddress { host: "10.0.0.2".into(), port: 7480 }),
        ]),
    };
    let own = [Payload::Membership(membership.into_raft().unwrap()), Payload::Blank];
    let changes = one_of_each()
        .into_iter()
        .chain(later_changes())
        .chain(of_backups())
        .map(|command| Payload::Normal(Change::Known(Arc::new(command))));
    let at = |index| LogPosition { term: 4, index };
    own.into_iter()
        .chain(changes)
        .zip(0..)
        .map(|(payload, index)| Entry { log_id: at(index).into(), payload })
        .collect()
}

#[test]
fn every_kind_is_stored_as_it_always_was() {
    let stored: Vec<StoredEntry> = entries().iter().map(StoredEntry::from).collect();
    let text = format!("{}\n", serde_json::to_string_pretty(&stored).unwrap());
    if std::env::var_os("BLESS").is_some() {
        std::fs::create_dir_all(Path::new(GOLDEN).parent().unwrap()).unwrap();
        std::fs::write(GOLDEN, &text).unwrap();
    }
    let golden = std::fs::read_to_string(GOLDEN).unwrap();
    assert_eq!(text, golden, "the stored form has changed; nodes of the last version could not read it");
    let read: Vec<StoredEntry> = serde_json::from_str(&golden).unwrap();
    assert_eq!(read.into_iter().map(Entry::from).collect::<Vec<_>>(), entries());
}

#[test]
fn every_kind_is_in_the_golden_file() {
    let kinds: BTreeSet<_> = one_of_each().iter().map(kind).collect();
    assert_eq!(kinds.len(), one_of_each().len());
    for (entry, command) in entries().iter().skip(2).zip(one_of_each()) {
        assert_eq!(StoredEntry::from(entry).envelope.kind, kind(&command));
    }
}

#[test]
fn an_unknown_kind_is_carried_as_it_came() {
    let text = r#"{"term":2,"index":9,"version":1,"kind":"reticulate","body":{"splines":[1,2]}}"#;
    let entry = Entry::from(serde_json::from_str::<StoredEntry>(text).unwrap());
    assert!(matches!(&entry.payload, Payload::Normal(Change::Unknown(_))));
    assert_eq!(serde_json::to_string(&StoredEntry::from(&entry)).unwrap(), text);
}

#[test]
fn a_snapshot_survives_its_stored_form() {
    let mut record = Record::default();
    let first = |command: &Command| !matches!(kind(command), "fork_cluster" | "set_node_service" | "roll_back_cluster");
    for command in one_of_each().into_iter().filter(first) {
        record.apply(&command).ok(); // Some refuse, as they should; the record is filled all the same.
    }
    let Payload::Membership(membership) = entries().remove(0).payload else { panic!("the first is the membership") };
    let at = |index| LogId::from(LogPosition { term: 4, index });
    let snapshot = Snapshot {
        meta: SnapshotMeta {
            last_log_id: Some(at(9)),
            last_membership: EffectiveMembership::new(Some(at(0)), membership),
        },
        snapshot: Arc::new(record),
    };
    let text = serde_json::to_string(&StoredSnapshot::from(&snapshot)).unwrap();
    let read = serde_json::from_str::<StoredSnapshot>(&text).unwrap().into_raft().unwrap();
    assert_eq!(read.meta, snapshot.meta);
    assert_eq!(read.snapshot, snapshot.snapshot);

    let newer = text.replacen(r#""version":1"#, r#""version":99"#, 1);
    let why = serde_json::from_str::<StoredSnapshot>(&newer).unwrap().into_raft().unwrap_err();
    assert!(why.contains("version 99"), "{why}");

    // A voter that knows nothing of members that move stops at this, instead of forgetting them.
    let mut moving = Record::default();
    for command in one_of_each() {
        match command {
            Command::Found { .. } => moving.apply(&command).map(|_| ()).expect("the record is empty"),
            Command::CreateCluster { at, mut cluster } => {
                cluster.spec.members = 1;
                moving.apply(&Command::CreateCluster { at, cluster }).map(|_| ()).expect("its node is known");
            }
            _ => {}
        }
    }
    let cluster = moving.clusters.values_mut().next().expect("the record has a cluster");
    cluster.members.values_mut().next().expect("it has a member").standing = Standing::Leaving;
    let mut cordoned = moving.clone();
    cordoned.nodes.values_mut().next().expect("the record has a node").service = NodeService::Cordoned;
    let mut aside = cordoned.clone();
    let to = ClusterId::from_u128(101);
    aside.clusters.values_mut().next().expect("the record has a cluster").aside =
        Some(Aside { to, revision: 7, by_upgrade: false });
    let mut spread = cordoned.clone();
    spread.clusters.values_mut().next().expect("the record has a cluster").spec.survive = "zone".parse().unwrap();
    let spread = Snapshot { snapshot: Arc::new(spread), ..snapshot.clone() };
    let text = serde_json::to_string(&StoredSnapshot::from(&spread)).unwrap();
    assert!(text.contains(r#""version":8,"kind":"record""#), "{text}");
    assert_eq!(serde_json::from_str::<StoredSnapshot>(&text).unwrap().into_raft().unwrap().snapshot, spread.snapshot);
    let mut several = cordoned.clone();
    let one = Moving {
        operation: OperationId::from_u128(201),
        member: MemberId::from_u128(300),
        to: MemberId::from_u128(301),
    };
    let held = several.clusters.values_mut().next().expect("the record has a cluster");
    (held.moving, held.also_moving) = (Some(one), vec![one]);
    let several = Snapshot { snapshot: Arc::new(several), ..snapshot.clone() };
    // An older build would forget them, and with them that a role is to get another one.
    let mut passwords = cordoned.clone();
    let held = passwords.clusters.values_mut().next().expect("the record has a cluster");
    held.secrets.roles.waiting.insert("app".into());
    let passwords = Snapshot { snapshot: Arc::new(passwords), ..snapshot.clone() };
    let text = serde_json::to_string(&StoredSnapshot::from(&passwords)).unwrap();
    assert!(text.contains(r#""version":6,"kind":"record""#), "{text}");
    let aside = Snapshot { snapshot: Arc::new(aside), ..snapshot.clone() };
    let cordoned = Snapshot { snapshot: Arc::new(cordoned), ..snapshot.clone() };
    let moving = Snapshot { snapshot: Arc::new(moving), ..snapshot };
    let text = serde_json::to_string(&StoredSnapshot::from(&moving)).unwrap();
    assert!(text.contains(r#""version":2,"kind":"record""#), "{text}");
    let read = serde_json::from_str::<StoredSnapshot>(&text).unwrap().into_raft().unwrap();
    assert_eq!(read.snapshot, moving.snapshot);
    let text = serde_json::to_string(&StoredSnapshot::from(&cordoned)).unwrap();
    assert!(text.contains(r#""version":3,"kind":"record""#), "{text}");
    let read = serde_json::from_str::<StoredSnapshot>(&text).unwrap().into_raft().unwrap();
    assert_eq!(read.snapshot, cordoned.snapshot);
    let text = serde_json::to_string(&StoredSnapshot::from(&aside)).unwrap();
    assert!(text.contains(r#""version":4,"kind":"record""#), "{text}");
    let read = serde_json::from_str::<StoredSnapshot>(&text).unwrap().into_raft().unwrap();
    assert_eq!(read.snapshot, aside.snapshot);
    let text = serde_json::to_string(&StoredSnapshot::from(&several)).unwrap();
    assert!(text.contains(r#""version":6,"kind":"record""#), "{text}");
    let read = serde_json::from_str::<StoredSnapshot>(&text).unwrap().into_raft().unwrap();
    assert_eq!(read.snapshot, several.snapshot);
}

#[test]
fn the_changes_of_form_4_are_stored_as_they_always_were() {
    use serde_json::json;
    let id = "00000000-0000-0000-0000-000000000007";
    let seen = json!({ "number": 2, "found": { "names": ["fsync"], "commits_at_risk": true } });
    let added = json!({ "id": id, "name": "app-2", "node": id, "volume": id, "incarnation": 1, "restarts": 1, "standing": "joining" });
    for stored in [
        json!({ "change": "note_overrides", "member": id, "seen": seen }),
        json!({ "change": "note_recreated", "objects": ["database shop"] }),
        json!({ "change": "replace_member", "operation": id, "member": id, "added": added }),
        json!({ "change": "release_data", "member": id, "session": 5, "snapshots": [id] }),
    ] {
        let change: ClusterChange = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(serde_json::to_value(&change).unwrap(), stored);
    }
}

#[test]
fn an_audited_entry_keeps_its_stored_form_and_raises_the_snapshot_to_version_10() {
    use serde_json::json;
    let note =
        json!({ "at": 5, "change": { "change": "note", "kind": "action_done", "message": "done", "cluster": null } });
    let by = json!({ "name": "ci", "token": null, "address": "10.1.2.3", "request_id": "r1" });
    let stored = json!({ "kind": "requested", "body": { "by": by, "command": { "kind": "audit", "body": note } } });
    let command: Command = serde_json::from_value(stored.clone()).unwrap();
    assert_eq!(serde_json::to_value(&command).unwrap(), stored);

    let mut record = Record::default();
    for command in [&one_of_each()[0], &command] {
        record.apply(command).unwrap();
    }
    let snapshot = SnapshotEnvelope::Known(Arc::new(record));
    let text = serde_json::to_string(&snapshot).unwrap();
    assert!(text.contains(r#""version":10,"kind":"record""#) && text.contains("10.1.2.3"), "{text}");
    assert_eq!(serde_json::from_str::<SnapshotEnvelope>(&text).unwrap(), snapshot);
}

#[test]
fn the_entries_for_kept_sessions_keep_their_stored_form_and_migrate_a_snapshot_to_version_11() {
    use serde_json::json;
    let id = "00000000-0000-0000-0000-000000000007";
    let checkpoint = json!(Position { timeline: Timeline(2), lsn: Lsn(40) });
    for stored in [
        json!({ "change": "park_sessions" }),
        json!({ "change": "resume_sessions" }),
        json!({ "change": "drain_leader_with_listeners" }),
        json!({ "change": "vacate_standbys", "members": [id] }),
        json!({ "change": "skip_patience", "operation": id }),
        json!({ "change": "begin_epoch", "epoch": 2, "reason": "restart", "preferred": id, "shutdown_checkpoint": checkpoint }),
        json!({ "change": "begin_epoch", "epoch": 2, "reason": "restart", "preferred": id }),
    ] {
        let change: ClusterChange = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(serde_json::to_value(&change).unwrap(), stored);
    }
    let begin: Command = serde_json::from_value(json!({ "kind": "keep_sessions", "body": { "at": 5 } })).unwrap();

    let released = include_str!("../../golden/snapshots-0.2.0.jsonl").lines().last().unwrap();
    let snapshot = serde_json::from_str::<StoredSnapshot>(released).unwrap().into_raft().unwrap();
    let mut record = (*snapshot.snapshot).clone();
    record.apply(&begin).unwrap();
    let cluster = record.clusters.values().next().unwrap().clone();
    let migrated = SnapshotEnvelope::Known(Arc::new(record));
    let stored = serde_json::to_value(&migrated).unwrap();
    assert_eq!((&stored["version"], &stored["body"]["form"]), (&json!(11), &json!(6)));
    let continuity = json!({ "acknowledged_since": cluster.epoch, "complete_since": cluster.epoch });
    let sessions = &stored["body"]["clusters"][cluster.id.to_string()]["sessions"];
    assert_eq!(sessions, &json!({ "continuity": continuity, "step": 0 }));
    assert_eq!(serde_json::from_value::<SnapshotEnvelope>(stored).unwrap(), migrated);
}

#[test]
fn the_entries_of_links_keep_their_stored_form() {
    use serde_json::json;
    let id = pgstead_types::LinkId::from_u128(1);
    let databases = json!([{ "from": "shop", "to": "app", "connection_limit": -1 }]);
    let lsn = pgstead_types::Lsn(16);
    for change in [
        json!({ "create": { "id": id, "name": "eu", "purpose": "two_way", "from": { "cluster": id }, "to": id,
            "databases": databases, "tables": ["public.orders"], "superusers": [], "secret": "s", "created_at": 5,
            "state": { "fenced": { "way_back": true } }, "revision": 1, "writer": "from", "streams": true,
            "failure": null, "slot_position": lsn, "verified": { "at": 5, "differing": [] } } }),
        json!({ "subscribe": { "id": id, "after": lsn } }),
        json!({ "promote": { "id": id, "way_back": true } }),
        json!({ "force_promote": { "id": id } }),
        json!({ "hand_back": { "id": id } }),
        json!({ "advance": { "id": id, "revision": 1, "published": { "databases": databases, "slot_position": lsn } } }),
        json!({ "fail": { "id": id, "revision": 1, "why": "no answer" } }),
        json!({ "note_verified": { "id": id, "differing": ["public.orders"] } }),
        json!({ "remove": { "id": id } }),
        json!({ "force_remove": { "id": id } }),
    ] {
        let stored = json!({ "kind": "link", "body": { "at": 5, "change": change } });
        let command: Command = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(serde_json::to_value(&command).unwrap(), stored);
    }
}

#[test]
fn the_entries_of_webhooks_and_hooks_keep_their_stored_form() {
    use serde_json::json;
    let (id, by) = (pgstead_types::WebhookId::from_u128(1), pgstead_types::AccessTokenId::from_u128(0));
    let failing = json!({ "since": 4, "why": "the receiver answered 503" });
    let progress =
        json!({ "round": 1, "next": 7, "delivered_at": 3, "failing": failing, "recovered_at": 1, "skipped": 2 });
    for change in [
        json!({ "add": { "id": id, "name": "pager", "url": "https://hooks.example/a", "private": false,
            "kinds": ["finding_raised"], "cluster": "app", "secret": "whsec_1", "by": by } }),
        json!({ "rotate": { "id": id, "secret": "whsec_2", "url": null, "by": by } }),
        json!({ "replay": { "id": id, "next": 0, "by": by } }),
        json!({ "save_progress": { id.to_string(): progress } }),
        json!({ "disable": { "id": id, "progress": progress } }),
        json!({ "remove": { "id": id, "by": by } }),
    ] {
        let stored = json!({ "kind": "webhook", "body": { "at": 5, "change": change } });
        let command: Command = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(serde_json::to_value(&command).unwrap(), stored);
    }
    let announcement = ClusterChange::AnnounceStop { member: pgstead_types::MemberId::from_u128(1) };
    let stored = json!({ "change": "announce_stop", "member": "00000000-0000-0000-0000-000000000001" });
    assert_eq!(serde_json::to_value(announcement).unwrap(), stored);
}

#[test]
fn the_steps_of_a_sleep_keep_their_stored_form() {
    use serde_json::json;
    let asleep = json!({ "note_asleep": { "at": 5, "checkpoint": { "timeline": 2, "lsn": "0/3000028" } } });
    for step in [json!("close"), json!("stop"), asleep, json!({ "wake": { "at": 5, "why": "text" } })] {
        let stored = json!({ "change": "sleep", "step": step });
        let change: ClusterChange = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(serde_json::to_value(change).unwrap(), stored);
    }
}

#[test]
fn the_steps_of_autoscaling_keep_their_stored_form() {
    use serde_json::json;
    for step in [
        json!({ "step": "resize", "resource": "cpu", "to": 1500, "figures": "1 now", "memory_short_at": null }),
        json!({ "step": "grow_leader" }),
        json!({ "step": "note_readers_built", "took_s": 90 }),
    ] {
        let stored = json!({ "change": "autoscale", "step": step });
        let change: ClusterChange = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(serde_json::to_value(change).unwrap(), stored);
    }
}

#[test]
fn the_steps_of_a_minor_upgrade_keep_their_stored_form() {
    use serde_json::json;
    let id = "00000000-0000-0000-0000-000000000001";
    for minor in [
        json!({ "begin": {
            "operation": id, "from": "17.9", "to": "17.10", "undo": false, "fork": id, "fork_name": "app-rehearsal",
            "restart": id, "fallback": "17.9", "phase": "forking",
        } }),
        json!({ "rehearsed": { "operation": id, "warnings": ["text"] } }),
        json!("keep_fork"),
        json!({ "restart": { "operation": id } }),
        json!({ "end": { "operation": id, "failure": null } }),
        json!({ "pin": { "operation": id, "version": "17.9" } }),
    ] {
        let stored = json!({ "change": "minor_version", "minor": minor });
        let change: ClusterChange = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(serde_json::to_value(&change).unwrap(), stored);
    }
}

#[test]
fn the_network_entries_keep_their_stored_form_and_migrate_a_snapshot_to_version_12() {
    use pgstead_types::spec::gateway::Reads;
    use serde_json::json;
    let released = include_str!("../../golden/snapshots-0.2.0.jsonl").lines().last().unwrap();
    let snapshot = serde_json::from_str::<StoredSnapshot>(released).unwrap().into_raft().unwrap();
    let mut record = (*snapshot.snapshot).clone();
    let (id, name) = record.clusters.iter().map(|(id, cluster)| (*id, cluster.spec.name.clone())).next().unwrap();
    let address = json!({ "address": "192.0.2.10", "kind": "anycast", "names": ["db.example.com"] });
    let replay = json!({ "cluster": name, "port": 8080, "backends": { "eu": ["10.0.1.21:3000"] } });
    for change in [
        json!("begin"),
        json!({ "set_shared_port": { "port": 5432 } }),
        json!({ "set_domain": { "domain": "pg.internal" } }),
        json!({ "put_address": { "name": "db", "address": address } }),
        json!({ "put_replay": { "name": "web", "replay": replay } }),
    ] {
        let stored = json!({ "kind": "network", "body": { "at": 5, "change": change } });
        let command: Command = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(serde_json::to_value(&command).unwrap(), stored);
        record.apply(&command).unwrap();
    }
    assert_eq!(record.clusters[&id].reads(), Reads::Spread, "an upgrade moves no reads");
    let migrated = SnapshotEnvelope::Known(Arc::new(record));
    let stored = serde_json::to_value(&migrated).unwrap();
    assert_eq!((&stored["version"], &stored["body"]["form"]), (&json!(12), &json!(7)));
    let network = &stored["body"]["network"];
    assert_eq!((&network["addresses"]["db"], &network["replays"]["web"]), (&address, &replay));
    assert_eq!(serde_json::from_value::<SnapshotEnvelope>(stored).unwrap(), migrated);
}

#[test]
fn the_entry_for_balancers_keeps_its_stored_form() {
    use serde_json::json;
    let balancer = json!({ "health_port": 8008, "cluster": "app", "proxy_from": ["10.0.0.0/28"] });
    let stored =
        json!({ "kind": "network", "body": { "at": 5, "change": { "set_balancer": { "balancer": balancer } } } });
    let command: Command = serde_json::from_value(stored.clone()).unwrap();
    assert_eq!(serde_json::to_value(&command).unwrap(), stored);
}
