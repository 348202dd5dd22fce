//! Says beforehand what the lock-out of a node would do, and when it is refused. Pure.

use pgstead_api::view::{LockOutCheckView, NodeRef, OutlookView};
use pgstead_consensus::Membership;
use pgstead_core::{Observed, Outlook, Policy, forecast_lock_out};
use pgstead_types::NodeId;
use pgstead_types::record::{ClusterRecord, Lifecycle, Record};
use pgstead_types::trust::cluster::TrustStage;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A warning names at most this many clusters or nodes.
const NAMES_MAX: usize = 10;

pub(super) struct Preflight<'a> {
    pub record: &'a Record,
    pub node: NodeId,
    pub membership: &'a Membership,
    /// The other nodes that answer now.
    pub answering: &'a BTreeSet<NodeId>,
    /// Empty unless this node is the controller.
    pub observed: &'a Observed,
    pub policy: &'a Policy,
    pub denied: &'a BTreeSet<IpAddr>,
}

/// The addresses of the compromised host that no other node has. `of_others` has the addresses of each other node.
pub(super) fn addresses_to_deny(own: &[IpAddr], of_others: &[Vec<IpAddr>]) -> BTreeSet<IpAddr> {
    // A name that does not resolve now may lead to the same address.
    if of_others.iter().any(Vec::is_empty) {
        return BTreeSet::new();
    }
    // Every host reaches itself from these addresses.
    let everywhere = [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
    let shared: BTreeSet<IpAddr> = of_others.iter().flatten().map(IpAddr::to_canonical).chain(everywhere).collect();
    own.iter().map(IpAddr::to_canonical).filter(|address| !shared.contains(address)).collect()
}

fn listed<'a>(names: impl Iterator<Item = &'a String>) -> Option<String> {
    let names: Vec<&str> = names.map(String::as_str).collect();
    match names.len() {
        0 => None,
        1..=NAMES_MAX => Some(names.join(", ")),
        all => Some(format!("{} and {} more", names[..NAMES_MAX].join(", "), all - NAMES_MAX)),
    }
}

