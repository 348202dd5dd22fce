//! Collects the facts for a decision, and tells the registry the result: the session's standing, its next alarm, and its line in a list.

use super::driver::{Driver, Probed};
use crate::backend::Backend;
use crate::registry::{Place, Standing};
use crate::replicas::reads_from_leader;
use crate::routing_table::{Access, Cluster};
use crate::session::client::Session;
use crate::session::decision::{Facts, Keeping, LONG_TRANSACTION, Member, Next, Probe, Role, Work};
use pgstead_types::Tick;
use pgstead_types::routes::sessions::LeaderPhase;
use std::time::Duration;

/// A session is probed after this long without a message, so that it can survive a failover.
const QUIET: Duration = Duration::from_secs(1);
/// Before a planned change, probes that are done early keep the pause short.
const QUIET_ANNOUNCED: Duration = Duration::from_millis(100);

/// A shutdown waits for each backend to exit. Up to this many add only a few milliseconds to it.
const FEW_SESSIONS: usize = 32;

/// A move to a new standby can fail while that one lags, or while the logins of other sessions count there.
const SPREAD_ATTEMPTS: u8 = 4;

impl Driver<'_> {
    pub fn observe(&mut self, session: &mut Session, backend: &Backend, now: Tick) -> Facts {
        let work = match (backend.is_calling(), session.relay.is_safe(), session.relay.has_request()) {
            (true, ..) => Work::Probing,
            (false, false, _) => Work::Busy,
            (false, true, false) => Work::Idle,
            (false, true, true) => Work::Requested,
        };
        let member = match &self.lost {
            Some((loss, _)) => Member::Lost(*loss),
            None if streams_last_wal(session, backend, now) => Member::Serves,
            None if !session.cluster.still_serves(&backend.target) => Member::Dropped,
            None if work == Work::Requested && session.held().found_stale => Member::Stale,
            None => Member::Serves,
        };
        let forwarded = session.relay.messages_forwarded();
        if self.quiet_since.0 != forwarded {
            self.quiet_since = (forwarded, now);
        }
        let cluster = &session.cluster;
        self.probed.take_if(|probed| {
            probed.forwarded != forwarded || (member == Member::Serves && is_outdated(probed, cluster))
        });
        let probe =
            self.probed.as_deref().map_or(Probe::None, |probed| match (&probed.state, probed.obstacles().first()) {
                (_, Some(obstacle)) => Probe::Blocked(*obstacle),
                (Some(state), None) => {
                    Probe::Movable { listens: !state.channels.is_empty(), has_weak_commits: state.weak_commits }
                }
                (None, None) => Probe::None,
            });
        let role = match backend.target.leads {
            Some(epoch) => Role::Leader { phase: cluster.phase(now), is_superseded: cluster.route.epoch > epoch },
            None => Role::Standby {
                is_leaving: cluster.is_leaving(&backend.target) && !shares_snapshot(session, backend, work),
            },
        };
        let standbys = cluster.route.replicas.len();
        if std::mem::replace(&mut self.standbys, standbys) < standbys
            && backend.target.leads.is_none()
            && !self.is_pooled()
        {
            self.spread_attempts = SPREAD_ATTEMPTS;
            self.reset_return_pause();
        }
        let is_tied = matches!(probe, Probe::Blocked(_) | Probe::Movable { listens: true, .. });
        if self.spread_attempts > 0 && (is_tied || shares_snapshot(session, backend, work)) {
            self.spread_attempts = 0;
        }
        let keeping = session.keeping();
        let has_max_lag = self.access == Access::ReadOnly && session.choices.max_lag.is_some();
        Facts {
            keeping,
            member,
            role,
            work,
            probe,
            wants_probe: keeping == Keeping::On && probe == Probe::None && self.wants_probe(session, role, work, now),
            awaits_catalog: self.awaits_catalog,
            may_return: self.is_away(cluster, backend) && self.return_at <= now,
            may_release: is_announced(role)
                && now.since(self.quiet_since.1) >= QUIET
                && self.released_in != cluster.step()
                && session.entry.count_sessions() > FEW_SESSIONS,
            is_checked: has_max_lag || session.has_rate_limit() || self.is_pooled(),
            is_stopping: session.is_stopping,
        }
    }

    /// Whether the session is on the leader, although it belongs on a standby and the routes list one. A session on a standby may belong on
    /// a new one: an application's pool opens no connections, and would never find it.
    fn is_away(&self, cluster: &Cluster, backend: &Backend) -> bool {
        self.is_read_only
            && (backend.target.leads.is_some() || self.spread_attempts > 0)
            && cluster.staying_standbys().next().is_some()
            && !reads_from_leader(cluster)
    }

    fn wants_probe(&mut self, session: &Session, role: Role, work: Work, now: Tick) -> bool {
        if session.is_listed && session.entry.is_probe_asked() {
            return true;
        }
        // The first probe is made before the pause, also of a busy session. That session must not queue for it behind others.
        if is_announced(role) && !self.is_warm && !self.is_pooled() && session.entry.has_free_probe_turn() {
            return true;
        }
        let is_quiet = now.since(self.quiet_since.1) >= quiet_time(role);
        match work {
            // The session must notice the end of a long transaction, or a planned change would wait for its next alarm.
            Work::Busy => is_quiet || (is_announced(role) && is_long(session, now)),
            Work::Idle if is_quiet && is_announced(role) => true,
            Work::Idle if is_quiet => {
                *self.probe_turn.get_or_insert_with(|| session.entry.reserve_idle_probe(now)) <= now
            }
            _ => false,
        }
    }

    pub fn announce(&self, session: &mut Session, backend: &Backend, facts: &Facts, next: Next, now: Tick) {
        let standing = self.calc_standing(session, backend, facts, next, now);
        session.entry.report(standing);
        if let Some(at) = self.calc_alarm(&session.cluster, backend, facts, now) {
            session.entry.set_alarm(now, at);
        }
        if session.is_listed && next != Next::Probe {
            let probed = self.probed.as_deref().map(Probed::obstacles).unwrap_or_default();
            session.answer_list(Some(backend), &[probed, &self.tracker.obstacles()[..]].concat());
        }
    }

    fn calc_standing(&self, session: &Session, backend: &Backend, facts: &Facts, next: Next, now: Tick) -> Standing {
        if facts.keeping != Keeping::On {
            return Standing::default();
        }
        let step = session.cluster.step();
        let (place, phase) = match facts.role {
            Role::Leader { phase, .. } => (Some(Place::Leader), phase),
            Role::Standby { .. } if step.is_some() && self.blocked_in == step => (None, None),
            Role::Standby { .. } => (Some(Place::Standby(backend.target.member.endpoint.member)), None),
        };
        let is_attached = facts.member == Member::Serves && matches!(phase, None | Some(LeaderPhase::ListenersFirst));
        Standing {
            place,
            step,
            // The parking also waits for the release of idle backends, and for the catalog, so that they are no part of the pause.
            is_long: phase.is_some()
                && (is_long(session, now)
                    || self.awaits_catalog
                    || (facts.may_release && matches!(next, Next::Probe | Next::Move))),
            is_parked: matches!(next, Next::Hold | Next::Settle),
            listens: matches!(facts.probe, Probe::Movable { listens: true, .. }) && !is_attached,
            is_logging_in: false,
        }
    }

    /// An idle session with a probe needs no alarm, so a gateway at rest has no timer.
    fn calc_alarm(&self, cluster: &Cluster, backend: &Backend, facts: &Facts, now: Tick) -> Option<Tick> {
        if facts.keeping != Keeping::On {
            return None;
        }
        let is_watched = match facts.work {
            Work::Idle => facts.probe == Probe::None,
            // A quiet transaction halts the relay when it ends.
            Work::Busy => !facts.wants_probe || is_announced(facts.role),
            Work::Requested => true,
            Work::Probing => false,
        };
        let quiet = quiet_time(facts.role);
        let is_quiet = now.since(self.quiet_since.1) >= quiet;
        let turn = self.probe_turn.filter(|_| is_quiet && facts.work == Work::Idle && !is_announced(facts.role));
        let look = is_watched.then(|| turn.unwrap_or(now + quiet / 2));
        let is_movable = matches!(facts.probe, Probe::Movable { listens: false, .. });
        let return_at = (is_movable && self.is_away(cluster, backend)).then_some(self.return_at);
        let hold_ends = cluster.hold_ends().filter(|_| backend.target.leads.is_some());
        [look, return_at, hold_ends].into_iter().flatten().filter(|at| *at > now).min()
    }
}

