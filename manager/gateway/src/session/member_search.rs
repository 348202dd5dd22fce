//! Finds the member that serves a new connection, and holds the connection until there is one.

use super::ending::{line_down, stopped};
use crate::checks::shared_snapshots::Reader;
use crate::connections::member::{self, ConnectError, Greeted, Rejection};
use crate::login::choices::Choices;
use crate::login::visitor::{Cleared, Visitor, greet_as};
use crate::protocol::wire::Fatal;
use crate::registry::{LoginUnderWay, Place};
use crate::replicas::{Need, Outcome, reads};
use crate::routing_table::{Access, Cluster, Target};
use crate::shared::Shared;
use pgstead_types::spec::gateway::{PoolMode, Reads};
use pgstead_types::{ClusterId, Tick};
use std::sync::Arc;
use std::time::Duration;

/// Between two attempts at members that the routes name but that do not answer. The first is short: a new leader is
/// published some 10 ms before it lets clients in.
const RETRY_FIRST: Duration = Duration::from_millis(10);
pub const RETRY_MAX: Duration = Duration::from_millis(500);
/// The longest pause between attempts of the connection that probes a new leader, and the limit on its attempts.
const FIRST_RETRY_MAX: Duration = Duration::from_millis(40);
pub const FIRST_ATTEMPTS_MAX: u32 = 20;
/// A member on another continent answers after five round trips of 300 ms.
pub const ATTEMPT_MIN: Duration = Duration::from_secs(2);
/// In a cluster with rules, a member's rejection counts as a hold for this long. That covers a new leader's hold, and a member that loads new
/// rules later than the gateway. After that, the client gets the member's error.
const REJECTED_MAX: Duration = Duration::from_secs(2);

/// How long a new client waits for the open sessions to log in at a leader. A thousand need about three seconds of one core.
const RETURNS_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long a planned change waits for a login: in all, and while it holds the other clients. The second is shorter than one attempt
/// to park, so a stalled login cannot block the change. That login goes on at the next member.
const LOGIN_PATIENCE: Duration = Duration::from_secs(2);
const LOGIN_PATIENCE_PARKED: Duration = Duration::from_millis(150);

/// A member that has answered a client's start-up packet.
pub struct Found {
    pub cleared: Cleared,
    /// The routes by which the client was admitted.
    pub cluster: Arc<Cluster>,
    pub target: Target,
    pub greeted: Greeted,
    /// Keep it until the login has ended.
    pub under_way: LoginUnderWay,
}

/// How the wait for a member ended without one.
pub enum NoMember {
    Told(Fatal),
    /// The cluster's rules refuse the client, or its certificate.
    Refused(Fatal),
    /// The address is this cluster's now.
    Moved(ClusterId),
    ClientLeft,
}

