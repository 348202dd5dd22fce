//! Events as a list, each with its time and an icon for its kind.

use super::icons::Icon;
use super::prose::prose;
use super::states::Tone;
use super::{brief, paths, units};
use maud::{Markup, html};
use pgstead_api::view::EventView;
use pgstead_types::{EventKind, WallTime};

/// Lists the events in the given order.
pub(crate) fn event_list<'a>(events: impl IntoIterator<Item = &'a EventView>, now: WallTime) -> Markup {
    html! { ol.events { @for event in events { (item(event, with_sender(event, &event.message), now)) } } }
}

/// Like [`event_list`], with short sentences that have no ids.
pub(crate) fn brief_event_list<'a>(events: impl IntoIterator<Item = &'a EventView>, now: WallTime) -> Markup {
    let text = |event: &EventView| match brief::action(event) {
        Some(sentence) => message(event, &sentence),
        None => with_sender(event, &brief::without_ids(event)),
    };
    html! { ol.events { @for event in events { (item(event, text(event), now)) } } }
}

fn item(event: &EventView, text: Markup, now: WallTime) -> Markup {
    let (tone, icon) = event_sign(event);
    html! { li.(tone.class()) id={ "event-" (event.sequence) } { (units::time(&event.at, now)) (icon) p { (text) } } }
}

fn with_sender(event: &EventView, text: &str) -> Markup {
    html! { (message(event, text)) @if let Some(by) = &event.by { " " small { "by " (by.name) } } }
}

/// The message with a link to its cluster. The link is the first name of the cluster or a member, if the message has one.
fn message(event: &EventView, text: &str) -> Markup {
    let Some(cluster) = event.cluster_name.as_deref() else { return prose(text) };
    let link = |name: &str| html! { a href=(paths::cluster(cluster)) { (name) } };
    match around_name(text, cluster) {
        Some((before, name, after)) => html! { (prose(before)) (link(name)) (prose(after)) },
        None => html! { (link(cluster)) ": " (prose(text)) },
    }
}

/// Splits the text at the first word that is the cluster's name or a member's. It does not look into or past a command.
fn around_name<'a>(text: &'a str, cluster: &str) -> Option<(&'a str, &'a str, &'a str)> {
    let is_member = |rest: &str| rest.strip_prefix('-').is_some_and(|number| number.parse::<u32>().is_ok());
    let mut start = 0;
    for word in text.split('`').next()?.split(' ') {
        let name = word.trim_end_matches([':', ',', ';', '.']);
        if name.strip_prefix(cluster).is_some_and(|rest| rest.is_empty() || is_member(rest)) {
            return Some((&text[..start], name, &text[start + name.len()..]));
        }
        start += word.len() + 1;
    }
    None
}

pub(crate) fn event_sign(event: &EventView) -> (Tone, Icon) {
    let toned = |tone: Tone| (tone, tone.icon());
    let data = event.data.as_ref();
    let outcome = data.and_then(|data| data.outcome.as_deref());
    match event.kind {
        _ if outcome == Some("failed") || data.is_some_and(|data| data.may_have_lost == Some(true)) => toned(Tone::Bad),
        EventKind::FindingRaised => toned(data.and_then(|data| data.severity).map_or(Tone::Warn, Tone::from)),
        EventKind::NodeUnreachable
        | EventKind::MayHaveLost
        | EventKind::FailoverForced
        | EventKind::QuorumRecovered => toned(Tone::Bad),
        EventKind::DurabilityDegraded | EventKind::SettingsReverted => toned(Tone::Warn),
        EventKind::NodeReachable | EventKind::FindingCleared | EventKind::DurabilityRestored => toned(Tone::Good),
        EventKind::EpochBegan | EventKind::LeaderChosen | EventKind::LeaderPromoted | EventKind::LeaderConfirmed => {
            (Tone::Info, Icon::Swap)
        }
        _ if event.by.is_some() => (Tone::Plain, Icon::Person),
        EventKind::BackupEnded => (Tone::Plain, Icon::Archive),
        _ if outcome == Some("succeeded") => toned(Tone::Good),
        _ => toned(Tone::Plain),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_name_becomes_the_link() {
        assert_eq!(around_name("größer: app-2, not app", "app"), Some(("größer: ", "app-2", ", not app")));
        assert_eq!(around_name("apple and app-copy; run `pgstead logs app`", "app"), None);
    }
}
