//! Transitions of the record: what applies, what is refused, and that a refusal changes nothing.

use super::*;
use crate::ids::{Incarnation, MemberId, RecoveryId, SnapshotId, VolumeId};
use crate::position::{Epoch, Lsn, Position, Timeline};
use crate::secret::Secret;
use crate::spec::ClusterSpec;

pub(super) mod access_tokens;
mod ca_rotation;
mod edges;
mod events;
mod excerpts;
mod exposure;
mod followers;
mod home;
mod host_rules;
mod index;
mod lock_out;
mod node_keys;
mod patience;
mod pause;
mod ports;
mod projects;
mod readers;
mod recovered;
mod runtimes;
mod sessions;
mod sites;
mod sources;
mod sso;
mod table_recovery;
mod upstreams;
mod webhooks;
mod witness;

pub(super) const APP: ClusterId = ClusterId::from_u128(100);

pub(super) fn member(n: u128) -> MemberId {
    MemberId::from_u128(n)
}
pub(super) fn first_incarnation(n: u128) -> Incarnation {
    Incarnation { member: member(n), number: 1 }
}
pub(super) fn node(n: u128) -> NodeRecord {
    NodeRecord {
        id: NodeId::from_u128(n),
        name: format!("n{n}"),
        host: format!("127.0.{n}.1"),
        port: 7480,
        region: "local".into(),
        zone: format!("z{n}"),
        labels: Default::default(),
        client_address: None,
        processor: Default::default(),
        postgres_majors: vec![15],
        pools: vec!["default".into()],
        joined_at: WallTime(0),
        service: Default::default(),
    }
}
fn world() -> Record {
    let mut record = Record::default();
    for n in 1..=3 {
        record.nodes.insert(NodeId::from_u128(n), node(n));
    }
    let members = (1..=3).map(|n| MemberRecord {
        id: member(n),
        name: format!("app-{n}"),
        node: NodeId::from_u128(n),
        volume: VolumeId::from_u128(n),
        incarnation: 1,
        restarts: 0,
        standing: Default::default(),
    });
    let secrets = ClusterSecrets {
        ca_cert_pem: String::new(),
        ca_key_pem: Secret::default(),
        server_cert_pem: String::new(),
        server_key_pem: Secret::default(),
        server_hosts: Default::default(),
        owner_password: Secret::default(),
        consumer_password: None,
        roles: Default::default(),
        trust: Default::default(),
    };
    let new = NewCluster {
        id: APP,
        operation: OperationId::from_u128(1),
        spec: ClusterSpec::named("app"),
        postgres_major: 15,
        ports: ClusterPorts { postgres: 6000, read_write: 6001, read_only: 6002 },
        secrets,
        members: members.collect(),
    };
    record.apply(&Command::CreateCluster { at: WallTime(0), cluster: Box::new(new) }).unwrap();
    record
}

/// Builds a fork of the test cluster, with one member on node 2.
pub(super) fn fork_of(record: &Record) -> (NewCluster, Forked) {
    let source = &record.clusters[&APP];
    let member = MemberRecord {
        id: MemberId::from_u128(11),
        name: "twin-1".into(),
        volume: VolumeId::from_u128(11),
        ..source.members[&member(2)].clone()
    };
    let forked = Forked {
        cluster: APP,
        name: "app".into(),
        member: MemberId::from_u128(2),
        snapshot: SnapshotId::from_u128(5),
        taken: WallTime(7),
        first: member.id,
        keeps_passwords: false,
        renumbered: false,
        seeds: Default::default(),
        begins_on: None,
        catch_up: None,
        verifiers: None,
    };
    let new = NewCluster {
        id: ClusterId::from_u128(2),
        operation: OperationId::from_u128(2),
        spec: ClusterSpec { members: 1, ..ClusterSpec::named("twin") },
        postgres_major: 15,
        ports: ClusterPorts { postgres: 6010, read_write: 6011, read_only: 6012 },
        secrets: source.secrets.clone(),
        members: vec![member],
    };
    (new, forked)
}

