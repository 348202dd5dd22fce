//! Reports that commits hang because too few standbys flush the leader's WAL.
//! The finding affects the cluster's health, but causes no change of the record.

use crate::memory::WaitingCommits;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, SyncSet};
use pgstead_types::report::PrimarySeen;
use pgstead_types::{Finding, FindingCode, Incarnation, Lsn, MemberId};

/// Reports `commits_wait` once commits have hung for `commits_patience`. A standby's restart or a slow disk may delay them briefly.
pub(crate) fn plan(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    held: &mut Option<WaitingCommits>,
    primary: &PrimarySeen,
    leader: MemberId,
) -> Plan {
    let Some(set) = primary.sync_set.as_ref().or_else(|| Some(cluster.config()?.loaded())) else {
        return Plan::default();
    };
    let reached = reached(set, primary);
    if set.needed == 0 || reached.is_some_and(|reached| reached >= primary.flushed) {
        *held = None;
        return Plan::default();
    }
    let before = held.filter(|before| (before.epoch, before.reached) == (cluster.epoch, reached));
    let since = before.map_or(observed.now, |before| before.since).max(observed.since);
    *held = Some(WaitingCommits { epoch: cluster.epoch, reached, since });
    let until = since + policy.commits_patience;
    if observed.now < until {
        return Plan::default().until(until);
    }
    Plan::wait(
        Finding::error(FindingCode::CommitsWait, describe(cluster, set, primary))
            .on_cluster(cluster.id)
            .on_member(leader),
    )
}

/// The highest LSN that `k` standbys of the sync set have flushed.
fn reached(set: &SyncSet, primary: &PrimarySeen) -> Option<Lsn> {
    let mut flushed: Vec<Lsn> =
        set.members.iter().filter_map(|incarnation| flushed_by(*incarnation, primary)).collect();
    flushed.sort_unstable_by(|a, b| b.cmp(a));
    flushed.get(usize::from(set.needed).checked_sub(1)?).copied()
}

fn flushed_by(incarnation: Incarnation, primary: &PrimarySeen) -> Option<Lsn> {
    primary.senders.iter().find(|sender| sender.incarnation == Some(incarnation) && sender.streaming)?.flushed
}

fn describe(cluster: &ClusterRecord, set: &SyncSet, primary: &PrimarySeen) -> String {
    let name = |incarnation: &Incarnation| {
        let member = cluster.members.get(&incarnation.member);
        member.map_or_else(|| incarnation.to_string(), |member| member.name.clone())
    };
    let names = |missing: &dyn Fn(Option<Lsn>) -> bool| {
        let those = set.members.iter().filter(|incarnation| missing(flushed_by(**incarnation, primary)));
        those.map(name).collect::<Vec<_>>().join(", ")
    };
    let (away, stuck) = (
        names(&|flushed| flushed.is_none()),
        names(&|flushed| flushed.is_some_and(|flushed| flushed < primary.flushed)),
    );
    let (needed, app) = (set.needed, &cluster.spec.name);
    let why = match (away.as_str(), stuck.as_str()) {
        ("", stuck) => format!("{stuck} receives WAL but writes none of it to disk; check its disk"),
        (away, _) => {
            let replaced = match cluster.replace_after() {
                Some(_) => format!(
                    ", or wait: members of a lost host are replaced on another one after {}",
                    cluster.spec.replace_after
                ),
                None => ", or drain a lost host (`pgstead node drain`) to replace its members on other hosts".into(),
            };
            format!("Not streaming: {away}. Bring these back{replaced}")
        }
    };
    format!(
        "no commit is acknowledged: {needed} of the standbys must have it on disk, and fewer do. {why}. To go on with fewer copies: \
         `pgstead cluster update {app} --durability available`"
    )
}

#[cfg(test)]
mod tests {
    use crate::observed::testing::{END, World, lag, world};
    use pgstead_types::Lsn;
    use std::time::Duration;

    fn said(world: &mut World) -> Option<String> {
        let findings = world.decide().findings;
        findings.into_iter().find(|finding| finding.code == "commits_wait").map(|finding| finding.message)
    }

    #[test]
    fn commits_that_wait_for_standbys_are_an_error_after_a_while() {
        let three = || world().leader("a").standby("b", lag(0)).standby("c", lag(0));
        assert_eq!(said(&mut three()), None);
        let mut away = three().gone("b").gone("c").with_primary(|primary| primary.senders.clear());
        assert_eq!(said(&mut away), None, "it may be a restart");
        let patience = away.policy.commits_patience;
        let mut away = away.later(patience);
        let text = said(&mut away).expect("writes stand still");
        assert!(text.contains("Not streaming: b, c.") && text.contains("10m"), "{text}");
        // With `k` = 1, one streaming standby out of two is enough.
        let mut one = three().gone("c").with_primary(|primary| primary.senders.truncate(1));
        one.decide();
        assert_eq!(said(&mut one.later(patience)), None);
    }

    #[test]
    fn a_standby_that_writes_nothing_to_disk_acknowledges_nothing() {
        let behind = || world().leader("a").standby("b", lag(100));
        let mut stuck = behind();
        assert_eq!(said(&mut stuck), None);
        let patience = stuck.policy.commits_patience;
        let mut stuck = stuck.later(patience);
        assert!(said(&mut stuck).is_some_and(|text| text.contains("b receives WAL")));
        // A slow standby that still makes progress causes no finding.
        let mut slow = behind();
        slow.decide();
        let mut slow = slow.later(patience / 2).with_primary(|primary| {
            primary.flushed = Lsn(END + 500);
            primary.senders[0].flushed = Some(Lsn(END - 50));
        });
        slow.decide();
        assert_eq!(said(&mut slow.later(patience / 2 + Duration::from_millis(1))), None);
    }
}
