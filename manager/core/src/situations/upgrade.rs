//! Decides the next step of a major upgrade or its undo. Until the clusters are swapped, every doubt ends in abandoning, because the old
//! cluster's files are untouched.

use super::upgrade_online::Online;
use crate::assessments::{lease, promises};
use crate::observed::{Observed, Presence};
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, Leadership, MemberRecord, Record};
use pgstead_types::report::{ClientAccess, MemberReport, PostgresSeen};
use pgstead_types::upgrades::{
    Conversion, ConvertedData, Handover, Obstacle, Upgrade, UpgradeChange, UpgradeStage, calc_elapsed_ms, seconds,
};
use pgstead_types::{Incarnation, MemberId, Step, Trouble};
use std::collections::BTreeSet;

/// A member has caught up if it has less WAL than this left to replay. It replays that much in a fraction of the pause.
const LAG_BYTES_MAX: u64 = 16 << 20;
/// A rehearsal begins again this often after the loss of its host.
const RESTARTS_MAX: u8 = 3;
/// A step that has failed this often will not succeed, as with a full pool.
const ATTEMPTS_MAX: u32 = 5;
/// The head counts as lost after this many times the usual silence. Nothing is gained by giving up on a host that only stalls under
/// `pg_upgrade`'s load, and `--max-pause` limits the wait.
const SILENCE_FACTOR: u32 = 5;

/// `None` means that the upgrade waits. In the stage `Forking` it waits for the daemon, which takes the snapshots.
pub fn decide_upgrade(
    record: &Record,
    upgrade: &Upgrade,
    observed: &Observed,
    policy: &Policy,
) -> Option<UpgradeChange> {
    if upgrade.awaits_operator || matches!(upgrade.stage, UpgradeStage::Forking | UpgradeStage::Ended) {
        return None;
    }
    let exists = |copy: &&ClusterRecord| copy.check_active().is_ok() || upgrade.stage == UpgradeStage::Stopping;
    let Some(copy) = upgrade.copy.and_then(|id| record.clusters.get(&id)).filter(exists) else {
        return Some(abandon("the new cluster was deleted"));
    };
    let run = Run { record, upgrade, copy, observed, policy };
    run.check_can_go_on().err().or_else(|| run.check_pause()).or_else(|| run.next())
}

/// Whether the reachable members of a kept cluster could elect and confirm a leader. Otherwise an undo would leave no cluster serving.
pub fn could_serve_again(kept: &ClusterRecord, observed: &Observed, policy: &Policy) -> bool {
    let reachable = promises::reachable_with_data(kept, observed, policy);
    reachable.len() > usize::from(kept.spec.needed()) && lease::could_elect(kept, &reachable).is_ok()
}

fn abandon(why: impl Into<String>) -> UpgradeChange {
    UpgradeChange::Abandon { why: why.into(), obstacles: Vec::new() }
}

struct Run<'a> {
    record: &'a Record,
    upgrade: &'a Upgrade,
    copy: &'a ClusterRecord,
    observed: &'a Observed,
    policy: &'a Policy,
}

