//! The arithmetic of rebalancing: dominant shares, and the choice of steps that lower them.
//!
//! A step only leaves a node that is busy, and never makes its target busy. So under a steady load no step is ever undone.

use pgstead_types::rebalance::{RebalanceStep, Relief, ShareChange};
use pgstead_types::{ClusterId, NodeId, Tick};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// A node is busy above this dominant share.
pub(super) const BUSY_PERCENT: u64 = 80;
/// A node's steps must lower its share by this much together, or they are not worth their pauses and copies.
pub(super) const GAIN_PERCENT: u64 = 10;
/// The controller acts only on a node that has been busy for this long.
const BUSY_FOR: Duration = Duration::from_secs(30 * 60);
/// A longer time between two samples is a gap, after which the count starts again.
const GAP: Duration = Duration::from_secs(5 * 60);

/// CPU in use, reserved memory, and the bytes per second of disk and network.
pub(super) type Load = [u64; 4];

pub(super) fn combine(one: Load, other: Load, by: fn(u64, u64) -> u64) -> Load {
    std::array::from_fn(|at| by(one[at], other[at]))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Host {
    pub load: Load,
    /// Zero for a resource whose capacity is unknown.
    pub capacity: Load,
}

impl Host {
    /// The largest fraction of any one resource, in percent.
    pub fn share(&self) -> u64 {
        let shares = combine(self.load, self.capacity, |load, capacity| {
            load.saturating_mul(100).checked_div(capacity).unwrap_or(0)
        });
        shares.into_iter().max().unwrap_or(0)
    }

    fn with(self, load: Load, by: fn(u64, u64) -> u64) -> Self {
        Self { load: combine(self.load, load, by), ..self }
    }
}

pub(super) type Hosts = BTreeMap<NodeId, Host>;

/// A step that is allowed, and the load that it would take to the node `to`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Choice {
    pub cluster: ClusterId,
    pub action: Relief,
    pub to: NodeId,
    pub load: Load,
}

/// Chooses steps for the nodes in `choices`, in that order, and leaves the expected loads in `hosts`.
pub(super) fn choose_steps(hosts: &mut Hosts, choices: &[(NodeId, Vec<Choice>)]) -> Vec<RebalanceStep> {
    let mut steps = Vec::new();
    // A node that has been relieved may have room for the members of another one. The loop ends, because a cluster gets only one step.
    while let Some((after, more)) =
        choices.iter().find_map(|(node, choices)| relieve(hosts.clone(), *node, choices, &steps))
    {
        *hosts = after;
        steps.extend(more);
    }
    steps
}

fn relieve(
    mut hosts: Hosts,
    node: NodeId,
    choices: &[Choice],
    earlier: &[RebalanceStep],
) -> Option<(Hosts, Vec<RebalanceStep>)> {
    let began = Some(hosts.get(&node)?.share()).filter(|share| *share > BUSY_PERCENT)?;
    let mut steps: Vec<RebalanceStep> = Vec::new();
    while let Some(from) =
        hosts.get(&node).copied().filter(|from| from.share() > BUSY_PERCENT.min(began - GAIN_PERCENT))
    {
        let free =
            choices.iter().filter(|choice| !earlier.iter().chain(&steps).any(|step| step.cluster == choice.cluster));
        let outcomes = free.filter_map(|choice| {
            let left = from.with(choice.load, u64::saturating_sub);
            let joined = hosts.get(&choice.to)?.with(choice.load, u64::saturating_add);
            (left.share() < from.share() && joined.share() <= BUSY_PERCENT).then_some((choice, left, joined))
        });
        let best = outcomes.min_by_key(|(choice, left, joined)| {
            (matches!(choice.action, Relief::Move(_)), left.share().max(joined.share()), joined.share())
        });
        let Some((choice, left, joined)) = best else { break };
        let [from, to] = [(node, left), (choice.to, joined)].map(|(node, after)| {
            let before = hosts.insert(node, after).unwrap_or(after);
            ShareChange { node, before_percent: before.share(), after_percent: after.share() }
        });
        steps.push(RebalanceStep { cluster: choice.cluster, action: choice.action, from, to });
    }
    (hosts.get(&node)?.share() + GAIN_PERCENT <= began).then_some((hosts, steps))
}

/// The busy nodes, the busiest first.
pub(super) fn rank_busy(hosts: &Hosts) -> Vec<NodeId> {
    let mut busy: Vec<_> = hosts.iter().filter(|(_, host)| host.share() > BUSY_PERCENT).collect();
    busy.sort_by_key(|(_, host)| Reverse(host.share()));
    busy.into_iter().map(|(node, _)| *node).collect()
}

/// Since when each node has been busy in every sample. A new controller starts without it, and only waits longer.
#[derive(Clone, Debug, Default)]
pub struct BusyNodes {
    sampled: Tick,
    since: BTreeMap<NodeId, Tick>,
}

impl BusyNodes {
    pub(super) fn note(&mut self, hosts: &Hosts, now: Tick) {
        let since = |node| self.since.get(&node).copied().filter(|_| now.since(self.sampled) <= GAP).unwrap_or(now);
        *self = Self { sampled: now, since: rank_busy(hosts).into_iter().map(|node| (node, since(node))).collect() };
    }

    pub(super) fn is_due(&self, node: NodeId) -> bool {
        self.since.get(&node).is_some_and(|since| self.sampled.since(*since) >= BUSY_FOR)
    }
}

#[cfg(test)]
mod tests;
