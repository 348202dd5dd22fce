//! The actions of the member that the record has chosen as leader: create the database, promote to the recorded timeline,
//! and admit clients once the epoch is confirmed.
//!
//! A primary exists only by promotion in the recorded epoch. A primary that stops is restarted as a standby and waits for the
//! next epoch. It is never promoted twice in one epoch.

use crate::action::Action;
use crate::context;
use crate::context::{MemberContext, Next};
use crate::hand_over::stops_without_hold;
use pgstead_types::record::{EpochConfig, EpochReason, Leadership};
use pgstead_types::report::{ClientAccess, DataSeen, PostgresSeen, PrimarySeen, SetBy, StandbySeen};
use pgstead_types::sleep::SleepStage;
use pgstead_types::{Finding, FindingCode, Incarnation, Trouble};
use std::collections::BTreeSet;

pub(crate) fn next(context: &MemberContext<'_>) -> Next {
    let Some(config) = context.cluster.config() else { return Next::wait() };
    match &context.seen.data {
        DataSeen::Absent | DataSeen::Partial if begins_as_fork(context) => {
            return Next::refuse(context.finding(Finding::error(
                FindingCode::ForkWithoutData,
                format!(
                    "the snapshot that {} was made from holds no complete data; delete the cluster, and fork from another \
                     snapshot or member",
                    context.member.name
                ),
            )));
        }
        DataSeen::Absent => return create_database(context),
        // An interrupted restore from a backup continues with the files that it has already written, instead of discarding them.
        DataSeen::Partial if context.cluster.restoring().is_some() => return create_database(context),
        DataSeen::Partial => return Next::act(Action::DiscardPartial),
        DataSeen::Lost { .. } => return context::data_lost(context),
        DataSeen::Foreign { .. } => return Next::wait(),
        DataSeen::Present(identity) if identity.incarnation != config.leader => {
            return Next::refuse(context.finding(Finding::error(
                FindingCode::WrongIncarnation,
                format!("{} was elected as {} but holds {}", context.member.name, config.leader, identity.incarnation),
            )));
        }
        DataSeen::Present(_) => {}
    }
    match &context.seen.postgres {
        PostgresSeen::Down { .. } if is_draining(context) => Next::wait(),
        PostgresSeen::Down { .. } => Next::act(Action::StartStandby {
            access: ClientAccess::Holding,
            alone: context.is_alone(),
            restarts: context.member.restarts,
        }),
        PostgresSeen::Starting | PostgresSeen::Unresponsive { .. } => Next::wait(),
        PostgresSeen::Standby(standby) => promote(context, config, standby),
        PostgresSeen::Primary(primary) => lead(context, config, primary),
    }
}

/// Creates a new cluster's database, empty or from a backup. Once the record has a system identifier, missing data counts as lost.
fn create_database(context: &MemberContext<'_>) -> Next {
    if context.cluster.begins() {
        return Next::act(Action::InitDatabase { incarnation: context.member.current() });
    }
    context::data_lost(context)
}

