//! Gives readers and warm standbys their duties, and removes those that are no longer wanted. The daemon adds them.
//!
//! An extra standby is copied, becomes warm when it has caught up, and may then become a reader. It goes the same way back, so a reader
//! has lost its sessions before it is removed.

use super::remove_members;
use crate::assessments::evacuation::{self, standby_silence};
use crate::assessments::rebuild::why_rebuild;
use crate::assessments::streaming::{caught_up, is_streaming};
use crate::assessments::{health, healthy_since, home_regions};
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{
    ClusterChange, ClusterRecord, DEPARTED_MAX, Duty, ExtraStep, MemberRecord, Moving, NodeService, Standing,
};
use pgstead_types::report::PrimarySeen;
use pgstead_types::{Bytes, Finding, FindingCode, MemberId};
use std::cmp::Reverse;

/// A standby with more WAL than this to replay would show its first clients old data.
const UNREPLAYED_MAX: Bytes = Bytes(16 << 20);

pub(crate) struct Standbys<'a> {
    pub cluster: &'a ClusterRecord,
    pub observed: &'a Observed,
    pub policy: &'a Policy,
    pub primary: &'a PrimarySeen,
    pub leader: MemberId,
}

fn assign(member: &MemberRecord, duty: Duty) -> ClusterChange {
    ClusterChange::Extra { step: ExtraStep::Assign { member: member.id, duty } }
}

fn dismiss(member: &MemberRecord) -> ClusterChange {
    ClusterChange::MarkLeaving { member: member.id, instead_of: None }
}

