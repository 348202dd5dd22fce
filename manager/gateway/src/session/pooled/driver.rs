//! What a pooled session remembers between two transactions, and how it follows the routes while it has no backend.

use crate::backend::Way;
use crate::checks::shared_snapshots::Exporter;
use crate::login::oids::Oids;
use crate::pool::{Kind, Pool, Statements, Tenant, calc_kind};
use crate::protocol::messages::Parameters;
use crate::protocol::wire::Fatal;
use crate::registry::{Place, Standing};
use crate::replicas::{Counted, Need, reads_from_leader};
use crate::routing_table::{Access, Cluster, Target};
use crate::session::client::Session;
use crate::session::decision::{Keeping, Past};
use crate::session::ending::{Cause, Ending};
use crate::state::Tracker;
use pgstead_types::routes::session_list::Obstacle;
use pgstead_types::routes::sessions::LeaderPhase;
use pgstead_types::{MemberId, Tick};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A session of the read-only port stays on the leader this long before it looks for a standby again. A look can take 100 ms.
const LEADER_STAY: Duration = Duration::from_secs(1);
/// A new standby may be too busy to prove at once that it has what a session has seen. An attempt waits only 100 ms for that, because it
/// delays a request. So there are more attempts than for a dedicated session, which moves while it is idle.
const SPREAD_ATTEMPTS: u8 = 10;
const SPREAD_AGAIN: Duration = Duration::from_secs(2);

/// The member to which a session's requests go.
pub struct Seat {
    pub target: Target,
    pub kind: Kind,
    /// The hash of the default settings that the backends of this kind have.
    pub defaults: i64,
    pub way: Way,
    /// When the session looks for a standby again.
    return_at: Option<Tick>,
    /// The number of standbys in the routes at the last request.
    standbys: usize,
    /// How often the session will still consider a move to a new standby, and when next.
    spread: Option<(u8, Tick)>,
    _counted: Counted,
}

impl Seat {
    /// Without `defaults`, the seat has those of the session's login.
    fn new(session: &Session, access: Access, target: Target, defaults: Option<i64>) -> Option<Self> {
        let login = &session.login;
        let at_login = login.oids?;
        let oids = Oids { defaults: defaults.unwrap_or(at_login.defaults), ..at_login };
        let is_away = access == Access::ReadOnly && target.leads.is_some();
        let way = Way { socket: true, read_only: is_away && !session.choices.forward };
        Some(Self {
            kind: calc_kind(&login.visitor.startup, login.credential.as_ref()?, oids, &target, way),
            defaults: oids.defaults,
            way,
            return_at: is_away.then(|| Tick::now() + LEADER_STAY),
            standbys: session.cluster.route.replicas.len(),
            spread: None,
            _counted: login.shared.replicas.count(&session.cluster, &target),
            target,
        })
    }

    pub fn member(&self) -> MemberId {
        self.target.member.endpoint.member
    }

    /// Whether the routes let a transaction start here.
    pub fn is_open(&self, cluster: &Cluster, now: Tick) -> bool {
        cluster.still_serves(&self.target) && !cluster.is_leaving(&self.target) && !cluster.holds(&self.target, now)
    }

    pub fn should_return(&self, cluster: &Cluster, now: Tick) -> bool {
        self.return_at.is_some_and(|at| at <= now)
            && cluster.staying_standbys().next().is_some()
            && !reads_from_leader(cluster)
    }
}

pub struct Driver {
    pub pool: Arc<Pool>,
    _in_pool: Arc<()>,
    pub tenant: Tenant,
    pub tracker: Tracker,
    pub statements: Statements,
    /// The parameters that the client has been told.
    pub told: Parameters,
    /// A seat stays after the routes have dropped its member, until the next request finds another.
    write_seat: Option<Seat>,
    read_seat: Option<Seat>,
    /// `None` before the first transaction.
    pub past: Option<Past>,
    /// The member and the end of the last transaction. Another member must have all that this one had then.
    pub last_ran: Option<(MemberId, Tick)>,
    /// When the tracker's catalog was last current, and the gateway's count of schema changes then.
    pub catalog_read: Option<(Tick, u64)>,
    /// The last probe has failed only because the catalog is still being read.
    pub awaits_catalog: bool,
    /// The last check of the catalog has not failed.
    pub can_read_catalog: bool,
    /// The tracker has got another catalog since the start of the last transaction.
    pub has_new_catalog: bool,
    /// The routes that the session has been checked against.
    checked: Weak<Cluster>,
}

