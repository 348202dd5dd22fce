//! Tests of elections in which the candidate with the most WAL is unhealthy: which member fetches, and how long the election waits.

use crate::observed::testing::*;
use crate::plan::Plan;
use pgstead_types::record::{ClusterChange, EpochReason, LogFetch};
use pgstead_types::{Epoch, Incarnation, Trouble};

/// Leader A is gone. B has the most WAL and a full disk. C lacks 200 bytes, and D lacks 300.
fn lost() -> World {
    let world = world().leader("a").standby("b", lag(0)).standby("c", lag(200)).standby("d", lag(300));
    world
        .electing(EpochReason::NodeLost, None)
        .gone("a")
        .promised("b", 2, at(2, END))
        .promised("c", 2, at(2, END - 200))
        .promised("d", 2, at(2, END - 300))
        .report("b", |report| report.troubles.push(Trouble::Unwritable { why: "no space left".into() }))
}
/// Leader A and standby D are gone. The election needs the promise of unhealthy standby B, because any one standby may have the only copy
/// of a commit.
fn needed() -> World {
    lost().gone("d")
}
fn order(from: &str, to: &str) -> LogFetch {
    LogFetch { epoch: Epoch(2), from: incarnation(from, 1), to: incarnation(to, 1), upto: at(2, END) }
}
fn chosen(plan: &Plan) -> Option<Incarnation> {
    match plan.change {
        Some(ClusterChange::Choose { leader, .. }) => Some(leader),
        _ => None,
    }
}
/// An election in which candidate C has withdrawn its reported WAL position, and is fetching missing WAL from candidate B.
fn fetching() -> World {
    let mut world = needed().recorded(|record| record.configs[0].sync_set = set(&["b"], 1));
    world.decide_and_apply().expect("the record takes it");
    let mut world = world.report("c", |report| report.answer = None);
    // The election waits briefly for any reachable standby. Let that time pass.
    world.decide();
    let moment = world.policy.promise_patience;
    world.later(moment)
}

#[test]
fn the_healthy_candidate_that_lacks_least_fetches_and_leads() {
    let mut world = lost().recorded(|record| record.configs[0].sync_set.members = set(&["b"], 1).members);
    let change = world.decide_and_apply().expect("the record takes it");
    assert_eq!(change, Some(ClusterChange::FetchLog { fetch: order("b", "c") }));
    // Standby C still reports the position that it promised before it was told to fetch WAL. The election ignores that promise.
    assert_eq!(world.findings(), ["log_fetching"]);
    let mut further = world.recorded(|record| record.configs[0].sync_set.members = set(&["c"], 1).members);
    assert_eq!(further.findings(), ["log_fetching"], "though it would be enough");
    world = further.recorded(|record| record.configs[0].sync_set.members = set(&["b"], 1).members);
    world = world.promised("c", 2, at(2, END)).report("c", |report| report.fetched = Some(Epoch(2)));
    assert_eq!(chosen(&world.decide()), Some(incarnation("c", 1)));
}

#[test]
fn no_wal_is_fetched_if_the_healthy_candidates_are_enough() {
    // With `k` = 2 of three standbys, any two standbys together have all acknowledged commits, so the unhealthy one's WAL is not needed.
    let world = lost().with_primary(|primary| primary.sync_set = Some(set(&["b", "c", "d"], 2)));
    let mut world = world.recorded(|record| record.configs[0].sync_set.needed = 2);
    assert_eq!(chosen(&world.decide()), Some(incarnation("c", 1)));
}

#[test]
fn a_fetch_is_awaited_until_its_deadline_while_its_node_is_reachable() {
    let mut world = fetching();
    assert_eq!(world.findings(), ["log_fetching"]);
    let deadline = world.policy.fetch_deadline;
    let mut late = fetching().later(deadline);
    late.decide();
    let moment = late.policy.promise_patience;
    assert_eq!(chosen(&late.later(moment).decide()), Some(incarnation("b", 1)), "it took too long");
    assert_eq!(chosen(&fetching().gone("c").decide()), Some(incarnation("b", 1)), "it is gone");
    // C has finished fetching and restarts with the WAL that it got.
    world = world.report("c", |report| report.fetched = Some(Epoch(2)));
    assert_eq!(world.findings(), ["log_fetching"]);
    assert_eq!(
        chosen(&world.promised("c", 2, at(2, END - 100)).decide()),
        Some(incarnation("b", 1)),
        "it did not get it"
    );
}

#[test]
fn wal_is_fetched_from_a_member_with_corrupt_pages() {
    let broken = |world: World| world.report("b", |report| report.troubles = vec![Trouble::Corrupted { failures: 1 }]);
    let mut world = broken(needed().recorded(|record| record.configs[0].sync_set = set(&["b"], 1)));
    assert_eq!(world.decide().change, Some(ClusterChange::FetchLog { fetch: order("b", "c") }));
    world = broken(fetching()).promised("c", 2, at(2, END - 100)).report("c", |report| report.fetched = Some(Epoch(2)));
    assert_eq!(world.findings(), ["data_corruption", "log_not_fetched"], "without it nobody is elected, as before");
    let again = world.policy.fetch_again;
    let change = world.later(again).decide().change;
    let begins = ClusterChange::BeginEpoch {
        epoch: Epoch(3),
        reason: EpochReason::NodeLost,
        preferred: None,
        shutdown_checkpoint: None,
    };
    assert_eq!(change, Some(begins), "it is tried again in another one");
}

#[test]
fn an_asynchronous_leaders_wal_is_fetched_from_a_candidate_that_is_passed_over() {
    let mut world = needed().asynchronous();
    world.memory = Default::default();
    let lease = world.policy.lease.lease;
    let mut world = world.granted("a", lease * 3).later(lease * 3);
    let mut seen = Vec::new();
    for _ in 0..3 {
        let Some(change) = world.decide_and_apply().expect("the record takes it") else { break };
        seen.push(change);
    }
    assert_eq!(seen, [ClusterChange::FetchLog { fetch: order("b", "c") }]);
    // The election keeps waiting for the WAL fetch even if another healthy member returns, because that member lacks WAL too.
    world.record.configs[0].sync_set.members.clear();
    let mut world = world.returned("d").promised("d", 2, at(2, END - 100));
    assert_eq!(world.findings().last().map(String::as_str), Some("log_fetching"));
}

#[test]
fn another_timeline_is_not_fetched() {
    let mut world = needed().promised("c", 2, at(1, FORK - 10));
    let plan = world.recorded(|record| record.configs[0].sync_set = set(&["b"], 1)).decide();
    assert_eq!(chosen(&plan), Some(incarnation("b", 1)));
    world = needed();
    assert!(chosen(&world.decide()).is_none());
}
