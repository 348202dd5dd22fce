//! Finds a session a new backend: it waits for a member, keeps the order of logins, and tries again while that may help.
//! Listeners come first, then sessions with a request, then idle sessions. The caller restores the session's state.

use super::client::Login;
use super::decision::Past;
use super::ending::{Cause, Ending, Unmoved};
use super::member_search::{ATTEMPT_MIN, FIRST_ATTEMPTS_MAX, RETRY_MAX, calc_phase_wait, until_not};
use crate::backend::{self, Backend, LoginError, Way};
use crate::connections::leader_opening::GoesFirst;
use crate::login::oids::Oids;
use crate::protocol::wire::Fatal;
use crate::registry::Urgency;
use crate::replicas::{Need, Outcome};
use crate::routing_table::{Access, Cluster, RouteTable, Target};
use crate::state::read_oids;
use pgstead_types::routes::session_list::Obstacle;
use pgstead_types::routes::sessions::LeaderPhase;
use pgstead_types::{Epoch, Tick};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// A new leader is published about 10 ms before it opens. All held requests wait for the one session that tries it.
const RETRY_FIRST: Duration = Duration::from_millis(4);
const FIRST_RETRY_MAX: Duration = Duration::from_millis(16);
/// Idle sessions leave a new leader to the held requests for this long.
const IDLE_DELAY: Duration = Duration::from_millis(200);
/// An idle session waits this many times as long as a request. Its client notices nothing, and a failover may take longer than a hold.
const IDLE_HOLDS: u32 = 20;

/// The backend that a session needs.
#[derive(Clone, Copy)]
pub struct Wish {
    pub access: Access,
    pub need: Need,
    pub urgency: Urgency,
    pub listens: bool,
    /// `read_only` applies only on the leader.
    pub way: Way,
    /// `None` for a session that has run nothing yet.
    pub past: Option<Past>,
}

/// Why a session got no backend.
#[derive(Debug)]
pub struct NoBackend {
    pub obstacle: Obstacle,
    pub detail: Option<String>,
}

impl NoBackend {
    pub fn ending(self, cause: Cause) -> Ending {
        Ending::Unmoved(Unmoved { cause, obstacle: Some(self.obstacle), detail: self.detail })
    }
}

impl From<Obstacle> for NoBackend {
    fn from(obstacle: Obstacle) -> Self {
        Self { obstacle, detail: None }
    }
}

/// One session's search for a backend. Its waits are bounded by the gateway's hold, counted from [`Attach::new`].
pub struct Attach<'a> {
    login: &'a Login,
    wish: Wish,
    routes: watch::Receiver<Arc<RouteTable>>,
    began: Tick,
    /// The routes of the last round of attempts, and whether they named a member to try.
    last_round: Option<(Arc<Cluster>, bool)>,
    pause: Duration,
    goes_first: Option<GoesFirst>,
    failed: u32,
    /// The epoch whose leader this idle session has already left to others.
    delayed_in: Option<Epoch>,
    put_off_since: Option<Tick>,
    last_error: Option<String>,
    waking: Option<crate::wakes::Waiting<'a>>,
}

impl<'a> Attach<'a> {
    pub fn new(login: &'a Login, wish: Wish) -> Self {
        Self {
            login,
            wish,
            routes: login.shared.watch_cluster(login.cluster),
            began: Tick::now(),
            last_round: None,
            pause: RETRY_FIRST,
            goes_first: None,
            failed: 0,
            delayed_in: None,
            put_off_since: None,
            last_error: None,
            waking: None,
        }
    }

    /// Returns a fresh backend. Call it again if that backend is lost before it is of use.
    pub async fn next_backend(&mut self) -> Result<Backend, NoBackend> {
        loop {
            let (cluster, targets) = self.next_round().await?;
            for target in targets {
                if let Some(backend) = self.try_log_in(&cluster, target).await? {
                    return Ok(backend);
                }
            }
        }
    }

