//! Relays one transaction of a pooled session, from its first message to the next safe point.

use super::driver::{Driver, stand_on};
use crate::pool::{Context, ReplayWrites, Reset, SharedBackend, Translator};
use crate::protocol::messages::each_message;
use crate::protocol::wire::Fatal;
use crate::relay::{Halt, Until};
use crate::routing_table::Target;
use crate::session::client::Session;
use crate::session::decision::{Keeping, LONG_TRANSACTION, Role, is_hidden};
use crate::session::ending::{Cause, Ending, Loss, judge_loss};
use pgstead_types::Tick;
use pgstead_types::routes::session_list::Obstacle;
use std::time::Duration;

/// A pipeline keeps its backend this long. It then yields at its next safe point.
const PIPELINE_SLICE: Duration = Duration::from_millis(50);

pub enum Ran {
    /// The session is at a safe point. The request may still be held.
    Safe,
    /// The same, but the backend has ended or its member is dropped.
    Gone(Cause),
    /// A standby has refused the request, which is held again.
    TakenBack { is_backend_clean: bool },
}

impl Driver {
    /// After an error the backend is in any state.
    pub async fn transact(
        &mut self,
        session: &mut Session,
        shared: &mut SharedBackend,
        reset: &mut Reset,
        now: Tick,
    ) -> Result<Ran, Ending> {
        let may_replay = session.choices.forward && shared.backend.target.leads.is_none();
        if may_replay {
            session.relay.record();
            self.statements.names.mark();
        }
        session.relay.admit();
        let mut until = Until::SafePoint;
        if may_stream(session) {
            session.entry.set_alarm(now, now + PIPELINE_SLICE);
            until = Until::Drained;
        }
        if let Some(exporter) = &mut self.tracker.exporter {
            exporter.follow(shared.backend.target.member.endpoint.clone());
        }
        self.statements.has_set = false;
        let (settings, client) = (shared.setup_of(&self.tenant).context, Context::Client(self.tenant.identity.id.0));
        loop {
            let (statements, shelf) = (&mut self.statements, &mut shared.shelf);
            let translator = Translator { statements, shelf, settings, client, may_move: false };
            let watchers = (&mut self.tracker, may_replay.then_some(ReplayWrites));
            let mut taps = (&mut *reset, watchers, translator);
            let halt = session.relay.run(&mut session.stream, &mut shared.backend, until, &mut taps).await;
            let target = &shared.backend.target;
            match halt {
                Halt::SafePoint | Halt::Request => return Ok(Ran::Safe),
                Halt::Replay { is_backend_clean } => return Ok(Ran::TakenBack { is_backend_clean }),
                Halt::Signal => {
                    session.take_signals()?;
                    if let Some(ran) = on_signal(session, shared)? {
                        return Ok(ran);
                    }
                    until = Until::SafePoint;
                }
                Halt::MemberLost { last_words } => return on_loss(session, target, last_words),
                Halt::ClientLeft => return Err(Ending::ClientLeft),
                Halt::Withheld(why) => return Err(Ending::Withheld(why)),
                Halt::Protocol(why) => return Err(Ending::protocol(why)),
                Halt::Tap => return Err(not_prepared()),
            }
        }
    }
}

/// The error after a failed reset. It does not quote Postgres' message, which may show another client's setting.
pub fn not_prepared() -> Ending {
    let text = "a shared backend could not be given this session's settings, so the request did not run; reconnect";
    Ending::Told(Fatal::new("57P01", text).hint("The log of Postgres has the reason."))
}

/// Whether the client has sent several requests at once, and no check must see each of them.
fn may_stream(session: &Session) -> bool {
    let mut ends = each_message(session.relay.held_bytes()).filter(|(kind, _)| matches!(kind, b'S' | b'Q'));
    ends.nth(1).is_some()
        && !session.has_rate_limit()
        && !session.choices.forward
        && session.choices.max_lag.is_none()
        && session.cluster.step().is_none()
}

/// Tells a planned change how long the transaction has been open, and sets the alarm for the moment when it counts as long.
pub fn report(session: &mut Session, target: &Target, now: Tick) {
    let age = session.transaction_age(now).unwrap_or_default();
    let is_watched = session.cluster.step().is_some();
    if is_watched && age < LONG_TRANSACTION {
        session.entry.set_alarm(now, now + (LONG_TRANSACTION - age));
    }
    stand_on(session, target, is_watched && age >= LONG_TRANSACTION);
}

/// Returns `None` if the transaction goes on.
fn on_signal(session: &mut Session, shared: &SharedBackend) -> Result<Option<Ran>, Ending> {
    let target = &shared.backend.target;
    let (serves, cause) = (session.cluster.still_serves(target), Cause::dropped(target));
    if session.relay.is_safe() {
        return Ok(Some(if serves { Ran::Safe } else { Ran::Gone(cause) }));
    }
    // The change waits for this transaction, although the routes may have dropped the standby already.
    let is_awaited = session.cluster.is_leaving(target) && session.keeping() == Keeping::On;
    if !serves && !is_awaited {
        return Err(cut(session, cause));
    }
    report(session, target, Tick::now());
    session.answer_list(Some(&shared.backend), &[]);
    Ok(None)
}

fn on_loss(session: &Session, target: &Target, last_words: Option<Vec<u8>>) -> Result<Ran, Ending> {
    let (loss, cluster) = (judge_loss(last_words.as_deref()), &session.cluster);
    let cause = if loss == Loss::Died { Cause::lost(target) } else { Cause::dropped(target) };
    if session.relay.is_safe() {
        return Ok(Ran::Gone(cause));
    }
    let role = match target.leads {
        Some(epoch) => Role::Leader { phase: cluster.phase(Tick::now()), is_superseded: cluster.route.epoch > epoch },
        None => Role::Standby { is_leaving: cluster.is_leaving(target) },
    };
    Err(if session.keeping() != Keeping::Off && is_hidden(loss, role) {
        cut(session, cause)
    } else {
        Ending::MemberLeft(last_words)
    })
}

fn cut(session: &Session, cause: Cause) -> Ending {
    cause.ends(match session.keeping() {
        Keeping::Off => None,
        Keeping::Barred(obstacle) => Some(obstacle),
        Keeping::On => Some(Obstacle::OpenTransaction),
    })
}
