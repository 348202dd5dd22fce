//! Tracks which keepers the controller reaches with Raft messages, and whether enough voters answer for a quorum. Logs each change once.
//!
//! A report does not prove that its node is reachable, because the node opens the connection for its reports itself.

use super::lines::{LineWatch, RaftRole};
use super::peers::{PeerAddress, Peers};
use super::witness::WitnessWatch;
use futures::future::join_all;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::record::Record;
use pgstead_types::{NodeId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

const CHECK_EVERY: Duration = Duration::from_millis(250);
/// A node counts as silent if its last answer is older than this. It covers several heartbeats, a slow disk, and a Raft election.
const SILENCE: Duration = Duration::from_secs(1);
/// A voter that answers counts as silent too if it has stored none of its missing entries for this long. A slow disk takes less.
const STALL: Duration = Duration::from_secs(5);
/// A node that does not answer Raft's messages is logged as unreachable once it has counted as silent for this long. With less, a busy host
/// would fill the daemon's log with changes between reachable and unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
/// A node asks its peers for routes and for the controller once that has counted as silent for this long. Most elections are over by then.
const MISSED_AFTER: Duration = Duration::from_millis(500);
/// How often a node that cannot reach a controller probes the voters.
const PROBE_EVERY: Duration = Duration::from_secs(2);
/// An election between distant regions can take several rounds. Until this time, voters that answer count as a quorum.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(15);

/// The latest result of the reachability check. Clones share it.
#[derive(Clone, Default)]
pub struct Reachability {
    seen: Arc<Mutex<Seen>>,
    pub witness: WitnessWatch,
}

#[derive(Clone, Default)]
struct Seen {
    /// On the controller: the nodes that do not answer its Raft messages, with the reason.
    unreached: BTreeMap<NodeId, String>,
    /// Whether Raft has no leader, or none that reaches this node.
    leaderless: bool,
    /// Why there is no quorum, according to this node's own check.
    lost: Option<String>,
    /// Why there is no quorum, according to the controller's last response to a report.
    controller_lost: Option<String>,
}

impl Reachability {
    pub fn unreached(&self) -> BTreeMap<NodeId, String> {
        self.seen(|seen| seen.unreached.clone())
    }
    pub fn controller_is_reachable(&self) -> bool {
        self.seen(|seen| !seen.leaderless)
    }
    /// Why the record cannot be changed now, with the names of the missing voters. `None` if there is a quorum.
    pub fn no_quorum(&self) -> Option<String> {
        self.seen(|seen| seen.lost.clone().or_else(|| seen.controller_lost.clone()))
    }
    pub fn note_controller_quorum(&self, no_quorum: Option<String>) {
        self.seen(|seen| seen.controller_lost = no_quorum);
    }
    fn seen<T>(&self, of: impl FnOnce(&mut Seen) -> T) -> T {
        of(&mut self.seen.lock().expect("nothing panics while it holds what was seen"))
    }

    pub async fn run(
        self,
        consensus: Consensus<TokioRuntime>,
        peers: Peers,
        lines: LineWatch,
        mut stop: watch::Receiver<bool>,
    ) {
        let mut silence = Silence::default();
        loop {
            let record = consensus.record();
            match consensus.leadership().am_leader {
                true => self.check_as_controller(&consensus, &peers, &record, &mut silence),
                false => self.check_as_follower(&consensus, &peers, &lines, &record, &mut silence).await,
            }
            let is_led = silence.of_controller.is_none() && self.no_quorum().is_none();
            let voters = consensus.membership().voters;
            let has_witness = record.witness.as_ref().is_some_and(|witness| voters.contains(&witness.id));
            lines.set_raft(RaftRole {
                misses_witness: has_witness && self.witness.answering(&record).is_none(),
                voters,
                controller: consensus.leadership().leader.filter(|_| is_led),
                misses_controller: silence.of_controller.is_some_and(|since| Tick::now().since(since) >= MISSED_AFTER),
            });
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                () = crate::host::pace::next_beat(CHECK_EVERY) => {}
            }
        }
    }

    fn check_as_controller(
        &self,
        consensus: &Consensus<TokioRuntime>,
        peers: &Peers,
        record: &Record,
        silence: &mut Silence,
    ) {
        let (now, me) = (Tick::now(), consensus.node());
        silence.of_controller = None;
        let heard = consensus.peers();
        let membership = consensus.membership();
        let lagging = heard.iter().filter(|(node, peer)| peer.lag_entries > 0 && membership.voters.contains(node));
        let stalled = silence.look_at_progress(lagging.map(|(node, peer)| (*node, peer.stored_entries)), now);
        let is_heard = |node: &NodeId| heard.get(node).and_then(|peer| peer.heard_ago).is_some_and(|ago| ago < SILENCE);
        let answers = |node: &NodeId| is_heard(node) && !stalled.contains(node);
        let silent = silence.look(
            record
                .nodes
                .keys()
                .filter(|node| **node != me && record.is_keeper(**node) && !record.is_locked_out(**node))
                .chain(record.witness.as_ref().map(|witness| &witness.id)),
            answers,
            now,
        );
        let before = self.unreached();
        let why = |node: &NodeId| match is_heard(node) {
            true => "it answers, but stores no change of the record".to_string(),
            false => peers.trouble(*node).unwrap_or_else(|| "it does not answer".to_string()),
        };
        let unreached: BTreeMap<NodeId, String> = silent.iter().map(|node| (*node, why(node))).collect();
        for (node, why) in unreached.iter().filter(|(node, _)| !before.contains_key(*node)) {
            tracing::warn!(node = %name(record, *node), %why, "a node cannot be reached");
        }
        for node in
            before.keys().filter(|node| !unreached.contains_key(*node) && record.node_or_witness(**node).is_some())
        {
            tracing::info!(node = %name(record, *node), "a node can be reached again");
        }
        let lost = (!membership.has_quorum_without(&silent)).then(|| no_quorum(record, &membership.voters, &silent));
        self.note(Seen { unreached, leaderless: false, lost, controller_lost: None });
    }

    async fn check_as_follower(
        &self,
        consensus: &Consensus<TokioRuntime>,
        peers: &Peers,
        lines: &LineWatch,
        record: &Record,
        silence: &mut Silence,
    ) {
        let now = Tick::now();
        silence.of_nodes.clear();
        let controller_lost = self.seen(|seen| seen.controller_lost.clone());
        let heard =
            consensus.leadership().leader.is_some() && consensus.leader_heard_ago().is_some_and(|ago| ago < SILENCE);
        if heard {
            silence.of_controller = None;
            return self.note(Seen { controller_lost, ..Seen::default() });
        }
        let since = *silence.of_controller.get_or_insert(now);
        if now.since(since) < UNREACHABLE_AFTER {
            return;
        }
        if record.deployment.is_none() {
            // This node has just joined and has not received the record, so it knows no voters to probe. Note only that it has no Raft
            // leader.
            return self.note(Seen { leaderless: true, ..Seen::default() });
        }
        if lines.way_to_controller().is_some() {
            // Only the line to the controller is broken. The word of a lost quorum could make an operator recover a healthy deployment.
            return self.note(Seen { leaderless: true, ..Seen::default() });
        }
        if silence.probed.is_some_and(|at| now.since(at) < PROBE_EVERY) {
            return;
        }
        silence.probed = Some(now);
        let membership = consensus.membership();
        let mut silent = silent_of(consensus.node(), peers, record, &membership.voters).await;
        silent.retain(|voter| Some(*voter) != self.witness.answering(record));
        let lost = match membership.has_quorum_without(&silent) {
            false => Some(no_quorum(record, &membership.voters, &silent)),
            true if now.since(since) < ELECTION_TIME_MAX => None,
            true => Some(
                "no node leads the Raft group, or none that reaches this one; an election takes a second".to_string(),
            ),
        };
        self.note(Seen { unreached: BTreeMap::new(), leaderless: true, lost, controller_lost: None });
    }

    fn note(&self, now: Seen) {
        let before = self.seen(|seen| std::mem::replace(seen, now.clone()));
        match (&before.lost, &now.lost) {
            (None, Some(why)) => tracing::error!("nothing can be recorded: {why}"),
            (Some(_), None) => tracing::info!("changes can be recorded again"),
            _ => {}
        }
    }
}

