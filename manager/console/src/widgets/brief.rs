//! Short forms of the audit's messages, for a glance. The page Events has the whole messages, with their ids and parameters.

use pgstead_api::view::{EventDataView, EventView};
use pgstead_types::EventKind;

/// The audit's actions whose objects have names, each with its past tense.
const NAMED: [(&str, &str); 11] = [
    ("create extension", "created extension"),
    ("create or alter database", "created or altered database"),
    ("create or alter role", "created or altered role"),
    ("create restore point", "created restore point"),
    ("delete backups", "deleted backups"),
    ("drop database", "dropped database"),
    ("drop extension", "dropped extension"),
    ("drop role", "dropped role"),
    ("repair repository", "repaired repository"),
    ("test webhook", "tested webhook"),
    ("update extension", "updated extension"),
];
/// The objects of these actions have only a number or an id, which tells a reader nothing. Each has its present and past tense.
const NAMELESS: [(&str, &str, &str); 6] = [
    ("cancel query", "cancel a query", "cancelled a query"),
    ("delete snapshot", "delete a snapshot", "deleted a snapshot"),
    ("delete volume", "delete a volume", "deleted a volume"),
    ("end session", "end a session", "ended a session"),
    ("take backup", "take a backup", "took a backup"),
    ("take snapshot", "take a snapshot", "took a snapshot"),
];

/// An action as a sentence that begins with its token's name. `None` for any other event, and for one without fields.
pub(super) fn action(event: &EventView) -> Option<String> {
    let by = event.by.as_ref().filter(|_| [EventKind::ActionDone, EventKind::ActionFailed].contains(&event.kind))?;
    Some(format!("{} {}", by.name, deed(event.data.as_ref()?, event.cluster_name.as_deref())?))
}

fn deed(data: &EventDataView, cluster: Option<&str>) -> Option<String> {
    let (action, result) = (data.action.as_deref()?, data.result.as_deref()?);
    let (present, past, object) = match NAMELESS.into_iter().find(|(known, ..)| *known == action) {
        Some((_, present, past)) => (present, past, None),
        None => (action, NAMED.into_iter().find(|(known, _)| *known == action)?.1, data.object.as_deref()),
    };
    let object = object.map(|name| format!(" {name}")).unwrap_or_default();
    let of_cluster = cluster.map(|name| format!(" of {name}")).unwrap_or_default();
    Some(match result {
        "done" => format!("{past}{object}{of_cluster}"),
        _ => format!("asked to {present}{object}{of_cluster}: {result}"),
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
        let data = |action: &str, object: &str, result: &str| EventDataView {
            action: Some(action.into()),
            object: Some(object.into()),
            result: Some(result.into()),
            ..EventDataView::default()
        };
        for (data, brief) in [
            (data("cancel query", "9963", "done"), "cancelled a query of app"),
            (data("delete snapshot", "01a2b3ff-3b98", "done"), "deleted a snapshot of app"),
            (data("create or alter role", "etl", "done"), "created or altered role etl of app"),
            (data("drop database", "shop", "failed (in_use)"), "asked to drop database shop of app: failed (in_use)"),
        ] {
            assert_eq!(deed(&data, Some("app")).unwrap(), brief);
        }
        assert_eq!(deed(&data("test webhook", "pager", "done"), None).unwrap(), "tested webhook pager");
        assert_eq!(deed(&EventDataView::default(), None), None);
    }
}
