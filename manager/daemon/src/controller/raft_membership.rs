//! Keeps Raft's membership in line with the record. Every keeper is at least a learner, and placement chooses the voters.
//! Runs on the controller.

use super::keepers::KeeperChoice;
use super::seat::Seat;
use crate::network::lines::LineWatch;
use crate::network::peers::Peers;
use pgstead_consensus::{Consensus, MembershipError, RaftAddress, TokioRuntime};
use pgstead_core::{voters_to_survive, wanted_voters};
use pgstead_types::record::{NodeRecord, Record};
use pgstead_types::survival::Survive;
use pgstead_types::{Finding, FindingCode, NodeId, Tick};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;

const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the membership is checked while the record does not change. A learner may have caught up, or a change may have failed.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The shorter interval while a node that should be a voter is not one yet. Until it is, Raft tolerates fewer node failures.
const CHECK_SOON: Duration = Duration::from_millis(200);

/// The minimum time between two transfers of Raft leadership by one node, so that nodes cannot pass it around without end.
const MOVE_EVERY: Duration = Duration::from_secs(5);
/// Raft leadership is transferred only to a voter that has answered within this time.
const REACHABLE_WITHIN: Duration = Duration::from_secs(1);
/// A Raft learner that has been silent for this long is not chosen as a voter when the voters must be spread across zones or regions.
const LEARNER_SILENCE_MAX: Duration = Duration::from_secs(10);

/// The nodes that should be Raft voters but are not.
pub fn not_voting(record: &Record, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    wanted_voters(record).difference(voters).copied().collect()
}

/// The finding of a reachable node that should vote and does not.
pub fn catching_up(node: &NodeRecord) -> Finding {
    let text = format!(
        "{} becomes a voter when it has caught up with the record. Until then, the record tolerates fewer node failures",
        node.name
    );
    Finding::info(FindingCode::NotVotingYet, text).on_node(node.id)
}

/// The finding of an unreachable node that should vote and does not.
pub fn absent(record: &Record, node: &NodeRecord) -> Finding {
    let name = &node.name;
    let removal = format!("run `pgstead node drain {name}` and then `pgstead node remove {name}`");
    let mut recoveries = record.clusters.values().filter_map(|cluster| cluster.recovered.as_ref());
    let finding = match recoveries.any(|recovered| recovered.lost.contains(&node.id)) {
        true => Finding::warning(
            FindingCode::NodeDeclaredLost,
            format!("{name} was declared lost when the record was recovered, and has no vote; {removal}"),
        ),
        false => Finding::info(
            FindingCode::NotVotingYet,
            format!(
                "{name} should be a voter but is unreachable, so the record tolerates fewer node failures. Start its \
                 daemon. If the host is lost for good, {removal}"
            ),
        ),
    };
    finding.on_node(node.id)
}

/// The voters that lead a cluster. `None` during a failover or switchover: the current controller already has the members' reports, and
/// finishes sooner than another would.
fn leading_nodes(record: &Record, voters: &BTreeSet<NodeId>) -> Option<BTreeSet<NodeId>> {
    let leads = |node: &NodeId| {
        let mut active = record.clusters_on(*node).filter(|(cluster, _)| cluster.check_active().is_ok());
        active.any(|(cluster, _)| cluster.leader().is_some_and(|leader| leader.node == *node))
    };
    record.unsettled_clusters().next().is_none().then(|| voters.iter().copied().filter(leads).collect())
}

pub async fn run(consensus: Consensus<TokioRuntime>, peers: Peers, lines: LineWatch, mut stop: watch::Receiver<bool>) {
    let mut choice = KeeperChoice::new(peers);
    let mut seat = Seat::default();
    let mut record = consensus.watch_record();
    let mut moved: Option<Tick> = None;
    let mut logged_reason = String::new();
    loop {
        // Read the record's nodes before adjusting Raft's membership. A node that joins during the adjustment then shows up as a change,
        // and wakes this loop at once.
        let (nodes, keepers, survives) =
            (record.get().nodes.clone(), record.get().keepers.clone(), record.get().survives());
        let had_witness = record.get().witness.is_some();
        if consensus.leadership().am_leader {
            let adjusted = adjust(&consensus, &mut choice).await.map_err(|why| why.to_string());
            // Log each reason only once, because the loop retries constantly.
            if let Err(why) = adjusted.as_ref()
                && *why != logged_reason
            {
                tracing::info!(%why, "the set of voters does not match its target yet");
            }
            let is_adjusted = adjusted.is_ok();
            logged_reason = adjusted.err().unwrap_or_default();
            if is_adjusted
                && moved.is_none_or(|at| Tick::now().since(at) >= MOVE_EVERY)
                && hand_over(&consensus, &mut seat, &lines).await
            {
                moved = Some(Tick::now());
            }
        } else {
            seat = Seat::default();
        }
        let goes = record.get().maintenance.is_away(consensus.node());
        let settled = record.get().is_excerpt() || not_voting(&record.get(), &consensus.membership().voters).is_empty();
        let settled = settled && !(goes && consensus.leadership().am_leader);
        let me = consensus.node();
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => return,
            changed = record.wait_until(|record| {
                record.nodes != nodes || record.keepers != keepers || record.survives() != survives
                    || record.maintenance.is_away(me) != goes || record.witness.is_some() != had_witness
            }) => if changed.is_err() { return },
            () = tokio::time::sleep(if settled { crate::host::pace::calc_next_beat(CHECK_EVERY) } else { CHECK_SOON }) => {}
        }
    }
}

