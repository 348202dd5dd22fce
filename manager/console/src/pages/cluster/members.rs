//! The members by region, on the line along which the leader sends its WAL, and what the loss of each place would mean.

use super::leader_change::LeaderChange;
use super::steps::why_this_leader;
use crate::widgets::{Card, Tone, is_stopped_on_purpose, paths, scrolling, units};
use maud::{Markup, html};
use pgstead_api::view::{
    ClusterView, LineStateView, LossView, MemberState, MemberView, Phase, Role, StatusNodeView, StatusView,
};
use pgstead_types::Lsn;
use pgstead_types::record::{Duty, Standing};
use pgstead_types::survival::LossEffect;

/// A standby that is further behind is marked, as on the overview.
const BEHIND_BYTES: u64 = 16 << 20;

/// `status` has the hosts' regions. Without it, all members are drawn in one box.
pub(super) fn card(cluster: &ClusterView, status: Option<&StatusView>, change: Option<&LeaderChange>) -> Markup {
    let host = |member: &MemberView| status?.nodes.iter().find(|node| node.id == member.node.id);
    let region = |member: &MemberView| host(member).map_or("", |node| node.region.as_str());
    let home = cluster.members.iter().find(|member| sends(cluster, member)).map(region);
    let mut members = Vec::from_iter(&cluster.members);
    members.sort_by_key(|member| (Some(region(member)) != home, region(member), !sends(cluster, member), &member.name));
    let is_wired = home.is_some() && members.len() > 1 && !is_stopped_on_purpose(cluster.health);
    let drawing = html! {
        div.topology.wired[is_wired].unobserved[!cluster.observed] {
            @for group in members.chunk_by(|one, other| region(one) == region(other)) {
                div.region {
                    h3 { (region_label(region(group[0]), home, status)) }
                    ul { @for member in group { (slot(cluster, member, host(member), change)) } }
                }
            }
        }
    };
    let why = change.and_then(why_this_leader);
    Card::new("Members").hint("by region").id("members").body(html! {
        (scrolling("Members by region", drawing))
        div.reasons {
            @if let Some(why) = why { (why) }
            @if !is_stopped_on_purpose(cluster.health) { (durability(cluster)) }
        }
    })
}

/// The leader, or the head of a cluster that takes no writes.
fn sender(cluster: &ClusterView) -> Option<&String> {
    cluster.leader.as_ref().or(cluster.standby.as_ref().map(|standby| &standby.head)).map(|member| &member.name)
}

fn sends(cluster: &ClusterView, member: &MemberView) -> bool {
    sender(cluster) == Some(&member.name)
}

fn region_label(region: &str, home: Option<&str>, status: Option<&StatusView>) -> Markup {
    let mut lines = status.iter().flat_map(|status| &status.lines);
    let joins = |from: &str, to: &str| (Some(from), to) == (home, region);
    let line = lines.find(|line| joins(&line.from, &line.to) || joins(&line.to, &line.from));
    html! {
        (if region.is_empty() { "Region unknown" } else { region })
        @match line.map(|line| (line.state, line.round_trip_us)) {
            Some((LineStateView::Down, _)) => { " · " span.bad.toned { "network path down" } }
            Some((_, Some(round_trip_us))) => { " · " (units::number(f64::from(round_trip_us) / 1000.0)) " ms" }
            _ => {}
        }
    }
}

