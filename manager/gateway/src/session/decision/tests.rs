//! Checks the decision's promises for every combination of facts, and its answers along the usual paths.

use super::*;
use LeaderPhase::{Announced, Draining, ListenersFirst, Parking};

const MOVABLE: Probe = Probe::Movable { listens: false, has_weak_commits: false };
const LISTENER: Probe = Probe::Movable { listens: true, has_weak_commits: false };
const WEAK: Probe = Probe::Movable { listens: false, has_weak_commits: true };
const LOCKED: Probe = Probe::Blocked(Obstacle::AdvisoryLocks);

fn leader(phase: impl Into<Option<LeaderPhase>>) -> Role {
    Role::Leader { phase: phase.into(), is_superseded: false }
}

fn facts(role: Role, member: Member, work: Work, probe: Probe) -> Facts {
    let keeping = Keeping::On;
    Facts {
        keeping,
        member,
        role,
        work,
        probe,
        wants_probe: false,
        awaits_catalog: false,
        may_return: false,
        may_release: false,
        is_checked: false,
        is_stopping: false,
    }
}

fn every_case() -> Vec<(Facts, Next)> {
    fn vary<T: Copy>(all: Vec<Facts>, values: &[T], set: fn(Facts, T) -> Facts) -> Vec<Facts> {
        all.into_iter().flat_map(|facts| values.iter().map(move |value| set(facts, *value))).collect()
    }
    let mut roles = vec![Role::Standby { is_leaving: false }, Role::Standby { is_leaving: true }];
    for phase in [None, Some(Announced), Some(Parking), Some(Draining), Some(ListenersFirst)] {
        roles.extend([false, true].map(|is_superseded| Role::Leader { phase, is_superseded }));
    }
    let lost = [Loss::Died, Loss::Terminated, Loss::Expelled].map(Member::Lost);
    let members = [[Member::Serves, Member::Stale, Member::Dropped], lost].concat();
    let probes =
        [Probe::None, LOCKED, MOVABLE, LISTENER, WEAK, Probe::Movable { listens: true, has_weak_commits: true }];
    let keepings = [Keeping::Off, Keeping::Barred(Obstacle::NoLoginKey), Keeping::On];
    let mut all = vec![facts(leader(None), Member::Serves, Work::Idle, Probe::None)];
    all = vary(all, &roles, |facts, role| Facts { role, ..facts });
    all = vary(all, &members, |facts, member| Facts { member, ..facts });
    all = vary(all, &probes, |facts, probe| Facts { probe, ..facts });
    all = vary(all, &keepings, |facts, keeping| Facts { keeping, ..facts });
    all = vary(all, &[Work::Busy, Work::Probing, Work::Idle, Work::Requested], |facts, work| Facts { work, ..facts });
    all = vary(all, &[false, true], |facts, wants_probe| Facts { wants_probe, ..facts });
    all = vary(all, &[false, true], |facts, awaits_catalog| Facts { awaits_catalog, ..facts });
    all = vary(all, &[false, true], |facts, may_return| Facts { may_return, ..facts });
    all = vary(all, &[false, true], |facts, may_release| Facts { may_release, ..facts });
    all = vary(all, &[false, true], |facts, is_checked| Facts { is_checked, ..facts });
    all = vary(all, &[false, true], |facts, is_stopping| Facts { is_stopping, ..facts });
    all.into_iter().map(|facts| (facts, decide(&facts))).collect()
}

fn is_safe(facts: &Facts) -> bool {
    matches!(facts.work, Work::Idle | Work::Requested)
}

#[test]
fn a_session_changes_its_backend_only_with_its_whole_state() {
    for (facts, next) in every_case().into_iter().filter(|(_, next)| matches!(next, Next::Move | Next::Return)) {
        let Probe::Movable { listens, has_weak_commits } = facts.probe else { panic!("{facts:?}: {next:?}") };
        assert!(is_safe(&facts) && facts.keeping == Keeping::On, "{facts:?}");
        let is_on_leader = matches!(facts.role, Role::Leader { .. });
        if listens {
            assert!(
                matches!((facts.member, facts.role), (Member::Dropped, Role::Leader { phase: Some(Draining), .. })),
                "{facts:?}"
            );
        }
        assert!(!(has_weak_commits && is_on_leader && facts.member == Member::Lost(Loss::Died)), "{facts:?}");
    }
}

#[test]
fn a_deposed_leader_and_an_ended_backend_get_no_message() {
    for (facts, next) in every_case() {
        if matches!((facts.member, facts.role), (Member::Lost(_), _) | (Member::Dropped, Role::Leader { .. })) {
            assert!(matches!(next, Next::Move | Next::End(_) | Next::PassOn), "{facts:?}: {next:?}");
        }
    }
}

#[test]
fn a_request_starts_only_on_a_ready_backend_that_may_serve_it() {
    for (facts, next) in every_case() {
        let Next::Relay(until) = next else { continue };
        assert!(facts.work != Work::Probing, "{facts:?}");
        let holds = matches!(facts.role, Role::Leader { phase: Some(Parking | ListenersFirst), .. });
        if facts.member != Member::Serves || (holds && facts.keeping == Keeping::On) {
            assert_eq!((facts.work, until), (Work::Busy, Until::SafePoint), "{facts:?}");
        }
        assert!(!facts.is_checked || matches!(until, Until::SafePoint | Until::NextRequest), "{facts:?}");
    }
}

