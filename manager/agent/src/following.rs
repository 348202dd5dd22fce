//! The actions of a member whose cluster has a head instead of a leader. Every member is a standby, and none acknowledges commits.
//! The head copies and follows the source: its actions name the head itself as the upstream. The other members copy and follow the head.

use crate::action::Action;
use crate::context::{self, MemberContext, Next};
use crate::standby;
use pgstead_types::record::Source;
use pgstead_types::report::{ClientAccess, DataSeen, PostgresSeen, StandbySeen, Upstream};
use pgstead_types::{MemberId, Position, Step};

pub(crate) fn next(context: &MemberContext<'_>, head: MemberId) -> Next {
    let incarnation = context.member.current();
    let is_running = |step| context.seen.working.as_ref().is_some_and(|work| work.step == step && work.error.is_none());
    let can_resume = context.member.id == head && matches!(context.cluster.source(), Some(Source::Repository(_)));
    match (&context.seen.data, &context.seen.postgres) {
        (DataSeen::Foreign { .. }, _) => Next::wait(),
        (DataSeen::Present(identity), _) if identity.incarnation == incarnation => run(context, head),
        (DataSeen::Lost { .. }, _) if !context::may_replace_lost_data(context) => context::data_lost(context),
        (DataSeen::Partial, _) if is_running(Step::Clone) => copy(context, head),
        (DataSeen::Partial, PostgresSeen::Down { .. }) if can_resume => copy(context, head),
        (DataSeen::Partial, PostgresSeen::Down { .. }) if context.awaits_adoption() => {
            Next::act(Action::AdoptData { incarnation })
        }
        (DataSeen::Partial, PostgresSeen::Down { .. }) => Next::act(Action::DiscardPartial),
        // This node's record is behind its data.
        (DataSeen::Present(identity), PostgresSeen::Down { .. }) if identity.incarnation > incarnation => Next::wait(),
        (_, PostgresSeen::Down { .. }) => copy(context, head),
        (_, PostgresSeen::Standby(_)) => Next::act(Action::StopCleanly { planned: None }),
        _ => Next::act(Action::Fence),
    }
}

/// Makes a full copy. `pg_rewind` is no option, because it needs a checkpoint on a primary.
fn copy(context: &MemberContext<'_>, head: MemberId) -> Next {
    let has_origin = context.member.id == head || !context.cluster.begins();
    if !has_origin || !context.cluster.may_change_members() {
        return Next::wait();
    }
    Next::act(Action::Clone { incarnation: context.member.current(), from: head, epoch: context.epoch() })
}

fn run(context: &MemberContext<'_>, head: MemberId) -> Next {
    let access = standby::access(context);
    match &context.seen.postgres {
        PostgresSeen::Primary(_) => Next::act(Action::Fence),
        PostgresSeen::Unresponsive { .. } if context.hangs() => Next::act(Action::Fence),
        PostgresSeen::Starting | PostgresSeen::Unresponsive { .. } => Next::wait(),
        PostgresSeen::Down { .. } => {
            Next::act(Action::StartStandby { access, alone: context.is_alone(), restarts: context.member.restarts })
        }
        PostgresSeen::Standby(seen) if (access, seen.access) == (ClientAccess::Holding, ClientAccess::Open) => {
            Next::act(Action::HoldClients { by: None })
        }
        PostgresSeen::Standby(seen) => stream(context, head, seen),
    }
}

fn stream(context: &MemberContext<'_>, head: MemberId, seen: &StandbySeen) -> Next {
    if context.seen.restarts < context.member.restarts {
        return Next::act(Action::StopCleanly { planned: None });
    }
    let wanted = Upstream::of(head, context.epoch());
    match (seen.upstream, seen.position) {
        (Some(upstream), _) if upstream == wanted => standby::serve(context, wanted, seen),
        (Some(_), _) => Next::act(Action::CutUpstream),
        (None, Some(position)) if may_stream(context, position) => Next::act(Action::Follow { of: wanted }),
        (None, _) => Next::wait(),
    }
}

/// Under a seal, a member that had diverged before stays as it is. With a source, the controller compares the members' histories.
fn may_stream(context: &MemberContext<'_>, position: Position) -> bool {
    let cluster = context.cluster;
    let leads_to = |seal: Position| position.timeline == seal.timeline || cluster.is_prefix(position, seal);
    cluster.following.is_some() || cluster.sealed_at().is_some_and(leads_to)
}
