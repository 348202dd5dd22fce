//! The decisions for a cluster with a head that protect the last copy of a commit.

use crate::observed::testing::{END, FORK, OPERATION, World, at, lag, member, world};
use pgstead_types::record::{
    ClusterChange, EpochReason, Leadership, PreviousEnvironment, Recovered, Source, StandbyStep, Successor, Unproven,
};
use pgstead_types::report::following::{FollowingSeen, SourceProblem, WalHistory};
use pgstead_types::report::{CleanStop, Upstream};
use pgstead_types::settings::SettingsSeen;
use pgstead_types::{ClusterId, Lsn, RecoveryId, Timeline};

const SEAL: u64 = END - 200;

fn take(world: &mut World, step: StandbyStep) {
    world.apply(ClusterChange::Standby { step }).unwrap();
}

fn sealed() -> World {
    let mut world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
    take(&mut world, StandbyStep::BeginSeal { operation: OPERATION, successor: Successor::Follower("dr".into()) });
    world.apply(ClusterChange::DrainLeader).unwrap();
    let mut world = world.down("a", Some(CleanStop { timeline: Timeline(2), checkpoint: Lsn(SEAL) }));
    world.decide_and_apply().unwrap();
    assert_eq!(world.record.sealed_at(), Some(at(2, SEAL)));
    world
}

/// The node of a is lost, and b is the head.
fn following(problem: Option<SourceProblem>) -> World {
    let mut world = sealed().gone("a");
    take(&mut world, StandbyStep::Follow { source: Source::Cluster(ClusterId::from_u128(2)) });
    let (epoch, head) = (world.record.epoch.next(), member("b"));
    take(&mut world, StandbyStep::ChangeHead { epoch, head, why: String::new() });
    for (name, problem) in [("b", problem), ("c", None)] {
        let wal = WalHistory { end: at(2, END), forks: vec![at(1, FORK)] };
        world = world
            .on_standby(name, |standby| standby.upstream = Some(Upstream::of(head, epoch)))
            .report(name, |report| report.following = Some(FollowingSeen { wal, problem, ..Default::default() }));
    }
    world
}

fn forked_at(lsn: u64) -> Option<SourceProblem> {
    Some(SourceProblem::Diverged { source: WalHistory { end: at(3, 2 * END), forks: vec![at(1, FORK), at(2, lsn)] } })
}

fn recovered(world: World) -> World {
    world.recorded(|record| {
        let (recovery, lost) = (RecoveryId::from_u128(1), [record.members[&member("a")].node].into());
        record.recovered = Some(Recovered { recovery, epoch: record.epoch, lost, retired: [].into(), ended: false });
    })
}

#[test]
fn only_the_end_of_a_seal_opens_an_election() {
    let mut world = sealed();
    let (epoch, reason) = (world.record.epoch.next(), EpochReason::Forced);
    world.apply(ClusterChange::BeginEpoch { epoch, reason, preferred: None, shutdown_checkpoint: None }).unwrap_err();
    take(&mut world, StandbyStep::Unseal { why: String::new() });
    let electing = Leadership::Electing { reason: EpochReason::Unsealed, preferred: Some(member("a")) };
    assert_eq!(world.record.leadership, electing);
}

#[test]
fn a_diverged_head_is_rebuilt_only_from_a_source_with_the_clusters_own_commits() {
    assert!(matches!(following(forked_at(END - 8)).decide().change, Some(ClusterChange::Rebuild { .. })));
    let other = SourceProblem::OtherSystem { system_identifier: "8".into() };
    for problem in [forked_at(SEAL), Some(other), Some(SourceProblem::Behind { end: at(2, SEAL) })] {
        let mut world = following(problem);
        assert_eq!(world.decide().change, None);
        assert!(world.findings().contains(&"source_mismatch".to_string()));
    }
}

#[test]
fn a_recovered_record_discards_no_wal_until_all_survivors_follow() {
    assert_eq!(recovered(following(forked_at(END - 8))).decide().change, None);
    let mut world = recovered(following(None));
    world.decide_and_apply().unwrap();
    assert_eq!(world.record.recovering(), None);
}

#[test]
fn a_promotion_copies_no_member_whose_report_is_only_a_timeline_behind() {
    let wal = WalHistory { end: at(3, 2 * END), forks: vec![at(1, FORK), at(2, END)] };
    let world = following(None).report("b", |report| report.following.as_mut().unwrap().wal = wal);
    let end = |world: &World| crate::following_end(&world.record, &world.observed, &world.policy, Timeline(3));
    assert_eq!(end(&world), None, "c streams, and is waited for");
    assert_eq!(end(&world.disconnected("c")).unwrap().rebuild, [member("a")].into());
}

#[test]
fn a_new_image_reaches_the_head_only_after_a_standby_streams_with_it() {
    let changing = || {
        let world = following(None).restart(&["b", "c"], Some("c")).recorded(|record| {
            let previous = PreviousEnvironment {
                environment: Default::default(),
                egress: Default::default(),
                operation: OPERATION,
            };
            let (before, revision) = (Default::default(), record.revision);
            record.unproven =
                Some(Unproven { before, memory: None, tuning: None, revision, environment: Some(previous) });
        });
        world.report("c", |report| report.settings = Some(SettingsSeen { loaded: true, ..SettingsSeen::default() }))
    };
    assert_eq!(changing().decide().change, Some(ClusterChange::RestartMember { member: None }));

    let mut world = changing().disconnected("c");
    assert_eq!(world.decide().change, None);
    let deadline = world.policy.restart_deadline;
    let change = world.later(deadline).decide().change;
    assert!(matches!(change, Some(ClusterChange::RevertEnvironment { .. })), "{change:?}");
}