fn promote(context: &MemberContext<'_>, config: &EpochConfig, standby: &StandbySeen) -> Next {
    if !matches!(context.cluster.leadership, Leadership::Chosen { .. }) {
        // The leader was promoted in this epoch and has stopped since. The controller will open the next epoch.
        return Next::wait();
    }
    if standby.upstream.is_some() || standby.receiver.is_some() {
        return Next::act(Action::CutUpstream);
    }
    let Some(position) = standby.position else { return Next::wait() };
    if position.timeline >= config.timeline {
        // The member was promoted to this timeline before. A second promotion would give one timeline number two contents.
        return Next::refuse(context.finding(Finding::warning(
            FindingCode::PromotionSpent,
            format!(
                "{} stands on timeline {} already; the epoch needs a successor",
                context.member.name, position.timeline
            ),
        )));
    }
    // A promotion records recovery's target timeline as the parent of the new timeline, so a standby with a stray target restarts without
    // it. The timeline assigned to this epoch is no stray: its history file is left from an interrupted promotion.
    if standby.expects.is_some_and(|expected| expected != config.timeline) {
        return Next::act(Action::StopCleanly { planned: None });
    }
    let promised = context.seen.answer.is_some_and(|answer| answer.epoch == config.epoch);
    // A cluster's first leader needs no promise: it is chosen at creation, before any commit could be acknowledged.
    if !promised && !context.cluster.begins() {
        return Next::act(Action::AnswerPromise { epoch: config.epoch });
    }
    // A promotion begins the new timeline wherever replay ends, and removes the WAL beyond. So replay must first prove the promise.
    // If it ends early, the report shows the damage, and the controller elects another member.
    if standby.replay.is_some() && standby.replay_reaches(config.start) != Some(true) {
        return Next::wait();
    }
    Next::act(Action::Promote {
        epoch: config.epoch,
        timeline: config.timeline,
        sync_set: config.loaded().clone(),
        // A forked or restored leader admits no standby while it has the source's passwords. The next action replaces them.
        admitted: if context.cluster.has_source() { BTreeSet::new() } else { admitted(context) },
    })
}

fn lead(context: &MemberContext<'_>, config: &EpochConfig, primary: &PrimarySeen) -> Next {
    if primary.epoch != Some(config.epoch) || primary.timeline != config.timeline {
        // Postgres runs as the primary of another epoch, or was promoted outside of pgstead, so the agent fences it.
        return Next::act(Action::Fence);
    }
    if is_draining(context) {
        return match primary.access {
            // A hold needs a login, and a stop only a signal.
            ClientAccess::Open if !stops_without_hold(context.cluster, primary) && can_log_in(context) => {
                Next::act(Action::HoldClients { by: None })
            }
            _ => Next::act(Action::StopCleanly { planned: Some(EpochReason::Switchover) }),
        };
    }
    // The node limits writes without an order from the record, because only the node knows how full its storage pool is.
    let (full, brimming) = fullness(context);
    if primary.read_only != full {
        return Next::act(Action::LimitWrites { read_only: full });
    }
    let must_hold = brimming || context.seen.service.is_cut_off;
    if must_hold && primary.access == ClientAccess::Open {
        return Next::act(Action::HoldClients { by: None });
    }
    let admitted = admitted(context);
    let lacks_admitted = primary.admitted != admitted;
    let wanted = config.loaded();
    let by = SetBy { epoch: config.epoch, revision: context.cluster.revision };
    // A restarted daemon may see a record that is older than the loaded sync set. With the set from that record, Postgres would
    // count acknowledgements from members that an election no longer asks.
    if context.seen.set_by.is_some_and(|noted| noted > by) {
        let text = format!("{} has loaded a sync set by a newer record than this node knows", context.member.name);
        return Next::refuse(context.finding(Finding::warning(FindingCode::StaleOrder, text)));
    }
    // A rollback replaces this cluster as soon as its leader reports that it holds clients. The node saves the record's revision with the
    // hold, so that an older record cannot make it admit clients again.
    if let Some(aside) = context.cluster.aside {
        let begun = SetBy { epoch: config.epoch, revision: aside.revision };
        if primary.access == ClientAccess::Open || context.seen.set_by < Some(begun) {
            return Next::act(Action::HoldClients { by: Some(by) });
        }
    }
    // The node saves the revision of each change of the sync set, even if Postgres already uses the requested set.
    // Its report then proves to the controller that it will never load a set from an older record.
    let noted = config
        .target
        .as_ref()
        .is_none_or(|change| context.seen.set_by >= Some(SetBy { epoch: config.epoch, revision: change.revision }));
    let alone = context.is_alone() && wanted.members.is_empty();
    let sync_set_loaded = alone || (noted && primary.sync_set.as_ref() == Some(wanted));
    // A leader may commit without a standby only while its guard enforces a lease. The lease must be in force before another
    // member can get a copy and be elected, which includes a cluster of one that gains members.
    let admits_more = !admitted.is_subset(&primary.admitted);
    if (!sync_set_loaded || admits_more) && wanted.needed == 0 && !context.is_alone() && !has_lease(context) {
        return Next::refuse(context.finding(Finding::warning(
            FindingCode::NoLease,
            format!("{} holds no lease yet: it acknowledges alone with it", context.member.name),
        )));
    }
    // The slot of a cascaded standby or of an old incarnation remains on the leader until it is idle and has been dropped.
    let slots_are_wanted = primary.slots == admitted;
    let update = Action::UpdateSyncSet { by, epoch: config.epoch, sync_set: wanted.clone(), admitted };
    if !sync_set_loaded || lacks_admitted {
        return Next::act(update);
    }
    match (context.cluster.is_confirmed() && !context.cluster.sleeps(), primary.access) {
        // A leader that commits without a standby admits clients only while its guard enforces a lease.
        (true, ClientAccess::Holding)
            if !must_hold
                && context.cluster.aside.is_none()
                && config.commits_without_standby()
                && !context.is_alone()
                && !has_lease(context) =>
        {
            return Next::refuse(context.finding(Finding::warning(
                FindingCode::NoLease,
                format!("{} holds no lease yet: its clients are let in with it", context.member.name),
            )));
        }
        // While the pool is nearly full, or the leader is cut off or kept aside, it admits no clients. Its checkpoints and replication slots
        // are still handled below.
        (true, ClientAccess::Holding) if must_hold || context.cluster.aside.is_some() => {}
        (true, ClientAccess::Holding) if context.cluster.conversion.as_ref().is_some_and(|it| it.awaits_way_back) => {}
        (true, ClientAccess::Holding) => return Next::act(Action::OpenClients),
        (false, ClientAccess::Open) => return Next::act(Action::HoldClients { by: None }),
        _ => {}
    }
    match &context.cluster.switchover {
        Some(switchover)
            if switchover.from == context.member.id
                && switchover.epoch == context.cluster.epoch
                && context.seen.checkpointed != Some(switchover.operation) =>
        {
            Next::act(Action::Checkpoint { operation: switchover.operation })
        }
        // The agent updates replication slots last. Postgres may have no free slot for a new standby, and that must not keep clients out:
        // the standbys that have a slot can already acknowledge commits.
        _ if !slots_are_wanted => Next::act(update),
        _ => Next::wait(),
    }
}

