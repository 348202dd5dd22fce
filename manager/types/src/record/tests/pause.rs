//! The pauses of clusters and of the deployment.

use super::*;

fn apply(record: &mut Record, at: i64, cluster: Option<ClusterId>, change: PauseChange) -> Result<Applied, Refusal> {
    record.apply(&Command::Pause { at: WallTime(at), cluster, change })
}

fn until(end: i64) -> PauseChange {
    PauseChange::Begin { until: Some(WallTime(end)), reason: None }
}

fn ready() -> Record {
    let mut record = confirmed();
    assert!(apply(&mut record, 1, None, until(9)).is_err(), "an older voter would stop at the entry");
    record.apply(&Command::BeginOperator { at: WallTime(0) }).unwrap();
    record
}

fn is_paused(record: &Record) -> bool {
    !record.clusters[&APP].may_act_unasked()
}

#[test]
fn nothing_that_was_decided_before_a_pause_is_recorded_during_it() {
    for scope in [Some(APP), None] {
        let mut record = ready();
        let revision = record.clusters[&APP].revision;
        apply(&mut record, 1, scope, until(9)).unwrap();
        let late = Command::ChangeCluster { at: WallTime(2), cluster: APP, revision, change: begin(2) };
        assert!(matches!(record.apply(&late), Err(Refusal::StaleRevision { .. })));
    }
}

#[test]
fn an_extended_pause_does_not_expire_at_its_old_end() {
    let mut record = ready();
    apply(&mut record, 1, Some(APP), PauseChange::Begin { until: Some(WallTime(9)), reason: Some("switch".into()) })
        .unwrap();
    apply(&mut record, 8, Some(APP), until(20)).unwrap();
    let extended = Pause { since: WallTime(1), until: Some(WallTime(20)), reason: Some("switch".into()) };
    assert_eq!(record.pause_of(&record.clusters[&APP]), Some(&extended));
    assert!(apply(&mut record, 9, Some(APP), PauseChange::Expire).is_err() && is_paused(&record));
    apply(&mut record, 20, Some(APP), PauseChange::Expire).unwrap();
    assert!(!is_paused(&record) && record.events.back().unwrap().kind == "pause_expired");
}

#[test]
fn each_pause_ends_by_itself_and_a_resume_takes_one_cluster_out_of_both() {
    let mut record = ready();
    let both = |record: &mut Record| [Some(APP), None].map(|scope| apply(record, 1, scope, until(9)).unwrap());
    for (ended, change) in [(Some(APP), PauseChange::Expire), (None, PauseChange::Expire), (None, PauseChange::Resume)]
    {
        both(&mut record);
        apply(&mut record, 9, ended, change).unwrap();
        assert!(is_paused(&record));
    }
    both(&mut record);
    apply(&mut record, 2, Some(APP), PauseChange::Resume).unwrap();
    assert!(!is_paused(&record) && record.pause.is_some() && record.pause_of(&record.clusters[&APP]).is_none());

    let events = record.next_event;
    apply(&mut record, 3, Some(APP), PauseChange::Resume).unwrap();
    assert_eq!(record.next_event, events);
}

#[test]
fn a_cluster_that_is_created_during_the_deployments_pause_is_paused() {
    let mut record = ready();
    apply(&mut record, 1, None, until(9)).unwrap();
    let (new, forked) = fork_of(&record);
    let id = new.id;
    record.apply(&Command::ForkCluster { at: WallTime(2), cluster: Box::new(new), forked }).unwrap();
    assert_eq!(record.clusters[&id].replace_after(), None);
    apply(&mut record, 3, None, PauseChange::Resume).unwrap();
    assert!(record.clusters[&id].replace_after().is_some());
}
