//! Finds members whose host lacks an extension, library or locale that the cluster uses. Such a member streams normally, but queries
//! or logins fail once it leads. Elections therefore prefer another member, and a finding says what to install.

use super::{health, lease};
use crate::observed::{Observed, Presence};
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, NodeRecord, Record};
use pgstead_types::software::{self, Lacking, SoftwareSeen, SoftwareUsed};
use pgstead_types::{ClusterId, Finding, FindingCode, MemberId, NodeId};
use std::collections::BTreeSet;

fn of_node(observed: &Observed, node: NodeId) -> Option<&SoftwareSeen> {
    observed.nodes.get(&node)?.report.software.as_deref()
}

/// The software that the cluster uses, from the report with the newest epoch. That is the previous leader's until the new one has checked.
pub(crate) fn used<'a>(
    reports: impl Iterator<Item = &'a SoftwareSeen>,
    cluster: ClusterId,
) -> Option<&'a SoftwareUsed> {
    reports.filter_map(|seen| seen.used.get(&cluster)).max_by_key(|used| used.epoch)
}

fn lacks(cluster: &ClusterRecord, observed: &Observed, member: MemberId) -> Vec<Lacking> {
    // All members of a cluster with an image have the same software.
    if cluster.spec.image.is_some() {
        return Vec::new();
    }
    let held = cluster.members.values().chain(cluster.departed.values().map(|departed| &departed.member));
    let used = used(held.filter_map(|member| of_node(observed, member.node)), cluster.id);
    let has = cluster.members.get(&member).and_then(|member| of_node(observed, member.node));
    used.zip(has).map_or_else(Vec::new, |(used, has)| has.lacks(cluster.postgres_major, used))
}

/// The members whose hosts lack software that the cluster uses.
pub(crate) fn lacking(cluster: &ClusterRecord, observed: &Observed) -> BTreeSet<MemberId> {
    cluster.members.keys().copied().filter(|member| !lacks(cluster, observed, *member).is_empty()).collect()
}

/// The members that should not lead, because they are unhealthy or their hosts lack software.
pub(crate) fn passed_over(cluster: &ClusterRecord, observed: &Observed) -> BTreeSet<MemberId> {
    let mut all = health::unfit(cluster, observed);
    all.extend(lacking(cluster, observed));
    all
}

/// The members that an election passes over if the other promises are enough. After an asynchronous leader, missing software is
/// ignored: the member may have the only copy of acknowledged commits, which matters more than an extension.
pub(crate) fn not_elected(cluster: &ClusterRecord, observed: &Observed) -> BTreeSet<MemberId> {
    match lease::asynchronous_config(cluster) {
        Some(_) => health::unfit(cluster, observed),
        None => passed_over(cluster, observed),
    }
}

/// Describes the software that the host of `member` lacks. `None` if nothing is missing.
pub(crate) fn named(cluster: &ClusterRecord, observed: &Observed, member: MemberId) -> Option<String> {
    software::named(&lacks(cluster, observed, member))
}

/// Names the Postgres installations that new clusters do not get. The finding tells the operator why an older version is the default.
pub fn installations_passed_over(record: &Record, observed: &Observed) -> Vec<Finding> {
    let finding = |node: &NodeRecord| {
        let reasons = &of_node(observed, node.id).filter(|seen| !seen.passed_over.is_empty())?.passed_over;
        let text = format!("new clusters do not get every Postgres of {}: {}", node.name, reasons.join(". "));
        Some(Finding::info(FindingCode::PostgresPassedOver, text).on_node(node.id))
    };
    record.nodes.values().filter_map(finding).collect()
}

pub(crate) fn findings(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Vec<Finding> {
    let reachable = |node| observed.presence(node, policy) == Presence::Fresh;
    let members = cluster.members.values().filter(|member| reachable(member.node));
    let about = members.filter_map(|member| {
        let text = format!(
            "the host of {} lacks software that the cluster uses: {}. Queries or logins that need it fail there, \
             and elections prefer another member; install the packages that the leader's host has",
            member.name,
            named(cluster, observed, member.id)?
        );
        Some(
            Finding::error(FindingCode::SoftwareMissing, text)
                .on_cluster(cluster.id)
                .on_member(member.id)
                .on_node(member.node),
        )
    });
    about.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{END, World, at, lag, member, node, world};
    use crate::situations::switchover_check::{Overrule, check_switchover, closest_standby};
    use pgstead_types::record::{ClusterChange, EpochReason};
    use pgstead_types::software::Installation;
    use std::sync::Arc;

    fn host(extensions: &[&str]) -> SoftwareSeen {
        let extensions = extensions.iter().map(|name| (name.to_string(), "1.0".to_string())).collect();
        let installation = Installation { extensions, ..Installation::default() };
        SoftwareSeen { postgres: [(15, installation)].into(), ..SoftwareSeen::default() }
    }

    /// `a` leads and uses `vector`, which the host of `b` lacks.
    fn lacking_on_b() -> World {
        let mut world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
        let cluster = world.record.id;
        let mut tell = |name: &str, seen: SoftwareSeen| {
            world.observed.nodes.get_mut(&node(name)).unwrap().report.software = Some(Arc::new(seen));
        };
        let extensions = [("vector".to_string(), "1.0".to_string())].into();
        let used = [(cluster, SoftwareUsed { extensions, ..SoftwareUsed::default() })].into();
        tell("a", SoftwareSeen { used, ..host(&["vector", "hstore"]) });
        tell("b", host(&["hstore"]));
        tell("c", host(&["vector"]));
        world
    }

    #[test]
    fn a_host_that_lacks_an_extension_is_named_with_it() {
        let found = lacking_on_b().decide().findings;
        let [finding] = &found[..] else { panic!("{found:?}") };
        assert_eq!((finding.code.as_str(), finding.member), ("software_missing", Some(member("b"))));
        assert!(finding.message.contains("extension vector 1.0"), "{finding}");
    }

    #[test]
    fn a_member_that_lacks_software_is_elected_only_if_no_other_can_be() {
        let electing = || lacking_on_b().electing(EpochReason::PostgresEnded, None).gone("a");
        let chosen = |mut world: World| {
            let patience = world.policy.promise_patience;
            world.decide();
            match world.later(patience).decide().change {
                Some(ClusterChange::Choose { leader, .. }) => Some(leader.member),
                _ => None,
            }
        };
        // Both standbys have the same WAL, so the missing extension decides.
        let both = || electing().promised("b", 2, at(2, END)).promised("c", 2, at(2, END));
        assert_eq!(chosen(both()), Some(member("c")));
        assert_eq!(chosen(electing().promised("b", 2, at(2, END + 8)).promised("c", 2, at(2, END))), Some(member("b")));
    }

    #[test]
    fn a_switchover_prefers_another_target_or_names_the_missing_software() {
        let world = lacking_on_b();
        assert_eq!(closest_standby(&world.record, &world.observed, &world.policy), Some(member("c")));
        let check = check_switchover(&world.record, &world.observed, &world.policy, Some(member("b")));
        let [finding] = &check.findings[..] else { panic!("{:?}", check.findings) };
        assert!(finding.code == "target_lacks_software" && finding.message.contains("vector"), "{finding}");
        assert!(!check.is_clear(Overrule::Nothing) && check.is_clear(Overrule::Warnings));
    }
}
