//! A backend that clients take turns on, and what the pool knows about the state that they have left on it.

use super::queue::{ClientId, Kind};
use super::reset::{Due, Reset};
use super::setup::{APPLICATION_NAME, IDLE_TIMEOUT, LoginUsers, Setup};
use super::statements::Shelf;
use super::tenant::{Identity, Tenant, next_serial};
use crate::backend::Backend;
use crate::protocol::messages::{Parameters, SYNC};
use crate::registry::Registry;
use crate::state::{SessionState, Settings, own_statement};
use pgstead_types::routes::session_list::Obstacle;
use pgstead_types::{ClusterId, Tick};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, ReadBuf};

/// A backend in use is probed this often, for state that no word of a request has announced.
const AUDIT_INTERVAL: Duration = Duration::from_secs(1);
/// A backend's caches only grow.
const LIFETIME: Duration = Duration::from_secs(30 * 60);
const RESET_DEADLINE: Duration = Duration::from_secs(2);

/// Counts a shared backend in the metrics.
pub struct Tally {
    registry: Registry,
    cluster: ClusterId,
}

impl Tally {
    pub fn new(registry: &Registry, cluster: ClusterId) -> Self {
        registry.count(cluster, |counters| counters.pooled_backends += 1);
        Self { registry: registry.clone(), cluster }
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        self.registry.count(self.cluster, |counters| {
            counters.pooled_backends = counters.pooled_backends.saturating_sub(1);
        });
    }
}

/// The clients that have used a backend since its last probe.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Users {
    None,
    One,
    Several,
}

/// What an audit has found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Audit {
    Clean,
    /// Only the last client can have left this state.
    OfLastClient,
    /// The backend has a lock or an object that any of several clients may have left.
    OfAnyClient,
}

/// An awaited reset has failed. The backend must be closed.
pub enum ResetError {
    Refused,
    Lost,
}

pub struct SharedBackend {
    pub backend: Backend,
    pub shelf: Shelf,
    pub kind: Kind,
    /// The role's or the start-up packet's `synchronous_commit` does not wait for a standby.
    pub has_weak_commits: bool,
    serial: u64,
    /// The client that opened the backend. A reset gives the backend its `application_name`.
    opener: Arc<Identity>,
    pub login_users: LoginUsers,
    /// The settings that the login has made, such as a default role.
    at_login: Arc<Setup>,
    /// The last client, and its settings. `None` if a request was taken back, which may have left anything.
    last: Option<(Arc<Identity>, Arc<Setup>)>,
    /// The last client may have had other settings on this backend, and some plans may be from then.
    pub has_changed_settings: bool,
    /// Some plans may be from an earlier client.
    pub has_foreign_plans: bool,
    /// The reset that is under way discards the plans.
    discards_plans: bool,
    is_new: bool,
    users: Users,
    opened_at: Tick,
    probed_at: Tick,
    _tally: Tally,
}

impl SharedBackend {
    /// `at_login` is the result of a probe before any client's request. Without it, the backend counts as having weak commits.
    pub fn new(
        backend: Backend,
        kind: Kind,
        opener: &Tenant,
        at_login: Option<SessionState>,
        tally: Tally,
    ) -> Box<Self> {
        let has_weak_commits = at_login.as_ref().is_none_or(|state| state.weak_commits);
        let at_login = at_login.unwrap_or_default();
        let has_role = at_login.settings.pairs().any(|(name, value)| name == b"role" && value != b"none");
        let (login_users, now) = (LoginUsers { has_role, ..opener.users }, Tick::now());
        Box::new(Self {
            backend,
            shelf: Shelf::default(),
            kind,
            has_weak_commits,
            serial: next_serial(),
            opener: opener.identity.clone(),
            at_login: Arc::new(Setup::found(&at_login, &login_users)),
            login_users,
            last: None,
            has_changed_settings: false,
            has_foreign_plans: false,
            discards_plans: false,
            is_new: true,
            users: Users::None,
            opened_at: now,
            probed_at: now,
            _tally: tally,
        })
    }

    pub fn last_client(&self) -> Option<&Identity> {
        self.last.as_ref().map(|(client, _)| &**client)
    }

    pub fn last_client_id(&self) -> Option<ClientId> {
        self.last_client().map(|client| client.id)
    }

