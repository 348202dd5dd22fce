//! Hands out the hosts' unreserved CPU and memory during one round. Admission checks each step again when it is proposed.

use crate::assessments::room::calc_room;
use crate::observed::Observed;
use pgstead_types::autoscale::Resource;
use pgstead_types::projects::Usage;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::resources::{Cpus, Reservation};
use pgstead_types::{Bytes, NodeId, Tick};
use std::cell::OnceCell;
use std::collections::BTreeMap;

/// A spec's sizes are whole MB.
const MB: u64 = 1 << 20;

/// Every figure is calculated when a cluster first needs it, and at most once in a round.
pub(super) struct Room<'a> {
    record: &'a Record,
    observed: &'a Observed,
    now: Tick,
    /// The CPU and memory of all nodes.
    capacity: OnceCell<[u128; 2]>,
    left: BTreeMap<NodeId, Reservation>,
    excess_of_projects: BTreeMap<String, Option<String>>,
}

fn amounts(of: Reservation) -> [u128; 2] {
    [of.cpu.0.into(), of.memory.0.into()]
}

impl<'a> Room<'a> {
    pub fn new(record: &'a Record, observed: &'a Observed, now: Tick) -> Self {
        Self {
            record,
            observed,
            now,
            capacity: OnceCell::new(),
            left: BTreeMap::new(),
            excess_of_projects: BTreeMap::new(),
        }
    }

    /// The cluster's largest share of the deployment's CPU or memory, divided by its weight.
    pub fn dominant_share_ppm(&self, cluster: &ClusterRecord) -> u64 {
        let capacity = self.capacity.get_or_init(|| {
            let all = self.record.nodes.keys().filter_map(|node| self.observed.capacity_of(*node));
            all.map(|one| amounts(one.reservable())).fold([0, 0], |sum, one| [sum[0] + one[0], sum[1] + one[1]])
        });
        let (members, weight) = (cluster.members.len() as u128, u128::from(cluster.spec.share_weight()));
        let shares = amounts(cluster.reservation()).into_iter().zip(capacity);
        let shares = shares.filter_map(|(each, all)| (each * members * 1_000_000).checked_div(all * weight));
        shares.max().map_or(0, |share| share.try_into().unwrap_or(u64::MAX))
    }

    /// Takes room for as much of `more` as fits, and returns that amount. Fails with the obstacle if nothing fits.
    pub fn try_take(&mut self, cluster: &ClusterRecord, resource: Resource, more: u64) -> Result<u64, String> {
        if resource != Resource::Cpu {
            self.check_quota(cluster.spec.project_name())?;
        }
        if resource == Resource::Readers {
            return self.try_take_hosts(cluster, more);
        }
        let mut granted = more;
        for member in cluster.members.values() {
            let left = *self.left_on(member.node);
            granted = granted.min(if resource == Resource::Cpu { left.cpu.0.into() } else { left.memory.0 / MB * MB });
            if granted == 0 {
                return Err(format!("the host of {} has no unreserved {}", member.name, resource.key()));
            }
        }
        let taken = match resource == Resource::Cpu {
            true => Reservation { cpu: Cpus::from_thousandths(granted), ..Reservation::NONE },
            false => Reservation { memory: Bytes(granted), ..Reservation::NONE },
        };
        for member in cluster.members.values() {
            let left = self.left_on(member.node);
            *left = left.minus(taken);
        }
        Ok(granted)
    }

    /// Counts the hosts for more readers. Placement chooses among them later, and has further rules.
    fn try_take_hosts(&mut self, cluster: &ClusterRecord, more: u64) -> Result<u64, String> {
        let (record, needed, regions) = (self.record, cluster.reservation(), cluster.spec.regions_for_copies());
        let readers = u64::from(cluster.extras.readers);
        // A warm standby has its host already.
        let mut hosts = (cluster.extras.duties.len() - cluster.extras.early_copies.len()) as u64;
        for node in record.nodes.values() {
            if hosts >= readers + more {
                break;
            }
            let is_allowed = node.service.is_open() && (regions.is_empty() || regions.contains(&node.region));
            if is_allowed
                && cluster.member_on(node.id).is_none()
                && self.observed.node_usage(node.id, self.now).is_some()
            {
                let left = self.left_on(node.id);
                if needed.shortage_in(*left).is_none() {
                    *left = left.minus(needed);
                    hosts += 1;
                }
            }
        }
        match hosts.saturating_sub(readers).min(more) {
            0 => Err("no further host has room for a reader".to_string()),
            granted => Ok(granted),
        }
    }

    /// Quotas count the upper bounds, so growth meets one only if an admin has lowered it since.
    fn check_quota(&mut self, project: &str) -> Result<(), String> {
        let record = self.record;
        let excess = self.excess_of_projects.entry(project.to_string()).or_insert_with(|| {
            let quotas = record.quotas_of(project).filter(|quotas| !quotas.is_unlimited())?;
            quotas.exceeded(Usage::default(), Usage { clusters: 0, ..record.usage_of(project) })
        });
        excess.as_ref().map_or(Ok(()), |excess| Err(format!("project {project} has {excess}")))
    }

    fn left_on(&mut self, node: NodeId) -> &mut Reservation {
        self.left.entry(node).or_insert_with(|| calc_room(self.record, self.observed, node).unwrap_or_default())
    }
}
