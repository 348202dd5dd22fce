//! Moves a probed session to a new backend.

use super::driver::Driver;
use crate::backend::{Backend, Way};
use crate::registry::{Standing, Urgency};
use crate::relay::Signal;
use crate::replicas::Need;
use crate::routing_table::Access;
use crate::session::attach::{Attach, NoBackend, Wish};
use crate::session::client::{Login, Session, Woken};
use crate::session::decision::Past;
use crate::session::ending::{Cause, Ending};
use crate::session::member_search::until_not;
use crate::state::{self, RestoreError, SessionState, Tracker, listeners};
use pgstead_types::routes::session_list::{Obstacle, WaitReason};
use pgstead_types::routes::sessions::LeaderPhase;
use pgstead_types::{MemberId, Tick};
use std::time::Duration;

/// A request waits at most this long for a return to a standby, because the leader could serve it at once.
const RETURN_MAX: Duration = Duration::from_secs(2);

/// A backend with the session's state, and the messages that the client must get before it is used.
type Restored = (Box<Backend>, Vec<u8>);

impl Driver<'_> {
    /// Closes the old backend, and holds the client until a new one has the session's state.
    pub async fn relocate(
        &mut self,
        session: &mut Session,
        backend: &mut Option<Box<Backend>>,
        cause: Cause,
    ) -> Result<(), Ending> {
        let probed = self.probed.take();
        let (Some(state), Some(old)) =
            (probed.as_ref().and_then(|probed| probed.state.as_ref()), backend.as_deref_mut())
        else {
            return Err(cause.ends(Obstacle::UnknownState));
        };
        let listens = !state.channels.is_empty();
        let past = Past { epoch: self.epoch, has_weak_commits: state.weak_commits && old.target.leads.is_some() };
        let snapshot = if listens { Some(take_last_snapshot(session, old).await?) } else { None };
        let is_early = old.target.leads.is_some() && session.cluster.phase(Tick::now()) == Some(LeaderPhase::Announced);
        let returns = session.login.shared.registry.returns(session.login.cluster);
        let _returning = (self.access == Access::ReadWrite).then(|| returns.note_session());
        match backend.take() {
            Some(old) if is_early && self.lost.is_none() => {
                self.released_in = session.cluster.step();
                release_in_turn(session, old).await?;
            }
            old => release(old),
        }
        self.lost = None;
        session.entry.report(Standing { listens, ..Standing::default() });
        let login = session.login.clone();
        session.answer_list(None, &[]);
        let restored = loop {
            let wish = self.wish(session, state, past);
            session.note_wait(WaitReason::Leader);
            let may_hurry = wish.urgency == Urgency::Idle && wish.access == Access::ReadWrite;
            let work = async {
                tokio::select! {
                    found = find(&login, wish, state, snapshot.as_ref(), self.tracker) => return found,
                    () = returns.until_awaited(), if may_hurry => {}
                }
                find(&login, Wish { urgency: Urgency::Awaited, ..wish }, state, snapshot.as_ref(), self.tracker).await
            };
            // The search starts again with another urgency when a request comes or is cancelled.
            let goes_on = |session: &mut Session, woken| {
                session.answer_list(None, &[]);
                listens || matches!(woken, Woken::Signal(_))
            };
            if let Some(result) = session.hold_while(work, goes_on).await? {
                break result.map_err(|why| why.ending(cause))?;
            }
        };
        self.probed = probed;
        self.adopt(session, backend, restored);
        Ok(())
    }

    /// Moves a read-only session from the leader to a standby, or to an emptier standby. The session keeps its backend if none takes it.
    pub async fn try_return(
        &mut self,
        session: &mut Session,
        backend: &mut Option<Box<Backend>>,
    ) -> Result<(), Ending> {
        let own = backend.as_deref().map(|own| &own.target).filter(|target| target.leads.is_none());
        let claim = own.and_then(|own| session.login.shared.replicas.claim_emptier(&session.cluster, own));
        self.spread_attempts = self.spread_attempts.saturating_sub(1);
        if own.is_some() && claim.is_none() {
            self.put_off_return(Tick::now());
            return Ok(());
        }
        let only = claim.as_ref().map(|claim| claim.member);
        let Some(state) = self.probed.as_ref().and_then(|probed| probed.state.as_ref()) else { return Ok(()) };
        let wish = self.wish(session, state, Past { epoch: self.epoch, has_weak_commits: false });
        let login = session.login.clone();
        let work = tokio::time::timeout(RETURN_MAX, find_standby(&login, wish, only, state, self.tracker));
        let goes_on = |_: &mut Session, woken: Woken| {
            woken != Woken::Request && !woken.has(Signal::Routes) && !woken.has(Signal::List)
        };
        match session.hold_while(work, goes_on).await? {
            Some(Ok(Some(restored))) => {
                self.reset_return_pause();
                self.adopt(session, backend, restored);
            }
            Some(Ok(None) | Err(_)) => self.put_off_return(Tick::now()),
            None => {}
        }
        Ok(())
    }

    fn wish(&self, session: &mut Session, state: &SessionState, past: Past) -> Wish {
        let (listens, has_request) = (!state.channels.is_empty(), session.relay.has_request());
        let max_lag = session.choices.max_lag.filter(|_| self.access == Access::ReadOnly);
        let need = if has_request {
            *session.held().need.get_or_insert_with(|| Need::within(max_lag))
        } else {
            Need::within(max_lag)
        };
        Wish {
            // A standby refuses LISTEN.
            access: if listens { Access::ReadWrite } else { self.access },
            need: need.having_replayed(state.lsn),
            urgency: if listens || has_request { Urgency::Waiting } else { Urgency::Idle },
            listens,
            way: Way { socket: self.is_pooled(), read_only: self.is_read_only },
            past: Some(past),
        }
    }

    fn adopt(&mut self, session: &mut Session, backend: &mut Option<Box<Backend>>, (new, to_client): Restored) {
        session.relay.say(&to_client);
        if let Some(state) = self.probed.as_mut().and_then(|probed| probed.state.as_mut()) {
            state.on_moved(&new.parameters);
        }
        session.held().found_stale = false;
        session.note_move();
        (self.spread_attempts, self.is_warm) = (0, false);
        self.counted = session.login.shared.replicas.count(&session.cluster, &new.target);
        self.is_read_only |= new.target.leads.is_none();
        self.was_on_standby |= new.target.leads.is_none();
        (self.epoch, self.has_changed) = (self.epoch.max(new.epoch), true);
        if self.is_read_only && new.target.leads.is_some() {
            self.reset_return_pause();
            self.put_off_return(Tick::now());
        }
        let (cluster, from, member) =
            (&session.cluster.route.name, session.login.from, new.target.member.endpoint.member);
        tracing::debug!(%cluster, %from, %member, "moved a session");
        release(backend.replace(new));
        // The new backend may come from later routes than the session has read.
        session.signals.raise(Signal::Routes);
    }
}

