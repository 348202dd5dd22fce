//! Everything that a host knows of its lines and has heard from its peers, and the sums of it for the gateway and the operator. Pure.

use super::directories::Directories;
use super::line::{Line, WORD_LASTS};
use super::messages::{Note, Ping};
use super::targets::{RaftRole, always_pings};
use pgstead_types::network::directory::{Directory, DirectoryVersion};
use pgstead_types::network::edges::EdgeStatus;
use pgstead_types::network::lines::{LineMatrix, LineSeen, LineState, Lines, PeerLine};
use pgstead_types::{NodeId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a host measures after an operator or a peer has asked for its lines.
const ON_DEMAND_FOR: Duration = Duration::from_secs(5);

/// The last word of a peer, from its ping or from its answer.
#[derive(Default)]
pub struct Heard {
    pub at: Tick,
    pub note: Note,
    stamp: u64,
    /// The stamp of this host's note that the peer holds.
    holds: u64,
    directory: DirectoryVersion,
}

#[derive(Default)]
pub struct Table {
    pub me: NodeId,
    pub directories: Directories,
    pub raft: RaftRole,
    /// Whether this host's gateway serves. `None` just after the daemon's start.
    pub serves: Option<bool>,
    /// This host's status, if it is an edge.
    pub edge: Option<EdgeStatus>,
    /// The lines to the nodes that this host pings.
    pub lines: BTreeMap<NodeId, Line>,
    pub heard: BTreeMap<NodeId, Heard>,
    /// When this host began to ping. `None` while it does not.
    pub pings_since: Option<Tick>,
    asked_by_operator: Option<Tick>,
    asked_by_peer: Option<Tick>,
}

impl Table {
    pub fn new(me: NodeId) -> Self {
        Self { me, ..Self::default() }
    }

    pub fn directory(&self) -> &Directory {
        &self.directories.newest().directory
    }

    fn is_edge(&self, host: NodeId) -> bool {
        self.directory().nodes.get(&host).is_some_and(|host| host.is_edge)
    }

    pub fn on_operator_asked(&mut self, now: Tick) {
        self.asked_by_operator = Some(now);
    }

    /// A peer's request is not passed on. Otherwise two nodes would keep each other pinging for ever.
    fn wants_lines(&self, now: Tick) -> bool {
        self.raft.misses_controller || self.asked_by_operator.is_some_and(|at| now.since(at) < ON_DEMAND_FOR)
    }

    pub fn should_ping(&self, now: Tick) -> bool {
        let is_asked = self.asked_by_peer.is_some_and(|at| now.since(at) < ON_DEMAND_FOR);
        is_asked || self.wants_lines(now) || always_pings(self.directory())
    }

    /// The next ping to a peer, or the answer to its ping.
    pub fn ping_for(&self, peer: NodeId, now: Tick) -> Ping {
        let (heard, note) = (self.heard.get(&peer), self.own_note(now));
        let stamp = note.stamp();
        Ping {
            directory: self.directories.own().version,
            wants_lines: self.wants_lines(now),
            holds: heard.map_or(0, |heard| heard.stamp),
            note: heard.is_none_or(|heard| heard.holds != stamp).then_some((stamp, note)),
        }
    }

    /// Takes a peer's ping or answer. Returns whether it has news.
    pub fn on_ping(&mut self, from: NodeId, ping: Ping, now: Tick) -> bool {
        if from == self.me || !self.directory().nodes.contains_key(&from) {
            return false;
        }
        if ping.wants_lines {
            self.asked_by_peer = Some(now);
        }
        // All workers ping the keepers while they miss the controller. A keeper answers them, and keeps none of their notes.
        if self.directory().has_workers() && !self.lines.contains_key(&from) && !self.is_edge(from) && ping.wants_lines
        {
            return self.pings_since.is_none();
        }
        let heard = self.heard.entry(from).or_default();
        let has_news = ping.note.is_some() || ping.directory != heard.directory;
        (heard.at, heard.holds, heard.directory) = (now, ping.holds, ping.directory);
        if let Some(note) = ping.note {
            (heard.stamp, heard.note) = note;
        }
        has_news || (ping.wants_lines && self.pings_since.is_none())
    }

    /// The notes of the peers that were heard in the last seconds.
    fn fresh_notes(&self, now: Tick) -> impl Iterator<Item = (NodeId, &Note)> {
        let fresh = self.heard.iter().filter(move |(_, heard)| now.since(heard.at) < WORD_LASTS);
        fresh.map(|(peer, heard)| (*peer, &heard.note))
    }

    fn state_of(&self, node: NodeId, now: Tick) -> LineState {
        self.lines.get(&node).map(|line| line.seen(now).state).unwrap_or_default()
    }

    /// The notes of the nodes that this host can call now.
    fn reachable_notes(&self, now: Tick) -> impl Iterator<Item = (NodeId, &Note)> {
        self.fresh_notes(now).filter(move |(peer, _)| self.state_of(*peer, now) == LineState::Up)
    }

    /// The reachable node with the newest directory, if this host should fetch that. Nodes in `except` are passed over.
    pub fn best_source(&self, except: &BTreeSet<NodeId>, now: Tick) -> Option<NodeId> {
        // In a busy fleet some keeper is always a moment ahead, and the node's own record follows anyway.
        if self.directory().has_workers() && !self.raft.misses_controller && !self.is_edge(self.me) {
            return None;
        }
        let peers = self.reachable_notes(now).filter(|(peer, _)| !except.contains(peer));
        let offers = peers.filter_map(|(peer, _)| Some((self.heard.get(&peer)?.directory, peer)));
        offers.filter(|(version, peer)| self.directories.wants(self.me, *peer, *version)).max().map(|(_, peer)| peer)
    }

    /// A reachable peer that hears a controller, and that controller, while this node hears none.
    pub fn way_to_controller(&self, now: Tick) -> Option<(NodeId, NodeId)> {
        let own = self.directories.own().version.recovery;
        let is_of_own_group = |peer: &NodeId| self.heard.get(peer).is_some_and(|heard| heard.directory.recovery == own);
        let ways = self.reachable_notes(now).filter_map(|(peer, note)| Some((peer, note.controller?)));
        let ways = ways.filter(|(peer, controller)| is_of_own_group(peer) && *controller != self.me);
        ways.min_by_key(|(peer, controller)| peer != controller).filter(|_| self.raft.misses_controller)
    }

    fn own_lines(&self, now: Tick) -> BTreeMap<NodeId, LineSeen> {
        self.lines.iter().map(|(node, line)| (*node, line.seen(now))).collect()
    }

    /// The hosts that this one pings, and the edges.
    fn watched(&self) -> impl Iterator<Item = NodeId> {
        let edges = self.directory().nodes.iter().filter(|(_, host)| host.is_edge).map(|(id, _)| id);
        self.lines.keys().chain(edges).copied()
    }

    fn own_note(&self, now: Tick) -> Note {
        let gateways = self.watched().filter_map(|host| Some((host, self.serves_by_own_word(host, now)?)));
        Note {
            serves: self.serves,
            controller: self.raft.controller,
            lines: self.own_lines(now),
            gateways: gateways.collect(),
            edge: self.edge.clone(),
        }
    }

    /// Whether a host's gateway serves, by that host's word to this one. `None` if this host cannot tell.
    fn serves_by_own_word(&self, host: NodeId, now: Tick) -> Option<bool> {
        let (since, heard) = (self.pings_since?, self.heard.get(&host));
        let is_gone = match self.lines.get(&host) {
            Some(line) => line.is_gone(now),
            None if self.is_edge(host) && !self.is_edge(self.me) => {
                now.since(heard.map_or(since, |heard| heard.at)) >= WORD_LASTS
            }
            None => return None,
        };
        if is_gone { Some(false) } else { heard?.note.serves }
    }

    /// One host that hears a serving gateway outweighs all that do not, so a broken line leaves the answer the same everywhere.
    fn unhealthy_gateways(&self, now: Tick) -> BTreeSet<NodeId> {
        let witnesses: Vec<&Note> =
            self.fresh_notes(now).filter(|(peer, _)| !self.is_edge(*peer)).map(|(_, note)| note).collect();
        let is_unhealthy = |host: &NodeId| {
            let of_others = witnesses.iter().filter_map(|note| note.gateways.get(host).copied());
            let serves =
                if *host == self.me { self.serves } else { of_others.chain(self.serves_by_own_word(*host, now)).max() };
            serves == Some(false)
        };
        let told = witnesses.iter().flat_map(|note| note.gateways.keys().copied());
        let known: BTreeSet<NodeId> = told.chain(self.watched()).chain([self.me]).collect();
        known.into_iter().filter(|host| self.directory().nodes.contains_key(host)).filter(is_unhealthy).collect()
    }

    pub fn matrix(&self, now: Tick) -> LineMatrix {
        let mut matrix: LineMatrix = self.fresh_notes(now).map(|(peer, note)| (peer, note.lines.clone())).collect();
        matrix.insert(self.me, self.own_lines(now));
        let hosts = &self.directory().nodes;
        matrix.values_mut().for_each(|row| row.retain(|to, _| hosts.contains_key(to)));
        matrix.retain(|from, row| hosts.contains_key(from) && !row.is_empty());
        matrix
    }

    pub fn for_gateway(&self, now: Tick) -> Lines {
        if self.pings_since.is_none() {
            return Lines::default();
        }
        let matrix = self.matrix(now);
        let peer_line = |(node, seen): (&NodeId, &LineSeen)| {
            let row = matrix.get(node).filter(|_| seen.state != LineState::Down).into_iter().flatten();
            let up = row.filter(|(_, line)| line.state == LineState::Up);
            let reaches_us = up.filter_map(|(to, line)| Some((*to, line.round_trip_us?))).collect();
            (*node, PeerLine { state: seen.state, round_trip_us: seen.round_trip_us, reaches_us })
        };
        // An edge does not know the voters, and counts all nodes that it pings.
        let voters: Vec<&NodeId> =
            if self.is_edge(self.me) { self.lines.keys().collect() } else { self.raft.voters.iter().collect() };
        let missed = voters.iter().filter(|voter| self.state_of(***voter, now) == LineState::Down).count();
        Lines {
            peers: matrix.get(&self.me).into_iter().flatten().map(peer_line).collect(),
            unhealthy_gateways: self.unhealthy_gateways(now),
            region_round_trips_us: self.region_round_trips(&matrix),
            misses_most_voters: 2 * (missed + usize::from(self.raft.misses_witness)) > voters.len(),
        }
    }

    /// The shortest round trip between each two regions. An edge's measurement counts only for a pair that no node has measured.
    fn region_round_trips(&self, matrix: &LineMatrix) -> BTreeMap<String, BTreeMap<String, u32>> {
        let hosts = &self.directory().nodes;
        let mut shortest: BTreeMap<(&String, &String), (bool, u32)> = BTreeMap::new();
        for (from, to, line) in matrix.iter().flat_map(|(from, row)| row.iter().map(move |(to, line)| (from, to, line)))
        {
            let (Some(from), Some(to), Some(took)) = (hosts.get(from), hosts.get(to), line.round_trip_us) else {
                continue;
            };
            for pair in [(&from.region, &to.region), (&to.region, &from.region)] {
                let held = shortest.entry(pair).or_insert((true, u32::MAX));
                *held = (from.is_edge, took).min(*held);
            }
        }
        let mut regions: BTreeMap<String, BTreeMap<String, u32>> = BTreeMap::new();
        for ((from, to), (_, took)) in shortest.into_iter().filter(|((from, to), _)| from != to) {
            regions.entry(from.clone()).or_default().insert(to.clone(), took);
        }
        regions
    }
}

#[cfg(test)]
mod tests;
