//! Applies a command to the record. A command either applies completely, or is refused and changes nothing.
//! The result depends only on the record and the command, so all nodes reach the same state.
//!
//! The texts of events are part of that result. Do not reword them: a stored log must replay to the same record in every build.

use super::create::Origin;
use super::event_data::Changed;
use super::outcome::Outcome;
use super::repairs::Thaw;
use crate::codes::EventKind;
use crate::ids::{ClusterId, OperationId};
use crate::record::command::{ClusterChange, Command};
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::state::cluster::Lifecycle;
use crate::record::state::event_data::{EventData, Evidence};
use crate::record::{
    ACCESS, CONSOLE, ClusterRecord, FLEET, MOVING, NodeRecord, NodeService, OPERATOR, OperationKind, OperationRecord,
    OperationState, RIGHTS, RUNTIMES, Record, SITES, Standing,
};
use crate::time::WallTime;
use crate::webhooks::recorded::WebhookChange;
use serde::{Deserialize, Serialize};

/// The command took effect, or it was a repetition and changed nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Applied {
    /// The record's revision after the command.
    pub revision: u64,
}

impl Record {
    /// Applies one command, whole or not at all.
    pub fn apply(&mut self, command: &Command) -> Result<Applied, Refusal> {
        command.format_needed().map_or(Ok(()), |(form, _)| self.check_format(form))?;
        match command {
            Command::Found { at, deployment, node } => {
                if self.deployment.is_some() {
                    return Err(Refusal::Exists { what: "deployment".into(), name: deployment.id.to_string() });
                }
                self.deployment = Some(deployment.clone());
                self.nodes.insert(node.id, node.clone());
                self.note(
                    *at,
                    EventKind::DeploymentFounded,
                    format!("deployment founded by node {}", node.name),
                    None,
                    Some(node.id),
                );
            }
            Command::UpdateNode { at, node } => {
                self.check_not_locked_out(node.id)?;
                let Some(known) = self.nodes.get(&node.id) else { return Err(not_found("node", node.id)) };
                if *known == (NodeRecord { service: known.service, ..node.clone() }) {
                    return Ok(Applied { revision: self.revision });
                }
                self.check_node_name(node)?;
                self.check_client_address(node)?;
                // A node's own update must not undo an operator's cordon or drain.
                let (service, former) = (known.service, known.name.clone());
                self.nodes.insert(node.id, NodeRecord { service, ..node.clone() });
                self.rename_host_rules(&former, &node.name);
                self.resolve_host_rules_on(node.id);
                self.note(*at, EventKind::NodeUpdated, format!("node {} updated", node.name), None, Some(node.id));
            }
            Command::AdmitNode { at, token, node } => {
                if !self.admit_node(*at, *token, node, None)? {
                    return Ok(Applied { revision: self.revision });
                }
            }
            Command::AdmitNodeWithKey { at, token, node, root_pem } => {
                if !self.admit_node(*at, *token, node, Some(root_pem))? {
                    return Ok(Applied { revision: self.revision });
                }
                self.form = self.form.max(ACCESS);
            }
            Command::SetNodeService { at, node, service } => {
                self.check_not_locked_out(*node)?;
                if service.is_open() {
                    self.check_may_uncordon(*node)?;
                }
                // An operator's own cordon outlasts the maintenance.
                if let Some(lock) = self.maintenance.lock.as_mut().filter(|lock| lock.node == *node) {
                    lock.cordoned = false;
                }
                let held = self.nodes.get_mut(node).ok_or_else(|| not_found("node", node))?;
                if held.service == *service {
                    return Ok(Applied { revision: self.revision });
                }
                let message = match service {
                    NodeService::Open => format!("node {} takes members again", held.name),
                    NodeService::Cordoned => format!("node {} takes no new members", held.name),
                    NodeService::Draining => format!("the members of node {} are to move to others", held.name),
                    NodeService::LockedOut => return Err(conflict("only a lock-out sets this state of a node")),
                };
                held.service = *service;
                self.note(*at, EventKind::NodeServiceChanged, message, None, Some(*node));
            }
            Command::RemoveNode { at, node } if self.is_witness(*node) => self.remove_witness(*at),
            Command::RemoveNode { at, node } => {
                let known = self.nodes.get(node).ok_or_else(|| not_found("node", node))?;
                // Members of a cluster that is being deleted do not block the node's removal. They are forgotten with the node.
                if let Some((cluster, _)) =
                    self.clusters_on(*node).find(|(cluster, _)| !cluster.lifecycle.is_deleting())
                {
                    return Err(conflict(format!(
                        "node {0} holds a member of cluster {1}; move its members away with `pgstead node drain {0}`",
                        known.name, cluster.spec.name
                    )));
                }
                let message = format!("node {} removed", known.name);
                self.remember_name(*node);
                self.forget_left_on(*at, *node);
                self.nodes.remove(node);
                self.revoke_node(*node);
                self.note(*at, EventKind::NodeRemoved, message, None, Some(*node));
            }
            Command::AddJoinToken { at, token } => {
                // Drop used and expired tokens here, so that the list does not grow without bound.
                self.join_tokens.retain(|_, held| held.used_by.is_none() && held.expires_at > *at);
                self.join_tokens.insert(token.id, token.clone());
                let message = format!("join token {} made, expires {}", token.id, token.expires_at);
                self.note(*at, EventKind::JoinTokenMade, message, None, None);
            }
            Command::CreateCluster { at, cluster } => self.create_cluster(*at, cluster, None)?,
            Command::ForkCluster { at, cluster, forked } => {
                self.create_cluster(*at, cluster, Some(Origin::Fork(forked)))?
            }
            Command::RollBackCluster { at, cluster, forked, takes_place } => {
                self.begin_rollback(*at, cluster, Origin::Fork(forked), takes_place)?;
            }
            Command::RestoreCluster { at, cluster, restored, takes_place } => match (&restored.recovers, takes_place) {
                (Some(asked), _) => self.begin_recovery(*at, cluster, restored, asked)?,
                (None, Some(place)) => self.begin_rollback(*at, cluster, Origin::Backup(restored), place)?,
                (None, None) => self.create_cluster(*at, cluster, Some(Origin::Backup(restored)))?,
            },
            Command::TableRecovery { at, cluster, operation, step } => {
                self.take_recovery_step(*at, *cluster, *operation, step)?
            }
            Command::EndRestore { at, cluster, deletion, end } => self.end_restore(*at, *cluster, *deletion, end)?,
            Command::NoteBackups { at, cluster, note } => self.note_backups(*at, *cluster, note)?,
            Command::AddRepository { at, repository } => self.add_repository(*at, repository)?,
            Command::RemoveRepository { at, name } => self.remove_repository(*at, name)?,
            Command::TakePlace { at, cluster, revision, of_revision } => {
                self.complete_rollback(*at, *cluster, *revision, *of_revision)?;
            }
            Command::Upgrade { at, operation, change } => self.change_upgrade(*at, *operation, change)?,
            Command::ForkForUpgrade { at, operation, cluster, forked } => {
                self.fork_for_upgrade(*at, *operation, cluster, forked)?
            }
            Command::ChangeCluster { at, cluster, revision, change } => {
                self.change_cluster(*at, *cluster, *revision, change)?;
                self.note_shared_certificate(change);
                self.note_former_nodes(*cluster);
                self.end_recovery_of_deleted(*at, *cluster)?;
            }
            Command::ChangeLeader { at, cluster, revision, change, evidence } => {
                self.change_cluster_with(*at, *cluster, *revision, change, evidence)?;
            }
            Command::Notices { at, notices } => {
                self.note_notices(*at, notices)?;
                return Ok(Applied { revision: self.revision });
            }
            Command::RecoverQuorum { at, recovery, node, by, lost, skips_events } => {
                if *skips_events {
                    self.skip_event_numbers();
                }
                self.recover_quorum(*at, *recovery, *node, by, lost);
                // Its log belongs to the lost group.
                self.remove_witness(*at);
                self.recover_trust(lost);
                self.halt_upgrades();
            }
            Command::EndOperation { at, operation, failure } => {
                if !self.end_operation(*at, *operation, failure.clone()) {
                    return Ok(Applied { revision: self.revision });
                }
            }
            Command::Access { at, change } => self.change_access(*at, change)?,
            Command::Audit { at, change } => self.change_audit(*at, change)?,
            Command::Trust { at, change } => self.change_trust(*at, change)?,
            Command::KeepSessions { .. } => self.keep_sessions(),
            Command::BeginConsole { .. } => self.begin_format(CONSOLE),
            Command::Source { at, cluster, change } => self.change_source(*at, *cluster, change)?,
            Command::BeginMoving { .. } => self.begin_format(MOVING),
            Command::BeginFleet { .. } => self.begin_format(FLEET),
            Command::BeginRuntimes { .. } => self.begin_format(RUNTIMES),
            Command::BeginRights { .. } => self.begin_format(RIGHTS),
            Command::BeginOperator { .. } => self.begin_format(OPERATOR),
            Command::BeginSites { .. } => self.begin_format(SITES),
            Command::Patience { at, change } => self.change_patience(*at, change)?,
            Command::Pause { at, cluster, change } => self.change_pause(*at, *cluster, change)?,
            Command::Maintenance { at, node, step } => self.change_maintenance(*at, *node, *step)?,
            Command::Image { at, change } => self.change_images(*at, change)?,
            Command::CreateStandby { at, cluster, source, restored } => {
                self.create_standby(*at, cluster, source, restored.as_ref())?
            }
            Command::Project { at, change } => self.change_project(*at, change)?,
            Command::Follower { at, cluster, change } => self.change_followers(*at, *cluster, change)?,
            Command::Network { at, change } => self.change_network(*at, change)?,
            Command::Link { at, change } => self.change_link_and_upgrade(*at, change)?,
            Command::ImportByLink { at, cluster, link } => self.import_by_link(*at, cluster, link)?,
            Command::Webhook { at, change } => {
                self.change_webhooks(*at, change)?;
                // A saved cursor must not make any member or gateway look at its state again.
                if matches!(change, WebhookChange::SaveProgress(_)) {
                    return Ok(Applied { revision: self.revision });
                }
            }
            Command::Requested { by, retry, command } => {
                let applied = self.apply_requested(by, retry.as_ref(), command)?;
                self.extend_scope_to_copy(by.token, command);
                self.form = self.form.max(ACCESS);
                return Ok(applied);
            }
        }
        if matches!(command, Command::Access { .. } | Command::Audit { .. } | Command::Trust { .. }) {
            self.form = self.form.max(ACCESS);
        }
        self.forget_maintenance_of_removed();
        self.admit_guests();
        self.revision += 1;
        Ok(Applied { revision: self.revision })
    }