/// Takes the vote from a node that is about to be removed, if the other reachable voters are no majority. A removed node is cut off and
/// exits, so Raft could not do that afterwards, and the quorum would be lost.
pub async fn release_needed_vote(
    consensus: &Consensus<TokioRuntime>,
    node: NodeId,
    mut unreachable: BTreeSet<NodeId>,
) -> Result<(), MembershipError> {
    let membership = consensus.membership();
    let has_quorum = membership.has_quorum_without(&unreachable);
    unreachable.insert(node);
    // A witness always gives its vote up first. A site may have been lost too recently to count as unreachable.
    let is_voting_witness = consensus.record().is_witness(node) && membership.voters.contains(&node);
    if !is_voting_witness && (!has_quorum || membership.has_quorum_without(&unreachable)) {
        return Ok(());
    }
    let others = membership.voters.iter().copied().filter(|voter| *voter != node).collect();
    consensus.change_voters(others, CHANGE_TIMEOUT).await
}

/// Transfers Raft leadership to a better node, if there is one. Returns whether a transfer was started.
async fn hand_over(consensus: &Consensus<TokioRuntime>, seat: &mut Seat, lines: &LineWatch) -> bool {
    let mut voters = consensus.membership().voters;
    voters.retain(|voter| !consensus.record().is_witness(*voter));
    let (me, peers) = (consensus.node(), consensus.peers());
    let answers =
        |voter: &NodeId| peers.get(voter).and_then(|it| it.heard_ago).is_some_and(|ago| ago < REACHABLE_WITHIN);
    // The next controller would not know when the voter fell silent. It would restart the wait for the failover, and record no false alarm.
    let is_one_silent = voters.iter().any(|voter| *voter != me && !answers(voter));
    if seat.is_new(Tick::now()) && is_one_silent && !consensus.record().maintenance.is_away(me) {
        return false;
    }
    let Some(mut led) = leading_nodes(&consensus.record(), &voters) else { return false };
    // A host that is about to go down is a worse place than one that leads a cluster.
    let away =
        BTreeSet::from_iter(voters.iter().copied().filter(|voter| consensus.record().maintenance.is_away(*voter)));
    led.extend(&away);
    if voters.is_subset(&led) {
        led = away;
    }
    let Some(to) = seat.better(me, &voters, &led, &lines.matrix(), Tick::now()) else { return false };
    // Transfer Raft leadership only to a voter that is reachable and has the whole Raft log, because nothing can be recorded until that
    // voter has taken over.
    if !answers(&to) || peers.get(&to).is_some_and(|peer| peer.lag_entries > 0) {
        return false;
    }
    tracing::info!(%to, "handing the controller over to a node that leads no cluster, or is nearer to a majority");
    match consensus.transfer_leadership(to).await {
        Ok(()) => true,
        Err(why) => {
            tracing::info!(%why, "the controller stays here");
            false
        }
    }
}

async fn adjust(consensus: &Consensus<TokioRuntime>, choice: &mut KeeperChoice) -> Result<(), MembershipError> {
    drop_locked_out(consensus, &consensus.record()).await?;
    choice.ensure_recorded(consensus).await?;
    let record = consensus.record();
    let nodes: Vec<&NodeRecord> =
        record.nodes.values().filter(|node| record.is_keeper(node.id) && !record.is_locked_out(node.id)).collect();
    let witness = record.witness_node();
    for node in nodes.into_iter().chain(witness.as_ref()) {
        let address = RaftAddress { host: node.host.clone(), port: node.port };
        consensus.add_learner(node.id, address, CHANGE_TIMEOUT).await?;
    }
    let now = consensus.membership();
    let heard = consensus.peers();
    let silence = |node| match node == consensus.node() || now.voters.contains(&node) {
        true => Some(Duration::ZERO),
        false => heard.get(&node)?.heard_ago,
    };
    let wanted = possible_voters(&record, record.survives(), silence);
    if (now.voters != wanted || now.changing) && !wanted.is_empty() {
        tracing::info!(voters = wanted.len(), "changing the voters");
        consensus.change_voters(wanted, CHANGE_TIMEOUT).await?;
    }
    let mut gone = now.learners.clone();
    gone.retain(|node| !(record.is_witness(*node) || (record.nodes.contains_key(node) && record.is_keeper(*node))));
    for gone in &gone {
        consensus.remove_learner(*gone, CHANGE_TIMEOUT).await?;
    }
    Ok(())
}

