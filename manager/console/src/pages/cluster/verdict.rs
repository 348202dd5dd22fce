//! The first card of a cluster: what happens, whether to act, and the figures behind that. The present state outranks a past failover.

use super::leader_change::{Bound, LeaderChange, Loss};
use super::lock_waits::LockWaits;
use super::steps::steps;
use crate::buttons::lacks_quorum;
use crate::visit::Part;
use crate::widgets::{Tone, figure, prose, sentence, units};
use maud::{Markup, html};
use pgstead_api::view::{ClusterView, Health, Mode, Phase, RpoState};
use pgstead_types::{Severity, WallTime};

/// A change of leader takes a few seconds. After this time the gateways have stopped holding clients, and an operator should look.
const PATIENCE_MS: u64 = 15_000;

/// `changes` are those of the last hour, oldest first.
pub(super) fn card(
    name: &str,
    cluster: &Part<ClusterView>,
    changes: &[LeaderChange],
    waits: Option<&LockWaits>,
    now: WallTime,
) -> Markup {
    let (view, change) = (cluster.as_ref().ok(), changes.last());
    let (tone, advice) = advice(view, changes, waits, now);
    let is_open = change.is_some_and(|change| change.confirmed.is_none());
    let frame = if is_open { tone.max(Tone::Warn) } else { tone };
    html! {
        section.card.situation.(frame.class()) #situation {
            div.verdict {
                div {
                    div role="status" { h2 { (headline(name, view, change)) " " span.toned.(tone.class()) { (advice) } } }
                    p {
                        @if let Some(change) = change { (recount(change, now)) " " }
                        @match cluster {
                            Ok(_) if is_open => "New connections wait at the gateways, for up to 15 s.",
                            Ok(cluster) => (prose(&sentence(&cluster.why))),
                            Err(unread) => { "The cluster cannot be read: " (unread.text()) "." }
                        }
                    }
                }
                dl.figures { (figures(view, change, now)) }
            }
            @if let Some(change) = change { (steps(change, view)) }
            @if changes.len() > 1 {
                footer {
                    "Earlier in this hour:"
                    @for earlier in changes.iter().rev().skip(1) {
                        span {
                            (earlier.noun()) " at " (units::clock(earlier.start(), now))
                            @if let Some(leader) = earlier.new_leader() { " to " (leader) }
                            @if let Loss::Possible(_) = earlier.loss { b.bad.toned { ", which may have lost commits" } }
                        }
                    }
                }
            }
        }
    }
}

fn headline(name: &str, cluster: Option<&ClusterView>, change: Option<&LeaderChange>) -> String {
    let leader = change.and_then(LeaderChange::new_leader);
    if change.is_some_and(|change| change.confirmed.is_none()) {
        return leader.map_or("A leader is being elected.".to_string(), |leader| format!("{leader} is taking over."));
    }
    let Some(cluster) = cluster else { return format!("{name} cannot be read.") };
    match (cluster.health, leader) {
        (Health::Healthy | Health::Degraded, _) if cluster.kept_aside_by.is_some() => format!("{name} is kept aside."),
        (Health::Healthy | Health::Degraded, _) if cluster.mode == Some(Mode::Following) => {
            format!("{name} is a standby cluster.")
        }
        (Health::Healthy | Health::Degraded, _) if cluster.mode == Some(Mode::Sealed) => format!("{name} is demoted."),
        (Health::Healthy | Health::Degraded, _) if cluster.mode == Some(Mode::Asleep) => format!("{name} is asleep."),
        (Health::NoLeader, _) if cluster.mode == Some(Mode::Sealed) => format!("{name} pauses for its upgrade."),
        (Health::Healthy | Health::Degraded, Some(leader))
            if change.and_then(LeaderChange::old_leader) == Some(leader) =>
        {
            format!("{leader} leads again.")
        }
        (Health::Healthy | Health::Degraded, Some(leader)) => format!("{leader} has taken over."),
        (Health::Healthy | Health::Degraded, None) => format!("{name} takes writes."),
        (Health::WritesWait, _) => format!("{name} takes no writes."),
        (Health::NoLeader, _) => format!("{name} has no leader."),
        (Health::Creating, _) => format!("{name} is being created."),
        (Health::Deleted, _) => format!("{name} is deleted."),
        (Health::Deleting, _) => format!("{name} is being removed."),
        (Health::Unknown, _) => format!("{name} is not observed."),
    }
}

