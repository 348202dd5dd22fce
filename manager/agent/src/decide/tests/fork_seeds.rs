//! Tests of a fork's standbys that start from a snapshot (a seed): when they adopt it, and that they hold clients until they stream.

use super::*;
use pgstead_types::record::Seed;

/// A fork in which A starts from the source's leader, B from a snapshot of a source's standby, and C without data.
fn fork(leadership: Leadership) -> ClusterRecord {
    let forked = Forked {
        cluster: ClusterId::from_u128(9),
        name: "source".into(),
        member: MemberId::from_u128(90),
        snapshot: SnapshotId::from_u128(5),
        taken: WallTime(0),
        first: A,
        keeps_passwords: false,
        renumbered: false,
        seeds: [(B, Seed { member: MemberId::from_u128(91), snapshot: SnapshotId::from_u128(6) })].into(),
        begins_on: Some(Timeline(3)),
        catch_up: None,
        verifiers: None,
    };
    ClusterRecord { leadership, forked: Some(forked), ..record() }
}
fn with(member: MemberId, data: DataSeen) -> MemberReport {
    MemberReport { data, ..seen(member, 0, DOWN) }
}
fn foreign() -> DataSeen {
    DataSeen::Foreign { why: "it is member 91's".into() }
}

#[test]
fn a_seed_is_marked_at_once_and_adopted_where_others_are_copied() {
    let chosen = fork(Leadership::Chosen { leader: A });
    let leads = fork(Leadership::Promoted { leader: A });
    let open = ClusterRecord {
        epoch: Epoch(3),
        ..fork(Leadership::Electing { reason: EpochReason::NodeLost, preferred: None })
    };
    for record in [&chosen, &leads, &open] {
        assert_eq!(step(record, &with(B, foreign())), Some(Step::AdoptData));
        assert_eq!(codes(record, &with(C, foreign())), ["foreign_data"], "it has none");
    }
    assert_eq!(step(&leads, &with(B, DataSeen::Partial)), Some(Step::AdoptData));
    assert_eq!((step(&chosen, &with(B, DataSeen::Partial)), step(&open, &with(B, DataSeen::Partial))), (None, None));
    assert_eq!(step(&leads, &with(C, DataSeen::Partial)), Some(Step::DiscardPartial));
}

#[test]
fn a_member_that_has_had_its_own_data_never_adopts_a_seed_again() {
    let leads = fork(Leadership::Confirmed { leader: A });
    let later = |data| MemberReport { promised: Epoch(2), ..with(B, data) };
    assert_eq!(step(&leads, &later(DataSeen::Partial)), Some(Step::DiscardPartial));
    assert_eq!(codes(&leads, &later(foreign())), ["foreign_data"]);
    let mut rebuilt = leads;
    rebuilt.members.get_mut(&B).unwrap().incarnation = 2;
    assert_eq!(step(&rebuilt, &with(B, DataSeen::Partial)), Some(Step::DiscardPartial), "its next life is a copy");
}

#[test]
fn a_seed_takes_no_clients_by_its_sources_passwords() {
    let access =
        |member| match decide(&fork(Leadership::Confirmed { leader: A }), member, &seen(member, 2, DOWN)).action {
            Some(Action::StartStandby { access, .. }) => access,
            other => panic!("{other:?}"),
        };
    assert_eq!((access(B), access(C)), (ClientAccess::Holding, ClientAccess::Open));
}
