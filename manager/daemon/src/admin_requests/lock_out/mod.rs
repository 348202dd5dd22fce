//! Locks a compromised node out: checks the request, cuts the node off, and proposes the entry. No step contacts that node.
//! The controller's task `lock_outs` does the rest.

pub mod findings;
mod preflight;

use super::node_backend::NodeBackend;
use crate::network::address_check;
use crate::network::calls::Call;
use crate::network::peers::PeerAddress;
use async_trait::async_trait;
use futures::future::{join, join_all};
use pgstead_api::backend::Rejected;
use pgstead_api::lock_outs::LockOutService;
use pgstead_api::view::LockOutCheckView;
use pgstead_core::members_behind_lock_out;
use pgstead_types::record::{ClusterChange, Command, NodeRecord, Record};
use pgstead_types::trust::change::TrustChange;
use pgstead_types::trust::lock_out::FollowUp;
use pgstead_types::{ClusterId, NodeId, Tick, WallTime};
use preflight::{Preflight, addresses_to_deny};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// How long the nodes refuse a node whose lock-out is not recorded yet. It covers an election and the entry. If the lock-out fails, the
/// node returns after this time.
pub const PROVISIONAL_CUT: Duration = Duration::from_secs(40);
/// Cuts a node off for a short time, because an operator is about to lock it out. The record then makes the cut final.
pub const CUT: Call<(), ()> = Call::new("/internal/nodes/{node}/cut", Duration::from_secs(3));
const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a request waits for Raft to drop the node, and for members to load the lock-out. Both take about a second.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_AGAIN: Duration = Duration::from_millis(100);

#[async_trait]
impl LockOutService for NodeBackend {
    async fn check_lock_out(&self, node: NodeId) -> Result<LockOutCheckView, Rejected> {
        Ok(self.preflight(node).await.0)
    }

    async fn elect_without(&self, node: NodeId) -> Result<NodeId, Rejected> {
        self.check_and_cut(node).await?;
        let mut leadership = self.consensus.watch_leadership();
        let elected = leadership.wait_until(|now| now.leader.is_some_and(|leader| leader != node));
        let elected = tokio::time::timeout(ELECTION_TIMEOUT, elected).await;
        elected.ok().and_then(Result::ok).and_then(|now| now.leader).ok_or_else(|| Rejected::NoQuorum {
            why: "the other voters have not elected a controller, so the node is not locked out; check the network \
                  between them, and try again"
                .into(),
        })
    }

    async fn lock_out(&self, node: NodeId) -> Result<(), Rejected> {
        if !self.consensus.record().is_locked_out(node) {
            let denied = self.check_and_cut(node).await?;
            let change = TrustChange::LockOut { node, denied };
            self.propose(Command::Trust { at: WallTime::now(), change }).await?;
        }
        // The answer lists the drop as open work if this wait ends first.
        let mut record = self.consensus.watch_record();
        let dropped = record.wait_until(|record| record.trust.lock_outs.still_in_raft().next().is_none());
        let _ = tokio::time::timeout(SETTLE_TIMEOUT, dropped).await;
        Ok(())
    }

    async fn close_follow_up(&self, done: FollowUp) -> Result<(), Rejected> {
        let change = TrustChange::CloseFollowUps { done: [done].into() };
        self.propose(Command::Trust { at: WallTime::now(), change }).await.map(drop)
    }
}

impl NodeBackend {
    /// The forecast, and the addresses to deny.
    async fn preflight(&self, node: NodeId) -> (LockOutCheckView, BTreeSet<IpAddr>) {
        self.await_first_reports().await;
        let (record, me) = (self.consensus.record(), self.consensus.node());
        let others: Vec<&NodeRecord> = record.accepted_nodes().filter(|other| other.id != node).collect();
        let addresses: Vec<PeerAddress> = others.iter().map(|other| PeerAddress::from(*other)).collect();
        let answers = join_all(addresses.iter().map(|to| self.peers.answers(to)));
        let resolved = join_all(others.iter().map(|other| address_check::resolve(&other.host)));
        let (answers, of_others) = join(answers, resolved).await;
        let answering = others.iter().zip(answers).filter(|(other, answers)| *answers || other.id == me);
        let witness = self.reachability.witness.answering(&record);
        let answering: BTreeSet<NodeId> = answering.map(|(other, _)| other.id).chain(witness).collect();
        let own = match record.nodes.get(&node) {
            Some(held) => address_check::resolve(&held.host).await,
            None => Vec::new(),
        };
        let denied = addresses_to_deny(&own, &of_others);
        let preflight = Preflight {
            record: &record,
            node,
            membership: &self.consensus.membership(),
            answering: &answering,
            observed: &self.controller.view().unwrap_or_default().observed,
            policy: &self.policy,
            denied: &denied,
        };
        (preflight.view(), denied.clone())
    }

