//! Gets a shared backend for the held request: the choice of a member, the pool's queue, and a login if the pool has room.

use super::driver::{Driver, Seat, stand_aside};
use super::probing::recover;
use crate::backend::Backend;
use crate::pool::{Granted, Request, SharedBackend, Slot, Tally};
use crate::protocol::wire::Fatal;
use crate::registry::Urgency;
use crate::relay::Signal;
use crate::replicas::Need;
use crate::routing_table::{Access, Target};
use crate::session::attach::{Attach, NoBackend, Wish};
use crate::session::client::{Login, Session, Woken};
use crate::session::ending::{Cause, Ending};
use crate::state::{self, Depth, Probing, Tracker};
use pgstead_types::routes::session_list::{Obstacle, WaitReason};
use pgstead_types::{MemberId, Tick};
use std::pin::pin;
use std::task::Poll;

/// A backend, and its right to count in the pool.
pub struct Lease {
    pub slot: Slot,
    pub shared: Box<SharedBackend>,
}

/// One request's search for a backend.
pub struct Search {
    /// The members that may serve the request.
    pub access: Access,
    began: Tick,
    /// The request keeps its place in the queue after an interruption.
    queued_at: Option<Tick>,
    /// The seat was chosen for this request, so it is as fresh as any.
    is_chosen: bool,
    failed: Vec<MemberId>,
}

impl Search {
    pub fn new(access: Access, now: Tick) -> Self {
        Self { access, began: now, queued_at: None, is_chosen: false, failed: Vec::new() }
    }
}

enum Opened {
    Lease(Lease),
    /// Another member is worth a try.
    Elsewhere(Target),
    /// Postgres is full, and the pool has other backends to wait for.
    Requeued,
    /// The role or the database has other default settings now, so the session needs another kind of backend.
    NewDefaults(i64),
}

impl Driver {
    /// Returns `None` if the request is over: it was cancelled, or has failed without being sent.
    pub async fn lease(&mut self, session: &mut Session, search: &mut Search) -> Result<Option<Lease>, Ending> {
        let mut cancels = Cancels::default();
        loop {
            self.look(session)?;
            if cancels.has_seen {
                return Ok(None);
            }
            if search.access == Access::ReadOnly && self.begin_spread(&session.cluster) {
                Box::pin(self.spread(session, &mut cancels)).await?;
                continue;
            }
            let now = Tick::now();
            let pool_wait = session.cluster.route.sessions.spec.pool_wait.0;
            let is_late = now.since(search.began) > session.login.shared.options.hold + pool_wait;
            let Some(seat) = self.seat(search.access).filter(|seat| self.is_usable(session, search, seat, now)) else {
                match Box::pin(self.choose_seat(session, search, &mut cancels, is_late)).await? {
                    Ok(()) => continue,
                    Err(why) => return refuse(session, search.access, why),
                }
            };
            let since = *search.queued_at.get_or_insert(now);
            let request =
                Request { client: self.tenant.identity.id, kind: seat.kind, since, deadline: since + pool_wait };
            let granted = {
                let mut ticket = pin!(self.pool.ask(seat.member(), request));
                match std::future::poll_fn(|context| Poll::Ready(ticket.as_mut().poll(context))).await {
                    Poll::Ready(granted) => Some(granted),
                    Poll::Pending => {
                        session.note_wait(WaitReason::Pool);
                        session.hold_while(ticket, |session, woken| cancels.goes_on(session, woken)).await?
                    }
                }
            };
            match granted {
                None => {}
                Some(Granted::Backend(slot, mut shared)) => {
                    if shared.is_quiet() {
                        return Ok(Some(Lease { slot, shared }));
                    }
                    slot.abandon(shared.backend);
                }
                Some(Granted::Login(slot, replaced)) => {
                    match Box::pin(self.open(session, search, &mut cancels, slot, replaced)).await? {
                        None | Some(Ok(Opened::Requeued)) if !is_late => {}
                        Some(Ok(Opened::Lease(lease))) => return Ok(Some(lease)),
                        Some(Ok(Opened::Elsewhere(target))) => {
                            self.look(session)?;
                            self.take_seat(session, search.access, target);
                        }
                        Some(Ok(Opened::NewDefaults(defaults))) if !is_late => {
                            self.take_defaults(session, search.access, defaults);
                        }
                        Some(Err(why)) => return refuse(session, search.access, why),
                        None if cancels.has_seen => {}
                        None | Some(Ok(Opened::Requeued | Opened::NewDefaults(_))) => return Ok(time_out(session)),
                    }
                }
                Some(Granted::TimedOut) => return Ok(time_out(session)),
            }
        }
    }

