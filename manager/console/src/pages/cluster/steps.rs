//! A change of leader in words: its cause, its five steps, and why the new leader was chosen.

use super::leader_change::{Bound, LeaderChange, Loss, Step};
use crate::widgets::{Icon, Tone, units};
use maud::{Markup, html};
use pgstead_api::view::ClusterView;
use pgstead_types::WallTime;

/// The title of the first step, and the cause as a sentence.
fn cause(change: &LeaderChange) -> (&'static str, String) {
    let leader = change.old_leader().unwrap_or("the leader");
    let host = change.began.data.node_name.as_deref().unwrap_or("Its host");
    let outage = change.outage();
    if let Some(at) = outage.lease_expired_at {
        let at = units::clock(at, change.began.at);
        let text = format!("The lease of {leader} was not renewed, so its guard stopped Postgres at {at}.");
        return ("Lease expired", format!("{text} The quorum was lost, or the daemon on {host} was down or cut off."));
    }
    match change.reason() {
        "node_lost" if change.began.data.last_report_at.is_none() => {
            ("Leader lost", format!("{host} never reported to the new controller, and no standby heard from {leader}."))
        }
        // A guard that has restarted, as with its host, cannot tell why Postgres ended.
        "postgres_ended" if outage.is_unknown() => {
            ("Leader stopped", format!("The Postgres of {leader} was found stopped. The cause is unknown."))
        }
        "node_silent" => ("Leader lost", format!("{host} stopped reporting, and no standby heard from {leader}.")),
        "node_lost" => ("Leader lost", format!("{host} closed its connections, and no standby heard from {leader}.")),
        "postgres_ended" => ("Leader stopped", format!("The Postgres of {leader} ended.")),
        "postgres_hung" => ("Leader hung", format!("The Postgres of {leader} stopped answering.")),
        "cut_from_standbys" => ("Leader cut off", format!("Too few standbys could reach {leader}.")),
        "storage_failed" => ("Storage failed", format!("The storage of {leader} took no writes.")),
        "data_corruption" => ("Data damaged", format!("Pages of {leader} have wrong checksums.")),
        "promotion_failed" => ("Promotion failed", format!("{leader} could not be promoted.")),
        "locked_out" => ("Host locked out", format!("An operator locked {host} out.")),
        "forced" => ("Forced", "An operator forced a failover.".to_string()),
        "switchover" => ("Handed over", format!("{leader} stopped cleanly for a switchover.")),
        "restart" => ("Handed over", format!("{leader} stopped cleanly for a restart.")),
        "sync_set_change" => ("Sync set changed", "The change of the sync set needed an election.".to_string()),
        "record_behind" => {
            ("Record recovered", "The record was recovered, and the members may be ahead of it.".to_string())
        }
        _ => ("Began", format!("{}.", change.began.message)),
    }
}

/// `cluster` adds the promises that have arrived while the election is open.
pub(super) fn steps(change: &LeaderChange, cluster: Option<&ClusterView>) -> Markup {
    let (start, (title, cause)) = (change.start(), cause(change));
    let election = change.retries.last().unwrap_or(&change.began);
    let later = [
        ("Electing", Some(election), electing(change, election, cluster)),
        ("Chosen", change.chosen.as_ref(), chosen(change)),
        ("Promoted", change.promoted.as_ref(), promoted(change)),
        ("Confirmed", change.confirmed.as_ref(), confirmed(change)),
    ];
    let reached = later.iter().rposition(|line| line.1.is_some()).unwrap_or(0);
    let (tone, icon) = if change.is_planned() { (Tone::Info, Icon::Swap) } else { (Tone::Bad, Icon::Cross) };
    html! {
        ol.steps aria-label="Steps" {
            li.done.(tone.class()) {
                span.dot { (icon) }
                b { (title) } " "
                time datetime=(start) { @if change.bound() == Bound::AtLeast { "by " } (units::formatted(start, "%H:%M:%S%.3f")) }
                p { (cause) }
            }
            @for (index, (title, step, text)) in later.iter().enumerate() {
                @let is_current = index == reached && change.confirmed.is_none();
                @let is_done = index <= reached && !is_current;
                li.done[is_done].good[is_done].warn[is_current].ahead[index > reached] aria-current=[is_current.then_some("step")] {
                    span.dot { @if is_done { (Icon::Check) } }
                    b { (title) } " "
                    @if let Some(step) = step { time datetime=(step.at) { (offset(start, step.at)) } }
                    @else if index > reached { span.unseen { "not yet" } }
                    p { (text) }
                }
            }
        }
    }
}