    /// No client has had this backend.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// An idle backend that has sent anything is about to exit. This reads from the socket only if the runtime has seen it readable.
    pub fn is_quiet(&mut self) -> bool {
        let (mut byte, mut context) = ([0], Context::from_waker(Waker::noop()));
        self.backend.unread.is_empty()
            && Pin::new(&mut self.backend.stream).poll_read(&mut context, &mut ReadBuf::new(&mut byte)).is_pending()
    }

    pub fn is_old(&self, now: Tick) -> bool {
        now.since(self.opened_at) > LIFETIME
    }

    pub fn setup_of<'a>(&'a self, tenant: &'a Tenant) -> &'a Arc<Setup> {
        tenant.setup.as_ref().unwrap_or(&self.at_login)
    }

    /// The reset that must precede the tenant's request. `None` if it must be awaited, because it may fail, or because it changes
    /// parameters that the client has been `told`.
    pub fn plan_reset(&mut self, tenant: &Tenant, told: &Parameters, pool_sets_locally: &AtomicBool) -> Option<Reset> {
        self.discards_plans = self.has_tainted_plans(tenant, pool_sets_locally);
        // An older backend of the same client would show it an older `currval`.
        if tenant.last_backend == Some(self.serial) && self.last_client_id() == Some(tenant.identity.id) {
            return Some(Reset::Done);
        }
        self.shelf.has_clients_unnamed = false;
        let setup = self.setup_of(tenant).clone();
        let is_quick_to_clear = self.last.as_ref().map_or(self.is_new, |(_, setup)| setup.quick.is_some());
        (is_quick_to_clear && setup.quick.is_some() && reports_the_same(&self.backend.parameters, told)).then(|| {
            let rename_to = self.needs_name_of(tenant).then(|| tenant.identity.clone());
            Reset::Due(Due {
                setup,
                rename_to,
                discards_plans: self.discards_plans,
                is_prepared: std::mem::replace(&mut self.shelf.has_reset, true),
            })
        })
    }

    /// Takes the reset back at a safe point. Returns whether the backend has the tenant's state, and so may have run its requests.
    pub fn end_reset(&mut self, reset: Reset, tenant: &mut Tenant) -> bool {
        match reset {
            Reset::Done => {
                self.note_use(tenant);
                return true;
            }
            Reset::Due(due) => self.shelf.has_reset = due.is_prepared,
            Reset::Sent { .. } | Reset::Failed => self.note_taken_back(),
        }
        false
    }

    /// A pinned client keeps the backend. The statements of other clients are of no use to it.
    pub fn leave_pool(mut self) -> (Backend, Shelf) {
        self.shelf.close_all();
        (self.backend, self.shelf)
    }

    /// Any setting can get into a plan, through a literal or an `IMMUTABLE` routine. So only clients with equal settings share plans.
    fn has_tainted_plans(&self, tenant: &Tenant, pool_sets_locally: &AtomicBool) -> bool {
        let is_tainted = |(client, setup): &(Arc<Identity>, Arc<Setup>)| {
            let is_alike = || {
                client.application == tenant.identity.application && setup.settings == self.setup_of(tenant).settings
            };
            client.id != tenant.identity.id
                && (self.has_changed_settings || pool_sets_locally.load(Ordering::Relaxed) || !is_alike())
        };
        self.last.as_ref().map_or(!self.is_new, is_tainted)
    }

    fn needs_name_of(&self, tenant: &Tenant) -> bool {
        self.opener.application != tenant.identity.application && !self.setup_of(tenant).has_application_name
    }

    /// Resets the backend for the tenant after [`Self::plan_reset`], and waits for the result.
    pub async fn reset(&mut self, tenant: &mut Tenant) -> Result<(), ResetError> {
        let mut messages = Settings::reset_messages();
        if self.discards_plans {
            messages.extend(own_statement("DISCARD PLANS", &[]));
        }
        if self.needs_name_of(tenant) {
            let values = [APPLICATION_NAME, tenant.identity.application.as_slice()];
            messages.extend(own_statement("SELECT pg_catalog.set_config($1, $2, false)", &values));
        }
        messages.extend(self.setup_of(tenant).settings.restore_messages());
        messages.push(SYNC.to_vec());
        match self.backend.call(&messages.concat(), 1, RESET_DEADLINE).await {
            Ok(answer) if answer.error().is_none() && answer.status == b'I' => {
                self.note_use(tenant);
                Ok(())
            }
            Ok(_) => Err(ResetError::Refused),
            Err(_) => Err(ResetError::Lost),
        }
    }

