//! What an operator's pause holds back, and when it expires (docs/decisions/0131).
//!
//! A pause only withholds decisions. It changes no lease, promise or sync set, so no safety rule depends on it.

use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{
    Chore, ClusterRecord, Command, EpochReason, Leadership, MemberRecord, PauseChange, Record, Standing,
};
use pgstead_types::{Finding, FindingCode, MemberId};

/// What becomes of an election in a paused cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Election {
    /// The leader has stopped, or must stop anyway. Only that member is elected.
    InPlace,
    /// The leader may still run, so no epoch opens.
    Withheld,
    /// An operator has asked for it.
    Ordinary,
}

pub(crate) fn election_for(reason: EpochReason) -> Election {
    use EpochReason::*;
    match reason {
        PostgresEnded | PromotionFailed | SyncSetChange | Restart | Woken => Election::InPlace,
        NodeLost | NodeSilent | CutFromStandbys | PostgresHung | StorageFailed | DataCorruption => Election::Withheld,
        Created | Switchover | Forced | RecordBehind | Undeleted | LockedOut | FollowingEnded | Unsealed => {
            Election::Ordinary
        }
    }
}

/// The only member that may lead a paused cluster. `None` without a pause, and while the leader changes at an operator's request.
/// A change that began before the pause also runs to its end: its promises have fenced the old leader already.
pub fn kept_leader(cluster: &ClusterRecord, observed: &Observed) -> Option<MemberId> {
    if cluster.may_act_unasked() || cluster.creating.is_some() || cluster.recovering().is_some() {
        return None;
    }
    let (confirmed, chosen) = (cluster.configs.first()?.leader.member, cluster.configs.last()?.leader.member);
    let stays = match cluster.leadership {
        Leadership::Electing { reason, preferred } => {
            election_for(reason) == Election::InPlace && preferred == Some(confirmed)
        }
        Leadership::Following { .. } | Leadership::Sealed { .. } => false,
        _ => true,
    };
    let hands_over = cluster.switchover.as_ref().is_some_and(|switchover| switchover.from != switchover.to);
    let is_locked_out = observed.locked_out.contains(&cluster.members.get(&confirmed)?.node);
    (stays && chosen == confirmed && !hands_over && !is_locked_out).then_some(confirmed)
}

pub(crate) fn no_failover(cluster: &ClusterRecord, kept: MemberId) -> Finding {
    let name = cluster.members.get(&kept).map_or("?", |member| member.name.as_str());
    let text = format!(
        "no failover: the cluster is paused, so it waits for {name}. `pgstead cluster resume {}` lets another member take over",
        cluster.spec.name
    );
    Finding::error(FindingCode::FailoverPaused, text).on_cluster(cluster.id).on_member(kept)
}

/// The end of a refusal that a lost leader causes. It is empty unless a pause keeps that leader.
pub(crate) fn resume_hint(cluster: &ClusterRecord, observed: &Observed) -> String {
    let name = &cluster.spec.name;
    kept_leader(cluster, observed).filter(|_| !cluster.sleeps()).map_or_else(String::new, |_| {
        format!(". The cluster is paused; `pgstead cluster resume {name}` allows a failover")
    })
}

/// The finding for a standby whose rebuild waits. None waits that is part of an operator's request.
pub(crate) fn no_rebuild(cluster: &ClusterRecord, member: &MemberRecord, why: &str) -> Option<Finding> {
    let is_asked = cluster.creating.is_some()
        || member.standing == Standing::Joining
        || cluster.planned.by_hand.running.contains_key(&member.id);
    if cluster.may_act_unasked() || is_asked {
        return None;
    }
    let text = format!("{} needs a rebuild ({why}), which begins when the pause has ended", member.name);
    Some(Finding::warning(FindingCode::RebuildPaused, text).on_cluster(cluster.id).on_member(member.id))
}

/// The entries that end the pauses whose time is over. A pause may have outlasted a loss of the quorum. So a new controller first gives
/// the other hosts time to return, or it would replace every leader that is a moment late.
pub fn expired_pauses(record: &Record, observed: &Observed, policy: &Policy) -> Vec<Command> {
    let of_clusters = record.clusters_with_chore(Chore::Pause).map(|held| (Some(held.id), &held.planned.pause));
    let has_waited = observed.now >= observed.elected + policy.shrink_after;
    let ends = of_clusters.chain([(None, &record.pause)]).filter_map(|(cluster, pause)| {
        let is_over = has_waited && pause.as_ref()?.until? <= observed.wall;
        is_over.then_some(Command::Pause { at: observed.wall, cluster, change: PauseChange::Expire })
    });
    ends.collect()
}
