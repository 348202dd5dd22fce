//! The actions of a member during an election: stop acknowledging for the older epoch, then report the end of the WAL on disk.
//!
//! The new epoch is already durable at this point. Each step is verified before the next: a primary has stopped, or a standby's WAL
//! receiver is gone. Only then does the node read the position and answer with it.

use crate::action::Action;
use crate::context::{MemberContext, Next};
use pgstead_types::record::{EpochReason, LogFetch};
use pgstead_types::report::{ClientAccess, DataSeen, PostgresSeen};

/// The record's order that this member fetch missing WAL from another candidate, unless it has already tried in this epoch.
fn ordered_fetch<'a>(context: &MemberContext<'a>) -> Option<&'a LogFetch> {
    let fetch = context.cluster.fetch().filter(|fetch| fetch.to == context.member.current())?;
    (context.seen.fetched != Some(context.epoch())).then_some(fetch)
}

fn fetch_wal(fetch: &LogFetch) -> Next {
    Next::act(Action::FetchLog { epoch: fetch.epoch, from: fetch.from.member, upto: fetch.upto })
}

pub(crate) fn next(context: &MemberContext<'_>, reason: EpochReason) -> Next {
    let seen = context.seen;
    let DataSeen::Present(identity) = &seen.data else {
        // A member without complete data cannot promise.
        return match &seen.data {
            // A fork's seed is not discarded. The member adopts it once there is a leader.
            DataSeen::Partial if context.awaits_adoption() => Next::wait(),
            DataSeen::Partial => Next::act(Action::DiscardPartial),
            _ => Next::wait(),
        };
    };
    if identity.incarnation != context.member.current() {
        // The member must be rebuilt before it can promise, and there is no leader to copy from.
        return Next::wait();
    }
    // Whether the member was the leader of any epoch that the election must still take into account.
    let was_leader = context.cluster.configs.iter().any(|config| config.leader.member == context.member.id);
    match &seen.postgres {
        PostgresSeen::Primary(_) if reason.is_planned() => Next::act(Action::StopCleanly { planned: Some(reason) }),
        PostgresSeen::Primary(_) => Next::act(Action::Fence),
        // Postgres may still be a primary: hung, or in a shutdown that waits for sessions. It has stopped only when no process is left.
        PostgresSeen::Unresponsive { .. } if was_leader || context.hangs() => Next::act(Action::Fence),
        PostgresSeen::Unresponsive { .. } | PostgresSeen::Starting => Next::wait(),
        // The agent stopped Postgres to fetch missing WAL from another candidate, and was interrupted. It repeats the fetch.
        PostgresSeen::Down { .. } if let Some(fetch) = ordered_fetch(context) => fetch_wal(fetch),
        PostgresSeen::Down { .. } => Next::act(Action::StartStandby {
            access: ClientAccess::Holding,
            alone: context.is_alone(),
            restarts: context.member.restarts,
        }),
        PostgresSeen::Standby(standby) => {
            if standby.upstream.is_some() || standby.receiver.is_some() {
                Next::act(Action::CutUpstream)
            } else if standby.expects.is_some() {
                // Recovery is heading for the timeline of a leader that is gone, and would follow only descendants of that timeline.
                // After a restart without that history file, the standby can follow any leader or be promoted.
                Next::act(Action::StopCleanly { planned: None })
            } else if let (Some(fetch), Some(position)) = (ordered_fetch(context), standby.position)
                && position.timeline == fetch.upto.timeline
                && position.lsn < fetch.upto.lsn
            {
                fetch_wal(fetch)
            } else if seen.answer.is_none_or(|answer| answer.epoch != context.epoch()) && standby.position.is_some() {
                Next::act(Action::AnswerPromise { epoch: context.epoch() })
            } else {
                Next::wait()
            }
        }
    }
}

#[cfg(test)]
mod tests;