impl Preflight<'_> {
    pub fn view(&self) -> LockOutCheckView {
        let name = self.record.name_of_node(self.node).unwrap_or_else(|| self.node.to_string());
        let mut view = LockOutCheckView {
            node: NodeRef { id: self.node, name: name.clone() },
            host: self.record.nodes.get(&self.node).map(|node| node.host.clone()),
            locked_out: self.record.is_locked_out(self.node),
            refused: Vec::new(),
            clusters: Vec::new(),
            denied: Vec::new(),
            warnings: Vec::new(),
        };
        if !view.locked_out {
            view.refused = self.refusals(&name);
            view.clusters = self.affected().filter_map(|cluster| self.outlook(cluster, &name)).collect();
            view.clusters.sort_by_key(|outlook| !outlook.stops);
            view.denied = self.denied.iter().map(ToString::to_string).collect();
            view.warnings = self.warnings(&name);
        }
        view
    }

    fn affected(&self) -> impl Iterator<Item = &ClusterRecord> {
        self.record.clusters_on(self.node).map(|(cluster, _)| cluster).filter(|held| !held.lifecycle.is_deleting())
    }

    fn refusals(&self, name: &str) -> Vec<String> {
        let mut refused = Vec::new();
        if !self.record.trust.keys_enforced {
            refused.push(format!(
                "the nodes still accept each other by the deployment's CA, whose key {name} has, so it could return \
                 under another id. Cut its host off the network, upgrade pgstead on the other hosts, drain and remove \
                 {name} in the ordinary way, and then repeat this command"
            ));
        }
        let silent: BTreeSet<NodeId> = self.membership.voters.difference(self.answering).copied().collect();
        if !self.membership.has_quorum_without(&silent) {
            let others =
                silent.iter().filter(|node| **node != self.node).filter_map(|node| self.record.nodes.get(node));
            let start = listed(others.map(|node| &node.name)).map(|names| format!("start the daemons of {names}, or "));
            refused.push(format!(
                "without {name}, the reachable voters are no majority, so the lock-out cannot be recorded; {}run \
                 `pgstead node recover-quorum` with {name} as lost, and then repeat this command",
                start.unwrap_or_default()
            ));
        }
        refused
    }

    fn outlook(&self, cluster: &ClusterRecord, node: &str) -> Option<OutlookView> {
        let name = &cluster.spec.name;
        let outlook = forecast_lock_out(cluster, self.observed, self.policy, self.node, self.answering)?;
        let (stops, message) = match outlook {
            Outlook::OnlyMember => (
                true,
                format!("its only member is on {node}, so its data is lost to pgstead; restore it from a backup"),
            ),
            _ if cluster.lifecycle != Lifecycle::Active => {
                (false, format!("it is deleted, and keeps {node} in the list of nodes until it is gone"))
            }
            Outlook::Continues => (false, "it loses a standby, and commits continue".to_string()),
            Outlook::FailsOver => (false, "another member is elected as its leader".to_string()),
            Outlook::Degrades => (false, "commits pause, and then continue with fewer standbys".to_string()),
            Outlook::WaitsForStandby => {
                (true, "commits wait until a new standby is built, which needs a free node".to_string())
            }
            Outlook::Stops { force } => {
                let to = force.and_then(|member| cluster.members.get(&member));
                let message = format!(
                    "the other reachable members cannot elect and confirm a leader. Bring its missing members back, or \
                     force a failover, which may lose commits: `pgstead cluster failover {name} --to {} --accept-loss`",
                    to.map_or("MEMBER", |member| member.name.as_str())
                );
                (true, message)
            }
        };
        Some(OutlookView { cluster: name.clone(), stops, message })
    }

    fn warnings(&self, name: &str) -> Vec<String> {
        let active = |is_so: &dyn Fn(&ClusterRecord) -> bool| {
            let those = self.affected().filter(|cluster| cluster.lifecycle == Lifecycle::Active && is_so(cluster));
            listed(those.map(|cluster| &cluster.spec.name))
        };
        let commits_alone_there = |cluster: &ClusterRecord| {
            let leader = cluster.member_on(self.node).map(|member| member.id);
            let mut led = cluster.configs.iter().filter(|config| Some(config.leader.member) == leader);
            cluster.members.len() > 1 && led.any(|config| config.commits_without_standby())
        };
        let has_no_spare = |cluster: &ClusterRecord| {
            let mut free = self.record.accepted_nodes().filter(|node| node.service.is_open());
            cluster.members.len() > 1 && free.all(|node| cluster.member_on(node.id).is_some())
        };
        let older = self.record.clusters.values().filter(|cluster| cluster.secrets.trust.stage < TrustStage::NodeKeys);
        let silent =
            self.record.accepted_nodes().filter(|node| node.id != self.node && !self.answering.contains(&node.id));
        let is_undenied = self.denied.is_empty() && self.record.nodes.contains_key(&self.node);
        let warnings = [
            active(&commits_alone_there).map(|names| {
                format!(
                    "the leader of {names} commits without a standby, so commits that only {name} has are lost. An \
                     intruder can ignore the lease and go on serving clients that connect there"
                )
            }),
            active(&|cluster| !cluster.has_stable_roles()).map(|names| {
                format!(
                    "the epoch of {names} is not confirmed. A leader that is already chosen may rest on a promise of \
                     {name}, and if that was a lie, commits are lost"
                )
            }),
            active(&has_no_spare)
                .map(|names| format!("no node is free to replace the member of {names}; join a new host")),
            listed(older.map(|cluster| &cluster.spec.name)).map(|names| {
                format!(
                    "the members of {names} still accept logins that their CA has signed, so the intruder can stream \
                     their WAL from another address until the upgrade of their certificates has finished"
                )
            }),
            listed(silent.map(|node| &node.name))
                .map(|names| format!("these nodes do not answer, and accept {name} until they hear: {names}")),
            is_undenied.then(|| {
                format!(
                    "no address of {name} is denied, because another node may share it, or a host name does not \
                     resolve; block the host in your firewall"
                )
            }),
        ];
        warnings.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_api::fake::{node, record};

    fn check(record: &Record, voter_sets: &[&[u128]], answering: &[u128]) -> LockOutCheckView {
        let ids = |all: &[u128]| all.iter().map(|n| node(*n)).collect::<BTreeSet<NodeId>>();
        let voter_sets: Vec<_> = voter_sets.iter().map(|set| ids(set)).collect();
        let voters = voter_sets.iter().flatten().copied().collect();
        let membership = &Membership { voters, voter_sets, ..Membership::default() };
        let (observed, policy) = (&Observed::default(), &Policy::default());
        let (answering, denied) = (&ids(answering), &BTreeSet::new());
        Preflight { record, node: node(1), membership, answering, observed, policy, denied }.view()
    }

    fn enforced() -> Record {
        let mut record = record();
        record.trust.keys_enforced = true;
        record
    }

    #[test]
    fn it_is_refused_until_node_keys_are_enforced() {
        assert_eq!(check(&enforced(), &[&[1, 2, 3]], &[2, 3]).refused, Vec::<String>::new());
        let mut older = enforced();
        older.trust.keys_enforced = false;
        assert!(check(&older, &[&[1, 2, 3]], &[2, 3]).refused[0].contains("upgrade pgstead"));
    }

    #[test]
    fn the_other_voters_must_be_a_majority_of_both_halves_of_a_joint_membership() {
        for (voter_sets, answering) in
            [(&[&[1, 2, 3][..]][..], &[2][..]), (&[&[1, 2][..]], &[2, 3]), (&[&[1, 2][..], &[1, 2, 3]], &[2, 3])]
        {
            let refused = check(&enforced(), voter_sets, answering).refused;
            assert!(refused.len() == 1 && refused[0].contains("recover-quorum"), "{voter_sets:?}: {refused:?}");
        }
    }

    #[test]
    fn a_cluster_that_would_stop_is_named_with_its_forced_failover() {
        let outlook = |answering| {
            let all = check(&enforced(), &[&[2]], answering).clusters;
            all.into_iter().find(|outlook| outlook.cluster == "app").unwrap()
        };
        assert!(!outlook(&[2, 3]).stops);
        let stops = outlook(&[2]);
        assert!(stops.stops && stops.message.contains("pgstead cluster failover app --to app-2"), "{stops:?}");
    }

    #[test]
    fn an_address_that_another_node_may_share_is_never_denied() {
        let at = |text: &str| text.parse::<IpAddr>().unwrap();
        let own = [at("10.0.0.1"), at("::ffff:10.0.0.9"), at("127.0.0.1")];
        assert_eq!(addresses_to_deny(&own, &[vec![at("10.0.0.2")]]), [at("10.0.0.1"), at("10.0.0.9")].into());
        assert_eq!(addresses_to_deny(&own, &[vec![at("::ffff:10.0.0.1")]]), [at("10.0.0.9")].into());
        assert_eq!(addresses_to_deny(&own, &[vec![at("10.0.0.2")], vec![]]), BTreeSet::new());
    }
}