    /// Takes a seat on an emptier standby, if that one has what the request needs within a moment.
    async fn spread(&mut self, session: &mut Session, cancels: &mut Cancels) -> Result<(), Ending> {
        let (login, cluster) = (session.login.clone(), session.cluster.clone());
        let replicas = &login.shared.replicas;
        let seat = self.seat(Access::ReadOnly).filter(|_| exporter(&login).is_none());
        let Some(claim) = seat.and_then(|seat| replicas.claim_emptier(&cluster, &seat.target)) else { return Ok(()) };
        let ranked = replicas.rank(&cluster, Access::ReadOnly, Need::ANY);
        let Some(target) = ranked.into_iter().find(|target| target.member.endpoint.member == claim.member) else {
            return Ok(());
        };
        let fresh = replicas.wait_fresh(&cluster, &target, self.need_at(session, Some(claim.member)));
        if session.hold_while(fresh, |session, woken| cancels.goes_on(session, woken)).await? == Some(true) {
            self.look(session)?;
            self.take_seat(session, Access::ReadOnly, target);
        }
        Ok(())
    }

    fn is_usable(&self, session: &mut Session, search: &Search, seat: &Seat, now: Tick) -> bool {
        if !seat.is_open(&session.cluster, now) {
            return false;
        }
        if search.access == Access::ReadWrite || search.is_chosen {
            return true;
        }
        let need = self.need_at(session, Some(seat.member()));
        !seat.should_return(&session.cluster, now)
            && exporter(&session.login).is_none_or(|member| member == seat.member())
            && session.login.shared.replicas.is_fresh(&session.cluster, &seat.target, need)
    }

    /// What the held request must find on this member, or on any member.
    fn need_at(&self, session: &mut Session, member: Option<MemberId>) -> Need {
        let max_lag = session.choices.max_lag;
        let need = *session.held().need.get_or_insert_with(|| Need::within(max_lag));
        need.after_write(self.last_ran.filter(|(last, _)| Some(*last) != member).map(|(_, at)| at))
    }

    fn wish(&self, session: &mut Session, access: Access) -> Wish {
        let need = if access == Access::ReadOnly { self.need_at(session, None) } else { Need::ANY };
        let way = self.seat(access).map(|seat| seat.way).unwrap_or_default();
        Wish { access, need, urgency: Urgency::Waiting, listens: false, way, past: self.past }
    }

    /// Waits for a member that may serve the request. After an interruption the seat is as before.
    async fn choose_seat(
        &mut self,
        session: &mut Session,
        search: &mut Search,
        cancels: &mut Cancels,
        is_late: bool,
    ) -> Result<Result<(), NoBackend>, Ending> {
        let (login, wish, cluster) =
            (session.login.clone(), self.wish(session, search.access), session.cluster.clone());
        let seat = self.seat(search.access);
        let is_open = seat.is_some_and(|seat| seat.is_open(&cluster, Tick::now()));
        if !is_open && is_late {
            return Ok(Err(Obstacle::NoMember.into()));
        }
        if seat.is_some() {
            session.note_wait(if is_open { WaitReason::Freshness } else { WaitReason::Leader });
        }
        let own_standby = seat.filter(|seat| seat.target.leads.is_none()).map(Seat::member);
        let choosing = async {
            let mut attach = Attach::new(&login, wish);
            loop {
                let (_, mut targets) = attach.next_round().await?;
                let preferred = exporter(&login).or(own_standby);
                let at = targets.iter().position(|target| Some(target.member.endpoint.member) == preferred);
                if !targets.is_empty() {
                    return Ok(targets.swap_remove(at.unwrap_or(0)));
                }
            }
        };
        match session.hold_while(choosing, |session, woken| cancels.goes_on(session, woken)).await? {
            Some(Ok(target)) => {
                // The old seat must be judged by the routes that have named the new one.
                self.look(session)?;
                self.take_seat(session, search.access, target);
                (search.is_chosen, search.queued_at) = (true, None);
            }
            Some(Err(why)) => return Ok(Err(why)),
            None => {}
        }
        Ok(Ok(()))
    }

