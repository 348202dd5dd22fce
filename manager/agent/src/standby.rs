//! The actions of a standby after the record has chosen another member as leader: copy or rewind the data if needed, then stream.

use crate::action::Action;
use crate::context;
use crate::context::{MemberContext, Next};
use pgstead_types::record::Leadership;
use pgstead_types::report::{ClientAccess, DataIdentity, DataSeen, PostgresSeen, StandbySeen, Unfinished, Upstream};
use pgstead_types::{Finding, FindingCode, MemberId, Step, Trouble};

/// After this many attempts at `pg_rewind`, the member is copied from the leader instead.
const REWINDS_MAX: u32 = 2;

pub(crate) fn next(context: &MemberContext<'_>, leader: MemberId) -> Next {
    match &context.seen.data {
        DataSeen::Absent => clone(context, leader),
        DataSeen::Lost { .. } if context::may_replace_lost_data(context) => clone(context, leader),
        DataSeen::Lost { .. } => context::data_lost(context),
        // A running copy or rewind also looks like partial data. Partial data is discarded only if neither is running.
        DataSeen::Partial => match copying(context) {
            Some(Step::Clone) => clone(context, leader),
            Some(_) => rewind(context, leader),
            None if context.awaits_adoption() => adopt(context),
            None => Next::act(Action::DiscardPartial),
        },
        DataSeen::Foreign { .. } => Next::wait(),
        DataSeen::Present(identity) if identity.incarnation != context.member.current() => {
            rebuild(context, leader, identity)
        }
        DataSeen::Present(_) => run_as_standby(context, leader),
    }
}

/// Whether the leader has been promoted to its epoch's timeline. Before that, no member copies from it.
fn leader_runs(context: &MemberContext<'_>) -> bool {
    matches!(context.cluster.leadership, Leadership::Promoted { .. } | Leadership::Confirmed { .. })
}

fn clone(context: &MemberContext<'_>, leader: MemberId) -> Next {
    if !leader_runs(context) {
        return Next::wait();
    }
    Next::act(Action::Clone { incarnation: context.member.current(), from: leader, epoch: context.epoch() })
}

/// Adopts the member's seed. Like a copy, this waits for the leader's promotion, because there is no upstream before.
fn adopt(context: &MemberContext<'_>) -> Next {
    if !leader_runs(context) {
        return Next::wait();
    }
    Next::act(Action::AdoptData { incarnation: context.member.current() })
}

/// The copy or rewind that is running now. A failed one that waits for its retry does not count.
fn copying(context: &MemberContext<'_>) -> Option<Step> {
    let working = context.seen.working.as_ref().filter(|working| working.error.is_none())?;
    matches!(working.step, Step::Clone | Step::Rewind).then_some(working.step)
}

fn rewind(context: &MemberContext<'_>, leader: MemberId) -> Next {
    if !leader_runs(context) {
        return Next::wait();
    }
    Next::act(Action::Rewind { incarnation: context.member.current(), from: leader, epoch: context.epoch() })
}

/// Replaces the data after the record has raised the member's incarnation: with `pg_rewind` if possible, otherwise with a full copy.
fn rebuild(context: &MemberContext<'_>, leader: MemberId, identity: &DataIdentity) -> Next {
    if identity.incarnation.number > context.member.incarnation {
        return Next::refuse(context.finding(Finding::error(
            FindingCode::NewerIncarnation,
            format!(
                "{} holds {}, which is newer than the recorded incarnation",
                context.member.name, identity.incarnation
            ),
        )));
    }
    if !leader_runs(context) {
        return Next::wait();
    }
    match &context.seen.postgres {
        PostgresSeen::Down { .. } => {}
        PostgresSeen::Standby(_) => return Next::act(Action::StopCleanly { planned: None }),
        // The member is about to be rebuilt, so the agent fences Postgres instead of waiting for its recovery to finish.
        PostgresSeen::Starting | PostgresSeen::Primary(_) | PostgresSeen::Unresponsive { .. } => {
            return Next::act(Action::Fence);
        }
    }
    let rewinds = match &context.seen.working {
        Some(working) if working.step == Step::Rewind => working.attempt,
        _ => 0,
    };
    // `pg_rewind` overwrites the member's data. Until the epoch is confirmed, that may be the last copy of acknowledged commits.
    // A full copy sets the old data aside instead.
    let may_rewind = context.cluster.is_confirmed()
        && !needs_full_copy(context)
        // Data that a failover gave up may hold commits that exist nowhere else. It is kept for the operator instead of being
        // rewound, and the member gets a full copy.
        && !context.cluster.must_keep_data(context.seen);
    if rewinds < REWINDS_MAX && may_rewind { rewind(context, leader) } else { clone(context, leader) }
}

/// Whether `pg_rewind` cannot repair the member: it keeps unchanged pages, even corrupt ones, and needs crash recovery to finish.
fn needs_full_copy(context: &MemberContext<'_>) -> bool {
    let of_pages = |trouble: &Trouble| matches!(trouble, Trouble::Corrupted { .. } | Trouble::RecoveryStuck { .. });
    context.seen.troubles.iter().any(of_pages)
}

