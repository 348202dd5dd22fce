//! Drives a session that shares backends. For each transaction it leases a backend, resets it, relays, and gives it back.
//! Between two transactions the session has all its state here, so a change of leader only makes its next request wait.

mod driver;
mod leasing;
mod pinning;
mod probing;
mod transaction;

use super::client::{Session, Start, Woken};
use super::ending::Ending;
use crate::backend::Backend;
use crate::pool::{Reset, ResetError, SharedBackend, goes_to_leader, reports_the_same};
use crate::protocol::messages::Parameters;
use crate::routing_table::Access;
use crate::state::Tracker;
use driver::Driver;
use leasing::{Lease, Search};
use pgstead_types::Tick;
use pgstead_types::routes::session_list::Obstacle;
use probing::{Lost, Moment, unless_deposed};
use std::sync::atomic::Ordering;
use transaction::{Ran, not_prepared};

/// A request gives up after this many backends that could not be prepared for it. A member that fails them all is broken.
const UNFIT_BACKENDS_MAX: u32 = 32;

/// Serves the session until it ends. `own` is the backend that [`Session::finish`] must close, if there is one.
pub async fn drive(session: &mut Session, own: &mut Option<Box<Backend>>, told: Parameters) -> Ending {
    let mut driver = Driver::new(session, told);
    loop {
        if let Err(ending) = driver.serve_request(session, own).await {
            return ending;
        }
    }
}

impl Driver {
    async fn serve_request(&mut self, session: &mut Session, own: &mut Option<Box<Backend>>) -> Result<(), Ending> {
        self.look(session)?;
        let waited = session.relay.wait_for_request(&mut session.stream).await;
        if session.on_waited(waited)? != Woken::Request {
            return Ok(());
        }
        let now = Tick::now();
        match session.try_start(now) {
            Start::Now => {}
            Start::Refused => return Ok(()),
            Start::At(turn) => {
                session.entry.set_alarm(now, turn);
                let waited = session.relay.hold(&mut session.stream).await;
                return session.on_waited(waited).map(drop);
            }
        }
        let mut search = Search::new(self.access_for(session), now);
        let mut unfit = 0;
        while let Some(Lease { slot, mut shared }) = self.lease(session, &mut search).await? {
            let now = Tick::now();
            transaction::report(session, &shared.backend.target, now);
            let mut reset = match self.prepare(session, &mut shared, now).await {
                Ok(reset) => reset,
                Err(why) => {
                    // A backend that no client has used leaves no doubt whose settings are at fault.
                    let is_final = matches!(why, ResetError::Refused) && shared.is_new();
                    slot.abandon(shared.backend);
                    unfit += 1;
                    if is_final || unfit == UNFIT_BACKENDS_MAX {
                        return Err(not_prepared());
                    }
                    continue;
                }
            };
            // A catalog that was checked just now may show that the request takes a lock. One that is still in doubt shows too little.
            let is_doubtful = self.tracker.doubts_catalog && shared.backend.target.leads.is_none();
            if search.access == Access::ReadOnly
                && session.choices.forward
                && (is_doubtful || self.access_for(session) == Access::ReadWrite)
            {
                shared.end_reset(reset, &mut self.tenant);
                slot.give_back_from(&mut self.tenant, shared, now);
                search = Search::new(Access::ReadWrite, now);
                continue;
            }
            let forwarded = session.relay.messages_forwarded();
            let ran = match self.transact(session, &mut shared, &mut reset, now).await {
                Ok(ran) => ran,
                Err(ending @ (Ending::RulesChanged(_) | Ending::ByOperator)) => {
                    *own = Some(Box::new(shared.backend));
                    return Err(ending);
                }
                Err(ending) if session.cluster.is_cut_off(&shared.backend.target) => {
                    *own = Some(Box::new(shared.backend));
                    return Err(ending);
                }
                Err(ending) => {
                    slot.abandon(shared.backend);
                    return Err(ending);
                }
            };
            let Ran::TakenBack { is_backend_clean } = ran else {
                let has_sent = session.relay.messages_forwarded() != forwarded;
                if search.access != session.login.access && has_sent {
                    session.count(|counters| counters.forwarded_writes += 1);
                }
                return self.release(session, Lease { slot, shared }, reset, (ran, has_sent), own).await;
            };
            self.statements.roll_back();
            self.told.clone_from(&shared.backend.parameters);
            if is_backend_clean {
                shared.note_taken_back();
                slot.give_back_from(&mut self.tenant, shared, Tick::now());
            } else {
                slot.abandon(shared.backend);
            }
            search = Search::new(Access::ReadWrite, Tick::now());
        }
        Ok(())
    }