#[test]
fn a_fork_begins_above_every_timeline_that_its_source_was_given() {
    let mut record = confirmed();
    change(&mut record, begin(2)).unwrap();
    // Choosing a leader assigns timeline 3. The fork must skip that number, although no promotion has used it yet.
    change(&mut record, choice(2, 2, &[1, 3], 3)).unwrap();
    let (new, forked) = fork_of(&record);
    let id = new.id;
    record.apply(&Command::ForkCluster { at: WallTime(9), cluster: Box::new(new), forked: forked.clone() }).unwrap();
    let cluster = &record.clusters[&id];
    assert_eq!((cluster.last_timeline, cluster.config().unwrap().timeline), (Timeline(4), Timeline(4)));
    assert!(cluster.begins() && cluster.forked.as_ref() == Some(&forked));
    let forks = |snapshot| record.forks_of(snapshot).map(|fork| fork.id).collect::<Vec<_>>();
    assert_eq!((forks(forked.snapshot), forks(SnapshotId::from_u128(6))), (vec![id], vec![]), "their snapshot stays");
    assert_eq!(record.operations[&OperationId::from_u128(2)].kind, OperationKind::CreateCluster);
}

#[test]
fn a_fork_of_a_missing_or_incompatible_source_is_refused() {
    let whole = confirmed();
    let refused = |alter: &dyn Fn(&mut Record, &mut NewCluster, &mut Forked)| {
        let mut record = whole.clone();
        let (mut new, mut forked) = fork_of(&record);
        alter(&mut record, &mut new, &mut forked);
        let before = record.clone();
        let answer = record.apply(&Command::ForkCluster { at: WallTime(9), cluster: Box::new(new), forked });
        assert_eq!(record, before, "a refusal changes nothing");
        answer.unwrap_err().to_string()
    };
    assert!(refused(&|_, _, forked| forked.cluster = ClusterId::from_u128(9)).contains("no cluster"));
    assert!(refused(&|_, _, forked| forked.first = MemberId::from_u128(9)).contains("first member"));
    assert!(refused(&|_, new, _| new.postgres_major = 16).contains("which is 15"));
    assert!(refused(&|_, new, _| new.spec.owner = "other".into()).contains("owner of its source"));
    assert!(refused(&|_, new, _| new.spec.name = "app".into()).contains("exists already"));
    let deleted = |record: &mut Record, _: &mut NewCluster, _: &mut Forked| {
        change(record, ClusterChange::RequestDelete { operation: OperationId::from_u128(3) }).unwrap();
    };
    assert!(refused(&deleted).contains("being deleted"));
}
pub(super) fn change(record: &mut Record, change: ClusterChange) -> Result<Applied, Refusal> {
    let revision = record.clusters[&APP].revision;
    record.apply(&Command::ChangeCluster { at: WallTime(0), cluster: APP, revision, change })
}
fn promotion(epoch: u64, timeline: u32, parent: u32, fork: u64) -> ClusterChange {
    ClusterChange::NotePromotion {
        epoch: Epoch(epoch),
        timeline: Timeline(timeline),
        parent: Timeline(parent),
        fork_lsn: Lsn(fork),
        end_of_recovery: Lsn(fork + 100),
        system_identifier: "7".into(),
    }
}
pub(super) fn choice(epoch: u64, leader: u128, standbys: &[u128], timeline: u32) -> ClusterChange {
    ClusterChange::Choose {
        epoch: Epoch(epoch),
        leader: first_incarnation(leader),
        timeline: Timeline(timeline),
        start: Position { timeline: Timeline(timeline - 1), lsn: Lsn(500) },
        sync_set: SyncSet { members: standbys.iter().map(|n| first_incarnation(*n)).collect(), needed: 1 },
        rebuild: vec![],
        possible_loss: None,
    }
}
/// A record whose cluster is confirmed in epoch 1, with member 1 as leader.
pub(super) fn confirmed() -> Record {
    let mut record = world();
    change(&mut record, promotion(1, 2, 1, 300)).unwrap();
    change(&mut record, ClusterChange::Confirm { epoch: Epoch(1) }).unwrap();
    record
}
pub(super) fn begin(epoch: u64) -> ClusterChange {
    ClusterChange::BeginEpoch {
        epoch: Epoch(epoch),
        reason: EpochReason::PostgresEnded,
        preferred: None,
        shutdown_checkpoint: None,
    }
}

