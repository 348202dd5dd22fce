//! Records the steps of a change of leader: the epoch begins, a leader is chosen, it is promoted, and the epoch is confirmed.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::{Incarnation, MemberId};
use crate::position::{Epoch, Timeline};
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::leadership::{EpochConfig, EpochReason, HistoryEntry, Leadership};
use crate::record::state::member::Standing;
use std::collections::BTreeSet;

impl ClusterRecord {
    pub(crate) fn begin_epoch(
        &mut self,
        epoch: Epoch,
        reason: EpochReason,
        preferred: Option<MemberId>,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        // A new epoch may skip numbers only in a forced failover or when the record is behind: members may then know higher epochs.
        let may_skip = matches!(reason, EpochReason::Forced | EpochReason::RecordBehind);
        if epoch != self.epoch.next() && !(may_skip && epoch > self.epoch) {
            return Err(Refusal::StaleEpoch { asked: epoch, found: self.epoch });
        }
        self.check_active()?;
        if self.leadership.head().is_some() {
            return Err(conflict(format!(
                "cluster {0} elects no leader, because another cluster or server may take the writes; \
                 `pgstead cluster show {0}` says which",
                self.spec.name
            )));
        }
        self.drop_unfinished_seal("its leader failed before it had stopped cleanly", outcome);
        self.open_election(epoch, reason, preferred, outcome);
        Ok(())
    }

    pub(super) fn open_election(
        &mut self,
        epoch: Epoch,
        reason: EpochReason,
        preferred: Option<MemberId>,
        outcome: &mut Outcome,
    ) {
        self.epoch = epoch;
        self.leadership = Leadership::Electing { reason, preferred };
        self.sleep.stage = None;
        self.fetch = None;
        self.withdraw_releases();
        self.note_epoch_for_sessions(reason);
        if let (EpochReason::Restart, Some(restart)) = (reason, &mut self.restart) {
            restart.leader_restarted_in = Some(epoch);
        }
        outcome.event(EventKind::EpochBegan, format!("epoch {epoch} began: {}", describe(reason)));
    }

    pub(crate) fn choose(
        &mut self,
        config: EpochConfig,
        rebuild: &[MemberId],
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        if config.epoch != self.epoch {
            return Err(Refusal::StaleEpoch { asked: config.epoch, found: self.epoch });
        }
        let forced = matches!(self.leadership, Leadership::Electing { reason: EpochReason::Forced, .. });
        if !matches!(self.leadership, Leadership::Electing { .. }) {
            return Err(conflict(
                "the leader of this epoch has already been chosen; a different choice needs a new epoch",
            ));
        }
        if config.timeline <= self.last_timeline {
            return Err(conflict(format!("timeline {} has already been assigned", config.timeline)));
        }
        let leader = config.leader;
        if self.members.get(&leader.member).map(crate::record::MemberRecord::current) != Some(leader) {
            return Err(conflict("the chosen leader is not a present incarnation of a member"));
        }
        if config.sync_set.members.iter().any(|standby| standby.member == leader.member) {
            return Err(conflict("a leader cannot be in its own sync set"));
        }
        let mut retired = BTreeSet::new();
        for member in rebuild {
            let held = self.members.get(member).ok_or_else(|| not_found("member", member))?;
            let next = self.next_incarnation(held);
            retired.insert(held.current());
            if let Some(held) = self.members.get_mut(member) {
                held.incarnation = next;
            }
        }
        // Committing without a standby needs an operator's decision: a forced failover (until enough standbys return), or a spec of one
        // member while the other members are leaving. The copy of an online upgrade begins alone, like a new cluster.
        let may_commit_without_standby = forced
            || self.spec.needed() == 0
            || (self.awaits_cutover() && self.configs.is_empty())
            || self.configs.last().is_some_and(|config| config.sync_set.needed == 0);
        let known: BTreeSet<Incarnation> = self.members.values().map(crate::record::MemberRecord::current).collect();
        if let Some(unknown) = config.sync_set.members.iter().find(|standby| !known.contains(standby)) {
            return Err(conflict(format!("{unknown} is not a present incarnation of a member")));
        }
        if config.sync_set.members.len() < usize::from(config.sync_set.needed)
            || (config.sync_set.needed == 0
                && self.members.len() > 1
                && !may_commit_without_standby
                && !config.asynchronous)
            || (config.asynchronous && !config.sync_set.members.is_empty())
        {
            return Err(conflict("the sync set has fewer members than the number of acknowledgements required"));
        }
        self.note_missed_promotion(config.start.timeline);
        self.last_timeline = config.timeline;
        // If a member that was marked for removal had to be chosen as leader, it stays in the cluster. Another member will leave instead.
        if let Some(held) = self.members.get_mut(&leader.member).filter(|held| held.standing == Standing::Leaving) {
            held.standing = Standing::Settled;
        }
        self.leadership = Leadership::Chosen { leader: leader.member };
        self.fetch = None;
        let message = format!(
            "{} chosen at {}, to make timeline {}",
            self.member_name(leader.member),
            config.start,
            config.timeline
        );
        if let Some(loss) = config.possible_loss {
            let name = self.member_name(leader.member);
            outcome.event(EventKind::MayHaveLost, format!("{name} was chosen without {loss}"));
        }
        self.note_choice_for_sessions(&config);
        self.configs.push(config);
        outcome.event(EventKind::LeaderChosen, message);
        if forced {
            self.note_retired(self.epoch, retired, outcome);
        }
        Ok(())
    }

