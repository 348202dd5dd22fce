//! Asks a pooled session's backend for the session's state, and for the routines that can change it.

use super::driver::Driver;
use crate::backend::Backend;
use crate::pool::SharedBackend;
use crate::protocol::messages::{Oid, function_call};
use crate::routing_table::Cluster;
use crate::session::client::{Login, Session};
use crate::session::member_search::until_not;
use crate::state::{self, Depth, Known, ProbeError, Probing, SessionState, Trust};
use pgstead_types::routes::sessions::LeaderPhase;
use pgstead_types::{Epoch, Tick};
use std::time::Duration;

/// `current_setting(text, boolean)`.
const CURRENT_SETTING: Oid = 3294;
/// A session asks this often whether the catalog has been read again.
const CATALOG_CHECK: Duration = Duration::from_secs(1);
/// A backend that does not finish a slow probe within this time is given up.
const SETTLE_MAX: Duration = Duration::from_secs(10);

/// When a session checks the catalog: before or after its transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    Before,
    After,
}

/// The backend is unusable.
pub struct Lost;

/// Turns a failed or slow probe into `None`, with a backend that is ready again.
pub async fn recover<T>(
    backend: &mut Backend,
    probed: Result<T, ProbeError>,
    to_client: &mut Vec<u8>,
) -> Result<Option<T>, Lost> {
    match probed {
        Ok(found) => Ok(Some(found)),
        Err(ProbeError::Unknown | ProbeError::Unread) => Ok(None),
        Err(ProbeError::Slow) => state::settle(backend, SETTLE_MAX, to_client).await.map(|()| None).map_err(|_| Lost),
        Err(ProbeError::Lost(_)) => Err(Lost),
    }
}

/// Runs the gateway's own request on a backend. If that is of the leader of the epoch `leads`, the wait ends with a failover, because
/// that leader may be silent. A planned change lets its leader answer.
pub async fn unless_deposed<T>(login: &Login, leads: Option<Epoch>, work: impl Future<Output = T>) -> Result<T, Lost> {
    let Some(epoch) = leads else { return Ok(work.await) };
    let may_answer =
        |cluster: &Cluster| cluster.route.epoch == epoch || cluster.phase(Tick::now()) == Some(LeaderPhase::Draining);
    tokio::select! {
        biased;
        done = work => Ok(done),
        () = until_not(&login.shared, login.cluster, may_answer) => Err(Lost),
    }
}

impl Driver {
    /// `None` if the state is unknown. The signals stay raised meanwhile, so the caller must look at the routes before it goes on.
    pub async fn probe(&mut self, session: &mut Session, backend: &mut Backend) -> Result<Option<SessionState>, Lost> {
        let (login, mut to_client) = (&session.login, Vec::new());
        let (catalogs, database) = (Some(&*login.shared.catalogs), &login.visitor.startup.database);
        let probing = Probing { catalogs, cluster: &session.cluster, database, depth: Depth::Pool };
        let leads = backend.target.leads;
        let work = async {
            let probed = state::probe(backend, &mut self.tracker, probing, &mut to_client).await;
            self.awaits_catalog = self.can_read_catalog && matches!(probed, Err(ProbeError::Unread));
            recover(backend, probed, &mut to_client).await
        };
        let state = unless_deposed(login, leads, work).await?;
        session.relay.say(&to_client);
        state
    }

    /// Asks for the values of the client's own settings, which costs far less than a probe. Postgres reports some by itself.
    /// The answer is empty without a question, and `None` if it is unknown.
    pub async fn show_settings(
        &self,
        session: &mut Session,
        shared: &mut SharedBackend,
    ) -> Result<Option<Vec<u8>>, Lost> {
        let calls: Vec<Vec<u8>> =
            self.unreported_settings(shared).map(|name| function_call(CURRENT_SETTING, &[name, b"t"])).collect();
        if calls.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let mut to_client = Vec::new();
        let leads = shared.backend.target.leads;
        let work = async {
            let asked = state::ask_quickly(&mut shared.backend, &calls, &mut to_client).await;
            recover(&mut shared.backend, asked, &mut to_client).await
        };
        let shown = unless_deposed(&session.login, leads, work).await?;
        session.relay.say(&to_client);
        shown
    }

    pub fn unreported_settings<'a>(&'a self, shared: &'a SharedBackend) -> impl Iterator<Item = &'a [u8]> {
        let names = shared.setup_of(&self.tenant).own_names.iter().map(Vec::as_slice);
        names.filter(|name| shared.backend.parameters.get(name).is_none())
    }

    /// Makes all sessions of the database read its catalog again, if the last transaction had DDL.
    pub fn note_ddl(&mut self, session: &Session) {
        if self.tracker.take_ddl() {
            let login = &session.login;
            login.shared.catalogs.expire(login.cluster, &login.visitor.startup.database);
            login.shared.pools.note_schema_change();
        }
    }

    /// Gives the tracker the newest catalog, without a query. Returns whether a check of that catalog is due.
    pub fn follow_catalog(&mut self, session: &Session, now: Tick) -> bool {
        let (login, changes) = (&session.login, session.login.shared.pools.schema_changes());
        if self.catalog_read.is_none_or(|(at, seen)| seen != changes || now.since(at) >= CATALOG_CHECK) {
            self.take_catalog(login.shared.catalogs.known(login.database()), changes);
        }
        self.catalog_read.is_none()
    }

    fn take_catalog(&mut self, (catalog, trust): Known, changes: u64) {
        self.catalog_read = (trust == Trust::Current).then(|| (Tick::now(), changes));
        self.tracker.doubts_catalog = trust < Trust::Aging;
        self.has_new_catalog |= catalog.is_some_and(|catalog| self.tracker.set_catalog(catalog));
    }

    /// Checks the catalog as far as that is quick. The backend may still have another client's state before a transaction.
    pub async fn check_catalog(
        &mut self,
        session: &mut Session,
        backend: &mut Backend,
        moment: Moment,
    ) -> Result<(), Lost> {
        let (login, mut to_client) = (&session.login, Vec::new());
        let (catalogs, changes, leads) =
            (&login.shared.catalogs, login.shared.pools.schema_changes(), backend.target.leads);
        let work = async {
            let checked = match moment {
                Moment::Before => catalogs.check_routines(backend, login.database(), &mut to_client).await,
                Moment::After => catalogs.check(backend, login.database(), &mut to_client).await,
            };
            recover(backend, checked, &mut to_client).await
        };
        let checked = unless_deposed(login, leads, work).await.flatten();
        let known = checked.as_ref().ok().cloned().flatten();
        self.can_read_catalog = known.is_some();
        self.take_catalog(known.unwrap_or((None, Trust::Unread)), changes);
        if moment == Moment::After {
            session.relay.say(&to_client);
        }
        checked.map(drop)
    }
}