#[test]
fn a_new_cluster_has_its_first_leader_chosen_and_nothing_confirmed() {
    let record = world();
    let cluster = &record.clusters[&APP];
    assert_eq!(cluster.leadership, Leadership::Chosen { leader: member(1) });
    assert_eq!(cluster.config().unwrap().sync_set.promises_needed(), 2);
    assert!(!cluster.is_confirmed());
}

#[test]
fn a_decision_on_an_older_revision_is_refused() {
    let mut record = world();
    let before = record.clone();
    let stale = Command::ChangeCluster { at: WallTime(0), cluster: APP, revision: 0, change: begin(2) };
    assert_eq!(record.apply(&stale), Err(Refusal::StaleRevision { expected: 0, found: 1 }));
    assert_eq!(record, before);
}

#[test]
fn an_epoch_has_one_choice_and_no_timeline_is_given_twice() {
    let mut record = world();
    change(&mut record, begin(2)).unwrap();
    assert!(change(&mut record, choice(2, 2, &[3], 2)).is_err(), "timeline 2 was given in epoch 1");
    change(&mut record, choice(2, 2, &[3], 3)).unwrap();
    assert!(change(&mut record, choice(2, 3, &[2], 4)).is_err(), "a second choice in one epoch");
}

#[test]
fn only_a_confirmation_forgets_older_configurations() {
    let mut record = world();
    change(&mut record, promotion(1, 2, 1, 300)).unwrap();
    change(&mut record, ClusterChange::Confirm { epoch: Epoch(1) }).unwrap();
    change(&mut record, begin(2)).unwrap();
    change(&mut record, choice(2, 2, &[3], 3)).unwrap();
    change(&mut record, promotion(2, 3, 2, 500)).unwrap();
    assert_eq!(record.clusters[&APP].configs.len(), 2);
    change(&mut record, ClusterChange::Confirm { epoch: Epoch(2) }).unwrap();
    assert_eq!(record.clusters[&APP].configs.len(), 1);
    let cluster = &record.clusters[&APP];
    assert_eq!(cluster.ancestry(Timeline(3)), [(Timeline(1), Lsn(300)), (Timeline(2), Lsn(500))]);
    let at = |timeline, lsn| cluster.may_follow(Position { timeline: Timeline(timeline), lsn: Lsn(lsn) }).unwrap();
    assert!(at(2, 500) && at(1, 300) && at(3, 900));
    assert!(!at(2, 501) && !at(1, 301), "beyond the fork is a history of its own");
}

#[test]
fn wal_that_ends_inside_the_new_leaders_last_partial_record_has_not_diverged() {
    let mut record = world();
    change(&mut record, promotion(1, 2, 1, 300)).unwrap();
    change(&mut record, ClusterChange::Confirm { epoch: Epoch(1) }).unwrap();
    change(&mut record, begin(2)).unwrap();
    // The new leader's WAL ends at LSN 500, inside a WAL record that began at 480, so its timeline branches at 480.
    change(&mut record, choice(2, 2, &[3], 3)).unwrap();
    change(&mut record, promotion(2, 3, 2, 480)).unwrap();
    let cluster = &record.clusters[&APP];
    let may_follow = |lsn| cluster.may_follow(Position { timeline: Timeline(2), lsn: Lsn(lsn) }).unwrap();
    assert!(may_follow(480) && may_follow(500));
    assert!(!may_follow(501));
}

