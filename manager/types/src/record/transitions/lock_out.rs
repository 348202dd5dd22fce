//! Locks a compromised node out in one entry, and records the end of the work that follows.
//!
//! The entry never shrinks a sync set. The node's member may be the only standby that has acknowledged a commit, so it stays in every
//! set as a member that never promises. It leaves a set only as any lost standby does: after the others have the leader's WAL.

use super::create::Origin;
use super::outcome::Outcome;
use crate::backups::Moment;
use crate::codes::EventKind;
use crate::ids::{ClusterId, MemberId, NodeId};
use crate::older_messages;
use crate::record::refusal::{conflict, not_found};
use crate::record::state::cluster::{ClusterRecord, Lifecycle};
use crate::record::state::leadership::{EpochReason, Leadership};
use crate::record::{ACCESS, ClusterChange, Command, NodeService, Record, Refusal};
use crate::time::WallTime;
use crate::trust::lock_out::{FollowUp, LockOut};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Beyond this number, the record forgets the oldest lock-out that has no work left.
const LOCK_OUTS_MAX: usize = 64;
/// The record keeps the names of this many removed nodes. An older one can still be named by its id.
const REMOVED_NAMES_MAX: usize = 1000;

impl Record {
    pub fn is_locked_out(&self, node: NodeId) -> bool {
        self.trust.lock_outs.of(node).is_some()
    }

    /// The name of a present or removed node, as far as the record knows it.
    pub fn name_of_node(&self, node: NodeId) -> Option<String> {
        let lock_outs = &self.trust.lock_outs;
        let recorded = self.nodes.get(&node).map(|held| &held.name).or_else(|| lock_outs.removed_names.get(&node));
        recorded.or_else(|| lock_outs.of(node).map(|lock_out| &lock_out.name)).cloned().or_else(|| {
            // Older builds left the name of a removed node only in this event.
            let removal =
                self.events.iter().find(|event| event.kind == EventKind::NodeRemoved && event.node == Some(node))?;
            older_messages::removed_node(&removal.message).map(String::from)
        })
    }

    /// Finds a node by name or id, also if it was removed. A present node wins over a removed one of the same name, and a newer removed
    /// node over an older one.
    pub fn find_present_or_removed(&self, asked: &str) -> Option<NodeId> {
        let is_it = |node: &&NodeId| node.to_string() == asked || self.name_of_node(**node).as_deref() == Some(asked);
        self.nodes.keys().chain(self.removed_full_nodes()).find(is_it).copied()
    }

