//! The task that measures the host and its members every 2 s.

use super::findings;
use super::handle::Usage;
use super::host::HostMeter;
use super::member::{Measured, MemberMeter, Target};
use super::peaks::Peaks;
use crate::member_state::instances::Instances;
use crate::tasks;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::resources::{Averages, Cpus, Figures, HalfHour, MemberUsage, NodeUsage, Peak};
use pgstead_types::{MemberId, Tick, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;

const PERIOD: Duration = Duration::from_secs(2);
/// A guard that does not answer must not delay the measurement of other members.
const GUARD_TIME_MAX: Duration = Duration::from_millis(100);

/// Returns the path of a member's cgroup, if the node has cgroups.
type GroupOf = Box<dyn Fn(MemberId) -> Option<PathBuf> + Send + Sync>;

pub struct Measuring {
    pub usage: Usage,
    pub consensus: Consensus<TokioRuntime>,
    pub instances: Instances,
    pub group_of: GroupOf,
    pub peaks_directory: PathBuf,
}

#[derive(Default)]
struct Meters {
    host: HostMeter,
    members: BTreeMap<MemberId, MemberMeter>,
}

struct Round {
    host: Averages,
    members: BTreeMap<MemberId, Measured>,
}

impl Meters {
    fn measure(&mut self, targets: Vec<Target>) -> Round {
        let mut round = Round { host: self.host.measure(), members: BTreeMap::new() };
        let mut known = std::mem::take(&mut self.members);
        for target in targets {
            let Target { member, guard, .. } = target;
            if let Some(mut meter) = known.remove(&member).or_else(|| MemberMeter::under(guard?))
                && let Some(measured) = meter.measure(&target, &self.host.devices)
            {
                round.members.insert(member, measured);
                self.members.insert(member, meter);
            }
        }
        round
    }
}

impl Measuring {
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            () = self.measure_for_ever() => {}
            () = crate::stop_signal::stopped(&mut stop) => {}
        }
    }

    async fn measure_for_ever(&self) {
        let (mut meters, mut peaks) = (Meters::default(), Peaks::new(self.peaks_directory.clone()));
        loop {
            let targets = self.targets(&meters).await;
            // A read in `/proc` can wait for a process that the kernel throttles.
            let work = tasks::spawn_blocking(move || {
                let began = Tick::now();
                let round = meters.measure(targets);
                let took_us = Tick::now().since(began).as_micros();
                tracing::trace!(members = round.members.len(), took_us, "measured");
                (meters, Some(round))
            });
            let (kept, round) = work.await.unwrap_or_default();
            meters = kept;
            if let Some(round) = round {
                self.publish(&self.consensus.record(), &round, &mut peaks);
            }
            tokio::time::sleep(crate::host::pace::calc_nearest_beat(PERIOD)).await;
        }
    }

    async fn targets(&self, meters: &Meters) -> Vec<Target> {
        let (record, node) = (self.consensus.record(), self.consensus.node());
        let members = Vec::from_iter(record.clusters_on(node).map(|(cluster, member)| (cluster, member.id)));
        let mut targets = Vec::new();
        for (cluster, member) in members {
            let guard = match meters.members.contains_key(&member) {
                true => None,
                false => tokio::time::timeout(GUARD_TIME_MAX, self.instances.guard(member)).await.ok().flatten(),
            };
            targets.push(Target {
                member,
                guard,
                group: (self.group_of)(member),
                network: self.usage.traffic_of(cluster.id),
                is_autoscaled: is_autoscaled(cluster),
            });
        }
        targets
    }

    fn publish(&self, record: &Record, round: &Round, peaks: &mut Peaks) {
        let (node, capacity, now) =
            (self.consensus.node(), self.usage.latest().capacity, HalfHour::of(WallTime::now()));
        let autoscaled = record.clusters_on(node).filter(|(cluster, _)| is_autoscaled(cluster));
        let autoscaled: BTreeSet<_> = autoscaled.map(|(cluster, _)| cluster.id).collect();
        let every_ms = NodeUsage::calc_every_ms(record.nodes.len(), autoscaled.len());
        peaks.keep_up(now, autoscaled);
        let mut usage = NodeUsage { capacity, host: round.host, members: BTreeMap::new(), every_ms, at: Tick::now() };
        let mut found = Vec::from_iter(findings::overcommitted(record, node, &capacity));
        for (cluster, member) in record.clusters_on(node) {
            let Some(measured) = round.members.get(&member.id) else { continue };
            let Averages { short, long } = measured.averages;
            if measured.is_settled {
                peaks.note(cluster.id, calc_peak(cluster, member.id, now, &long));
            }
            // A new postmaster may not have entered its cgroup yet. It has no rates before its second round.
            if !measured.has_cpu_controller && short.cpu.is_some() {
                found.extend(findings::without_cpu_controller(cluster, member));
            }
            usage.members.insert(member.id, MemberUsage { short, long, peaks: peaks.precedents_of(cluster.id) });
        }
        self.usage.publish(usage, found);
    }
}

fn is_autoscaled(cluster: &ClusterRecord) -> bool {
    !cluster.spec.autoscale.is_off()
}

fn calc_peak(cluster: &ClusterRecord, member: MemberId, at: HalfHour, used: &Figures) -> Peak {
    let serving = cluster.readable_standbys();
    let for_all = |own: u32| serving.contains(&member).then(|| own.saturating_mul(serving.len() as u32));
    Peak {
        at,
        cpu: used.cpu,
        standbys_cpu: used.client_cpu.and_then(|cpus| for_all(cpus.0)).map(Cpus),
        standbys_sessions: used.sessions.and_then(for_all),
    }
}