#[test]
fn a_member_of_the_sync_set_may_not_be_rebuilt() {
    let mut record = world();
    change(&mut record, promotion(1, 2, 1, 300)).unwrap();
    change(&mut record, ClusterChange::Confirm { epoch: Epoch(1) }).unwrap();
    let rebuild = ClusterChange::Rebuild { member: member(2), incarnation: 2, why: "diverged".into() };
    assert!(matches!(change(&mut record, rebuild), Err(Refusal::Conflict { .. })));
}

#[test]
fn a_join_token_works_once_and_in_time() {
    let mut record = world();
    let token =
        JoinToken { id: TokenId::from_u128(1), secret_sha256: "00".into(), expires_at: WallTime(100), used_by: None };
    let id = token.id;
    record.apply(&Command::AddJoinToken { at: WallTime(0), token }).unwrap();
    let admit = |at, n| Command::AdmitNode { at: WallTime(at), token: id, node: node(n) };
    assert!(matches!(record.apply(&admit(100, 4)), Err(Refusal::BadToken { .. })));
    record.apply(&admit(99, 4)).unwrap();
    record.apply(&admit(101, 4)).expect("the same node asking again gets the same answer");
    assert!(matches!(record.apply(&admit(99, 5)), Err(Refusal::BadToken { .. })));
    assert!(!record.nodes.contains_key(&NodeId::from_u128(5)));
}

#[test]
fn the_record_goes_with_the_last_member_of_a_deleted_cluster() {
    let mut record = world();
    change(&mut record, ClusterChange::RequestDelete { operation: OperationId::from_u128(2) }).unwrap();
    for n in 1..=3 {
        change(&mut record, ClusterChange::NoteRemoved { member: member(n) }).unwrap();
    }
    assert!(record.clusters.is_empty());
    let ended = &record.operations[&OperationId::from_u128(2)];
    assert!(matches!(ended.state, OperationState::Succeeded { .. }));
}

#[test]
fn the_record_survives_its_stored_form_and_hides_its_secrets() {
    let mut record = world();
    record.clusters.get_mut(&APP).unwrap().secrets.owner_password = Secret::new("hunter2");
    let text = serde_json::to_string(&record).unwrap();
    assert_eq!(serde_json::from_str::<Record>(&text).unwrap(), record);
    assert!(!format!("{record:?}").contains("hunter2"));
}

#[test]
fn a_scheduled_switchover_is_taken_out_once_and_its_operation_ends() {
    let mut record = confirmed();
    let scheduled = ScheduledSwitchover {
        operation: OperationId::from_u128(50),
        to: Some(member(2)),
        not_before: WallTime(1000),
        not_after: WallTime(2000),
    };
    let again = ScheduledSwitchover { operation: OperationId::from_u128(51), ..scheduled.clone() };
    change(&mut record, ClusterChange::ScheduleSwitchover { scheduled: scheduled.clone() }).unwrap();
    assert!(change(&mut record, ClusterChange::ScheduleSwitchover { scheduled: again }).is_err());
    let other = ClusterChange::BeginScheduledSwitchover { operation: scheduled.operation, to: member(3) };
    assert!(change(&mut record, other).is_err(), "another was asked for");
    change(&mut record, ClusterChange::CancelSwitchover { operation: scheduled.operation }).unwrap();
    assert!(change(&mut record, ClusterChange::CancelSwitchover { operation: scheduled.operation }).is_err());
    assert!(matches!(record.operations[&scheduled.operation].state, OperationState::Failed { .. }));
    change(&mut record, ClusterChange::ScheduleSwitchover { scheduled: scheduled.clone() }).unwrap();
    change(&mut record, ClusterChange::BeginScheduledSwitchover { operation: scheduled.operation, to: member(2) })
        .unwrap();
    let cluster = &record.clusters[&APP];
    assert!(cluster.switchover.is_some() && cluster.planned.scheduled.is_none());
}

