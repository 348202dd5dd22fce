//! The agent's entry point: finds out whether a member must promise, lead, follow or be removed, and calls that module.

use crate::action::Action;
use crate::context::{MemberContext, Next, data_lost, may_replace_lost_data};
use crate::{following, leader, promise, standby};
use pgstead_types::record::{ClusterRecord, Leadership, Lifecycle};
use pgstead_types::report::{DataSeen, MemberReport, PostgresSeen};
use pgstead_types::{Finding, FindingCode, Incarnation, MemberId};
use std::collections::BTreeSet;

/// Returns the next action for `member`, given the record and the member's current state. A member that matches the record gets none.
pub fn decide(cluster: &ClusterRecord, member: MemberId, seen: &MemberReport) -> Next {
    decide_while_serving(cluster, member, seen, &BTreeSet::new())
}

/// Like [`decide`], for a standby that has agreed to serve a copy of its data to the `copiers`, in the record's epoch.
pub fn decide_while_serving(
    cluster: &ClusterRecord,
    member: MemberId,
    seen: &MemberReport,
    copiers: &BTreeSet<Incarnation>,
) -> Next {
    let Some(member) = cluster.members.get(&member) else {
        // The member has left the cluster. The agent cleans up its volume only while the record still lists it as departed.
        let departed = cluster.departed.get(&member);
        return departed.map_or_else(Next::wait, |left| {
            let released = left.released == Some(seen.session);
            leave(&MemberContext { cluster, member: &left.member, seen, copiers }, released)
        });
    };
    let context = MemberContext { cluster, member, seen, copiers };
    match cluster.lifecycle {
        Lifecycle::Active => {}
        Lifecycle::Deleted(_) => return stale_order(&context).unwrap_or_else(|| stop(&context)),
        Lifecycle::Deleting { .. } => return remove(&context),
    }
    if !seen.volume_present {
        return match &seen.data {
            // A lost volume is replaced only after the record has given the member a new incarnation.
            DataSeen::Lost { .. } if !may_replace_lost_data(&context) => data_lost(&context),
            _ => Next::act(Action::CreateVolume),
        };
    }
    if let DataSeen::Foreign { why } = &seen.data {
        if adopts(&context) {
            return Next::act(Action::AdoptData { incarnation: context.member.current() });
        }
        return Next::refuse(context.finding(Finding::error(
            FindingCode::ForeignData,
            format!("the data directory of {} cannot be used and is left untouched: {why}", context.member.name),
        )));
    }
    if let Some(waits) = stale_order(&context) {
        return waits;
    }
    if let Some(next) = crate::upgrade::next(&context) {
        return next;
    }
    // The node saves a newer epoch to disk before it takes any other action in that epoch.
    if seen.promised < context.epoch() && seen.identity().is_some() {
        if let Some(refusal) = seen.refusing.filter(|refusal| refusal.epoch < context.epoch()) {
            return Next::refuse(context.finding(Finding::warning(
                FindingCode::RefusingElections,
                format!(
                    "{} has promised the leader of epoch {} to refuse elections for up to another {} ms",
                    context.member.name, refusal.epoch, refusal.remaining_ms
                ),
            )));
        }
        return Next::act(Action::SavePromise { epoch: context.epoch() });
    }
    if cluster.stays_down(member.id) {
        return stay_down(&context);
    }
    match &cluster.leadership {
        Leadership::Electing { reason, .. } => promise::next(&context, *reason),
        Leadership::Following { head } | Leadership::Sealed { head } => following::next(&context, *head),
        Leadership::Asleep { .. } => stop(&context),
        Leadership::Chosen { leader } | Leadership::Promoted { leader } | Leadership::Confirmed { leader } => {
            if *leader == context.member.id { leader::next(&context) } else { standby::next(&context, *leader) }
        }
    }
}

