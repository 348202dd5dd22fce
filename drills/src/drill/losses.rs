//! What a change of leader takes from a real cluster for good, although no acknowledged commit is lost. Pure.

use super::aim::Hit;
use super::parts::Action;
use clap::ValueEnum;
use pgstead_api::view::{ClusterView, FindingView};
use pgstead_types::FindingCode;
use pgstead_types::slots::SlotKind;
use pgstead_types::survival::{Part, Spread};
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

impl Change {
    /// What the fault may lead to. A leader is also replaced when too few of its sync set hear it.
    pub fn by(action: Action, spread: &Spread, hit: &Hit) -> Option<Self> {
        let spared = |part| spread.hosts.iter().filter(|host| host.part == part && !hit.contains(&host.name)).count();
        if action.is_planned() {
            return Some(Self::Planned);
        }
        (spared(Part::Leader) == 0 || spared(Part::Counts) < spread.needed).then_some(Self::Failover)
    }
}

/// Why the leader must not change.
#[derive(PartialEq, Eq, Debug)]
pub struct Refusal {
    pub why: String,
    /// Another look in a few seconds may find nothing.
    pub may_pass: bool,
}

/// `check` has the findings of the cluster's switchover check.
pub fn refusal(
    cluster: &ClusterView,
    check: &[FindingView],
    change: Change,
    accepted: &BTreeSet<Loss>,
) -> Option<Refusal> {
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
) -> Option<Refusal> {
    let mut found = Vec::new();
    for FindingView { code, message, .. } in findings {
        let (loss, may_pass) = match code {
            FindingCode::SessionsUnknown => return Some(Refusal { why: message.clone(), may_pass: true }),
            FindingCode::UnloggedTables => (Loss::UnloggedTables, false),
            FindingCode::UnloggedUnknown => (Loss::UnloggedTables, true),
            FindingCode::SlotNotKept => (Loss::Slots, false),
            FindingCode::SlotNotCopied | FindingCode::SlotsJustMade => (Loss::Slots, true),
            FindingCode::AsyncCommits if change == Change::Failover => (Loss::AsyncCommits, false),
            _ => continue,
        };
        found.push((loss, may_pass, message.clone()));
    }
    found.extend(ahead.filter(|_| change == Change::Failover).map(|slot| {
        let why = format!(
            "before Postgres {CONSUMERS_WAIT_FROM}, the consumer of slot {slot} can read changes that a failover loses"
        );
        (Loss::Slots, false, why)
    }));
    // One reason of each kind is enough: a lasting one, if there is any.
    found.retain(|(loss, ..)| !accepted.contains(loss));
    found.sort();
    found.dedup_by_key(|(loss, ..)| *loss);
    let names: Vec<_> =
        found.iter().filter_map(|(loss, ..)| Some(loss.to_possible_value()?.get_name().to_string())).collect();
    let reasons: Vec<&str> = found.iter().map(|(.., why)| why.as_str()).collect();
    (!found.is_empty()).then(|| Refusal {
        why: format!("{}. To drill anyway, add --accept-loss {}", reasons.join(". "), names.join(",")),
        may_pass: found.iter().all(|(_, may_pass, _)| *may_pass),
    })
}

#[cfg(test)]
mod tests {
    use super::Change::{Failover, Planned};
    use super::*;
    use crate::drill::check::healthy_spread;
    use pgstead_types::Severity;
    use pgstead_types::spec::ClusterSpec;
    use pgstead_types::survival::{Host, Place};

    fn refused(codes: &[&str], ahead: Option<&str>, change: Change, accepted: &[Loss]) -> Option<Refusal> {
        let finding = |code: &&str| FindingView {
            severity: Severity::Info,
            code: (*code).into(),
            message: code.to_string(),
            cluster: None,
            member: None,
            node: None,
            title: String::new(),
            remedy: None,
            since: None,
        };
        let findings: Vec<FindingView> = codes.iter().map(finding).collect();
        judge(findings.iter(), ahead, change, &accepted.iter().copied().collect())
    }

    #[test]
    fn each_kind_of_loss_is_accepted_by_its_own_name() {
        let codes = ["async_commits", "slot_not_copied", "no_spare", "unlogged_tables", "slot_not_kept"];
        assert_eq!(
            refused(&codes, None, Failover, &[]).unwrap().why,
            "unlogged_tables. slot_not_kept. async_commits. To drill anyway, add --accept-loss unlogged-tables,slots,async-commits"
        );
        assert_eq!(
            refused(&codes, None, Failover, &[Loss::UnloggedTables, Loss::AsyncCommits]),
            Some(Refusal { why: "slot_not_kept. To drill anyway, add --accept-loss slots".into(), may_pass: false })
        );
        assert_eq!(refused(&codes, Some("warehouse"), Failover, Loss::value_variants()), None);
    }

    #[test]
    fn a_clean_stop_keeps_all_wal() {
        assert_eq!(refused(&["async_commits"], Some("warehouse"), Planned, &[]), None);
        assert!(refused(&[], Some("warehouse"), Failover, &[]).unwrap().why.contains("slot warehouse"));
    }

    #[test]
    fn what_is_not_known_yet_refuses_until_the_next_look() {
        for code in ["sessions_unknown", "unlogged_unknown", "slot_not_copied", "slots_just_made"] {
            assert!(refused(&[code], None, Planned, &[]).unwrap().may_pass, "{code}");
        }
    }

    #[test]
    fn a_fault_on_the_whole_sync_set_may_change_the_leader_too() {
        let host = |(name, part): (&str, Part)| {
            let place = Place { region: "r".into(), zone: name.into() };
            Host { name: name.into(), place, votes: true, part, reachable: true, serves: true }
        };
        let hosts = [("a", Part::Leader), ("b", Part::Counts), ("c", Part::Counts)].map(host);
        let spread = healthy_spread(&ClusterSpec::named("app"), hosts.into());
        let by = |action, hit: &str| Change::by(action, &spread, &hit.chars().map(String::from).collect());
        assert_eq!(["a", "b", "bc"].map(|hit| by(Action::SlowDisk, hit)), [Some(Failover), None, Some(Failover)]);
        assert_eq!(by(Action::Restart, ""), Some(Planned));
    }
}