fn offset(start: WallTime, at: WallTime) -> String {
    match units::ms_between(start, at) {
        ms if ms < 100_000 => format!("+{}.{:02} s", ms / 1000, ms % 1000 / 10),
        ms => format!("+{}", units::duration(ms)),
    }
}

fn electing(change: &LeaderChange, election: &Step, cluster: Option<&ClusterView>) -> String {
    let mut text = election.data.epoch.map_or("An epoch began".to_string(), |epoch| format!("Epoch {epoch} began"));
    if !change.retries.is_empty() {
        text += &format!(", after {} failed", units::plural(change.retries.len() as u64, "attempt"));
    }
    match (&change.chosen, cluster.filter(|cluster| cluster.observed)) {
        (Some(chosen), _) if !chosen.data.promises.is_empty() => {
            format!(
                "{text}. {} promised to ignore the old {}.",
                units::plural(chosen.data.promises.len() as u64, "member"),
                if change.new_leader() == change.old_leader() { "epoch" } else { "leader" }
            )
        }
        (None, Some(cluster)) => {
            let seen = cluster.members.iter().filter_map(|member| member.observed.as_ref());
            let promised =
                seen.filter(|seen| Some(seen.promised_epoch.0) >= election.data.epoch.or(Some(cluster.epoch.0)));
            format!("{text}. {} of {} members have promised.", promised.count(), cluster.members.len())
        }
        _ => format!("{text}."),
    }
}

fn chosen(change: &LeaderChange) -> String {
    match (&change.chosen, change.new_leader(), change.loss) {
        (None, ..) => "A member is chosen once enough have promised.".to_string(),
        (_, Some(leader), Loss::None) => format!("{leader} has every acknowledged commit."),
        (_, Some(leader), Loss::Possible(_)) => format!("{leader} may lack acknowledged commits."),
        (Some(step), ..) => format!("{}.", step.message),
    }
}

fn promoted(change: &LeaderChange) -> String {
    let timeline = change.promoted.as_ref().and_then(|step| step.data.timeline);
    match (&change.promoted, timeline) {
        (None, _) => "It replays its WAL, and begins a new timeline.".to_string(),
        _ if change.confirmed.is_none() => "It waits until enough standbys have the new timeline on disk.".to_string(),
        (_, Some(timeline)) => format!("It began timeline {timeline}."),
        (Some(step), None) => format!("{}.", step.message),
    }
}

fn confirmed(change: &LeaderChange) -> String {
    if change.confirmed.is_some() { "Clients were let in." } else { "Clients are let in." }.to_string()
}

/// Why the election chose this member, with each promise. `None` before the choice, and if the event does not say.
pub(super) fn why_this_leader(change: &LeaderChange) -> Option<Markup> {
    let (data, leader) = (&change.chosen.as_ref()?.data, change.new_leader()?);
    let rank = match data.chosen_because.as_deref() {
        Some("requested") => format!("The request named {leader}."),
        Some("only_candidate") => format!("Only {leader} had promised."),
        Some("most_wal") => format!("{leader} had the most WAL."),
        Some("equal_wal") => format!("No member that promised had more WAL than {leader}."),
        Some("others_passed_over") => {
            "The members with more WAL had failed, were unhealthy or were leaving.".to_string()
        }
        _ => String::new(),
    };
    let safety = match change.loss {
        Loss::None => "The promises prove that it has every acknowledged commit.".to_string(),
        Loss::Possible(Some(bytes)) if bytes > 0 => {
            format!("It lacks at least {} of WAL, which may hold acknowledged commits.", units::bytes(bytes))
        }
        Loss::Possible(_) => "A member that did not promise may have acknowledged commits that it lacks.".to_string(),
        Loss::Unknown => return None,
    };
    Some(html! {
        div {
            h3 { "Why " (leader) "?" }
            p { (rank) " " (safety) }
            @if !data.promises.is_empty() {
                dl.facts {
                    @for promise in &data.promises {
                        dt { (promise.member_name) }
                        dd {
                            "promised at " code { (promise.lsn) }
                            @if let Some(bytes) = promise.behind_bytes.filter(|bytes| *bytes > 0) { ", " (units::bytes(bytes)) " behind" }
                        }
                    }
                }
            }
        }
    })
}
