//! Control flow only: which of the situations a member is in.

use crate::action::Action;
use crate::scene::{Next, Scene, lost, may_start_anew};
use crate::{following, leading, promising};
use pgstead_types::record::{ClusterRecord, Leadership, Lifecycle};
use pgstead_types::report::{DataSeen, MemberReport, PostgresSeen};
use pgstead_types::{Finding, MemberId};

/// The next step for `member`, from the record and from what is seen now. A settled member gets no action.
pub fn decide(cluster: &ClusterRecord, member: MemberId, seen: &MemberReport) -> Next {
    let Some(member) = cluster.members.get(&member) else {
        // One that has left; or the record no longer knows it, and its volume was removed before that could happen.
        let departed = cluster.departed.get(&member);
        return departed.map_or_else(Next::wait, |left| {
            let released = left.released == Some(seen.session);
            leave(&Scene { cluster, member: &left.member, seen }, released)
        });
    };
    let scene = Scene { cluster, member, seen };
    match cluster.lifecycle {
        Lifecycle::Active => {}
        Lifecycle::Deleted(_) => return stale_order(&scene).unwrap_or_else(|| stop(&scene)),
        Lifecycle::Deleting { .. } => return remove(&scene),
    }
    if !seen.volume_present {
        return match &seen.data {
            // Never carve a second volume over a lost one without the record's word.
            DataSeen::Lost { .. } if !may_start_anew(&scene) => lost(&scene),
            _ => Next::act(Action::CreateVolume),
        };
    }
    if let DataSeen::Foreign { why } = &seen.data {
        if adopts(&scene) {
            return Next::act(Action::AdoptData { incarnation: scene.member.current() });
        }
        return Next::refuse(scene.finding(Finding::error(
            "foreign_data",
            format!("the data directory of {} is not its own and is left untouched: {why}", scene.member.name),
        )));
    }
    if let Some(waits) = stale_order(&scene) {
        return waits;
    }
    // A newer epoch than the one on disk is made durable before anything else is done for it.
    if seen.promised < scene.epoch() && seen.identity().is_some() {
        if let Some(refusal) = seen.refusing.filter(|refusal| refusal.epoch < scene.epoch()) {
            return Next::refuse(scene.finding(Finding::warning(
                "refusing_elections",
                format!(
                    "{} has promised the leader of epoch {} to refuse elections for up to another {} ms",
                    scene.member.name, refusal.epoch, refusal.remaining_ms
                ),
            )));
        }
        return Next::act(Action::SavePromise { epoch: scene.epoch() });
    }
    match &cluster.leadership {
        Leadership::Electing { reason, .. } => promising::next(&scene, *reason),
        Leadership::Chosen { leader } | Leadership::Promoted { leader } | Leadership::Confirmed { leader } => {
            if *leader == scene.member.id { leading::next(&scene) } else { following::next(&scene, *leader) }
        }
    }
}

/// After a restart the record may still be one that this node has seen before; nothing of it is an order any more.
fn stale_order(scene: &Scene<'_>) -> Option<Next> {
    let Scene { member, seen, .. } = scene;
    if seen.promised > scene.epoch() {
        let text = format!(
            "{} has promised epoch {} and the record here says {}: it waits for the newer record",
            member.name,
            seen.promised,
            scene.epoch()
        );
        return Some(Next::refuse(scene.finding(Finding::info("stale_order", text))));
    }
    None
}

/// A fork begins with the data of another cluster, which its first member makes its own, once. What a further member's volume was made
/// from is first marked as unfinished, so that it is never taken for anything else.
fn adopts(scene: &Scene<'_>) -> bool {
    let Scene { cluster, member, seen } = scene;
    let begins = cluster.begins() && cluster.forked.as_ref().is_some_and(|forked| forked.first == member.id);
    let is_new = (begins && member.incarnation == 1) || scene.awaits_adoption();
    is_new && matches!(seen.postgres, PostgresSeen::Down { .. })
}

/// The member has left its cluster. What nobody else may have is left for a person, however long ago it was given up.
/// `released`: this very daemon was told that others have it all. To one that is started much later it may not be true any more.
fn leave(scene: &Scene<'_>, released: bool) -> Next {
    if !scene.cluster.lifecycle.is_deleting() && matches!(scene.seen.postgres, PostgresSeen::Down { .. }) {
        if let DataSeen::Foreign { why } = &scene.seen.data {
            let name = &scene.member.name;
            return Next::refuse(scene.finding(Finding::error(
                "foreign_data",
                format!("{name} has left the cluster; its data directory is not its own and is left untouched: {why}"),
            )));
        }
        // Before an epoch is confirmed nobody knows that those who are left have it all, nor before the controller has seen that.
        let others_have_it = released && scene.cluster.is_confirmed();
        if scene.cluster.holds_abandoned_data(scene.seen) || (scene.seen.volume_present && !others_have_it) {
            return Next::wait();
        }
    }
    remove(scene)
}

/// The cluster is deleted and kept: end Postgres, and leave all that it has where it is.
fn stop(scene: &Scene<'_>) -> Next {
    match &scene.seen.postgres {
        PostgresSeen::Down { .. } => Next::wait(),
        PostgresSeen::Primary(_) | PostgresSeen::Standby(_) => Next::act(Action::StopCleanly { planned: None }),
        PostgresSeen::Starting | PostgresSeen::Unresponsive { .. } => Next::act(Action::Fence),
    }
}

/// The cluster is being deleted, or the member has left it: end Postgres, then remove the volume.
fn remove(scene: &Scene<'_>) -> Next {
    match &scene.seen.postgres {
        PostgresSeen::Down { .. } if !scene.seen.volume_present => Next::wait(),
        PostgresSeen::Down { .. } => Next::act(Action::RemoveVolume),
        _ => Next::act(Action::Fence),
    }
}

#[cfg(test)]
pub(crate) mod tests;
