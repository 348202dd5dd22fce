//! Decides which hooks to start and to kill, from the record and the members' reports. It does no I/O.

use super::input::{Hook, Input, Role};
use pgstead_types::record::{ClusterRecord, MemberRecord, Record};
use pgstead_types::report::{ClientAccess, MemberReport};
use pgstead_types::{ClusterId, MemberId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// A host can get hundreds of leaders at once, and their hooks must not take the processors from them.
const ROLE_CHANGES_MAX: usize = 16;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Orders {
    /// The members whose `pre-stop` must be killed. That comes before the starts.
    pub(super) kill: Vec<MemberId>,
    pub(super) start: Vec<Input>,
    /// A `role-change` waits for a member's report, whose changes nothing signals.
    pub(super) awaits_report: bool,
}

#[derive(Default)]
pub(super) struct Schedule {
    /// The input of each member's last `role-change`.
    told: BTreeMap<MemberId, Input>,
    /// The members whose `role-change` runs again although nothing has changed.
    repeat: BTreeSet<MemberId>,
    /// The members whose `role-change` is running.
    running: BTreeSet<MemberId>,
    stops: BTreeMap<MemberId, Stop>,
}

struct Stop {
    announcement: (ClusterId, u64),
    has_ended: bool,
}

impl Schedule {
    /// `reports` gives a member's latest report, and `usable` the hooks that this node has.
    pub(super) fn decide(
        &mut self,
        record: &Record,
        node: NodeId,
        reports: &dyn Fn(MemberId) -> Option<MemberReport>,
        usable: &BTreeSet<Hook>,
    ) -> Orders {
        let members: Vec<_> = record.clusters_on(node).collect();
        let mut orders = Orders::default();
        self.decide_stops(record, if usable.contains(&Hook::PreStop) { &members[..] } else { &[] }, &mut orders);
        if usable.contains(&Hook::RoleChange) {
            self.decide_roles(record, &members, reports, &mut orders);
        } else {
            self.told.clear();
        }
        self.repeat.retain(|member| self.told.contains_key(member));
        orders
    }

    fn decide_stops(&mut self, record: &Record, members: &[(&ClusterRecord, &MemberRecord)], orders: &mut Orders) {
        let mut before = std::mem::take(&mut self.stops);
        for (cluster, member) in members {
            let Some(announced) = cluster.announced_stop(member.id) else { continue };
            let announcement = (cluster.id, announced.revision);
            let is_known = before.get(&member.id).is_some_and(|stop| stop.announcement == announcement);
            let known = if is_known { before.remove(&member.id) } else { None };
            if known.is_none() {
                orders.start.push(Input::of(record, cluster, member).before_stop(cluster, announced.cause));
            }
            self.stops.insert(member.id, known.unwrap_or(Stop { announcement, has_ended: false }));
        }
        for (member, stop) in before {
            // `role-change` undoes what `pre-stop` has done, also if the stop was called off.
            self.repeat.insert(member);
            orders.kill.extend((!stop.has_ended).then_some(member));
        }
    }

    fn decide_roles(
        &mut self,
        record: &Record,
        members: &[(&ClusterRecord, &MemberRecord)],
        reports: &dyn Fn(MemberId) -> Option<MemberReport>,
        orders: &mut Orders,
    ) {
        let mut due = Vec::new();
        for (cluster, member) in members {
            let Some(input) = self.due_for(record, cluster, member) else { continue };
            if input.role >= Role::Stopped || reports(member.id).is_some_and(|seen| bears_out(&seen, &input)) {
                due.push(input);
            } else {
                orders.awaits_report = true;
            }
        }
        let present: BTreeSet<MemberId> = members.iter().map(|(_, member)| member.id).collect();
        let gone = self.told.values().filter(|told| !present.contains(&told.member_id));
        due.extend(gone.map(|told| told.clone().ended_as(Role::Removed)));
        due.retain(|input| !self.running.contains(&input.member_id));
        due.sort_by_key(|input| input.role);
        for input in due.into_iter().take(ROLE_CHANGES_MAX - self.running.len()) {
            let member = input.member_id;
            let previous = match input.role {
                Role::Removed => self.told.remove(&member),
                _ => self.told.insert(member, input.clone()),
            };
            self.repeat.remove(&member);
            self.running.insert(member);
            orders.start.push(Input { previous_role: previous.map(|told| told.role), ..input });
        }
    }

    /// The input of a `role-change` that the record asks for.
    fn due_for(&self, record: &Record, cluster: &ClusterRecord, member: &MemberRecord) -> Option<Input> {
        let (told, repeats) = (self.told.get(&member.id), self.repeat.contains(&member.id));
        if cluster.is_drill() || cluster.takes_place.is_some() || cluster.lifecycle.is_deleting() {
            return None;
        }
        if !cluster.is_in_service() {
            // A rollback renames the replaced cluster. The hook knows it by its former name.
            let known = told.cloned().unwrap_or_else(|| Input::of(record, cluster, member));
            return (repeats || known.role != Role::Stopped).then(|| known.ended_as(Role::Stopped));
        }
        let is_restarting = cluster.restart.as_ref().is_some_and(|restart| restart.current == Some(member.id))
            || cluster.stays_down(member.id)
            || cluster
                .member_operation(member.id)
                .is_some_and(|task| task.stage == pgstead_types::record::MemberStage::Begun);
        if !cluster.is_confirmed() || is_restarting || self.stops.contains_key(&member.id) {
            return None;
        }
        Some(Input::of(record, cluster, member)).filter(|input| repeats || told != Some(input))
    }

    pub(super) fn on_ended(&mut self, hook: Hook, member: MemberId) {
        match hook {
            Hook::RoleChange => _ = self.running.remove(&member),
            Hook::PreStop => self.stops.get_mut(&member).into_iter().for_each(|stop| stop.has_ended = true),
        }
    }

    /// Makes `role-change` run again for every member.
    pub(super) fn repeat_all(&mut self) {
        self.repeat.extend(self.told.keys());
    }

    /// The announced stops whose hook has ended.
    pub(super) fn ended_stops(&self) -> BTreeSet<(ClusterId, u64)> {
        self.stops.values().filter(|stop| stop.has_ended).map(|stop| stop.announcement).collect()
    }
}

/// A daemon that has just started may have an old record. Only a primary that admits clients in this epoch is told that it leads.
fn bears_out(seen: &MemberReport, input: &Input) -> bool {
    let leads = seen.as_primary().is_some_and(|own| own.epoch == Some(input.epoch) && own.access == ClientAccess::Open);
    seen.promised <= input.epoch && (leads || input.role != Role::Leader)
}

#[cfg(test)]
mod tests;
