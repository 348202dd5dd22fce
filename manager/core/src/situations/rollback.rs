//! Replaces a cluster by another one in a rollback. First the new cluster must match its spec. Then the old one must report that it
//! accepts no clients. Only then do the two exchange their identities, so both never accept clients under one name.

use crate::assessments::lease;
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{Aside, ClusterChange, ClusterRecord, Leadership, Record};
use pgstead_types::report::{ClientAccess, PostgresSeen, PrimarySeen, SetBy};
use pgstead_types::sleep::SleepStep;
use pgstead_types::text::counted;
use pgstead_types::{ClusterId, Finding, FindingCode};
use std::time::Duration;

/// The longest time for which the old cluster holds its clients during a rollback. After that, the rollback is abandoned.
pub const CLIENT_HOLD_MAX: Duration = Duration::from_secs(10);

/// The next step for a cluster that is to replace another one in a rollback.
#[derive(Clone, PartialEq, Debug)]
pub enum RollbackStep {
    /// Apply `change` to `cluster`, if it is still at `revision`.
    Change { cluster: ClusterId, revision: u64, change: ClusterChange },
    /// Make the replacement cluster and the old one exchange identities, if their records are still at `revision` and `of_revision`.
    Take { cluster: ClusterId, revision: u64, of_revision: u64 },
    /// The rollback cannot proceed yet. The finding gives the reason.
    Wait(Finding),
}

/// Returns the next step of a rollback. `None` if `cluster` is not meant to replace another cluster.
pub fn decide_rollback(
    record: &Record,
    cluster: ClusterId,
    observed: &Observed,
    policy: &Policy,
) -> Option<RollbackStep> {
    let replacement = record.clusters.get(&cluster)?;
    let replaces = replacement.takes_place.as_ref().filter(|_| record.check_not_upgrading(cluster).is_ok())?;
    let Some(of) = record.clusters.get(&replaces.of) else {
        let (operation, why) =
            (replaces.operation, "the cluster that it was meant to replace no longer exists".to_string());
        return Some(change(replacement, ClusterChange::CancelPlace { operation, why }));
    };
    let wait = |on: &ClusterRecord, why: String| {
        let (name, taken) = (&replacement.spec.name, &of.spec.name);
        let text = format!("{name} is waiting to replace {taken}: {why}");
        Some(RollbackStep::Wait(Finding::info(FindingCode::PlaceNotTakenYet, text).on_cluster(on.id)))
    };
    if let Err(why) = is_complete(replacement, observed, policy) {
        return wait(replacement, why);
    }
    let Some(aside) = of.aside.filter(|aside| aside.to == replacement.id) else {
        // A worker may not know of the replacement, and then lets the old cluster fall asleep.
        if of.sleeps() {
            let step = SleepStep::Wake { at: observed.wall, why: "a rollback replaces it".into() };
            return Some(change(of, ClusterChange::Sleep { step }));
        }
        // The old cluster is set aside only if its leader can report that it holds clients. Otherwise it keeps serving them.
        if primary(of, observed, policy).is_none() {
            return wait(
                replacement,
                format!(
                    "{} has no leader that is seen running and could confirm that it accepts no clients",
                    of.spec.name
                ),
            );
        }
        return Some(change(of, ClusterChange::SetAside { to: replacement.id }));
    };
    if let Err(why) = check_accepts_no_clients(of, aside, observed, policy) {
        return wait(of, why);
    }
    Some(RollbackStep::Take { cluster: replacement.id, revision: replacement.revision, of_revision: of.revision })
}

fn change(of: &ClusterRecord, change: ClusterChange) -> RollbackStep {
    RollbackStep::Change { cluster: of.id, revision: of.revision, change }
}

fn primary<'a>(cluster: &'a ClusterRecord, observed: &'a Observed, policy: &Policy) -> Option<&'a PrimarySeen> {
    let Leadership::Confirmed { leader } = cluster.leadership else { return None };
    let primary = observed.fresh(cluster, leader, policy)?.as_primary()?;
    (primary.epoch == Some(cluster.epoch)).then_some(primary)
}

/// Checks that the new cluster matches its spec, so that commits are as safe in it as in the cluster that it replaces.
pub(super) fn is_complete(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Result<(), String> {
    if cluster.creating.is_some() {
        return Err("not all of its members have been created yet".into());
    }
    let Some(primary) = primary(cluster, observed, policy) else {
        return Err("it has no leader that is seen running".into());
    };
    let Some(config) = cluster.config() else { return Err("it has no leader".into()) };
    let needed = cluster.spec.needed();
    if config.target.is_some() || config.sync_set.needed < needed {
        return Err(format!(
            "its commits need {} now, and {needed} by the spec",
            counted(config.sync_set.needed, "standby", "standbys")
        ));
    }
    let streaming = crate::assessments::streaming::acknowledging(primary, config);
    if !lease::is_asynchronous(cluster) && streaming < usize::from(needed) {
        return Err(format!("only {streaming} of the {needed} standbys that its commits need are streaming"));
    }
    // A replacement cluster must admit clients before a rollback uses it, unless an earlier rollback kept it aside. Such a cluster holds
    // its clients until it has its name back.
    if primary.access != ClientAccess::Open && cluster.aside.is_none() {
        return Err("it does not let clients in yet".into());
    }
    Ok(())
}

/// Checks that the leader has reported holding its clients under a revision that sets the cluster aside, so no older record can admit them.
/// The leader of a later epoch starts from such a revision. Until one is confirmed, an unreachable old leader may still accept clients.
pub fn check_accepts_no_clients(
    cluster: &ClusterRecord,
    aside: Aside,
    observed: &Observed,
    policy: &Policy,
) -> Result<(), String> {
    let name = &cluster.spec.name;
    let Leadership::Confirmed { leader } = cluster.leadership else {
        return Err(format!("{name} has no confirmed leader, so an earlier leader may still accept clients"));
    };
    let unreported = || {
        let leader = cluster.members.get(&leader).map_or("its leader", |member| member.name.as_str());
        format!("{leader} has not said yet that it accepts no clients")
    };
    let report = observed.fresh(cluster, leader, policy).ok_or_else(unreported)?;
    let primary = report.as_primary().filter(|primary| primary.epoch == Some(cluster.epoch)).ok_or_else(unreported)?;
    let by = SetBy { epoch: cluster.epoch, revision: aside.revision };
    let holds =
        primary.access == ClientAccess::Holding && report.revision >= aside.revision && report.set_by >= Some(by);
    if !holds {
        return Err(unreported());
    }
    // A rollback waits for the old cluster's reachable standbys to hold their clients. It does not wait for unreachable ones, although some
    // clients may still read from them.
    for member in cluster.members.values().filter(|member| member.id != leader) {
        let Some(report) = observed.fresh(cluster, member.id, policy) else { continue };
        let open = matches!(&report.postgres, PostgresSeen::Standby(standby) if standby.access == ClientAccess::Open);
        if open || report.revision < aside.revision {
            return Err(format!("{} has not said yet that it accepts no clients", member.name));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
