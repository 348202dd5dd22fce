//! Applies one `ClusterChange` to a cluster's record, or refuses it.

use super::outcome::Outcome;
use super::settings::SettingsAsked;
use crate::codes::EventKind;
use crate::ids::{MemberId, OperationId};
use crate::record::command::ClusterChange;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::state::cluster::{ClusterRecord, Lifecycle};
use crate::record::state::leadership::{EpochConfig, HistoryEntry, Leadership};
use crate::record::state::pending_requests::{Deleted, Switchover};
use crate::record::{CANCELLED, OperationKind};

impl ClusterRecord {
    pub(crate) fn change(&mut self, change: &ClusterChange, outcome: &mut Outcome) -> Result<(), Refusal> {
        match change {
            ClusterChange::BeginEpoch { epoch, reason, preferred, shutdown_checkpoint } => {
                self.begin_epoch(*epoch, *reason, *preferred, outcome)?;
                self.note_shutdown_checkpoint(*shutdown_checkpoint);
                Ok(())
            }
            ClusterChange::Choose { epoch, leader, timeline, start, sync_set, rebuild, possible_loss } => {
                let config = EpochConfig {
                    epoch: *epoch,
                    leader: *leader,
                    timeline: *timeline,
                    start: *start,
                    sync_set: sync_set.clone(),
                    asynchronous: self.spec.is_asynchronous(),
                    possible_loss: *possible_loss,
                    degraded: self.stays_degraded(sync_set),
                    target: None,
                };
                self.choose(config, rebuild, outcome)
            }
            ClusterChange::NotePromotion { epoch, timeline, parent, fork_lsn, end_of_recovery, system_identifier } => {
                let entry = HistoryEntry {
                    epoch: *epoch,
                    timeline: *timeline,
                    parent: *parent,
                    fork_lsn: *fork_lsn,
                    end_of_recovery: *end_of_recovery,
                    leader: self.in_epoch(*epoch)?,
                    possible_loss: self.config().and_then(|config| config.possible_loss),
                };
                self.note_promotion(entry, system_identifier, outcome)
            }
            ClusterChange::Confirm { epoch } => {
                outcome.also_end.extend(self.followers.taking_back.take().map(|operation| (operation, None)));
                self.confirm(*epoch, outcome)
            }
            ClusterChange::Standby { step } => self.take_standby_step(step, outcome),
            ClusterChange::Handover { step } => self.take_handover_step(step, outcome),
            ClusterChange::FetchLog { fetch } => self.order_fetch(*fetch, outcome),
            ClusterChange::AddToSyncSet { epoch, incarnation } => {
                let leader = self.in_epoch(*epoch)?;
                if !self.is_confirmed() {
                    return Err(conflict("the sync set changes only in a confirmed epoch"));
                }
                if !self.changes_in_place() {
                    return Err(conflict("an asynchronous cluster has no synchronous standbys"));
                }
                if self.config().is_some_and(|config| config.sync_set.members.contains(incarnation)) {
                    return Err(conflict("that incarnation counts in the sync set already"));
                }
                let current = self.members.get(&incarnation.member).map(crate::record::MemberRecord::current);
                if incarnation.member == leader || current != Some(*incarnation) {
                    return Err(conflict("only the present incarnation of a standby can join the sync set"));
                }
                let revision = self.revision + 1;
                let config = self.configs.last_mut().ok_or_else(|| conflict("no configuration"))?;
                config.sync_set.members.insert(*incarnation);
                if let Some(change) = &mut config.target {
                    change.set.members.insert(*incarnation);
                    change.revision = revision;
                }
                let name = self.member_name(incarnation.member);
                outcome.event(EventKind::SyncSetGrew, format!("{name} counts in the sync set"));
                Ok(())
            }
            ClusterChange::SetSyncSet { epoch, set } => self.set_sync_set(*epoch, set, outcome),
            ClusterChange::SettleSyncSet { epoch, set } => self.settle_sync_set(*epoch, set, outcome),
            ClusterChange::SetUpstreams { epoch, upstreams } => self.set_upstreams(*epoch, upstreams, outcome),
            ClusterChange::Rebuild { member, incarnation, why } => self.rebuild(*member, *incarnation, why, outcome),
            ClusterChange::AdoptIncarnation { member, incarnation } => self.adopt(*member, *incarnation, outcome),
            ClusterChange::UpdateSpec { operation, spec, consumer_password } => {
                self.update_spec(*operation, spec, None, consumer_password.as_ref(), outcome)
            }
            ClusterChange::ChangeMembers { operation, spec, added, consumer_password } => {
                self.update_spec(*operation, spec, Some(added), consumer_password.as_ref(), outcome)
            }
            ClusterChange::MoveMember { operation, member, added } => {
                self.move_member(*operation, *member, added, outcome)
            }
            ClusterChange::AlsoMoveMember { operation, member, added } => {
                self.also_move_member(*operation, *member, added, outcome)
            }
            ClusterChange::ReplaceMember { operation, member, added } => {
                self.replace_member(*operation, *member, added, outcome)
            }
            ClusterChange::CancelMove { operation, why } => self.cancel_move(*operation, why, outcome),
            ClusterChange::NoteRebalanced { why } => {
                outcome.event(EventKind::Rebalanced, why.clone());
                Ok(())
            }
            ClusterChange::Extra { step } => self.take_extra_step(step, outcome),
            ClusterChange::MarkLeaving { member, instead_of } => self.mark_leaving(*member, *instead_of, outcome),
            ClusterChange::RemoveMember { member, lost } => self.remove_member(*member, *lost, outcome),
            ClusterChange::LeaveVolume { member } => self.leave_volume(*member, outcome),
            ClusterChange::ReleaseData { member, session, snapshots } => {
                self.release_data(*member, *session, snapshots, outcome)
            }
            ClusterChange::RequestSwitchover { operation, to } => self.request_switchover(*operation, *to, outcome),
            ClusterChange::ChooseLeader { operation, to } => {
                self.note_chosen(*operation);
                self.request_switchover(*operation, *to, outcome)
            }
            ClusterChange::ReturnHome { at, operation, to } => self.return_home(*at, *operation, *to, outcome),
            ClusterChange::ResumeHome { operation, with_update } => {
                self.resume_home((!with_update).then_some(*operation), outcome)
            }
            ClusterChange::RestartLeader { to } => {
                let operation = self.restart.as_ref().ok_or_else(|| conflict("no restart is under way"))?.operation;
                if self.switchover.is_some() {
                    return Err(conflict("the leader is being restarted already"));
                }
                self.begin_switchover(operation, *to, true, outcome)
            }
            ClusterChange::ScheduleSwitchover { scheduled } => self.schedule_switchover(scheduled, outcome),
            ClusterChange::CancelSwitchover { operation } => {
                self.drop_scheduled(*operation, EventKind::SwitchoverCancelled, CANCELLED, outcome)
            }
            ClusterChange::MissSwitchover { operation, why } => {
                self.drop_scheduled(*operation, EventKind::SwitchoverMissed, why, outcome)
            }
            ClusterChange::BeginScheduledSwitchover { operation, to } => self.begin_scheduled(*operation, *to, outcome),
            ClusterChange::ForceEpoch { at, epoch, operation, to, by, loss } => {
                self.force_epoch(*at, *epoch, *operation, *to, by, loss, outcome)
            }
            ClusterChange::CancelForcedFailover { operation } => self.cancel_forced(*operation, outcome),
            ClusterChange::DrainLeader => self.drain_leader(false),
            ClusterChange::DrainLeaderWithListeners => self.drain_leader(true),
            ClusterChange::ParkSessions => self.set_parking(true),
            ClusterChange::ResumeSessions => self.set_parking(false),
            ClusterChange::VacateStandbys { members } => self.vacate(members),
            ClusterChange::SkipPatience { operation } => self.skip_patience(*operation),
            ClusterChange::AnnounceStop { member } => self.announce_stop(*member),
            ClusterChange::EndSwitchover { failure } if self.is_sealing() => {
                self.drop_unfinished_seal(failure.as_deref().unwrap_or("its leader was not stopped"), outcome);
                Ok(())
            }
            ClusterChange::Autoscale { step } => self.take_scaling_step(step, outcome),
            ClusterChange::MinorVersion { minor } => self.change_minor(minor, outcome),
            ClusterChange::EndSwitchover { failure } => {
                let ended = self.switchover.take().ok_or_else(|| conflict("no switchover is under way"))?;
                if failure.is_none() && !ended.for_restart {
                    self.note_switchover_done(ended.from, ended.to);
                }
                if ended.for_restart {
                    // The leader was restarted before its standbys and leads again, so the rolling restart continues with the standbys.
                    if let (None, Some(restart), true) = (failure, &mut self.restart, ended.from == ended.to) {
                        restart.remaining.remove(&ended.from);
                        return Ok(());
                    }
                    return self.end_restart(failure.clone(), outcome);
                }
                let text = outcome.result(failure.as_deref());
                outcome
                    .event(EventKind::SwitchoverEnded, format!("switchover to {}: {text}", self.member_name(ended.to)));
                outcome.end = Some((ended.operation, failure.clone()));
                Ok(())
            }
            ClusterChange::RequestRestart { operation } => self.request_restart(*operation, outcome),
            ClusterChange::PlanRestart { operation } => {
                self.plan_restart(*operation)?;
                outcome.start = Some((*operation, OperationKind::RestartCluster));
                Ok(())
            }
            ClusterChange::CancelPlannedRestart => match self.planned.restart.take() {
                Some(planned) => {
                    outcome.event(EventKind::RestartCancelled, "the planned restart was cancelled".to_string());
                    outcome.end = Some((planned, Some(CANCELLED.to_string())));
                    Ok(())
                }
                None => Err(conflict("no restart is planned")),
            },
            ClusterChange::BeginPlannedRestart { operation } => self.begin_planned_restart(*operation, outcome),
            ClusterChange::ChangeSettings { operation, spec, added, consumer_password, restart, passwords } => {
                let (added, consumer_password) = (added.as_deref(), consumer_password.as_ref());
                let asked = SettingsAsked { spec, added, consumer_password, restart: *restart, passwords };
                self.change_settings(*operation, &asked, outcome)
            }
            ClusterChange::ChangePassword { role, password, has_it } => {
                self.change_password(role, password.as_ref(), *has_it, outcome)
            }
            ClusterChange::SettlePasswords => self.settle_passwords(),
            ClusterChange::NoteRecreated { objects } => {
                self.note_recreated(objects, outcome);
                Ok(())
            }
            ClusterChange::RevertSettings { member, why } => self.revert_settings(*member, why, outcome),
            ClusterChange::RevertEnvironment { member, why, switched } => {
                self.revert_environment(*member, why, switched, outcome)
            }
            ClusterChange::NoteOverrides { member, seen } => self.note_overrides(*member, seen, outcome),
            ClusterChange::SettleSettings { settings } => self.settle_settings(*settings),
            ClusterChange::RestartMember { member } => {
                let restart = self.restart.as_mut().ok_or_else(|| conflict("no restart is under way"))?;
                match member {
                    Some(id) => {
                        let held = self.members.get_mut(id).ok_or_else(|| not_found("member", id))?;
                        held.restarts += 1;
                        restart.current = Some(*id);
                    }
                    None => {
                        if let Some(done) = restart.current.take() {
                            restart.remaining.remove(&done);
                        }
                    }
                }
                Ok(())
            }
            ClusterChange::EndRestart { failure } => self.end_restart(failure.clone(), outcome),
            ClusterChange::ByHand { member, step } => self.take_by_hand_step(*member, step, outcome),
            ClusterChange::RequestDelete { operation } => {
                if let Lifecycle::Deleting { .. } = self.lifecycle {
                    return Err(conflict("the cluster is being deleted already"));
                }
                let ended = "the cluster is being deleted".to_string();
                if let Some(creating) = self.creating.take() {
                    outcome.end = Some((creating, Some(ended.clone())));
                } else if let Some(switchover) = self.switchover.take() {
                    outcome.end = Some((switchover.operation, Some(ended.clone())));
                } else if let Some(restart) = self.restart.take() {
                    outcome.end = Some((restart.operation, Some(ended)));
                } else if let Some(updating) = self.updating.take() {
                    outcome.end = Some((updating, Some(ended)));
                }
                self.fail_pending_requests(&format!("cluster {} is being deleted", self.spec.name), outcome);
                if let Lifecycle::Deleted(Deleted { operation: Some(stops), .. }) = self.lifecycle {
                    outcome.end = Some((stops, Some("the cluster is being deleted for ever".to_string())));
                }
                self.switchover = None;
                self.restart = None;
                self.updating = None;
                self.lifecycle = Lifecycle::Deleting { operation: *operation };
                outcome.start = Some((*operation, OperationKind::DeleteCluster));
                outcome.event(EventKind::DeleteRequested, format!("deletion of cluster {} requested", self.spec.name));
                Ok(())
            }
            ClusterChange::DeleteForNow { operation, deleted } => self.soft_delete(*operation, *deleted, outcome),
            ClusterChange::Undelete { operation } => self.undelete(*operation, outcome),
            ClusterChange::Sleep { step } => self.take_sleep_step(step, outcome),
            ClusterChange::SetAside { to } => self.set_aside(*to, outcome),
            ClusterChange::TakeBackPlace { operation, kept_as } => self.undo_rollback(*operation, kept_as, outcome),
            ClusterChange::CancelPlace { operation, why } => self.cancel_rollback(*operation, why, outcome),
            ClusterChange::AbandonRollback { operation, why } => {
                self.cancel_rollback(*operation, why, outcome)?;
                // A cluster that an earlier rollback has kept aside stays so.
                if self.aside.is_some() {
                    return Ok(());
                }
                outcome.keep_end();
                // The cluster is deleted only once, so its own id can name that operation.
                let operation = OperationId::from_u128(self.id.as_uuid().as_u128());
                self.change(&ClusterChange::RequestDelete { operation }, outcome)
            }
            ClusterChange::NoteRemoved { member } => self.note_removed(*member, outcome),
            ClusterChange::ReplaceSecrets { secrets } => {
                self.secrets = secrets.clone();
                outcome.event(
                    EventKind::CertificateRenewed,
                    "server certificate renewed for the present nodes".to_string(),
                );
                Ok(())
            }
        }
    }

