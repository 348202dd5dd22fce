//! What a member may do and what it runs with, under its rule of `[hosts]`.

use super::cluster::ClusterRecord;
use crate::ids::MemberId;
use crate::settings::Settings;
use crate::spec::{ClusterSpec, HostRule};
use crate::spec_values::memory::MemorySize;
use std::borrow::Cow;

impl ClusterRecord {
    /// The member's rule as the spec gives it, even if a part is suspended.
    pub fn rule_of(&self, member: MemberId) -> HostRule {
        self.differing.members.get(&member).cloned().unwrap_or_default()
    }

    /// False for all if no full member may lead.
    pub fn never_leads(&self, member: MemberId) -> bool {
        let is_ruled_out = |id| self.differing.has(id, |rule| !rule.may_lead());
        is_ruled_out(member) && self.full_members().any(|other| !is_ruled_out(other.id))
    }

    /// False for all if the other full members are too few for a leader and its sync set. The old member of a move does not count once
    /// it is leaving, or it could never leave the set.
    pub fn never_acknowledges(&self, member: MemberId) -> bool {
        let is_ruled_out = |id| self.differing.has(id, |rule| !rule.may_acknowledge());
        let has_moved = |id| self.is_leaving(id) && self.moves().any(|moving| moving.member == id);
        let others = self.full_members().filter(|other| !is_ruled_out(other.id) && !has_moved(other.id));
        is_ruled_out(member) && others.count() > usize::from(self.spec.needed())
    }

    /// Whether no election may choose the member. One that leads already may lead again, because it may have the only copy of the data.
    /// It hands over by a switchover.
    pub fn is_barred(&self, member: MemberId) -> bool {
        self.never_leads(member) && self.configs.iter().all(|config| config.leader.member != member)
    }

    pub fn serves_no_reads(&self, member: MemberId) -> bool {
        self.differing.has(member, |rule| rule.serves_reads == Some(false))
    }

    pub fn priority_of(&self, member: MemberId) -> i8 {
        self.differing.members.get(&member).and_then(|rule| rule.priority).unwrap_or(0)
    }

    /// See [`ClusterSpec::roles_lacking`].
    pub fn roles_lacking(&self, members: &mut dyn Iterator<Item = MemberId>) -> usize {
        match self.spec.hosts.is_empty() {
            true => 0,
            false => self.spec.roles_lacking(&Vec::from_iter(members.map(|member| self.rule_of(member)))),
        }
    }

    /// Whether the controller may have to move the leader or a member, for regions or for a rule.
    pub fn has_placement_work(&self) -> bool {
        self.spec.names_home() || self.configs.iter().any(|config| self.never_leads(config.leader.member))
    }

    /// The spec with the member's own memory and settings. It keeps them when it leads.
    pub fn spec_of(&self, member: MemberId) -> Cow<'_, ClusterSpec> {
        let rule = self.differing.members.get(&member).filter(|rule| rule.is_tuned());
        rule.map_or(Cow::Borrowed(&self.spec), |rule| Cow::Owned(self.spec.with_rule(rule)))
    }

    pub fn settings_of(&self, member: MemberId) -> Settings {
        self.spec_of(member).effective_settings()
    }

    /// The memory that the member is to have, and the one that it may still run with. `None` if it has no size of its own.
    pub(crate) fn own_memory(&self, member: MemberId) -> Option<(Option<MemorySize>, Option<MemorySize>)> {
        let asked = self.differing.members.get(&member).and_then(|rule| rule.memory);
        let former = self.differing.former(member).and_then(|rule| rule.memory);
        let shared = self.unproven.as_ref().map_or(self.spec.memory, |unproven| unproven.memory);
        asked.or(former).map(|_| (asked.or(self.spec.memory), former.or(shared)))
    }
}
