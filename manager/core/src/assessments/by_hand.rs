//! Whether a cluster can spare the member that an operator restarts, stops or rebuilds, and whether the others have all its data.

use super::healthy_since::trusted_from;
use super::planned_stop::{is_expected, shortage};
use super::streaming::streams;
use super::{health, lease};
use crate::memory::Memory;
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, MemberAction, MemberRecord};
use pgstead_types::spec::Durability;
use pgstead_types::storage::PoolState;
use pgstead_types::{FindingCode, MemberId};

/// A standby, with the member that leads while it is down.
pub(crate) struct Spared<'a> {
    pub cluster: &'a ClusterRecord,
    pub observed: &'a Observed,
    pub policy: &'a Policy,
    pub member: &'a MemberRecord,
    pub leader: MemberId,
}

impl Spared<'_> {
    /// What clients would notice, or why the action is not possible. A standby that is only starting is no reason against it.
    pub fn judge(&self, action: MemberAction) -> Result<Vec<String>, String> {
        let mut warnings = Vec::from_iter(self.judge_commits(action)?);
        if action == MemberAction::Rebuild {
            warnings.extend(self.judge_copies()?);
            self.judge_volume()?;
        }
        Ok(warnings)
    }

    fn judge_commits(&self, action: MemberAction) -> Result<Option<String>, String> {
        let Self { cluster, observed, policy, member, leader } = *self;
        let works = |other: &MemberRecord| is_expected(cluster, observed, policy, other);
        let needed = usize::from(cluster.spec.needed());
        let Some(short) = shortage(cluster, observed, (leader, member.id), needed, &works) else { return Ok(None) };
        let (name, down) = (&member.name, short.down.map(|down| &down.name));
        match (action, down) {
            (MemberAction::Start, _) => Ok(None),
            // No commit gains from a standby that does not work, so its restart can only help.
            (MemberAction::Restart, _) if !self.acknowledges() => Ok(None),
            (MemberAction::Restart, None) => {
                Ok(Some(format!("no standby is spare, so commits wait while {name} restarts")))
            }
            (MemberAction::Stop | MemberAction::Rebuild | MemberAction::Checksums, _)
                if cluster.spec.durability == Durability::Available =>
            {
                Ok(Some(format!("commits go on with fewer standbys than the spec asks for, until {name} is back")))
            }
            (_, Some(down)) => Err(format!(
                "{down} is down or is to go down, so commits would wait without {name}; bring {down} back first"
            )),
            (_, None) => Err(format!(
                "commits would wait without {name}, because no standby is spare; add a member, or let commits go on with `pgstead \
                 cluster update {} --durability available`",
                cluster.spec.name
            )),
        }
    }

    /// Whether the member leads now, or streams from the leader.
    pub fn acknowledges(&self) -> bool {
        let Self { cluster, observed, policy, member, .. } = *self;
        let primary =
            cluster.leadership.leader().and_then(|leader| observed.fresh(cluster, leader, policy)?.as_primary());
        cluster.leadership.leader() == Some(member.id) || primary.is_some_and(|primary| streams(primary, member))
    }

    /// Whether neither its Postgres nor a backup has found damage. The node of the present leader reports on backups.
    fn is_sound(&self, member: MemberId) -> bool {
        let seen = self.cluster.leader().and_then(|leader| self.observed.nodes.get(&leader.node));
        let mut findings = seen.into_iter().flat_map(|seen| &seen.report.findings);
        !findings.any(|finding| finding.code == FindingCode::MemberDamaged && finding.member == Some(member))
            && !health::unfit(self.cluster, self.observed).contains(&member)
    }

    fn other_standbys(&self) -> impl Iterator<Item = &MemberRecord> {
        self.cluster.full_members().filter(|other| ![self.leader, self.member.id].contains(&other.id))
    }

    fn judge_copies(&self) -> Result<Option<String>, String> {
        let Self { cluster, observed, policy, member, leader } = *self;
        let leads = cluster.members.get(&leader).map_or("the leader", |held| held.name.as_str());
        if !self.is_sound(leader) {
            return Err(format!(
                "{leads} is damaged or unhealthy, so {} may have the last good data; switch over first",
                member.name
            ));
        }
        if self.other_standbys().next().is_none() {
            return Ok(Some(format!("{leads} has the only copy of the data until the rebuild is done")));
        }
        match self
            .other_standbys()
            .any(|other| is_expected(cluster, observed, policy, other) && self.is_sound(other.id))
        {
            true => Ok(None),
            false => {
                Err(format!("no other standby is healthy, so {leads} would have the only good copy; repair one first"))
            }
        }
    }

    /// The old volume is deleted before the new one is made, so nothing that is known now may keep the new one from being made.
    fn judge_volume(&self) -> Result<(), String> {
        let Self { cluster, observed, policy, member, .. } = *self;
        let Some(report) = observed.fresh(cluster, member.id, policy) else { return Ok(()) };
        let name = &member.name;
        if report.incarnation() != Some(member.current()) {
            return Err(format!(
                "{name} has no complete data that pgstead knows; `pgstead cluster show {}` says why",
                cluster.spec.name
            ));
        }
        if cluster.holds_abandoned_data(report) {
            return Err(format!(
                "the volume of {name} holds old data with commits that the cluster may lack; save and remove that first"
            ));
        }
        let Some(storage) = observed.nodes.get(&member.node).and_then(|seen| seen.report.storage.as_ref()) else {
            return Ok(());
        };
        match storage.pool_for(cluster.spec.storage_class.as_deref()) {
            Some(pool) if pool.state == PoolState::Fine => Ok(()),
            Some(pool) => {
                Err(format!("pool {} takes no new volume now; free space in it, or move {name} instead", pool.name))
            }
            None => {
                Err(format!("the host of {name} has no pool of the cluster's storage class; move the member instead"))
            }
        }
    }

    /// The proof for deleting the member's volume: the leader and enough standbys of its sync set have been healthy for a while, and run now.
    pub fn others_have_the_data(&self, memory: &Memory) -> bool {
        let Self { cluster, observed, policy, member, leader } = *self;
        let primary = observed.fresh(cluster, leader, policy).and_then(|report| report.as_primary());
        let (Some(primary), Some(config)) = (primary.filter(|it| it.epoch == Some(cluster.epoch)), cluster.config())
        else {
            return false;
        };
        let is_trusted = |id: MemberId| {
            self.is_sound(id)
                && trusted_from(cluster, observed, policy, memory, id).is_some_and(|from| observed.now >= from)
        };
        let works = |other: &MemberRecord| {
            let counts = lease::is_asynchronous(cluster) || config.sync_set.members.contains(&other.current());
            counts && streams(primary, other) && is_trusted(other.id) && !cluster.withdraws(other.id)
        };
        let wanted = usize::from(config.sync_set.needed).max(self.other_standbys().take(1).count());
        !cluster.counts_on(member.id)
            && !cluster.has_commits_at_risk()
            && is_trusted(leader)
            && shortage(cluster, observed, (leader, member.id), wanted, &works).is_none()
    }
}
