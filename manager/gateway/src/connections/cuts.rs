//! What the gateway has found out about the hosts whose line is down, and which members it gives up for that reason.
//! A session is ended only if its client can do better by connecting again. If a host has died, sessions wait for the failover.

use pgstead_types::network::lines::LineState;
use pgstead_types::routes::network::RouteNetwork;
use pgstead_types::routes::{ClusterRoute, Endpoint};
use pgstead_types::{MemberId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The result of the gateway's own probe of a host. The daemon's measurement alone ends no session: it may be old, or only a
/// daemon may hang.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Answers,
    Silent,
    /// The host is silent here, and another gateway has just reached it.
    Bypassed,
    /// The line is not down, but neither the host's daemon nor its standbys answer.
    Frozen,
}

/// Whether the host's daemon has stopped answering, although the line is not down.
pub fn lacks_daemon(network: &RouteNetwork, node: NodeId) -> bool {
    network.lines.peers.get(&node).is_some_and(|line| line.state == LineState::Unknown && line.round_trip_us.is_some())
}

/// It has only nodes whose line is down, and frozen ones.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Cuts(pub BTreeMap<NodeId, Verdict>);

/// The effect of the cuts on one cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CutOff {
    /// Sessions leave these members, and no new connection tries them.
    pub members: BTreeSet<MemberId>,
    /// Only a detour reaches the leader.
    pub leader: bool,
    /// Only a detour reaches any member.
    pub all: bool,
}

impl Cuts {
    pub fn is_silent(&self, node: NodeId) -> bool {
        matches!(self.0.get(&node), Some(Verdict::Silent | Verdict::Bypassed))
    }

    /// Whether new connections should avoid the direct line. They do not wait for the probe, because a needless detour harms no client.
    pub fn avoids(&self, network: &RouteNetwork, node: NodeId) -> bool {
        network.lines.is_down(node) && self.0.get(&node) != Some(&Verdict::Answers)
    }

    /// Drops the nodes whose line has healed, and the frozen ones whose daemon answers again.
    pub fn still_down(&self, network: &RouteNetwork) -> Self {
        let holds = |(node, is): &(NodeId, Verdict)| match is {
            Verdict::Frozen => lacks_daemon(network, *node),
            _ => network.lines.is_down(*node),
        };
        Self(self.0.iter().map(|(node, is)| (*node, *is)).filter(holds).collect())
    }

    pub fn calc_cut_off(&self, route: &ClusterRoute, network: &RouteNetwork) -> CutOff {
        let Some(listed) = network.directory.clusters.get(&route.cluster).filter(|_| !self.0.is_empty()) else {
            return CutOff::default();
        };
        let judged = |endpoint: &Endpoint| {
            let verdict = listed.members.get(&endpoint.member).and_then(|node| self.0.get(node));
            (endpoint.member, verdict.copied().unwrap_or(Verdict::Answers))
        };
        calc_cut_off(route.leader.as_ref().map(judged), &route.replicas.iter().map(judged).collect::<Vec<_>>())
    }
}

fn calc_cut_off(leader: Option<(MemberId, Verdict)>, standbys: &[(MemberId, Verdict)]) -> CutOff {
    let any = |wanted: Verdict| leader.iter().chain(standbys).any(|(_, verdict)| *verdict == wanted);
    let has_alternative = any(Verdict::Answers) || any(Verdict::Bypassed);
    let leader = leader.filter(|(_, verdict)| *verdict == Verdict::Bypassed);
    let standbys = standbys.iter().filter(|(_, verdict)| has_alternative && *verdict != Verdict::Answers);
    CutOff {
        members: leader.iter().chain(standbys).map(|(member, _)| *member).collect(),
        leader: leader.is_some(),
        all: has_alternative && !any(Verdict::Answers),
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Answers, Bypassed, Silent};
    use super::*;

    #[test]
    fn a_member_is_given_up_only_if_its_clients_have_another_way() {
        let (leader, standby) = (MemberId::from_u128(1), MemberId::from_u128(2));
        for (of_leader, of_standby, members, all) in [
            (Answers, Answers, vec![], false),
            (Silent, Silent, vec![], false),
            (Silent, Answers, vec![], false),
            (Answers, Silent, vec![standby], false),
            (Bypassed, Answers, vec![leader], false),
            (Bypassed, Silent, vec![leader, standby], true),
            (Silent, Bypassed, vec![standby], true),
        ] {
            let expected = CutOff { leader: members.contains(&leader), members: members.into_iter().collect(), all };
            assert_eq!(calc_cut_off(Some((leader, of_leader)), &[(standby, of_standby)]), expected);
        }
        assert_eq!(calc_cut_off(None, &[]), CutOff::default());
    }
}