    /// Refuses the lock-out, or makes every reachable node cut the node off. The node then neither leads Raft nor receives the entries
    /// that follow. Returns the addresses to deny.
    async fn check_and_cut(&self, node: NodeId) -> Result<BTreeSet<IpAddr>, Rejected> {
        let (check, denied) = self.preflight(node).await;
        if let Some(why) = check.refused.into_iter().next() {
            return Err(Rejected::Conflict { why });
        }
        let (record, me) = (self.consensus.record(), self.consensus.node());
        tracing::warn!(node = %check.node.name, "cutting a compromised node off");
        self.peers.keys().cut_for(node, PROVISIONAL_CUT);
        let others = record.accepted_nodes().filter(|other| other.id != node && other.id != me);
        let others: Vec<PeerAddress> = others.map(PeerAddress::from).collect();
        // A node that misses this request learns of the lock-out from the record.
        join_all(others.iter().map(|to| self.peers.ask(to, CUT.of(node), &()))).await;
        Ok(denied)
    }

    /// Holds a new password back until the cluster's members have cut every locked-out host off. Its verifier travels in their WAL.
    pub(crate) async fn await_lock_out(&self, cluster: ClusterId, change: &ClusterChange) -> Result<(), Rejected> {
        let record = self.consensus.record();
        let Some(lock_out) = record.trust.lock_outs.all.last().filter(|_| adds_password(&record, cluster, change))
        else {
            return Ok(());
        };
        let until = Tick::now() + SETTLE_TIMEOUT;
        loop {
            let (held, view) = (self.cluster(cluster)?, self.controller.view().ok_or(Rejected::NotController)?);
            // A node that has confirmed the lock-out once need not do so again for each new controller.
            let is_unheard = |node| {
                let open = FollowUp::Inform { node, serial: lock_out.serial };
                self.consensus.record().trust.lock_outs.open.contains(&open)
            };
            let behind = members_behind_lock_out(&held, &view.observed, &self.policy, lock_out.serial);
            let names: Vec<&str> =
                behind.iter().filter(|member| is_unheard(member.node)).map(|member| member.name.as_str()).collect();
            if names.is_empty() {
                return Ok(());
            }
            if Tick::now() >= until {
                return Err(Rejected::Conflict {
                    why: format!(
                        "{} may still send WAL to the locked-out node {}, so no password is changed yet; check that \
                         the daemons of these members run, and try again",
                        names.join(", "),
                        lock_out.name
                    ),
                });
            }
            tokio::time::sleep(CHECK_AGAIN).await;
        }
    }
}

/// Whether the change gives a role a password that Postgres does not have yet.
fn adds_password(record: &Record, cluster: ClusterId, change: &ClusterChange) -> bool {
    let Some(held) = record.clusters.get(&cluster) else { return false };
    let adds_consumer = |password: &Option<_>| password.is_some() && held.secrets.consumer_password.is_none();
    match change {
        ClusterChange::ChangePassword { password, .. } => password.is_some(),
        ClusterChange::UpdateSpec { consumer_password, .. }
        | ClusterChange::ChangeMembers { consumer_password, .. } => adds_consumer(consumer_password),
        ClusterChange::ChangeSettings { consumer_password, passwords, .. } => {
            adds_consumer(consumer_password) || passwords.keys().any(|role| held.password(role).is_none())
        }
        _ => false,
    }
}
