//! Forecasts how the loss of some hosts would affect a cluster. Operators and the safety checks of drills use it. Elections never do.

use super::failure_domain::{Place, Survive};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// The role of a host in one cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    NoMember,
    Leader,
    /// The host runs a standby that is in the sync set.
    Counts,
    /// The host runs a standby that is not in the sync set.
    Follows,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Host {
    pub name: String,
    pub place: Place,
    pub votes: bool,
    pub part: Part,
    pub reachable: bool,
    /// True if the cluster's member on this host is a running leader or a streaming standby.
    pub serves: bool,
}

/// The distribution of one cluster over the deployment's hosts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Spread {
    pub hosts: Vec<Host>,
    /// The number of standbys that must currently acknowledge a commit.
    pub needed: usize,
    pub survive: Survive,
    pub asynchronous: bool,
    /// Commits may continue with fewer acknowledgements if standbys are lost.
    pub may_degrade: bool,
    /// The first of `leader_regions`.
    pub home: Option<String>,
    /// The names of the hosts whose members never lead, and of those whose members never acknowledge.
    pub never_lead: BTreeSet<String>,
    pub never_acknowledge: BTreeSet<String>,
}

/// The effect of losing some hosts on a cluster, ordered from harmless to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossEffect {
    WritesGoOn,
    WritesGoOnWithoutQuorum,
    Failover,
    FewerCopies,
    FailoverWithLoss,
    WritesWait,
    NoPossibleLeader,
    NoQuorum,
    NoElection,
    EveryMember,
}

impl LossEffect {
    /// Whether clients can write again while the hosts are down, without an operator's help.
    pub fn is_survived(self) -> bool {
        self <= Self::FailoverWithLoss
    }
}

impl fmt::Display for LossEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::WritesGoOn => "writes go on",
            Self::WritesGoOnWithoutQuorum => "writes go on, but too few voters are left for a failover",
            Self::Failover => "automatic failover; no commit is lost",
            Self::FewerCopies => "writes go on after a pause, with fewer copies; no commit is lost",
            Self::FailoverWithLoss => "automatic failover; the last commits may be lost",
            Self::WritesWait => "writes wait: too few standbys are left; no commit is lost",
            Self::NoPossibleLeader => "no failover: the remaining members never lead; no commit is lost",
            Self::NoQuorum => "writes stop: too few voters are left",
            Self::NoElection => "no automatic failover: the remaining standbys may lack commits",
            Self::EveryMember => "no member is left",
        })
    }
}