    /// Adds an earlier promotion to the timeline history, if the promoted member failed before the promotion was recorded.
    /// The new leader's WAL ends on that promotion's timeline, and the only other trace of it, its entry in `configs`, is dropped when the
    /// next epoch is confirmed.
    fn note_missed_promotion(&mut self, timeline: Timeline) {
        if self.history.iter().any(|entry| entry.timeline == timeline) {
            return;
        }
        let is_missed = |config: &&EpochConfig| config.timeline == timeline && !config.stands_for_source();
        let Some(config) = self.configs.iter().find(is_missed) else { return };
        self.history.push(HistoryEntry {
            epoch: config.epoch,
            timeline,
            parent: config.start.timeline.max(Timeline(1)),
            fork_lsn: config.start.lsn,
            end_of_recovery: config.start.lsn,
            leader: config.leader.member,
            possible_loss: config.possible_loss,
        });
    }

    /// Records the promotion that the chosen leader's node has reported.
    pub(crate) fn note_promotion(
        &mut self,
        entry: HistoryEntry,
        system_identifier: &str,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        let HistoryEntry { epoch, timeline, fork_lsn, leader, .. } = entry;
        if !matches!(self.leadership, Leadership::Chosen { .. }) {
            return Err(conflict("the promotion of this epoch is recorded already"));
        }
        if self.config().is_none_or(|config| config.timeline != timeline) {
            return Err(conflict(format!("timeline {timeline} is not the one that epoch {epoch} was given")));
        }
        match &self.system_identifier {
            None => self.system_identifier = Some(system_identifier.to_string()),
            Some(known) if known == system_identifier => {}
            Some(known) => {
                return Err(conflict(format!(
                    "the promoted member's system identifier is {system_identifier}, the cluster's is {known}"
                )));
            }
        }
        self.history.push(entry);
        self.leadership = Leadership::Promoted { leader };
        let name = self.member_name(leader);
        outcome.event(EventKind::LeaderPromoted, format!("{name} promoted to timeline {timeline} at {fork_lsn}"));
        Ok(())
    }

    pub(crate) fn confirm(&mut self, epoch: Epoch, outcome: &mut Outcome) -> Result<(), Refusal> {
        let leader = self.in_epoch(epoch)?;
        if !matches!(self.leadership, Leadership::Promoted { .. }) {
            return Err(conflict("only a promoted and unconfirmed epoch can be confirmed"));
        }
        self.leadership = Leadership::Confirmed { leader };
        // The confirmed epoch contains all earlier acknowledged commits, so elections no longer need the sync sets of older epochs.
        let keep = self.configs.len() - 1;
        self.configs.drain(..keep);
        self.end_forced(leader, outcome);
        self.end_recovery();
        let name = self.member_name(leader);
        outcome.event(EventKind::LeaderConfirmed, format!("{name} leads in epoch {epoch}"));
        Ok(())
    }

    /// The leader of `epoch`. Refuses if `epoch` is not the current epoch, or has no leader yet.
    pub(crate) fn in_epoch(&self, epoch: Epoch) -> Result<MemberId, Refusal> {
        match self.leadership.leader() {
            Some(leader) if epoch == self.epoch => Ok(leader),
            Some(_) => Err(Refusal::StaleEpoch { asked: epoch, found: self.epoch }),
            None => Err(conflict("the epoch has no leader yet")),
        }
    }
}

fn describe(reason: EpochReason) -> &'static str {
    match reason {
        EpochReason::Created => "the cluster is new",
        EpochReason::PostgresEnded => "the leader's Postgres ended",
        EpochReason::NodeLost => "the leader's node closed its connections and no standby hears from its Postgres",
        EpochReason::NodeSilent => "the leader's node is silent and no standby hears from its Postgres",
        EpochReason::CutFromStandbys => "too few standbys can reach the leader",
        EpochReason::PostgresHung => "the leader's Postgres answers nobody",
        EpochReason::StorageFailed => "the leader's storage takes no writes",
        EpochReason::DataCorruption => "pages of the leader have wrong checksums",
        EpochReason::SyncSetChange => "the sync set changes in a way that needs an epoch",
        EpochReason::PromotionFailed => "the chosen leader could not be promoted",
        EpochReason::Switchover => "a switchover was asked for",
        EpochReason::Restart => "a restart was asked for",
        EpochReason::Forced => "a failover was forced",
        EpochReason::Undeleted => "the cluster was deleted and is given back",
        EpochReason::FollowingEnded => "the standby cluster is promoted",
        EpochReason::Unsealed => "the seal was lifted",
        EpochReason::Woken => "the cluster wakes",
        EpochReason::LockedOut => "the leader's node was locked out",
        EpochReason::RecordBehind => "the record was recovered and its members may know newer epochs",
    }
}
