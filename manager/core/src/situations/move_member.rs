//! Moves a member to another node. A new member is copied and joins the sync set, and only then does the old one leave as a surplus
//! member. Until then the cluster is as safe as before, and the move can be cancelled. Several members move at once if several hosts are
//! lost.

use crate::assessments::streaming::{caught_up, streams};
use crate::assessments::{lease, zone_survival};
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, Moving, Standing};
use pgstead_types::report::PrimarySeen;
use pgstead_types::{Finding, FindingCode, MemberId, OperationId};
use std::collections::BTreeSet;

/// The progress of a cluster's moves.
#[derive(Default)]
pub(crate) struct Moves {
    /// The members being moved that may leave now, because their replacements have caught up and, where required, joined the sync set.
    pub ready: Vec<MemberId>,
    /// The old and new members of moves that are still waiting. None of them is surplus yet.
    pub waiting: BTreeSet<MemberId>,
    /// The findings of the waiting moves, or the change that cancels a failed one.
    pub plan: Plan,
}

impl Moves {
    /// The number of new members that temporarily exist beside the members that they will replace.
    pub fn beside(&self) -> usize {
        self.waiting.len() / 2
    }
}

pub(crate) fn progress(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &Memory,
    primary: &PrimarySeen,
    leader: MemberId,
) -> Moves {
    let mut moves = Moves::default();
    for moving in cluster.moves().filter(|moving| !cluster.is_extra(moving.member)) {
        let (Some(from), Some(to)) = (cluster.members.get(&moving.member), cluster.members.get(&moving.to)) else {
            continue;
        };
        let cancel = |why: String| Plan::change(ClusterChange::CancelMove { operation: moving.operation, why });
        let gives_up = memory.missed.get(&moving.to).map(|since| (*since).max(observed.since) + policy.shrink_after);
        if from.standing == Standing::Leaving || to.standing == Standing::Leaving {
            // In a move, the old member leaves only when the new one is healthy. If both are lost, the move is cancelled so that another
            // can begin.
            let gives_up = gives_up.filter(|_| leader != from.id && !streams(primary, from));
            if gives_up.is_some_and(|at| observed.now >= at) {
                return Moves { plan: cancel(format!("{} is lost or unhealthy", to.name)), ..moves };
            }
            moves.plan = gives_up.into_iter().fold(moves.plan, Plan::until);
            continue;
        }
        if leader == moving.member {
            // The member being moved has become the leader, which cannot move without a switchover. The move is cancelled, because waiting
            // would block all other changes of members.
            return Moves { plan: cancel(format!("{} has come to lead", from.name)), ..moves };
        }
        let counts = match lease::is_asynchronous(cluster) {
            _ if leader == moving.to => true,
            true => caught_up(primary, to.current()),
            false => zone_survival::has_arrived(cluster, observed, primary, to),
        };
        if counts {
            moves.ready.push(moving.member);
            continue;
        }
        if gives_up.is_some_and(|at| observed.now >= at) {
            return Moves { plan: cancel(format!("{} is lost, or not well, and has not caught up", to.name)), ..moves };
        }
        moves.waiting.extend([moving.member, moving.to]);
        let text = format!("{} is to take the place of {} and has not caught up yet", to.name, from.name);
        let finding = Finding::info(FindingCode::MemberMoving, text).on_cluster(cluster.id).on_member(moving.member);
        moves.plan = gives_up.into_iter().fold(moves.plan.with(finding), Plan::until);
    }
    moves
}

/// The operation of a finished move: its old member is removed, and the sync set is settled.
pub(crate) fn done(cluster: &ClusterRecord) -> Option<OperationId> {
    let settled = cluster.config().is_some_and(|config| config.target.is_none());
    let is_done = |moving: &&Moving| settled && !cluster.members.contains_key(&moving.member);
    cluster.moves().find(is_done).map(|moving| moving.operation)
}
