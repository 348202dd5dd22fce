//! The top of the overview: one sentence that says whether to act, the facts behind it, and five figures.

use crate::pages::shared::commits::Commits;
use crate::widgets::{Tone, figure, units};
use maud::{Markup, html};
use pgstead_api::view::{Impact, Level, StatusView};
use pgstead_types::WallTime;

/// Few people see a failover live, so the overview tells of it for this long.
const RECENT_MS: u64 = units::HOUR_MS;

/// The title of the browser's tab, which is all that a tab in the background shows.
pub(super) fn title(status: &StatusView) -> String {
    let verdict = &status.verdict;
    let text = match &verdict.trouble {
        Some(trouble) if all_take_writes(status) => trouble,
        _ => &verdict.writes,
    };
    text.trim_end_matches('.').to_string()
}

fn all_take_writes(status: &StatusView) -> bool {
    status.counts.clusters_taking_writes == Some(status.counts.clusters)
}

pub(super) fn verdict(status: &StatusView, commits: &Commits, now: WallTime) -> Markup {
    let (verdict, counts) = (&status.verdict, &status.counts);
    let writes_stopped = counts.clusters_taking_writes.is_some() && !all_take_writes(status);
    let hosts_tone = if verdict.level == Level::Error { Tone::Bad } else { Tone::Warn };
    html! {
        section.verdict id="verdict" {
            div {
                h1 {
                    span.bad[writes_stopped].toned[writes_stopped] { (verdict.writes) }
                    " "
                    @if let Some(trouble) = &verdict.trouble {
                        span.toned.(Tone::from(verdict.level).class()) { (trouble) }
                    } @else if verdict.level == Level::Ok && counts.clusters > 0 {
                        span.toned.good { "No action is needed." }
                    }
                }
                p { (facts(status, now)) }
            }
            dl.figures {
                (share("Hosts", counts.nodes_reachable, counts.nodes, hosts_tone))
                (share("Voters", counts.voters_reachable, counts.voters, quorum_tone(status)))
                @match &status.controller {
                    Some(controller) => (figure("Controller", Tone::Plain, &controller.name, "")),
                    None => (figure("Controller", Tone::Bad, "None", "")),
                }
                (share("Members", counts.members_healthy, counts.members, Tone::Warn))
                @match commits.total(status) {
                    Some(rate) => (figure("Commits", Tone::Plain, rate, "/s")),
                    None => (figure("Commits", Tone::Unknown, units::UNKNOWN, "/s")),
                }
            }
        }
    }
}

fn quorum_tone(status: &StatusView) -> Tone {
    if status.quorum == Some(false) { Tone::Bad } else { Tone::Warn }
}

/// `5 of 6`, in the tone `short` if any is missing.
fn share(label: &str, part: Option<u32>, all: u32, short: Tone) -> Markup {
    let of = format!("of {}", units::count(all.into()));
    match part {
        Some(part) => figure(label, if part < all { short } else { Tone::Plain }, units::count(part.into()), &of),
        None => figure(label, Tone::Unknown, "?", &of),
    }
}

/// What has happened, and what the next fault would do.
fn facts(status: &StatusView, now: WallTime) -> Markup {
    html! {
        @if let Some(why) = &status.no_quorum { (why) ". " b { "No failover can happen. " } }
        @if status.observed_at.is_none() {
            "This page shows the record of " (status.answered_by.name) ", which may be old. Leaders may still serve."
        } @else {
            @if let Some(text) = silence(status, now) { (text) " " }
            @if let Some((tone, text)) = failovers(status, now) {
                b { span.bad[tone == Tone::Bad].toned[tone == Tone::Bad] { (text) } } " "
            }
            (next_loss(status))
        }
    }
}

fn silence(status: &StatusView, now: WallTime) -> Option<String> {
    let silent: Vec<_> = status.nodes.iter().filter(|node| node.reachable == Some(false)).collect();
    let names: Vec<&str> = silent.iter().map(|node| node.name.as_str()).collect();
    let names = units::names(&names, names.len() as u64, 3);
    Some(match silent[..] {
        [] => return None,
        [node] => match node.unreachable_since.as_deref().and_then(units::parse) {
            Some(since) => format!("{names} fell silent at {}.", units::clock(since, now)),
            None => format!("{names} is silent."),
        },
        _ => format!("{names} are silent."),
    })
}

/// The recent failovers among the clusters on the page. One that may have lost commits hides the others.
fn failovers(status: &StatusView, now: WallTime) -> Option<(Tone, String)> {
    let is_recent = |at: &str| units::parse(at).is_some_and(|at| units::ms_between(at, now) < RECENT_MS);
    let changes = status.clusters.iter().filter_map(|cluster| Some((&*cluster.name, cluster.last_change.as_ref()?)));
    let mut recent: Vec<_> = changes.filter(|(_, change)| change.failover && is_recent(&change.at)).collect();
    let may_have_lost = recent.iter().any(|(_, change)| change.may_have_lost);
    recent.retain(|(_, change)| change.may_have_lost == may_have_lost);
    let has_new_leader = recent.iter().any(|(_, change)| !change.same_leader);
    let verb = match (has_new_leader, recent.iter().any(|(_, change)| change.same_leader)) {
        (true, true) => "failed over or recovered",
        (true, false) => "failed over",
        (false, _) => "recovered",
    };
    let when = match recent[..] {
        [] => return None,
        [(_, change)] => format!(" {}", units::ago(&change.at, now)),
        _ => String::new(),
    };
    let names: Vec<&str> = recent.iter().map(|(name, _)| *name).collect();
    let names = units::names(&names, names.len() as u64, 2);
    Some(match may_have_lost {
        true => (Tone::Bad, format!("{names} {verb}{when} and may have lost commits.")),
        false => (Tone::Plain, format!("{names} {verb}{when} and lost no commit.")),
    })
}

fn next_loss(status: &StatusView) -> String {
    if status.counts.clusters == 0 {
        return String::new();
    }
    let forecasts = || status.nodes.iter().filter_map(|node| Some((&*node.name, node.if_lost.as_ref()?)));
    let Some(worst) = forecasts().map(|(_, forecast)| forecast.impact).max() else { return String::new() };
    let hosts: Vec<&str> = forecasts().filter(|(_, forecast)| forecast.impact == worst).map(|(name, _)| name).collect();
    let hosts = match hosts[..] {
        [one] => one.to_string(),
        [one, other] => format!("{one} or {other}"),
        _ => format!("any of {} hosts", hosts.len()),
    };
    match worst {
        Impact::DataLoss => format!("A failure of {hosts} could lose commits."),
        Impact::WritesWait => format!("A failure of {hosts} would stop writes."),
        Impact::Unknown => "The effect of another failure is unknown.".into(),
        _ if forecasts().any(|(_, forecast)| forecast.loses_quorum != Some(false)) => {
            "The failure of one more voter could end all failovers.".into()
        }
        Impact::FewerCopies | Impact::Failover | Impact::Nothing => {
            "Any one host can fail without losing a commit.".into()
        }
    }
}
