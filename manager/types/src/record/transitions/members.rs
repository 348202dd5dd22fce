//! Records members that are added to or removed from a running cluster. New members are recorded together with the new spec.
//! A surplus member is marked as leaving, taken out of the sync set, and then removed.
//! The record remembers it until its node reports that the volume is deleted.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::{MemberId, NodeId, SnapshotId};
use crate::record::activity::Request;
use crate::record::index::Key;
use crate::record::refusal::{conflict, not_found};
use crate::record::state::cluster::{ClusterRecord, Lifecycle};
use crate::record::state::member::{Departed, MemberRecord, Standing};
use crate::record::{OperationKind, OperationState, Record, Refusal};
use crate::time::WallTime;
use std::collections::BTreeSet;

/// The most removed members whose volumes still exist. At this limit, a cluster waits until their nodes return or are removed.
pub const DEPARTED_MAX: usize = 16;

impl ClusterRecord {
    /// Finds a member, including a removed member whose volume still exists.
    pub fn held(&self, member: MemberId) -> Option<&MemberRecord> {
        self.members.get(&member).or_else(|| self.departed.get(&member).map(|departed| &departed.member))
    }

    pub fn is_leaving(&self, member: MemberId) -> bool {
        self.members.get(&member).is_some_and(|member| member.standing == Standing::Leaving)
    }

    /// How many more full members there are than the spec asks for.
    pub fn members_surplus(&self) -> usize {
        self.full_members().count().saturating_sub(usize::from(self.spec.members))
    }

    /// True if the cluster is deleted and no node has a volume of it.
    pub(crate) fn is_gone(&self) -> bool {
        self.members.is_empty() && self.departed.is_empty()
    }

    pub(crate) fn settle_joining(&mut self) {
        let full = self.members.values_mut().filter(|member| !self.extras.duties.contains_key(&member.id));
        for member in full.filter(|member| member.standing == Standing::Joining) {
            member.standing = Standing::Settled;
        }
    }

    /// Runs after every change. A new full member settles when its operation ends, so also if a deletion or a repair has dropped that.
    pub(super) fn settle_unawaited(&mut self) {
        let is_unawaited = |member: &&MemberRecord| {
            member.standing == Standing::Joining && self.updating.is_none() && !self.is_moved(member.id)
        };
        for id in Vec::from_iter(self.full_members().filter(is_unawaited).map(|member| member.id)) {
            self.members.entry(id).and_modify(|member| member.standing = Standing::Settled);
        }
    }

    /// Changes the number of members to `asked`: records the members in `added`, and keeps leaving members that are needed again.
    /// Call this before the new spec is stored.
    pub(crate) fn change_members(
        &mut self,
        asked: u8,
        added: &[MemberRecord],
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        if asked == self.spec.members && added.is_empty() {
            return Ok(());
        }
        self.check_free(Request::ChangeMembers)?;
        if !self.may_change_members() {
            return Err(conflict("the cluster has no confirmed leader now; its members can change once it has one"));
        }
        let missing = usize::from(asked).saturating_sub(self.full_members().count());
        if added.len() != missing {
            let (here, placed) = (self.full_members().count(), added.len());
            return Err(conflict(format!(
                "there are {here} members, and {placed} new ones were placed but {missing} are needed; check the \
                 cluster before you try again"
            )));
        }
        self.check_added(added)?;
        // Members that were marked for removal stay in the cluster if the new spec needs them again.
        let surplus = self.full_members().count().saturating_sub(usize::from(asked));
        let marked: Vec<MemberId> =
            self.full_members().map(|member| member.id).filter(|id| self.is_leaving(*id)).collect();
        for id in marked.into_iter().skip(surplus) {
            if let Some(member) = self.members.get_mut(&id) {
                member.standing = Standing::Settled;
                outcome.event_of(id, EventKind::MemberStays, format!("{} stays after all", member.name));
            }
        }
        for member in added {
            outcome.event_of(member.id, EventKind::MemberAdded, format!("{} is a member from now on", member.name));
            self.members.insert(member.id, MemberRecord { standing: Standing::Joining, ..member.clone() });
        }
        Ok(())
    }

