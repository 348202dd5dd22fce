//! The patience, its lease, and what the record learns from pauses and lost leaders.

use super::*;
use crate::patience::{Choice, HostPause, PatienceChange, WAIT_DEFAULT, Wait};
use crate::record::event_data::Evidence;

const DAY_MS: i64 = 24 * 3_600_000;

fn sites() -> Record {
    let mut record = confirmed();
    record.apply(&Command::BeginSites { at: WallTime(0) }).unwrap();
    record
}

fn patience(record: &mut Record, at: i64, change: PatienceChange) -> Result<Applied, Refusal> {
    record.apply(&Command::Patience { at: WallTime(at), change })
}

fn choose(record: &mut Record, ms: u64, fixed: bool) {
    patience(record, 0, PatienceChange::Choose { choice: Choice { wait: Wait(ms), fixed } }).unwrap();
}

fn host(record: &Record) -> NodeId {
    record.clusters[&APP].members[&member(1)].node
}

fn pause(record: &mut Record, began_at: i64, length_ms: u64) {
    let pauses = vec![HostPause { node: host(record), began_at: WallTime(began_at), length_ms }];
    patience(record, began_at + length_ms as i64, PatienceChange::NotePauses { pauses }).unwrap();
}

fn wait_ms(record: &Record, now: i64) -> u128 {
    record.patience.wait_for(host(record), Some(WAIT_DEFAULT), record.base_lease(), WallTime(now)).unwrap().as_millis()
}

#[test]
fn a_long_lease_counts_for_new_controllers_until_its_own_end_is_recorded() {
    let mut record = sites();
    let leases = |record: &Record| {
        let (patience, base) = (&record.patience, record.base_lease());
        [patience.lease(base), patience.longest_lease(base)].map(|times| times.lease.as_secs())
    };
    choose(&mut record, 30_000, false);
    assert_eq!(leases(&record), [34, 34]);
    choose(&mut record, 20_000, false);
    choose(&mut record, 3000, false);
    assert_eq!(leases(&record), [10, 34]);
    patience(&mut record, 0, PatienceChange::EndEarlierLeases { serial: 2 }).unwrap_err();
    patience(&mut record, 0, PatienceChange::EndEarlierLeases { serial: 3 }).unwrap();
    assert_eq!(leases(&record), [10, 10]);
}

#[test]
fn a_pause_only_lengthens_the_wait_up_to_a_limit_and_for_five_weeks() {
    let mut record = sites();
    let waits = [1700, 3000, 2000, 90_000].map(|length_ms| {
        pause(&mut record, 0, length_ms);
        wait_ms(&record, 0)
    });
    assert_eq!(waits, [3000, 4500, 4500, 6000]);
    assert_eq!([34, 35].map(|days| wait_ms(&record, days * DAY_MS)), [6000, 3000]);
    pause(&mut record, 30 * DAY_MS, 80_000);
    assert_eq!(wait_ms(&record, 60 * DAY_MS), 6000, "a like pause renews the memory");
    pause(&mut record, 70 * DAY_MS, 2400);
    assert_eq!(wait_ms(&record, 70 * DAY_MS), 3600);
    choose(&mut record, 0, true);
    assert_eq!(wait_ms(&record, 70 * DAY_MS), 0);
}

fn lose_leader(record: &mut Record, reason: EpochReason, signal: Option<u8>) {
    let change = ClusterChange::BeginEpoch { epoch: Epoch(2), reason, preferred: None, shutdown_checkpoint: None };
    let (revision, evidence) = (record.clusters[&APP].revision, Evidence { signal, ..Evidence::default() });
    record.apply(&Command::ChangeLeader { at: WallTime(5000), cluster: APP, revision, change, evidence }).unwrap();
}

#[test]
fn a_leader_that_was_replaced_during_a_pause_is_one_false_alarm() {
    let alarms = |reason, began_at| {
        let mut record = sites();
        lose_leader(&mut record, reason, None);
        (0..2).for_each(|_| pause(&mut record, began_at, 8000));
        let events = Vec::from_iter(record.events.iter().filter(|event| event.kind == "false_alarm"));
        assert!(events.iter().all(|event| event.message.contains("`pgstead patience 9s`")), "{events:?}");
        assert_eq!(record.patience.hosts[&host(&record)].false_alarms as usize, events.len());
        events.len()
    };
    assert_eq!(alarms(EpochReason::NodeSilent, 1000), 1);
    assert_eq!([alarms(EpochReason::NodeSilent, 6000), alarms(EpochReason::PostgresEnded, 1000)], [0, 0]);
}

#[test]
fn a_loss_and_its_signal_are_recorded_only_in_the_format_that_has_them() {
    for (mut record, is_recorded) in [(confirmed(), false), (sites(), true)] {
        lose_leader(&mut record, EpochReason::PostgresEnded, Some(9));
        assert_eq!(record.events.back().unwrap().message.ends_with("ended after signal 9"), is_recorded);
        assert_eq!(record.clusters[&APP].losses.len(), usize::from(is_recorded));
    }
}