impl Spread {
    pub fn effect(&self, is_lost: impl Fn(&Host) -> bool) -> LossEffect {
        let voters = || self.hosts.iter().filter(|host| host.votes);
        let has_quorum = 2 * voters().filter(|host| host.reachable && !is_lost(host)).count() > voters().count();
        let members = || self.hosts.iter().filter(|host| host.part != Part::NoMember);
        if members().all(&is_lost) {
            return LossEffect::EveryMember;
        }
        let (left, gone): (Vec<&Host>, Vec<&Host>) = members().partition(|host| host.serves && !is_lost(host));
        let counted = |hosts: &[&Host]| hosts.iter().filter(|host| host.part == Part::Counts).count();
        let finds_standbys = |leader: &&Host| {
            let is_apart = |host: &&&Host| host.name != leader.name && !self.survive.joins(&host.place, &leader.place);
            left.iter().filter(is_apart).filter(|host| !self.never_acknowledge.contains(&host.name)).count()
                >= self.needed
        };
        let candidates = Vec::from_iter(left.iter().copied().filter(|host| !self.never_lead.contains(&host.name)));
        let too_few = if self.may_degrade { LossEffect::FewerCopies } else { LossEffect::WritesWait };
        // Without a controller, a leader runs past its lease if `k` standbys refuse elections. If `k` is 0, all standbys must refuse.
        let is_vouched_for = if self.needed == 0 { gone.is_empty() } else { counted(&left) >= self.needed };
        match left.iter().find(|host| host.part == Part::Leader) {
            Some(_) if !has_quorum && is_vouched_for => LossEffect::WritesGoOnWithoutQuorum,
            None if left.is_empty() || (!self.asynchronous && counted(&gone) >= self.needed) => LossEffect::NoElection,
            _ if !has_quorum => LossEffect::NoQuorum,
            Some(leader) if counted(&left) >= self.needed || finds_standbys(leader) => LossEffect::WritesGoOn,
            None if candidates.is_empty() => LossEffect::NoPossibleLeader,
            None if self.asynchronous => LossEffect::FailoverWithLoss,
            None if candidates.iter().all(finds_standbys) => LossEffect::Failover,
            Some(_) | None => too_few,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LossEffect::*;
    use super::*;

    /// Builds hosts from one word each: the zone, then `L` (leader), `C` (in the sync set), `F` (other standby) or `-`. All are voters.
    fn spread(hosts: &str) -> Spread {
        let host = |(number, word): (usize, &str)| Host {
            name: number.to_string(),
            place: Place { region: "r".into(), zone: word[..1].into() },
            votes: true,
            part: match &word[1..] {
                "L" => Part::Leader,
                "C" => Part::Counts,
                "F" => Part::Follows,
                _ => Part::NoMember,
            },
            reachable: true,
            serves: true,
        };
        let hosts = hosts.split(' ').enumerate().map(host).collect();
        let (survive, never_lead, never_acknowledge) = (Survive::Zone, BTreeSet::new(), BTreeSet::new());
        Spread {
            hosts,
            needed: 1,
            survive,
            asynchronous: false,
            may_degrade: false,
            home: None,
            never_lead,
            never_acknowledge,
        }
    }

    fn without_a(spread: Spread) -> LossEffect {
        spread.effect(|host| host.place.zone == "a")
    }

    #[test]
    fn members_that_never_lead_or_never_acknowledge_change_the_forecast() {
        let named = |names: &str| BTreeSet::from_iter(names.split_whitespace().map(String::from));
        for (hosts, never_lead, never_acknowledge, expected) in [
            ("aL bC cC", "2", "", Failover),
            ("aL bC cC", "1 2", "", NoPossibleLeader),
            ("aL bC cF", "2", "2", WritesWait),
            ("aC bL cF", "2", "2", WritesWait),
            ("aL bC cF dC", "2", "2", Failover),
        ] {
            let ruled =
                Spread { never_lead: named(never_lead), never_acknowledge: named(never_acknowledge), ..spread(hosts) };
            assert_eq!(without_a(ruled), expected, "{hosts}");
        }
    }

    #[test]
    fn the_loss_of_a_zone_is_foretold() {
        for (hosts, expected) in [
            ("aL aF bC bC cC", Failover),
            ("aL aC bC bC cC", NoElection),
            ("aL aF bC bC c-", WritesWait),
            ("aC aC bL bF c-", WritesWait),
            ("aC aC bL bF cC", WritesGoOn),
            ("aL a- a- bC cC", NoQuorum),
            ("aC a- a- bL cC", WritesGoOnWithoutQuorum),
            ("aC aC bL", NoQuorum),
            ("aL aC b-", EveryMember),
        ] {
            assert_eq!(without_a(spread(hosts)), expected, "{hosts}");
        }
    }

    #[test]
    fn durability_and_members_that_are_down_change_the_forecast() {
        assert_eq!(without_a(Spread { may_degrade: true, ..spread("aL bC c-") }), FewerCopies);
        assert_eq!(without_a(Spread { needed: 0, asynchronous: true, ..spread("aL bF cF") }), FailoverWithLoss);
        assert_eq!(without_a(Spread { needed: 0, may_degrade: true, ..spread("aL bF cF") }), NoElection);
        let mut one_down = spread("aL bC cC");
        one_down.hosts[2].serves = false;
        assert_eq!(without_a(one_down), NoElection);
    }
}
