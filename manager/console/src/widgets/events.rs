//! Events as a list, each with its time and an icon for its kind.

use super::findings::prose;
use super::icons::Icon;
use super::states::Tone;
use super::{paths, units};
use maud::{Markup, html};
use pgstead_api::view::EventView;
use pgstead_types::WallTime;

/// Lists the events in the given order.
pub(crate) fn event_list<'a>(events: impl IntoIterator<Item = &'a EventView>, now: WallTime) -> Markup {
    html! {
        ol.events {
            @for event in events {
                @let (tone, icon) = event_sign(event);
                li.(tone.class()) id={ "event-" (event.sequence) } {
                    (units::time(&event.at, now))
                    (icon)
                    p {
                        @if let Some(cluster) = &event.cluster_name { a href=(paths::cluster(cluster)) { (cluster) } " " }
                        (prose(&event.message))
                        @if let Some(by) = &event.by { " " small { "by " (by.name) } }
                    }
                }
            }
        }
    }
}

pub(crate) fn event_sign(event: &EventView) -> (Tone, Icon) {
    let toned = |tone: Tone| (tone, tone.icon());
    let data = event.data.as_ref();
    let outcome = data.and_then(|data| data.outcome.as_deref());
    match event.kind.as_str() {
        _ if outcome == Some("failed") || data.is_some_and(|data| data.may_have_lost == Some(true)) => toned(Tone::Bad),
        "finding_raised" => toned(data.and_then(|data| data.severity).map_or(Tone::Warn, Tone::from)),
        "node_unreachable" | "may_have_lost" | "failover_forced" | "quorum_recovered" => toned(Tone::Bad),
        "durability_degraded" | "settings_reverted" => toned(Tone::Warn),
        "node_reachable" | "finding_cleared" | "durability_restored" => toned(Tone::Good),
        "epoch_began" | "leader_chosen" | "leader_promoted" | "leader_confirmed" => (Tone::Info, Icon::Swap),
        _ if event.by.is_some() => (Tone::Plain, Icon::Person),
        "backup_ended" => (Tone::Plain, Icon::Archive),
        _ if outcome == Some("succeeded") => toned(Tone::Good),
        _ => toned(Tone::Plain),
    }
}