    /// Checks that each new member has its own node, a unique name, id and volume, and incarnation 1.
    pub(crate) fn check_added(&self, added: &[MemberRecord]) -> Result<(), Refusal> {
        if added.is_empty() {
            return Ok(());
        }
        let departed = || self.departed.values().map(|departed| &departed.member);
        let all = || self.members.values().chain(departed()).chain(added);
        let count = all().count();
        let nodes: BTreeSet<NodeId> = all().map(|member| member.node).collect();
        let names: BTreeSet<&str> = all().map(|member| member.name.as_str()).collect();
        let ids: BTreeSet<MemberId> = all().map(|member| member.id).collect();
        let volumes: BTreeSet<_> = all().map(|member| member.volume).collect();
        if nodes.len() != count {
            return Err(conflict(
                "every member needs its own node, and that node must not hold a departed member's volume",
            ));
        }
        if names.len() != count || ids.len() != count || volumes.len() != count {
            return Err(conflict("a new member needs a unique name, id and volume"));
        }
        if added.iter().any(|member| member.incarnation != 1) {
            return Err(conflict("a new member begins with its first incarnation"));
        }
        Ok(())
    }

    pub(crate) fn mark_leaving(
        &mut self,
        member: MemberId,
        instead_of: Option<MemberId>,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.check_active()?;
        if let Some(stays) = instead_of {
            let held = self.members.get_mut(&stays).filter(|held| held.standing == Standing::Leaving);
            let held = held.ok_or_else(|| conflict("only a member that is leaving can stay instead"))?;
            held.standing = Standing::Settled;
            outcome.event_of(stays, EventKind::MemberStays, format!("{} stays after all", held.name));
        }
        let marked = self.full_members().filter(|held| self.is_leaving(held.id)).count();
        if marked >= self.members_surplus() && !self.is_extra(member) {
            return Err(conflict("no more members need to leave; enough are already marked as leaving"));
        }
        if !self.may_change_members() || self.leadership.leader() == Some(member) {
            return Err(conflict("the leader does not leave, and nobody does before the epoch is confirmed"));
        }
        let held = self.members.get_mut(&member).ok_or_else(|| not_found("member", member))?;
        if held.standing == Standing::Leaving {
            return Err(conflict(format!("{} is leaving already", held.name)));
        }
        held.standing = Standing::Leaving;
        outcome.event(EventKind::MemberLeaving, format!("{} is to leave the cluster", held.name));
        self.end_obsolete_moves(instead_of, member, outcome);
        Ok(())
    }

    /// Withdraws the permissions to delete removed members' volumes. They relied on the old leader's health, and the next leader may have
    /// less data.
    pub(crate) fn withdraw_releases(&mut self) {
        self.departed.values_mut().for_each(|left| left.released = None);
    }

    pub(crate) fn release_data(
        &mut self,
        member: MemberId,
        session: u64,
        snapshots: &[SnapshotId],
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.check_active()?;
        if !self.may_change_members() {
            return Err(conflict("nothing is removed before the epoch is confirmed"));
        }
        let held = self.departed.get_mut(&member).filter(|held| held.released != Some(session));
        let held = held.ok_or_else(|| conflict("only a departed member's data can be removed"))?;
        held.released = Some(session);
        if !snapshots.is_empty() {
            let ids: Vec<String> = snapshots.iter().map(ToString::to_string).collect();
            let (name, ids) = (&held.member.name, ids.join(", "));
            outcome.event(
                EventKind::SnapshotsRemoved,
                format!("the volume of {name} is deleted with these snapshots: {ids}"),
            );
        }
        Ok(())
    }

    /// Removes a leaving member. It must not lead, and neither an election nor a WAL sender may still count on it.
    pub(crate) fn remove_member(&mut self, member: MemberId, lost: bool, outcome: &mut Outcome) -> Result<(), Refusal> {
        self.check_free(Request::AddOrRemove)?;
        if !self.is_leaving(member) {
            return Err(conflict("only a member that is leaving can be removed"));
        }
        if !self.may_change_members() || self.leadership.leader().or(self.leadership.head()) == Some(member) {
            return Err(conflict("the leader does not leave, and nobody does before the epoch is confirmed"));
        }
        let counts = self.configs.iter().any(|config| {
            config.leader.member == member
                || config.target.is_some()
                || config.sync_set.members.iter().any(|incarnation| incarnation.member == member)
        });
        if counts {
            return Err(conflict(format!(
                "{} still counts in the sync set, or the sync set is being changed",
                self.member_name(member)
            )));
        }
        if self.departed.len() >= DEPARTED_MAX {
            return Err(conflict(
                "too many members that have left are waiting for their nodes; bring those nodes back or remove them",
            ));
        }
        let revision = self.revision + 1;
        let Some(held) = self.members.remove(&member) else { return Err(conflict("no such member")) };
        outcome.event(EventKind::MemberRemoved, format!("{} is a member no more", held.name));
        self.departed.insert(member, Departed { member: held, revision, released: None, lost });
        if self.members.len() == 1 {
            // A single member commits without a lease. No other member could be elected when a lease expires.
            for config in &mut self.configs {
                config.asynchronous = false;
            }
        }
        Ok(())
    }

