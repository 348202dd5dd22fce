//! Records which commits a change of leader has kept, and the phases in which gateways move sessions before a planned stop.
//!
//! A session's safety depends only on [`Continuity`]. The phases make it likely that a session can move.

use crate::ids::{MemberId, OperationId};
use crate::position::{Epoch, Position};
use crate::record::command::ClusterChange;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::state::cluster::{ClusterRecord, Lifecycle};
use crate::record::state::leadership::{EpochConfig, EpochReason, Leadership};
use crate::record::state::member::Standing;
use crate::record::state::sessions::KeptSessions;
use crate::record::{Duty, Record, SESSIONS};
use crate::routes::sessions::{Continuity, LeaderPhase, PlannedChange};
use crate::spec::gateway::{GatewaySpec, Reads};
use std::collections::BTreeSet;

impl Record {
    /// Whether the record has state that a build without the format version [`SESSIONS`] would drop or refuse.
    pub fn has_sessions_state(&self) -> bool {
        self.has_format(SESSIONS) || self.clusters.values().any(|cluster| cluster.spec.names_gateway_keys())
    }

    pub(super) fn keep_sessions(&mut self) {
        self.form = self.form.max(SESSIONS);
        self.clusters.values_mut().for_each(ClusterRecord::keep_sessions);
    }
}

impl ClusterRecord {
    /// Begins to track the leaders' commits. The record does not say what earlier changes of leader lost, so only the current epoch counts.
    pub(super) fn keep_sessions(&mut self) {
        self.sessions.get_or_insert(KeptSessions {
            continuity: Continuity { acknowledged_since: self.epoch, complete_since: self.epoch },
            reads_nearest: false,
            step: 0,
            parking: false,
            listeners: false,
            vacating: BTreeSet::new(),
            without_patience: None,
            shutdown_checkpoint: None,
        });
    }

    pub fn reads(&self) -> Reads {
        self.gateway_in_force().reads.unwrap_or(Reads::Spread)
    }

    /// The spec's `[gateway]`, with this cluster's default for `reads`. An older gateway does not know the key, so `spread` stays implied.
    pub fn gateway_in_force(&self) -> GatewaySpec {
        let default = self.sessions.as_ref().filter(|sessions| sessions.reads_nearest).map(|_| Reads::Nearest);
        GatewaySpec { reads: self.spec.gateway.reads.or(default), ..self.spec.gateway.clone() }
    }

    /// The standbys that may serve the read-only port. Which of those outside the sync set do so depends on the places of their nodes.
    pub fn readable_standbys(&self) -> BTreeSet<MemberId> {
        let mut readable = self.following_standbys();
        let may_be_outside = !self.spec.survive.is_host() || !self.upstreams.is_empty();
        if may_be_outside && !readable.is_empty() && self.reads() != Reads::Spread {
            let leader = self.configs.last().map(|config| config.leader.member);
            let others =
                self.full_members().filter(|member| Some(member.id) != leader && member.standing != Standing::Joining);
            readable.extend(others.map(|member| member.id));
        }
        readable.retain(|member| !self.serves_no_reads(*member));
        readable
    }

    /// The standbys that follow the leader closely. They serve readers during an election too, unless the record may be wrong about them.
    pub(in crate::record) fn following_standbys(&self) -> BTreeSet<MemberId> {
        if self.leadership.head().is_some() {
            let serving = self.members.values().filter(|member| member.standing != Standing::Joining && !self.begins());
            return serving.filter(|member| self.duty(member.id) != Duty::Warm).map(|member| member.id).collect();
        }
        let is_doubtful = matches!(
            self.leadership,
            Leadership::Electing {
                reason: EpochReason::Forced | EpochReason::RecordBehind | EpochReason::Undeleted | EpochReason::Woken,
                ..
            } | Leadership::Asleep { .. }
        );
        let Some(config) = self.configs.last().filter(|_| !is_doubtful) else { return BTreeSet::new() };
        // The sync set follows the leader closely, while other standbys may be catching up. An asynchronous cluster has no sync set.
        let readable = self.full_members().filter(|member| match config.asynchronous {
            true => config.leader.member != member.id,
            false if self.never_acknowledges(member.id) => {
                config.leader.member != member.id && member.standing != Standing::Joining
            }
            false => config.sync_set.members.contains(&member.current()),
        });
        readable.chain(self.members_with(Duty::Reader)).map(|member| member.id).collect()
    }