/// The times since which other nodes, or the controller, have been silent.
#[derive(Default)]
struct Silence {
    of_nodes: BTreeMap<NodeId, Tick>,
    /// For each voter that lacks entries: how many it has stored, and since when.
    stored: BTreeMap<NodeId, (u64, Tick)>,
    of_controller: Option<Tick>,
    /// When this node last probed the voters because no controller was reachable.
    probed: Option<Tick>,
}

impl Silence {
    /// Takes the voters that lack entries, each with the number that it has stored. Returns those that have stored none for `STALL`.
    fn look_at_progress(&mut self, lagging: impl Iterator<Item = (NodeId, u64)>, now: Tick) -> BTreeSet<NodeId> {
        let before = std::mem::take(&mut self.stored);
        let since = |node, count| before.get(&node).filter(|(had, _)| *had == count).map_or(now, |(_, since)| *since);
        self.stored = lagging.map(|(node, count)| (node, (count, since(node, count)))).collect();
        self.stored.iter().filter(|(_, (_, since))| now.since(*since) >= STALL).map(|(node, _)| *node).collect()
    }

    /// Updates the times of silence, and returns the nodes that have been silent for at least `UNREACHABLE_AFTER`.
    fn look<'a>(
        &mut self,
        nodes: impl Iterator<Item = &'a NodeId>,
        answers: impl Fn(&NodeId) -> bool,
        now: Tick,
    ) -> BTreeSet<NodeId> {
        let before = std::mem::take(&mut self.of_nodes);
        let silent = nodes.filter(|node| !answers(node));
        self.of_nodes = silent.map(|node| (*node, before.get(node).copied().unwrap_or(now))).collect();
        self.of_nodes
            .iter()
            .filter(|(_, since)| now.since(**since) >= UNREACHABLE_AFTER)
            .map(|(node, _)| *node)
            .collect()
    }
}

