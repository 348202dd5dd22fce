//! All pairs of this node: which probes to send, what a received probe means, and what follows for the kernel and the operator. Pure.

use super::faults::Fault;
use super::pair::{End, Pair, Reached};
use super::plan::Plan;
use super::probe::{DIRECT, Probe};
use super::setup::Steering;
use pgstead_types::network::mesh::{PathHealth, Tunnel, is_in_network};
use pgstead_types::{NodeId, Tick};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// Every fifth probe has the size of the MTU.
const LARGE_EVERY: u64 = 5;
const IP_AND_UDP_HEADER_BYTES: usize = 28;
/// A fault becomes a finding when it has lasted this long. Handshakes and changes of path take less.
const FAULT_AFTER: Duration = Duration::from_secs(3);

struct Peer {
    pair: Pair,
    relays: Vec<u8>,
}

pub struct Tunnels {
    me: NodeId,
    plan: Plan,
    session: u64,
    round: u64,
    peers: BTreeMap<NodeId, Peer>,
    faults: BTreeMap<Fault, Tick>,
}

impl Tunnels {
    /// `steering` is the state that the kernel has from the daemon's last run.
    pub fn new(me: NodeId, plan: Plan, steering: &BTreeMap<NodeId, Steering>, session: u64) -> Self {
        let peer = |id: NodeId| {
            let held = steering.get(&id).copied().unwrap_or_default();
            let end = if plan.number(me) < plan.number(id) { End::Chooses } else { End::Follows };
            let pair = Pair::new(end, held.relay.map_or(DIRECT, |relay| plan.number(relay)), held.carries_traffic);
            (id, Peer { pair, relays: plan.relays(me, id) })
        };
        let peers = plan.peers(me).map(|(id, _)| peer(id)).collect();
        Self { me, plan, session, round: 0, peers, faults: BTreeMap::new() }
    }

    /// A peer keeps its state, unless one end has a new number, key or address.
    pub fn on_plan(&mut self, plan: &Plan) {
        let identity = |plan: &Plan, id: NodeId| {
            let offer = plan.offer_of(id)?;
            Some((plan.network, plan.number(id), offer.public_key.clone(), offer.address))
        };
        let is_same = |id: NodeId| identity(&self.plan, id) == identity(plan, id);
        let mut next = Self::new(self.me, plan.clone(), &BTreeMap::new(), self.session);
        for (id, held) in std::mem::take(&mut self.peers) {
            if let Some(peer) = next.peers.get_mut(&id).filter(|_| is_same(id) && is_same(self.me)) {
                peer.pair = held.pair;
            }
        }
        (self.plan, self.peers) = (next.plan, next.peers);
    }

    fn full_size(&self) -> usize {
        usize::from(self.plan.mtu).saturating_sub(IP_AND_UDP_HEADER_BYTES)
    }

    pub fn on_datagram(&mut self, source: Ipv4Addr, message: &[u8], now: Tick) {
        let ([_, _, first_hop, sender], full_size) = (source.octets(), self.full_size());
        let Some(probe) = Probe::decode(message).filter(|_| is_in_network(self.plan.network, source)) else { return };
        let path = if first_hop == self.plan.number(self.me) { DIRECT } else { first_hop };
        if let Some(peer) = self.plan.numbered(sender).and_then(|sender| self.peers.get_mut(&sender)) {
            peer.pair.on_probe(path, probe, message.len() >= full_size, now);
        }
    }