#[test]
fn a_session_ends_only_when_its_member_fails_it_and_then_with_a_reason() {
    for (facts, next) in every_case() {
        match next {
            Next::End(obstacle) => {
                assert!(facts.member != Member::Serves, "{facts:?}");
                assert_eq!(obstacle.is_none(), facts.keeping == Keeping::Off, "{facts:?}");
            }
            Next::PassOn => assert!(matches!(facts.member, Member::Lost(_)), "{facts:?}"),
            _ => assert!(facts.member != Member::Lost(Loss::Expelled), "{facts:?}"),
        }
    }
}

#[test]
fn no_decision_repeats_without_progress() {
    for (facts, next) in every_case() {
        match next {
            Next::Probe => {
                assert!(is_safe(&facts) && facts.probe == Probe::None && facts.keeping == Keeping::On, "{facts:?}")
            }
            Next::Hold => assert!(is_safe(&facts) && facts.probe != Probe::None, "{facts:?}"),
            // These return at once for an idle session. A stopping gateway has ended such a session before it asks.
            Next::Relay(Until::SafePoint | Until::Drained) => {
                assert!(facts.work != Work::Idle || facts.is_stopping, "{facts:?}")
            }
            _ => {}
        }
    }
}

#[test]
fn a_switchover_parks_probes_holds_and_moves() {
    let next = |phase, member, work, probe| decide(&facts(leader(phase), member, work, probe));
    assert_eq!(next(Announced, Member::Serves, Work::Requested, Probe::None), Next::Relay(Until::Signal));
    assert_eq!(next(Parking, Member::Serves, Work::Busy, Probe::None), Next::Relay(Until::SafePoint));
    assert_eq!(next(Parking, Member::Serves, Work::Requested, Probe::None), Next::Probe);
    assert_eq!(next(Parking, Member::Serves, Work::Requested, LOCKED), Next::Hold);
    assert_eq!(next(Draining, Member::Dropped, Work::Idle, LOCKED), Next::End(Some(Obstacle::AdvisoryLocks)));
    assert_eq!(next(Draining, Member::Dropped, Work::Busy, Probe::None), Next::End(Some(Obstacle::OpenTransaction)));
    for probe in [MOVABLE, LISTENER, WEAK] {
        assert_eq!(next(Draining, Member::Dropped, Work::Requested, probe), Next::Move);
    }
    assert_eq!(next(ListenersFirst, Member::Serves, Work::Requested, LISTENER), Next::Hold);
}

#[test]
fn an_announcement_releases_only_idle_backends_that_a_crash_could_not_harm() {
    let next = |role, work, probe| decide(&Facts { may_release: true, ..facts(role, Member::Serves, work, probe) });
    assert_eq!(next(leader(Announced), Work::Idle, MOVABLE), Next::Move);
    assert_eq!(next(leader(Announced), Work::Requested, MOVABLE), Next::Relay(Until::Signal));
    assert_eq!(next(leader(None), Work::Idle, MOVABLE), Next::Relay(Until::NextRequest));
    for probe in [LISTENER, WEAK, LOCKED] {
        assert_eq!(next(leader(Announced), Work::Idle, probe), Next::Relay(Until::NextRequest));
    }
}

#[test]
fn a_terminated_backend_is_hidden_only_while_its_member_stops_by_plan() {
    let next = |role| decide(&facts(role, Member::Lost(Loss::Terminated), Work::Idle, MOVABLE));
    for role in [leader(None), leader(Announced), leader(ListenersFirst), Role::Standby { is_leaving: false }] {
        assert_eq!(next(role), Next::PassOn, "{role:?}");
    }
    for role in [leader(Parking), leader(Draining), Role::Standby { is_leaving: true }] {
        assert_eq!(next(role), Next::Move, "{role:?}");
    }
}

#[test]
fn a_failover_moves_only_probed_sessions_that_can_have_missed_nothing() {
    for member in [Member::Dropped, Member::Lost(Loss::Died)] {
        let next = |probe| decide(&facts(leader(None), member, Work::Idle, probe));
        assert_eq!(next(MOVABLE), Next::Move);
        assert_eq!(next(Probe::None), Next::End(Some(Obstacle::UnknownState)));
        assert_eq!(next(LISTENER), Next::End(Some(Obstacle::Listening)));
        assert_eq!(next(WEAK), Next::End(Some(Obstacle::CommitsMayBeLost)));
    }
}

#[test]
fn only_a_leaving_standby_finishes_an_open_transaction() {
    let next = |is_leaving, work| decide(&facts(Role::Standby { is_leaving }, Member::Dropped, work, Probe::None));
    assert_eq!(next(true, Work::Busy), Next::Relay(Until::SafePoint));
    assert_eq!(next(false, Work::Busy), Next::End(Some(Obstacle::OpenTransaction)));
    assert_eq!(next(false, Work::Idle), Next::Probe);
}

#[test]
fn weak_commits_need_a_complete_history() {
    let continuity = Some(Continuity { acknowledged_since: Epoch(3), complete_since: Epoch(5) });
    let is_kept =
        |epoch, has_weak_commits| Past { epoch: Epoch(epoch), has_weak_commits }.is_kept_by(Epoch(5), continuity);
    assert_eq!([2, 3, 4, 5].map(|epoch| is_kept(epoch, false)), [false, true, true, true]);
    assert_eq!([2, 3, 4, 5].map(|epoch| is_kept(epoch, true)), [false, false, false, true]);
    assert!(!Past { epoch: Epoch(9), has_weak_commits: false }.is_kept_by(Epoch(9), None));
}

#[test]
fn the_leader_of_an_earlier_epoch_lacks_the_sessions_commits() {
    let continuity = Some(Continuity { acknowledged_since: Epoch(1), complete_since: Epoch(1) });
    let past = Past { epoch: Epoch(7), has_weak_commits: false };
    assert_eq!([6, 7, 8].map(|epoch| past.is_kept_by(Epoch(epoch), continuity)), [false, true, true]);
}