fn run_as_standby(context: &MemberContext<'_>, leader: MemberId) -> Next {
    match &context.seen.postgres {
        PostgresSeen::Primary(_) => Next::act(Action::Fence),
        // A hung Postgres may be a primary of an older epoch, which becomes a standby only by a restart. A hung standby is useless too.
        PostgresSeen::Unresponsive { .. } if context.hangs() => Next::act(Action::Fence),
        // A standby that streams never counts as hung, so only an operator's restart ends it.
        PostgresSeen::Unresponsive { .. } if context.seen.restarts < context.member.restarts => {
            Next::act(Action::Fence)
        }
        PostgresSeen::Starting | PostgresSeen::Unresponsive { .. } => Next::wait(),
        PostgresSeen::Down { .. } => {
            // A seeded standby holds clients: it has the source cluster's passwords until it has replayed the leader's WAL.
            let access = if context.is_seeded() { ClientAccess::Holding } else { access(context) };
            Next::act(Action::StartStandby { access, alone: false, restarts: context.member.restarts })
        }
        // A standby of a cluster that is kept aside disconnects its clients before it takes any other action.
        PostgresSeen::Standby(standby) if context.cluster.aside.is_some() && standby.access == ClientAccess::Open => {
            Next::act(Action::HoldClients { by: None })
        }
        PostgresSeen::Standby(standby) => stream(context, leader, standby),
    }
}

/// Whether a standby may accept clients. In a cluster that is kept aside, it must not even serve reads.
pub(crate) fn access(context: &MemberContext<'_>) -> ClientAccess {
    if context.cluster.refuses_readers() || context.cluster.sleeps() {
        ClientAccess::Holding
    } else {
        ClientAccess::Open
    }
}

fn stream(context: &MemberContext<'_>, leader: MemberId, standby: &StandbySeen) -> Next {
    if context.seen.restarts < context.member.restarts {
        return Next::act(Action::StopCleanly { planned: None });
    }
    if context.seen.marks.is_some_and(|marks| marks.is_writer && marks.unreadable_from.is_some()) {
        // The controller orders a rebuild.
        return Next::wait();
    }
    // Postgres remembers that it has received the damaged WAL, and asks for it again only after a restart.
    if standby.position.is_some_and(|received| standby.replay_reaches(received) == Some(false)) {
        return Next::act(Action::StopCleanly { planned: None });
    }
    let relay = context.cluster.relay_of(context.member.id);
    let wanted = Upstream { leader, epoch: context.epoch(), relay };
    if standby.upstream == Some(wanted) {
        return serve(context, wanted, standby);
    }
    if standby.upstream.is_some() {
        // The standby is disconnected from its old upstream first, because its WAL receiver must exit before a new one starts.
        return Next::act(Action::CutUpstream);
    }
    let Some(position) = standby.position else { return Next::wait() };
    if standby.expects.is_some_and(|expected| !context.is_in_leader_history(expected)) {
        return Next::act(Action::StopCleanly { planned: None });
    }
    match context.cluster.may_follow(position) {
        Some(true) => Next::act(Action::Follow { of: wanted }),
        Some(false) => Next::refuse(context.finding(Finding::warning(
            FindingCode::Diverged,
            format!(
                "the log of {} ends at {position}, which is not part of the leader's history; it will be rewound or copied",
                context.member.name
            ),
        ))),
        None => Next::wait(),
    }
}

/// The actions of a standby that has the `wanted` upstream: it relays WAL and admits readers.
pub(crate) fn serve(context: &MemberContext<'_>, wanted: Upstream, standby: &StandbySeen) -> Next {
    // The node may have begun to disconnect from an upstream that the record now names again. It first finishes any such interrupted
    // change of upstream.
    match standby.unfinished {
        Some(Unfinished::Cut) => return Next::act(Action::CutUpstream),
        Some(Unfinished::Follow) => return Next::act(Action::Follow { of: wanted }),
        Some(Unfinished::Relay) | None => {}
    }
    // A relay forwards only the WAL that it streams itself. A promise or a new upstream ends the incoming and outgoing streams.
    let mut admitted = context.cluster.relayed_by(context.member.id);
    if wanted.relay.is_none() {
        let recorded = context.cluster.members.values().map(|member| member.current());
        admitted.extend(recorded.filter(|incarnation| context.copiers.contains(incarnation)));
    }
    if standby.relays_to != admitted || !standby.slots.is_superset(&admitted) || standby.unfinished.is_some() {
        return Next::act(Action::Relay { epoch: context.epoch(), admitted });
    }
    match (standby.access, access(context)) {
        (ClientAccess::Holding, ClientAccess::Open) => Next::act(Action::OpenClients),
        (ClientAccess::Open, _) if context.cluster.sleeps() => Next::act(Action::HoldClients { by: None }),
        _ => Next::wait(),
    }
}

#[cfg(test)]
mod tests;