    /// The removed nodes without the edges, newest first.
    pub fn removed_full_nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.removed_nodes.iter().rev().filter(|node| !self.trust.removed_edges.contains_key(node))
    }

    /// Refuses to propose a secret while Raft may still send its entries to a locked-out node.
    pub fn check_may_propose(&self, command: &Command) -> Result<(), Refusal> {
        // Every `Secret` prints as this mark. The search therefore also finds one that a later version adds to some command.
        match self.trust.lock_outs.still_in_raft().next() {
            Some(lock_out) if format!("{command:?}").contains(crate::secret::HIDDEN) => Err(conflict(format!(
                "the Raft group has not yet dropped the locked-out node {}, so no new secret is recorded; try again in a \
                 few seconds, and check that the other voters are reachable",
                lock_out.name
            ))),
            _ => Ok(()),
        }
    }

    pub(super) fn lock_out(
        &mut self,
        at: WallTime,
        serial: u64,
        node: NodeId,
        denied: &BTreeSet<IpAddr>,
    ) -> Result<(), Refusal> {
        if !self.nodes.contains_key(&node) && !self.removed_nodes.contains(&node) {
            return Err(not_found("node", node));
        }
        let name = self.name_of_node(node).unwrap_or_else(|| node.to_string());
        if self.is_locked_out(node) {
            return Err(conflict(format!("node {name} is locked out already")));
        }
        if self.accepted_nodes().all(|other| other.id == node) {
            return Err(conflict(format!("{name} is the only node, so no node would be left")));
        }
        let host = self.nodes.get_mut(&node).map(|held| {
            held.service = NodeService::LockedOut;
            held.host.clone()
        });
        self.removed_nodes.insert(node);
        self.trust.node_keys.remove(&node);
        self.join_tokens.retain(|_, token| token.used_by.is_some());
        self.note(at, EventKind::NodeLockedOut, format!("node {name} was locked out as compromised"), None, Some(node));
        self.forget_oldest_lock_out();
        self.trust.lock_outs.all.push(LockOut { node, name, host, at, serial });
        self.open_follow_ups(node, serial, denied);
        self.trust.lock_outs.exposed = self.fingerprints();
        self.give_up_members_on(at, node);
        Ok(())
    }

    fn forget_oldest_lock_out(&mut self) {
        let (nodes, lock_outs) = (&self.nodes, &mut self.trust.lock_outs);
        let has_work = |node: NodeId| {
            let work =
                [FollowUp::DropFromRaft { node }, FollowUp::ReviewJoins { node }, FollowUp::ConnectionStrings { node }];
            nodes.contains_key(&node) || work.iter().any(|work| lock_outs.open.contains(work))
        };
        let oldest = lock_outs.all.iter().position(|lock_out| !has_work(lock_out.node));
        if let Some(oldest) = oldest.filter(|_| lock_outs.all.len() >= LOCK_OUTS_MAX) {
            lock_outs.all.remove(oldest);
        }
    }

    fn open_follow_ups(&mut self, node: NodeId, serial: u64, denied: &BTreeSet<IpAddr>) {
        let mut open = std::mem::take(&mut self.trust.lock_outs.open);
        // The new serial includes all earlier lock-outs, and the clusters and repositories are listed again below.
        open.retain(|work| {
            matches!(
                work,
                FollowUp::DropFromRaft { .. }
                    | FollowUp::Deny { .. }
                    | FollowUp::ReviewJoins { .. }
                    | FollowUp::ConnectionStrings { .. }
            )
        });
        open.extend([
            FollowUp::DropFromRaft { node },
            FollowUp::ReviewJoins { node },
            FollowUp::ConnectionStrings { node },
        ]);
        open.extend(denied.iter().map(|address| FollowUp::Deny { address: address.to_canonical() }));
        open.extend(self.accepted_nodes().map(|other| FollowUp::Inform { node: other.id, serial }));
        for held in self.clusters.values() {
            open.insert(FollowUp::SqlPasswords { cluster: held.id });
            open.extend(held.spec.clients.ldap.as_ref().map(|_| FollowUp::LdapPasswords { cluster: held.id }));
        }
        let with_files = self.repositories.values().filter(|held| held.location.host_credentials_file.is_some());
        open.extend(with_files.map(|held| FollowUp::HostCredentials { repository: held.id }));
        self.trust.lock_outs.open = open;
        self.trust.lock_outs.sql_passwords_changed.clear();
    }

    fn give_up_members_on(&mut self, at: WallTime, node: NodeId) {
        let (mut events, mut ended) = (Vec::new(), Vec::new());
        for cluster in self.clusters.values_mut() {
            let Some(member) = cluster.member_on(node).map(|member| member.id) else { continue };
            let mut outcome = Outcome::default();
            cluster.give_up_member(member, &mut outcome);
            // A choice that counted the member's promise may already be on its way through Raft. The new revision refuses it.
            cluster.revision += 1;
            ended.extend(outcome.end.take());
            events.extend(outcome.into_events().map(|(kind, message)| (cluster.id, kind, message)));
        }
        for (operation, failure) in ended {
            self.end_operation(at, operation, failure);
        }
        for (cluster, kind, message) in events {
            self.note(at, kind, message, Some(cluster), None);
        }
    }

    /// Records that this work is done. Refuses if none of it is open.
    pub(super) fn close_follow_ups(&mut self, at: WallTime, done: &BTreeSet<FollowUp>) -> Result<(), Refusal> {
        let closed: Vec<FollowUp> = self.trust.lock_outs.open.intersection(done).cloned().collect();
        if closed.is_empty() {
            return Err(conflict("that is recorded as done already"));
        }
        for work in closed {
            self.trust.lock_outs.open.remove(&work);
            let name = |node: NodeId| self.name_of_node(node).unwrap_or_else(|| node.to_string());
            let (kind, message, cluster) = match work {
                FollowUp::Inform { .. } => continue,
                FollowUp::DropFromRaft { node } => {
                    let message = format!("the Raft group has dropped node {}", name(node));
                    // A secret that was proposed just before the lock-out may follow it in the Raft log, and may have reached the node.
                    let late = self.fingerprints();
                    self.trust.lock_outs.exposed.extend(late);
                    (EventKind::NodeDropped, message, None)
                }
                FollowUp::Deny { address } => {
                    (EventKind::AddressAllowed, format!("{address} is no longer denied"), None)
                }
                FollowUp::SqlPasswords { cluster } => {
                    self.trust.lock_outs.sql_passwords_changed.insert(cluster, at);
                    (
                        EventKind::ExposureEnded,
                        "the passwords that were set by SQL are changed".to_string(),
                        Some(cluster),
                    )
                }
                FollowUp::LdapPasswords { cluster } => {
                    (EventKind::ExposureEnded, "the passwords of the LDAP roles are changed".to_string(), Some(cluster))
                }
                FollowUp::HostCredentials { repository } => {
                    let held = self.repositories.values().find(|held| held.id == repository);
                    let name = held.map_or_else(|| repository.to_string(), |held| held.name.clone());
                    (EventKind::ExposureEnded, format!("the hosts' access key for repository {name} is changed"), None)
                }
                FollowUp::ReviewJoins { node } => (
                    EventKind::ExposureEnded,
                    format!("the joins around the lock-out of {} are reviewed", name(node)),
                    None,
                ),
                FollowUp::ConnectionStrings { node } => (
                    EventKind::ExposureEnded,
                    format!("no client connects to the host of {} any more", name(node)),
                    None,
                ),
            };
            self.note(at, kind, message, cluster, None);
        }
        Ok(())
    }

    /// Passes the exposure of passwords on to a new cluster that has copied them with its data.
    pub(super) fn inherit_exposure(&mut self, cluster: ClusterId, origin: Origin<'_>) {
        // With `verifiers`, the new cluster gets its source's present passwords instead of the copied ones.
        let (source, keeps_passwords, copied_at) = match origin {
            Origin::Fork(from) => {
                (from.cluster, from.keeps_passwords, from.verifiers.is_none().then_some(Moment::from(from.taken)))
            }
            Origin::Backup(from) => {
                (from.cluster, from.keeps_passwords && !from.drill, from.verifiers.is_none().then_some(from.moment))
            }
        };
        let uses_ldap = self.clusters.get(&cluster).is_some_and(|held| held.spec.clients.ldap.is_some());
        let lock_outs = &mut self.trust.lock_outs;
        if uses_ldap && lock_outs.open.contains(&FollowUp::LdapPasswords { cluster: source }) {
            lock_outs.open.insert(FollowUp::LdapPasswords { cluster });
        }
        let changed_at = lock_outs.sql_passwords_changed.get(&source).map(|at| Moment::from(*at));
        let is_older = copied_at.zip(changed_at).is_some_and(|(copied, changed)| copied < changed);
        if keeps_passwords && (is_older || lock_outs.open.contains(&FollowUp::SqlPasswords { cluster: source })) {
            lock_outs.open.insert(FollowUp::SqlPasswords { cluster });
        }
    }

    /// Keeps the name of a node that is being removed. A record of an older format has no place for it.
    pub(super) fn remember_name(&mut self, node: NodeId) {
        let Some(name) = self.nodes.get(&node).filter(|_| self.has_format(ACCESS)).map(|held| held.name.clone()) else {
            return;
        };
        let names = &mut self.trust.lock_outs.removed_names;
        names.insert(node, name);
        if names.len() > REMOVED_NAMES_MAX {
            names.pop_first();
        }
    }

    /// Refuses to change a locked-out node, or to give it a member.
    pub(super) fn check_not_locked_out(&self, node: NodeId) -> Result<(), Refusal> {
        match self.trust.lock_outs.of(node) {
            Some(lock_out) => Err(conflict(format!(
                "node {} is locked out for good; reinstall its host, and join it as a new node",
                lock_out.name
            ))),
            None => Ok(()),
        }
    }
}