/// Closes a backend without delaying the session, because its member may be frozen.
fn release(backend: Option<Box<Backend>>) {
    if let Some(backend) = backend {
        tokio::spawn(backend.close());
    }
}

/// Closes a backend while the leader still serves other sessions. Returns when it has exited, or the session has something else to do.
async fn release_in_turn(session: &mut Session, backend: Box<Backend>) -> Result<(), Ending> {
    let turn = session.entry.probe_turn();
    let closed = tokio::spawn(async move {
        let _turn = turn.await;
        backend.close().await;
    });
    let goes_on = |_: &mut Session, woken: Woken| woken != Woken::Request && !woken.has(Signal::Routes);
    session.hold_while(closed, goes_on).await.map(drop)
}

/// A listener's last step on the old leader. The client gets every notification that the snapshot covers.
async fn take_last_snapshot(session: &mut Session, old: &mut Backend) -> Result<listeners::Snapshot, Ending> {
    let mut to_client = Vec::new();
    let snapshot = session.hold_while(listeners::last_snapshot(old, &mut to_client), |_, _| true).await?;
    session.relay.say(&to_client);
    snapshot.unwrap_or(Err(Obstacle::Listening)).map_err(|obstacle| Cause::LeaderChanged.ends(obstacle))
}

async fn find(
    login: &Login,
    wish: Wish,
    state: &SessionState,
    snapshot: Option<&listeners::Snapshot>,
    tracker: &mut Tracker,
) -> Result<Restored, NoBackend> {
    let mut attach = Attach::new(login, wish);
    loop {
        let backend = Box::new(attach.next_backend().await?);
        let target = backend.target.clone();
        tokio::select! {
            biased;
            () = until_not(&login.shared, login.cluster, |cluster| cluster.still_serves(&target)) => {}
            restored = restore(backend, state, snapshot, tracker) => {
                if let Some(restored) = restored? {
                    return Ok(restored);
                }
            }
        }
    }
}

async fn find_standby(
    login: &Login,
    wish: Wish,
    only: Option<MemberId>,
    state: &SessionState,
    tracker: &mut Tracker,
) -> Option<Restored> {
    let mut attach = Attach::new(login, wish);
    let (cluster, targets) = attach.next_round().await.ok()?;
    let standby = targets
        .into_iter()
        .find(|target| only.is_none_or(|only| only == target.member.endpoint.member))
        .filter(|target| target.leads.is_none())?;
    let backend = attach.try_log_in(&cluster, standby).await.ok()??;
    restore(Box::new(backend), state, None, tracker).await.ok()?
}

/// `None` if the backend was lost, so that another login may help.
async fn restore(
    mut backend: Box<Backend>,
    state: &SessionState,
    snapshot: Option<&listeners::Snapshot>,
    tracker: &mut Tracker,
) -> Result<Option<Restored>, NoBackend> {
    let mut to_client = Vec::new();
    let mut result = match state::restore(&mut backend, state, tracker, &mut to_client).await {
        Ok(()) => Ok(()),
        Err(RestoreError::Lost) => return Ok(None),
        // The member's message may quote the value of a setting.
        Err(RestoreError::Refused(why)) => Err(NoBackend {
            obstacle: Obstacle::RestoreFailed,
            detail: why.map(|why| format!("SQLSTATE {}", why.code())),
        }),
    };
    if let Some(snapshot) = snapshot.filter(|_| result.is_ok()) {
        result = listeners::prove(&mut backend, snapshot, &mut to_client).await.map_err(NoBackend::from);
    }
    match result {
        Ok(()) => Ok(Some((backend, to_client))),
        Err(why) => {
            release(Some(backend));
            Err(why)
        }
    }
}
