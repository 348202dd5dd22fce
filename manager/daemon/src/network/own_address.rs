//! Keeps this node's address in the record up to date. If `node.toml` names another host or port than the record, the node announces the
//! new address to all keepers until it is recorded. Raft's membership and connection strings then follow the record.
//!
//! The node also announces its address while it cannot reach a controller, because the other nodes may still use an old one.

use super::address_check::Greeted;
use super::calls::Call;
use super::peers::{PeerAddress, Peers};
use super::reachability::Reachability;
use crate::host::config::NodeConfig;
use crate::host::files::Layout;
use crate::host::identity;
use crate::host::identity::NodeIdentity;
use anyhow::bail;
use futures::future::join_all;
use pgstead_api::client::Profile;
use pgstead_api::servers::authority;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::WallTime;
use pgstead_types::record::SITES;
use pgstead_types::record::{Command, NodeRecord, OPERATOR, Record};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
pub const GREET: Call<NodeRecord, Greeted> = Call::new("/internal/greeting", PROPOSE_TIMEOUT);
/// For daemons that do not know [`GREET`].
pub const RECORD_NODE: Call<NodeRecord, ()> = Call::new("/internal/node", PROPOSE_TIMEOUT);
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub struct OwnAddress {
    pub config: NodeConfig,
    pub layout: Layout,
    pub identity: NodeIdentity,
    pub consensus: Consensus<TokioRuntime>,
    pub peers: Peers,
    pub reachability: Reachability,
}

