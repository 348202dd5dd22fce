//! Tests reversible deletion: undeleting, the changes that a deleted cluster refuses, and the limits of its retention.

use super::*;
use crate::ids::NodeId;
use crate::record::tests::{APP, change, confirmed, member};
use crate::record::{ClusterChange, Command, Leadership, OperationState, Record};
use crate::time::WallTime;

const STOPS: OperationId = OperationId::from_u128(70);
const REMOVES: OperationId = OperationId::from_u128(71);
const BACK: OperationId = OperationId::from_u128(72);

fn delete(keep_ms: u64) -> ClusterChange {
    let deleted = Deleted { operation: None, removal: REMOVES, until: WallTime(1000), keep_ms };
    ClusterChange::DeleteForNow { operation: STOPS, deleted }
}

fn at_rest() -> Record {
    let mut record = confirmed();
    record.clusters.get_mut(&APP).unwrap().creating = None;
    record
}

fn deleted() -> Record {
    let mut record = at_rest();
    change(&mut record, delete(1000)).unwrap();
    record
}

#[test]
fn an_undeleted_cluster_returns_by_an_election() {
    let before = at_rest().clusters[&APP].clone();
    let mut record = deleted();
    assert_eq!(record.clusters[&APP].deleted().unwrap().operation, Some(STOPS));
    change(&mut record, ClusterChange::Undelete { operation: BACK }).unwrap();
    let after = &record.clusters[&APP];
    assert_eq!(after.epoch, before.epoch.next());
    assert!(matches!(after.leadership, Leadership::Electing { preferred: Some(_), .. }));
    assert_eq!((&after.members, &after.configs, &after.spec), (&before.members, &before.configs, &before.spec));
    assert!(matches!(record.operations[&STOPS].state, OperationState::Failed { .. }));
    assert_eq!(record.operations[&BACK].state, OperationState::Running);
    assert!(change(&mut record, ClusterChange::Undelete { operation: BACK }).is_err(), "it is not deleted any more");
}

#[test]
fn a_deleted_cluster_changes_in_no_other_way() {
    let mut record = deleted();
    let epoch = record.clusters[&APP].epoch.next();
    let begin = ClusterChange::BeginEpoch {
        epoch,
        reason: EpochReason::PostgresEnded,
        preferred: None,
        shutdown_checkpoint: None,
    };
    for refused in [begin, delete(1000), ClusterChange::NoteRemoved { member: member(1) }] {
        let before = record.clone();
        assert!(change(&mut record, refused.clone()).is_err(), "{refused:?}");
        assert_eq!(record, before);
    }
    let gone = Command::RemoveNode { at: WallTime(0), node: NodeId::from_u128(1) };
    assert!(record.apply(&gone).unwrap_err().to_string().contains("holds a member"));
}

#[test]
fn a_permanent_deletion_cannot_be_undone() {
    let mut record = deleted();
    change(&mut record, ClusterChange::RequestDelete { operation: REMOVES }).unwrap();
    assert!(matches!(record.operations[&STOPS].state, OperationState::Failed { .. }));
    let refused = change(&mut record, ClusterChange::Undelete { operation: BACK }).unwrap_err();
    assert!(refused.to_string().contains("removed already"));
}

#[test]
fn the_retention_is_bounded_and_a_changing_cluster_is_not_kept() {
    let mut record = confirmed();
    assert!(change(&mut record, delete(0)).is_err());
    assert!(change(&mut record, delete(u64::try_from(KEEP_MAX.as_millis()).unwrap() + 1)).is_err());
    record.clusters.get_mut(&APP).unwrap().updating = Some(BACK);
    assert!(change(&mut record, delete(1000)).unwrap_err().to_string().contains("--purge"));
}

#[test]
fn the_stop_ends_once() {
    let mut record = deleted();
    assert!(record.end_operation(WallTime(5), STOPS, None));
    assert_eq!(record.clusters[&APP].deleted().unwrap().operation, None);
    let text = serde_json::to_string(&record).unwrap();
    assert_eq!(serde_json::from_str::<Record>(&text).unwrap(), record);
}

/// A record that was recovered from one node's copy may lack the command that undeleted a cluster, so it must not delete the volumes.
#[test]
fn a_recovered_record_deletes_nothing_automatically() {
    let mut record = deleted();
    let (recovery, at, lost) = (crate::ids::RecoveryId::from_u128(5), WallTime(9), [NodeId::from_u128(1)].into());
    record
        .apply(&Command::RecoverQuorum {
            at,
            recovery,
            node: NodeId::from_u128(3),
            by: "ann".into(),
            lost,
            skips_events: true,
        })
        .unwrap();
    assert_eq!(record.clusters[&APP].lifecycle, Lifecycle::Active);
    assert!(matches!(record.operations[&STOPS].state, OperationState::Failed { .. }));
}
