//! Tests of data directories that do not match the record: the agent adopts, rebuilds, keeps or removes them.

use super::*;

#[test]
fn a_forks_first_member_adopts_its_snapshot_and_never_runs_initdb() {
    let mut fork = record();
    fork.system_identifier = None;
    fork.history.clear();
    fork.leadership = Leadership::Chosen { leader: A };
    fork.forked = Some(Forked {
        cluster: ClusterId::from_u128(9),
        name: "source".into(),
        member: MemberId::from_u128(90),
        snapshot: SnapshotId::from_u128(5),
        taken: WallTime(0),
        first: A,
        keeps_passwords: false,
        renumbered: false,
        seeds: Default::default(),
        begins_on: None,
        catch_up: None,
        verifiers: None,
    });
    let with = |member, data| MemberReport { data, ..seen(member, 0, DOWN) };
    let foreign = || DataSeen::Foreign { why: "it is member 90's".into() };
    assert_eq!(
        step(&fork, &MemberReport { volume_present: false, ..with(A, DataSeen::Absent) }),
        Some(Step::CreateVolume)
    );
    assert_eq!(step(&fork, &with(A, foreign())), Some(Step::AdoptData));
    assert_eq!(
        (step(&fork, &with(B, foreign())), codes(&fork, &with(B, foreign()))),
        (None, vec!["foreign_data".to_string()])
    );
    for nothing in [DataSeen::Absent, DataSeen::Partial] {
        let nothing = with(A, nothing);
        assert_eq!((step(&fork, &nothing), codes(&fork, &nothing)), (None, vec!["fork_without_data".to_string()]));
    }
    assert_eq!(step(&fork, &seen(A, 2, DOWN)), Some(Step::StartStandby));
    // Once a fork has been promoted, another cluster's data on the member's volume is reported as an error instead of being adopted.
    fork.system_identifier = Some("7".into());
    assert_eq!(codes(&fork, &with(A, foreign())), ["foreign_data"]);
}

#[test]
fn a_raised_incarnation_is_rewound_and_copied_when_that_fails_twice() {
    let mut raised = record();
    raised.members.get_mut(&B).unwrap().incarnation = 2;
    assert_eq!(step(&raised, &seen(B, 2, standby(None, None))), Some(Step::StopCleanly));
    assert_eq!(step(&raised, &seen(B, 2, down_cleanly())), Some(Step::Rewind));
    assert_eq!(step(&raised, &seen(B, 2, DOWN)), Some(Step::Rewind));
    let mut failed = seen(B, 2, down_cleanly());
    let error = Some("no common checkpoint".to_string());
    failed.working = Some(Working { step: Step::Rewind, elapsed_ms: 1, attempt: 2, percent: None, error });
    assert_eq!(step(&raised, &failed), Some(Step::Clone));
    raised.leadership = Leadership::Chosen { leader: A };
    assert_eq!(step(&raised, &seen(B, 2, down_cleanly())), None, "nothing is copied from a leader that is none yet");
}

#[test]
fn partial_data_is_discarded_only_if_no_copy_is_running() {
    let mut seen = seen(B, 2, DOWN);
    seen.data = DataSeen::Partial;
    assert_eq!(step(&record(), &seen), Some(Step::DiscardPartial));
    for copying in [Step::Clone, Step::Rewind] {
        let working = Working { step: copying, elapsed_ms: 1, attempt: 1, percent: None, error: None };
        seen.working = Some(working.clone());
        assert_eq!(step(&record(), &seen), Some(copying), "the same again, so that nothing interrupts it");
        seen.working = Some(Working { error: Some("cut short".into()), ..working });
        assert_eq!(step(&record(), &seen), Some(Step::DiscardPartial));
    }
}

#[test]
fn lost_data_is_replaced_only_under_a_new_incarnation() {
    let mut seen = seen(B, 2, DOWN);
    seen.data = DataSeen::Lost { incarnation: incarnation(B, 1) };
    seen.volume_present = false;
    assert_eq!((step(&record(), &seen), codes(&record(), &seen)), (None, vec!["data_lost".to_string()]));
    let mut raised = record();
    raised.members.get_mut(&B).unwrap().incarnation = 2;
    assert_eq!(step(&raised, &seen), Some(Step::CreateVolume));
    seen.volume_present = true;
    assert_eq!(step(&raised, &seen), Some(Step::Clone));
}

#[test]
fn foreign_data_is_left_alone() {
    let mut seen = seen(B, 2, DOWN);
    seen.data = DataSeen::Foreign { why: "another cluster's".into() };
    assert_eq!((step(&record(), &seen), codes(&record(), &seen)), (None, vec!["foreign_data".to_string()]));
}

#[test]
fn a_deleted_clusters_member_ends_postgres_before_it_removes_the_volume() {
    let lifecycle = Lifecycle::Deleting { operation: OperationId::from_u128(1) };
    let deleting = ClusterRecord { lifecycle, ..record() };
    assert_eq!(step(&deleting, &seen(B, 2, standby(None, None))), Some(Step::Fence));
    assert_eq!(step(&deleting, &seen(B, 2, DOWN)), Some(Step::RemoveVolume));
    let mut gone = seen(B, 2, DOWN);
    gone.volume_present = false;
    assert_eq!(step(&deleting, &gone), None);
}

