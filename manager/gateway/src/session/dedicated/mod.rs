//! Drives a session that has a backend to itself. The loop observes, asks `decision` what to do, and does it.
//! It runs only at signals and at the requests that must be checked. All other messages stay inside the relay.

mod driver;
mod moving;
mod observing;
mod probing;

pub use driver::Leave;

use super::client::{Session, Start, Woken};
use super::decision::{Member, Next, Work, decide};
use super::ending::{Cause, Ending, Loss, judge_loss};
use crate::backend::Backend;
use crate::checks::shared_snapshots::Exporter;
use crate::protocol::wire::Fatal;
use crate::relay::{Halt, Signal, Tap, Until};
use crate::replicas::Need;
use crate::routing_table::Access;
use crate::state::{Tracker, WriteGuard};
use driver::Driver;
use pgstead_types::Tick;
use pgstead_types::routes::session_list::WaitReason;

/// Serves the session until it ends, or until `leave` lets it return at a safe point. `backend` must be `Some`, and is replaced at
/// a move. After an error, pass it to [`Session::finish`]. `access` names the members that may serve.
pub async fn drive(
    session: &mut Session,
    backend: &mut Option<Box<Backend>>,
    tracker: &mut Tracker,
    extra: &mut impl Tap,
    access: Access,
    leave: Leave,
) -> Result<(), Ending> {
    let Some(first) = backend.as_deref() else { return Err(Ending::MemberLeft(None)) };
    let exporter =
        |reader| Exporter::new(&session.login.shared.snapshots, reader, first.target.member.endpoint.clone());
    tracker.exporter = session.login.reader().map(exporter);
    let mut driver = Driver::new(&session.login, &session.cluster, first, tracker, access, leave);
    let (mut moves, mut notifier) = (session.moves, None);
    loop {
        session.take_signals()?;
        let Some(current) = backend.as_deref_mut() else { return Err(Ending::MemberLeft(None)) };
        if std::mem::replace(&mut moves, session.moves) != session.moves {
            driver
                .tracker
                .exporter
                .iter_mut()
                .for_each(|exporter| exporter.follow(current.target.member.endpoint.clone()));
            notifier = None;
        }
        let notifier = notifier.get_or_insert_with(|| {
            let backend = (current.target.member.endpoint.member, current.key.pid);
            session.login.shared.notifiers.enter(backend, session.relay.client_pid())
        });
        let now = Tick::now();
        let facts = driver.observe(session, current, now);
        let next = decide(&facts);
        driver.announce(session, current, &facts, next, now);
        let cause = match facts.member {
            Member::Stale => Cause::Stale,
            Member::Lost(Loss::Died) => Cause::lost(&current.target),
            _ => Cause::dropped(&current.target),
        };
        let until = match next {
            Next::Relay(_) if facts.work != Work::Busy && driver.may_leave() => return Ok(()),
            Next::Relay(until) if facts.work == Work::Requested => {
                if !may_start(session, current, access, now).await? {
                    continue;
                }
                session.forget_need();
                session.relay.admit();
                driver.widen(until, facts.work)
            }
            Next::Relay(until) => driver.widen(until, facts.work),
            Next::Hold => {
                session.note_wait(WaitReason::Leader);
                session.forget_need();
                Until::Hold
            }
            Next::End(obstacle) => {
                // The answers before a member's last words are true, unlike those of a deposed leader.
                if driver.lost.is_some() {
                    Box::pin(session.relay.write_passed(&mut session.stream)).await;
                }
                return Err(cause.ends(obstacle));
            }
            Next::PassOn => return Err(Ending::MemberLeft(driver.lost.take().and_then(|(_, last_words)| last_words))),
            // The rare steps are boxed, so that an idle session's future stays small.
            Next::Probe | Next::Settle | Next::Move | Next::Return => {
                Box::pin(take_step(&mut driver, session, backend, next, cause)).await?;
                continue;
            }
        };
        // The relay does not follow the replication protocol, and its stream has no transactions to check.
        let is_replication = session.login.visitor.startup.is_replication;
        session.relay.need_safe_points((facts.is_checked || !session.pinned.is_empty()) && !is_replication);
        let is_guarded = driver.was_on_standby && current.target.leads.is_some();
        let mut guard = is_guarded.then(|| WriteGuard::new(&current.parameters));
        let mut taps = ((guard.as_mut(), &mut *driver.tracker, notifier), &mut *extra);
        match session.relay.run(&mut session.stream, current, until, &mut taps).await {
            Halt::Signal | Halt::SafePoint | Halt::Request => {}
            Halt::MemberLost { last_words } => driver.lost = Some((judge_loss(last_words.as_deref()), last_words)),
            Halt::ClientLeft => return Err(Ending::ClientLeft),
            Halt::Withheld(why) => return Err(Ending::Withheld(why)),
            Halt::Protocol(why) => return Err(Ending::protocol(why)),
            Halt::Tap if guard.as_ref().is_some_and(|guard| guard.has_halted) => return Err(write_refused()),
            Halt::Tap | Halt::Replay { .. } => {
                return Err(Ending::protocol("the gateway could not prepare the backend for this request; reconnect"));
            }
        }
    }
}

fn write_refused() -> Ending {
    let text = "this session of the read-only port has moved to the leader, and must stay read-only there; reconnect";
    let hint = "Use the read-write port to write. On this port, do not ask for READ WRITE or turn default_transaction_read_only off.";
    Ending::Told(Fatal::new("57P01", text).hint(hint))
}

async fn take_step(
    driver: &mut Driver<'_>,
    session: &mut Session,
    backend: &mut Option<Box<Backend>>,
    next: Next,
    cause: Cause,
) -> Result<(), Ending> {
    match (next, backend.as_deref_mut()) {
        (Next::Probe, Some(current)) => driver.probe(session, current).await,
        (Next::Settle, Some(current)) => driver.settle(session, current).await,
        (Next::Return, _) => driver.try_return(session, backend).await,
        _ => driver.relocate(session, backend, cause).await,
    }
}

/// Holds the request until a signal or a cancel.
async fn hold(session: &mut Session) -> Result<(), Ending> {
    let waited = session.relay.hold(&mut session.stream).await;
    session.on_waited(waited).map(drop)
}

/// Checks the held request against the rate limit and the freshness of the member. After `false`, the session must look again.
async fn may_start(session: &mut Session, backend: &Backend, access: Access, now: Tick) -> Result<bool, Ending> {
    match session.try_start(now) {
        Start::Now => {}
        Start::Refused => return Ok(false),
        Start::At(turn) => {
            session.entry.set_alarm(now, turn);
            return hold(session).await.map(|()| false);
        }
    }
    let max_lag = session.choices.max_lag.filter(|_| access == Access::ReadOnly);
    if max_lag.is_none() {
        return Ok(true);
    }
    let need = *session.held().need.get_or_insert_with(|| Need::within(max_lag));
    if session.login.shared.replicas.is_fresh(&session.cluster, &backend.target, need) {
        return Ok(true);
    }
    session.note_wait(WaitReason::Freshness);
    let (login, cluster) = (session.login.clone(), session.cluster.clone());
    let waiting = Box::pin(login.shared.replicas.wait_fresh(&cluster, &backend.target, need));
    let goes_on = |_: &mut Session, woken: Woken| woken != Woken::Cancelled && !woken.has(Signal::Routes);
    if Box::pin(session.hold_while(waiting, goes_on)).await? == Some(false) {
        session.held().found_stale = true;
    }
    Ok(false)
}
