//! Tests the record's rules for upgrades that the simulation does not reach: refusals, and recoveries of the quorum.

use super::*;
use crate::ids::{MemberId, RecoveryId};
use crate::links::{LinkChange, LinkState, Publication};
use crate::position::{Bytes, Lsn, Position, Timeline};
use crate::record::tests::{APP, change, confirmed, fork_of, node};
use crate::record::{Applied, ClusterChange, Command, Leadership, MOVING, MemberRecord, StandbyStep};
use crate::spec::ClusterSpec;
use crate::upgrades::{Converted, Rehearsed, Survey};

const COPY: ClusterId = ClusterId::from_u128(2);
const OPERATION: OperationId = OperationId::from_u128(60);
const START: Position = Position { timeline: Timeline(1), lsn: Lsn(2000) };

fn step(record: &mut Record, change: UpgradeChange) -> Result<Applied, Refusal> {
    record.apply(&Command::Upgrade { at: WallTime(9), operation: OPERATION, change })
}

fn request(of: ClusterId, kind: UpgradeKind, to_major: u16) -> UpgradeChange {
    let asked = serde_json::json!({ "kind": kind, "to_major": to_major, "max_pause_ms": 1000 });
    UpgradeChange::Request { of, asked: serde_json::from_value(asked).unwrap(), image: None }
}

fn preparing() -> Record {
    let mut record = Record { form: MOVING, ..confirmed() };
    record.nodes.values_mut().for_each(|node| node.postgres_majors = vec![15, 17]);
    record.clusters.get_mut(&APP).unwrap().creating = None;
    step(&mut record, request(APP, UpgradeKind::Upgrade, 17)).unwrap();
    record.upgrades.get_mut(&OPERATION).unwrap().rehearsed = Some(Rehearsed { pause_ms: 1, analyze_ms: 1 });
    let ((mut copy, forked), app) = (fork_of(&record), &record.clusters[&APP]);
    copy.spec = ClusterSpec { name: "app-upgrade".into(), ..app.spec.clone() };
    copy.members = app
        .members
        .values()
        .zip(11..)
        .map(|(old, id)| MemberRecord { id: MemberId::from_u128(id), ..old.clone() })
        .collect();
    let head = forked.first;
    record
        .apply(&Command::ForkForUpgrade { at: WallTime(9), operation: OPERATION, cluster: Box::new(copy), forked })
        .unwrap();
    step(&mut record, UpgradeChange::Prepare { head }).unwrap();
    record
}

fn converted() -> Record {
    let mut record = preparing();
    step(&mut record, UpgradeChange::Seal { survey: Survey::default() }).unwrap();
    assert!(step(&mut record, UpgradeChange::Convert { slots: Vec::new() }).is_err(), "the old leader still runs");
    change(&mut record, ClusterChange::DrainLeader).unwrap();
    let position = Position { timeline: Timeline(2), lsn: Lsn(1000) };
    change(&mut record, ClusterChange::Standby { step: StandbyStep::NoteSealed { position } }).unwrap();
    step(&mut record, UpgradeChange::Convert { slots: Vec::new() }).unwrap();
    let converted = Converted {
        system_identifier: "17".into(),
        delta_sha256: String::new(),
        delta_bytes: Bytes(1),
        start: START,
        old_wal_end: None,
    };
    step(&mut record, UpgradeChange::NoteConverted { converted }).unwrap();
    record
}

fn take_place(record: &mut Record, standbys: usize) -> Result<Applied, Refusal> {
    let copy = &record.clusters[&COPY];
    let (epoch, standbys) =
        (copy.epoch, copy.members.values().skip(1).take(standbys).map(MemberRecord::current).collect());
    step(record, UpgradeChange::TakePlace { epoch, start: START, standbys })
}

fn cancel(record: &mut Record) -> Result<Applied, Refusal> {
    step(record, UpgradeChange::Abandon { why: "it was cancelled".into(), obstacles: Vec::new() })
}