/// New names of custom settings need a new probe. So does an obstacle at a planned change, because its cause may have passed.
fn is_outdated(probed: &Probed, cluster: &Cluster) -> bool {
    let names = |cluster: &Cluster| cluster.route.sessions.spec.custom_settings.clone();
    let is_new_step = cluster.step().is_some() && cluster.step() != probed.cluster.step();
    !std::ptr::eq(&*probed.cluster, cluster)
        && (names(&probed.cluster) != names(cluster) || (is_new_step && !probed.obstacles().is_empty()))
}

/// A worker of `pg_dump --jobs` must stay on the member that has exported its snapshot.
fn shares_snapshot(session: &Session, backend: &Backend, work: Work) -> bool {
    let exporter = || session.login.shared.snapshots.member_for(&session.login.reader()?);
    work != Work::Busy && exporter().is_some_and(|member| member == backend.target.member.endpoint)
}

fn is_announced(role: Role) -> bool {
    matches!(role, Role::Leader { phase: Some(LeaderPhase::Announced), .. })
}

fn quiet_time(role: Role) -> Duration {
    if is_announced(role) { QUIET_ANNOUNCED } else { QUIET }
}

fn is_long(session: &Session, now: Tick) -> bool {
    session.transaction_age(now).is_some_and(|age| age > LONG_TRANSACTION)
}

/// A replication connection stays with a leader that is stopping by plan, because its consumer may have to confirm the last commit.
fn streams_last_wal(session: &Session, backend: &Backend, now: Tick) -> bool {
    session.login.visitor.startup.is_replication
        && backend.target.leads == Some(session.cluster.route.epoch)
        && session.cluster.phase(now) == Some(LeaderPhase::Draining)
}