    /// The members that may serve the held request.
    fn access_for(&self, session: &Session) -> Access {
        if self.forwards(session, Tracker::needs_leader) { Access::ReadWrite } else { session.login.access }
    }

    fn forwards(&self, session: &Session, if_text: fn(&Tracker, &[u8]) -> bool) -> bool {
        session.choices.forward
            && goes_to_leader(session.relay.held_bytes(), &self.statements.names, |sql| if_text(&self.tracker, sql))
    }

    /// Returns the reset that must travel with the request. It awaits nothing, unless the reset is unusual or the session forwards its writes.
    async fn prepare(
        &mut self,
        session: &mut Session,
        shared: &mut SharedBackend,
        now: Tick,
    ) -> Result<Reset, ResetError> {
        self.follow_catalog(session, now);
        // A standby must not begin a routine that the catalog lacks, because it may be one for the leader.
        if session.choices.forward
            && shared.backend.target.leads.is_none()
            && (self.tracker.doubts_catalog || self.forwards(session, Tracker::would_call_new_name))
        {
            let checking = self.check_catalog(session, &mut shared.backend, Moment::Before);
            Box::pin(checking).await.map_err(|_| ResetError::Lost)?;
        }
        self.has_new_catalog = false;
        self.tracker.follow_catalog(self.statements.names.texts());
        // A forwarding session changes members all the time. Its client need not hear of that.
        if session.choices.forward && self.told.is_standby() != shared.backend.parameters.is_standby() {
            self.told.set(b"in_hot_standby", if self.told.is_standby() { b"off" } else { b"on" });
        }
        if let Some(reset) = shared.plan_reset(&self.tenant, &self.told, &self.pool.has_local_settings) {
            return Ok(reset);
        }
        let leads = shared.backend.target.leads;
        let resetting = Box::pin(unless_deposed(&session.login, leads, shared.reset(&mut self.tenant)));
        resetting.await.map_err(|_| ResetError::Lost)??;
        session.relay.say(&shared.backend.parameters.changes_since(&self.told));
        self.told.clone_from(&shared.backend.parameters);
        Ok(Reset::Done)
    }

    /// Ends a lease at a safe point. It awaits nothing, unless the client has settings of its own or a check or a probe is due.
    async fn release(
        &mut self,
        session: &mut Session,
        lease: Lease,
        reset: Reset,
        (ran, has_sent): (Ran, bool),
        own: &mut Option<Box<Backend>>,
    ) -> Result<(), Ending> {
        let Lease { slot, mut shared } = lease;
        let (now, is_ours) = (Tick::now(), shared.end_reset(reset, &mut self.tenant));
        self.statements.names.unmark();
        if is_ours {
            self.note_ran(&session.cluster, &shared.backend.target, shared.has_weak_commits, now);
            self.note_ddl(session);
            if self.told != shared.backend.parameters {
                if !reports_the_same(&shared.backend.parameters, &self.told) {
                    self.tracker.note_change();
                }
                self.told.clone_from(&shared.backend.parameters);
            }
        }
        if is_ours && has_sent {
            if self.follow_catalog(session, now) && matches!(ran, Ran::Safe) {
                // After a failure the catalog is in doubt, and the probe finds the backend lost.
                let _ = Box::pin(self.check_catalog(session, &mut shared.backend, Moment::After)).await;
            }
            if self.tracker.doubts_catalog || self.has_new_catalog {
                self.tracker.note_change();
            }
            if self.tracker.may_set_locally() {
                self.pool.has_local_settings.store(true, Ordering::Relaxed);
            }
            shared.has_changed_settings |= self.tracker.take_sets() || self.tracker.may_set_locally();
            if shared.has_changed_settings && shared.has_foreign_plans {
                self.tracker.note_change();
            }
        }
        let has_left_state = is_ours && self.may_have_left_state();
        if let Ran::Gone(cause) = ran {
            slot.abandon(shared.backend);
            return if has_left_state { Err(cause.ends(Obstacle::UnknownState)) } else { Ok(()) };
        }
        // Words can miss a change. A client must never get an older value back, so Postgres is asked for every setting that it has.
        if is_ours && !has_left_state && self.unreported_settings(&shared).next().is_some() {
            match Box::pin(self.show_settings(session, &mut shared)).await {
                Ok(shown) if shown.is_some() && shown == self.tenant.shown => {}
                Ok(_) | Err(Lost) => self.tracker.note_change(),
            }
        }
        let has_left_state = is_ours && self.may_have_left_state();
        if has_left_state || (is_ours && (self.pool.is_suspect() || shared.is_audit_due(now))) {
            return Box::pin(self.examine(session, Lease { slot, shared }, own)).await;
        }
        slot.give_back_from(&mut self.tenant, shared, now);
        Ok(())
    }
}
