//! Finds each cluster's last change of leader in the record's events.

use super::answer::LeaderChangeView;
use crate::view::world::member_name;
use pgstead_types::record::{ClusterRecord, EpochReason, Record};
use pgstead_types::{ClusterId, EventKind, WallTime};
use std::collections::BTreeMap;

/// One or more elections, up to a confirmation.
#[derive(Clone, Copy)]
pub(super) struct LeaderChange {
    began: WallTime,
    is_start_known: bool,
    pub confirmed: WallTime,
    reason: Option<EpochReason>,
    pub failover: bool,
    /// Whether the confirmed leader is the one that led before the first election.
    same_leader: bool,
    may_have_lost: bool,
}

pub(super) fn last_changes(record: &Record) -> BTreeMap<ClusterId, LeaderChange> {
    let mut open: BTreeMap<ClusterId, LeaderChange> = BTreeMap::new();
    let mut last = BTreeMap::new();
    for event in &record.events {
        let Some(cluster) = event.cluster else { continue };
        match event.kind {
            EventKind::EpochBegan => {
                let (reason, outage) = event.data.as_ref().map(|data| (data.reason, data.outage)).unwrap_or_default();
                let (began, is_start_known) = (outage.start(event.at), outage.last_served_at.is_some());
                let first = LeaderChange {
                    began,
                    is_start_known,
                    confirmed: event.at,
                    reason,
                    failover: false,
                    same_leader: false,
                    may_have_lost: false,
                };
                // A switchover can end as a failover, in a later epoch.
                open.entry(cluster).or_insert(first).failover |= reason.is_some_and(is_failover);
            }
            EventKind::MayHaveLost | EventKind::DataRetired => {
                open.entry(cluster).and_modify(|change| change.may_have_lost = true);
            }
            EventKind::LeaderConfirmed => {
                // After a recovery of the quorum, only this field tells that the election has proved nothing.
                if event.data.as_ref().is_some_and(|data| data.may_have_lost == Some(true)) {
                    open.entry(cluster).and_modify(|change| change.may_have_lost = true);
                }
                let leaders =
                    event.data.as_ref().and_then(|data| data.member.as_ref().zip(data.previous_leader.as_ref()));
                let same_leader = leaders.is_some_and(|(new, old)| new.id == old.id);
                let ended = |change| (cluster, LeaderChange { confirmed: event.at, same_leader, ..change });
                last.extend(open.remove(&cluster).map(ended));
            }
            _ => {}
        }
    }
    last
}

fn is_failover(reason: EpochReason) -> bool {
    use EpochReason::{Created, RecordBehind, Restart, Switchover, SyncSetChange, Undeleted};
    !matches!(reason, Created | RecordBehind | Restart | Switchover | SyncSetChange | Undeleted | EpochReason::Woken)
}

impl LeaderChange {
    pub(super) fn view(&self, cluster: &ClusterRecord) -> Option<LeaderChangeView> {
        // The first configuration is that of the last confirmed epoch.
        let confirmed = cluster.configs.first()?;
        Some(LeaderChangeView {
            epoch: confirmed.epoch,
            at: self.confirmed.to_string(),
            leader: member_name(cluster, confirmed.leader.member),
            reason: self.reason,
            failover: self.failover,
            same_leader: self.same_leader,
            took_ms: u64::try_from(self.confirmed.0.saturating_sub(self.began.0)).unwrap_or(0),
            may_have_taken_longer: !self.is_start_known,
            may_have_lost: self.may_have_lost,
        })
    }
}
