//! What the record tells gateways: which commits a leader has, and the phase of a planned change.

use super::*;
use crate::record::SESSIONS;
use crate::routes::sessions::LeaderPhase;

const OPERATION: OperationId = OperationId::from_u128(50);

fn keeping() -> Record {
    let mut record = confirmed();
    record.apply(&Command::KeepSessions { at: WallTime(0) }).unwrap();
    record
}

/// `acknowledged_since` and `complete_since`.
fn since(record: &Record) -> (u64, u64) {
    let continuity = record.clusters[&APP].sessions.as_ref().unwrap().continuity;
    (continuity.acknowledged_since.0, continuity.complete_since.0)
}

fn after_stop(timeline: u32, lsn: u64) -> ClusterChange {
    let shutdown_checkpoint = Some(Position { timeline: Timeline(timeline), lsn: Lsn(lsn) });
    ClusterChange::BeginEpoch { epoch: Epoch(2), reason: EpochReason::Switchover, preferred: None, shutdown_checkpoint }
}

fn after(mut record: Record, changes: impl IntoIterator<Item = ClusterChange>) -> (u64, u64) {
    for one in changes {
        change(&mut record, one).unwrap();
    }
    since(&record)
}

#[test]
fn an_older_record_vouches_for_no_earlier_epoch() {
    let mut record = confirmed();
    change(&mut record, begin(2)).unwrap();
    change(&mut record, choice(2, 2, &[1, 3], 3)).unwrap();
    assert!(record.clusters[&APP].sessions.is_none() && !record.has_format(SESSIONS));
    record.apply(&Command::KeepSessions { at: WallTime(0) }).unwrap();
    assert_eq!(since(&record), (2, 2));

    let (new, forked) = fork_of(&record);
    let id = new.id;
    record.apply(&Command::ForkCluster { at: WallTime(9), cluster: Box::new(new), forked }).unwrap();
    assert!(record.clusters[&id].sessions.is_some());
}

#[test]
fn only_a_leader_beyond_the_shutdown_checkpoint_has_all_commits() {
    // The chosen member's WAL ends at 500 on timeline 2.
    let chosen = || choice(2, 2, &[1, 3], 3);
    assert_eq!(after(keeping(), [after_stop(2, 400), chosen()]), (1, 1));
    assert_eq!(after(keeping(), [after_stop(2, 500), chosen()]), (1, 2));
    assert_eq!(after(keeping(), [after_stop(1, 400), chosen()]), (1, 2));
    assert_eq!(after(keeping(), [begin(2), chosen()]), (1, 2));
    assert_eq!(after(keeping(), [after_stop(2, 400), chosen(), begin(3), choice(3, 3, &[1, 2], 4)]), (1, 3));
}

#[test]
fn a_leader_with_too_few_copies_keeps_its_commits_only_by_a_clean_stop_or_by_leading_again() {
    let weakenings: [fn(&mut EpochConfig); 2] = [|config| config.degraded = true, |config| config.sync_set.needed = 0];
    for weaken in weakenings {
        let mut record = keeping();
        weaken(&mut record.clusters.get_mut(&APP).unwrap().configs[0]);
        assert_eq!(after(record.clone(), [begin(2), choice(2, 2, &[1, 3], 3)]), (2, 2));
        assert_eq!(after(record.clone(), [begin(2), choice(2, 1, &[2, 3], 3)]), (1, 2));
        assert_eq!(after(record, [after_stop(2, 400), choice(2, 2, &[1, 3], 3)]), (1, 1));
    }
}

#[test]
fn a_forced_failover_and_a_recovered_record_vouch_for_nothing() {
    let (at, by, loss) = (WallTime(0), "ann".to_string(), ForcedLoss::default());
    let forced = ClusterChange::ForceEpoch { at, epoch: Epoch(5), operation: OPERATION, to: member(2), by, loss };
    // The election after the forced one has an ordinary reason.
    assert_eq!(after(keeping(), [forced, begin(6), choice(6, 2, &[1, 3], 3)]), (5, 6));

    let mut record = keeping();
    let (recovery, node, by) = (RecoveryId::from_u128(1), NodeId::from_u128(1), "ann".to_string());
    record
        .apply(&Command::RecoverQuorum { at, recovery, node, by, lost: BTreeSet::new(), skips_events: true })
        .unwrap();
    let epoch = record.clusters[&APP].epoch.0;
    assert!(epoch > 1 && since(&record) == (epoch, epoch));
    assert_eq!(record.clusters[&APP].readable_standbys(), BTreeSet::new());
}

#[test]
fn each_phase_of_a_switchover_has_its_own_step_and_the_standbys_stay_readable() {
    use LeaderPhase::{Announced, Draining, ListenersFirst, Parking};
    let mut record = keeping();
    let mut steps = BTreeSet::new();
    let mut phase_after = |one: ClusterChange| {
        change(&mut record, one).unwrap();
        let cluster = &record.clusters[&APP];
        assert!(cluster.readable_standbys().contains(&member(3)));
        let planned = cluster.planned_change()?;
        Some((planned.leader.unwrap(), planned.leaving.contains(&member(2)), steps.insert(planned.step)))
    };
    let request = ClusterChange::RequestSwitchover { operation: OPERATION, to: member(2) };
    assert_eq!(phase_after(request), Some((Announced, true, true)));
    assert_eq!(phase_after(ClusterChange::SkipPatience { operation: OPERATION }), Some((Announced, true, false)));
    assert_eq!(phase_after(ClusterChange::ParkSessions), Some((Parking, true, true)));
    assert_eq!(phase_after(ClusterChange::ResumeSessions), Some((Announced, true, true)));
    assert_eq!(phase_after(ClusterChange::ParkSessions), Some((Parking, true, true)));
    assert_eq!(phase_after(ClusterChange::DrainLeaderWithListeners), Some((Draining, true, true)));
    assert_eq!(phase_after(after_stop(2, 400)), Some((Draining, true, false)));
    assert_eq!(phase_after(choice(2, 2, &[1, 3], 3)), Some((Draining, false, true)));
    assert_eq!(phase_after(promotion(2, 3, 2, 500)), Some((Draining, false, false)));
    assert_eq!(phase_after(ClusterChange::Confirm { epoch: Epoch(2) }), Some((ListenersFirst, false, true)));
    assert_eq!(phase_after(ClusterChange::EndSwitchover { failure: None }), None);
}

#[test]
fn a_leader_that_is_lost_while_sessions_are_parked_is_no_planned_stop() {
    let mut record = keeping();
    change(&mut record, ClusterChange::RequestSwitchover { operation: OPERATION, to: member(2) }).unwrap();
    change(&mut record, ClusterChange::ParkSessions).unwrap();
    change(&mut record, begin(2)).unwrap();
    assert_eq!(record.clusters[&APP].planned_change().and_then(|planned| planned.leader), None);
    assert!(change(&mut record, ClusterChange::ParkSessions).is_err());
}