fn slot(
    cluster: &ClusterView,
    member: &MemberView,
    host: Option<&StatusNodeView>,
    change: Option<&LeaderChange>,
) -> Markup {
    let is_former = member.role != Role::Leader && change.and_then(LeaderChange::old_leader) == Some(&member.name);
    let (tone, state) = state(cluster, member, is_former);
    let (wire, label) = wire(cluster, member, tone, is_former);
    let seen = member.observed.as_ref();
    let is_stale = seen.is_some_and(|seen| seen.stale);
    let known = |text: Option<String>| text.unwrap_or_else(|| units::UNKNOWN.to_string());
    html! {
        li.slot.(wire) id={ "member-" (member.id) } {
            span.wire { (label) }
            div.member.(tone.class()) {
                header {
                    b { (member.name) }
                    small {
                        a href=(paths::host(&member.node.name)) { (member.node.name) }
                        @if let Some(host) = host { " · zone " (host.zone) }
                    }
                    strong { (state) }
                }
                dl {
                    dt { @if is_stale { "Last seen at" } @else { "WAL" } }
                    dd { (known(wal_position(cluster, member).map(|lsn| lsn.to_string()))) }
                    @if sends(cluster, member) || is_stale {
                        dt { "Timeline" } dd { (known(seen.and_then(|seen| seen.timeline).map(|timeline| timeline.to_string()))) }
                    } @else {
                        dt { "Behind by" } dd { (known(seen.and_then(|seen| seen.lag_bytes).map(units::bytes))) }
                    }
                }
                @if !member.differs.is_empty() { p.muted { (member.differs.join(" · ")) } }
                @if let Some(why) = seen.and_then(|seen| seen.why.as_ref().or(seen.working.as_ref()?.error.as_ref())) { p { (why) } }
            }
        }
    }
}

/// A standby's own report may be newer than the leader's, and would put it ahead of the leader. Its lag is of the leader's moment.
fn wal_position(cluster: &ClusterView, member: &MemberView) -> Option<Lsn> {
    let leader = cluster.members.iter().find(|member| member.role == Role::Leader);
    let of_leader = leader.and_then(|leader| leader.observed.as_ref()?.flushed_lsn);
    let seen = member.observed.as_ref()?;
    of_leader.zip(seen.lag_bytes).map(|(end, lag)| Lsn(end.0.saturating_sub(lag))).or(seen.flushed_lsn)
}

fn state(cluster: &ClusterView, member: &MemberView, is_former: bool) -> (Tone, String) {
    let role = match (member.role, member.standing) {
        (Role::Leader, _) => "Leader",
        _ if sends(cluster, member) => "Head",
        _ if is_former && !member.is_well() => "Old leader",
        (_, Standing::Joining) => "Joining",
        (_, Standing::Leaving) => "Leaving",
        _ if member.duty == Duty::Reader => "Reader",
        _ if member.duty == Duty::Warm => "Warm standby",
        (_, Standing::Settled) => "Standby",
    };
    let Some(seen) = &member.observed else { return (Tone::Unknown, format!("{role}, not observed")) };
    let is_changing = cluster.phase != Phase::Confirmed && cluster.standby.is_none();
    let is_behind = seen.lag_bytes.max(seen.replay_lag_bytes).is_some_and(|lag| lag > BEHIND_BYTES);
    let (tone, doing) = match (seen.state, &seen.working) {
        _ if seen.stale => (Tone::Bad, format!("silent for {}", units::age(seen.age_ms))),
        (_, _) if member.role == Role::Leader && cluster.phase == Phase::Chosen => {
            (Tone::Info, "being promoted".into())
        }
        (MemberState::Down, _) if member.stopped => (Tone::Warn, "stopped".into()),
        _ if seen.asleep => return (Tone::Plain, "Asleep".into()),
        (MemberState::Down, None) if is_stopped_on_purpose(cluster.health) => (Tone::Plain, "stopped".into()),
        (MemberState::Primary, _) if is_changing => (Tone::Info, "waits for standbys".into()),
        (MemberState::Primary, _) => return (Tone::Info, role.to_string()),
        (MemberState::Streaming, _) if is_behind => {
            (Tone::Warn, format!("{} to replay", seen.replay_lag_bytes.map_or("much".to_string(), units::bytes)))
        }
        (MemberState::Streaming, _) if sends(cluster, member) => return (Tone::Info, role.to_string()),
        (MemberState::Streaming, _) => (Tone::Plain, "streaming".into()),
        (_, Some(working)) => {
            let percent = working.percent.map(|percent| format!(" {percent} %")).unwrap_or_default();
            let left = working.left_ms().map(|ms| format!(", {} left", units::age(ms))).unwrap_or_default();
            (Tone::Warn, format!("{}{percent}{left}", working.step.replace('_', " ")))
        }
        (MemberState::Waiting, _) if is_changing && seen.promised_epoch >= cluster.epoch => {
            (Tone::Plain, "has promised".into())
        }
        (MemberState::Waiting, _) => (Tone::Warn, "not streaming".into()),
        (MemberState::Starting, _) => (Tone::Warn, "starting".into()),
        (MemberState::StrayPrimary, _) => (Tone::Bad, "still a primary".into()),
        (MemberState::Unresponsive, _) => (Tone::Bad, "unresponsive".into()),
        (MemberState::Down, _) => (Tone::Bad, "down".into()),
    };
    // A new member starts and is copied, which is no fault.
    let tone = if tone == Tone::Warn && is_stopped_on_purpose(cluster.health) { Tone::Info } else { tone };
    (tone, format!("{role}, {doing}"))
}

