//! Records the move of a member: a new member on another node joins, and the old one leaves when the new one has caught up.
//! Several moves run at once only if several hosts are lost. A sync set that needs two acknowledgements and has lost two standbys can drop
//! neither of them until both replacements acknowledge.

use super::members::DEPARTED_MAX;
use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::{MemberId, OperationId};
use crate::record::activity::Request;
use crate::record::refusal::{conflict, not_found};
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::member::{MemberRecord, Moving, Standing};
use crate::record::{ClusterChange, Duty, OperationKind, Refusal};

impl ClusterRecord {
    /// The running moves, oldest first.
    pub fn moves(&self) -> impl Iterator<Item = &Moving> {
        self.moving.iter().chain(&self.also_moving)
    }

    /// Whether the member is the old or the new member of a running move.
    pub fn is_moved(&self, member: MemberId) -> bool {
        self.moves().any(|moving| [moving.member, moving.to].contains(&member))
    }

    /// True if the only full members beyond the spec's number are old members that are being replaced.
    pub fn only_moves(&self) -> bool {
        let beside = self.full_members().filter(|member| self.moves().any(|moving| moving.member == member.id)).count();
        self.full_members().count() == usize::from(self.spec.members) + beside
    }

    /// Removes and returns the moves for which `is_over` is true.
    pub(crate) fn take_moves(&mut self, is_over: impl Fn(&Moving) -> bool) -> Vec<Moving> {
        let all = self.moving.take().into_iter().chain(std::mem::take(&mut self.also_moving));
        let (over, mut left): (Vec<Moving>, Vec<Moving>) = all.partition(is_over);
        if !left.is_empty() {
            self.moving = Some(left.remove(0));
            self.also_moving = left;
        }
        over
    }

    pub(crate) fn move_member(
        &mut self,
        operation: OperationId,
        member: MemberId,
        added: &MemberRecord,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.check_can_move()?;
        if self.moving.is_some() || !self.only_moves() {
            return Err(conflict("members are already joining or leaving; wait for that to finish"));
        }
        self.moving = Some(self.begin_move(operation, member, added, outcome)?);
        Ok(())
    }

    pub(crate) fn also_move_member(
        &mut self,
        operation: OperationId,
        member: MemberId,
        added: &MemberRecord,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.check_can_move()?;
        if self.moving.is_none() || !self.only_moves() {
            return Err(conflict("members are already joining or leaving; wait for that to finish"));
        }
        if self.is_moved(member) {
            return Err(conflict(format!("{} is being replaced, or replaces another one", self.member_name(member))));
        }
        let moving = self.begin_move(operation, member, added, outcome)?;
        self.also_moving.push(moving);
        Ok(())
    }

    /// True if every surplus member is marked as leaving or is being replaced. Until then any member may be chosen to leave.
    pub fn is_surplus_marked(&self) -> bool {
        self.lasting_members().count() <= usize::from(self.spec.members)
    }

    /// Builds the change that begins to move a member. It is of the oldest kind that the record accepts now, so that older builds can apply
    /// it.
    pub fn move_entry(&self, operation: OperationId, member: MemberId, added: MemberRecord) -> ClusterChange {
        let is_pending = self.obstacle_to(Request::OldMoveEntry).is_some();
        match self.moving {
            _ if is_pending || !self.only_moves() => ClusterChange::ReplaceMember { operation, member, added },
            Some(_) => ClusterChange::AlsoMoveMember { operation, member, added },
            None => ClusterChange::MoveMember { operation, member, added },
        }
    }

    /// Begins to move a member although other operations are pending, because they may be waiting for the member that is replaced.
    ///
    /// A pending change of the spec continues. A rolling restart ends, and so does a switchover that is scheduled to this member.
    pub(crate) fn replace_member(
        &mut self,
        operation: OperationId,
        member: MemberId,
        added: &MemberRecord,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.prepare_replacement(member, outcome)?;
        let moving = self.begin_move(operation, member, added, outcome)?;
        self.push_move(moving);
        Ok(())
    }