#[test]
fn a_forced_epoch_is_kept_with_who_asked_and_what_was_declared_lost() {
    let mut record = confirmed();
    let loss = ForcedLoss { missing: [member(1), member(3)].into(), ..ForcedLoss::default() };
    let force = |epoch| ClusterChange::ForceEpoch {
        at: WallTime(7),
        epoch: Epoch(epoch),
        operation: OperationId::from_u128(60),
        to: member(2),
        by: "ann".into(),
        loss: loss.clone(),
    };
    assert!(change(&mut record, force(1)).is_err(), "epochs only grow");
    change(&mut record, force(5)).unwrap();
    let alone = |rebuild: Vec<MemberId>| ClusterChange::Choose {
        epoch: Epoch(5),
        leader: first_incarnation(2),
        timeline: Timeline(9),
        start: Position { timeline: Timeline(2), lsn: Lsn(900) },
        sync_set: SyncSet::default(),
        rebuild,
        possible_loss: None,
    };
    change(&mut record, alone(vec![member(1), member(3)])).unwrap();
    let cluster = &record.clusters[&APP];
    assert_eq!(cluster.forced[0].retired, [first_incarnation(1), first_incarnation(3)].into());
    assert_eq!((cluster.members[&member(1)].incarnation, cluster.members[&member(2)].incarnation), (2, 1));
    change(&mut record, promotion(5, 9, 2, 900)).unwrap();
    change(&mut record, ClusterChange::Confirm { epoch: Epoch(5) }).unwrap();
    assert!(record.clusters[&APP].forced[0].ended);
    assert!(matches!(record.operations[&OperationId::from_u128(60)].state, OperationState::Succeeded { .. }));
    assert!(record.events.iter().any(|event| event.kind == "failover_forced" && event.message.contains("ann")));
}

#[test]
fn a_leader_without_standbys_is_chosen_only_by_a_forced_failover() {
    let mut record = confirmed();
    let reason = EpochReason::NodeLost;
    change(
        &mut record,
        ClusterChange::BeginEpoch { epoch: Epoch(2), reason, preferred: None, shutdown_checkpoint: None },
    )
    .unwrap();
    let alone = ClusterChange::Choose {
        epoch: Epoch(2),
        leader: first_incarnation(2),
        timeline: Timeline(9),
        start: Position { timeline: Timeline(2), lsn: Lsn(900) },
        sync_set: SyncSet::default(),
        rebuild: vec![],
        possible_loss: None,
    };
    assert!(change(&mut record, alone).is_err());
}

#[test]
fn logical_replication_and_the_budget_of_slots_change_while_the_cluster_runs_and_a_password_serves_once() {
    let mut record = confirmed();
    let mut spec = record.clusters[&APP].spec.clone();
    spec.logical_replication = true;
    spec.slot_wal_budget = "8GB".parse().unwrap();
    let update = |operation, spec: &crate::spec::ClusterSpec, password: &str| ClusterChange::UpdateSpec {
        operation: OperationId::from_u128(operation),
        spec: Box::new(spec.clone()),
        consumer_password: Some(Secret::new(password)),
    };
    let password = |record: &Record| record.clusters[&APP].secrets.consumer_password.clone();
    change(&mut record, update(70, &spec, "one")).unwrap();
    assert_eq!((&record.clusters[&APP].spec, password(&record)), (&spec, Some(Secret::new("one"))));
    // The consumer password survives other spec changes, and is removed when logical replication is turned off.
    spec.slot_wal_budget = "9GB".parse().unwrap();
    change(&mut record, update(71, &spec, "two")).unwrap();
    assert_eq!(password(&record), Some(Secret::new("one")));
    spec.logical_replication = false;
    change(&mut record, update(72, &spec, "three")).unwrap();
    assert_eq!(password(&record), None);
    spec.logical_replication = true;
    change(&mut record, update(73, &spec, "four")).unwrap();
    assert_eq!(password(&record), Some(Secret::new("four")));
    spec.settings.insert("work_mem".into(), "8MB".into());
    assert!(change(&mut record, update(74, &spec, "five")).is_err());
}

