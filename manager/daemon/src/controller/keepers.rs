//! Records which nodes keep the full record. `raft_membership` then makes them the Raft group. Runs on the controller.

use crate::network::peers::{PeerAddress, Peers};
use futures::future::join_all;
use pgstead_consensus::{Consensus, ProposeError, TokioRuntime};
use pgstead_types::network::settings::NetworkChange;
use pgstead_types::record::Command;
use pgstead_types::{NodeId, Tick, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A spare that is unreachable for this long is replaced. It outlasts a reboot, because each new keeper is one more host with all secrets.
const SPARE_SILENCE_MAX: Duration = Duration::from_secs(600);
/// A worker that did not answer is no candidate for this long.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(60);

pub(super) struct KeeperChoice {
    peers: Peers,
    unanswered: BTreeMap<NodeId, Tick>,
}

impl KeeperChoice {
    pub fn new(peers: Peers) -> Self {
        Self { peers, unanswered: BTreeMap::new() }
    }

    pub async fn ensure_recorded(&mut self, consensus: &Consensus<TokioRuntime>) -> Result<(), ProposeError> {
        let (record, at) = (consensus.record(), WallTime::now());
        self.unanswered.retain(|_, asked| Tick::now().since(*asked) < ASK_AGAIN_AFTER);
        let is_available = |node| match record.notices.unreachable.get(&node) {
            Some(since) => record.is_keeper(node) && at < since.plus(SPARE_SILENCE_MAX),
            None => !self.unanswered.contains_key(&node),
        };
        let chosen = pgstead_core::wanted_keepers(&record, &consensus.membership().voters, is_available);
        if chosen == record.keepers.chosen {
            return Ok(());
        }
        // A report does not prove that the controller can reach a node, and Raft needs that.
        let new: Vec<PeerAddress> = chosen
            .iter()
            .filter(|node| !record.is_keeper(**node))
            .filter_map(|node| record.nodes.get(node))
            .map(Into::into)
            .collect();
        let answers = join_all(new.iter().map(|to| self.peers.answers(to))).await;
        if answers.contains(&false) {
            self.unanswered.extend(
                new.iter().zip(answers).filter(|(_, answered)| !answered).map(|(to, _)| (to.node, Tick::now())),
            );
            return Ok(());
        }
        // After a refusal, the next call chooses from the newer record.
        consensus
            .propose(Command::Network { at, change: NetworkChange::ChooseKeepers { chosen } }, PROPOSE_TIMEOUT)
            .await
            .map(drop)
    }
}