    pub(crate) fn leave_volume(&mut self, member: MemberId, outcome: &mut Outcome) -> Result<(), Refusal> {
        self.check_active()?;
        if !self.departed.get(&member).is_some_and(|departed| departed.lost) {
            return Err(conflict("only a member that left while its node was unreachable leaves its volume behind"));
        }
        let Some(departed) = self.departed.remove(&member) else { return Ok(()) };
        let name = &departed.member.name;
        outcome.event(
            EventKind::MemberDataLeft,
            format!("{name} left while its node was away; what it had stays there: `pgstead volume list`"),
        );
        Ok(())
    }

    /// Records that the volume of a removed member, or of a deleted cluster's member, is gone.
    pub(crate) fn note_removed(&mut self, member: MemberId, outcome: &mut Outcome) -> Result<(), Refusal> {
        if let Some(departed) = self.departed.remove(&member) {
            outcome.event(
                EventKind::MemberDataRemoved,
                format!("the data of {}, which has left, is removed", departed.member.name),
            );
        } else if matches!(self.lifecycle, Lifecycle::Deleting { .. }) {
            self.members.remove(&member).ok_or_else(|| not_found("member", member))?;
        } else {
            return Err(conflict("a member can be forgotten only if it has left or its cluster is being deleted"));
        }
        if let (Lifecycle::Deleting { operation }, true) = (self.lifecycle, self.is_gone()) {
            outcome.event(EventKind::ClusterDeleted, format!("cluster {} deleted", self.spec.name));
            outcome.end = Some((operation, None));
        }
        Ok(())
    }
}

impl Record {
    /// True if some cluster has joining, leaving or departed members.
    pub fn has_members_moving(&self) -> bool {
        self.clusters.values().any(|cluster| {
            !cluster.departed.is_empty() || cluster.members.values().any(|member| !member.standing.is_settled())
        })
    }

    /// True if some cluster is a fork or is moving a member, or if some node is cordoned or draining.
    pub fn has_moves_or_forks(&self) -> bool {
        self.clusters.values().any(|cluster| cluster.moving.is_some() || cluster.forked.is_some())
            || self.nodes.values().any(|node| !node.service.is_open())
    }

    /// True if some cluster is moving more than one member.
    pub fn has_several_moves(&self) -> bool {
        self.clusters.values().any(|cluster| !cluster.also_moving.is_empty())
    }

    /// True if some fork has standbys that start from their own snapshots.
    pub fn has_seeds(&self) -> bool {
        self.clusters.values().any(|cluster| cluster.forked.as_ref().is_some_and(|forked| !forked.seeds.is_empty()))
    }

    /// When a node is removed, forgets its departed members and its members of clusters that are being deleted.
    pub(crate) fn forget_left_on(&mut self, at: WallTime, node: NodeId) {
        let mut ended = Vec::new();
        let mut events = Vec::new();
        for id in self.cluster_ids_with(Key::Node(node)) {
            let Some(cluster) = self.clusters.get_mut(&id) else { continue };
            let here = |cluster: &ClusterRecord| {
                let departed = cluster.departed.values().map(|departed| &departed.member);
                let deleted = cluster.members.values().filter(|_| cluster.lifecycle.is_deleting());
                departed.chain(deleted).find(|member| member.node == node).map(|member| member.id)
            };
            while let Some(member) = here(cluster) {
                let mut outcome = Outcome::default();
                if cluster.note_removed(member, &mut outcome).is_err() {
                    break;
                }
                cluster.revision += 1;
                ended.extend(outcome.end.take());
                events.extend(outcome.into_events().map(|(kind, message)| (cluster.id, kind, message)));
            }
        }
        self.clusters.retain(|_, cluster| !cluster.is_gone());
        for (operation, failure) in ended {
            debug_assert!(self.operations.get(&operation).is_none_or(|held| {
                held.kind == OperationKind::DeleteCluster && held.state == OperationState::Running
            }));
            self.end_operation(at, operation, failure);
        }
        for (cluster, kind, message) in events {
            self.note(at, kind, message, Some(cluster), None);
        }
    }
}

#[cfg(test)]
mod tests;
