//! `pgstead backup remove`, and the warning of `cluster update` about backups that a new policy deletes.

use super::dialog::type_the_name;
use crate::args::RemoveArgs;
use crate::exit::{Exit, Failure};
use crate::screen::Screen;
use crate::{render, wait};
use pgstead_api::client::Client;
use pgstead_api::stores::{PlanRemoval, RemoveBackups};
use pgstead_api::view::ClusterView;
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;

/// A repository that hangs must not hold up a change of the spec.
const WARNING_TIME_MAX: Duration = Duration::from_secs(10);

pub(super) async fn run(args: &RemoveArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let asked = PlanRemoval {
        repository: args.of.repository.clone(),
        backup_ids: args.ids.iter().copied().collect(),
        expired: args.expired,
        ..PlanRemoval::default()
    };
    let plans = client.plan_removal(&args.of.cluster, &asked).await?;
    if args.dry_run {
        return screen.show(&plans, |all, width| render::removals(all, "would delete", width));
    }
    if !args.including_last && plans.iter().any(|plan| plan.takes_last) {
        return Err(Failure::new(
            Exit::Refused,
            "no other backup is certain to restore the newest state; take a new backup first, or give --including-last",
        ));
    }
    if !args.yes {
        let text = format!("{}\nThis cannot be undone.", render::removals(&plans, "deletes", screen.width));
        type_the_name(&args.of.cluster, &text, "removing backups of", screen)?;
    }
    for plan in &plans {
        let body = RemoveBackups {
            id: None,
            repository: Some(plan.repository.clone()),
            backup_ids: asked.backup_ids.clone(),
            expired: args.expired,
            including_last: args.including_last,
        };
        // Use the id, in case another cluster has taken the name meanwhile.
        let cluster = plan.cluster.to_string();
        let ask = async |id| client.remove_backups(&cluster, &RemoveBackups { id, ..body.clone() }).await;
        wait::for_job(ask, screen).await?;
    }
    screen.show(&plans, |all, width| render::removals(all, "deleted", width))
}

/// Says which backups and times the wanted policy gives up, while there are still 24 hours to correct it.
pub(super) async fn warn_of_expiry(
    cluster: &ClusterView,
    wanted: &ClusterSpec,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let held = &cluster.spec;
    let is_shorter = wanted.recovery_window.0 < held.recovery_window.0;
    if held.repositories.is_disjoint(&wanted.repositories) || (wanted.backups == held.backups && !is_shorter) {
        return Ok(());
    }
    let asked = PlanRemoval {
        expired: true,
        backups: Some(wanted.backups.clone()),
        recovery_window: Some(wanted.recovery_window),
        ..PlanRemoval::default()
    };
    let id = cluster.id.to_string();
    let Ok(Ok(mut plans)) = tokio::time::timeout(WARNING_TIME_MAX, client.plan_removal(&id, &asked)).await else {
        return screen.note(&format!(
            "The backups that this policy deletes cannot be listed now; `pgstead backup remove {} --expired --dry-run` lists them later.",
            cluster.name
        ));
    };
    plans.retain(|plan| !plan.backups.is_empty() && wanted.repositories.contains(&plan.repository));
    if plans.is_empty() {
        return Ok(());
    }
    let listed = render::removals(&plans, "deletes", screen.width);
    screen.note(&format!("With this policy, retention deletes backups after 24 hours:\n{listed}"))
}

/// Other answers show the spec's own spelling, in which people take `m` for months.
pub(super) fn note_policy(spec: &ClusterSpec, screen: &mut Screen<'_>) -> Result<(), Failure> {
    screen.note(&format!(
        "Retention: {}; recovery window {}.",
        spec.backups.in_words(),
        spec.recovery_window.in_words()
    ))?;
    match spec.recovery_window.0 < std::time::Duration::from_secs(3600) {
        true => screen.warn("the recovery window is shorter than an hour; `m` means minutes, and `mo` means months"),
        false => Ok(()),
    }
}