/// The class and the label of the line to a member.
fn wire(cluster: &ClusterView, member: &MemberView, tone: Tone, is_former: bool) -> (&'static str, String) {
    let leader = sender(cluster);
    match &member.upstream {
        _ if leader.is_none() || cluster.members.len() < 2 => ("idle", String::new()),
        _ if sends(cluster, member) => {
            ("source", cluster.timeline.map(|timeline| format!("timeline {timeline}")).unwrap_or_default())
        }
        _ if tone == Tone::Unknown => ("idle", "unknown".into()),
        _ if tone == Tone::Bad => ("cut", if is_former { "cut off" } else { "no WAL" }.into()),
        _ if !member.is_well() => ("pending", "connecting".into()),
        Some(upstream) if Some(upstream) != leader => ("loose", format!("via {upstream}")),
        _ if member.in_sync_set => ("firm", "sync".into()),
        _ => ("loose", "async".into()),
    }
}

fn durability(cluster: &ClusterView) -> Markup {
    let set = &cluster.sync_set;
    html! {
        div {
            h3 { "Commits" }
            p {
                @if cluster.standby.is_some() {
                    "No member takes commits. The head passes its WAL on to the others."
                } @else if set.needed > 0 {
                    "A commit waits for "
                    @if usize::from(set.needed) < set.members.len() { (set.needed) " of " }
                    (set.members.join(", ")) ". "
                }
                @if let Some(becoming) = &set.becoming { "That is changing to " (becoming) ". " }
                @if cluster.phase == Phase::Confirmed { "The possible loss is " (cluster.rpo.text) "." }
            }
        }
    }
}

/// Places with the same effect share a line, and the worst comes first. A host without a running member is listed only if its loss matters.
pub(super) fn forecast_card(cluster: &ClusterView) -> Markup {
    let spans_regions = cluster.losses.iter().any(|loss| loss.region != cluster.losses[0].region);
    let regions = cluster.losses.iter().filter(|loss| spans_regions && loss.zone.is_none());
    let is_listed = |loss: &&LossView| {
        let member = cluster.members.iter().find(|member| Some(&member.node.name) == loss.node.as_ref());
        let is_up = member.is_some_and(|member| member.observed.as_ref().is_some_and(|seen| !seen.stale));
        is_up || loss.effect != LossEffect::WritesGoOn
    };
    let mut losses = Vec::from_iter(cluster.host_losses.iter().filter(is_listed).chain(regions));
    // The forecast assumes a leader that takes writes.
    if losses.is_empty() || cluster.phase != Phase::Confirmed || is_stopped_on_purpose(cluster.health) {
        return html! {};
    }
    let tone = |effect| match effect {
        LossEffect::WritesGoOn | LossEffect::Failover => Tone::Good,
        LossEffect::FailoverWithLoss | LossEffect::EveryMember => Tone::Bad,
        _ => Tone::Warn,
    };
    losses.sort_by_key(|loss| std::cmp::Reverse((tone(loss.effect), loss.effect)));
    let title = if spans_regions { "If a host or a region fails now" } else { "If a host fails now" };
    Card::new(title).id("forecast").body(html! {
        ul.effects.pad {
            @for group in losses.chunk_by(|one, other| one.effect == other.effect) {
                @let places = Vec::from_iter(group.iter().map(|loss| loss.node.as_ref().unwrap_or(&loss.region).as_str()));
                @let tone = tone(group[0].effect);
                li.(tone.class()) { (tone.icon()) p { b { (places.join(", ")) } ": " (group[0].text) } }
            }
        }
    })
}