impl Run<'_> {
    fn next(&self) -> Option<UpgradeChange> {
        match self.upgrade.stage {
            UpgradeStage::Forking | UpgradeStage::Ended => None,
            UpgradeStage::Following => Some(UpgradeChange::Prepare { head: self.ready_head()? }),
            UpgradeStage::Preparing => self.seal(),
            UpgradeStage::Sealing if self.upgrade.is_online() => self.online().convert(),
            // An index with a changed collation would make the subscription miss rows, so the leader must have finished its work.
            UpgradeStage::CatchingUp if self.online().is_unsubscribed() => {
                self.serving(self.copy).map(|_| UpgradeChange::Subscribe)
            }
            UpgradeStage::CatchingUp => self.online().cut_over(),
            // The link's own entries swap the clusters.
            UpgradeStage::CuttingOver => None,
            UpgradeStage::Analyzing if self.online().link().is_some() => self.online().unlink(),
            UpgradeStage::Sealing => {
                let handover = self.record.standing_seal(self.upgrade).and(self.handover())?;
                Some(
                    self.hindered(handover.obstacles.clone())
                        .unwrap_or(UpgradeChange::Convert { slots: handover.slots.clone() }),
                )
            }
            UpgradeStage::Sealed => match &self.report(self.conversion()?.head)?.conversion.as_ref()?.data {
                ConvertedData::Done(converted) => Some(UpgradeChange::NoteConverted { converted: converted.clone() }),
                ConvertedData::NotYet | ConvertedData::Unusable { .. } => None,
            },
            UpgradeStage::Converted => self.take_place(),
            // The link's own entries swap the clusters. The end of the undo lifts its fence.
            UpgradeStage::Stopping if self.upgrade.asked.undoes_by_link() => None,
            UpgradeStage::Opening if self.upgrade.asked.undoes_by_link() && !self.is_old_closed() => None,
            UpgradeStage::Stopping => self.swap_back(),
            UpgradeStage::Opening => self.serving(self.copy).map(|_| UpgradeChange::NoteOpen),
            UpgradeStage::Analyzing => self.finish(),
        }
    }

    fn online(&self) -> Online<'_> {
        let Self { record, upgrade, copy, observed, policy } = *self;
        Online { record, upgrade, copy, observed, policy }
    }

    fn conversion(&self) -> Option<&Conversion> {
        self.copy.conversion.as_deref()
    }

    fn old(&self) -> Option<&ClusterRecord> {
        self.record.clusters.get(&self.upgrade.of)
    }

    fn is_old_closed(&self) -> bool {
        let Some(old) = self.old().filter(|old| old.check_active().is_ok()) else { return true };
        old.aside.is_some_and(|aside| {
            super::rollback::check_accepts_no_clients(old, aside, self.observed, self.policy).is_ok()
        })
    }

    fn report(&self, member: MemberId) -> Option<&MemberReport> {
        self.observed.fresh(self.copy, member, self.policy)
    }

    fn is_lost(&self, member: &MemberRecord) -> bool {
        match self.observed.presence(member.node, self.policy) {
            Presence::Gone => true,
            Presence::Silent { since } => self.observed.now.since(since) >= self.policy.suspicion * SILENCE_FACTOR,
            Presence::Fresh | Presence::Doubtful { .. } => false,
        }
    }

    /// The report of a cluster's leader, if it admits clients.
    fn serving(&self, cluster: &ClusterRecord) -> Option<&MemberReport> {
        let Leadership::Confirmed { leader } = cluster.leadership else { return None };
        let report = self.observed.fresh(cluster, leader, self.policy)?;
        let primary = report.as_primary()?;
        (primary.epoch == Some(cluster.epoch) && primary.access == ClientAccess::Open).then_some(report)
    }

    /// The error is the change that ends this attempt.
    fn check_can_go_on(&self) -> Result<(), UpgradeChange> {
        let (upgrade, stage) = (self.upgrade, self.upgrade.stage);
        let conversion = self.conversion().filter(|_| upgrade.can_be_abandoned() && stage != UpgradeStage::Stopping);
        let (Some(conversion), Some(old)) = (conversion, self.old()) else { return Ok(()) };
        let is_sealing = !upgrade.is_rehearsing() && stage >= UpgradeStage::Sealing;
        if is_sealing && upgrade.is_online() {
            self.online().check_can_go_on()?;
            self.handover().and_then(|handover| self.hindered(handover.obstacles.clone())).map_or(Ok(()), Err)?;
        } else if is_sealing && old.seal.is_none() {
            return Err(abandon(format!("the leader of {} did not stop cleanly, or was replaced", old.spec.name)));
        }
        if !upgrade.is_rehearsing() {
            self.record.check_nothing_is_cut(old).map_err(|refusal| abandon(refusal.to_string()))?;
        }
        let head = self.copy.members.get(&conversion.head).ok_or_else(|| abandon("the copy's head was removed"))?;
        if (is_sealing || upgrade.is_rehearsing()) && self.is_lost(head) {
            return Err(self.interrupted(format!("the host of {} is unreachable", head.name)));
        }
        let troubles = self.copy.members.values().filter_map(|member| self.trouble_of(member));
        self.hindered(troubles.collect()).map_or(Ok(()), Err)?;
        self.report(head.id).map_or(Ok(()), |report| self.check_head(head, report))
    }

    fn handover(&self) -> Option<&Handover> {
        let old = self.old()?;
        let report = self.observed.fresh(old, old.configs.last()?.leader.member, self.policy)?;
        report
            .conversion
            .as_ref()?
            .handover
            .as_ref()
            .filter(|it| (it.copy, it.stage) == (self.copy.id, self.upgrade.stage))
    }

    fn hindered(&self, obstacles: Vec<Obstacle>) -> Option<UpgradeChange> {
        let who = if self.upgrade.is_rehearsing() { "the rehearsal" } else { "the upgrade" };
        let why = match obstacles.len() {
            0 => return None,
            1 => format!("{who} found an obstacle"),
            count => format!("{who} found {count} obstacles"),
        };
        Some(UpgradeChange::Abandon { why, obstacles })
    }

    /// A full pool would stop the old cluster's writes too, so the copy gives its space back.
    fn trouble_of(&self, member: &MemberRecord) -> Option<Obstacle> {
        let (report, name) = (self.report(member.id)?, &member.name);
        if report.troubles.iter().any(|trouble| matches!(trouble, Trouble::PoolFull { .. })) {
            return Some(Obstacle::new(
                format!("the pool of {name} is nearly full"),
                "free space in it, or add a disk",
            ));
        }
        // These steps fail while another member is away, and the loss of a member has its own rules.
        let needs_others = |step| matches!(step, Step::Clone | Step::Follow | Step::TakeDelta);
        let working = report.working.as_ref().filter(|it| it.attempt >= ATTEMPTS_MAX && !needs_others(it.step))?;
        let problem = format!("the step {} of {name} keeps failing: {}", working.step, working.error.as_ref()?);
        Some(Obstacle::new(problem, "remove that cause, and repeat the command"))
    }

    fn check_head(&self, head: &MemberRecord, report: &MemberReport) -> Result<(), UpgradeChange> {
        let hindered = |obstacles| self.hindered(obstacles).map_or(Ok(()), Err);
        match report.conversion.as_deref() {
            // Wait for the old leader's obstacles too, so that the operator gets one list.
            _ if self.upgrade.stage == UpgradeStage::Preparing && self.handover().is_none() => Ok(()),
            Some(seen) if !seen.obstacles.is_empty() => {
                let of_leader = self.handover().into_iter().flat_map(|handover| &handover.obstacles);
                hindered(seen.obstacles.iter().chain(of_leader).cloned().collect())
            }
            Some(seen) if let ConvertedData::Unusable { why } = &seen.data => {
                Err(self.interrupted(format!("{} could not be converted: {why}", head.name)))
            }
            _ => Ok(()),
        }
    }

    fn interrupted(&self, why: String) -> UpgradeChange {
        match self.upgrade.is_rehearsing() && self.upgrade.restarts < RESTARTS_MAX {
            true => UpgradeChange::RehearseAgain { fork: self.copy.id, why: Some(why) },
            false => abandon(why),
        }
    }

    /// The clock decides only when to give up, which is always safe.
    fn check_pause(&self) -> Option<UpgradeChange> {
        let upgrade = self.upgrade;
        let paused_at = upgrade.paused_at.filter(|_| upgrade.can_be_abandoned() && !upgrade.is_rehearsing())?;
        let allowed = upgrade.asked.max_pause_ms;
        let is_over = calc_elapsed_ms(paused_at, self.observed.wall) > allowed;
        is_over.then(|| abandon(format!("writes had paused for the {} of --max-pause", seconds(allowed))))
    }

    /// The copy's head, if the pause may begin: the old cluster serves, the window is open, and every member has caught up.
    fn ready_head(&self) -> Option<MemberId> {
        let old = self.old().filter(|old| old.switchover.is_none() && old.restart.is_none())?;
        let primary = self.serving(old)?.as_primary()?;
        let has_caught_up = |member: &MemberId| {
            self.report(*member).and_then(MemberReport::as_standby).is_some_and(|standby| {
                standby.receiver.is_some_and(|receiver| receiver.streaming)
                    && standby.position.is_some_and(|position| position.timeline == primary.timeline)
                    && standby.replayed.0.saturating_add(LAG_BYTES_MAX) >= primary.flushed.0
            })
        };
        let is_time = self.upgrade.is_online() || self.record.is_upgrade_due(self.upgrade, self.observed.wall);
        let Leadership::Following { head } = self.copy.leadership else { return None };
        (is_time && self.copy.members.keys().all(has_caught_up)).then_some(head)
    }

    fn seal(&self) -> Option<UpgradeChange> {
        let prepared = self.conversion()?.head;
        let head = if self.upgrade.is_rehearsing() { prepared } else { self.ready_head()? };
        if head != prepared {
            return Some(UpgradeChange::Prepare { head });
        }
        let survey = self.report(head)?.conversion.as_ref()?.survey.clone()?;
        Some(self.hindered(self.handover()?.obstacles.clone()).unwrap_or(UpgradeChange::Seal { survey }))
    }

    /// The swap needs as many copies of the converted data as a commit does. A promise shows that the new version has started on a copy.
    fn take_place(&self) -> Option<UpgradeChange> {
        let (copy, head) = (self.copy, self.conversion()?.head);
        let promised = |member: &MemberRecord| {
            let answer = self.report(member.id)?.answer?;
            (answer.epoch == copy.epoch && answer.incarnation == member.current()).then_some(answer.position)
        };
        if self.upgrade.is_online() {
            let start = promised(copy.members.get(&head)?)?;
            return Some(UpgradeChange::TakePlace { epoch: copy.epoch, start, standbys: BTreeSet::new() });
        }
        let may_promise = |member: &&MemberRecord| {
            let seen = self.report(member.id).and_then(|report| report.conversion.as_ref());
            !self.is_lost(member) && !seen.is_some_and(|seen| matches!(seen.data, ConvertedData::Unusable { .. }))
        };
        let (needed, neighbours) = (usize::from(copy.spec.needed()), self.observed.neighbours(copy, head));
        let counted = copy.members.values().filter(|it| needed > 0 && it.id != head && !neighbours.contains(&it.id));
        if counted.clone().filter(may_promise).count() < needed {
            return Some(abandon("too few standbys could take the upgraded data"));
        }
        let start = promised(copy.members.get(&head)?)?;
        let standbys: BTreeSet<Incarnation> =
            counted.filter(|member| promised(member) == Some(start)).map(MemberRecord::current).collect();
        (standbys.len() >= needed).then_some(UpgradeChange::TakePlace { epoch: copy.epoch, start, standbys })
    }

    /// Every member that may be a primary must be seen stopped. An unreachable standby is not waited for.
    fn swap_back(&self) -> Option<UpgradeChange> {
        let old = self.old()?;
        let ordered = old.aside?.revision;
        let has_stopped = |member: &MemberRecord| match self.observed.fresh(old, member.id, self.policy) {
            Some(report) => report.revision >= ordered && matches!(report.postgres, PostgresSeen::Down { .. }),
            None => old.configs.iter().all(|config| config.leader.member != member.id),
        };
        let is_ready =
            old.members.values().all(has_stopped) && could_serve_again(self.copy, self.observed, self.policy);
        is_ready.then_some(UpgradeChange::SwapBack { revision: old.revision })
    }

    fn finish(&self) -> Option<UpgradeChange> {
        let analyzed = self.serving(self.copy)?.conversion.as_ref().filter(|seen| seen.is_analyzed)?;
        let head = self.conversion()?.head;
        let standbys = self.copy.members.keys().filter(|member| **member != head).filter_map(|it| self.report(*it));
        if standbys
            .clone()
            .filter_map(MemberReport::identity)
            .any(|data| data.postgres_major == self.upgrade.from_major)
        {
            return None;
        }
        let sent = standbys.filter_map(|report| match &report.conversion.as_ref()?.data {
            ConvertedData::Done(converted) => Some((report.member, converted.delta_bytes)),
            ConvertedData::NotYet | ConvertedData::Unusable { .. } => None,
        });
        Some(UpgradeChange::Finish { sent: sent.collect(), obstacles: analyzed.obstacles.clone() })
    }
}