    fn rebuild(&mut self, member: MemberId, incarnation: u32, why: &str, outcome: &mut Outcome) -> Result<(), Refusal> {
        let name = self.member_name(member);
        let leader = self.leadership.leader();
        let held = self.members.get(&member).ok_or_else(|| not_found("member", member))?;
        if incarnation != self.next_incarnation(held) {
            return Err(conflict(format!("{name} is at incarnation {}", held.incarnation)));
        }
        if leader == Some(member) {
            return Err(conflict("a leader is never rebuilt"));
        }
        let current = held.current();
        if !self.may_change_members() {
            return Err(conflict("a member's data can be discarded only after the epoch is confirmed"));
        }
        if self.configs.iter().any(|config| config.sync_set.members.contains(&current)) {
            return Err(conflict(format!(
                "{name} counts in the sync set and must leave it before its data is discarded"
            )));
        }
        if let Some(held) = self.members.get_mut(&member) {
            held.incarnation = incarnation;
        }
        outcome.event(EventKind::MemberRebuilt, format!("{name} starts again as incarnation {incarnation}: {why}"));
        Ok(())
    }

    pub(crate) fn begin_switchover(
        &mut self,
        operation: OperationId,
        to: MemberId,
        for_restart: bool,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        let Leadership::Confirmed { leader: from } = self.leadership else {
            return Err(conflict("the cluster has no confirmed leader now"));
        };
        if !self.members.contains_key(&to) {
            return Err(not_found("member", to));
        }
        if from == to && !for_restart {
            return Err(conflict(format!("{} leads already", self.member_name(to))));
        }
        if self.is_extra(to) {
            let (name, duty) = (self.member_name(to), self.duty(to).in_words());
            return Err(conflict(format!("{name} is a {duty}, and does not lead; choose a full member")));
        }
        if from != to && self.never_leads(to) {
            return Err(conflict(format!(
                "{} never leads, by a rule of hosts; choose another member",
                self.member_name(to)
            )));
        }
        if self.stays_down(to) {
            return Err(conflict(format!("{} is stopped; choose another member", self.member_name(to))));
        }
        if !for_restart && self.is_leaving(to) {
            return Err(conflict(format!("{} is leaving the cluster; choose another one", self.member_name(to))));
        }
        self.switchover = Some(Switchover { operation, from, to, epoch: self.epoch, draining: false, for_restart });
        let (leads, next) = (self.member_name(from), self.member_name(to));
        let message = match from == to {
            true => format!("{leads} restarts and leads again"),
            false => format!("switchover from {leads} to {next} requested"),
        };
        outcome.event(EventKind::SwitchoverRequested, message);
        Ok(())
    }