#[test]
fn a_deleted_clusters_member_is_stopped_and_keeps_its_volume() {
    let removal = OperationId::from_u128(1);
    let kept = pgstead_types::record::Deleted { operation: None, removal, until: WallTime(0), keep_ms: 1 };
    let deleted = ClusterRecord { lifecycle: Lifecycle::Deleted(kept), ..record() };
    assert_eq!(step(&deleted, &seen(B, 2, standby(None, None))), Some(Step::StopCleanly));
    assert_eq!(step(&deleted, &seen(B, 2, PostgresSeen::Starting)), Some(Step::Fence));
    assert_eq!(step(&deleted, &seen(B, 2, DOWN)), None);
    // The cluster was undeleted in a newer epoch. A node that still sees the record in which it is deleted must not stop Postgres.
    let back = MemberReport { promised: Epoch(deleted.epoch.0 + 1), ..seen(B, 2, standby(None, None)) };
    assert_eq!(step(&deleted, &back), None);
}

#[test]
fn a_recovery_of_data_that_is_given_up_is_ended() {
    let mut record = record();
    record.members.get_mut(&B).unwrap().incarnation = 2;
    assert_eq!(decide(&record, B, &seen(B, 2, PostgresSeen::Starting)).action, Some(Action::Fence));
}

#[test]
fn corrupt_pages_are_repaired_by_a_copy_and_never_by_a_rewind() {
    let mut raised = record();
    raised.members.get_mut(&B).unwrap().incarnation = 2;
    let mut seen = seen(B, 2, down_cleanly());
    assert_eq!(step(&raised, &seen), Some(Step::Rewind));
    seen.troubles.push(pgstead_types::Trouble::Corrupted { failures: 3 });
    assert_eq!(step(&raised, &seen), Some(Step::Clone));
    seen.troubles = vec![pgstead_types::Trouble::RecoveryStuck { why: "it reads nothing".into() }];
    assert_eq!(step(&raised, &seen), Some(Step::Clone));
}

/// A forced failover to A that gave up the first incarnation of `member`.
fn gave_up(member: MemberId) -> pgstead_types::record::ForcedEpoch {
    pgstead_types::record::ForcedEpoch {
        epoch: Epoch(2),
        at: WallTime(0),
        operation: OperationId::from_u128(1),
        by: "ann".into(),
        to: A,
        loss: Default::default(),
        retired: others(&[member]),
        ended: true,
    }
}

#[test]
fn data_that_was_given_up_is_kept_and_the_member_gets_a_full_copy() {
    let mut raised = record();
    raised.members.get_mut(&B).unwrap().incarnation = 2;
    raised.forced.push(gave_up(B));
    assert_eq!(step(&raised, &seen(B, 2, down_cleanly())), Some(Step::Clone));
    // The forced failover gave up only the member's first incarnation, so the data of its second one may be rewound.
    raised.members.get_mut(&B).unwrap().incarnation = 3;
    let mut second = seen(B, 2, down_cleanly());
    if let DataSeen::Present(identity) = &mut second.data {
        identity.incarnation.number = 2;
    }
    assert_eq!(step(&raised, &second), Some(Step::Rewind));
}

#[test]
fn a_member_that_has_left_ends_and_removes_its_volume_and_the_others_are_left_alone() {
    let mut record = record();
    let member = record.members.remove(&B).unwrap();
    record.departed.insert(B, Departed { member, revision: 1, released: None, lost: false });
    assert_eq!(step(&record, &streams_from_a()), Some(Step::Fence));
    assert_eq!(step(&record, &seen(B, 2, DOWN)), None, "whether others have it all is for the controller to say");
    record.departed.get_mut(&B).unwrap().released = Some(4);
    assert_eq!(step(&record, &seen(B, 2, DOWN)), None, "that was said to a daemon that is gone, maybe long ago");
    record.departed.get_mut(&B).unwrap().released = Some(5);
    assert_eq!(step(&record, &seen(B, 2, DOWN)), Some(Step::RemoveVolume));
    let gone = MemberReport { volume_present: false, ..seen(B, 2, DOWN) };
    assert_eq!(step(&record, &gone), None);
    record.departed.clear();
    assert_eq!(step(&record, &seen(B, 2, DOWN)), None, "who is unknown is not touched");
}

#[test]
fn data_that_was_given_up_outlives_its_membership() {
    let mut record = record();
    let member = record.members.remove(&B).unwrap();
    record.departed.insert(B, Departed { member, revision: 1, released: Some(5), lost: false });
    let given_up = ClusterRecord { forced: vec![gave_up(B)], ..record.clone() };
    // Data that was given up stays, both in the member's own data directory and when it is kept beside a newer copy.
    assert_eq!(step(&given_up, &streams_from_a()), Some(Step::Fence));
    assert_eq!(step(&given_up, &seen(B, 2, DOWN)), None);
    let beside = MemberReport { kept: [1].into(), ..seen(B, 2, DOWN) };
    assert_eq!(step(&record, &beside), None);
    let foreign = MemberReport { data: DataSeen::Foreign { why: "another's".into() }, ..seen(B, 2, DOWN) };
    assert_eq!((step(&record, &foreign), codes(&record, &foreign)), (None, vec!["foreign_data".to_string()]));
    // A departed member's volume is also kept during an election, when the remaining members are not known to have all commits.
    let reason = EpochReason::RecordBehind;
    let open = Leadership::Electing { reason, preferred: None };
    assert_eq!(step(&ClusterRecord { leadership: open, ..record.clone() }, &seen(B, 2, DOWN)), None);
    // After the operator has removed the data that was given up, the node removes the volume.
    let lost = MemberReport { data: DataSeen::Lost { incarnation: incarnation(B, 1) }, ..seen(B, 2, DOWN) };
    assert_eq!(step(&given_up, &lost), Some(Step::RemoveVolume));
    // Deleting the cluster also removes data that was given up.
    let lifecycle = Lifecycle::Deleting { operation: OperationId::from_u128(1) };
    assert_eq!(step(&ClusterRecord { lifecycle, ..given_up }, &seen(B, 2, DOWN)), Some(Step::RemoveVolume));
}
