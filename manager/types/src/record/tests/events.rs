//! The fields of events, and the notices of the controller.

use super::*;
use crate::backups::BackupEnd;
use crate::codes::FindingCode;
use crate::ids::BackupId;
use crate::position::Bytes;
use crate::record::event_data::{ChosenBecause, EventData, Evidence};
use crate::record::notices::{FindingKey, Notice, OPEN_FINDINGS_MAX};
use crate::{Finding, Severity};

fn console() -> Record {
    let mut record = confirmed();
    record.apply(&Command::BeginConsole { at: WallTime(0) }).unwrap();
    record
}

fn change_leader(record: &mut Record, change: ClusterChange, evidence: Evidence) {
    let revision = record.clusters[&APP].revision;
    record.apply(&Command::ChangeLeader { at: WallTime(9), cluster: APP, revision, change, evidence }).unwrap();
}

fn last<'a>(record: &'a Record, kind: &str) -> (&'a EventRecord, &'a EventData) {
    let event = record.events.iter().rfind(|event| event.kind == kind).unwrap();
    (event, event.data.as_deref().unwrap())
}

#[test]
fn a_recreated_object_is_a_field_of_its_event_but_not_in_an_older_format() {
    let mut record = console();
    let objects = ["database shop", "role etl"];
    for expected in [[None, None], objects.map(Some)] {
        let change = ClusterChange::NoteRecreated { objects: objects.map(String::from).into() };
        let (first, revision) = (record.next_event, record.clusters[&APP].revision);
        record.apply(&Command::ChangeCluster { at: WallTime(9), cluster: APP, revision, change }).unwrap();
        let new = Vec::from_iter(record.events.iter().filter(|event| event.sequence >= first));
        assert_eq!(Vec::from_iter(new.iter().map(|event| event.data.as_ref().unwrap().object.as_deref())), expected);
        assert_eq!(objects.map(|object| new[0].records_recreation_of(object)), [true, false]);
        record.apply(&Command::BeginOperator { at: WallTime(9) }).unwrap();
    }
}

/// Records the notices, and returns the kinds of the new events.
fn notice(record: &mut Record, notices: Vec<Notice>) -> Vec<String> {
    let first = record.next_event;
    record.apply(&Command::Notices { at: WallTime(50), notices }).unwrap();
    record.events.iter().filter(|event| event.sequence >= first).map(|event| event.kind.to_string()).collect()
}

fn raised(finding: &Finding, since: i64) -> Notice {
    Notice::FindingRaised { finding: finding.clone(), since: WallTime(since) }
}

fn promises(all: &[(u128, u64)]) -> Evidence {
    let promise = |&(n, lsn): &(u128, u64)| (member(n), Position { timeline: Timeline(2), lsn: Lsn(lsn) });
    Evidence { promises: all.iter().map(promise).collect(), ..Evidence::default() }
}

#[test]
fn an_older_format_gives_events_no_fields_and_takes_no_notices() {
    let mut record = confirmed();
    change(&mut record, begin(2)).unwrap();
    change(&mut record, choice(2, 2, &[3], 3)).unwrap();
    assert!(record.events.iter().all(|event| event.data.is_none() && event.node.is_none()));
    record.apply(&Command::Notices { at: WallTime(0), notices: Vec::new() }).unwrap_err();
}

#[test]
fn the_events_of_a_failover_name_both_leaders_the_promises_and_the_loss() {
    let mut record = console();
    change_leader(&mut record, begin(2), Evidence { last_report_at: Some(WallTime(7)), ..Evidence::default() });
    change_leader(&mut record, choice(2, 2, &[3], 3), promises(&[(2, 500), (3, 400)]));
    change(&mut record, promotion(2, 3, 2, 500)).unwrap();
    change(&mut record, ClusterChange::Confirm { epoch: Epoch(2) }).unwrap();

    let (event, began) = last(&record, "epoch_began");
    assert_eq!((began.reason, began.last_report_at), (Some(EpochReason::PostgresEnded), Some(WallTime(7))));
    assert_eq!((event.node, began.member.as_ref().unwrap().id), (Some(node(1).id), member(1)));
    let (_, chosen) = last(&record, "leader_chosen");
    assert_eq!((chosen.chosen_because, chosen.promises.len()), (Some(ChosenBecause::MostWal), 2));
    for kind in ["leader_chosen", "leader_promoted", "leader_confirmed"] {
        let (event, data) = last(&record, kind);
        let names = (&data.member.as_ref().unwrap().name, &data.previous_leader.as_ref().unwrap().name);
        assert_eq!((names.0.as_str(), names.1.as_str()), ("app-2", "app-1"), "{kind}");
        assert_eq!((event.node, data.node_name.as_deref()), (Some(node(2).id), Some("n2")), "{kind}");
        assert_eq!((data.epoch, data.may_have_lost), (Some(Epoch(2)), Some(false)), "{kind}");
    }
}