    /// Checks that the member can be replaced now, and ends the operations that would wait for it.
    pub(super) fn prepare_replacement(&mut self, member: MemberId, outcome: &mut Outcome) -> Result<(), Refusal> {
        self.check_free(Request::Repair)?;
        if !self.may_change_members() {
            return Err(conflict("the cluster is changing its leader; its members can move after that"));
        }
        if !self.is_surplus_marked() {
            return Err(conflict(
                "the cluster has more members than its spec asks for; wait until one is chosen to leave",
            ));
        }
        let name = self.member_name(member);
        if self.is_leaving(member) || self.is_moved(member) {
            return Err(conflict(format!("{name} is already leaving, or is part of a move")));
        }
        self.check_departed()?;
        let why = format!("{name} is being replaced");
        if self.restart.is_some() {
            self.end_restart(Some(why.clone()), outcome)?;
        }
        if let Some(scheduled) = self.planned.scheduled.take_if(|scheduled| scheduled.to == Some(member)) {
            outcome.event(EventKind::SwitchoverCancelled, format!("the scheduled switchover was not done: {why}"));
            outcome.also_end.push((scheduled.operation, Some(why)));
        }
        Ok(())
    }

    pub(super) fn push_move(&mut self, moving: Moving) {
        match self.moving {
            Some(_) => self.also_moving.push(moving),
            None => self.moving = Some(moving),
        }
    }

    pub(super) fn check_does_not_lead(&self, member: MemberId) -> Result<(), Refusal> {
        if self.leadership.leader() == Some(member) {
            let (name, cluster) = (self.member_name(member), &self.spec.name);
            return Err(conflict(format!(
                "{name} is the leader; switch over before moving it (`pgstead cluster switchover {cluster}`)"
            )));
        }
        Ok(())
    }

    fn check_can_move(&self) -> Result<(), Refusal> {
        self.check_free(Request::OldMoveEntry)?;
        if !self.may_change_members() {
            return Err(conflict("the cluster has no confirmed leader now; its members can move once it has one"));
        }
        self.check_departed()
    }

    pub(super) fn check_departed(&self) -> Result<(), Refusal> {
        if self.departed.len() >= DEPARTED_MAX {
            return Err(conflict(
                "too many members that have left are waiting for their nodes; bring those nodes back or remove them",
            ));
        }
        Ok(())
    }

    fn begin_move(
        &mut self,
        operation: OperationId,
        member: MemberId,
        added: &MemberRecord,
        outcome: &mut Outcome,
    ) -> Result<Moving, Refusal> {
        let from = self.members.get(&member).ok_or_else(|| not_found("member", member))?;
        self.check_does_not_lead(member)?;
        let message = format!("{} is to be replaced by {}, which is on another node", from.name, added.name);
        self.check_added(std::slice::from_ref(added))?;
        self.members.insert(added.id, MemberRecord { standing: Standing::Joining, ..added.clone() });
        if self.is_extra(member) {
            self.extras.duties.insert(added.id, Duty::Warm);
        }
        outcome.event(EventKind::MemberMoving, message);
        outcome.start = Some((operation, OperationKind::MoveMember));
        Ok(Moving { operation, member, to: added.id })
    }

    pub(crate) fn cancel_move(
        &mut self,
        operation: OperationId,
        why: &str,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.check_active()?;
        let moving = self.moves().find(|moving| moving.operation == operation).copied();
        let Moving { member, to, .. } = moving.ok_or_else(|| conflict("no such move is under way"))?;
        if !self.may_change_members() {
            return Err(conflict("the cluster has no confirmed leader now; wait for one"));
        }
        if !self.members.contains_key(&member) {
            return Err(conflict("the old member has already left; the move is about to finish"));
        }
        if self.leadership.leader() == Some(to) {
            return Err(conflict(format!("{} leads, and stays", self.member_name(to))));
        }
        for (id, standing) in [(member, Standing::Settled), (to, Standing::Leaving)] {
            if let Some(held) = self.members.get_mut(&id) {
                held.standing = standing;
            }
        }
        let (stays, goes) = (self.member_name(member), self.member_name(to));
        outcome.event(EventKind::MoveCancelled, format!("{stays} stays where it is, and {goes} goes: {why}"));
        outcome.end = Some((operation, Some(why.to_string())));
        self.take_moves(|moving| moving.operation == operation);
        Ok(())
    }

    /// Ends a move whose old member now stays, or whose new member now leaves, because a member was lost.
    pub(crate) fn end_obsolete_moves(&mut self, stays: Option<MemberId>, goes: MemberId, outcome: &mut Outcome) {
        let why = format!("{} has been lost and leaves instead", self.member_name(goes));
        for moving in self.take_moves(|moving| goes == moving.to || stays == Some(moving.member)) {
            // The move has failed, so its new member no longer counts as joining. If that member is marked for removal, the mark stays.
            if let Some(held) = self.members.get_mut(&moving.to).filter(|held| held.standing == Standing::Joining) {
                held.standing = Standing::Settled;
            }
            outcome.also_end.push((moving.operation, Some(why.clone())));
        }
    }
}