/// Tries the members of the current routes until one answers or the hold is over; a change of routes wakes it at once.
pub async fn search(
    shared: &Shared,
    visitor: &Visitor,
    address: &str,
    id: ClusterId,
    access: Access,
    reader: Option<Reader>,
) -> Result<Found, NoMember> {
    let began = Tick::now();
    let mut routes = shared.watch_cluster(id);
    let mut pause = RETRY_FIRST;
    let mut last_error = None;
    let mut waking;
    // Kept between two attempts at the same leader, for a while: it may refuse this client for reasons of its own.
    let (mut goes_first, mut failed) = (None, 0);
    let mut rejected_since: Option<Tick> = None;
    let (mut has_given_way, mut gives_way_until) = (false, None);
    let hold = shared.options.hold;
    // A member that answers slowly gets a fair try even when the hold is short.
    let left = || hold.saturating_sub(Tick::now().since(began)).max(ATTEMPT_MIN);
    loop {
        let (cluster, moved) = {
            let table = routes.borrow_and_update();
            let Some(cluster) = table.clusters.get(&id).cloned() else { return Err(NoMember::Told(gone())) };
            if let Some(why) = closed(&cluster, access) {
                return Err(NoMember::Told(why));
            }
            let moved = if cluster.address(access) == address { None } else { table.served_at(address) };
            (cluster, moved)
        };
        if let Some(to) = moved.filter(|to| *to != id) {
            return Err(NoMember::Moved(to));
        }
        if cluster.needs_detour(access) {
            return Err(NoMember::Told(line_down(&cluster.route.name)));
        }
        // The rules may change while the client waits.
        let cleared = visitor.try_clear(&cluster).map_err(NoMember::Refused)?;
        let is_lasting = rejected_since.is_some_and(|since| Tick::now().since(since) >= REJECTED_MAX);
        let has_rules = !cluster.route.access.clients.is_default();
        // A leader that is cut off holds its clients back for as long as the cut lasts.
        let is_final = is_lasting && has_rules && !cluster.network().lines.misses_most_voters;
        let rejection = if is_final { Rejection::IsFinal } else { Rejection::IsHold };
        let Choices { max_lag, pool, .. } = visitor.choose(&cluster, access).map_err(NoMember::Refused)?;
        waking = shared.wakes.ask(&cluster.route);
        let mut targets = shared.replicas.choose(&cluster, access, Need::within(max_lag)).await;
        let exporter = reader.as_ref().and_then(|reader| cluster.target_at(&shared.snapshots.member_for(reader)?));
        if let Some(exporter) = exporter {
            targets.retain(|target| target.member.endpoint != exporter.member.endpoint);
            targets.insert(0, exporter);
        }
        // A login would delay the parking, and its commits would end the listeners that have not attached yet.
        targets.retain(|target| waking.is_none() && !cluster.holds(target, Tick::now()) && !cluster.is_cut_off(target));
        // A pooled client keeps no connection slot.
        let returns = shared.registry.returns(id);
        let takes_slot = pool == PoolMode::Session && targets.first().is_some_and(|target| target.leads.is_some());
        if takes_slot && !has_given_way && !returns.are_all_back() {
            // The returning sessions may need this turn.
            goes_first = None;
            let until = *gives_way_until.get_or_insert_with(|| (Tick::now() + RETURNS_WAIT_MAX).min(began + hold));
            let limit = until.since(Tick::now());
            tokio::select! {
                back = tokio::time::timeout(limit, returns.until_all_back()) => has_given_way = back.is_err(),
                changed = routes.changed() => changed.map_err(|_| NoMember::Told(stopped()))?,
            }
            continue;
        }
        // The read-only port refuses writes while it has standbys, even if they are too stale or about to stop.
        let is_read_only = access == Access::ReadOnly
            && !cluster.route.replicas.is_empty()
            && (max_lag.is_some()
                || reads(&cluster) == Reads::NearestAny
                || cluster.staying_standbys().next().is_none());
        let known = !targets.is_empty();
        for target in targets {
            let leads = target.leads.is_some();
            if !leads {
                goes_first = None;
            }
            let attempt = async {
                if leads && goes_first.is_none() && failed < FIRST_ATTEMPTS_MAX {
                    goes_first = cluster.opening.turn().await;
                }
                let place = if leads { Place::Leader } else { Place::Standby(target.member.endpoint.member) };
                let under_way = shared.registry.note_login(id, place, login_patience(shared, id, target.clone()));
                let mut startup = visitor.startup.clone();
                if leads && is_read_only {
                    startup.packet = startup.edit(b"default_transaction_read_only", Some(b"on"));
                }
                let greeting = async {
                    visitor.prefetch(cleared, &shared.verifiers, &cluster, &target.member).await;
                    let greeting = greet_as(visitor.subject(cleared), &startup, &cluster, &target.member, rejection);
                    tokio::time::timeout(left(), greeting).await.unwrap_or_else(|_| Err(member::silent(&target.member)))
                };
                (shared.replicas.watch_connect(&cluster, &target, greeting, Outcome::of).await, under_way)
            };
            tokio::select! {
                (greeted, under_way) = attempt => match greeted {
                    Some(Ok(greeted)) => {
                        // Anything but a question for the password says nothing of other clients.
                        if leads && greeted.kind == b'R' {
                            cluster.opening.note_open();
                        }
                        if leads {
                            shared.addresses.on_leader_found(id);
                        }
                        return Ok(Found { cleared, cluster, target, greeted, under_way });
                    }
                    Some(Err(why)) => {
                        if matches!(why, ConnectError::Rejects { .. }) {
                            rejected_since.get_or_insert_with(Tick::now);
                        }
                        last_error = Some(why);
                    }
                    None => last_error = Some(member::silent(&target.member)),
                },
                () = until_deposed(shared, id, &target) => {}
            }
        }
        if access == Access::ReadWrite && waking.is_none() {
            shared.addresses.on_leader_missed(id);
        }
        let left = hold.saturating_sub(Tick::now().since(began));
        if left.is_zero() {
            return Err(NoMember::Told(not_served(&cluster, access, hold, last_error.filter(|_| known))));
        }
        // A known member may accept a later attempt, and a standby may catch up. Otherwise only new routes or the end of a phase help.
        let may_catch_up = max_lag.is_some() && !cluster.route.replicas.is_empty();
        let wait = left.min(if known || may_catch_up { pause } else { calc_phase_wait(&cluster).unwrap_or(left) });
        match tokio::time::timeout(wait, routes.changed()).await {
            // Perhaps another leader: it has not been tried yet, so it is not made to pay for the attempts at the last one.
            Ok(Ok(())) => (pause, goes_first, failed, rejected_since) = (RETRY_FIRST, None, 0, None),
            Ok(Err(_)) => return Err(NoMember::Told(stopped())),
            Err(_) => {
                failed += 1;
                if failed >= FIRST_ATTEMPTS_MAX {
                    goes_first = None;
                }
                // The probing connection retries sooner, because all other connections wait for it.
                let longest = if goes_first.is_some() { FIRST_RETRY_MAX } else { RETRY_MAX };
                pause = (pause * 2).min(longest);
            }
        }
    }
}