/// Refuses a record that is older than the member's promise. A restarted node can see such a record while it catches up with Raft.
fn stale_order(context: &MemberContext<'_>) -> Option<Next> {
    let MemberContext { member, seen, .. } = context;
    if seen.promised > context.epoch() {
        let text = format!(
            "{} has promised epoch {} and the record here says {}: it waits for the newer record",
            member.name,
            seen.promised,
            context.epoch()
        );
        return Some(Next::refuse(context.finding(Finding::info(FindingCode::StaleOrder, text))));
    }
    None
}

/// Whether the member may adopt a volume that holds another cluster's data, as the first member of a fork, or of a restore from a
/// snapshot, does once.
/// The seed of a fork's standby is first marked as partial data, so that it is never mistaken for that member's own data.
fn adopts(context: &MemberContext<'_>) -> bool {
    let MemberContext { cluster, member, seen, .. } = context;
    let is_forked = cluster.forked.as_ref().is_some_and(|forked| forked.first == member.id);
    let begins = cluster.begins() && (is_forked || cluster.restoring().is_some_and(|from| from.snapshot.is_some()));
    let is_new = (begins && member.incarnation == 1) || context.awaits_adoption();
    is_new && matches!(seen.postgres, PostgresSeen::Down { .. })
}

/// Removes the volume of a member that has left its cluster. Data that was given up may exist nowhere else, and stays for the operator.
/// `released` means that the controller told this run of the daemon that other members have all the data. An older permission may be out of
/// date.
fn leave(context: &MemberContext<'_>, released: bool) -> Next {
    if !context.cluster.lifecycle.is_deleting() && matches!(context.seen.postgres, PostgresSeen::Down { .. }) {
        if let DataSeen::Foreign { why } = &context.seen.data {
            let name = &context.member.name;
            return Next::refuse(context.finding(Finding::error(
                FindingCode::ForeignData,
                format!("{name} has left the cluster; its data directory cannot be used and is left untouched: {why}"),
            )));
        }
        // A departed member's volume may be the last copy of some commits. The remaining members are known to have them all only if the
        // epoch is confirmed and the controller has permitted the volume's removal.
        let others_have_it = released && context.cluster.may_change_members();
        if context.cluster.holds_abandoned_data(context.seen) || (context.seen.volume_present && !others_have_it) {
            return Next::wait();
        }
    }
    remove(context)
}

/// Keeps Postgres down for an operator. For a rebuild it then removes the volume, if the controller has told this run of the daemon that
/// the other members have all the data. The member then reports its data as lost, and is copied like any such member.
fn stay_down(context: &MemberContext<'_>) -> Next {
    let MemberContext { cluster, member, seen, .. } = context;
    let is_released = cluster.may_delete_volume(member.id, seen.session)
        && seen.incarnation() == Some(member.current())
        && !cluster.holds_abandoned_data(seen);
    match seen.postgres {
        PostgresSeen::Down { .. } if cluster.awaits_checksums(member.id) && seen.lacks_checksums => {
            Next::act(Action::EnableChecksums)
        }
        PostgresSeen::Down { .. } if is_released => Next::act(Action::RemoveVolume),
        _ => stop(context),
    }
}

/// Stops Postgres of a sleeping cluster, or of a deleted one that can still be undeleted. The data stays.
fn stop(context: &MemberContext<'_>) -> Next {
    match &context.seen.postgres {
        PostgresSeen::Down { .. } => Next::wait(),
        PostgresSeen::Primary(_) | PostgresSeen::Standby(_) => Next::act(Action::StopCleanly { planned: None }),
        PostgresSeen::Starting | PostgresSeen::Unresponsive { .. } => Next::act(Action::Fence),
    }
}

/// Fences Postgres and then removes the volume, because the cluster is being deleted or the member has left it.
fn remove(context: &MemberContext<'_>) -> Next {
    match &context.seen.postgres {
        PostgresSeen::Down { .. } if !context.seen.volume_present => Next::wait(),
        PostgresSeen::Down { .. } => Next::act(Action::RemoveVolume),
        _ => Next::act(Action::Fence),
    }
}

#[cfg(test)]
pub(crate) mod tests;
