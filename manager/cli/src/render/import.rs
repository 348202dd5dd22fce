//! The plan of an import, and the facts of a standby cluster.

use super::layout::{keys_and_values, pairs, size};
use pgstead_api::imports::ImportView;
use pgstead_api::view::{ClusterView, StandbyView};

pub fn import_plan(plan: &ImportView, width: u16) -> String {
    let spec = &plan.spec;
    let mut rows = vec![
        (
            "source",
            format!(
                "{}, Postgres {}, {}",
                plan.source,
                plan.version,
                size(Some(plan.size_bytes).filter(|bytes| *bytes > 0))
            ),
        ),
        ("cluster", format!("{}, database {}, owner {}", spec.name, spec.database, spec.owner)),
        ("slot", plan.slot.clone()),
        ("settings", keys_and_values(&spec.settings)),
    ];
    rows.extend(plan.notes.iter().map(|note| ("note", note.clone())));
    rows.extend(
        plan.obstacles.iter().flat_map(|one| [("obstacle", one.problem.clone()), ("remedy", one.remedy.clone())]),
    );
    rows.extend(plan.obstacles.is_empty().then(|| ("obstacles", "none".to_string())));
    pairs(rows, width)
}

/// These rows replace the leader and the sync set.
pub(super) fn standby_facts(view: &ClusterView, standby: &StandbyView) -> Vec<(&'static str, String)> {
    let pending = format!("waits for the source; `pgstead cluster promote {} --cancel` cancels it", view.name);
    let rows = [
        ("source", standby.source.clone()),
        ("successor", standby.successor.clone()),
        ("head", Some(format!("{}, epoch {}", standby.head.name, view.epoch))),
        ("lag", standby.lag_bytes.map(|bytes| format!("{} behind the source", size(Some(bytes))))),
        ("promotion", standby.promotion.map(|_| pending)),
    ];
    rows.into_iter().filter_map(|(name, text)| Some((name, text?))).collect()
}
