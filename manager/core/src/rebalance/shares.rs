//! The arithmetic of rebalancing: dominant shares, and the choice of steps that lower them.
//!
//! A step only leaves a node that is busy, and never makes its target busy. So under a steady load no step is ever undone.
//! Use and reserved memory are judged apart, because a switchover changes no reservation.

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
const MEMORY: usize = 1;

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

    /// The dominant share without reserved memory.
    fn share_in_use(&self) -> u64 {
        let mut host = *self;
        host.load[MEMORY] = 0;
        host.share()
    }

    fn with(self, load: Load, by: fn(u64, u64) -> u64) -> Self {
        Self { load: combine(self.load, load, by), ..self }
    }
}

pub(super) type Hosts = BTreeMap<NodeId, Host>;

type Measure = fn(&Host) -> u64;

/// A step that is allowed, and the load that it would take to the node `to`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Choice {
    pub cluster: ClusterId,
    pub action: Relief,
    pub to: NodeId,
    pub load: Load,
}

impl Choice {
    fn share_of_target(&self, target: &Host) -> u64 {
        match self.action {
            Relief::SwitchOver(_) => target.share_in_use(),
            Relief::Move(_) => target.share(),
        }
    }
}

/// Chooses steps for the nodes in `choices`, first against their use and then against their reservations, and leaves the expected loads in `hosts`.
pub(super) fn choose_steps(hosts: &mut Hosts, choices: &[(NodeId, Vec<Choice>)]) -> Vec<RebalanceStep> {
    let mut steps = Vec::new();
    // A node that has been relieved may have room for the members of another one. The loop ends, because a cluster gets only one step.
    let measures: [Measure; 2] = [Host::share_in_use, Host::share];
    while let Some((after, more)) = measures.into_iter().find_map(|share| {
        choices.iter().find_map(|(node, choices)| relieve(hosts.clone(), *node, share, choices, &steps))
    }) {
        *hosts = after;
        steps.extend(more);
    }
    steps
}

fn relieve(
    mut hosts: Hosts,
    node: NodeId,
    share: Measure,
    choices: &[Choice],
    earlier: &[RebalanceStep],
) -> Option<(Hosts, Vec<RebalanceStep>)> {
    let began = Some(share(hosts.get(&node)?)).filter(|share| *share > BUSY_PERCENT)?;
    let mut steps: Vec<RebalanceStep> = Vec::new();
    while let Some(from) = hosts.get(&node).copied().filter(|from| share(from) > BUSY_PERCENT.min(began - GAIN_PERCENT))
    {
        let free =
            choices.iter().filter(|choice| !earlier.iter().chain(&steps).any(|step| step.cluster == choice.cluster));
        let outcomes = free.filter_map(|choice| {
            let left = from.with(choice.load, u64::saturating_sub);
            let joined = hosts.get(&choice.to)?.with(choice.load, u64::saturating_add);
            (share(&left) < share(&from) && choice.share_of_target(&joined) <= BUSY_PERCENT)
                .then_some((choice, left, joined))
        });
        let best = outcomes.min_by_key(|(choice, left, joined)| {
            let joined = choice.share_of_target(joined);
            (matches!(choice.action, Relief::Move(_)), share(left).max(joined), joined)
        });
        let Some((choice, left, joined)) = best else { break };
        let target = hosts.insert(choice.to, joined).unwrap_or(joined);
        hosts.insert(node, left);
        let from = ShareChange { node, before_percent: share(&from), after_percent: share(&left) };
        let [before_percent, after_percent] = [target, joined].map(|host| choice.share_of_target(&host));
        let to = ShareChange { node: choice.to, before_percent, after_percent };
        steps.push(RebalanceStep { cluster: choice.cluster, action: choice.action, from, to });
    }
    (share(hosts.get(&node)?) + GAIN_PERCENT <= began).then_some((hosts, steps))
}

/// The busy nodes, the busiest first. Nodes that are busy only by their reservations come last.
pub(super) fn rank_busy(hosts: &Hosts) -> Vec<NodeId> {
    let mut busy: Vec<_> = hosts.iter().filter(|(_, host)| host.share() > BUSY_PERCENT).collect();
    busy.sort_by_key(|(_, host)| Reverse((host.share_in_use() > BUSY_PERCENT, host.share())));
    busy.into_iter().map(|(node, _)| *node).collect()
}

/// Since when each node has been busy by its use in every sample. A new controller starts without it, and only waits longer.
///
/// Reservations do not count. They last, so any short peak of load on a well-filled node would cause a step.
#[derive(Clone, Debug, Default)]
pub struct BusyNodes {
    sampled: Tick,
    since: BTreeMap<NodeId, Tick>,
}

impl BusyNodes {
    pub(super) fn note(&mut self, hosts: &Hosts, now: Tick) {
        let since = |node| self.since.get(&node).copied().filter(|_| now.since(self.sampled) <= GAP).unwrap_or(now);
        let busy = hosts.iter().filter(|(_, host)| host.share_in_use() > BUSY_PERCENT);
        *self = Self { sampled: now, since: busy.map(|(node, _)| (*node, since(*node))).collect() };
    }

    pub(super) fn is_due(&self, node: NodeId) -> bool {
        self.since.get(&node).is_some_and(|since| self.sampled.since(*since) >= BUSY_FOR)
    }
}

#[cfg(test)]
mod tests;
