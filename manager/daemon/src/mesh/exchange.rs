//! Takes plans from the record, and gets this node's offer into it.
//!
//! The controller cannot dial a new node behind NAT before the mesh is up. Such a node therefore asks the others for the plan.

use super::handle::{Mesh, Part};
use super::plan::IssuedPlan;
use crate::network::calls::Call;
use crate::network::peers::{PeerAddress, Peers};
use crate::network::reachability::Reachability;
use futures::future::join_all;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::network::mesh::{MeshChange, MeshOffer, MeshState, StateAsked};
use pgstead_types::network::settings::NetworkChange;
use pgstead_types::record::Command;
use pgstead_types::{NodeId, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Gets a node's key and addresses recorded, and tells it those of the others.
pub const OFFER: Call<Offered, Answer> = Call::new("/internal/mesh/offer", CALL_TIMEOUT);
pub const STATE: Call<StateAsked, MeshState> = Call::new("/internal/mesh/state", CALL_TIMEOUT);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// A test of the way outside takes up to 3 s.
const OUTSIDE_TIMEOUT: Duration = Duration::from_secs(6);
const ASK_EVERY: Duration = Duration::from_millis(500);

#[derive(Clone, Serialize, Deserialize)]
pub struct Offered {
    node: NodeId,
    /// `None` from a node that has no `[mesh]` any more.
    offer: Option<MeshOffer>,
}

#[derive(Serialize, Deserialize)]
pub struct Answer {
    issued: Option<IssuedPlan>,
    refusal: Option<String>,
}

/// The mesh of this node, with the means to reach the record and the other nodes.
#[derive(Clone)]
pub struct Exchange {
    pub mesh: Mesh,
    pub consensus: Consensus<TokioRuntime>,
    pub peers: Peers,
}

impl Exchange {
    /// Runs no timer while the record has this node's offer, or has no mesh. `joined_by` are the nodes that the join has named.
    pub(super) async fn follow(&self, reachability: Reachability, joined_by: Vec<PeerAddress>) {
        let (mut records, mut own) = (self.consensus.watch_record(), self.mesh.own.subscribe());
        loop {
            let record = records.get();
            self.take_plan(IssuedPlan::of(&record, self.consensus.recovery()));
            let offer = own.borrow_and_update().as_ref().map(|own| own.offer.clone());
            let (me, takes_part) = (self.mesh.me, offer.is_some());
            let recorded = self.mesh.plans.borrow().plan.as_ref().map(|plan| plan.offer_of(me).cloned());
            // A host that has `[mesh]` and a trouble keeps its entry.
            let must_offer =
                recorded.is_some_and(|held| held != offer) && (takes_part || self.mesh.config.mesh.is_none());
            let must_ask = must_offer || (takes_part && !record.nodes.contains_key(&me));
            if must_ask {
                self.offer(Offered { node: me, offer }, &reachability, &joined_by).await;
            } else {
                self.mesh.note(Part::Record, None);
            }
            tokio::select! {
                changed = records.wait_until(|next| next.revision != record.revision) => if changed.is_err() { return },
                _ = own.changed() => {}
                () = tokio::time::sleep(ASK_EVERY), if must_ask => {}
            }
        }
    }

    /// Takes a plan of this node's Raft group, unless a newer one is known. A record that is still catching up must not undo a peer's plan.
    fn take_plan(&self, issued: Option<IssuedPlan>) {
        let Some(issued) = issued.filter(|issued| issued.recovery == self.consensus.recovery()) else { return };
        self.mesh.plans.send_if_modified(|held| {
            let is_newer = issued.recovery != held.recovery || issued.revision > held.revision;
            let is_news = is_newer && (issued.plan != held.plan || issued.recovery != held.recovery);
            if is_newer {
                *held = issued;
            }
            is_news
        });
    }

    async fn offer(&self, offered: Offered, reachability: &Reachability, joined_by: &[PeerAddress]) {
        let (record, leadership) = (self.consensus.record(), self.consensus.leadership());
        let mut answers: Vec<Answer> = Vec::new();
        if leadership.am_leader {
            answers.push(self.answer(self.mesh.me, offered).await);
        } else {
            let all = joined_by.iter().cloned().chain(record.keeper_nodes().map(PeerAddress::from));
            let mut known: BTreeMap<NodeId, PeerAddress> = all.map(|peer| (peer.node, peer)).collect();
            let controller = leadership.leader.filter(|_| reachability.controller_is_reachable());
            known.retain(|node, _| *node != self.mesh.me && controller.is_none_or(|controller| controller == *node));
            let mut calls = Vec::new();
            for peer in known.values() {
                calls.push(self.peers.ask(peer, OFFER, &offered));
            }
            answers.extend(join_all(calls).await.into_iter().flatten());
        }
        self.mesh.note(Part::Record, answers.iter().find_map(|answer| answer.refusal.clone()));
        for answer in answers {
            self.take_plan(answer.issued);
        }
    }

    /// Handles an offer that the node `caller` has sent. A node may pass on the first offer of another, which may not reach the controller.
    pub async fn answer(&self, caller: NodeId, offered: Offered) -> Answer {
        let (record, leadership) = (self.consensus.record(), self.consensus.leadership());
        let recorded = record.mesh().map(|mut mesh| mesh.nodes.remove(&offered.node).map(|node| node.offer));
        let (is_first, is_own) = (recorded == Some(None), caller == offered.node);
        let mut refusal = None;
        if recorded.is_some_and(|held| held != offered.offer) {
            let controller = leadership.leader.and_then(|leader| record.nodes.get(&leader)).map(PeerAddress::from);
            if leadership.am_leader && (is_own || is_first) {
                refusal = self.propose(MeshChange::Offer { node: offered.node, offer: offered.offer }).await;
            } else if let Some(controller) = controller.filter(|_| is_own && is_first)
                && let Ok(answer) = self.peers.ask(&controller, OFFER, &offered).await
            {
                return answer;
            }
        }
        Answer { issued: IssuedPlan::of(&self.consensus.record(), self.consensus.recovery()), refusal }
    }

    /// Returns the record's refusal. The callers repeat a proposal that has failed for another reason.
    pub(super) async fn propose(&self, change: MeshChange) -> Option<String> {
        let command = Command::Network { at: WallTime::now(), change: NetworkChange::Mesh(change) };
        self.consensus.propose(command, PROPOSE_TIMEOUT).await.ok()?.err().map(|refusal| refusal.to_string())
    }

    pub async fn own_state(&self, asked: StateAsked) -> MeshState {
        match asked {
            StateAsked::AsSeen => self.mesh.state(),
            StateAsked::WithOutside => self.mesh.state_with_outside().await,
        }
    }

    /// The states of all nodes that answer.
    pub async fn states(&self, asked: StateAsked) -> BTreeMap<NodeId, MeshState> {
        let record = self.consensus.record();
        let calls = Vec::from_iter(record.accepted_nodes().map(|node| self.state_of(PeerAddress::from(node), asked)));
        join_all(calls).await.into_iter().flatten().collect()
    }

    async fn state_of(&self, peer: PeerAddress, asked: StateAsked) -> Option<(NodeId, MeshState)> {
        if peer.node == self.mesh.me {
            return Some((peer.node, self.own_state(asked).await));
        }
        let call = if asked == StateAsked::WithOutside { STATE.within(OUTSIDE_TIMEOUT) } else { STATE };
        Some((peer.node, self.peers.ask(&peer, call, &asked).await.ok()?))
    }
}
