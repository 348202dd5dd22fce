//! What a drill consists of: hosts, a cluster, a load, faults and expectations.

use super::lines::Lines;
use crate::measure::{Amount, Measure};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::survival::Place;
use pgstead_types::timing::TimingConfig;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The name of a throwaway cluster.
pub const CLUSTER: &str = "app";

/// Where something was written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    Line(usize),
    Option,
    Default,
}

/// Why a drill is refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mistake {
    pub origin: Origin,
    pub why: String,
}

impl Origin {
    pub fn refuses(self, why: impl Into<String>) -> Mistake {
        Mistake { origin: self, why: why.into() }
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.origin {
            Origin::Line(line) => write!(f, "line {line}: {}", self.why),
            Origin::Option => write!(f, "--expect: {}", self.why),
            Origin::Default => f.write_str(&self.why),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Drill {
    pub name: String,
    pub description: String,
    /// The fields from here to `spec` are for a throwaway cluster.
    pub hosts: Vec<Place>,
    /// It gets the number after the last host.
    pub witness: Option<Place>,
    pub lines: Lines,
    /// A machine that cannot delay packets runs the drill without its lines. Set for the library's drills.
    pub lines_are_optional: bool,
    pub timing: TimingConfig,
    pub spec: ClusterSpec,
    pub spec_origin: Origin,
    pub clients: usize,
    /// Set if clients dial a floating address instead of the hosts.
    pub floating_address: Option<Origin>,
    /// Statements of each client.
    pub per_second: u32,
    /// How long clients and gateways wait for a leader, if emulated microVMs need longer for a planned change than the defaults allow.
    pub emulated_wait: Option<Duration>,
    pub warm_up: Duration,
    pub faults: Vec<Fault>,
    pub limits: BTreeMap<Measure, (Amount, Origin)>,
}

#[derive(Clone, Debug)]
pub struct Fault {
    pub origin: Origin,
    pub action: Action,
    /// Empty for an action that hits no host.
    pub on: Vec<Aim>,
    /// At least.
    pub lasts: Duration,
    pub times: usize,
    /// Of each flush of a slow disk.
    pub delay: Duration,
    /// Of a cut line: the region at its other end from `on`.
    pub other_end: Option<Aim>,
    /// Of a switchover: the region that is to lead.
    pub to_region: Option<String>,
    /// The cluster gets one more member while the fault is held.
    pub adds_member: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    KillPostmaster,
    KillDaemon,
    KillHost,
    FreezeHost,
    CutOff,
    CutInbound,
    CutOutbound,
    LineCut,
    SlowDisk,
    FillDisk,
    Import,
    Switchover,
    Restart,
    LoseRepository,
    Restore,
    Upgrade,
    AddMember,
    /// Only the lines have faults meanwhile.
    Wait,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Aim {
    Leader,
    Standby,
    LeaderZone,
    LeaderRegion,
    StandbyZone,
    StandbyRegion,
    /// The first of the cluster's `leader_regions`, wherever the leader is.
    HomeRegion,
    /// Just enough voters that the rest are no majority.
    Quorum,
    /// The host that holds the floating address when the fault begins.
    AddressHolder,
}

impl Action {
    pub fn hits_hosts(self) -> bool {
        !(self.is_planned() || self.needs_repository() || matches!(self, Self::AddMember | Self::Wait))
    }
    pub fn is_planned(self) -> bool {
        matches!(self, Self::Import | Self::Switchover | Self::Restart | Self::Upgrade)
    }
    pub fn is_cut(self) -> bool {
        matches!(self, Self::CutOff | Self::CutInbound | Self::CutOutbound | Self::LineCut)
    }
    /// Nobody is told: only a timeout finds it.
    pub fn is_silent(self) -> bool {
        self.is_cut() || self == Self::FreezeHost
    }
    /// It hits the other clusters of a host too.
    pub fn takes_host(self) -> bool {
        self.is_silent() || matches!(self, Self::KillHost | Self::KillDaemon)
    }
    /// A leader that it hits is replaced.
    pub fn ends_leader(self) -> bool {
        self.is_silent() || matches!(self, Self::KillHost | Self::KillPostmaster | Self::FillDisk)
    }
    /// It is held for a time, and then taken back.
    pub fn lasts(self) -> bool {
        !(self.is_planned() || matches!(self, Self::KillPostmaster | Self::Restore | Self::AddMember))
    }
    pub fn needs_repository(self) -> bool {
        matches!(self, Self::LoseRepository | Self::Restore)
    }
    /// Throwaway hosts need networks and mounts of their own for it, or their processes are traced.
    pub fn needs_root(self) -> bool {
        self.is_cut() || matches!(self, Self::FillDisk | Self::SlowDisk)
    }
    /// It could outlast the runner on a real cluster. The guards have no forecast for a cut line.
    pub fn is_throwaway_only(self) -> bool {
        self.needs_repository()
            || matches!(self, Self::FillDisk | Self::Import | Self::LineCut | Self::Upgrade | Self::AddMember)
    }
    /// `drill inject` holds it, on each node that is hit.
    pub fn is_injected(self) -> bool {
        self.hits_hosts() && self != Self::FillDisk
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl Fault {
    pub fn may_replace_leader(&self) -> bool {
        self.replaces_leader() || (self.action.ends_leader() && self.on.contains(&Aim::HomeRegion))
    }
    pub fn replaces_leader(&self) -> bool {
        let is_leader = |aim: &Aim| matches!(aim, Aim::Leader | Aim::LeaderZone | Aim::LeaderRegion);
        self.action.ends_leader() && self.on.iter().any(is_leader)
    }
}

impl Drill {
    pub fn has(&self, kind: impl Fn(Action) -> bool) -> bool {
        self.faults.iter().any(|fault| kind(fault.action))
    }

    pub fn needs_root(&self) -> bool {
        let needs_lines = !(self.lines.is_empty() || self.lines_are_optional);
        self.has(Action::needs_root) || self.floating_address.is_some() || needs_lines
    }

    /// How long to wait for what is measured. Longer than expected, so that the verdict can say by how much it was missed.
    pub fn patience(&self, measure: Measure) -> Duration {
        let expected = match self.limits.get(&measure) {
            Some((Amount::Ms(ms), _)) => Duration::from_millis(*ms),
            _ => Duration::from_secs(240),
        };
        // Clients write during a recovery and a restore, so waiting longer for those harms nobody.
        expected + Duration::from_secs(if matches!(measure, Measure::Recovery | Measure::Restore) { 300 } else { 60 })
    }

    pub fn shorten(&mut self) {
        let lease_ms = self.timing.lease_ms;
        for fault in &mut self.faults {
            // A leader notices a lost quorum only when its lease ends.
            let felt_ms = if fault.on.contains(&Aim::Quorum) { lease_ms * 3 / 2 } else { 1000 };
            fault.lasts = fault.lasts.min(Duration::from_millis(felt_ms));
            fault.times = fault.times.min(2);
        }
    }
}