#[test]
fn a_volumes_size_changes_while_the_cluster_runs() {
    let mut record = confirmed();
    let made = record.clusters[&APP].spec.clone();
    let ask = |record: &mut Record, size: Option<&str>, limit: Option<&str>| {
        let parse = |text: &str| text.parse().unwrap();
        let spec = Box::new(crate::spec::ClusterSpec {
            volume_size: size.map(parse),
            volume_limit: limit.map(parse),
            ..made.clone()
        });
        let operation = OperationId::from_u128(80);
        change(record, ClusterChange::UpdateSpec { operation, spec, consumer_password: None })
    };
    ask(&mut record, Some("20GB"), None).unwrap();
    ask(&mut record, Some("30GB"), Some("90GB")).unwrap();
    // A mistyped size can be lowered again in the spec. Existing volumes do not shrink.
    ask(&mut record, Some("29GB"), Some("90GB")).unwrap();
    assert_eq!(record.clusters[&APP].spec.volume_size, "29GB".parse().ok());
    ask(&mut record, Some("30GB"), None).unwrap();
    let wal_volume_size = "20GB".parse().ok();
    let spec = Box::new(crate::spec::ClusterSpec { wal_volume_size, ..made.clone() });
    let operation = OperationId::from_u128(81);
    change(&mut record, ClusterChange::UpdateSpec { operation, spec, consumer_password: None }).unwrap();
    assert_eq!(record.clusters[&APP].spec.wal_volume_size, wal_volume_size);
}

#[test]
fn a_member_is_not_held_to_less_memory_than_it_runs_with() {
    let limit = |asked: Option<&str>, before: Option<Option<&str>>| {
        let of = |text: &str| text.parse().unwrap();
        let mut cluster = world().clusters[&APP].clone();
        cluster.spec.memory = asked.map(of);
        cluster.unproven = before.map(|memory| Unproven {
            tuning: None,
            environment: None,
            before: Default::default(),
            memory: memory.map(of),
            revision: cluster.revision,
        });
        cluster.memory_limit()
    };
    assert_eq!(limit(Some("2GB"), None), "2GB".parse().ok());
    assert_eq!(limit(Some("2GB"), Some(Some("8GB"))), "8GB".parse().ok());
    assert_eq!(limit(Some("8GB"), Some(Some("2GB"))), "8GB".parse().ok());
    assert_eq!(limit(Some("2GB"), Some(None)), None);
    assert_eq!(limit(None, Some(Some("2GB"))), None);
}

#[test]
fn a_change_of_the_tuning_is_reverted_like_a_setting() {
    let mut record = confirmed();
    let before = record.clusters[&APP].spec.clone();
    let spec = Box::new(ClusterSpec { tuning: Some(crate::spec::Tuning::Ssd), ..before.clone() });
    let (operation, passwords) = (OperationId::from_u128(81), Default::default());
    let asked = ClusterChange::ChangeSettings {
        operation,
        spec,
        added: None,
        consumer_password: None,
        restart: None,
        passwords,
    };
    change(&mut record, asked).unwrap();
    let cluster = &record.clusters[&APP];
    assert!(cluster.spec.is_tuned());
    assert_eq!(cluster.unproven.as_ref().unwrap().effective(&cluster.spec), before.effective_settings());
    let member = *cluster.members.keys().next().unwrap();
    change(&mut record, ClusterChange::RevertSettings { member, why: "no memory".into() }).unwrap();
    assert_eq!(record.clusters[&APP].spec, before);
}
