//! Records readers and warm standbys, and changes of a member's duty.
//!
//! An extra standby may become a full member at any time, because it then joins the sync set like any standby. The way back is open only
//! to a member that could be removed.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::{MemberId, OperationId};
use crate::record::OperationKind;
use crate::record::activity::Request;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::extras::{Duty, ExtraStep};
use crate::record::state::member::{MemberRecord, Moving, Standing};
use crate::spec::{READERS_MAX, WARM_MAX};

/// The most extra standbys that can be added to a cluster, including early copies.
pub const EXTRAS_MAX: usize = (READERS_MAX + WARM_MAX) as usize;

impl ClusterRecord {
    pub(super) fn take_extra_step(&mut self, step: &ExtraStep, outcome: &mut Outcome) -> Result<(), Refusal> {
        self.check_active()?;
        match step {
            ExtraStep::WantReaders { count, why } => self.want_readers(*count, why, outcome),
            ExtraStep::Add { added, early_for } => self.add_extra(added, *early_for, outcome),
            ExtraStep::Assign { member, duty } => self.assign(*member, *duty, outcome),
            ExtraStep::TakeOver { operation, member, by } => self.take_over(*operation, *member, *by, outcome),
        }
    }

    fn want_readers(&mut self, count: u8, why: &str, outcome: &mut Outcome) -> Result<(), Refusal> {
        if count > READERS_MAX {
            return Err(conflict(format!("{count} readers are too many; expected at most {READERS_MAX}")));
        }
        if count > 0 && self.spec.members < 2 {
            return Err(conflict("a cluster of one member has no readers; ask for two or more members first"));
        }
        let before = std::mem::replace(&mut self.extras.readers, count);
        outcome.event(EventKind::ReadersChanged, format!("readers = {count} (was {before}): {why}"));
        Ok(())
    }

    fn add_extra(
        &mut self,
        added: &MemberRecord,
        early_for: Option<MemberId>,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.check_free(Request::AddOrRemove)?;
        if !self.is_confirmed() || self.spec.members < 2 {
            return Err(conflict("an extra standby needs a confirmed leader, and a spec of two or more members"));
        }
        if self.extras.duties.len() >= EXTRAS_MAX {
            return Err(conflict(format!(
                "the cluster has {EXTRAS_MAX} extra standbys already; wait until one has left"
            )));
        }
        self.check_departed()?;
        self.check_added(std::slice::from_ref(added))?;
        let why = match early_for {
            Some(silent) => format!("in case {} does not return", self.member_name(silent)),
            None => "as an extra standby".to_string(),
        };
        outcome.event_of(added.id, EventKind::MemberAdded, format!("{} is copied {why}", added.name));
        self.members.insert(added.id, MemberRecord { standing: Standing::Joining, ..added.clone() });
        self.extras.duties.insert(added.id, Duty::Warm);
        self.extras.early_copies.extend(early_for.map(|silent| (added.id, silent)));
        Ok(())
    }

    fn assign(&mut self, member: MemberId, duty: Duty, outcome: &mut Outcome) -> Result<(), Refusal> {
        let name = &self.members.get(&member).ok_or_else(|| not_found("member", member))?.name;
        if !self.is_extra(member) {
            let is_free = self.is_leaving(member) && !self.is_moved(member) && !self.is_relied_on(member);
            if duty.is_full() || !self.is_confirmed() || !is_free {
                return Err(conflict(format!("{name} is a full member, and the cluster still needs it as one")));
            }
        }
        self.set_duty(member, duty, outcome);
        Ok(())
    }

    fn take_over(
        &mut self,
        operation: OperationId,
        member: MemberId,
        by: MemberId,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        let (old, new) = (self.member_name(member), self.member_name(by));
        if !self.is_extra(by) || !self.full_members().any(|held| held.id == member) {
            return Err(conflict(format!("{new} cannot replace {old}; expected an extra standby and a full member")));
        }
        self.check_does_not_lead(member)?;
        self.prepare_replacement(member, outcome)?;
        self.set_duty(by, Duty::Full, outcome);
        self.members.entry(by).and_modify(|held| held.standing = Standing::Joining);
        self.push_move(Moving { operation, member, to: by });
        outcome.event_of(
            member,
            EventKind::MemberMoving,
            format!("{old} is to be replaced by {new}, which needs no new copy"),
        );
        outcome.start = Some((operation, OperationKind::MoveMember));
        Ok(())
    }

    fn set_duty(&mut self, member: MemberId, duty: Duty, outcome: &mut Outcome) {
        let text = format!("{} is a {} from now on", self.member_name(member), duty.in_words());
        if duty.is_full() {
            // Both members of a move are extra standbys, or neither is.
            for moving in self.take_moves(|moving| [moving.member, moving.to].contains(&member)) {
                outcome.also_end.push((moving.operation, Some(text.clone())));
            }
            self.extras.duties.remove(&member);
        } else {
            self.extras.duties.insert(member, duty);
        }
        self.members.entry(member).and_modify(|held| held.standing = Standing::Settled);
        outcome.event_of(member, EventKind::DutyChanged, text);
    }

    /// Whether the member leads, or an election may need its promise.
    fn is_relied_on(&self, member: MemberId) -> bool {
        self.leadership.head() == Some(member)
            || self.configs.iter().any(|config| {
                config.leader.member == member || config.sync_set.members.iter().any(|one| one.member == member)
            })
    }

    /// Runs after every change. An extra standby that a forced or asynchronous failover has made the leader or part of the sync set
    /// becomes a full member. The cluster then has a surplus member.
    pub(super) fn settle_extras(&mut self, outcome: &mut Outcome) {
        self.extras.duties.retain(|member, _| self.members.contains_key(member));
        let relied_on = self.extras.duties.keys().copied().filter(|member| self.is_relied_on(*member));
        for member in relied_on.collect::<Vec<_>>() {
            self.set_duty(member, Duty::Full, outcome);
        }
        let mut early = std::mem::take(&mut self.extras.early_copies);
        early.retain(|copy, silent| {
            self.duty(*copy) == Duty::Warm && self.lasting_members().any(|one| one.id == *silent)
        });
        self.extras.early_copies = early;
        if self.spec.members < 2 {
            self.extras.readers = 0;
        }
    }
}
