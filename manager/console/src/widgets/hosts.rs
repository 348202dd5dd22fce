//! The state of a host, and of the lines between regions.

use super::states::{Tone, gauge};
use super::units;
use maud::{Markup, html};
use pgstead_api::view::{LineStateView, NodeServiceView, PoolStateView, PoolView, RegionLineView, StatusNodeView};
use pgstead_types::WallTime;

/// Whether the host answers and takes members, in a few words.
pub(crate) fn host_state(node: &StatusNodeView, now: WallTime) -> (Tone, String) {
    match (node.reachable, node.service) {
        (Some(false), _) => match node.unreachable_since.as_deref().and_then(units::parse) {
            Some(since) => (Tone::Bad, format!("Silent for {}", units::age(units::ms_between(since, now)))),
            None => (Tone::Bad, "Unreachable".into()),
        },
        (None, _) => (Tone::Unknown, "Unknown".into()),
        (Some(true), NodeServiceView::Open) => (Tone::Good, "Reachable".into()),
        (Some(true), NodeServiceView::Cordoned) => (Tone::Info, "Cordoned".into()),
        (Some(true), NodeServiceView::Draining) => (Tone::Info, "Draining".into()),
    }
}

/// What happens next to the members of an unreachable host.
pub(crate) fn replacement(node: &StatusNodeView, now: WallTime) -> String {
    let subject = if node.stranded.is_some() { "Its other members" } else { "Its members" };
    let promise = node.members_replaced_at.as_deref().and_then(units::parse).map(|at| match at > now {
        true => format!("{subject} are replaced in {}.", units::age(units::ms_between(now, at))),
        false => format!("{subject} are due to be replaced."),
    });
    match (&node.stranded, promise) {
        _ if node.members == 0 => "It has no members.".into(),
        (Some(stranded), Some(promise)) => format!("{stranded} {promise}"),
        (Some(stranded), None) => stranded.clone(),
        (None, Some(promise)) => promise,
        (None, None) if node.service == NodeServiceView::Draining => "It is being drained.".into(),
        (None, None) => "No replacement is scheduled.".into(),
    }
}

pub(crate) fn pool_state(pool: &PoolView) -> (Tone, &'static str) {
    match pool.state {
        PoolStateView::Fine => (Tone::Plain, "Fine"),
        PoolStateView::NearlyFull => (Tone::Warn, "Nearly full"),
        PoolStateView::Full => (Tone::Bad, "Full"),
        PoolStateView::Brimming => (Tone::Bad, "Out of space"),
        PoolStateView::Unwell => (Tone::Bad, "Faulty"),
    }
}

/// The fill of the fullest pool among these hosts, in the colour of the worst one.
pub(crate) fn fullest_pool(nodes: &[&StatusNodeView]) -> Markup {
    let tone = nodes.iter().flat_map(|node| &node.pools).map(|pool| pool_state(pool).0).max();
    match nodes.iter().filter_map(|node| node.used_percent).max() {
        Some(percent) => gauge(tone.unwrap_or(Tone::Plain), percent.into(), &format!("{percent} % full")),
        None => html! { span.gauge { "Fill unknown" } },
    }
}

fn line_state(line: &RegionLineView) -> (Tone, String) {
    let round_trip = line.round_trip_us.map(|us| format!("{} ms", units::number(f64::from(us) / 1000.0)));
    let loss = line.loss_percent.filter(|percent| *percent > 0).map(|percent| format!("{percent} % loss"));
    let relays = Some(&line.relays).filter(|relays| !relays.is_empty());
    let relays = relays.map(|relays| format!("through {}", units::names(relays, relays.len() as u64, 2)));
    let (tone, fault) = match line.state {
        LineStateView::Down => return (Tone::Bad, "down".into()),
        LineStateView::Unknown => return (Tone::Unknown, "unknown".into()),
        LineStateView::PartlyDown => (Tone::Warn, Some("partly down".to_string())),
        LineStateView::Up if loss.is_some() || relays.is_some() => (Tone::Warn, None),
        LineStateView::Up => (Tone::Info, round_trip.is_none().then(|| "up".to_string())),
    };
    (tone, [round_trip, fault, loss, relays].into_iter().flatten().collect::<Vec<_>>().join(" · "))
}

/// The worst lines first, each drawn between its two regions.
pub(crate) fn region_lines(lines: &[RegionLineView], shown_max: usize) -> Markup {
    let mut judged: Vec<_> = lines.iter().map(|line| (line_state(line), line)).collect();
    judged.sort_by_key(|((tone, _), _)| std::cmp::Reverse(*tone));
    html! {
        ul.lines {
            @for ((tone, text), line) in judged.iter().take(shown_max) {
                li.(tone.class()) { (line.from) span { (text) } (line.to) }
            }
            @if lines.len() > shown_max { li { "and " (lines.len() - shown_max) " more" } }
        }
    }
}