/// Takes locked-out nodes out of the Raft group before any other change. This needs only the present voters, whereas promoting a learner
/// may fail for a long time, and no secret can be changed until the node is out.
async fn drop_locked_out(consensus: &Consensus<TokioRuntime>, record: &Record) -> Result<(), MembershipError> {
    let now = consensus.membership();
    let staying: BTreeSet<NodeId> = now.voters.iter().copied().filter(|node| !record.is_locked_out(*node)).collect();
    if staying != now.voters {
        consensus.change_voters(staying, CHANGE_TIMEOUT).await?;
    }
    for node in now.addresses.keys() {
        if record.is_locked_out(*node) {
            consensus.remove_learner(*node, CHANGE_TIMEOUT).await?;
        }
    }
    Ok(())
}

/// Chooses Raft's voters only among the nodes that answer. A silent learner would block every membership change: it may have abandoned its
/// join, or be down and so keep the majority of voters in one zone.
fn possible_voters(
    record: &Record,
    survive: Survive,
    silence: impl Fn(NodeId) -> Option<Duration>,
) -> BTreeSet<NodeId> {
    let mut answering = record.clone();
    answering.nodes =
        record.nodes.values().filter(|node| record.is_keeper(node.id)).map(|node| (node.id, node.clone())).collect();
    answering.witness.take_if(|witness| silence(witness.id).is_none_or(|ago| ago >= LEARNER_SILENCE_MAX));
    let is_spread = !survive.is_host() || answering.witness.is_some();
    answering.nodes.retain(|node, _| silence(*node).is_some_and(|ago| !is_spread || ago < LEARNER_SILENCE_MAX));
    voters_to_survive(&answering, survive)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::WallTime;

    fn nodes(count: u128) -> Record {
        let mut record = Record::default();
        for n in 1..=count {
            let node = NodeRecord {
                id: NodeId::from_u128(n),
                name: format!("n{n}"),
                host: format!("127.0.{n}.1"),
                port: 7480,
                region: "r".into(),
                zone: "z".into(),
                labels: Default::default(),
                client_address: None,
                processor: Default::default(),
                postgres_majors: vec![15],
                pools: vec![],
                joined_at: WallTime(n as i64),
                service: Default::default(),
            };
            record.nodes.insert(node.id, node);
        }
        record
    }

    #[test]
    fn an_odd_number_of_the_oldest_nodes_votes() {
        for (nodes_there, voters) in [(1, 1), (2, 2), (3, 3), (4, 3), (5, 5), (9, 5)] {
            assert_eq!(wanted_voters(&nodes(nodes_there)).len(), voters, "{nodes_there} nodes");
        }
    }

    #[test]
    fn a_large_deployment_has_five_voters_and_two_spares_and_keeps_them() {
        let set = |numbers: &[u128]| -> BTreeSet<NodeId> { numbers.iter().copied().map(NodeId::from_u128).collect() };
        let large = |count| {
            let mut record = nodes(count);
            (record.form, record.trust.keys_enforced) = (pgstead_types::record::FLEET, true);
            record
        };
        let (voters, mut record) = (set(&[1, 2, 3, 4, 5]), large(17));
        assert_eq!(pgstead_core::wanted_keepers(&large(16), &voters, |_| true), set(&[]));
        record.keepers.chosen = pgstead_core::wanted_keepers(&record, &voters, |node| !set(&[2, 6]).contains(&node));
        assert_eq!(record.keepers.chosen, set(&[1, 2, 3, 4, 5, 7, 8]));
        assert_eq!(pgstead_core::wanted_keepers(&record, &voters, |_| true), record.keepers.chosen, "node 6 is back");
        record.keepers.max = 3;
        assert_eq!(pgstead_core::wanted_keepers(&record, &voters, |_| true), voters, "the votes go first");
        assert_eq!(pgstead_core::wanted_keepers(&record, &wanted_voters(&record), |_| true), set(&[1, 2, 3]));
    }

    #[test]
    fn an_unreachable_learner_does_not_keep_the_voters_in_one_zone() {
        let mut record = nodes(6);
        for (node, zone) in record.nodes.values_mut().zip("aaabcc".chars()) {
            node.zone = zone.into();
        }
        let voters = |last| {
            let silence = |node| Some(if node == NodeId::from_u128(6) { last } else { Duration::ZERO });
            possible_voters(&record, Survive::Zone, silence)
        };
        assert_eq!(voters(Duration::ZERO), [1, 2, 4, 5, 6].map(NodeId::from_u128).into());
        assert_eq!(voters(LEARNER_SILENCE_MAX), [1, 4, 5].map(NodeId::from_u128).into());
    }
}