/// Returns when a planned change should no longer wait for a login at this member.
fn login_patience(shared: &Shared, id: ClusterId, target: Target) -> impl Future<Output = ()> + use<> {
    let mut routes = shared.watch_cluster(id);
    let parked = async move {
        let holds = |cluster: &Arc<Cluster>| cluster.holds(&target, Tick::now());
        let _ = routes.wait_for(|table| table.clusters.get(&id).is_some_and(holds)).await;
        tokio::time::sleep(LOGIN_PATIENCE_PARKED).await;
    };
    async move { drop(tokio::time::timeout(LOGIN_PATIENCE, parked).await) }
}

/// How long the present phase still holds the leader's clients. `None` if the routes have no such phase.
pub fn calc_phase_wait(cluster: &Cluster) -> Option<Duration> {
    cluster.hold_ends().map(|end| end.since(Tick::now()).max(RETRY_FIRST))
}

fn not_served(cluster: &Cluster, access: Access, hold: Duration, why: Option<ConnectError>) -> Fatal {
    let name = &cluster.route.name;
    let waited = hold.as_secs_f32();
    let message = match (why, access) {
        _ if cluster.route.sessions.sleeps => format!(
            "cluster {name} is asleep and has not woken (waited {waited} s); a wake needs this host's daemon and a majority of the voters"
        ),
        (Some(why), Access::ReadWrite) => {
            format!("the leader of cluster {name} cannot be reached (waited {waited} s): {why}; try again")
        }
        (Some(why), Access::ReadOnly) => {
            format!("no member of cluster {name} can be reached (waited {waited} s): {why}; try again")
        }
        (None, Access::ReadWrite) => format!("cluster {name} has no leader now (waited {waited} s); try again"),
        (None, Access::ReadOnly) => {
            format!("cluster {name} has no member to read from now (waited {waited} s); try again")
        }
    };
    let error = Fatal::new("57P03", message);
    match cluster.network().lines.misses_most_voters {
        true => error.hint("This host is cut off from most of the deployment. Connect to another host."),
        false => error,
    }
}

/// The error for a cluster that an operator has closed. Waiting would not help the client.
fn closed(cluster: &Cluster, access: Access) -> Option<Fatal> {
    let (name, why) = (&cluster.route.name, cluster.closed(access)?);
    Some(Fatal::new("57P03", format!("cluster {name} {why}")))
}

/// The error for physical replication by any role but the followers'.
pub fn no_streaming(cluster: &str) -> Fatal {
    Fatal::new("28000", format!("cluster {cluster} streams its WAL only to its members and followers")).hint(
        "For pg_basebackup, pg_receivewal or another server, run `pgstead follower add`. pg_dump needs no follower.",
    )
}

pub fn gone() -> Fatal {
    Fatal::new("57P03", "this address serves no cluster any more")
}

/// Returns when the routes say that this member does not serve such sessions any more.
async fn until_deposed(shared: &Shared, id: ClusterId, target: &Target) {
    until_not(shared, id, |cluster| cluster.still_serves(target)).await;
}

/// Returns when the cluster is gone, or its routes do not meet the condition any more.
pub async fn until_not(shared: &Shared, id: ClusterId, mut holds: impl FnMut(&Cluster) -> bool) {
    let mut routes = shared.watch_cluster(id);
    let deposed = routes.wait_for(|table| !table.clusters.get(&id).is_some_and(|cluster| holds(cluster)));
    let ended = deposed.await.is_err();
    if ended {
        // The routing table outlives all sessions. If it is gone, no change can be announced any more.
        std::future::pending::<()>().await;
    }
}