fn recover_quorum(record: &mut Record) {
    let (recovery, lost) = (RecoveryId::from_u128(1), [node(2).id, node(3).id].into());
    let by = "me".to_string();
    record
        .apply(&Command::RecoverQuorum { at: WallTime(9), recovery, node: node(1).id, by, lost, skips_events: true })
        .unwrap();
}

#[test]
fn only_the_first_of_the_swap_and_the_cancellation_applies() {
    let (mut swapped, mut cancelled) = (converted(), converted());
    take_place(&mut swapped, 1).unwrap();
    assert!(cancel(&mut swapped).is_err() && swapped.cluster_named("app-15").unwrap().is_kept_by_upgrade());
    cancel(&mut cancelled).unwrap();
    assert!(take_place(&mut cancelled, 1).is_err() && cancelled.clusters[&COPY].lifecycle.is_deleting());
    assert!(matches!(cancelled.clusters[&APP].leadership, Leadership::Electing { .. }));
}

#[test]
fn the_swap_needs_a_standby_and_the_seal() {
    let mut record = converted();
    assert!(take_place(&mut record, 0).is_err());
    assert!(change(&mut record, ClusterChange::Standby { step: StandbyStep::Unseal { why: String::new() } }).is_err());
    record.clusters.get_mut(&APP).unwrap().seal = None;
    let before = record.clone();
    assert!(take_place(&mut record, 1).is_err());
    assert_eq!(record, before);
}

#[test]
fn after_a_recovery_of_the_quorum_both_sides_wait_and_the_copy_keeps_its_volumes() {
    let mut record = converted();
    recover_quorum(&mut record);
    assert!(take_place(&mut record, 1).is_err() && record.clusters.values().all(ClusterRecord::is_held_by_upgrade));
    cancel(&mut record).unwrap();
    assert!(record.clusters[&COPY].deleted().is_some() && record.clusters[&APP].seal.is_none());
}

#[test]
fn a_recovery_of_the_quorum_does_not_start_the_kept_cluster() {
    let mut record = converted();
    take_place(&mut record, 1).unwrap();
    recover_quorum(&mut record);
    assert!(record.clusters[&APP].is_kept_by_upgrade());
}

#[test]
fn the_kept_cluster_can_be_forked_but_not_in_an_older_format() {
    let mut record = converted();
    take_place(&mut record, 1).unwrap();
    let (mut new, mut forked) = fork_of(&record);
    (new.id, new.operation) = (ClusterId::from_u128(3), OperationId::from_u128(70));
    (new.members[0].id, forked.first) = (MemberId::from_u128(21), MemberId::from_u128(21));
    new.ports = crate::record::ClusterPorts { postgres: 6020, read_write: 6021, read_only: 6022 };
    let fork = Command::ForkCluster { at: WallTime(9), cluster: Box::new(new), forked };
    assert!(record.apply(&fork).unwrap_err().to_string().contains("kept for"));
    record.form = crate::record::RIGHTS;
    record.apply(&fork).unwrap();
    assert!(record.clusters[&APP].is_kept_by_upgrade());
}

#[test]
fn an_undo_needs_the_old_version_on_the_kept_clusters_hosts() {
    let mut record = converted();
    take_place(&mut record, 1).unwrap();
    record.nodes.get_mut(&node(2).id).unwrap().postgres_majors = vec![17];
    let refusal = step(&mut record, request(COPY, UpgradeKind::Undo, 15)).unwrap_err();
    assert!(refusal.to_string().contains("Postgres 15 is missing"), "{refusal}");
}

fn advance_link(record: &mut Record) {
    let link = record.links.values().next().unwrap();
    let published = Some(Publication { databases: Vec::new(), slot_position: Lsn(900) });
    let change = LinkChange::Advance { id: link.id, revision: link.revision, published };
    record.apply(&Command::Link { at: WallTime(9), change }).unwrap();
}

