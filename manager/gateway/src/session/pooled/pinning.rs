//! Decides after a transaction whether its backend returns to the pool, and serves a pinned session until its pins are gone.

use super::driver::Driver;
use super::leasing::Lease;
use super::probing::{Lost, Moment, unless_deposed};
use crate::backend::Backend;
use crate::pool::{Audit, Context, Setup, Shelf, Translator};
use crate::routing_table::Access;
use crate::session::client::Session;
use crate::session::dedicated::{self, Leave};
use crate::session::ending::{Cause, Ending};
use crate::state::SessionState;
use pgstead_types::Tick;
use pgstead_types::routes::session_list::Obstacle;
use std::sync::Arc;

impl Driver {
    /// Whether the session may have state that only its last backend knows.
    pub fn may_have_left_state(&self) -> bool {
        self.tracker.may_have_changed() || self.is_pinned_for_good() || self.statements.names.has_local()
    }

    fn is_pinned_for_good(&self) -> bool {
        self.tracker.uses_sequence_values() || !self.tracker.obstacles().is_empty()
    }

    fn list_pins(&self, state: Option<&SessionState>) -> Vec<Obstacle> {
        let mut pins = state.map(|state| state.pins.clone()).unwrap_or_default();
        pins.extend(self.tracker.obstacles());
        pins.extend(self.tracker.uses_sequence_values().then_some(Obstacle::SequenceValue));
        pins.extend((state.is_none() || self.statements.names.has_local()).then_some(Obstacle::UnknownState));
        pins.sort_unstable();
        pins.dedup();
        pins
    }

    /// A probe that has overlapped its leader's deposition is not trusted.
    async fn probe_trusted(
        &mut self,
        session: &mut Session,
        backend: &mut Backend,
    ) -> Result<Result<Option<SessionState>, Cause>, Ending> {
        let probed = self.probe(session, backend).await;
        session.take_signals()?;
        let target = &backend.target;
        Ok(match probed {
            _ if target.leads.is_some() && !session.cluster.still_serves(target) => Err(Cause::LeaderChanged),
            Err(Lost) => Err(Cause::lost(target)),
            Ok(state) => {
                let has_weak_commits = state.as_ref().is_some_and(|state| state.weak_commits);
                self.note_ran(&session.cluster, target, has_weak_commits, Tick::now());
                Ok(state)
            }
        })
    }

    /// Probes the backend of the last transaction, and then gives it back, closes it, or keeps it in `pinned` until the pins are gone.
    pub async fn examine(
        &mut self,
        session: &mut Session,
        lease: Lease,
        pinned: &mut Option<Box<Backend>>,
    ) -> Result<(), Ending> {
        let Lease { slot, mut shared } = lease;
        let is_announced = self.may_have_left_state();
        let state = match self.probe_trusted(session, &mut shared.backend).await {
            Ok(Ok(state)) if is_announced || state.is_some() => state,
            failed => {
                slot.abandon(shared.backend);
                return match failed? {
                    Err(cause) if is_announced => Err(cause.ends(Obstacle::UnknownState)),
                    _ => Ok(()),
                };
            }
        };
        let pins = self.list_pins(state.as_ref());
        if let Some(state) = state {
            let setup = Setup::found(&state, &self.tenant.users);
            let audit = if is_announced { Audit::Clean } else { shared.audit(&setup, &pins) };
            if audit != Audit::Clean {
                self.pool.note_hidden_state();
            }
            shared.adopt(&mut self.tenant, setup);
            if audit == Audit::OfAnyClient {
                slot.close(shared);
                return Ok(());
            }
        }
        // The plans of earlier clients fit only the settings that this client had when it got the backend.
        if shared.has_foreign_plans && (shared.has_changed_settings || !pins.is_empty()) {
            let (login, target) = (session.login.clone(), shared.backend.target.clone());
            let Ok(Some(to_client)) = unless_deposed(&login, target.leads, shared.discard_plans()).await else {
                slot.abandon(shared.backend);
                return if pins.is_empty() { Ok(()) } else { Err(Cause::lost(&target).ends(Obstacle::UnknownState)) };
            };
            session.relay.say(&to_client);
        }
        if pins.is_empty() {
            let Ok(shown) = self.show_settings(session, &mut shared).await else {
                slot.abandon(shared.backend);
                return Ok(());
            };
            self.tenant.shown = shown;
            let now = Tick::now();
            shared.note_probe(now);
            slot.give_back_from(&mut self.tenant, shared, now);
            return Ok(());
        }
        let _counted = slot.pin();
        let (backend, mut shelf) = shared.leave_pool();
        *pinned = Some(Box::new(backend));
        Box::pin(self.serve_pinned(session, pinned, &mut shelf, pins)).await
    }

    /// The session runs, moves and ends like any session with a backend of its own. That backend never returns to the pool.
    async fn serve_pinned(
        &mut self,
        session: &mut Session,
        pinned: &mut Option<Box<Backend>>,
        shelf: &mut Shelf,
        mut pins: Vec<Obstacle>,
    ) -> Result<(), Ending> {
        let is_forwarded =
            session.choices.forward && pinned.as_ref().is_some_and(|backend| backend.target.leads.is_some());
        let access = if is_forwarded { Access::ReadWrite } else { session.login.access };
        let client = Context::Client(self.tenant.identity.id.0);
        loop {
            let new_pins = pins.iter().filter(|pin| !session.pinned.contains(pin));
            session.count(|counters| new_pins.for_each(|pin| *counters.pins.entry(*pin).or_default() += 1));
            session.pinned = pins;
            // While the client is idle, its backend reads the catalog. Otherwise it would stay pinned until the next request.
            session.hold_while(std::future::ready(()), |_, _| true).await?;
            if !self.awaits_catalog || session.relay.has_request() {
                // After a failed probe the tracker still shows a change, so the driver would return at once.
                if self.tracker.may_have_changed() {
                    self.tracker.owe_probe();
                }
                let leave = if self.is_pinned_for_good() { Leave::Never } else { Leave::WhenChanged };
                let mut translator =
                    Translator { statements: &mut self.statements, shelf, settings: client, client, may_move: true };
                dedicated::drive(session, pinned, &mut self.tracker, &mut translator, access, leave).await?;
                self.note_ddl(session);
            }
            let Some(backend) = pinned.as_deref_mut() else { return Err(Ending::MemberLeft(None)) };
            if self.follow_catalog(session, Tick::now()) {
                let _ = self.check_catalog(session, backend, Moment::After).await;
            }
            let state =
                self.probe_trusted(session, backend).await?.map_err(|cause| cause.ends(Obstacle::UnknownState))?;
            pins = self.list_pins(state.as_ref());
            if let Some(state) = state.filter(|_| pins.is_empty()) {
                self.told.clone_from(&backend.parameters);
                self.tenant.setup = Some(Arc::new(Setup::found(&state, &self.tenant.users)));
                self.tenant.shown = None;
                session.pinned.clear();
                if let Some(backend) = pinned.take() {
                    tokio::spawn(backend.close());
                }
                return Ok(());
            }
        }
    }
}
