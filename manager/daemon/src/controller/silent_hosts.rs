//! Finds a leader's silent host sooner than the fixed wait does (docs/decisions/0154-silent-hosts.md).
//!
//! When Raft's heartbeats have been missing for the patience, this node and the standbys' nodes listen for signs of life in one inquiry.
//! The controller watches the hosts of leaders in its region. The voters watch the controller while its host has a leader.

use super::handle::ControllerHandle;
use super::raft_leader_death::succeed_in_turn;
use super::signs_of_life::{LATE_MAX, LISTEN, Listener, Question, ROUND_TRIPS};
use crate::host::pace::next_beat;
use crate::network::peers::PeerAddress;
use crate::network::pulses::SILENCE_MAX;
use crate::tasks;
use futures::future::{join, join_all};
use pgstead_core::{Silence, leader_replaceable_early};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::{NodeId, Tick, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;

/// How soon a host is watched after it has got a leader.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The time for another node's answer beyond its window: for a connection, and for the probe of its standbys.
const ANSWER_TIME: Duration = Duration::from_millis(150);

pub async fn run(listener: Listener, controller: ControllerHandle, mut stop: watch::Receiver<bool>) {
    let mut inquired = BTreeMap::new();
    loop {
        let (now, mut next) = (Tick::now(), None::<Tick>);
        let (record, wall) = (listener.consensus.record(), WallTime::now());
        let default = controller.0.policy_under(&record).patience;
        let patience = |node| record.patience.wait_for(node, default, record.base_lease(), wall);
        for (node, allowance) in listener.peers.pulses().allowances(patience) {
            // The time has long passed if this process has stalled, or the two nodes no longer exchange heartbeats.
            if now.since(allowance.due) > LATE_MAX || !watches(&listener, node) {
                continue;
            }
            // The heartbeat that ends an inquiry sets a new time, which the loop must not miss.
            let look_at = if now < allowance.due { allowance.due } else { now + LATE_MAX * 2 };
            next = Some(next.map_or(look_at, |next| next.min(look_at)));
            if now >= allowance.due && inquired.insert(node, allowance.due) != Some(allowance.due) {
                tasks::spawn(inquire(listener.clone(), controller.clone(), node, allowance.window));
            }
        }
        drop(record);
        let pause = async {
            match next.filter(|at| at.since(now) <= LOOK_EVERY) {
                Some(at) => tokio::time::sleep(at.since(Tick::now())).await,
                None => next_beat(LOOK_EVERY).await,
            }
        };
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => return,
            () = pause => {}
        }
    }
}

fn led_from(record: &Record, node: NodeId) -> impl Iterator<Item = &ClusterRecord> {
    let clusters = record.clusters_on(node).map(|(cluster, _)| cluster);
    clusters.filter(move |cluster| leader_replaceable_early(cluster).is_some_and(|leader| leader.node == node))
}

/// Lines between regions break for moments, so only the fixed wait applies across them.
fn watches(Listener { consensus, .. }: &Listener, node: NodeId) -> bool {
    let (record, leadership) = (consensus.record(), consensus.leadership());
    let region = |node: NodeId| record.nodes.get(&node).map(|node| &node.region);
    (leadership.am_leader || leadership.leader == Some(node))
        && region(node) == region(consensus.node())
        && led_from(&record, node).next().is_some()
}

async fn inquire(listener: Listener, controller: ControllerHandle, node: NodeId, window: Duration) {
    let Listener { consensus, peers, .. } = &listener;
    let (since, me, record, membership) = (Tick::now(), consensus.node(), consensus.record(), consensus.membership());
    let is_controller = consensus.leadership().leader == Some(node);
    if !membership.voters.contains(&me) {
        return;
    }
    let mut asked = BTreeSet::new();
    for cluster in led_from(&record, node) {
        asked.extend(cluster.members.values().map(|member| member.node));
    }
    if is_controller {
        asked.extend(membership.voters.iter().copied());
    }
    asked.retain(|other| ![me, node].contains(other));
    let others: Vec<PeerAddress> = asked.iter().filter_map(|id| record.nodes.get(id)).map(PeerAddress::from).collect();
    let question = Question { node, window_ms: u64::try_from(window.as_millis()).unwrap_or(u64::MAX) };
    let call = || LISTEN.within(window + ANSWER_TIME).plus_round_trips(2 * ROUND_TRIPS);
    let answers = join_all(others.iter().map(|other| peers.ask(other, call(), &question)));
    let (own, answers) = join(listener.listen(me, question), answers).await;
    let Some(mut witnesses) = own else { return };
    let mut unconvinced = membership.voters.clone();
    unconvinced.remove(&me);
    for (other, answer) in others.iter().zip(answers) {
        match answer {
            Ok(Some(more)) => {
                // A node speaks only for its own standbys.
                let is_there = |id| record.clusters_on(other.node).any(|(_, member)| member.id == id);
                witnesses.extend(more.into_iter().filter(|(standby, _)| is_there(*standby)));
                unconvinced.remove(&other.node);
            }
            Ok(None) => return,
            // The standbys of a node that gives no answer count by their reports, as without an inquiry.
            Err(_) => {}
        }
    }
    let took = Tick::now().since(since);
    if witnesses.is_empty() || took >= SILENCE_MAX || peers.pulses().is_heard_since(node, since) {
        return;
    }
    // A controller that hears no majority may be the one that is cut off. The witness's answers are not noted.
    if !is_controller {
        unconvinced.retain(|voter| !record.is_witness(*voter) && !peers.pulses().is_heard_since(*voter, since));
    }
    if !membership.has_quorum_without(&unconvinced) {
        return;
    }
    let name = record.nodes.get(&node).map_or("?", |node| node.name.as_str());
    let (took_ms, standbys) = (took.as_millis() as u64, witnesses.len());
    tracing::warn!(node = %name, took_ms, standbys, "a host has given no sign of life in an inquiry; if it had only paused, choose a longer `pgstead patience`");
    controller.note_silence(Silence { node, since, witnesses: witnesses.into_iter().collect() });
    if is_controller {
        succeed_in_turn(consensus, node, peers.round_trips()).await;
    }
}
