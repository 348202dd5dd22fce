//! Tests a record that was recovered from one node's copy: it trusts no earlier leader, and never reuses a number.

use super::*;

fn recovered(lost: &[u128]) -> Record {
    let mut record = confirmed();
    let lost = lost.iter().map(|n| NodeId::from_u128(*n)).collect();
    let (at, recovery, by) = (WallTime(0), RecoveryId::from_u128(1), "ann".to_string());
    record
        .apply(&Command::RecoverQuorum { at, recovery, node: NodeId::from_u128(3), by, lost, skips_events: true })
        .unwrap();
    record
}

#[test]
fn a_recovered_record_has_no_leader_and_reuses_no_number() {
    let record = recovered(&[1]);
    let cluster = &record.clusters[&APP];
    assert_eq!((cluster.epoch, cluster.last_timeline), (Epoch(1001), Timeline(1002)));
    let elects = Leadership::Electing { reason: EpochReason::RecordBehind, preferred: None };
    assert_eq!((cluster.leadership.clone(), cluster.members[&member(1)].incarnation), (elects, 1001));
    assert!(cluster.is_abandoned(first_incarnation(1)) && !cluster.is_abandoned(first_incarnation(2)));
    assert_eq!(cluster.next_incarnation(&cluster.members[&member(2)]), 1001);
    let preferred = Some(member(1));
    let elects = Leadership::Electing { reason: EpochReason::RecordBehind, preferred };
    assert_eq!(recovered(&[2]).clusters[&APP].leadership, elects);
}

#[test]
fn a_newer_incarnation_is_adopted_only_in_the_election_of_a_recovered_record() {
    let adopt = |n, incarnation| ClusterChange::AdoptIncarnation { member: member(n), incarnation };
    assert!(change(&mut confirmed(), adopt(2, 3)).is_err(), "nothing was recovered");
    let mut record = recovered(&[1]);
    assert!(change(&mut record, adopt(1, 2000)).is_err(), "its node was given up");
    assert!(change(&mut record, adopt(2, 1)).is_err(), "it is known");
    change(&mut record, adopt(2, 3)).unwrap();
    assert_eq!(record.clusters[&APP].members[&member(2)].incarnation, 3);
    change(&mut record, choice(1001, 3, &[], 1003)).expect_err("a set of nobody");
    let set = ClusterChange::Choose {
        epoch: Epoch(1001),
        leader: first_incarnation(3),
        timeline: Timeline(1003),
        start: Position { timeline: Timeline(2), lsn: Lsn(500) },
        sync_set: SyncSet { members: [Incarnation { member: member(2), number: 3 }].into(), needed: 1 },
        rebuild: vec![],
        possible_loss: None,
    };
    change(&mut record, set).unwrap();
    assert!(change(&mut record, adopt(2, 4)).is_err(), "somebody is chosen");
    change(&mut record, promotion(1001, 1003, 2, 500)).unwrap();
    assert!(record.clusters[&APP].recovering().is_some());
    change(&mut record, ClusterChange::Confirm { epoch: Epoch(1001) }).unwrap();
    assert!(record.clusters[&APP].recovering().is_none());
}

#[test]
fn wal_is_fetched_once_in_an_open_election_between_two_current_members() {
    let order = |epoch, from, to| {
        let upto = Position { timeline: Timeline(2), lsn: Lsn(900) };
        ClusterChange::FetchLog { fetch: LogFetch { epoch: Epoch(epoch), from, to, upto } }
    };
    let mut record = confirmed();
    assert!(
        change(&mut record, order(1, first_incarnation(2), first_incarnation(3))).is_err(),
        "nobody is being elected"
    );
    let begin = |epoch| ClusterChange::BeginEpoch {
        epoch: Epoch(epoch),
        reason: EpochReason::NodeLost,
        preferred: None,
        shutdown_checkpoint: None,
    };
    change(&mut record, begin(2)).unwrap();
    assert!(change(&mut record, order(1, first_incarnation(2), first_incarnation(3))).is_err(), "an older election");
    assert!(change(&mut record, order(2, first_incarnation(2), first_incarnation(2))).is_err(), "itself");
    let second = Incarnation { number: 2, ..first_incarnation(3) };
    assert!(change(&mut record, order(2, first_incarnation(2), second)).is_err(), "a life that is not there");
    change(&mut record, order(2, first_incarnation(2), first_incarnation(3))).unwrap();
    assert!(change(&mut record, order(2, first_incarnation(1), first_incarnation(3))).is_err(), "once");
    assert_eq!(record.clusters[&APP].fetch().map(|fetch| fetch.to), Some(first_incarnation(3)));
    let fetched = record.clone();
    change(&mut record, begin(3)).unwrap();
    assert_eq!(record.clusters[&APP].fetch(), None);
    change(&mut record, order(3, first_incarnation(2), first_incarnation(3))).unwrap();
    let mut record = fetched;
    change(&mut record, choice(2, 2, &[3], 3)).unwrap();
    assert_eq!(record.clusters[&APP].fetch, None);
}

#[test]
fn events_after_a_recovery_get_numbers_that_no_reader_has_seen() {
    let before = confirmed().next_event;
    let first = |record: &Record| record.events.iter().find(|event| event.kind == "quorum_recovered").unwrap().sequence;
    assert_eq!(first(&recovered(&[1])), before + 1_000_000);
    // A recovery entry that version 0.2.0 stored in the Raft log must replay as it did then, without skipping event numbers.
    let (recovery, node) = (RecoveryId::from_u128(1), NodeId::from_u128(3));
    let body = serde_json::json!({ "at": WallTime(0), "recovery": recovery, "node": node, "by": "ann", "lost": [] });
    let stored = serde_json::from_value(serde_json::json!({ "kind": "recover_quorum", "body": body })).unwrap();
    let mut record = confirmed();
    record.apply(&stored).unwrap();
    assert_eq!(first(&record), before);
}