/// Voters whose daemons do not answer this node.
async fn silent_of(me: NodeId, peers: &Peers, record: &Record, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let others = voters.iter().filter(|node| **node != me);
    let probes = others.map(|node| async move {
        let Some(at) = record.nodes.get(node) else { return Some(*node) };
        (!peers.answers(&PeerAddress::from(at)).await).then_some(*node)
    });
    join_all(probes).await.into_iter().flatten().collect()
}

fn name(record: &Record, node: NodeId) -> String {
    record.node_or_witness(node).map_or_else(|| node.to_string(), |node| node.name.clone())
}

fn no_quorum(record: &Record, voters: &BTreeSet<NodeId>, silent: &BTreeSet<NodeId>) -> String {
    let missing: Vec<String> = voters.intersection(silent).map(|node| name(record, *node)).collect();
    format!("{} of {} voters do not answer: {}", missing.len(), voters.len(), missing.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_counts_after_a_while_and_an_answer_resets_it() {
        let nodes = [NodeId::from_u128(1), NodeId::from_u128(2)];
        let mut silence = Silence::default();
        let mut look = |answers: bool, ms| {
            silence.look(nodes.iter(), |node| *node == nodes[0] || answers, Tick::from_millis(ms)).len()
        };
        assert_eq!([look(false, 0), look(false, 2900), look(false, 3000)], [0, 0, 1]);
        assert_eq!([look(true, 3100), look(false, 3200), look(false, 6100), look(false, 6200)], [0, 0, 0, 1]);
    }
}