impl ClusterRecord {
    /// Opens an epoch if the member leads, is chosen, or takes part in a WAL fetch. Unlike the controller, it does not ask first whether
    /// the election can succeed: no standby may go on acknowledging the intruder's WAL, and no gateway may send clients there.
    fn give_up_member(&mut self, member: MemberId, outcome: &mut Outcome) {
        if self.lifecycle != Lifecycle::Active {
            return;
        }
        let fetches = self.fetch().is_some_and(|fetch| [fetch.from.member, fetch.to.member].contains(&member));
        let (reason, preferred) = match self.leadership {
            // An open election keeps its reason, which may oblige it to wait for a member.
            Leadership::Electing { reason, preferred } if fetches => (reason, preferred),
            _ if self.leadership.leader() == Some(member) => {
                (EpochReason::LockedOut, self.switchover.as_ref().map(|switchover| switchover.to))
            }
            _ => return self.cancel_switchover_to(member, outcome),
        };
        let begun = self.begin_epoch(self.epoch.next(), reason, preferred.filter(|to| *to != member), outcome);
        debug_assert!(begun.is_ok(), "an active cluster can always begin its next epoch");
    }

    /// Ends a switchover to the member, unless the leader is already stopping. Its election then chooses another member.
    fn cancel_switchover_to(&mut self, member: MemberId, outcome: &mut Outcome) {
        if self.switchover.as_ref().is_some_and(|switchover| switchover.to == member && !switchover.draining) {
            let failure = Some(format!("the node of {} was locked out", self.member_name(member)));
            let ended = self.change(&ClusterChange::EndSwitchover { failure }, outcome);
            debug_assert!(ended.is_ok(), "a switchover that is under way can always fail");
        }
    }
}