impl Standbys<'_> {
    /// Plans the next change of the extra standbys, under a confirmed leader that neither restarts nor hands over.
    pub fn plan(&self, memory: &Memory) -> Plan {
        if self.cluster.extras.duties.is_empty() {
            return Plan::default();
        }
        let arrived = self.extras().find(|member| member.standing == Standing::Joining && self.is_ready(member));
        let change = (arrived.map(|member| assign(member, Duty::Warm)))
            .or_else(|| self.cluster.moves().find_map(|moving| self.advance_move(moving)))
            .or_else(|| self.adjust_readers())
            .or_else(|| self.unwanted().map(dismiss));
        change.map_or_else(|| self.remove_leaving(memory), Plan::change)
    }

    /// Makes an extra standby a full member if too few standbys are left for a commit or a confirmation. It then joins the sync set like
    /// any standby, and a lost member becomes warm or leaves as surplus.
    pub fn fill_in(&self) -> Plan {
        let Self { cluster, observed, policy, leader, .. } = *self;
        if cluster.extras.duties.is_empty() {
            return Plan::default();
        }
        let outside = observed.neighbours(cluster, leader);
        let could_count = cluster.full_members().filter(|member| member.id != leader && !outside.contains(&member.id));
        let is_short = could_count.filter(|member| !self.is_lost(member) && !cluster.is_stopped(member.id)).count()
            < usize::from(cluster.spec.needed());
        let home = cluster.leader().and_then(|leader| observed.places.get(&leader.node));
        let helps = |extra: &&MemberRecord| {
            let places = home.zip(observed.places.get(&extra.node));
            let is_near = places.is_some_and(|(home, place)| cluster.spec.survive.joins(home, place));
            is_short
                && cluster.replace_after().is_some()
                && !is_near
                && !cluster.never_acknowledges(extra.id)
                && health::is_healthy(cluster, observed, policy, extra.id)
        };
        let best =
            self.extras().filter(helps).max_by_key(|one| (self.is_ready(one), cluster.duty(one.id) == Duty::Warm));
        let silences = cluster.members.values().filter_map(|member| standby_silence(cluster, member, observed, policy));
        let lost_in =
            silences.map(|silent| policy.shrink_after.saturating_sub(silent)).filter(|left| !left.is_zero()).min();
        Plan {
            change: best.map(|extra| assign(extra, Duty::Full)),
            wake_at: lost_in.map(|left| observed.now + left),
            ..Plan::default()
        }
    }

    fn extras(&self) -> impl Iterator<Item = &MemberRecord> {
        self.cluster.members.values().filter(|member| self.cluster.is_extra(member.id))
    }

    /// The warm standbys that are free for another duty, or to leave.
    fn spare(&self) -> impl Iterator<Item = &MemberRecord> {
        self.cluster
            .counted_extras()
            .filter(|one| self.cluster.duty(one.id) == Duty::Warm && !self.cluster.is_moved(one.id))
    }

    fn is_reachable(&self, member: MemberId) -> bool {
        self.observed.fresh(self.cluster, member, self.policy).is_some()
    }

    fn is_lost(&self, member: &MemberRecord) -> bool {
        evacuation::is_lost(self.cluster, member, self.observed, self.policy)
    }

    /// Whether the member will not serve soon: it is lost, has a fault, or is being rebuilt.
    fn is_out(&self, member: &MemberRecord) -> bool {
        self.is_lost(member)
            || (self.is_reachable(member.id)
                && !health::is_healthy(self.cluster, self.observed, self.policy, member.id))
    }

    fn is_ready(&self, member: &MemberRecord) -> bool {
        let Self { cluster, observed, policy, primary, .. } = *self;
        let standby = observed.fresh(cluster, member.id, policy).and_then(|report| report.as_standby());
        let unreplayed = standby.and_then(|standby| Some(standby.position?.lsn.bytes_since(standby.replayed)));
        unreplayed.is_some_and(|bytes| bytes <= UNREPLAYED_MAX)
            && !self.is_out(member)
            && why_rebuild(cluster, observed, policy, member).is_none()
            && is_streaming(cluster, observed, policy, primary, member)
            && (cluster.relay_of(member.id).is_some() || caught_up(primary, member.current()))
    }

    /// A moved reader serves until its successor does.
    fn advance_move(&self, moving: &Moving) -> Option<ClusterChange> {
        let cluster = self.cluster;
        let from = self.extras().find(|member| member.id == moving.member && member.standing != Standing::Leaving)?;
        let to = cluster.members.get(&moving.to)?;
        if self.is_lost(to) || (!self.is_ready(to) && health::unfit(cluster, self.observed).contains(&to.id)) {
            let why = format!("{} is lost or unhealthy", to.name);
            return Some(ClusterChange::CancelMove { operation: moving.operation, why });
        }
        (to.standing == Standing::Settled).then(|| match (cluster.duty(from.id), cluster.duty(to.id)) {
            (Duty::Reader, Duty::Warm) => assign(to, Duty::Reader),
            (Duty::Reader, _) => assign(from, Duty::Warm),
            _ => dismiss(from),
        })
    }

    /// A reader that is out changes places with a warm standby, which becomes a reader first.
    fn adjust_readers(&self) -> Option<ClusterChange> {
        let wanted = usize::from(self.cluster.extras.readers);
        let readers = self.cluster.members_with(Duty::Reader).filter(|member| member.standing != Standing::Leaving);
        if readers.clone().count() > wanted {
            return readers
                .min_by_key(|member| (!self.is_out(member), Reverse(member.id)))
                .map(|member| assign(member, Duty::Warm));
        }
        let is_short = readers.filter(|member| !self.is_out(member)).count() < wanted;
        self.spare().find(|member| is_short && self.is_ready(member)).map(|member| assign(member, Duty::Reader))
    }

    /// Whether a warm standby is lost, and its node is to be emptied. It needs no successor first, so the drain needs no free node.
    fn is_written_off(&self, member: &MemberRecord) -> bool {
        matches!(self.observed.service_of(member.node), NodeService::Draining | NodeService::LockedOut)
            && self.cluster.duty(member.id) == Duty::Warm
            && self.is_lost(member)
    }

    /// An early copy ends with a report of the silent member. It must not end with the silence, which a new controller counts from zero.
    fn unwanted(&self) -> Option<&MemberRecord> {
        let cluster = self.cluster;
        let is_useless = |member: &&MemberRecord| {
            let silent = cluster.extras.early_copies.get(&member.id);
            silent
                .is_some_and(|silent| !cluster.spec.early_copies || self.is_reachable(*silent) || self.is_lost(member))
                || self.is_written_off(member)
                || home_regions::is_outside(cluster, self.observed, member)
        };
        let mut staying =
            self.extras().filter(|member| member.standing != Standing::Leaving && !cluster.is_moved(member.id));
        staying.find(is_useless).or_else(|| {
            let has_surplus = cluster.counted_extras().count() > cluster.extras_wanted();
            self.spare().filter(|_| has_surplus).min_by_key(|member| (self.is_ready(member), Reverse(member.id)))
        })
    }

    /// While the full members are unhealthy, an extra standby may have the last good data. So it leaves only when a full member could.
    fn remove_leaving(&self, memory: &Memory) -> Plan {
        let Self { cluster, observed, policy, .. } = *self;
        let Some(member) = self.extras().find(|member| member.standing == Standing::Leaving) else {
            return Plan::default();
        };
        let is_settled = cluster.config().is_some_and(|config| config.target.is_none());
        let why = if cluster.departed.len() >= DEPARTED_MAX {
            "the volumes of departed members are waiting for their nodes; bring those nodes back or remove them"
        } else if is_settled && remove_members::has_enough_copies(cluster, observed, policy, memory) {
            return Plan::change(ClusterChange::RemoveMember {
                member: member.id,
                lost: !self.is_reachable(member.id),
            });
        } else {
            "the leader and enough of its sync set must have been healthy for a while"
        };
        let finding =
            Finding::info(FindingCode::MemberLeaving, format!("{} is leaving the cluster: {why}", member.name));
        let trusted = cluster
            .full_members()
            .filter_map(|full| healthy_since::trusted_from(cluster, observed, policy, memory, full.id));
        trusted
            .filter(|at| *at > observed.now)
            .fold(Plan::wait(finding.on_cluster(cluster.id).on_member(member.id)), Plan::until)
    }
}

#[cfg(test)]
mod tests;