    /// For a client that keeps the backend after a change of its settings. Returns the messages for that client, or `None` if the backend
    /// is unusable.
    pub async fn discard_plans(&mut self) -> Option<Vec<u8>> {
        self.has_foreign_plans = false;
        let request = [own_statement("DISCARD PLANS", &[]).concat(), SYNC.to_vec()].concat();
        let answer = self.backend.call(&request, 1, RESET_DEADLINE).await.ok()?;
        answer.error().is_none().then(|| [answer.parameter_changes, answer.notifications].concat())
    }

    /// Takes back the last client's `idle_session_timeout`. Returns whether the backend is still usable.
    pub(super) async fn try_reset_idle_timeout(&mut self) -> bool {
        if let Some((_, setup)) = &mut self.last {
            *setup = Arc::new(Setup::new(setup.settings.without(IDLE_TIMEOUT), &self.login_users));
        }
        let request = [own_statement("RESET idle_session_timeout", &[]).concat(), SYNC.to_vec()].concat();
        let answer = self.backend.call(&request, 1, RESET_DEADLINE).await;
        answer.is_ok_and(|answer| answer.error().is_none() && answer.status == b'I')
    }

    fn note_use(&mut self, tenant: &mut Tenant) {
        let is_same = self.last_client_id() == Some(tenant.identity.id);
        self.users = match self.users {
            Users::None => Users::One,
            Users::One if is_same => Users::One,
            Users::One | Users::Several => Users::Several,
        };
        self.has_foreign_plans = !self.discards_plans && (self.has_foreign_plans || !(is_same || self.is_new));
        if !is_same || tenant.last_backend != Some(self.serial) {
            self.has_changed_settings &= is_same;
            self.set_last(tenant, self.setup_of(tenant).clone());
        }
        tenant.users.has_role = self.login_users.has_role;
        (self.is_new, tenant.last_backend) = (false, Some(self.serial));
    }

    fn set_last(&mut self, tenant: &Tenant, setup: Arc<Setup>) {
        let earlier = self.last.as_ref().filter(|(client, _)| client.id == tenant.identity.id);
        self.has_changed_settings |= earlier.is_some_and(|(_, earlier)| earlier.settings != setup.settings);
        self.last = Some((tenant.identity.clone(), setup));
    }

    /// A request was taken back. It may have changed settings that the client's next transaction must not find.
    pub fn note_taken_back(&mut self) {
        (self.last, self.is_new, self.users) = (None, false, Users::Several);
    }

    pub fn is_audit_due(&self, now: Tick) -> bool {
        self.users != Users::None && now.since(self.probed_at) >= AUDIT_INTERVAL
    }

    /// Judges the result of a probe that no request has given a reason for.
    pub fn audit(&self, found: &Setup, pins: &[Obstacle]) -> Audit {
        use Obstacle::{AdvisoryLocks, HeldCursors, Listening, SqlPrepare, TemporaryObjects};
        // Other pins come from a client's words, not from the backend.
        let has_pins =
            [AdvisoryLocks, HeldCursors, Listening, SqlPrepare, TemporaryObjects].iter().any(|pin| pins.contains(pin));
        if has_pins && self.users != Users::One {
            Audit::OfAnyClient
        } else if has_pins || self.last.as_ref().is_some_and(|(_, expected)| !found.agrees_with(expected)) {
            Audit::OfLastClient
        } else {
            Audit::Clean
        }
    }

    /// Ends the period that the next audit covers.
    pub fn note_probe(&mut self, now: Tick) {
        (self.users, self.probed_at) = (Users::None, now);
    }

    /// A probe after the tenant's transaction has found these settings.
    pub fn adopt(&mut self, tenant: &mut Tenant, setup: Setup) {
        let setup = Arc::new(setup);
        self.set_last(tenant, setup.clone());
        // After a `RESET`, the backend has its opener's name. The next reset puts that right.
        if !setup.has_application_name && self.opener.application != tenant.identity.application {
            tenant.last_backend = None;
        }
        (tenant.setup, tenant.shown) = (Some(setup), None);
    }
}

/// Postgres reports a parameter only if it differs from its last report, which another client may have received.
pub fn reports_the_same(backend: &Parameters, told: &Parameters) -> bool {
    let matters = |(name, _): &(&[u8], &[u8])| *name != APPLICATION_NAME;
    backend == told || backend.iter().filter(matters).eq(told.iter().filter(matters))
}
