//! What a change of leader takes from a real cluster for good, although no acknowledged commit is lost. Pure.

use clap::ValueEnum;
use pgstead_api::view::{ClusterView, FindingView};
use pgstead_types::slots::SlotKind;
use std::collections::BTreeSet;

/// From this version on, a consumer gets no change before the sync set has it.
const CONSUMERS_WAIT_FROM: u16 = 17;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
pub enum Loss {
    /// Unlogged tables are emptied
    UnloggedTables,
    /// Consumers of logical slots may have to start over
    Slots,
    /// The last commits of roles, databases and subscriptions with a weaker synchronous_commit may be lost
    AsyncCommits,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// The old leader stops cleanly, and sends all its WAL.
    Planned,
    Failover,
}

/// Why the leader must not change. `check` has the findings of the cluster's switchover check.
pub fn refusal(
    cluster: &ClusterView,
    check: &[FindingView],
    change: Change,
    accepted: &BTreeSet<Loss>,
) -> Option<String> {
    let mut slots = cluster.slots.iter().flat_map(|all| &all.slots);
    let may_run_ahead = cluster.postgres_major < CONSUMERS_WAIT_FROM && cluster.members.len() > 1;
    let ahead = slots.find(|slot| may_run_ahead && slot.kind == SlotKind::Logical && !slot.lost);
    judge(cluster.findings.iter().chain(check), ahead.map(|slot| slot.name.as_str()), change, accepted)
}

/// `ahead` is a slot whose consumer may have read WAL that no standby has.
fn judge<'a>(
    findings: impl Iterator<Item = &'a FindingView>,
    ahead: Option<&str>,
    change: Change,
    accepted: &BTreeSet<Loss>,
) -> Option<String> {
    let mut found = Vec::new();
    for FindingView { code, message, .. } in findings {
        let loss = match code.as_str() {
            "sessions_unknown" => return Some(message.clone()),
            "unlogged_tables" => Loss::UnloggedTables,
            "slot_not_kept" | "slot_not_copied" | "slots_just_made" => Loss::Slots,
            "async_commits" if change == Change::Failover => Loss::AsyncCommits,
            _ => continue,
        };
        found.push((loss, message.clone()));
    }
    found.extend(ahead.filter(|_| change == Change::Failover).map(|slot| {
        let why = format!(
            "before Postgres {CONSUMERS_WAIT_FROM}, the consumer of slot {slot} can read changes that a failover loses"
        );
        (Loss::Slots, why)
    }));
    // One reason of each kind is enough.
    found.retain(|(loss, _)| !accepted.contains(loss));
    found.sort_by_key(|(loss, _)| *loss);
    found.dedup_by_key(|(loss, _)| *loss);
    let (kinds, reasons): (Vec<Loss>, Vec<String>) = found.into_iter().unzip();
    let names = kinds.iter().filter_map(Loss::to_possible_value).map(|value| value.get_name().to_string());
    let names = names.collect::<Vec<_>>().join(",");
    (!kinds.is_empty()).then(|| format!("{}. To drill anyway, add --accept-loss {names}", reasons.join(". ")))
}

#[cfg(test)]
mod tests {
    use super::Change::{Failover, Planned};
    use super::*;
    use pgstead_types::Severity;

    fn refused(codes: &[&str], ahead: Option<&str>, change: Change, accepted: &[Loss]) -> Option<String> {
        let finding = |code: &&str| FindingView {
            severity: Severity::Info,
            code: code.to_string(),
            message: code.to_string(),
            cluster: None,
            member: None,
            node: None,
        };
        let findings: Vec<FindingView> = codes.iter().map(finding).collect();
        judge(findings.iter(), ahead, change, &accepted.iter().copied().collect())
    }

    #[test]
    fn each_kind_of_loss_is_accepted_by_its_own_name() {
        let codes = ["async_commits", "slot_not_kept", "no_spare", "unlogged_tables", "slot_not_copied"];
        assert_eq!(
            refused(&codes, None, Failover, &[]).as_deref(),
            Some(
                "unlogged_tables. slot_not_kept. async_commits. To drill anyway, add --accept-loss unlogged-tables,slots,async-commits"
            )
        );
        assert_eq!(
            refused(&codes, None, Failover, &[Loss::UnloggedTables, Loss::AsyncCommits]).as_deref(),
            Some("slot_not_kept. To drill anyway, add --accept-loss slots")
        );
        assert_eq!(refused(&codes, Some("warehouse"), Failover, Loss::value_variants()), None);
    }

    #[test]
    fn a_clean_stop_keeps_all_wal() {
        assert_eq!(refused(&["async_commits"], Some("warehouse"), Planned, &[]), None);
        assert!(refused(&[], Some("warehouse"), Failover, &[]).is_some_and(|why| why.contains("slot warehouse")));
    }

    #[test]
    fn a_leader_that_cannot_be_asked_is_not_hit() {
        assert!(refused(&["sessions_unknown"], None, Planned, Loss::value_variants()).is_some());
    }
}
