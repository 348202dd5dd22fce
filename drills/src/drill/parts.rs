//! What a drill consists of: hosts, a cluster, a load, faults and expectations.

use super::lines::Lines;
use super::signals::Sent;
use crate::measure::{Amount, Measure};
use pgstead_types::Bytes;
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
    /// `None` if the file has no such key. Such files were written for the patience `fast`, and keep it unless they set `suspicion_ms`.
    pub patience: Option<pgstead_types::patience::Wait>,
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
    /// How long the drill waits beyond an expectation before it gives up, if the file says so.
    pub give_up_after: Option<Duration>,
    /// The code of a finding. Rows may be lost if the cluster shows it.
    pub loss_finding: Option<String>,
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
    /// Of each flush of a slow disk, or each read of a slow replay.
    pub delay: Duration,
    /// Of a cut line: the region at its other end from `on`.
    pub other_end: Option<Aim>,
    /// Of a switchover: the region that is to lead.
    pub to_region: Option<String>,
    /// The cluster gets one more member while the fault is held.
    pub adds_member: bool,
    /// It begins this long after the fault before it, which is still held.
    pub after: Option<Duration>,
    pub signal: Option<Sent>,
    /// A bad disk hits the daemon too, and not only Postgres.
    pub whole_host: bool,
    /// The system catalog that is locked.
    pub catalog: String,
    /// `REINDEX` takes the lock, and not `LOCK`. Only the catalog's indexes are then closed to readers.
    pub reindex: bool,
    /// The role that blocks replay.
    pub reader: Reader,
    /// The WAL of a large transaction.
    pub size: Bytes,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reader {
    /// Of the database.
    #[default]
    Owner,
    Superuser,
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
    Signal,
    HangDisk,
    FailDisk,
    RefuseLogins,
    SlowReplay,
    BlockReplay,
    LockCatalog,
    LargeTransaction,
    DamageWal,
    LoseWal,
    OlderDisk,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Aim {
    Leader,
    Standby,
    /// The second standby, for a group of faults that tells the two apart.
    OtherStandby,
    All,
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
    /// It leaves a member running badly, or with bad files. It needs a throwaway cluster whose members are plain processes.
    pub fn is_sickness(self) -> bool {
        matches!(self, Self::Signal | Self::HangDisk | Self::FailDisk | Self::RefuseLogins | Self::SlowReplay)
            || self.is_session()
            || self.damages_data()
    }
    /// An open transaction holds it.
    pub fn is_session(self) -> bool {
        matches!(self, Self::BlockReplay | Self::LockCatalog | Self::LargeTransaction)
    }
    pub fn damages_data(self) -> bool {
        matches!(self, Self::DamageWal | Self::LoseWal | Self::OlderDisk)
    }
    pub fn hits_replay(self) -> bool {
        matches!(self, Self::SlowReplay | Self::BlockReplay)
    }
    pub fn hits_disk(self) -> bool {
        matches!(self, Self::SlowDisk | Self::HangDisk | Self::FailDisk)
    }
    /// strace holds it.
    pub fn is_traced(self) -> bool {
        self.hits_disk() || self == Self::SlowReplay
    }
    /// It is held for a time, and then taken back.
    pub fn lasts(self) -> bool {
        !(self.is_planned()
            || self.damages_data()
            || matches!(self, Self::KillPostmaster | Self::Restore | Self::AddMember))
    }
    pub fn needs_repository(self) -> bool {
        matches!(self, Self::LoseRepository | Self::Restore)
    }
    /// Throwaway hosts need networks and mounts of their own for it, or their processes are traced.
    pub fn needs_root(self) -> bool {
        self.is_cut() || self.is_traced() || self == Self::FillDisk
    }
    /// It could outlast the runner on a real cluster. The guards have no forecast for a cut line.
    pub fn is_throwaway_only(self) -> bool {
        self.needs_repository()
            || self.is_sickness()
            || matches!(self, Self::FillDisk | Self::Import | Self::LineCut | Self::Upgrade | Self::AddMember)
    }
    /// `drill inject` holds it, on each node that is hit.
    pub fn is_injected(self) -> bool {
        self.hits_hosts() && !(self == Self::FillDisk || self.is_session() || self.damages_data())
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl Fault {
    /// It may leave no safe way to write, or harm a member for good.
    pub fn is_harsh(&self) -> bool {
        self.action.is_sickness() || self.after.is_some() || self.whole_host || self.on.contains(&Aim::All)
    }

    /// What the action's name leaves open, in words.
    pub fn detail(&self) -> Option<String> {
        match self.action {
            Action::Signal => self.signal.map(|sent| sent.to_string()),
            Action::LockCatalog if self.reindex => Some(format!("REINDEX of {}", self.catalog)),
            Action::LockCatalog => Some(self.catalog.clone()),
            Action::LargeTransaction => Some(self.size.to_string()),
            Action::BlockReplay if self.reader == Reader::Superuser => Some("as the superuser".into()),
            _ => self.whole_host.then(|| "for the daemon too".into()),
        }
    }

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

    pub fn is_harsh(&self) -> bool {
        self.faults.iter().any(Fault::is_harsh)
    }

    /// Besides the load's open sessions, new clients log in all the time.
    pub fn has_new_clients(&self) -> bool {
        self.is_harsh() || [Measure::Outage, Measure::FalseHealthy].iter().any(|one| self.limits.contains_key(one))
    }

    pub fn needs_root(&self) -> bool {
        let needs_lines = !(self.lines.is_empty() || self.lines_are_optional);
        self.has(Action::needs_root) || self.floating_address.is_some() || needs_lines
    }

    /// How long to wait for what is measured. Longer than expected, so that the verdict can say by how much it was missed.
    pub fn patience(&self, measure: Measure) -> Duration {
        let instead = || self.limits.get(&Measure::Outage).filter(|_| measure == Measure::WriteGap);
        let expected = match self.limits.get(&measure).or_else(instead) {
            Some((Amount::Ms(ms), _)) => Duration::from_millis(*ms),
            _ => Duration::from_secs(240),
        };
        // Clients write during a recovery and a restore, so waiting longer for those harms nobody.
        let usual = if matches!(measure, Measure::Recovery | Measure::Restore) { 300 } else { 60 };
        expected + self.give_up_after.unwrap_or(Duration::from_secs(usual))
    }

    pub fn shorten(&mut self) {
        let (lease_ms, is_harsh) = (self.timing.lease_ms, self.is_harsh());
        for fault in &mut self.faults {
            // A leader notices a lost quorum only when its lease ends.
            let felt_ms = if fault.on.contains(&Aim::Quorum) { lease_ms * 3 / 2 } else { 1000 };
            // Among faults that overlap, the times decide which one ends first.
            if !is_harsh {
                fault.lasts = fault.lasts.min(Duration::from_millis(felt_ms));
            }
            fault.times = fault.times.min(2);
        }
    }
}