    /// The members to try now, best first; perhaps none. Each call after the first waits for a pause or for new routes.
    pub async fn next_round(&mut self) -> Result<(Arc<Cluster>, Vec<Target>), NoBackend> {
        if let Some((cluster, had_targets)) = self.last_round.take() {
            self.wait(&cluster, had_targets).await?;
        }
        let cluster = self.read_routes()?;
        let mut targets = self.login.shared.replicas.choose(&cluster, self.wish.access, self.wish.need).await;
        targets.retain(|target| !is_held(&cluster, target, self.wish.listens) && !cluster.is_cut_off(target));
        self.waking = self.login.shared.wakes.ask(&cluster.route);
        if self.waking.is_some() {
            targets.clear();
        }
        let has_targets = !targets.is_empty();
        // An idle session needs no backend on a leader that is about to stop, unless that change does not come.
        let now = Tick::now();
        if self.wish.urgency == Urgency::Idle
            && cluster.phase(now) == Some(LeaderPhase::Announced)
            && now.since(self.began) < self.login.shared.options.hold
        {
            targets.retain(|target| target.leads.is_none());
        }
        // A standby can become fresh without a change of the routes.
        let may_catch_up = self.wish.access == Access::ReadOnly && !cluster.route.replicas.is_empty();
        self.last_round = Some((cluster.clone(), may_catch_up || has_targets));
        Ok((cluster, targets))
    }

    fn read_routes(&mut self) -> Result<Arc<Cluster>, NoBackend> {
        let Login { cluster: id, address, access, .. } = self.login;
        let table = self.routes.borrow_and_update().clone();
        let cluster = table.clusters.get(id).ok_or(Obstacle::NoMember)?;
        // After a rollback, the session's address belongs to another cluster with other data.
        if cluster.address(*access) != address && table.served_at(address).is_some_and(|other| other != *id) {
            return Err(Obstacle::CommitsMayBeLost.into());
        }
        let route = &cluster.route;
        if let Some(why) = cluster.closed(self.wish.access) {
            return Err(NoBackend {
                obstacle: Obstacle::NoMember,
                detail: Some(format!("cluster {} {why}", route.name)),
            });
        }
        // The continuity is final only with the leader. Without one, only standbys that have the session's WAL are tried.
        if route.leader.is_some()
            && self.wish.past.is_some_and(|past| !past.is_kept_by(route.epoch, route.sessions.continuity))
        {
            return Err(Obstacle::CommitsMayBeLost.into());
        }
        Ok(cluster.clone())
    }

    fn left(&self, now: Tick) -> Duration {
        let hold = self.login.shared.options.hold;
        match (self.wish.urgency, self.put_off_since) {
            (Urgency::Waiting, _) => hold.saturating_sub(now.since(self.began)),
            (_, Some(since)) => hold.saturating_sub(now.since(since)),
            (_, None) => hold.saturating_mul(IDLE_HOLDS).saturating_sub(now.since(self.began)),
        }
    }

    async fn wait(&mut self, cluster: &Cluster, had_targets: bool) -> Result<(), NoBackend> {
        let now = Tick::now();
        let left = self.left(now);
        if left.is_zero() {
            return Err(NoBackend { obstacle: Obstacle::NoMember, detail: self.last_error.take() });
        }
        let wait = if had_targets { self.pause } else { calc_phase_wait(cluster).unwrap_or(left) };
        if let Ok(Ok(())) = tokio::time::timeout(wait.min(left), self.routes.changed()).await {
            (self.pause, self.goes_first, self.failed) = (RETRY_FIRST, None, 0);
            return Ok(());
        }
        self.failed += 1;
        if self.failed >= FIRST_ATTEMPTS_MAX {
            self.goes_first = None;
        }
        self.pause = (self.pause * 2).min(if self.goes_first.is_some() { FIRST_RETRY_MAX } else { RETRY_MAX });
        Ok(())
    }