    pub(crate) fn end_restart(&mut self, failure: Option<String>, outcome: &mut Outcome) -> Result<(), Refusal> {
        let ended = self.restart.take().ok_or_else(|| conflict("no restart is under way"))?;
        let text = outcome.result(failure.as_deref());
        outcome.event(EventKind::RestartEnded, format!("restart: {text}"));
        outcome.end = Some((ended.operation, failure));
        Ok(())
    }

    /// Refuses if the cluster is deleted or being deleted.
    pub fn check_active(&self) -> Result<(), Refusal> {
        match self.lifecycle {
            Lifecycle::Active => Ok(()),
            Lifecycle::Deleted(_) if self.is_kept_by_upgrade() => Err(conflict(format!(
                "cluster {} is stopped, and kept for `pgstead cluster upgrade --undo`",
                self.spec.name
            ))),
            Lifecycle::Deleted(_) => Err(conflict(format!(
                "cluster {0} is deleted; `pgstead cluster undelete {0}` brings it back",
                self.spec.name
            ))),
            Lifecycle::Deleting { .. } => Err(conflict("the cluster is being deleted")),
        }
    }

    pub(crate) fn member_name(&self, id: MemberId) -> String {
        self.members.get(&id).map_or_else(|| id.to_string(), |member| member.name.clone())
    }
}
