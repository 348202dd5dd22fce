//! Short forms of the audit's messages, for a glance. The page Events has the whole messages, with their ids and parameters.

use pgstead_api::view::EventView;
use pgstead_types::EventKind;

/// The first word of an action in the audit, and its past tense.
const VERBS: [(&str, &str); 9] = [
    ("cancel", "cancelled"),
    ("create", "created"),
    ("delete", "deleted"),
    ("drop", "dropped"),
    ("end", "ended"),
    ("repair", "repaired"),
    ("take", "took"),
    ("test", "tested"),
    ("update", "updated"),
];
/// These objects have only a number or an id, which tells a reader nothing.
const NAMELESS: [&str; 5] = ["backup", "query", "session", "snapshot", "volume"];

/// An action as a sentence that begins with its token's name. `None` for any other event.
pub(super) fn action(event: &EventView) -> Option<String> {
    let by = event.by.as_ref().filter(|_| [EventKind::ActionDone, EventKind::ActionFailed].contains(&event.kind))?;
    Some(format!("{} {}", by.name, deed(&event.message, event.cluster_name.as_deref())?))
}

/// The message has the form `VERB OBJECT[ in CLUSTER][ (PARAMETERS)][, id ID]: RESULT`.
fn deed(message: &str, cluster: Option<&str>) -> Option<String> {
    let (request, result) = message.rsplit_once(": ")?;
    let (verb, rest) = request.split(" (").next()?.split(", id ").next()?.split_once(' ')?;
    let (_, past) = VERBS.into_iter().find(|(known, _)| *known == verb)?;
    let object = rest.rsplit_once(" in ").filter(|_| cluster.is_some()).map_or(rest, |(object, _)| object);
    let noun = object.split(' ').next()?;
    let object = if NAMELESS.contains(&noun) { format!("a {noun}") } else { object.to_string() };
    let of_cluster = cluster.map(|name| format!(" of {name}")).unwrap_or_default();
    Some(match (result, object.strip_prefix("or alter ")) {
        ("done", Some(object)) => format!("{past} or altered {object}{of_cluster}"),
        ("done", None) => format!("{past} {object}{of_cluster}"),
        _ => format!("asked to {verb} {object}{of_cluster}: {result}"),
    })
}

/// The event's message without the ids of its backup and its cluster.
pub(super) fn without_ids(event: &EventView) -> String {
    let mut text = event.message.clone();
    if let Some(backup) = event.data.as_ref().and_then(|data| data.backup) {
        text = text.replace(&format!("backup {backup}"), "a backup");
    }
    if let Some((id, name)) = event.cluster.zip(event.cluster_name.as_deref()) {
        text = text.replace(&id.to_string(), name);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_action_keeps_its_names_and_its_failure_and_loses_its_ids() {
        for (message, brief) in [
            ("cancel query 9963 in app (started=2026-03-15T03:12:39Z): done", "cancelled a query of app"),
            ("take backup in 01a2b3ff-0ade (repository=\"near\"), id 01a2b3ff-3b98: done", "took a backup of app"),
            ("delete snapshot 01a2b3ff-3b98: done", "deleted a snapshot of app"),
            ("create or alter role etl in app: done", "created or altered role etl of app"),
            ("drop database shop in app: failed (in_use)", "asked to drop database shop of app: failed (in_use)"),
        ] {
            assert_eq!(deed(message, Some("app")).unwrap(), brief);
        }
        assert_eq!(deed("test webhook pager: done", None).unwrap(), "tested webhook pager");
        assert_eq!(deed("PUT /v1/mesh: done", None), None);
    }
}