    pub fn on_checked(&mut self, peer: NodeId, reached: Reached, now: Tick) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.pair.on_checked(reached, now);
        }
    }

    /// Decides for all pairs, and returns the probes to send.
    pub fn next_round(&mut self, now: Tick) -> Vec<(Ipv4Addr, Vec<u8>)> {
        let plan = &self.plan;
        let has_changed_over = |id: &NodeId| plan.nodes.get(id).is_some_and(|node| node.mesh.has_changed_over);
        for (id, peer) in &mut self.peers {
            peer.pair.is_needed = !plan.are_strangers(self.me, *id);
            peer.pair.decide(&peer.relays, has_changed_over(&self.me) && has_changed_over(id), now);
        }
        let since = |fault: Fault| (fault, self.faults.get(&fault).copied().unwrap_or(now));
        self.faults = self.find_faults(now).into_iter().map(since).collect();

        let bytes = if self.round.is_multiple_of(LARGE_EVERY) { self.full_size() } else { 0 };
        self.round += 1;
        let direct = self.peers.iter().filter(|(_, peer)| peer.pair.health(DIRECT) == PathHealth::Healthy);
        let reaches = direct.map(|(id, _)| plan.number(*id)).collect();
        let mut probes = Vec::new();
        for (id, Peer { pair, relays }) in self.peers.iter().filter(|(_, peer)| !peer.pair.rests(now)) {
            let message = Probe { session: self.session, round: self.round, reaches, ..pair.probe(now) }.encode(bytes);
            let number = plan.number(*id);
            let in_use = Some(pair.path).filter(|path| !relays.contains(path) && plan.numbered(*path).is_some());
            for first_hop in relays.iter().copied().chain(in_use).chain([number]) {
                probes.push((plan.probe_address(first_hop, number), message.clone()));
            }
        }
        probes
    }

    /// The peers whose check over TCP is due, each with its daemon's address and the health of its path.
    pub fn begin_checks(&mut self, now: Tick) -> Vec<(NodeId, SocketAddr, PathHealth)> {
        let mut due = Vec::new();
        for (id, node) in self.plan.peers(self.me) {
            if let Some(Peer { pair, .. }) = self.peers.get_mut(&id)
                && pair.try_begin_check(now)
            {
                due.push((id, (node.mesh.offer.address, node.daemon_port).into(), pair.health(pair.path)));
            }
        }
        due
    }

    fn find_faults(&self, now: Tick) -> Vec<Fault> {
        let has_endpoint = |id: NodeId| self.plan.offer_of(id).is_some_and(|offer| offer.endpoint.is_some());
        let mut faults = Vec::new();
        for (&id, Peer { pair, relays }) in &self.peers {
            let (direct, in_use) = (pair.health(DIRECT), pair.health(pair.path));
            // Both ends see the same faults of a path. The one that chooses reports them.
            let reports = self.plan.number(self.me) < self.plan.number(id);
            if direct == PathHealth::DropsLargePackets || in_use == PathHealth::DropsLargePackets {
                faults.extend(reports.then_some(Fault::DropsLargePackets(id)));
            } else if in_use == PathHealth::Silent {
                // A peer that is silent inside and outside is down or cut off. Other findings say that.
                faults.extend((!pair.carries_traffic).then_some(Fault::NoPath(id)));
            } else if !pair.is_proven() {
                faults.push(Fault::TcpBlocked(id));
            } else if reports && direct == PathHealth::Silent && (has_endpoint(self.me) || has_endpoint(id)) {
                faults.extend(self.plan.numbered(pair.path).map(|relay| Fault::Relayed { peer: id, relay }));
            }
            let silent = relays.iter().filter(|relay| pair.health(**relay) == PathHealth::Silent);
            for relay in silent.filter_map(|relay| self.plan.numbered(*relay)) {
                let to_relay = self.peers.get(&relay).filter(|to| to.pair.health(DIRECT) == PathHealth::Healthy);
                if to_relay.and_then(|to| to.pair.said(now)).is_some_and(|said| said.reaches.has(self.plan.number(id)))
                {
                    faults.push(Fault::RelayBlocked(relay));
                }
            }
        }
        faults
    }

    pub fn lasting_faults(&self, now: Tick) -> Vec<Fault> {
        self.faults.iter().filter(|(_, since)| now.since(**since) >= FAULT_AFTER).map(|(fault, _)| *fault).collect()
    }

    pub fn seen(&self) -> BTreeMap<NodeId, Tunnel> {
        let tunnel = |pair: &Pair| Tunnel {
            relay: self.plan.numbered(pair.path),
            health: pair.health(pair.path),
            is_proven: pair.is_proven(),
            carries_traffic: pair.carries_traffic,
        };
        self.peers.iter().map(|(id, peer)| (*id, tunnel(&peer.pair))).collect()
    }

    pub fn steering(&self) -> BTreeMap<NodeId, Steering> {
        let steering = |tunnel: Tunnel| Steering { relay: tunnel.relay, carries_traffic: tunnel.carries_traffic };
        self.seen().into_iter().map(|(id, tunnel)| (id, steering(tunnel))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::plan::testing::{id, plan};
    use std::collections::BTreeSet;

    /// Runs all nodes for ten seconds. `passes` gets the numbers of a probe's sender, first hop and receiver.
    fn run(regions: &str, passes: impl Fn(u8, u8, u8) -> bool) -> (Vec<Tunnels>, Tick) {
        let mut nodes = start(&plan(regions));
        go_on(&mut nodes, 0, passes);
        (nodes, Tick::from_millis(10_000))
    }

    fn start(plan: &Plan) -> Vec<Tunnels> {
        Vec::from_iter(plan.nodes.keys().map(|node| Tunnels::new(*node, plan.clone(), &BTreeMap::new(), 1)))
    }

    /// Returns the pairs of numbers that have sent a probe in the last round.
    fn go_on(nodes: &mut [Tunnels], from_second: u64, passes: impl Fn(u8, u8, u8) -> bool) -> BTreeSet<(u8, u8)> {
        let (plan, count, mut probing) = (nodes[0].plan.clone(), nodes.len() as u8, BTreeSet::new());
        for now in (0..100).map(|round| Tick::from_millis(from_second * 1000 + round * 100)) {
            probing.clear();
            for from in 1..=count {
                let node = &mut nodes[usize::from(from) - 1];
                for (peer, _, health) in node.begin_checks(now) {
                    let reached = if health == PathHealth::Healthy { Reached::Inside } else { Reached::OnlyOutside };
                    node.on_checked(peer, reached, now);
                }
                for (address, message) in node.next_round(now) {
                    let [_, _, first, to] = address.octets();
                    probing.insert((from.min(to), from.max(to)));
                    if passes(from, first, to) {
                        nodes[usize::from(to) - 1].on_datagram(plan.probe_address(first, from), &message, now);
                    }
                }
            }
        }
        probing
    }

    #[test]
    fn workers_probe_each_other_only_while_they_share_a_cluster_or_their_check_fails() {
        let mut plan = plan("abcd");
        (2..=4).for_each(|worker| plan.nodes.get_mut(&id(worker)).unwrap().partners = Some(BTreeSet::new()));
        let (mut nodes, with_keeper) = (start(&plan), BTreeSet::from([(1, 2), (1, 3), (1, 4)]));
        assert_eq!(go_on(&mut nodes, 0, |_, _, _| true), with_keeper);
        assert!(nodes[1].seen().values().all(|tunnel| tunnel.is_proven && tunnel.carries_traffic));

        // One end has the newer record.
        plan.nodes.get_mut(&id(2)).unwrap().partners = Some([id(3)].into());
        nodes[1].on_plan(&plan);
        assert_eq!(go_on(&mut nodes, 10, |_, _, _| true), &with_keeper | &BTreeSet::from([(2, 3)]));
        assert!(nodes[1].seen()[&id(3)].is_proven && nodes[2].seen()[&id(2)].is_proven);

        nodes[2].on_checked(id(4), Reached::Nowhere, Tick::from_millis(20_000));
        let is_cut = |one: u8, other: u8| (one.min(other), one.max(other)) == (3, 4);
        assert!(go_on(&mut nodes, 20, |from, first, to| !is_cut(from, first) && !is_cut(first, to)).contains(&(3, 4)));
        assert!(nodes[2].steering()[&id(4)].relay.is_some());
    }

    fn faults((nodes, now): &(Vec<Tunnels>, Tick)) -> Vec<Vec<Fault>> {
        nodes.iter().map(|node| node.lasting_faults(*now)).collect()
    }

    #[test]
    fn of_four_nodes_a_pair_with_a_one_way_cut_agrees_on_a_relay() {
        let world = run("abcd", |from, first, to| (from, first) != (4, 1) && (first, to) != (4, 1));
        let (there, back) = (world.0[0].steering()[&id(4)], world.0[3].steering()[&id(1)]);
        assert!(there == back && there.carries_traffic);
        let relayed = Fault::Relayed { peer: id(4), relay: there.relay.unwrap() };
        assert_eq!(faults(&world), [vec![relayed], vec![], vec![], vec![]]);
    }

    #[test]
    fn two_nodes_behind_nat_use_a_relay_without_a_finding() {
        let world = run("aBC", |from, first, to| (from == 1 && first == to) || first == 1);
        assert_eq!(world.0[1].steering()[&id(3)], Steering { relay: Some(id(1)), carries_traffic: true });
        assert!(faults(&world).concat().is_empty());
    }

    #[test]
    fn a_relay_that_does_not_forward_and_a_closed_port_are_named() {
        let blocked = run("abc", |_, first, to| first != 2 || to == 2);
        assert_eq!(faults(&blocked), [vec![Fault::RelayBlocked(id(2))], vec![], vec![Fault::RelayBlocked(id(2))]]);
        let closed = run("abc", |from, first, to| ![from, first, to].contains(&3));
        assert_eq!(faults(&closed)[0], [Fault::NoPath(id(3))]);
        assert!(!closed.0[0].steering()[&id(3)].carries_traffic);
    }

    #[test]
    fn a_new_plan_resets_only_the_peer_whose_address_has_changed() {
        let (mut nodes, _) = run("abc", |_, _, _| true);
        let mut next = plan("abcd");
        next.nodes.get_mut(&id(3)).unwrap().mesh.offer.address = Ipv4Addr::new(10, 0, 0, 33);
        nodes[0].on_plan(&next);
        let carried = Vec::from_iter(nodes[0].steering().into_values().map(|peer| peer.carries_traffic));
        assert_eq!(carried, [true, false, false]);
    }
}
