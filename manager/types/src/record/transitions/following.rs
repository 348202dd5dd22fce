//! Records the life of a standby cluster: its creation, its first copy, changes of its head, and the election that ends it.

use super::create::Origin;
use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::{ClusterId, Incarnation, MemberId};
use crate::position::Epoch;
use crate::record::command::NewCluster;
use crate::record::index::Key;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::state::cluster::{ClusterRecord, Lifecycle};
use crate::record::state::following::{Following, FollowingEnd, Source, StandbyStep};
use crate::record::state::leadership::{EpochConfig, EpochReason, Leadership, SyncSet};
use crate::record::{MOVING, MemberRecord, Record, Restored};
use crate::time::WallTime;
use std::collections::{BTreeMap, BTreeSet};

impl Record {
    pub(crate) fn create_standby(
        &mut self,
        at: WallTime,
        new: &NewCluster,
        source: &Source,
        restored: Option<&Restored>,
    ) -> Result<(), Refusal> {
        new.spec.check_not_in_vm("following a source")?;
        self.check_format(MOVING)?;
        self.create_cluster(at, new, restored.map(Origin::Backup))?;
        if let Some(cluster) = self.clusters.get_mut(&new.id) {
            cluster.begin_as_standby(source.clone());
        }
        Ok(())
    }

    /// Makes each cluster admit exactly the heads that follow it. It runs after every command.
    pub(super) fn admit_guests(&mut self) {
        let mut wanted: BTreeMap<ClusterId, BTreeSet<Incarnation>> = BTreeMap::new();
        for cluster in self.paired_clusters().filter(|cluster| cluster.lifecycle == Lifecycle::Active) {
            if let (Some(Source::Cluster(source)), Some(head)) = (cluster.source(), cluster.head()) {
                wanted.entry(*source).or_default().insert(head.current());
            }
        }
        for id in self.cluster_ids_with(Key::Paired) {
            wanted.entry(id).or_default();
        }
        for (id, guests) in wanted {
            if self.clusters.get(&id).is_some_and(|cluster| cluster.guests != guests)
                && let Some(cluster) = self.clusters.get_mut(&id)
            {
                cluster.guests = guests;
                cluster.revision += 1;
            }
        }
    }
}

impl ClusterRecord {
    /// The origin of a standby cluster's WAL. `None` for every other cluster.
    pub fn source(&self) -> Option<&Source> {
        self.following.as_ref().map(|following| &following.source)
    }

    /// The member that relays WAL to the others while the cluster follows a source or is sealed.
    pub fn head(&self) -> Option<&MemberRecord> {
        self.leadership.head().and_then(|id| self.members.get(&id))
    }

    /// True unless a change of leader is under way.
    pub fn has_stable_roles(&self) -> bool {
        self.is_confirmed() || self.leadership.head().is_some() || self.is_asleep()
    }

    /// Whether members may be added, rebuilt or removed. During a change of leader and under a seal, an election may need any of them.
    pub fn may_change_members(&self) -> bool {
        self.is_confirmed() || self.following.is_some()
    }

    /// Whether the members must refuse even readers: the cluster was replaced, or is yet to replace its source.
    pub fn refuses_readers(&self) -> bool {
        let has_stale_indexes =
            self.conversion.as_ref().is_some_and(|it| it.reindex && it.stage <= crate::upgrades::UpgradeStage::Opening);
        has_stale_indexes
            || self.awaits_cutover()
            || self.aside.is_some()
            || matches!(self.source(), Some(Source::Cluster(_)))
    }

    /// Turns a cluster that the same command has just added into a standby cluster. Its first member is the head.
    pub(crate) fn begin_as_standby(&mut self, source: Source) {
        if let Some(head) = self.leadership.leader() {
            self.leadership = Leadership::Following { head };
        }
        self.configs.clear();
        self.following = Some(Following::of(source));
        // The seeds catch up on the source's timeline, so their timeline does not show whether they may lead.
        if let Some(forked) = &mut self.forked {
            forked.begins_on = None;
        }
    }