    pub(super) fn check_node_name(&self, node: &NodeRecord) -> Result<(), Refusal> {
        let is_taken = self.node_named(&node.name).is_some_and(|other| other.id != node.id)
            || self.network.edges.values().any(|edge| edge.name == node.name)
            || self.witness.as_ref().is_some_and(|witness| witness.name == node.name);
        if is_taken { Err(Refusal::Exists { what: "node".into(), name: node.name.clone() }) } else { Ok(()) }
    }

    /// For a dry run: refuses a change that the record would refuse now. A sleeping cluster is woken first, so it is not judged.
    pub fn try_change(&self, held: &ClusterRecord, change: &ClusterChange) -> Result<(), Refusal> {
        if held.sleeps() { Ok(()) } else { self.clone().change_cluster(WallTime(0), held.id, held.revision, change) }
    }

    pub(crate) fn change_cluster(
        &mut self,
        at: WallTime,
        id: ClusterId,
        revision: u64,
        change: &ClusterChange,
    ) -> Result<(), Refusal> {
        self.change_cluster_with(at, id, revision, change, &Evidence::default())
    }

    fn change_cluster_with(
        &mut self,
        at: WallTime,
        id: ClusterId,
        revision: u64,
        change: &ClusterChange,
        evidence: &Evidence,
    ) -> Result<(), Refusal> {
        let Some(held) = self.clusters.get(&id) else { return Err(not_found("cluster", id)) };
        if held.revision != revision {
            return Err(Refusal::StaleRevision { expected: revision, found: held.revision });
        }
        let added = match change {
            ClusterChange::ChangeMembers { added, .. } | ClusterChange::ChangeSettings { added: Some(added), .. } => {
                added.as_slice()
            }
            ClusterChange::MoveMember { added, .. }
            | ClusterChange::AlsoMoveMember { added, .. }
            | ClusterChange::Extra { step: crate::record::ExtraStep::Add { added, .. } }
            | ClusterChange::ReplaceMember { added, .. } => std::slice::from_ref(added),
            _ => &[],
        };
        if let Some(unknown) = added.iter().find(|member| !self.nodes.contains_key(&member.node)) {
            return Err(not_found("node", unknown.node));
        }
        let mut nodes = added.iter().filter_map(|member| self.nodes.get(&member.node));
        if let Some(node) = nodes.find(|node| !node.service.is_open()) {
            return Err(conflict(format!(
                "node {} accepts no members now; check its state before you try again",
                node.name
            )));
        }
        if matches!(change, ClusterChange::CancelForcedFailover { .. } | ClusterChange::AbandonRollback { .. }) {
            self.check_format(RIGHTS)?;
        }
        let thaw = self.thaw_for(held, change);
        match thaw {
            None => {
                self.check_against_upgrades(held, change)?;
                self.check_against_rollbacks(held, change)?;
            }
            Some(Thaw::GoesOn { .. }) => {}
            Some(Thaw::Ends) => {
                return self.all_or_nothing(|record| {
                    record.abandon_for_repair(at, id)?;
                    let revision = record.clusters.get(&id).map_or(revision, |held| held.revision);
                    record.change_cluster(at, id, revision, change)
                });
            }
        }
        self.check_one_side_writes(held, change)?;
        // Apply the change to a copy of the cluster, so that a refusal halfway leaves the record unchanged.
        let before = held.clone();
        let mut cluster = before.clone();
        let mut outcome = Outcome { names_cancellations: self.has_format(RIGHTS), ..Outcome::default() };
        if self.has_format(RIGHTS) {
            cluster.make_way_for_repair(change, &mut outcome)?;
            self.cancel_undelete(&mut cluster, change, &mut outcome);
        }
        cluster.change(change, &mut outcome)?;
        cluster.check_vm_change(&before.spec)?;
        self.resolve_host_rules(&mut cluster);
        // Only an operator's change is judged. A revert of settings may bring back the rule of a node that is gone.
        if matches!(
            change,
            ClusterChange::UpdateSpec { .. }
                | ClusterChange::ChangeMembers { .. }
                | ClusterChange::ChangeSettings { .. }
        ) {
            self.check_host_rules(Some(&before), &cluster)?;
        }
        cluster.fit_size_to_spec(&before.spec);
        self.check_repositories(&cluster.spec)?;
        self.check_change_in_project(&before, change)?;
        self.check_members_in(&cluster.spec, added)?;
        if (cluster.spec.runtime, &cluster.spec.image) != (before.spec.runtime, &before.spec.image) {
            self.admit_runtime(&mut cluster)?;
        }
        self.note_change_for_home(&before, &mut cluster, change, &mut outcome);
        cluster.settle_extras(&mut outcome);
        if self.has_format(OPERATOR) {
            cluster.settle_unawaited();
            cluster.join_updates(&before.spec, &mut outcome);
        }
        if self.has_format(SITES) {
            cluster.note_loss(at, &before, evidence.signal);
        }
        cluster.settle_by_hand(&mut outcome);
        cluster.drop_invalid_upstreams();
        cluster.drop_ended_stops();
        cluster.revision += 1;
        cluster.note_returned(&before);
        cluster.note_change_for_sessions(&before, change);
        let name = cluster.spec.name.clone();
        if cluster.is_gone() {
            self.clusters.remove(&id);
        } else {
            self.clusters.insert(id, cluster);
        }
        let common = match (outcome.start, &outcome.end) {
            (Some((operation, _)), _) => EventData { operation: Some(operation), ..EventData::default() },
            (None, Some((operation, failure))) => {
                EventData { operation: Some(*operation), succeeded: Some(failure.is_none()), ..EventData::default() }
            }
            (None, None) => EventData::default(),
        };
        if let Some((operation, kind)) = outcome.start {
            self.start_operation(at, operation, kind, id, &name);
        }
        for (operation, failure) in outcome.end.into_iter().chain(outcome.also_end) {
            self.end_operation(at, operation, failure);
        }
        let changed = Changed { before: &before, change, evidence, common };
        for (kind, message, member) in outcome.events {
            self.note_change(at, kind, message, member, &changed);
        }
        self.name_recreated(change);
        if let Some(Thaw::GoesOn { copy: Some(copy) }) = thaw {
            self.repair_copy(id, copy);
        }
        self.note_rights(at, &before);
        self.reopen_replaced_clusters(at, change, &before);
        self.follow_move(at, &before);
        self.note_upgrade_pause(at, id);
        Ok(())
    }

