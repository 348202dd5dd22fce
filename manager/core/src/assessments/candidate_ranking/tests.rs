//! Tests that the record accepts every choice of a leader. The controller would repeat a refused choice forever.

use crate::observed::testing::*;
use pgstead_types::record::{ClusterChange, EpochReason, Forked, Leadership, Seed, SyncSet};
use pgstead_types::spec::Durability;
use pgstead_types::{ClusterId, MemberId, SnapshotId, Timeline, WallTime};
use std::time::Duration;

/// A member's state during the election.
#[derive(Clone, Copy, Debug)]
enum MemberState {
    Promised,
    Diverged,
    Away,
    Lost,
}
const STATES: [MemberState; 4] = [MemberState::Promised, MemberState::Diverged, MemberState::Away, MemberState::Lost];

fn in_state(world: World, name: &str, state: MemberState) -> World {
    match state {
        MemberState::Promised => world.promised(name, 2, at(2, END)),
        MemberState::Diverged => world.promised(name, 2, at(1, FORK + 50)),
        MemberState::Away => world.gone(name),
        MemberState::Lost => world.lost_data(name),
    }
}

#[test]
fn the_record_accepts_the_choice_for_every_mix_of_standby_states() {
    let mut chosen = 0;
    for spec in 1..=3u8 {
        for held in 0..=spec {
            for looks in 0..STATES.len().pow(3) {
                let mut world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).standby("d", lag(0));
                world = world.recorded(|record| {
                    record.spec.sync_replicas = Some(spec);
                    record.configs[0].sync_set.needed = held;
                    if held == 0 {
                        record.configs[0].sync_set.members.clear();
                    }
                });
                world = world.electing(EpochReason::SyncSetChange, Some("a")).promised("a", 2, at(2, END));
                let mut rest = looks;
                for name in ["b", "c", "d"] {
                    world = in_state(world, name, STATES[rest % STATES.len()]);
                    rest /= STATES.len();
                }
                let what = format!("spec {spec}, held {held}, looks {looks}");
                let change = world.decide_and_apply().unwrap_or_else(|why| panic!("{what}: {why}"));
                assert!(matches!(change, Some(ClusterChange::Choose { .. })), "{what}: {change:?}");
                assert!(matches!(world.record.leadership, Leadership::Chosen { .. }), "{what}");
                let set = &world.record.configs[1].sync_set;
                assert!(set.needed >= held.min(spec), "{what}: fewer than a person has accepted");
                assert!(set.members.len() >= usize::from(set.needed), "{what}");
                chosen += 1;
            }
        }
    }
    assert_eq!(chosen, (2 + 3 + 4) * 64);
}

#[test]
fn after_a_forced_failover_the_set_is_filled_up_with_unreachable_standbys() {
    let mut world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).standby("d", lag(0));
    world = world.recorded(|record| {
        record.spec.sync_replicas = Some(2);
        record.configs[0].sync_set = set(&["b"], 1);
    });
    world = world.electing(EpochReason::PostgresEnded, None).promised("a", 2, at(2, END)).gone("b").gone("c").gone("d");
    world.decide_and_apply().expect("the record takes it");
    let config = &world.record.configs[1];
    assert_eq!((config.sync_set.needed, config.sync_set.members.len()), (1, 3));
}

#[test]
fn after_a_leader_with_an_empty_set_the_candidates_count_at_once() {
    let alone = |degraded: bool| {
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
        world
            .recorded(|record| {
                record.spec.sync_replicas = Some(2);
                record.spec.durability = Durability::Available;
                record.configs[0].sync_set = SyncSet::default();
                record.configs[0].degraded = degraded;
            })
            .electing(EpochReason::PostgresEnded, None)
            .promised("a", 2, at(2, END))
            .gone("c")
    };
    let set_of = |mut world: World| {
        world.decide_and_apply().expect("the record takes it");
        let config = world.record.configs[1].clone();
        (config.sync_set, config.degraded)
    };
    // Standby b lacks the last commits, but joins the new sync set: it has promised, and can acknowledge the next commits.
    assert_eq!(set_of(alone(true).promised("b", 2, at(2, END - 50))), (set(&["b"], 1), true));
    assert_eq!(set_of(alone(false).promised("b", 2, at(2, END - 50))), (set(&["b"], 1), false));
    // The old leader committed without a standby, and no standby is reachable, so the new epoch's sync set is empty too.
    assert_eq!(set_of(alone(true).gone("b")), (SyncSet::default(), true));
    // Under `strict`, a degraded set waits for the unreachable standbys. A set that a forced failover emptied stays empty.
    let strict = |world: World| world.recorded(|record| record.spec.durability = Durability::Strict);
    assert_eq!(set_of(strict(alone(true)).gone("b")), (set(&["b", "c"], 2), false));
    assert_eq!(set_of(strict(alone(false)).gone("b")), (SyncSet::default(), false));
}

/// A fork whose own WAL begins on timeline 2. `b` starts from a seed, and so does `c` if `both` is true.
fn forked(both: bool) -> World {
    let seed = |n| Seed { member: MemberId::from_u128(n), snapshot: SnapshotId::from_u128(n) };
    let seeds = [(member("b"), seed(91)), (member("c"), seed(92))].into_iter().take(if both { 2 } else { 1 });
    let forked = Forked {
        cluster: ClusterId::from_u128(9),
        name: "source".into(),
        member: MemberId::from_u128(90),
        snapshot: SnapshotId::from_u128(5),
        taken: WallTime(0),
        first: member("a"),
        keeps_passwords: false,
        renumbered: false,
        seeds: seeds.collect(),
        begins_on: Some(Timeline(2)),
        catch_up: None,
        verifiers: None,
    };
    let three = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
    three.recorded(|record| record.forked = Some(forked)).electing(EpochReason::NodeLost, None).gone("a")
}

#[test]
fn an_older_state_than_was_forked_elects_and_never_leads() {
    let leader = |world: &mut World| match world.decide().change {
        Some(ClusterChange::Choose { leader, .. }) => Some(leader.member),
        _ => None,
    };
    let seed = at(1, FORK - 50);
    let mut one = forked(false).promised("b", 2, seed).promised("c", 2, at(2, END)).later(Duration::from_secs(60));
    assert_eq!(leader(&mut one), Some(member("c")));
    let mut both = forked(true).promised("b", 2, seed).promised("c", 2, seed).later(Duration::from_secs(60));
    assert_eq!((leader(&mut both), both.findings()), (None, vec!["precedes_fork".to_string()]));
    let mut back = both.returned("a").promised("a", 2, at(2, END));
    // The election has enough promises, but waits briefly for further members before it chooses a leader.
    assert_eq!(leader(&mut back), None);
    let mut back = back.later(Duration::from_secs(60));
    assert_eq!(leader(&mut back), Some(member("a")), "only it has what was forked");
    // The seeded standbys join the sync set. They get the missing WAL from the leader, or are rebuilt.
    back.decide_and_apply().unwrap();
    assert!(!back.record.configs.last().unwrap().sync_set.members.is_empty());
}