    /// The planned change that gateways must prepare for, if any.
    pub fn planned_change(&self) -> Option<PlannedChange> {
        let sessions = self.sessions.as_ref().filter(|_| self.lifecycle == Lifecycle::Active)?;
        let (leader, leaving) = (self.leader_phase(sessions), self.leaving_standbys(sessions));
        (leader.is_some() || !leaving.is_empty()).then_some(PlannedChange { step: sessions.step, leader, leaving })
    }

    fn leader_phase(&self, sessions: &KeptSessions) -> Option<LeaderPhase> {
        let switchover = self.switchover.as_ref()?;
        let has_begun_here = switchover.epoch == self.epoch;
        match switchover.draining {
            // The leader was lost before its planned stop.
            false if !has_begun_here => None,
            false if sessions.parking => Some(LeaderPhase::Parking),
            false => Some(LeaderPhase::Announced),
            true if has_begun_here || !self.is_confirmed() => Some(LeaderPhase::Draining),
            true => sessions.listeners.then_some(LeaderPhase::ListenersFirst),
        }
    }

    fn leaving_standbys(&self, sessions: &KeptSessions) -> BTreeSet<MemberId> {
        let mut leaving = sessions.vacating.clone();
        let is_under_way = |epoch: Epoch| epoch == self.epoch || self.leadership.leader().is_none();
        leaving.extend(self.switchover.iter().filter(|held| is_under_way(held.epoch)).map(|held| held.to));
        leaving.extend(self.restart.as_ref().and_then(|restart| restart.current));
        let begun =
            self.planned.by_hand.running.iter().filter(|(_, task)| task.stage == crate::record::MemberStage::Begun);
        leaving.extend(begun.map(|(member, _)| *member));
        // These are readable only if they serve from outside the sync set, or commits cannot do without them.
        leaving.extend(self.members.keys().filter(|member| self.stays_down(**member) || self.is_away(**member)));
        if let Some(config) = self.config() {
            let dropped = config.sync_set.members.difference(&config.loaded().members);
            let is_current = |member: &MemberId, number: u32| {
                self.members.get(member).is_some_and(|held| held.incarnation == number)
            };
            leaving.extend(dropped.filter(|one| is_current(&one.member, one.number)).map(|one| one.member));
        }
        if !leaving.is_empty() {
            let readable = self.readable_standbys();
            leaving.retain(|member| readable.contains(member));
        }
        leaving
    }

    /// Whether the old leader of a switchover gives listeners a moment to fetch their last notifications.
    pub fn drains_listeners(&self) -> bool {
        self.sessions
            .as_ref()
            .is_some_and(|sessions| sessions.listeners && self.leader_phase(sessions) == Some(LeaderPhase::Draining))
    }

    fn sessions_mut(&mut self) -> Result<&mut KeptSessions, Refusal> {
        self.sessions.as_mut().ok_or_else(|| conflict("the cluster does not keep sessions yet"))
    }

    pub(super) fn set_parking(&mut self, parking: bool) -> Result<(), Refusal> {
        if !self.switchover.as_ref().is_some_and(|switchover| !switchover.draining && switchover.epoch == self.epoch) {
            return Err(conflict("no switchover is about to stop the leader"));
        }
        self.sessions_mut()?.parking = parking;
        Ok(())
    }

    pub(super) fn drain_leader(&mut self, listeners: bool) -> Result<(), Refusal> {
        self.switchover.as_mut().ok_or_else(|| conflict("no switchover is under way"))?.draining = true;
        if let Some(sessions) = &mut self.sessions {
            (sessions.parking, sessions.listeners) = (false, listeners);
        }
        Ok(())
    }