impl OwnAddress {
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        // Cache the node's description. Reading each Postgres version starts a process, and the versions do not change while the daemon
        // runs.
        let mut about = None;
        let mut logged_reason = String::new();
        loop {
            let told = self.keep(&mut about).await;
            // Log each reason why this node's address is not recorded only once, because the reason may last for days.
            let why = told.err().map(|error| format!("{error:#}")).unwrap_or_default();
            if why != logged_reason && !why.is_empty() {
                tracing::warn!("the deployment does not know this node's address yet: {why}");
            }
            logged_reason = why;
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                () = crate::host::pace::next_beat(CHECK_EVERY) => {}
            }
        }
    }

    async fn keep(&self, about: &mut Option<NodeRecord>) -> anyhow::Result<()> {
        let record = self.consensus.record();
        self.forget_moves(&record);
        let held = record.nodes.get(&self.identity.node);
        let now = match about {
            Some(now) => now,
            None => about.insert(identity::describe(&self.config, self.identity.node, WallTime(0))?),
        };
        // Take two fields from the record, because the node cannot know them: its join time, and the service state that an operator has
        // set.
        let mut now = held.map_or_else(
            || now.clone(),
            |held| NodeRecord { joined_at: held.joined_at, service: held.service, ..now.clone() },
        );
        // An older voter would drop the labels.
        if record.has_format(OPERATOR) {
            now.labels = self.config.labels.iter().cloned().collect();
        }
        match held.filter(|_| !record.has_format(SITES)) {
            Some(held) => now.processor = held.processor.clone(),
            // A node without a copy of the record must not erase what the record has.
            None => now.client_address = self.config.client_address,
        }
        let is_recorded = held == Some(&now);
        // A node that has just joined is not in its own copy of the record yet. It waits for the controller to replicate the entry.
        if (is_recorded || held.is_none()) && self.reachability.controller_is_reachable() {
            return Ok(());
        }
        if let Some(held) = held {
            self.correct_profile(held)?;
        }
        self.announce(&record, now, is_recorded).await
    }

    /// Replaces this node's old address in the operator's profile, `admin.json`, which exists on the first node.
    fn correct_profile(&self, held: &NodeRecord) -> anyhow::Result<()> {
        let url = |host: &str, port| format!("https://{}", authority(host, port));
        let (before, now) = (url(&held.host, held.port), url(&self.config.host, self.config.port));
        let path = self.layout.admin_profile();
        if before == now || !path.exists() {
            return Ok(());
        }
        let mut profile = Profile::load(&path)?;
        if profile.servers.contains(&before) {
            profile.servers.iter_mut().filter(|server| **server == before).for_each(|server| server.clone_from(&now));
            profile.save(&path)?;
        }
        Ok(())
    }

    async fn announce(&self, record: &Record, now: NodeRecord, is_recorded: bool) -> anyhow::Result<()> {
        if self.consensus.leadership().am_leader {
            self.consensus.propose(Command::UpdateNode { at: WallTime::now(), node: now }, PROPOSE_TIMEOUT).await??;
            return Ok(());
        }
        let joined_by = self.identity.peers.iter();
        let mut known: BTreeMap<_, _> = joined_by
            .map(|peer| (peer.node, PeerAddress { node: peer.node, host: peer.host.clone(), port: peer.port }))
            .chain(record.keeper_nodes().map(|node| (node.id, PeerAddress::from(node))))
            .collect();
        known.remove(&self.identity.node);
        // If the record already has this node's new address, announce it only to the voters, which can elect a controller.
        let voters = self.consensus.membership().voters;
        known.retain(|node, _| !record.removed_nodes.contains(node) && (!is_recorded || voters.contains(node)));
        // Contact all nodes in parallel. Some may be down, and any of them may know the controller.
        let answers = join_all(known.values().map(|peer| self.greet(peer, &now))).await;
        let mut failures = Vec::new();
        for answer in answers {
            match answer {
                Ok(Greeted { recorded: true, .. }) => return Ok(()),
                Ok(Greeted { controller: Some(controller), .. }) if !known.values().any(|peer| *peer == controller) => {
                    // Another node has named the controller at an address that this node did not know. Announce this node's address there
                    // too.
                    match self.greet(&controller, &now).await {
                        Ok(Greeted { recorded: true, .. }) => return Ok(()),
                        Ok(_) => {}
                        Err(why) => failures.push(format!("{why:#}")),
                    }
                }
                Ok(_) => {}
                Err(why) => failures.push(format!("{why:#}")),
            }
        }
        if failures.is_empty() { bail!("no controller has been reachable") } else { bail!("{}", failures.join("; ")) }
    }

    async fn greet(&self, peer: &PeerAddress, now: &NodeRecord) -> anyhow::Result<Greeted> {
        let mut answer = self.peers.ask(peer, GREET, now).await;
        // A daemon of an older build accepts a new address only at `/internal/node`. That route also records the node's join time from the
        // request, so use it only if this node knows its join time.
        if answer.as_ref().is_err_and(|why| why.status() == Some(http::StatusCode::NOT_FOUND))
            && now.joined_at != WallTime(0)
        {
            answer =
                self.peers.ask(peer, RECORD_NODE, now).await.map(|()| Greeted { recorded: true, controller: None });
        }
        answer.map_err(|why| match why.status() {
            Some(status) => anyhow::anyhow!("{}:{} answered {status}: {why}", peer.host, peer.port),
            None => why.into(),
        })
    }

    /// Forgets the addresses that other nodes have announced, once the record and Raft's membership both have them.
    fn forget_moves(&self, record: &Record) {
        let members = self.consensus.membership().addresses;
        self.peers.forget_moved(|to| {
            let recorded = record.nodes.get(&to.node).is_some_and(|node| PeerAddress::from(node) == *to);
            recorded
                && (!record.is_keeper(to.node)
                    || members.get(&to.node).is_some_and(|at| at.host == to.host && at.port == to.port))
        });
    }
}

#[cfg(test)]
mod tests {
    use crate::network::address_check::loopback_refusal;
    use std::net::IpAddr;

    #[test]
    fn an_address_that_only_this_host_has_is_refused_unless_all_are_on_one_machine() {
        let at = |text: &str| vec![text.parse::<IpAddr>().unwrap()];
        let refused = loopback_refusal("db4", &at("127.0.1.1"), false).unwrap();
        assert!(refused.contains("127.0.1.1") && refused.contains("/etc/hosts") && refused.contains("node.toml"));
        assert!(loopback_refusal("::1", &at("::1"), false).is_some());
        assert!(loopback_refusal("LocalHost", &at("127.0.0.1"), true).is_some(), "it is another node's name too");
        assert_eq!(loopback_refusal("127.0.4.1", &at("127.0.4.1"), true), None);
        assert_eq!(loopback_refusal("db4", &at("10.0.0.4"), false), None);
        assert_eq!(loopback_refusal("db4", &[], false), None, "whoever listens there says what is wrong");
    }
}
