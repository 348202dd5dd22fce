//! Collects the measurements of the members that serve clients.

use crate::observed::Observed;
use pgstead_types::autoscale::{Gauge, Load, MemberLoad, MemoryLoad, Posted, Role};
use pgstead_types::record::{ClusterRecord, Duty, MemberRecord};
use pgstead_types::resources::{Figures, HalfHour, MemberUsage, Peak};
use pgstead_types::{Tick, WallTime};
use std::time::Duration;

/// The assumed time of a copy, until the cluster has built a reader.
const BUILD_DEFAULT: Duration = Duration::from_secs(300);
/// Nodes report the earlier peaks of the next hour.
const AHEAD_MAX: Duration = Duration::from_secs(3600);

/// The time from a rise of the load until another reader serves.
pub(super) fn reader_lead(cluster: &ClusterRecord) -> Duration {
    let build = cluster.scaled.reader_build_s.map_or(BUILD_DEFAULT, |seconds| Duration::from_secs(seconds.into()));
    (cluster.spec.autoscale.grow_after() + build).min(AHEAD_MAX)
}

pub(super) fn observe(
    cluster: &ClusterRecord,
    observed: &Observed,
    posted: Option<Posted>,
    now: Tick,
    wall: WallTime,
) -> Load {
    let (leader, readable) = (cluster.leadership.leader(), cluster.readable_standbys());
    let mut load = Load { members: Vec::new(), posted, standbys_are_current: true };
    for member in cluster.members.values() {
        let role = match cluster.duty(member.id) {
            _ if leader == Some(member.id) => Role::Leader,
            _ if !readable.contains(&member.id) => continue,
            Duty::Reader => Role::Reader,
            Duty::Full | Duty::Warm => Role::Standby,
        };
        let usage = observed.member_usage(member, now);
        // A lost standby must not keep the leader small. Its node applies the size before Postgres starts again.
        if role != Role::Leader && usage.is_some() {
            let report = observed.last(cluster, member.id);
            load.standbys_are_current &= report.is_some_and(|report| report.revision >= cluster.revision);
        }
        load.members.push(member_load(cluster, member, role, usage.unwrap_or(&MemberUsage::default()), wall));
    }
    load
}

fn member_load(
    cluster: &ClusterRecord,
    member: &MemberRecord,
    role: Role,
    usage: &MemberUsage,
    wall: WallTime,
) -> MemberLoad {
    let gauge = |now: Option<u32>, ahead: Duration, figure: fn(&Peak) -> Option<u32>| {
        let coming = HalfHour::of(wall).0..=HalfHour::of(wall.plus(ahead)).0;
        let recurs = |peak: &&Peak| {
            [HalfHour::DAY, HalfHour::WEEK].iter().any(|ago| coming.contains(&peak.at.0.saturating_add(*ago)))
        };
        let earlier = usage.peaks.iter().filter(recurs).filter_map(figure).max();
        now.map(|now| Gauge { now: now.into(), earlier: earlier.map(u64::from) })
    };
    let (short, lead) = (&usage.short, reader_lead(cluster));
    MemberLoad {
        name: member.name.clone(),
        role,
        cpu: gauge(short.cpu.map(|cpu| cpu.0), cluster.spec.autoscale.grow_after(), |peak| Some(peak.cpu?.0)),
        client_cpu: gauge(short.client_cpu.map(|cpu| cpu.0), lead, |peak| Some(peak.standbys_cpu?.0)),
        sessions: gauge(short.sessions, lead, |peak| peak.standbys_sessions),
        memory: memory_load(short),
    }
}

fn memory_load(figures: &Figures) -> Option<MemoryLoad> {
    let pressure_permille = figures.memory_wait?.0.into();
    Some(MemoryLoad { pressure_permille, refaults_per_second: figures.refaults?, pinned: figures.memory? })
}