impl Driver {
    pub fn new(session: &Session, told: Parameters) -> Self {
        let (shared, startup) = (&session.login.shared, &session.login.visitor.startup);
        let pool = shared.pools.join(&session.cluster, startup);
        let mut driver = Self {
            _in_pool: pool.clients.clone(),
            pool,
            tenant: Tenant::new(startup, session.login.oids.map(|oids| oids.role)),
            tracker: Tracker::pooled(&told),
            statements: Statements::default(),
            told,
            write_seat: None,
            read_seat: None,
            past: None,
            last_ran: None,
            catalog_read: None,
            awaits_catalog: false,
            can_read_catalog: true,
            has_new_catalog: false,
            checked: Weak::new(),
        };
        if session.login.access == Access::ReadWrite {
            let leader = shared.replicas.rank(&session.cluster, Access::ReadWrite, Need::ANY).pop();
            driver.write_seat = leader.and_then(|leader| Seat::new(session, Access::ReadWrite, leader, None));
        }
        driver
    }

    pub fn seat(&self, access: Access) -> Option<&Seat> {
        match access {
            Access::ReadWrite => self.write_seat.as_ref(),
            Access::ReadOnly => self.read_seat.as_ref(),
        }
    }

    pub fn take_seat(&mut self, session: &mut Session, access: Access, target: Target) {
        if let Some(reader) = session.login.reader() {
            let exporter = || Exporter::new(&session.login.shared.snapshots, reader, target.member.endpoint.clone());
            self.tracker.exporter.get_or_insert_with(exporter);
        }
        let seat = Seat::new(session, access, target, self.seat(access).map(|seat| seat.defaults));
        let (before, after) = (self.seat(access).map(|seat| (seat.member(), seat.kind)), seat.as_ref());
        if self.past.is_some() && before.is_some() && before != after.map(|seat| (seat.member(), seat.kind)) {
            session.note_move();
        }
        self.set_seat(access, seat);
    }

    /// The session goes on at the same member, on backends with these default settings.
    pub fn take_defaults(&mut self, session: &Session, access: Access, defaults: i64) {
        let seat = self.seat(access).and_then(|seat| Seat::new(session, access, seat.target.clone(), Some(defaults)));
        self.set_seat(access, seat);
    }

    /// Whether the session should now consider a move to a standby that the routes have gained. This counts as an attempt.
    pub fn begin_spread(&mut self, cluster: &Cluster) -> bool {
        let Some(seat) = self.read_seat.as_mut() else { return false };
        let standbys = cluster.route.replicas.len();
        if std::mem::replace(&mut seat.standbys, standbys) < standbys {
            seat.spread = Some((SPREAD_ATTEMPTS, Tick::now()));
        }
        let Some((attempts, _)) = seat.spread.filter(|(_, at)| *at <= Tick::now()) else { return false };
        seat.spread = (attempts > 1).then(|| (attempts - 1, Tick::now() + SPREAD_AGAIN));
        true
    }

    fn set_seat(&mut self, access: Access, seat: Option<Seat>) {
        match access {
            Access::ReadWrite => self.write_seat = seat,
            Access::ReadOnly => self.read_seat = seat,
        }
    }

    /// Takes the signals of a session without a backend. It ends the session if a change of its member does.
    pub fn look(&mut self, session: &mut Session) -> Result<(), Ending> {
        session.take_signals()?;
        if self.checked.as_ptr() != Arc::as_ptr(&session.cluster) {
            self.checked = Arc::downgrade(&session.cluster);
            // A later catalog may show that the session has used an unlogged table.
            self.follow_catalog(session, Tick::now());
            self.check_routes(session)?;
        }
        if self.tracker.uses_unlogged_data() {
            session.answer_list(None, &[Obstacle::UnloggedData]);
        }
        stand_aside(session);
        if self.tenant.identity.has_lost_state() {
            return Err(hidden_state_lost());
        }
        Ok(())
    }

