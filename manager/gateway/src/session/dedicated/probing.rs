//! Runs the probe of a session's backend, and keeps the session alive if the probe fails or is slow.

use super::driver::{Driver, Probed};
use crate::backend::Backend;
use crate::protocol::messages::ServerError;
use crate::session::client::{Session, Woken};
use crate::session::ending::{Cause, Ending, judge_loss};
use crate::state::{self, Depth, ProbeError, Probing};
use pgstead_types::Tick;
use pgstead_types::routes::session_list::Obstacle;
use std::time::Duration;

/// A backend that does not finish a probe within this time is of no use to its client either.
const SETTLE_MAX: Duration = Duration::from_secs(60);
/// How long the request of a client that has left waits for the end of a probe.
const LAST_REQUEST_MAX: Duration = Duration::from_secs(5);

impl Driver<'_> {
    pub async fn probe(&mut self, session: &mut Session, backend: &mut Backend) -> Result<(), Ending> {
        let (login, cluster, target) = (session.login.clone(), session.cluster.clone(), backend.target.clone());
        let database = &login.visitor.startup.database;
        let probing =
            Probing { catalogs: Some(&*login.shared.catalogs), cluster: &cluster, database, depth: Depth::Move };
        self.has_changed |= self.tracker.may_have_changed();
        (self.probe_turn, self.is_warm) = (None, true);
        let (turn, mut to_client) = (session.entry.probe_turn(), Vec::new());
        let work = async {
            let _turn = turn.await;
            state::probe(backend, self.tracker, probing, &mut to_client).await
        };
        // No answer of a deposed leader is used. The session then ends, because it has no probe.
        let is_trusted = |session: &Session| target.leads.is_none() || session.cluster.still_serves(&target);
        // A request voids the probe of an idle session, so it does not wait for the rest.
        let goes_on = |session: &mut Session, woken| {
            let must_move = session.cluster.step().is_some() || !session.cluster.still_serves(&target);
            is_trusted(session) && (woken != Woken::Request || must_move)
        };
        let result = session.hold_while(work, goes_on).await?;
        session.take_signals()?;
        if !is_trusted(session) {
            return Err(Cause::LeaderChanged.ends(Obstacle::UnknownState));
        }
        session.relay.say(&to_client);
        let Some(result) = result else { return Ok(()) };
        self.awaits_catalog = matches!(result, Err(ProbeError::Unread));
        let state = match result {
            Ok(state) => Some(state),
            Err(ProbeError::Unread) => {
                self.is_warm = false;
                return Ok(());
            }
            Err(ProbeError::Unknown | ProbeError::Slow) => None,
            Err(ProbeError::Lost(why)) => {
                self.on_lost(why);
                return Ok(());
            }
        };
        // A standby follows each new leader, so its session's data belongs to the published epoch.
        if target.leads.is_none() && cluster.route.leader.is_some() && cluster.still_serves(&target) {
            self.epoch = self.epoch.max(cluster.route.epoch);
        }
        let probed = Probed { forwarded: session.relay.messages_forwarded(), state, cluster };
        let is_tied =
            !probed.obstacles().is_empty() || probed.state.as_ref().is_some_and(|state| !state.channels.is_empty());
        let now = Tick::now();
        if is_tied && self.is_read_only && self.return_at <= now {
            self.put_off_return(now);
        }
        self.blocked_in = probed.cluster.step().filter(|_| is_tied);
        self.probed = Some(Box::new(probed));
        Ok(())
    }

    /// Waits for the rest of a slow probe, or for the next signal.
    pub async fn settle(&mut self, session: &mut Session, backend: &mut Backend) -> Result<(), Ending> {
        let (cause, mut to_client) = (Cause::lost(&backend.target), Vec::new());
        let work = state::settle(backend, SETTLE_MAX, &mut to_client);
        let held = session.hold_while(work, |_, woken| !matches!(woken, Woken::Signal(_))).await;
        let result = match held {
            // Postgres runs the last request of a client that does not wait for the answer.
            Err(Ending::ClientLeft) if session.relay.has_request() => {
                state::settle(backend, LAST_REQUEST_MAX, &mut to_client).await.map_err(|_| Ending::ClientLeft)?;
                None
            }
            held => held?,
        };
        session.relay.say(&to_client);
        match result {
            Some(Err(ProbeError::Slow)) => return Err(cause.ends(Obstacle::UnknownState)),
            Some(Err(ProbeError::Lost(why))) => self.on_lost(why),
            Some(Ok(()) | Err(ProbeError::Unknown | ProbeError::Unread)) | None => {}
        }
        Ok(())
    }

    fn on_lost(&mut self, why: Option<ServerError>) {
        let last_words = why.map(|why| why.encode());
        self.lost = Some((judge_loss(last_words.as_deref()), last_words));
    }
}