/// Whether to act.
fn advice(
    cluster: Option<&ClusterView>,
    changes: &[LeaderChange],
    waits: Option<&LockWaits>,
    now: WallTime,
) -> (Tone, String) {
    let say = |tone, text: &str| (tone, text.to_string());
    let Some(cluster) = cluster else { return say(Tone::Unknown, "Its state is unknown.") };
    let count = |severity| cluster.findings.iter().filter(|finding| finding.severity == severity).count() as u64;
    let (errors, warnings) = (count(Severity::Error), count(Severity::Warning));
    let open = changes.last().filter(|change| change.confirmed.is_none());
    match cluster.health {
        _ if lacks_quorum(cluster) => say(Tone::Bad, "Restore the quorum."),
        _ if !cluster.observed => say(Tone::Unknown, "Its state is unknown."),
        Health::Deleted => say(Tone::Plain, "It can be undeleted."),
        Health::Deleting => say(Tone::Plain, ""),
        _ if open.is_some_and(|change| units::ms_between(change.began.at, now) > PATIENCE_MS) => {
            say(Tone::Bad, "It is overdue: see the findings.")
        }
        _ if changes.iter().any(|change| matches!(change.loss, Loss::Possible(_))) => {
            say(Tone::Bad, "Commits may be lost.")
        }
        _ if open.is_some() => say(Tone::Good, "No action is needed yet."),
        Health::NoLeader if cluster.mode == Some(Mode::Sealed) && errors == 0 => {
            say(Tone::Info, "No action is needed yet.")
        }
        Health::NoLeader | Health::WritesWait => say(Tone::Bad, "See the findings."),
        _ if errors > 0 => (Tone::Bad, format!("Act on {}.", units::plural(errors, "error"))),
        _ if warnings > 0 => (Tone::Warn, format!("Check {}.", units::plural(warnings, "warning"))),
        Health::Healthy if waits.is_some() => say(Tone::Warn, "Sessions wait for a lock."),
        Health::Healthy if cluster.mode == Some(Mode::Sealed) && cluster.kept_aside_by.is_none() => {
            say(Tone::Info, "Check that its successor is promoted.")
        }
        Health::Healthy if cluster.mode == Some(Mode::Asleep) => say(Tone::Plain, "No action is needed."),
        Health::Healthy => say(Tone::Good, "No action is needed."),
        Health::Creating => say(Tone::Info, "No action is needed."),
        Health::Degraded => say(Tone::Warn, "It is degraded."),
        Health::Unknown => say(Tone::Unknown, "Its state is unknown."),
    }
}

fn recount(change: &LeaderChange, now: WallTime) -> String {
    let (noun, start) = (change.noun(), units::clock(change.start(), now));
    let began = if change.began_late() { change.began.at } else { change.start() };
    let at = units::clock(began, now);
    let when = match change.confirmed {
        None => format!("The {noun} began at {at}."),
        Some(_) => format!("The {noun} was at {at}, {} ago.", units::age(units::ms_between(began, now))),
    };
    match change.bound() {
        Bound::AtLeast if change.is_planned() => when,
        Bound::AtLeast => format!("{when} The start of the outage is unknown: writes had stopped by {start}."),
        _ if change.began_late() => format!("{when} The leader was last seen taking writes at {start}."),
        Bound::Exact | Bound::UpTo => when,
    }
}

/// The length of the outage. That of a past change must not pass for the length of an outage that lasts now.
fn outage_figure(cluster: Option<&ClusterView>, change: &LeaderChange, now: WallTime) -> Markup {
    let takes_writes = cluster.is_some_and(|cluster| matches!(cluster.health, Health::Healthy | Health::Degraded));
    let (label, tone) = match change.confirmed {
        None => ("No writes for".to_string(), Tone::Warn),
        Some(_) if takes_writes => ("No writes for".to_string(), Tone::Plain),
        Some(_) => (format!("That {} took", change.noun()), Tone::Plain),
    };
    let value = html! {
        @match change.bound() {
            Bound::Exact => {}
            Bound::AtLeast => { small { "at least" } " " }
            Bound::UpTo => { small { "up to" } " " }
        }
        (units::duration(change.took_ms(now)))
    };
    figure(&label, tone, value, "")
}

fn figures(cluster: Option<&ClusterView>, change: Option<&LeaderChange>, now: WallTime) -> Markup {
    let serving = cluster.filter(|cluster| !matches!(cluster.health, Health::Deleted | Health::Deleting));
    html! {
        @if let Some(change) = change {
            (outage_figure(cluster, change, now))
            @let (tone, lost) = match change.loss {
                Loss::None => (Tone::Good, "None"),
                Loss::Possible(_) => (Tone::Bad, "Possibly"),
                Loss::Unknown => (Tone::Unknown, "Unknown"),
            };
            (figure("Acknowledged commits lost", tone, lost, ""))
        } @else if let Some(standby) = serving.and_then(|cluster| cluster.standby.as_ref()) {
            (figure("Head", Tone::Plain, &standby.head.name, ""))
            @match (&standby.successor, standby.lag_bytes) {
                (Some(successor), _) => (figure("Successor", Tone::Plain, successor, "")),
                (None, Some(lag)) => (figure("Behind its source", Tone::Plain, units::bytes(lag), "")),
                (None, None) => (figure("Behind its source", Tone::Unknown, units::UNKNOWN, "")),
            }
        } @else if let Some(cluster) = serving.filter(|cluster| cluster.mode != Some(Mode::Asleep)) {
            (figure("Leader", Tone::Plain, cluster.leader.as_ref().map_or(units::UNKNOWN, |leader| leader.name.as_str()), ""))
            @let (tone, at_risk) = at_risk(cluster);
            (figure("At risk if the leader fails", tone, at_risk, ""))
        }
        @if let Some(cluster) = serving {
            @let (all, healthy) = (cluster.members.len(), cluster.members.iter().filter(|member| member.is_well()).count());
            @let rest = format!("of {all}");
            @if cluster.observed {
                (figure("Healthy members", if healthy == all { Tone::Plain } else { Tone::Warn }, healthy, &rest))
            } @else {
                (figure("Healthy members", Tone::Unknown, units::UNKNOWN, &rest))
            }
        }
    }
}

fn at_risk(cluster: &ClusterView) -> (Tone, &'static str) {
    match cluster.rpo.state {
        _ if !cluster.observed || cluster.phase != Phase::Confirmed => (Tone::Unknown, "Unknown"),
        RpoState::Zero | RpoState::WritesWait => (Tone::Good, "No commit"),
        RpoState::Asynchronous => (Tone::Warn, "New commits"),
        RpoState::SingleCopy => (Tone::Warn, "The only copy"),
        RpoState::Unbounded => (Tone::Bad, "Unbounded"),
        RpoState::Unknown => (Tone::Unknown, "Unknown"),
    }
}