    fn check_routes(&self, session: &Session) -> Result<(), Ending> {
        let (cluster, login) = (&session.cluster, &session.login);
        // After a rollback, the session's address belongs to another cluster with other data.
        if cluster.address(login.access) != login.address
            && login.shared.routes.borrow().served_at(&login.address).is_some_and(|other| other != login.cluster)
        {
            return Err(Cause::LeaderChanged.ends(Obstacle::CommitsMayBeLost));
        }
        let mut targets = [&self.write_seat, &self.read_seat].into_iter().flatten().map(|seat| &seat.target);
        let Some(dropped) = targets.find(|target| !cluster.still_serves(target)) else { return Ok(()) };
        let is_lost = |past: Past| match cluster.route.leader {
            Some(_) => !past.is_kept_by(cluster.route.epoch, cluster.route.sessions.continuity),
            // A crash loses commits that did not wait for the disk, even if the same epoch goes on.
            None => {
                past.has_weak_commits
                    && dropped.leads.is_some()
                    && !cluster.route.sessions.sleeps
                    && cluster.phase(Tick::now()) != Some(LeaderPhase::Draining)
            }
        };
        match session.keeping() {
            Keeping::Off => Err(Cause::dropped(dropped).ends(None)),
            Keeping::Barred(obstacle) => Err(Cause::dropped(dropped).ends(obstacle)),
            Keeping::On if self.past.is_some_and(is_lost) => {
                Err(Cause::dropped(dropped).ends(Obstacle::CommitsMayBeLost))
            }
            Keeping::On
                if self.tracker.uses_unlogged_data() && dropped.leads.is_some() && !cluster.route.sessions.sleeps =>
            {
                Err(Cause::dropped(dropped).ends(Obstacle::UnloggedData))
            }
            Keeping::On => Ok(()),
        }
    }

    /// The session may have made or seen commits on this member.
    pub fn note_ran(&mut self, cluster: &Cluster, target: &Target, has_weak_commits: bool, now: Tick) {
        self.last_ran = Some((target.member.endpoint.member, now));
        let route = &cluster.route;
        let past =
            self.past.get_or_insert(Past { epoch: target.leads.unwrap_or(route.epoch), has_weak_commits: false });
        // A standby follows each new leader, but that must not hide the loss of the session's own writes.
        let follows = route.leader.is_some() && past.is_kept_by(route.epoch, route.sessions.continuity);
        past.epoch = target.leads.unwrap_or(if follows { route.epoch } else { past.epoch });
        past.has_weak_commits |= (has_weak_commits || self.tracker.has_weak_commits()) && target.leads.is_some();
    }
}

/// A planned change does not wait for a session without a backend. Outside a change, the last standing stays, to save a lock.
pub fn stand_aside(session: &mut Session) {
    if session.cluster.step().is_some() {
        session.entry.report(Standing::default());
    }
    session.answer_list(None, &[]);
}

/// Makes a planned change wait for the session's transaction on this member.
pub fn stand_on(session: &mut Session, target: &Target, is_long: bool) {
    let place = if target.leads.is_some() { Place::Leader } else { Place::Standby(target.member.endpoint.member) };
    let place = (session.keeping() == Keeping::On).then_some(place);
    session.entry.report(Standing { place, step: session.cluster.step(), is_long, ..Standing::default() });
}

fn hidden_state_lost() -> Ending {
    let text = "this pooled session made state that the gateway could not see, and its backend was closed; reconnect";
    let hint = "A trigger's dynamic SQL or an extension can hide a SET or a lock. Connect with options='-c pgstead.pool=session' to use it.";
    Ending::Told(Fatal::new("57P01", text).hint(hint))
}