/// An online upgrade whose head has stopped at `old_wal_end`. The link's slots begin at 900.
fn catching_up(old_wal_end: u64) -> Record {
    let mut record = preparing();
    record.upgrades.get_mut(&OPERATION).unwrap().asked.online = true;
    record.clusters.get_mut(&COPY).unwrap().conversion.as_mut().unwrap().is_online = true;
    step(&mut record, UpgradeChange::Seal { survey: Survey::default() }).unwrap();
    advance_link(&mut record);
    step(&mut record, UpgradeChange::Convert { slots: Vec::new() }).unwrap();
    let of_sealed = converted().clusters[&COPY].conversion.clone().unwrap().converted.unwrap();
    let converted = Converted { old_wal_end: Some(Lsn(old_wal_end)), ..of_sealed };
    step(&mut record, UpgradeChange::NoteConverted { converted }).unwrap();
    take_place(&mut record, 0).unwrap();
    record
}

#[test]
fn an_online_upgrade_swaps_only_behind_the_fence_of_the_same_leader() {
    assert!(step(&mut catching_up(899), UpgradeChange::Subscribe).is_err(), "commits before the slots would be lost");
    let mut record = catching_up(900);
    step(&mut record, UpgradeChange::Subscribe).unwrap();
    while record.links.values().all(|link| link.state != LinkState::Opening) {
        if step(&mut record, UpgradeChange::CutOver).is_err() {
            advance_link(&mut record);
        }
        assert!(record.clusters[&COPY].refuses_readers() && record.clusters[&APP].aside.is_none());
    }
    let (mut cancelled, mut failed_over) = (record.clone(), record.clone());
    cancel(&mut cancelled).unwrap();
    failed_over.clusters.get_mut(&APP).unwrap().epoch.0 += 1;
    for mut abandoned in [cancelled, failed_over] {
        advance_link(&mut abandoned);
        assert!(abandoned.clusters[&COPY].lifecycle.is_deleting() && abandoned.clusters[&APP].aside.is_none());
    }
    advance_link(&mut record);
    assert!(record.cluster_named("app").unwrap().id == COPY && cancel(&mut record).is_err());
}

#[test]
fn a_rehearsal_that_begins_again_says_why_once_every_voter_can() {
    let told = |form| {
        let mut record = Record { form, ..preparing() };
        record.upgrades.get_mut(&OPERATION).unwrap().rehearsed = None;
        step(&mut record, UpgradeChange::RehearseAgain { fork: COPY, why: Some("its host is lost".into()) }).unwrap();
        let event = record.events.iter().find(|event| event.kind == "upgrade_rehearsal_restarted");
        event.map(|event| event.message.clone())
    };
    assert_eq!(told(crate::record::RIGHTS).unwrap(), "the rehearsal for Postgres 17 begins again: its host is lost");
    assert_eq!(told(MOVING), None);
}

/// Lines may be added to the file, and must never change.
#[test]
fn the_entries_of_an_upgrade_keep_their_stored_form() {
    for line in include_str!("../../../../../consensus/golden/entries-upgrades.jsonl").lines() {
        let command: Command = serde_json::from_str(line).unwrap();
        assert_eq!(serde_json::json!(command), serde_json::from_str::<serde_json::Value>(line).unwrap());
    }
}

#[test]
fn a_repair_reaches_the_copy_too_or_ends_the_upgrade_but_not_in_its_pause() {
    let newest = |record: Record| Record { form: crate::record::RIGHTS, ..record };
    let (mut record, operation) = (newest(preparing()), OperationId::from_u128(61));
    let spec = ClusterSpec { durability: crate::spec::Durability::Available, ..record.clusters[&APP].spec.clone() };
    let available = ClusterChange::UpdateSpec { operation, spec: Box::new(spec.clone()), consumer_password: None };
    assert!(
        change(&mut preparing(), available.clone()).is_err()
            && change(&mut newest(converted()), available.clone()).is_err()
    );
    change(&mut record, available).unwrap();
    assert!(record.clusters[&COPY].spec.durability == spec.durability && record.running_upgrade_of(APP).is_some());

    let (operation, spec) = (OperationId::from_u128(62), Box::new(ClusterSpec { members: 1, ..spec }));
    change(&mut record, ClusterChange::ChangeMembers { operation, spec, added: Vec::new(), consumer_password: None })
        .unwrap();
    assert!(record.clusters[&COPY].lifecycle.is_deleting() && record.running_upgrade_of(APP).is_none());
}