fn can_log_in(context: &MemberContext<'_>) -> bool {
    !context.seen.service.logins_fail() && !context.seen.service.logins_wait_for_lock()
}

fn begins_as_fork(context: &MemberContext<'_>) -> bool {
    context.cluster.begins() && context.cluster.forked.is_some()
}

/// Returns whether the storage pool is full (writes are limited), and whether it has almost no space left (clients are held too).
fn fullness(context: &MemberContext<'_>) -> (bool, bool) {
    let full = context.seen.troubles.iter().find_map(|trouble| match trouble {
        Trouble::PoolFull { brimming } => Some(*brimming),
        _ => None,
    });
    (full.is_some(), full == Some(true))
}

fn has_lease(context: &MemberContext<'_>) -> bool {
    context.seen.lease.is_some_and(|lease| lease.remaining_ms > 0)
}

/// The incarnations that may stream from the leader: all other members except cascaded standbys, and other clusters' heads.
/// A cascaded standby has its slot on its relay. A slot on the leader would retain WAL that is never read.
fn admitted(context: &MemberContext<'_>) -> BTreeSet<Incarnation> {
    let others = context.cluster.members.values().filter(|other| other.id != context.member.id);
    let direct = others.filter(|other| context.cluster.relay_of(other.id).is_none());
    direct.map(|other| other.current()).chain(context.cluster.guests.iter().copied()).collect()
}

fn is_draining(context: &MemberContext<'_>) -> bool {
    context.cluster.sleep.stage == Some(SleepStage::Stopping)
        || context.cluster.switchover.as_ref().is_some_and(|switchover| {
            switchover.draining
                && switchover.from == context.member.id
                && switchover.epoch == context.cluster.epoch
                && context.cluster.is_confirmed()
        })
}