    pub(crate) fn take_standby_step(&mut self, step: &StandbyStep, outcome: &mut Outcome) -> Result<(), Refusal> {
        self.check_active()?;
        match step {
            StandbyStep::NoteCopied { system_identifier } => self.note_copied(system_identifier),
            StandbyStep::ChangeHead { epoch, head, why } => self.change_head(*epoch, *head, why, outcome),
            StandbyStep::EndRecovery if self.following.is_none() => {
                Err(conflict("only an election ends this recovery"))
            }
            StandbyStep::EndRecovery => {
                self.end_recovery();
                Ok(())
            }
            StandbyStep::EndFollowing(end) => self.end_following(end, outcome),
            StandbyStep::BeginSeal { operation, successor } => self.begin_seal(*operation, successor, outcome),
            StandbyStep::NoteSealed { position } => self.note_sealed(*position, outcome),
            StandbyStep::Unseal { why } => self.unseal(why, outcome),
            StandbyStep::Follow { source } => self.follow(source, outcome),
        }
    }

    fn note_copied(&mut self, system_identifier: &str) -> Result<(), Refusal> {
        if self.following.is_none() || self.system_identifier.is_some() {
            return Err(conflict("only the first copy of a standby cluster is recorded"));
        }
        self.system_identifier = Some(system_identifier.to_string());
        Ok(())
    }

    fn change_head(&mut self, epoch: Epoch, to: MemberId, why: &str, outcome: &mut Outcome) -> Result<(), Refusal> {
        if epoch <= self.epoch {
            return Err(Refusal::StaleEpoch { asked: epoch, found: self.epoch });
        }
        let name = &self.members.get(&to).ok_or_else(|| not_found("member", to))?.name;
        let (Leadership::Following { head } | Leadership::Sealed { head }) = &mut self.leadership else {
            return Err(conflict("only a standby cluster or a sealed cluster has a head"));
        };
        outcome.event_of(to, EventKind::HeadChanged, format!("{name} is the head in epoch {epoch}: {why}"));
        (*head, self.epoch) = (to, epoch);
        self.withdraw_releases();
        Ok(())
    }

    pub(crate) fn follow(&mut self, source: &Source, outcome: &mut Outcome) -> Result<(), Refusal> {
        let head = self.leadership.head().ok_or_else(|| conflict("a cluster must be sealed before it follows"))?;
        let own_seal = self.seal.take().and_then(|seal| seal.position);
        let following = self.following.get_or_insert_with(|| Following::of(source.clone()));
        (following.source, following.own_seal) = (source.clone(), own_seal.or(following.own_seal));
        self.leadership = Leadership::Following { head };
        self.epoch = self.epoch.next();
        // From here on `own_seal` protects the acknowledged commits, and no election uses the old sync set.
        self.configs.clear();
        outcome.event(
            EventKind::FollowingBegan,
            format!("cluster {} follows a source in epoch {}", self.spec.name, self.epoch),
        );
        Ok(())
    }

    pub(crate) fn end_following(&mut self, end: &FollowingEnd, outcome: &mut Outcome) -> Result<(), Refusal> {
        let (Some(head), Some(following)) = (self.head().map(MemberRecord::current), self.following.take()) else {
            return Err(conflict(format!("cluster {} is not a standby cluster", self.spec.name)));
        };
        if self.begins() || end.rebuild.contains(&head.member) {
            return Err(conflict("the head has no copy of the source yet; wait until it follows"));
        }
        if following.own_seal.is_some_and(|seal| end.position <= seal) {
            return Err(conflict("the head lacks commits from before the cluster's demotion"));
        }
        for member in &end.rebuild {
            let next = self.next_incarnation(self.members.get(member).ok_or_else(|| not_found("member", member))?);
            self.members.entry(*member).and_modify(|held| held.incarnation = next);
        }
        // Every holder has every commit, so the promise of any one of them is enough.
        let members: BTreeSet<Incarnation> = end.holders.iter().copied().chain([head]).collect();
        let needed = u8::try_from(members.len()).unwrap_or(u8::MAX);
        self.configs = vec![EpochConfig {
            epoch: self.epoch,
            leader: head,
            timeline: end.position.timeline,
            start: end.position,
            sync_set: SyncSet { members, needed },
            asynchronous: false,
            possible_loss: None,
            degraded: false,
            target: None,
        }];
        self.last_timeline = self.last_timeline.max(end.last_timeline).max(end.position.timeline);
        let preferred = end.preferred.filter(|id| end.holders.iter().any(|holder| holder.member == *id));
        self.open_election(self.epoch.next(), EpochReason::FollowingEnded, preferred.or(Some(head.member)), outcome);
        Ok(())
    }
}