    pub(crate) fn start_operation(
        &mut self,
        at: WallTime,
        id: OperationId,
        kind: OperationKind,
        cluster: ClusterId,
        name: &str,
    ) {
        self.make_room_for_operation(cluster);
        let state = OperationState::Running;
        let cluster_name = name.to_string();
        self.operations.insert(id, OperationRecord { id, kind, cluster, cluster_name, started_at: at, state });
    }

    /// Ends a running operation. Returns false if no such operation is running.
    pub(crate) fn end_operation(&mut self, at: WallTime, id: OperationId, failure: Option<String>) -> bool {
        match self.operations.get_mut(&id) {
            Some(held) if held.state == OperationState::Running => {
                held.state = match failure.clone() {
                    Some(why) => OperationState::Failed { at, why },
                    None => OperationState::Succeeded { at },
                };
                let mut joined = Vec::new();
                if let Some(cluster) = self.clusters.get_mut(&held.cluster) {
                    joined = cluster.take_updates_ending_with(id);
                    cluster.creating.take_if(|creating| *creating == id);
                    if let Lifecycle::Deleted(deleted) = &mut cluster.lifecycle {
                        deleted.operation.take_if(|stops| *stops == id);
                    }
                    if cluster.updating.take_if(|updating| *updating == id).is_some() {
                        cluster.settle_joining();
                    }
                    for moving in cluster.take_moves(|moving| moving.operation == id) {
                        if let Some(held) = cluster.members.get_mut(&moving.to) {
                            held.standing = Standing::Settled;
                        }
                    }
                }
                let failure =
                    failure.map(|why| format!("it waited for a later change of the spec, which failed: {why}"));
                for earlier in joined {
                    self.end_operation(at, earlier, failure.clone());
                }
                true
            }
            _ => false,
        }
    }
}