    /// Logs in at the seat's member. It keeps the slot between attempts, so that the waiting clients do not all try too.
    async fn open(
        &self,
        session: &mut Session,
        search: &mut Search,
        cancels: &mut Cancels,
        slot: Slot,
        replaced: Option<Box<SharedBackend>>,
    ) -> Result<Option<Result<Opened, NoBackend>>, Ending> {
        let Some(seat) = self.seat(search.access) else { return Ok(None) };
        let (login, wish, mut cluster) =
            (session.login.clone(), self.wish(session, search.access), session.cluster.clone());
        let opening = async {
            if let Some(replaced) = replaced {
                replaced.backend.close().await;
            }
            let mut attach = Attach::new(&login, wish);
            loop {
                if let Some(mut backend) = attach.try_log_in(&cluster, seat.target.clone()).await? {
                    let defaults = backend.defaults;
                    if defaults != seat.defaults {
                        // The change may have come just after this login, so the backend fits neither kind for certain.
                        backend.close().await;
                        return Ok(Opened::NewDefaults(defaults));
                    }
                    let database = &login.visitor.startup.database;
                    let probing = Probing { catalogs: None, cluster: &cluster, database, depth: Depth::Pool };
                    if let Some(at_login) = probe_new(&mut backend, probing).await {
                        let tally = Tally::new(&login.shared.registry, login.cluster);
                        let shared = SharedBackend::new(backend, seat.kind, &self.tenant, at_login, tally);
                        return Ok(Opened::Lease(Lease { slot, shared }));
                    }
                } else if attach.take_put_off() && slot.try_pause_logins() {
                    return Ok(Opened::Requeued);
                }
                if !search.failed.contains(&seat.member()) {
                    search.failed.push(seat.member());
                }
                let targets;
                (cluster, targets) = attach.next_round().await?;
                if let Some(other) =
                    targets.into_iter().find(|other| !search.failed.contains(&other.member.endpoint.member))
                {
                    search.is_chosen = true;
                    return Ok(Opened::Elsewhere(other));
                }
            }
        };
        session.hold_while(opening, |session, woken| cancels.goes_on(session, woken)).await
    }
}

/// Remembers whether the held request was cancelled. A pipeline's next request may be held by then.
#[derive(Default)]
struct Cancels {
    has_seen: bool,
}

impl Cancels {
    /// A wait goes on until its request is cancelled or the routes change.
    fn goes_on(&mut self, session: &mut Session, woken: Woken) -> bool {
        stand_aside(session);
        self.has_seen |= woken == Woken::Cancelled;
        !self.has_seen && !woken.has(Signal::Routes)
    }
}

/// Reads what a login alone gives a session. `None` if the backend is unusable.
async fn probe_new(backend: &mut Backend, probing: Probing<'_>) -> Option<Option<state::SessionState>> {
    let mut tracker = Tracker::pooled(&backend.parameters);
    let probed = state::probe(backend, &mut tracker, probing, &mut Vec::new()).await;
    recover(backend, probed, &mut Vec::new()).await.ok()
}

/// A worker of `pg_dump --jobs` must reach the member that has exported its snapshot.
fn exporter(login: &Login) -> Option<MemberId> {
    Some(login.shared.snapshots.member_for(&login.reader()?)?.member)
}

fn time_out(session: &mut Session) -> Option<Lease> {
    session.count(|counters| counters.pool_timeouts += 1);
    let (role, waited) = (&session.login.visitor.startup.user, session.cluster.route.sessions.spec.pool_wait);
    let text =
        format!("no backend in the pool of role \"{role}\" became free within {waited}; try again, or raise pool_size");
    session.refuse_request("53300", &text);
    None
}

/// Without a member only the request fails, because the session has all its state here.
fn refuse(session: &mut Session, access: Access, why: NoBackend) -> Result<Option<Lease>, Ending> {
    let detail = why.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
    let name = &session.cluster.route.name;
    match why.obstacle {
        Obstacle::NoMember => {
            let text = format!("no member of cluster {name} took this request in time{detail}; try again");
            session.refuse_request("57P03", &text);
            Ok(None)
        }
        Obstacle::LoginRefused => {
            session.count(|counters| *counters.ends.entry(Obstacle::LoginRefused).or_default() += 1);
            let text = format!("cluster {name} no longer accepts this pooled session's login{detail}; reconnect");
            Err(Ending::Told(Fatal::new("57P01", text)))
        }
        _ => Err(why.ending(if access == Access::ReadWrite { Cause::LeaderChanged } else { Cause::StandbyLeft })),
    }
}