    /// One login, in its turn. `None` means that another attempt may succeed.
    pub async fn try_log_in(&mut self, cluster: &Cluster, target: Target) -> Result<Option<Backend>, NoBackend> {
        let (login, listens) = (self.login, self.wish.listens);
        let serves = |routes: &Cluster| {
            routes.still_serves(&target) && !routes.is_leaving(&target) && !is_held(routes, &target, listens)
        };
        let result = tokio::select! {
            biased;
            () = until_not(&login.shared, login.cluster, serves) => return Ok(None),
            result = self.log_in(cluster, &target) => result,
        };
        let why = match result {
            Some(Ok(backend)) => return Ok(Some(backend)),
            Some(Err(LoginError::Refused(why))) => {
                return Err(NoBackend { obstacle: Obstacle::LoginRefused, detail: Some(why.to_string()) });
            }
            Some(Err(LoginError::NotNow(why))) => {
                if why.code() == "53300" {
                    self.put_off_since.get_or_insert_with(Tick::now);
                }
                why.to_string()
            }
            Some(Err(LoginError::Unreachable(why))) => why.to_string(),
            None => format!("{} does not answer", target.member.endpoint.host),
        };
        self.last_error = Some(why);
        Ok(None)
    }

    /// Whether a member has had no free connection slot since the last call.
    pub fn take_put_off(&mut self) -> bool {
        self.put_off_since.take().is_some()
    }

    /// `None` if the member took too long.
    async fn log_in(&mut self, cluster: &Cluster, target: &Target) -> Option<Result<Backend, LoginError>> {
        let Login { shared, visitor, credential, oids, cluster: id, .. } = self.login;
        let (leads, urgency) = (target.leads.is_some(), self.wish.urgency);
        if leads && urgency == Urgency::Idle && self.delayed_in != target.leads {
            tokio::time::sleep(IDLE_DELAY).await;
            self.delayed_in = target.leads;
        }
        // An idle session never tries a leader on behalf of the others, because it may have to wait for its turn.
        if !leads {
            self.goes_first = None;
        } else if urgency == Urgency::Waiting && self.goes_first.is_none() && self.failed < FIRST_ATTEMPTS_MAX {
            self.goes_first = cluster.opening.turn().await;
        }
        let way = Way { read_only: self.wish.way.read_only && leads, ..self.wish.way };
        let credential = credential.as_ref()?;
        let attempt = async {
            let _turn = shared.registry.login_turn(*id, target.member.endpoint.member, urgency).await;
            let login = backend::log_in(visitor, credential, cluster, target.clone(), way);
            match (shared.replicas.watch_connect(cluster, target, login, judge).await, *oids) {
                (Some(Ok(backend)), Some(oids)) => Some(Box::pin(check_oids(backend, oids)).await),
                (result, _) => result,
            }
        };
        let result = tokio::time::timeout(self.left(Tick::now()).max(ATTEMPT_MIN), attempt).await.ok()??;
        if leads && result.is_ok() {
            cluster.opening.note_open();
        }
        Some(result)
    }
}

/// The start-up packet names the role and the database. After a rename, these names can have other OIDs than at the first login.
async fn check_oids(mut backend: Backend, expected: Oids) -> Result<Backend, LoginError> {
    let why = match read_oids(&mut backend).await {
        Ok(found) if found.has_login_trigger => LoginError::Refused(
            Fatal::new("28000", "the database has a login trigger now, so each client needs its own backend").into(),
        ),
        Ok(found) if found.is_same_role_and_database(expected) => {
            backend.defaults = found.defaults;
            return Ok(backend);
        }
        Ok(_) => LoginError::Refused(
            Fatal::new("28000", "the role or the database was replaced by another of the same name").into(),
        ),
        Err(why) => LoginError::NotNow(why.into()),
    };
    backend.close().await;
    Err(why)
}

/// Whether the phase keeps this session from the leader.
fn is_held(cluster: &Cluster, target: &Target, listens: bool) -> bool {
    let now = Tick::now();
    cluster.holds(target, now) && !(listens && cluster.phase(now) == Some(LeaderPhase::ListenersFirst))
}

fn judge(result: &Result<Backend, LoginError>) -> Outcome {
    match result {
        Err(LoginError::Unreachable(why)) => Outcome::of_error(why),
        _ => Outcome::Answered,
    }
}