#[test]
fn the_choice_is_explained_by_the_promises() {
    let because = |evidence| {
        let mut record = console();
        change(&mut record, begin(2)).unwrap();
        change_leader(&mut record, choice(2, 2, &[3], 3), evidence);
        last(&record, "leader_chosen").1.chosen_because
    };
    assert_eq!(because(promises(&[(2, 500)])), Some(ChosenBecause::OnlyCandidate));
    assert_eq!(because(promises(&[(2, 500), (3, 500)])), Some(ChosenBecause::EqualWal));
    assert_eq!(because(promises(&[(1, 600), (2, 500), (3, 400)])), Some(ChosenBecause::OthersPassedOver));
    assert_eq!(because(promises(&[])), None);
}

#[test]
fn a_loss_in_an_epoch_that_was_never_confirmed_is_told_at_the_next_confirmation() {
    let mut record = console();
    change(&mut record, begin(2)).unwrap();
    let mut lossy = choice(2, 2, &[3], 3);
    if let ClusterChange::Choose { possible_loss, .. } = &mut lossy {
        *possible_loss = Some(PossibleLoss { bytes: Some(64) });
    }
    for step in [lossy, begin(3), choice(3, 3, &[2], 4), promotion(3, 4, 2, 500)] {
        change(&mut record, step).unwrap();
    }
    change(&mut record, ClusterChange::Confirm { epoch: Epoch(3) }).unwrap();
    let (_, data) = last(&record, "leader_confirmed");
    assert_eq!((data.may_have_lost, data.lost), (Some(true), Some(Bytes(64))));
    assert_eq!(data.previous_leader.as_ref().unwrap().id, member(1));
}

#[test]
fn a_finding_is_raised_once_for_each_severity_and_changes_no_revision() {
    let mut record = console();
    let (revision, clusters) = (record.revision, record.clusters.clone());
    let warning = Finding::warning(FindingCode::PoolFull, "91 %").on_member(member(3));
    let error = Finding { severity: Severity::Error, ..warning.clone() };
    assert_eq!(notice(&mut record, vec![raised(&warning, 1), raised(&warning, 2)]), ["finding_raised"]);
    assert_eq!(notice(&mut record, vec![raised(&error, 3), raised(&warning, 4)]), ["finding_raised"]);
    assert_eq!(record.notices.since(&warning), Some(WallTime(1)));
    let (event, data) = last(&record, "finding_raised");
    assert_eq!((event.cluster, event.node, data.severity), (Some(APP), Some(node(3).id), Some(Severity::Error)));
    assert_eq!(serde_json::from_value::<Record>(serde_json::to_value(&record).unwrap()).unwrap(), record);

    let cleared = Notice::FindingCleared { key: FindingKey::of(&warning) };
    assert_eq!(notice(&mut record, vec![cleared.clone(), cleared]), ["finding_cleared"]);
    assert_eq!((record.revision, &record.clusters, record.notices.findings().len()), (revision, &clusters, 0));
}

#[test]
fn the_open_findings_are_bounded() {
    let mut record = console();
    let many = (0..OPEN_FINDINGS_MAX + 5).map(|n| raised(&Finding::error(format!("code_{n}").as_str().into(), ""), 1));
    notice(&mut record, many.collect());
    assert_eq!(record.notices.findings().len(), OPEN_FINDINGS_MAX);
}

#[test]
fn a_repeated_notice_of_a_node_or_a_backup_makes_no_second_event() {
    let mut record = console();
    let away = |n| Notice::NodeUnreachable { node: node(n).id, since: WallTime(1), last_report_at: None };
    let back = Notice::NodeReachable { node: node(2).id };
    assert_eq!(notice(&mut record, vec![back.clone(), away(2), away(2), away(9)]), ["node_unreachable"]);
    assert_eq!(notice(&mut record, vec![back.clone(), back]), ["node_reachable"]);
    let ended = |failure: Option<&str>| {
        let (backup, failure) = (BackupId::from_u128(1), failure.map(String::from));
        Notice::BackupEnded { end: BackupEnd { cluster: APP, repository: "far".into(), backup, took_ms: 5, failure } }
    };
    assert_eq!(notice(&mut record, vec![ended(Some("full")), ended(None), ended(None)]).len(), 2);
    assert_eq!(last(&record, "backup_ended").1.succeeded, Some(true));
}