    pub(super) fn vacate(&mut self, members: &BTreeSet<MemberId>) -> Result<(), Refusal> {
        if let Some(unknown) = members.iter().find(|member| !self.members.contains_key(member)) {
            return Err(not_found("member", unknown));
        }
        self.sessions_mut()?.vacating.clone_from(members);
        Ok(())
    }

    pub(super) fn skip_patience(&mut self, operation: OperationId) -> Result<(), Refusal> {
        self.sessions_mut()?.without_patience = Some(operation);
        Ok(())
    }

    /// Ends the phases of the old leader. After a forced failover or a recovery, the record cannot tell which commits the next leader has.
    pub(super) fn note_epoch_for_sessions(&mut self, reason: EpochReason) {
        let Some(sessions) = &mut self.sessions else { return };
        sessions.parking = false;
        sessions.vacating.clear();
        sessions.shutdown_checkpoint = None;
        use EpochReason::{Forced, LockedOut, RecordBehind, Undeleted};
        if matches!(reason, Forced | RecordBehind | LockedOut | Undeleted) {
            self.note_commits_may_be_lost();
        }
    }

    pub(super) fn note_shutdown_checkpoint(&mut self, checkpoint: Option<Position>) {
        if let Some(sessions) = &mut self.sessions {
            sessions.shutdown_checkpoint = checkpoint;
        }
    }

    fn note_commits_may_be_lost(&mut self) {
        if let Some(sessions) = &mut self.sessions {
            sessions.continuity = Continuity { acknowledged_since: self.epoch, complete_since: self.epoch };
        }
    }

    /// Records which commits the `chosen` leader is known to have. Call it before `chosen` is added to the configurations.
    pub(super) fn note_choice_for_sessions(&mut self, chosen: &EpochConfig) {
        let is_at_risk = self.has_commits_at_risk();
        let (Some(sessions), Some(old)) = (&mut self.sessions, self.configs.first()) else { return };
        // A shutdown checkpoint is the last WAL record of its timeline, so WAL that reaches beyond its start has every commit.
        let has_all = sessions.shutdown_checkpoint.take().is_some_and(|checkpoint| {
            self.configs.len() == 1
                && checkpoint.timeline == old.timeline
                && chosen.start.timeline == old.timeline
                && chosen.start.lsn > checkpoint.lsn
        });
        if has_all {
            return;
        }
        // Even a leader that returns after its own crash lacks the commits that it had not flushed.
        sessions.continuity.complete_since = self.epoch;
        let had_too_few_copies = old.commits_without_standby() || old.degraded;
        if is_at_risk || chosen.possible_loss.is_some() || (had_too_few_copies && chosen.leader != old.leader) {
            sessions.continuity.acknowledged_since = self.epoch;
        }
    }

    /// Drops the state that `change` has made obsolete, and begins a new step if gateways will see another phase.
    pub(super) fn note_change_for_sessions(&mut self, before: &ClusterRecord, change: &ClusterChange) {
        // A former leader may report only now that it committed without its standbys.
        if matches!(change, ClusterChange::NoteOverrides { seen, .. } if seen.found.commits_at_risk) {
            self.note_commits_may_be_lost();
        }
        let Some(sessions) = &mut self.sessions else { return };
        use ClusterChange::{ByHand, Extra, RemoveMember, RestartMember, SetSyncSet};
        if self.switchover.is_some()
            || matches!(
                change,
                RestartMember { .. } | SetSyncSet { .. } | RemoveMember { .. } | Extra { .. } | ByHand { .. }
            )
        {
            sessions.vacating.clear();
        }
        if self.switchover.is_none() || before.switchover.is_none() {
            (sessions.parking, sessions.listeners) = (false, false);
        }
        if self.switchover.is_none() && self.restart.is_none() {
            sessions.without_patience = None;
        }
        if self.planned_change() != before.planned_change()
            && let Some(sessions) = &mut self.sessions
        {
            sessions.step = self.revision;
        }
    }
}
