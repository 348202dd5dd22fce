//! The steps of a table recovery, and the deletion of its copy.

use super::*;
use crate::backups::{Objects, RecoveryReport, Wanted};
use serde_json::{from_value, json};

const OPERATION: OperationId = OperationId::from_u128(70);

fn begun() -> (Record, ClusterId) {
    let mut record = confirmed();
    record.end_operation(WallTime(0), OperationId::from_u128(1), None);
    let near = json!({ "id": crate::RepositoryId::from_u128(1), "name": "near", "key": "", "encrypted": true,
        "location": { "url": "s3://bucket/near" } });
    record.repositories.insert("near".into(), from_value(near).unwrap());
    let wanted = Wanted { database: "app".into(), objects: Objects::Database, rename: None };
    let restored = Restored {
        repository: "near".into(),
        cluster: APP,
        name: "app".into(),
        backup: Default::default(),
        stop: Default::default(),
        moment: Default::default(),
        last_timeline: Timeline(2),
        size: Default::default(),
        wal: Default::default(),
        keeps_passwords: false,
        verifiers: None,
        drill: true,
        sql: None,
        recovers: Some(Box::new(Recovers { operation: OPERATION, into: APP, wanted, dry_run: false })),
        snapshot: None,
    };
    let copy = fork_of(&record).0;
    let id = copy.id;
    let begin = Command::RestoreCluster { at: WallTime(1), cluster: Box::new(copy), restored, takes_place: None };
    assert!(record.apply(&begin).is_err(), "an older voter would take it for a drill");
    record.apply(&Command::BeginOperator { at: WallTime(0) }).unwrap();
    record.apply(&begin).unwrap();
    (record, id)
}

fn take(record: &mut Record, step: RecoveryStep) -> bool {
    record.apply(&Command::TableRecovery { at: WallTime(2), cluster: APP, operation: OPERATION, step }).is_ok()
}

fn commit(proof: &str) -> RecoveryStep {
    RecoveryStep::Commit { proof: proof.into(), report: RecoveryReport::default() }
}

#[test]
fn a_recovery_is_either_cancelled_or_allowed_one_commit_at_a_time() {
    let (mut record, copy) = begun();
    assert!(take(&mut record, commit("a")) && take(&mut record, commit("a")));
    assert!(take(&mut record, RecoveryStep::Repeat { proof: "older".into() }));
    assert!(!take(&mut record, commit("b")) && !take(&mut record, RecoveryStep::Cancel));
    assert!(!take(&mut record, RecoveryStep::CleanUp), "the login holds the proof");
    assert!(take(&mut record, RecoveryStep::Repeat { proof: "a".into() }) && take(&mut record, RecoveryStep::Cancel));
    assert!(!take(&mut record, commit("b")));
    assert!(record.operations[&OPERATION].state.is_cancelled() && record.clusters[&copy].lifecycle.is_deleting());
    assert!(record.drills.is_empty() && record.has_chore(Chore::RecoveryLogin));
    assert!(take(&mut record, RecoveryStep::CleanUp) && !record.has_chore(Chore::RecoveryLogin));
}

#[test]
fn the_deletion_of_either_cluster_ends_a_recovery_and_an_open_commit_is_named() {
    for deletes_copy in [true, false] {
        let (mut record, copy) = begun();
        assert!(take(&mut record, commit("a")));
        let cluster = if deletes_copy { copy } else { APP };
        let (revision, operation) = (record.clusters[&cluster].revision, OperationId::from_u128(71));
        let change = ClusterChange::RequestDelete { operation };
        record.apply(&Command::ChangeCluster { at: WallTime(3), cluster, revision, change }).unwrap();
        let state = &record.operations[&OPERATION].state;
        assert!(
            matches!(state, OperationState::Failed { why, .. } if why.contains("may have been committed")),
            "{state:?}"
        );
        assert!(record.clusters[&copy].lifecycle.is_deleting());
    }
}
